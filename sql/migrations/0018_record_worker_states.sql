-- 0018 record_worker_states: whether a worker isolates a suspect, and which of its handlers are unavailable.

ALTER TABLE vtq._worker
    ADD COLUMN IF NOT EXISTS isolating_since timestamptz,
    ADD COLUMN IF NOT EXISTS isolating_until timestamptz,
    ADD COLUMN IF NOT EXISTS unavailable_handlers jsonb;
COMMENT ON COLUMN vtq._worker.isolating_since IS 'When the worker last stopped reading to isolate a suspect.';
COMMENT ON COLUMN vtq._worker.isolating_until IS 'When that isolation stops counting, unless the worker extends it.';
COMMENT ON COLUMN vtq._worker.unavailable_handlers
    IS 'For each queue whose handler the worker cannot start or reach: since when, and the error. Usually null.';
