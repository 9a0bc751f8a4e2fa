-- Listing workers.

-- vtq.workers: the worker processes, oldest first.
--   returns  one row per process. heartbeat_age: since its last heartbeat · last_claim_age: since its fetch loop
--            last asked for messages, null: never · in_flight: its leased messages at its last heartbeat ·
--            wake_up: how it detects new messages when idle: listening · `deaf` (it listens but receives no
--            notifications, so it polls) · polling · null: not known yet.
--            A worker that stopped cleanly has no row; one that was killed has one for a day
CREATE OR REPLACE FUNCTION vtq.workers()
RETURNS TABLE (
    worker_id text,
    host text,
    pid integer,
    version text,
    queues text[],
    started_at timestamptz,
    heartbeat_at timestamptz,
    heartbeat_age interval,
    last_claim_at timestamptz,
    last_claim_age interval,
    in_flight integer,
    wake_up text
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    SELECT w.worker_id, w.host, w.pid, w.version, w.queues, w.started_at, w.heartbeat_at, at - w.heartbeat_at,
        w.last_claim_at, at - w.last_claim_at, w.in_flight, w.wake_up
    FROM vtq._worker AS w
    ORDER BY w.started_at, w.worker_id COLLATE "C";
END;
$$;

COMMENT ON FUNCTION vtq.workers() IS 'Lists the worker processes, with their queues, last heartbeat and last read.';

-- vtq.stuck_handlers: the handlers that still run after their timeout and grace period, longest first.
--   returns  one row per handler of a worker that sends heartbeats. kind: null if the message has none · started_at: when
--            the attempt began
CREATE OR REPLACE FUNCTION vtq.stuck_handlers()
RETURNS TABLE (worker_id text, queue text, msg_id bigint, kind text, attempt integer, started_at timestamptz)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT w.worker_id, s.queue, s.msg_id, s.kind, s.attempt, s.started_at
    FROM vtq._worker AS w
    CROSS JOIN LATERAL jsonb_to_recordset(w.stuck) AS s (queue text, msg_id bigint, kind text, attempt integer, started_at timestamptz)
    WHERE w.heartbeat_at > clock_timestamp() - vtq._worker_silence(w.worker_id)
    ORDER BY s.started_at, s.msg_id
$$;

COMMENT ON FUNCTION vtq.stuck_handlers() IS 'Lists the handlers that are still running after their timeout and grace period.';
