-- 0019 record_run_reasons: vtq._tick also records manual runs, and the runs that were not sent.

ALTER TABLE vtq._tick
    ADD COLUMN IF NOT EXISTS reason text NOT NULL DEFAULT 'sent',
    ADD COLUMN IF NOT EXISTS run_ct bigint NOT NULL DEFAULT 1,
    ADD COLUMN IF NOT EXISTS is_tracked boolean NOT NULL DEFAULT false,
    ALTER COLUMN msg_id DROP NOT NULL;
COMMENT ON TABLE vtq._tick IS 'The recent runs of each schedule. Read them with vtq.schedule_runs.';
COMMENT ON COLUMN vtq._tick.reason IS 'sent, manual, overlap, missed or paused.';
COMMENT ON COLUMN vtq._tick.run_ct IS 'For missed and paused: the number of consecutive runs, of which tick_at is the first.';
COMMENT ON COLUMN vtq._tick.is_tracked IS 'Whether the run has a row in vtq._result.';
