-- Limits how many workers isolate suspects at the same time. Such a worker reads none of its queues.

-- vtq._begin_isolation: lets a worker isolate a suspect, if about half of the workers of each of its queues keep reading.
--   worker_id   its row in vtq._worker
--   duration    how long the isolation counts, unless vtq._extend_isolation follows
--   returns  null if the worker may isolate; otherwise how long ago the latest isolation in the way has begun
--   writes   vtq._worker; NOTIFY vtq__turn without a payload, which makes each listening worker send a heartbeat
-- Only another worker's isolation causes a refusal, so some suspect always advances.
-- Lost workers keep their rows. So a worker counts as reading only with a recent heartbeat from during the isolations.
CREATE OR REPLACE FUNCTION vtq._begin_isolation(worker_id text, duration interval)
RETURNS interval
LANGUAGE plpgsql
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    recent CONSTANT interval := '15 s';
    at timestamptz;
    latest_start timestamptz;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.isolation', 0));
    at := clock_timestamp();
    WITH isolated AS MATERIALIZED (
        SELECT q.queue, count(*) AS worker_ct, min(w.isolating_since) AS first_at, max(w.isolating_since) AS last_at
        FROM vtq._worker AS own
        CROSS JOIN unnest(own.queues) AS q (queue)
        JOIN vtq._worker AS w ON w.worker_id <> own.worker_id AND q.queue = ANY (w.queues)
        WHERE own.worker_id = _begin_isolation.worker_id AND w.isolating_until > at
        GROUP BY q.queue
    )
    SELECT max(i.last_at) INTO latest_start
    FROM isolated AS i
    WHERE i.worker_ct > (
        SELECT count(*)
        FROM vtq._worker AS w
        WHERE w.worker_id <> _begin_isolation.worker_id
            AND i.queue = ANY (w.queues)
            AND w.heartbeat_at > greatest(i.first_at, at - recent, w.isolating_until)
            AND (w.unavailable_handlers ? i.queue) IS NOT TRUE
    );
    IF latest_start IS NOT NULL THEN
        PERFORM pg_notify('vtq__turn', '');
        RETURN greatest(at - latest_start, '0');
    END IF;

    UPDATE vtq._worker AS w
    SET isolating_since = at, isolating_until = at + duration
    WHERE w.worker_id = _begin_isolation.worker_id;
    RETURN NULL;
END;
$$;

-- vtq._extend_isolation: sets how much longer a worker's isolation counts.
--   worker_id   its row in vtq._worker
--   duration    null ends the isolation
--   writes   vtq._worker
CREATE OR REPLACE FUNCTION vtq._extend_isolation(worker_id text, duration interval)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    UPDATE vtq._worker AS w SET isolating_until = clock_timestamp() + $2 WHERE w.worker_id = $1
$$;
