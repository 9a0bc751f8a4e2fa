-- vtq."_QUEUE.advance": promotes waiting messages into the free slots of their lanes.
--   lanes               one element for each head that has ended in this transaction, or for each lane that fill has locked
--   positions, msg_ids  of these heads. The search starts there, which skips the dead rows of earlier messages. Null: at the
--                       start of the lane
--   slot_cts            how many slots each element stands for; null: one
--   returns  how many messages became heads
--   writes   vtq."QUEUE"; vtq._rate if the queue has a key_rate
--   index    _QUEUE_lanes, _QUEUE_arriving
-- A promoted message goes to the end of the queue, so that lanes take turns.
-- It has the planner settings of its callers, after_removal and fill.
CREATE FUNCTION vtq."_QUEUE.advance"(lanes text[], positions bigint[], msg_ids bigint[], slot_cts integer[])
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $body$
DECLARE
    at timestamptz := clock_timestamp();
    setting record;
    each_lane text;
    has_groups boolean := false;
    has_exclusive_keys boolean := false;
    paused jsonb := '{}';
    is_pause_unknown boolean := false;
    -- Where the lanes and the arrivals begin: see sql/core/floors.sql.
    may_have_floors boolean := vtq._may_have_floors(at);
    after_places bigint[];
    after_ids bigint[];
    floor_at timestamptz;
    floor_id bigint;
    next_ids bigint[] := '{}';
    promoted_ct integer;
    blocked record;
