-- vtq."_QUEUE.aged": the priorities that one read in four serves first, because their first message has been ready longer than aging.
--   priorities, aging   the queue's options
--   after_ready_at, after_msg_id   read positions, as vtq.read takes them
--   at       the current time
--   returns  indexes into priorities, the one with the oldest first message first
--   index    _QUEUE_line
-- The order within a priority stays the same, so one read position for each is enough.
CREATE FUNCTION vtq."_QUEUE.aged"(priorities smallint[], aging interval, after_ready_at timestamptz[], after_msg_id bigint[], at timestamptz)
RETURNS integer[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
BEGIN
    RETURN ARRAY(
        SELECT l.n::integer
        FROM unnest(priorities) WITH ORDINALITY AS l (priority, n)
        CROSS JOIN LATERAL (
            SELECT m.ready_at FROM vtq."QUEUE" AS m
            WHERE vtq._is_next_in_line(m, l.priority, at - aging, after_ready_at[l.n], after_msg_id[l.n], at)
            ORDER BY m.ready_at, m.msg_id
            LIMIT 1
        ) AS first
        ORDER BY first.ready_at, l.n
    );
END;
$body$;
