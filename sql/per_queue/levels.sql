-- vtq."_QUEUE.levels": the levels of a range of priorities that have a message.
--   priorities   the queue's option
--   after_ready_at, after_msg_id   read positions, as vtq.read takes them. Earlier messages do not count
--   until    the latest ready_at that counts
--   returns  levels, in the order of priorities · level_ready_ats, level_msg_ids: their read positions, if any were given
--   index    _QUEUE_line
-- A level with a read position is searched from there, which skips its dead rows. Between those levels, each lookup finds the
-- next level that has a row.
CREATE FUNCTION vtq."_QUEUE.levels"(
    priorities smallint[], after_ready_at timestamptz[], after_msg_id bigint[], until timestamptz,
    OUT levels smallint[], OUT level_ready_ats timestamptz[], OUT level_msg_ids bigint[]
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
DECLARE
    at timestamptz := clock_timestamp();
    lowest integer := least(priorities[1], priorities[cardinality(priorities)]);
    highest integer := greatest(priorities[1], priorities[cardinality(priorities)]);
BEGIN
    WITH RECURSIVE positioned AS MATERIALIZED (
        SELECT p.priority, p.ready_at, p.msg_id FROM unnest(priorities, after_ready_at, after_msg_id) AS p (priority, ready_at, msg_id)
        -- A position in the future is ignored, as in vtq._is_next_in_line.
        WHERE p.ready_at <= at AND p.priority IS NOT NULL
    ),
    walk (priority, ready_at, gap_end) AS (
        SELECT lag(e.priority, 1, lowest - 1) OVER (ORDER BY e.priority), NULL::timestamptz, e.priority
        FROM (SELECT p.priority FROM positioned AS p UNION ALL SELECT highest + 1) AS e
        UNION ALL
        SELECT n.priority, n.ready_at, w.gap_end
        FROM walk AS w
        CROSS JOIN LATERAL (
            SELECT m.priority, m.ready_at FROM vtq."QUEUE" AS m WHERE m.priority > w.priority AND m.priority < w.gap_end
            ORDER BY m.priority, m.ready_at LIMIT 1
        ) AS n
        WHERE w.priority + 1 < w.gap_end
    ),
    in_use (priority) AS (
        SELECT w.priority FROM walk AS w WHERE w.ready_at <= until
        UNION ALL
        SELECT p.priority FROM positioned AS p
        CROSS JOIN LATERAL (
            SELECT FROM vtq."QUEUE" AS m
            WHERE m.priority = p.priority AND m.ready_at <= until AND (m.ready_at, m.msg_id) > (p.ready_at, coalesce(p.msg_id, 0))
            ORDER BY m.ready_at, m.msg_id LIMIT 1
        ) AS first
    )
    SELECT coalesce(array_agg(priorities[l.n]), '{}'),
        CASE WHEN after_ready_at IS NOT NULL THEN coalesce(array_agg(after_ready_at[l.n]), '{}') END, array_agg(after_msg_id[l.n])
    INTO levels, level_ready_ats, level_msg_ids
    FROM (SELECT abs(u.priority - priorities[1]) + 1 FROM in_use AS u ORDER BY 1) AS l (n);
END;
$body$;
