-- 0027 record_worker_kinds: a message without a kind does not run as one job while another worker has a different one.

ALTER TABLE vtq._worker ADD COLUMN IF NOT EXISTS kinds jsonb;
COMMENT ON COLUMN vtq._worker.kinds IS 'The job kinds that the worker has handlers for, as an array of objects with name, a queue or a pattern, and kinds.';
