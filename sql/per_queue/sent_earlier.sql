-- vtq."_QUEUE.sent_earlier": corrects the batch of an admission, if it would overtake undelayed messages with lower IDs.
--   lane, picked_ids   a group, and its first due arrivals in order of msg_id, which the caller has locked
--   next_at, next_id   its first other arrival
--   last_place         the position of its last admitted message; null if it has none
--   at       the current time
--   returns  ids, positions, are_returning, are_undelayed: the locked arrivals to admit instead, in order of msg_id. They
--            are null if the batch is right, and empty if the group has to wait for another session
--   index    _QUEUE_arriving
-- Arrivals are picked in order of time. After the clock was set back, a message that was sent earlier has a later time.
-- It has the other planner settings of its caller, admit_from.
CREATE FUNCTION vtq."_QUEUE.sent_earlier"(
    lane text, picked_ids bigint[], next_at timestamptz, next_id bigint, last_place bigint, at timestamptz,
    OUT ids bigint[], OUT positions bigint[], OUT are_returning boolean[], OUT are_undelayed boolean[]
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
AS $body$
#variable_conflict use_variable
DECLARE
    -- How many arrivals each search checks. A whole group would cost too much for every admission.
    max_checked CONSTANT integer := 100;
    max_added CONSTANT integer := 200;
    -- Concurrent senders draw their IDs out of order by less than this.
    jitter CONSTANT interval := '1 s';
    newest_id bigint := picked_ids[cardinality(picked_ids)];
    -- The latest time of a message that would be overtaken.
    latest timestamptz;
    added record;
    batch record;
BEGIN
    -- 1. Such a message follows the batch, or the last admitted message, or is not due yet.
    SELECT max(a.arrives_at) INTO latest
    FROM (VALUES (next_at, next_id), (vtq._arrival_time(last_place, at), 0), (at, 0)) AS s (from_at, from_id)
    CROSS JOIN LATERAL (
        SELECT m.msg_id, m.arrives_at, vtq._is_undelayed(m) AS is_undelayed FROM vtq."QUEUE" AS m
        WHERE m.lane = ANY (ARRAY[lane]) AND vtq._arrives_from(m, s.from_at, s.from_id)
        ORDER BY m.lane, m.arrives_at, m.msg_id LIMIT max_checked
    ) AS a
    WHERE (s.from_at, s.from_id) >= (next_at, next_id) AND a.is_undelayed AND a.msg_id < newest_id;
    IF latest IS NULL AND next_at <= at AND (last_place <= vtq._position_at(next_at + jitter)) IS NOT TRUE THEN
        -- A whole backlog is checked at its first admission, and while it is older than the last admitted message. The index
        -- alone excludes the higher IDs.
        SELECT m.arrives_at INTO latest FROM vtq."QUEUE" AS m
        WHERE m.lane = ANY (ARRAY[lane]) AND m.arrives_at >= next_at AND m.msg_id < newest_id
            AND vtq._is_undelayed(m) AND m.msg_id <> ALL (picked_ids)
        ORDER BY m.lane, m.arrives_at, m.msg_id LIMIT 1;
    END IF;
    IF latest IS NULL THEN
        RETURN;
    ELSIF latest > next_at + jitter THEN
        -- The clock may have been set back more than once.
        latest := 'infinity';
    END IF;

    -- 2. Add the lowest IDs among these messages, and among the delayed ones that are due.
    SELECT array_agg(a.msg_id) AS ids, max(a.msg_id) FILTER (WHERE a.is_undelayed) AS last_id INTO added
    FROM (
        SELECT f.* FROM (
            SELECT m.msg_id, vtq._is_undelayed(m) AS is_undelayed FROM vtq."QUEUE" AS m
            WHERE m.lane = ANY (ARRAY[lane]) AND vtq._arrives_from(m, next_at, next_id) AND m.arrives_at <= latest
                AND CASE WHEN vtq._is_undelayed(m) THEN m.msg_id < newest_id ELSE m.arrives_at <= at END
            ORDER BY m.lane, m.arrives_at, m.msg_id OFFSET 0
        ) AS f
        ORDER BY f.msg_id LIMIT max_added
    ) AS a;

    -- 3. More of them may follow, so the undelayed messages with higher IDs wait for the next admission.
    SELECT array_agg(a.msg_id) AS ids, array_agg(a.lane_place) AS positions, array_agg(a.is_returning) AS are_returning,
        array_agg(a.is_undelayed) AS are_undelayed, bool_or(a.is_after_gap) AS has_gap
    INTO batch
    FROM (
        SELECT m.msg_id, vtq._position(m) AS lane_place, m.lane_place IS NOT NULL AS is_returning, vtq._is_undelayed(m) AS is_undelayed,
            m.msg_id = ANY (picked_ids) AND vtq._arrives_from(m, next_at, next_id) AS is_after_gap
        FROM vtq."QUEUE" AS m
        -- The CASE also keeps the planner from using the index of arrivals.
        WHERE m.msg_id = ANY (picked_ids || added.ids)
            AND CASE WHEN vtq._is_undelayed(m) THEN m.msg_id <= added.last_id ELSE m.arrives_at <= at END
        ORDER BY m.msg_id
        FOR UPDATE SKIP LOCKED
    ) AS a;
    ids := '{}';
    IF batch.ids @> added.ids AND NOT batch.has_gap THEN
        ids := batch.ids;
        positions := batch.positions;
        are_returning := batch.are_returning;
        are_undelayed := batch.are_undelayed;
    END IF;
END;
$body$;
