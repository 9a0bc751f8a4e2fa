-- vtq."_QUEUE.outlook": the messages of a nearly empty queue, which usually spare a worker the check after its read.
--   holder, worker_id   the worker's number and its row in vtq._worker
--   qty      the most messages, the newest first
--   returns  has_outlook: false if the table is large, a batch is open, or the worker has no announcement · ids
--            · are_own: whether each is leased to the worker · seconds: until each is due or its lease expires
--   index    primary key
-- It is STABLE, so it sees the queue as it was before a claim in the same statement.
CREATE FUNCTION vtq."_QUEUE.outlook"(
    holder integer, worker_id text, qty integer,
    OUT has_outlook boolean, OUT ids bigint[], OUT are_own boolean[], OUT seconds float8[]
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
AS $body$
#variable_conflict use_variable
BEGIN
    -- In a table of 1 MiB or more, the query could scan many dead rows.
    has_outlook := pg_relation_size('vtq."QUEUE"', 'main') < 1048576 AND CASE
        WHEN pg_relation_size('vtq._batch_count', 'main') = 0 THEN true
        ELSE vtq._queues_with_batches(ARRAY['QUEUE']) = '{}'
    END;
    IF NOT has_outlook THEN
        RETURN;
    END IF;
    SELECT
        EXISTS (SELECT FROM vtq._sleeper AS s WHERE s.queue = 'QUEUE' AND s.worker_id = worker_id AND s.until > statement_timestamp()),
        array_agg(u.msg_id), array_agg(u.is_own), array_agg(date_part('epoch', u.due_at) - date_part('epoch', statement_timestamp()))
    INTO has_outlook, ids, are_own, seconds
    FROM (
        SELECT m.msg_id, vtq._is_leased_to(m, holder) IS TRUE AS is_own, coalesce(m.arrives_at, greatest(m.vt, m.ready_at)) AS due_at
        FROM vtq."QUEUE" AS m ORDER BY m.msg_id DESC LIMIT qty
    ) AS u;
END;
$body$;
