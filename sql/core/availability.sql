-- Handlers that a worker cannot start or reach.

-- vtq._record_unavailable_handlers: replaces the list of queues whose handler is unavailable in a worker.
--   worker_id   its row in vtq._worker
--   handlers    an array of objects: queue, error, and seconds since the first error
--   writes   vtq._worker
-- The workers of all queues can read the error, so it must not come from a process that has received a payload.
CREATE OR REPLACE FUNCTION vtq._record_unavailable_handlers(worker_id text, handlers jsonb)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    UPDATE vtq._worker AS w
    SET unavailable_handlers = (
        SELECT jsonb_object_agg(
            h.queue,
            jsonb_build_object('error', left(h.error, 500), 'since', clock_timestamp() - h.seconds * interval '1 s')
        )
        FROM jsonb_to_recordset($2) AS h (queue text, error text, seconds float8)
    )
    WHERE w.worker_id = $1
$$;

-- vtq._unavailable_handlers: whether running workers report that the handler of a queue is unavailable.
--   at       the current time
--   returns  at most one row. worker_ct: how many do · since: the first error · worker_id, error: from the worker with
--            the latest heartbeat · says: a sentence without the error
CREATE OR REPLACE FUNCTION vtq._unavailable_handlers(queue text, at timestamptz)
RETURNS TABLE (worker_ct bigint, since timestamptz, worker_id text, error text, says text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT count(*) OVER (), min(h.since) OVER (), w.worker_id, h.error,
        'the handler is unavailable in ' || vtq._number(count(*) OVER (), 'worker')
    FROM vtq._worker AS w
    CROSS JOIN LATERAL jsonb_to_record(w.unavailable_handlers -> $1) AS h (error text, since timestamptz)
    WHERE w.unavailable_handlers ? $1 AND w.heartbeat_at > $2 - vtq._silence()
    ORDER BY w.heartbeat_at DESC
    LIMIT 1
$$;

-- vtq._unavailable_class: the error class with which vtq.health reports an unavailable handler.
CREATE OR REPLACE FUNCTION vtq._unavailable_class()
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 'handler unavailable' $$;
