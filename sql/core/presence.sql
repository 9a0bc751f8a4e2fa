-- Whether a worker that sends no heartbeat during a job, such as Laravel's, still exists. The evidence is its backend.
--
-- A job can outlive its backend, for example at a restart of the server. So a lost backend never ends a lease.

-- vtq._record_presence: records this session as the backend of a worker, and of the delivery that it runs.
--   worker_id        its row in vtq._worker
--   reported_pid     the process ID that the client was given when it connected. A pooler invents one
--   lease_duration   of the worker's current job; 0 if it has none
--   queue, msg_id, read_ct   the lease; null if no other job depends on it. A stale or locked one is not changed
--   writes   vtq._worker; vtq.<queue> (HOT, touches no index)
--   index    primary keys
--   raises   VT001
-- The message has its own record, because a restarted container reuses the name and the row of its worker.
CREATE OR REPLACE FUNCTION vtq._record_presence(
    worker_id text,
    reported_pid bigint,
    lease_duration interval,
    queue text,
    msg_id bigint,
    read_ct integer
)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    backend CONSTANT integer := CASE WHEN reported_pid = pg_backend_pid() THEN pg_backend_pid() END;
BEGIN
    UPDATE vtq._worker AS w SET backend_pid = backend, lease_duration = lease_duration
    WHERE w.worker_id = worker_id AND (w.backend_pid, w.lease_duration) IS DISTINCT FROM (backend, lease_duration);
    IF msg_id IS NULL OR backend IS NULL THEN
        RETURN;
    END IF;
    EXECUTE format($sql$
        UPDATE vtq.%1$I AS m SET backend_pid = $3, backend_read_ct = $2
        WHERE m.msg_id = (
            SELECT l.msg_id FROM vtq.%1$I AS l
            WHERE l.msg_id = $1 AND l.read_ct = $2 AND vtq._is_leased(l)
            FOR NO KEY UPDATE SKIP LOCKED
        )
    $sql$, (vtq._setting(vtq._current_name(queue))).queue) USING msg_id, read_ct, backend;
END;
$$;

-- vtq._is_reader_connected: whether the backend of a message's current delivery still exists.
--   returns  null if the message is not leased, or its backend is unknown
--   index    primary key
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq._is_reader_connected(queue text, msg_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    backend integer;
BEGIN
    PERFORM vtq._setting(queue);
    EXECUTE format(
        'SELECT m.backend_pid FROM vtq.%I AS m WHERE m.msg_id = $1 AND m.backend_read_ct = m.read_ct AND vtq._is_leased(m)', queue
    ) INTO backend USING msg_id;
    IF backend IS NULL THEN
        RETURN NULL;
    END IF;
    -- A transaction keeps its first list of backends, which lacks newer ones.
    PERFORM pg_stat_clear_snapshot();
    RETURN EXISTS (SELECT FROM pg_stat_get_activity(backend));
END;
$$;
