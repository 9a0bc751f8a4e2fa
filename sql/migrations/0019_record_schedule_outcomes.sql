-- 0019 record_schedule_outcomes: the end of a schedule's pause, and its last success.

ALTER TABLE vtq._schedule
    ADD COLUMN IF NOT EXISTS resumed_at timestamptz,
    ADD COLUMN IF NOT EXISTS last_success_at timestamptz;
COMMENT ON COLUMN vtq._schedule.resumed_at IS 'When the last pause ended. The runs that were skipped before then do not count as missed.';
COMMENT ON COLUMN vtq._schedule.last_success_at IS 'The last success that was known at the latest run. It outlasts the history of runs.';
