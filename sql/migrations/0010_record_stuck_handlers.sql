-- 0010 record_stuck_handlers: the handlers of each worker that have outlived their timeout and grace period.

ALTER TABLE vtq._worker ADD COLUMN IF NOT EXISTS stuck jsonb;
COMMENT ON COLUMN vtq._worker.stuck IS 'The stuck handlers, as an array of objects with queue, msg_id, kind, attempt and started_at.';
