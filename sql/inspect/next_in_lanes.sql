-- Which keyed messages the next read would make heads. sql/core/row.sql explains the stages.
-- Only a read admits arrivals. Without these functions, inspection would show as waiting a message that a read delivers.

-- vtq._next_in_lanes: the due messages that would fill the free slots of lanes that have due arrivals.
--   queue, setting   the queue name and its catalogue row
--   lanes            the lanes to check; duplicates are allowed
--   at               the current time
--   returns  one row per message, in no order · due_at: since when it has been due · state: its state as a head
--   index    _<queue>_arriving, _<queue>_lanes
CREATE OR REPLACE FUNCTION vtq._next_in_lanes(queue text, setting vtq._queue, lanes text[], at timestamptz)
RETURNS TABLE (msg_id bigint, due_at timestamptz, state text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
BEGIN
    IF (cardinality(lanes) > 0) IS NOT TRUE THEN
        RETURN;
    END IF;
    RETURN QUERY EXECUTE format($sql$
        -- The position of a returning message can lie before its send.
        SELECT m.msg_id, greatest(coalesce(vtq._due_at(m), s.arrives_at), CASE WHEN m.lane_place IS NOT NULL THEN m.enqueued_at END),
            vtq._state(m, %1$L, $3, $2, ARRAY[m.msg_id])
        FROM (SELECT unnest($1) EXCEPT SELECT p.lane FROM vtq._paused_groups(%1$L, $1) AS p) AS l (lane)
        CROSS JOIN LATERAL (%2$s) AS s
        JOIN vtq.%1$I AS m ON m.msg_id = s.msg_id
        WHERE vtq._awaits_turn(m) AND (vtq._due_at(m) > $2) IS NOT TRUE
    $sql$, queue, vtq._slot_holders(setting, 'l.lane')) USING lanes, at, setting.max_attempts::integer;
END;
$$;

-- vtq._lanes_with_arrivals: the lanes that have due arrivals.
--   queue      queue name
--   max_ct     the limit for the search; null: none
--   at         the current time
--   returns  lanes: possibly with duplicates, and with lanes whose arrivals are not due · is_partial: there may be more
--   index    _<queue>_arrivals, _<queue>_arriving
-- The function finds the lanes of the max_ct oldest due messages. If more are due, it also walks up to max_ct lanes, so that one
-- blocked lane with a large backlog does not hide the others.
CREATE OR REPLACE FUNCTION vtq._lanes_with_arrivals(queue text, max_ct integer, at timestamptz, OUT lanes text[], OUT is_partial boolean)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    due_ct bigint;
    walked text[];
BEGIN
    is_partial := false;
    EXECUTE format($sql$
        SELECT array_agg(DISTINCT d.lane), count(*)
        FROM (SELECT m.lane FROM vtq.%I AS m WHERE m.arrives_at BETWEEN $3 AND $1 ORDER BY m.arrives_at, m.msg_id LIMIT $2) AS d
    $sql$, queue) INTO lanes, due_ct USING at, max_ct, vtq._arrival_floor(queue);
    IF due_ct = max_ct THEN
        EXECUTE format($sql$
            WITH RECURSIVE walked (lane) AS (
                (SELECT m.lane FROM vtq.%1$I AS m WHERE vtq._is_arriving(m) AND m.lane > '' ORDER BY m.lane LIMIT 1)
                UNION ALL
                SELECT n.lane
                FROM walked AS w
                CROSS JOIN LATERAL (
                    SELECT m.lane FROM vtq.%1$I AS m WHERE vtq._is_arriving(m) AND m.lane > w.lane ORDER BY m.lane LIMIT 1
                ) AS n
            )
            SELECT ARRAY(SELECT w.lane FROM walked AS w LIMIT $1)
        $sql$, queue) INTO walked USING max_ct;
        is_partial := cardinality(walked) = max_ct;
        lanes := lanes || walked;
    END IF;
END;
$$;

-- vtq._next_ids: the sorted IDs of vtq._next_in_lanes, for vtq._state.
CREATE OR REPLACE FUNCTION vtq._next_ids(queue text, lanes text[], at timestamptz)
RETURNS bigint[]
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT ARRAY(SELECT n.msg_id FROM vtq._next_in_lanes(queue, vtq._setting(queue), lanes, at) AS n ORDER BY 1)
$$;

-- vtq._count_next_in_lanes: counts the messages of vtq._next_in_lanes in a whole queue.
--   queue, setting   the queue name and its catalogue row
--   is_exact         check every lane, however many there are
--   at               the current time
--   returns  total, ready, exhausted, expired: the counts · oldest: when the oldest ready one became due · is_estimated
-- With more than 5000 lanes, the function samples 300 pages.
CREATE OR REPLACE FUNCTION vtq._count_next_in_lanes(
    queue text,
    setting vtq._queue,
    is_exact boolean,
    at timestamptz,
    OUT total bigint,
    OUT ready bigint,
    OUT exhausted bigint,
    OUT expired bigint,
    OUT oldest timestamptz,
    OUT is_estimated boolean
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    pages_sampled CONSTANT double precision := 300;
    lanes text[];
    share double precision;
    sampled_ids bigint[];
BEGIN
    SELECT l.lanes, l.is_partial INTO lanes, is_estimated FROM vtq._lanes_with_arrivals(queue, CASE WHEN NOT is_exact THEN 5000 END, at) AS l;
    SELECT count(*), count(*) FILTER (WHERE n.state = 'ready'), count(*) FILTER (WHERE n.state = 'exhausted'),
        count(*) FILTER (WHERE n.state = 'expired'), min(n.due_at) FILTER (WHERE n.state = 'ready' AND isfinite(n.due_at))
    INTO total, ready, exhausted, expired, oldest
    FROM vtq._next_in_lanes(queue, setting, lanes, at) AS n;
    IF NOT is_estimated THEN
        RETURN;
    END IF;
    share := least(1, pages_sampled * current_setting('block_size')::integer / pg_relation_size(format('vtq.%I', queue)::regclass));
    EXECUTE format(
        'SELECT array_agg(m.lane), array_agg(m.msg_id) FROM vtq.%I AS m TABLESAMPLE SYSTEM ($2) WHERE m.arrives_at <= $1', queue
    ) INTO lanes, sampled_ids USING at, 100 * share;
    SELECT greatest(ready, count(*) FILTER (WHERE n.state = 'ready') / share),
        greatest(expired, count(*) FILTER (WHERE n.state = 'expired') / share)
    INTO ready, expired
    FROM vtq._next_in_lanes(queue, setting, lanes, at) AS n
    WHERE n.msg_id IN (SELECT unnest(sampled_ids));
    total := greatest(total, ready + exhausted + expired);
END;
$$;

-- vtq._slot_holders: a query for the messages that have the slots of a lane, or that get them at the next admission.
--   setting  the queue's catalogue row
--   lane     SQL for the lane, which is not paused
--   returns  SQL with $2 for the current time. Its columns are msg_id, and arrives_at of the lane's first arrival. It returns
--            no row for a lane without due arrivals, and omits the messages that key_rate holds back
CREATE OR REPLACE FUNCTION vtq._slot_holders(setting vtq._queue, lane text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT format(CASE WHEN setting.key_rate_limit IS NULL THEN '%s' ELSE $sql$
        SELECT h.* FROM (%s) AS h WHERE h.nth = 0 OR vtq._key_token_at((SELECT vtq._setting(%L)), %s, h.nth, $2) <= $2
    $sql$ END, format($sql$
        SELECT c.msg_id, first.arrives_at%4$s
        FROM (
            -- With "=" on the lane, the planner could choose _<queue>_arrivals and scan it once per lane.
            SELECT a.arrives_at FROM vtq.%1$I AS a WHERE a.lane BETWEEN %2$s AND %2$s AND vtq._is_arriving(a)
            ORDER BY a.lane, a.arrives_at, a.msg_id LIMIT 1
        ) AS first
        CROSS JOIN LATERAL (
            (
                SELECT w.msg_id, vtq._is_head(w) AS is_head, false AS is_last, vtq._position(w) AS lane_place FROM vtq.%1$I AS w
                WHERE first.arrives_at <= $2 AND w.lane = %2$s AND vtq._is_admitted(w)
                ORDER BY vtq._lane_position(w), w.msg_id LIMIT vtq._slot_ct(%2$s, %3$s)
            )
            UNION ALL
            (
                -- The arrivals of an exclusive key go behind its waiting messages.
                SELECT a.msg_id, false, NOT vtq._is_group(a.lane), vtq._position(a) FROM vtq.%1$I AS a
                WHERE a.lane BETWEEN %2$s AND %2$s AND a.arrives_at <= $2
                ORDER BY a.lane, a.arrives_at, a.msg_id LIMIT vtq._slot_ct(%2$s, %3$s)
            )
            ORDER BY is_head DESC, is_last, lane_place, msg_id
            LIMIT vtq._slot_ct(%2$s, %3$s)
        ) AS c
    $sql$, setting.queue, lane, setting.exclusive_limit, CASE WHEN setting.key_rate_limit IS NOT NULL THEN
        ', count(*) FILTER (WHERE NOT c.is_head) OVER (ORDER BY c.is_head DESC, c.is_last, c.lane_place, c.msg_id) AS nth'
    END), setting.queue, lane)
$$;

-- vtq._next_ids_sql: the argument next_ids of vtq._state, for a statement that tests many rows m.
--   queue      queue name
--   next_ids   the result of vtq._next_ids for all lanes that matter, sorted; null: look up the lane of each row
--   returns  SQL with $2 for the current time
CREATE OR REPLACE FUNCTION vtq._next_ids_sql(queue text, next_ids bigint[])
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE
        WHEN next_ids = '{}' THEN 'NULL'
        -- width_bucket is a binary search.
        WHEN next_ids IS NOT NULL THEN format('ARRAY[(%1$L::bigint[])[width_bucket(m.msg_id, %1$L::bigint[])]]', next_ids)
        ELSE format($sql$CASE
            WHEN NOT vtq._awaits_turn(m) OR vtq._due_at(m) > $2 THEN NULL
            WHEN m.msg_id <> ALL (ARRAY(SELECT s.msg_id FROM (%s) AS s)) THEN NULL
            WHEN NOT EXISTS (SELECT FROM vtq._paused_groups(%L, ARRAY[m.lane])) THEN ARRAY[m.msg_id]
        END$sql$, vtq._slot_holders(vtq._setting(queue), 'm.lane'), queue)
    END
$$;
