-- 0021 record_presence: the backend and the lease of a worker that sends no heartbeat during a job.

ALTER TABLE vtq._worker
    ADD COLUMN IF NOT EXISTS backend_pid integer,
    ADD COLUMN IF NOT EXISTS lease_duration interval;
COMMENT ON COLUMN vtq._worker.backend_pid IS 'The server process of a worker with a lease_duration. Null behind a pooler.';
COMMENT ON COLUMN vtq._worker.lease_duration IS 'The lease of the current job, if the worker sends no heartbeat during it. Usually null.';
