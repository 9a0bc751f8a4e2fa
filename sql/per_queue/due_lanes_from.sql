-- vtq."_QUEUE.due_lanes_from": lanes with due arrivals, in the order in which an admission takes them.
--   floor_at, floor_id   the arrival floor: see sql/core/floors.sql
--   at       the current time
--   returns  up to max_lanes + max_oldest lanes, with duplicates
--   writes   vtq._cursor
--   index    _QUEUE_arrivals, _QUEUE_arriving, _QUEUE_lanes, _QUEUE_line, primary key
-- Usually the oldest arrivals name all such lanes. A backlog may hide others, so then the lanes also take turns by name.
-- It has the planner settings of its caller, admit_from.
CREATE FUNCTION vtq."_QUEUE.due_lanes_from"(floor_at timestamptz, floor_id bigint, at timestamptz)
RETURNS text[]
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $body$
#variable_conflict use_variable
DECLARE
    -- How many of the oldest arrivals are always checked.
    max_oldest CONSTANT integer := 200;
    -- How many lanes one admission takes.
    max_lanes CONSTANT integer := 40;
    -- The places among those for the newest sends, and for the oldest lanes with nothing to run. The walk by name gets the rest.
    max_newest CONSTANT integer := 16;
    max_idle CONSTANT integer := 20;
    newest_per_priority CONSTANT integer := 4;
    -- The walk needs one more step to wrap around, and one to find where the next walk begins.
    max_steps CONSTANT integer := max_lanes + 2;
    -- How many arrivals that are not due one step may pass.
    max_passed CONSTANT integer := 250;
    oldest text[];
    lanes text[];
    first_lanes text[];
    after_places bigint[];
    after_ids bigint[];
    -- The cursor has a message of the lane at which the walk continues, because other queues' workers may not see its key.
    place bigint;
    first_lane text;
    next_lane text;
    next_id bigint;
    is_due boolean;
    has_wrapped boolean;
BEGIN
    oldest := ARRAY(
        SELECT m.lane FROM vtq."QUEUE" AS m
        WHERE vtq._arrives_from(m, floor_at, floor_id) AND m.arrives_at <= at
        ORDER BY m.arrives_at, m.msg_id
        LIMIT max_oldest
    );
    IF cardinality(oldest) < max_oldest THEN
        RETURN oldest;
    END IF;

    -- The lanes of the oldest arrival, and of the newest sends of each priority.
    lanes := oldest[:1] || ARRAY(
        SELECT n.lane
        FROM unnest((SELECT q.priorities FROM vtq._queue AS q WHERE q.queue = 'QUEUE')) AS l (priority)
        CROSS JOIN LATERAL (
            SELECT DISTINCT s.lane
            FROM (
                SELECT m.lane, m.arrives_at FROM vtq."QUEUE" AS m
                WHERE m.priority = l.priority AND vtq._awaits_turn(m) AND m.msg_id >= coalesce(floor_id, 0)
                ORDER BY m.ready_at DESC, m.msg_id DESC
                LIMIT newest_per_priority
            ) AS s
            WHERE s.arrives_at <= at AND s.lane <> oldest[1]
        ) AS n
        LIMIT max_newest
    );
    -- The oldest lanes that have nothing to run. With ascending keys, the walk may follow the new ones without wrapping.
    first_lanes := ARRAY(SELECT u.lane FROM unnest(oldest) WITH ORDINALITY AS u (lane, n) GROUP BY u.lane ORDER BY min(u.n) LIMIT max_idle);
    IF floor_at > '-infinity' THEN
        SELECT s.after_places, s.after_ids INTO after_places, after_ids FROM vtq."_QUEUE.lane_starts"(first_lanes) AS s;
    END IF;
    lanes := lanes || ARRAY(
        SELECT o.lane
        FROM unnest(first_lanes, after_places, after_ids) AS o (lane, after_place, after_id)
        WHERE o.lane <> ALL (lanes) AND (
            SELECT m.msg_id FROM vtq."QUEUE" AS m WHERE m.lane = o.lane AND vtq._is_admitted_after(m, o.after_place, o.after_id)
            ORDER BY vtq._lane_position(m) DESC, m.msg_id DESC LIMIT 1
        ) IS NULL
    );

    place := vtq._take_cursor('QUEUE', 'lanes');
    SELECT m.lane INTO first_lane FROM vtq."QUEUE" AS m WHERE m.msg_id = place;
    IF first_lane IS NULL AND place IS NOT NULL THEN
        first_lane := oldest[1];
    ELSIF first_lane IS NULL THEN
        SELECT coalesce(m.lane, oldest[1]) INTO first_lane FROM vtq."QUEUE" AS m
        WHERE m.msg_id >= (SELECT min(r.msg_id) + floor(random() * (max(r.msg_id) - min(r.msg_id) + 1))::bigint FROM vtq."QUEUE" AS r)
        ORDER BY m.msg_id
        LIMIT 1;
    END IF;
    SELECT m.lane, m.msg_id, m.arrives_at <= at INTO next_lane, next_id, is_due FROM vtq."QUEUE" AS m
    WHERE vtq._arrives_from(m, floor_at, floor_id) AND m.lane >= first_lane
    ORDER BY m.lane, m.arrives_at
    LIMIT 1;
    has_wrapped := false;
    FOR step IN 1..max_steps LOOP
        EXIT WHEN next_lane IS NOT NULL AND (cardinality(lanes) = max_lanes OR step = max_steps);
        EXIT WHEN has_wrapped AND (next_lane < first_lane) IS NOT TRUE;
        IF is_due AND next_lane <> ALL (lanes) THEN
            lanes := lanes || next_lane;
        END IF;
        has_wrapped := has_wrapped OR next_lane IS NULL;
        -- A lane's first entry is its earliest.
        SELECT m.lane, m.msg_id, m.arrives_at <= at INTO next_lane, next_id, is_due FROM vtq."QUEUE" AS m
        WHERE vtq._arrives_from(m, floor_at, floor_id) AND m.lane > coalesce(next_lane, '')
        ORDER BY m.lane, m.arrives_at
        LIMIT 1;
        CONTINUE WHEN is_due IS NOT FALSE;
        -- Stop at the next entry that is due, or after max_passed that are not.
        SELECT e.lane, e.msg_id, e.arrives_at <= at INTO next_lane, next_id, is_due
        FROM (
            SELECT m.lane, m.msg_id, m.arrives_at, row_number() OVER (ORDER BY m.lane, m.arrives_at ROWS UNBOUNDED PRECEDING) AS n
            FROM vtq."QUEUE" AS m
            WHERE vtq._arrives_from(m, floor_at, floor_id) AND m.lane > next_lane
            ORDER BY m.lane, m.arrives_at
            LIMIT max_passed
        ) AS e
        WHERE e.arrives_at <= at OR e.n = max_passed
        LIMIT 1;
    END LOOP;
    IF next_id <> place THEN
        PERFORM vtq._move_cursor('QUEUE', 'lanes', next_id);
    END IF;
    RETURN lanes || oldest;
END;
$body$;