BEGIN
    SELECT q.exclusive_limit, q.key_rate_limit IS NOT NULL AS has_rate, q.group_on_dead = 'pause' AS may_pause INTO setting
    FROM vtq._queue AS q WHERE q.queue = 'QUEUE';
    FOREACH each_lane IN ARRAY lanes LOOP
        has_groups := has_groups OR vtq._is_group(each_lane);
        has_exclusive_keys := has_exclusive_keys OR NOT vtq._is_group(each_lane);
    END LOOP;
    IF may_have_floors AND (has_exclusive_keys OR positions IS NULL) THEN
        SELECT s.after_places, s.after_ids INTO after_places, after_ids FROM vtq."_QUEUE.lane_starts"(lanes) AS s;
    END IF;

    -- 1. Lock the next message of each group. This waits for an admission that has locked it. The lanes are sorted, so that
    -- two sessions cannot deadlock.
    IF has_groups THEN
        IF setting.may_pause AND msg_ids IS NOT NULL THEN
            -- A sender can supersede a head, but may not read the dead letters.
            is_pause_unknown := has_table_privilege(to_regclass('vtq."QUEUE_dlq"'), 'SELECT') IS FALSE;
        END IF;
        IF setting.may_pause AND NOT is_pause_unknown THEN
            SELECT coalesce(jsonb_object_agg(p.lane, true), '{}') INTO paused FROM vtq._paused_groups('QUEUE', lanes) AS p;
        END IF;
        next_ids := ARRAY(
            SELECT n.msg_id
            FROM (
                SELECT e.* FROM unnest(lanes, coalesce(positions, after_places), coalesce(msg_ids, after_ids)) AS e (lane, lane_place, msg_id)
                WHERE vtq._is_group(e.lane) AND NOT paused ? e.lane
                ORDER BY e.lane
            ) AS e
            CROSS JOIN LATERAL (
                SELECT m.msg_id FROM vtq."QUEUE" AS m
                WHERE m.lane = e.lane AND vtq._is_waiting(m) AND vtq._is_admitted_after(m, e.lane_place, e.msg_id)
                ORDER BY vtq._lane_position(m), m.msg_id
                LIMIT 1
                FOR UPDATE
            ) AS n
        );
    END IF;

    -- 2. Lock the next messages of each exclusive key. A locked message is skipped: another session, whose head has ended
    -- too, is promoting it. The heads are counted, because the limit may have been lowered.
    IF has_exclusive_keys THEN
        next_ids := next_ids || ARRAY(
            SELECT n.msg_id
            FROM (
                SELECT u.lane, min(u.lane_place) AS lane_place, min(u.msg_id) AS msg_id, sum(coalesce(u.slot_ct, 1)) AS slot_ct
                FROM unnest(lanes, coalesce(positions, after_places), coalesce(msg_ids, after_ids), slot_cts) AS u (lane, lane_place, msg_id, slot_ct)
                WHERE NOT vtq._is_group(u.lane)
                GROUP BY u.lane
            ) AS e
            CROSS JOIN LATERAL (
                SELECT count(*) FILTER (WHERE f.is_head) AS ct
                FROM (
                    SELECT vtq._is_head(m) AS is_head FROM vtq."QUEUE" AS m
                    WHERE m.lane = e.lane
                        AND vtq._is_admitted_after(m, after_places[array_position(lanes, e.lane)], after_ids[array_position(lanes, e.lane)])
                    ORDER BY vtq._lane_position(m), m.msg_id
                    LIMIT setting.exclusive_limit
                ) AS f
            ) AS heads
            CROSS JOIN LATERAL (
                SELECT m.msg_id FROM vtq."QUEUE" AS m
                WHERE m.lane = e.lane AND vtq._is_waiting(m) AND vtq._is_admitted_after(m, e.lane_place, e.msg_id)
                ORDER BY vtq._lane_position(m), m.msg_id
                LIMIT least(e.slot_ct, setting.exclusive_limit - heads.ct)
                FOR UPDATE SKIP LOCKED
            ) AS n
        );
    END IF;
    IF next_ids = '{}' THEN
        RETURN 0;
    ELSIF may_have_floors AND has_groups THEN
        SELECT f.* INTO floor_at, floor_id FROM vtq._exact_arrival_floor('QUEUE') AS f;
    END IF;

    -- 3. Promote them. A message cannot run yet if its group may be paused, if an arrival precedes it in its group, or if
    -- another transaction has locked its rate bucket. It then becomes an arrival again, so that the next read tries again.
    -- This is a new statement, so that it sees the arrivals that were committed while the first one waited.
    UPDATE vtq."QUEUE" AS m
    SET (ready_at, vt) = (
        SELECT coalesce(s.due, m.ready_at), coalesce(s.due, m.vt)
        FROM (
            SELECT CASE
                WHEN vtq._due_at(m) > at THEN m.vt
                WHEN setting.has_rate THEN vtq._key_slot('QUEUE', m.lane, at)
                ELSE at
            END
            OFFSET 0
        ) AS s (due)
    )
    WHERE m.msg_id = ANY (next_ids) AND (NOT vtq._is_group(m.lane) OR NOT is_pause_unknown AND (
        SELECT a.arrives_at <= at AND (vtq._position(a), a.msg_id) < (vtq._lane_position(m), m.msg_id)
            AND NOT (vtq._is_undelayed(a) AND a.msg_id > m.msg_id)
        FROM vtq."QUEUE" AS a
        -- With "=" on the lane, the planner could choose _QUEUE_arrivals and scan the arrivals of all lanes.
        WHERE a.lane = ANY (ARRAY[m.lane]) AND vtq._arrives_from(a, floor_at, floor_id)
        ORDER BY a.lane, a.arrives_at, a.msg_id
        LIMIT 1
    ) IS NOT TRUE);
    GET DIAGNOSTICS promoted_ct = ROW_COUNT;
    IF promoted_ct < cardinality(next_ids) OR setting.has_rate THEN
        WITH returned AS (
            UPDATE vtq."QUEUE" AS m
            SET arrives_at = vtq._arrival_time(vtq._returning_position(m), at), lane_place = vtq._returning_position(m)
            WHERE m.msg_id = ANY (next_ids) AND coalesce(vtq._is_waiting(m), false)
            RETURNING m.arrives_at
        )
        SELECT count(*) AS ct, min(r.arrives_at) AS first_at INTO blocked FROM returned AS r;
        IF blocked.ct > 0 THEN
            PERFORM vtq._lower_arrival_floor('QUEUE', blocked.first_at);
        END IF;
        promoted_ct := cardinality(next_ids) - blocked.ct;
    END IF;
    RETURN promoted_ct;
END;
$body$;
