-- 0015 record_outcome_errors: the queues in which a worker cannot record outcomes.

ALTER TABLE vtq._worker ADD COLUMN IF NOT EXISTS outcome_errors jsonb;
COMMENT ON COLUMN vtq._worker.outcome_errors
    IS 'For each queue in which the worker cannot record outcomes: since when, and the SQLSTATE. Usually null.';
