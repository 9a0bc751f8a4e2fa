-- The job kinds of each worker. They decide whether a worker may run a message without a kind as its only job.

-- vtq._record_worker_kinds: stores the kinds that a worker has handlers for.
--   worker_id   its row in vtq._worker
--   kinds       an array of objects with name, a queue or a pattern, and kinds. Null is the kind of a handler without one
--   writes   vtq._worker
CREATE OR REPLACE FUNCTION vtq._record_worker_kinds(worker_id text, kinds jsonb)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    UPDATE vtq._worker AS w SET kinds = $2 WHERE w.worker_id = $1
$$;

-- vtq._has_other_kind: whether another live worker of a queue has a handler for a different kind.
--   holder   the number of the worker that asks
--   raises   55P03 if vtq._worker is locked, because a job waits for the answer
CREATE OR REPLACE FUNCTION vtq._has_other_kind(queue text, kind text, holder integer)
RETURNS boolean
LANGUAGE sql
SET search_path = pg_catalog
SET lock_timeout = '300ms'
AS $$
    SELECT EXISTS (
        SELECT FROM vtq._worker AS w
        CROSS JOIN LATERAL jsonb_to_recordset(w.kinds) AS e (name text, kinds jsonb)
        WHERE w.worker_no <> $3 AND $1 = ANY (w.queues) AND e.kinds - $2 <> '[]'
            AND $1 LIKE replace(replace(e.name, '_', '#_'), '*', '%') ESCAPE '#'
            AND w.heartbeat_at > clock_timestamp() - vtq._worker_silence(w.worker_id)
    )
$$;
