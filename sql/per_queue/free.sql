-- vtq."_QUEUE.free": finds stalled lanes, and fills them.
--   qty      the maximum number of lanes to check
--   returns  how many messages became heads
--   writes   vtq."QUEUE"
--   index    _QUEUE_line, _QUEUE_lanes
-- A lane stalls if a promotion is missed: a row was deleted by hand or lost in a copy, or concurrent transactions did not
-- see each other's changes. A stalled lane is recognized by its first message, which is waiting instead of being a head.
-- Only the start of each lane is checked, however many messages wait in it. If there are more lanes than qty, the search
-- begins at a random one. A queue with no waiting messages costs three index lookups.
CREATE FUNCTION vtq."_QUEUE.free"(qty integer)
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
#variable_conflict use_variable
DECLARE
    at timestamptz := clock_timestamp();
    setting record;
    waiting record;
    first_lane text;
    scanned record;
    left_ct integer;
    stalled text[];
    lanes text[];
    filled_ct integer;
BEGIN
    IF vtq._may_have_floors(at) THEN
        stalled := vtq._stalled_lanes('QUEUE', qty);
    END IF;
    IF stalled IS NULL THEN
        SELECT q.priorities, q.exclusive_limit INTO setting FROM vtq._queue AS q WHERE q.queue = 'QUEUE';
        IF cardinality(setting.priorities) > vtq._max_listed_priorities() THEN
            setting.priorities := (vtq."_QUEUE.levels"(setting.priorities, NULL, NULL, 'infinity')).levels;
        END IF;
        SELECT l.priority, o.msg_id AS oldest, n.msg_id AS newest INTO waiting
        FROM unnest(setting.priorities) AS l (priority)
        CROSS JOIN LATERAL (
            SELECT m.msg_id FROM vtq."QUEUE" AS m WHERE m.priority = l.priority AND vtq._awaits_turn(m)
            ORDER BY m.ready_at, m.msg_id LIMIT 1
        ) AS o
        CROSS JOIN LATERAL (
            SELECT m.msg_id FROM vtq."QUEUE" AS m WHERE m.priority = l.priority AND vtq._awaits_turn(m)
            ORDER BY m.ready_at DESC, m.msg_id DESC LIMIT 1
        ) AS n
        ORDER BY random()
        LIMIT 1;
        IF NOT FOUND THEN
            RETURN 0;
        END IF;
        SELECT m.lane INTO first_lane
        FROM vtq."QUEUE" AS m
        WHERE m.priority = waiting.priority AND vtq._awaits_turn(m)
            -- Without the subquery, each row would draw another number, and an early one would nearly always win.
            AND m.msg_id >= (SELECT waiting.oldest + floor(random() * (waiting.newest - waiting.oldest + 1))::bigint)
        ORDER BY m.ready_at, m.msg_id
        LIMIT 1;
        left_ct := qty;
        stalled := '{}';
        -- The first pass walks from first_lane to the last lane, the second from the start up to first_lane.
        FOR pass IN 1..2 LOOP
            WITH RECURSIVE walk AS (
                (
                    SELECT m.lane, vtq._is_waiting(m) AS is_waiting FROM vtq."QUEUE" AS m
                    WHERE m.lane >= CASE pass WHEN 1 THEN coalesce(first_lane, '') ELSE '' END AND vtq._is_admitted(m)
                    ORDER BY m.lane, vtq._lane_position(m), m.msg_id LIMIT 1
                )
                UNION ALL
                SELECT n.lane, n.is_waiting
                FROM walk AS w
                CROSS JOIN LATERAL (
                    SELECT m.lane, vtq._is_waiting(m) AS is_waiting FROM vtq."QUEUE" AS m
                    WHERE m.lane > w.lane AND vtq._is_admitted(m)
                    ORDER BY m.lane, vtq._lane_position(m), m.msg_id LIMIT 1
                ) AS n
                WHERE pass = 1 OR w.lane < first_lane
            )
            SELECT count(*) AS ct, array_agg(w.lane) FILTER (
                WHERE (
                        w.is_waiting
                        -- An exclusive key may have several heads, and only some of them may be missing.
                        OR vtq._slot_ct(w.lane, setting.exclusive_limit) > 1 AND EXISTS (
                            SELECT FROM (
                                SELECT vtq._is_waiting(m) AS is_waiting FROM vtq."QUEUE" AS m WHERE m.lane = w.lane AND vtq._is_admitted(m)
                                ORDER BY vtq._lane_position(m), m.msg_id LIMIT setting.exclusive_limit
                            ) AS f
                            WHERE f.is_waiting
                        )
                    )
                    -- Skip lanes with arrivals: the next admission fills them.
                    AND NOT EXISTS (SELECT FROM vtq."QUEUE" AS m WHERE m.lane = w.lane AND vtq._is_arriving(m) AND m.arrives_at <= at)
            ) AS stalled
            INTO scanned
            FROM (SELECT * FROM walk LIMIT left_ct) AS w;
            stalled := stalled || coalesce(scanned.stalled, '{}');
            left_ct := left_ct - scanned.ct;
            EXIT WHEN left_ct <= 0 OR first_lane IS NULL;
        END LOOP;
    END IF;
    IF stalled <> '{}' THEN
        stalled := ARRAY(SELECT unnest(stalled) EXCEPT SELECT p.lane FROM vtq._paused_groups('QUEUE', stalled) AS p);
    END IF;
    IF stalled = '{}' OR NOT vtq._sees_all() THEN
        RETURN 0;
    END IF;
    -- At most 40 lanes, because each lock is held until the commit and the server's lock table holds only a few thousand.
    lanes := ARRAY(
        SELECT s.lane FROM (SELECT u FROM unnest(stalled) AS u ORDER BY random() LIMIT 40) AS s (lane)
        WHERE pg_try_advisory_xact_lock(hashtextextended('vtq.lane.QUEUE.' || s.lane, 0))
    );
    IF NOT vtq._sees_all() THEN
        RETURN 0;
    END IF;
    filled_ct := vtq."_QUEUE.fill"(lanes);
    IF filled_ct > 0 THEN
        PERFORM vtq._notify('QUEUE');
    END IF;
    RETURN filled_ct;
END;
$body$;
