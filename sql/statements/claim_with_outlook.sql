-- A worker's claim whose rows also list the messages of a nearly empty queue. See crates/vtq/src/queue/outlook.rs.
-- The engine replaces QUEUE, MAX_MESSAGES and CLAIM. $1 is the queue, $6 the holder, and $11 the worker's ID.
-- In a table of 1 MiB or more, the query could scan many dead rows.

SELECT c.*, g.has_outlook, o.*
FROM (
    SELECT pg_relation_size('vtq."QUEUE"', 'main') < 1048576 AND CASE
        WHEN pg_relation_size('vtq._batch_count', 'main') = 0 THEN true
        ELSE vtq._queues_with_batches(ARRAY[$1]) = '{}'
    END AND EXISTS (
        SELECT FROM vtq._sleeper AS s WHERE s.queue = 'QUEUE' AND s.worker_id = $11 AND s.until > statement_timestamp()
    ) AS has_outlook
) AS g
CROSS JOIN LATERAL (
    SELECT array_agg(u.msg_id) AS ids, array_agg(u.is_own) AS are_own,
        array_agg(date_part('epoch', u.due_at) - date_part('epoch', statement_timestamp())) AS seconds
    FROM (
        SELECT m.msg_id, vtq._is_leased_to(m, $6) IS TRUE AS is_own, coalesce(m.arrives_at, greatest(m.vt, m.ready_at)) AS due_at
        FROM vtq."QUEUE" AS m WHERE g.has_outlook ORDER BY m.msg_id DESC LIMIT MAX_MESSAGES
    ) AS u
) AS o
LEFT JOIN (CLAIM) AS c ON true
