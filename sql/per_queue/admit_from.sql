-- vtq."_QUEUE.admit_from": admits due arrivals to their lanes, and fills those lanes. sql/core/row.sql explains the stages.
--   floor_at, floor_id   the arrival floor: see sql/core/floors.sql
--   writes   vtq."QUEUE"; vtq._low_water and vtq._lane_floor under an old snapshot
--   index    _QUEUE_arriving, _QUEUE_lanes
-- Only heads are visible to reads, so a million waiting messages cost reads nothing.
-- An admission never waits. If another session has locked a lane, or a row that is needed, that lane is left to the next read.
CREATE FUNCTION vtq."_QUEUE.admit_from"(floor_at timestamptz, floor_id bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET enable_sort = off
AS $body$
#variable_conflict use_variable
DECLARE
    at timestamptz := clock_timestamp();
    now_position bigint;
    -- Only such a transaction can miss a commit, so the others save the calls of vtq._sees_all.
    has_snapshot boolean := current_setting('transaction_isolation') IN ('repeatable read', 'serializable');
    by_time regclass := to_regclass('vtq."_QUEUE_arrivals"');
    -- How many dead rows this session had scanned in that index before this admission.
    dead_ct bigint := vtq._dead_entries_read(by_time);
    setting record;
    candidates text[];
    candidate text;
    tried text[];
    lanes text[];
    -- The result of lane_starts.sql, and its elements for one lane.
    series uuid;
    after_places bigint[];
    after_ids bigint[];
    after_place bigint;
    after_id bigint;
    exact record;
    arrivals record;
    last record;
    first record;
    guard_ids bigint[];
    guards record;
    -- The first arrival of a group that this admission has not locked.
    skipped_at timestamptz;
    skipped_id bigint;
    corrected record;
    follower record;
    lane_position bigint;
    latest_position bigint;
    lowest integer;
    -- The messages to admit, with their positions, and the ones that become heads immediately.
    ids bigint[] := '{}';
    positions bigint[];
    new_heads bigint[];
    admitted record;
    unfilled text[];
    old_heads bigint[];
BEGIN
    -- Checked before the locks are taken, so that no lane is locked in vain, and again under the locks.
    IF has_snapshot AND NOT vtq._sees_all() THEN
        RETURN;
    END IF;
    candidates := vtq."_QUEUE.due_lanes_from"(floor_at, floor_id, at);
    SELECT q.priorities, q.exclusive_limit, q.key_rate_limit IS NULL AND q.group_on_dead = 'continue' AS is_plain INTO setting
    FROM vtq._queue AS q WHERE q.queue = 'QUEUE';
    IF vtq._dead_entries_read(by_time) - dead_ct > vtq._tolerated_dead_arrivals() THEN
        PERFORM vtq._create_low_water('QUEUE', setting.priorities);
    END IF;

    -- This repeats only if other sessions have locked a needed row in each lane.
    WHILE ids = '{}' LOOP
        -- 1. Lock up to 40 lanes. Each lock is held until the commit, and the server's lock table holds only a few thousand.
        lanes := '{}';
        FOREACH candidate IN ARRAY candidates LOOP
            CONTINUE WHEN candidate = ANY (tried);
            tried := tried || candidate;
            IF pg_try_advisory_xact_lock(hashtextextended('vtq.lane.QUEUE.' || candidate, 0)) THEN
                lanes := lanes || candidate;
                EXIT WHEN cardinality(lanes) = 40;
            END IF;
        END LOOP;
        IF lanes = '{}' OR has_snapshot AND NOT vtq._sees_all() THEN
            RETURN;
        ELSIF pg_relation_size('vtq._low_water'::regclass, 'main') > 0 AND vtq._has_mark('QUEUE') THEN
            -- An admission must maintain the floors of its lanes, so it does not rely on vtq._floors_until.
            SELECT s.* INTO series, after_places, after_ids FROM vtq."_QUEUE.lane_starts"(lanes) AS s;
        END IF;

        -- 2. Lock the messages that have arrived in them.
        FOR arrivals IN
            SELECT a.lane, vtq._is_group(a.lane) AS is_group, min(a.lane_place) AS first_position, array_agg(a.msg_id) AS ids,
                array_agg(a.arrives_at) AS times, array_agg(a.lane_place) AS positions,
                array_agg(a.is_returning) AS are_returning, array_agg(a.is_undelayed) AS are_undelayed
            FROM (
                SELECT m.msg_id, m.lane, m.arrives_at, vtq._position(m) AS lane_place, m.lane_place IS NOT NULL AS is_returning,
                    vtq._is_undelayed(m) AS is_undelayed
                FROM vtq."QUEUE" AS m
                WHERE m.msg_id = ANY (ARRAY(
                        SELECT due.msg_id
                        FROM unnest(lanes) AS l (lane)
                        CROSS JOIN LATERAL (
                            SELECT m.msg_id FROM vtq."QUEUE" AS m
                            -- With a plain "=", the planner could choose _QUEUE_arrivals and scan the arrivals of all lanes.
                            WHERE m.lane = ANY (ARRAY[l.lane]) AND vtq._arrives_from(m, floor_at, floor_id) AND m.arrives_at <= at
                            ORDER BY m.lane, m.arrives_at, m.msg_id
                            -- The statements for a lane cost as much as admitting five of its messages.
                            LIMIT greatest(200 / cardinality(lanes), 12)
                        ) AS due
                    ))
                    -- The coalesce keeps the planner from using the index of arrivals, which would scan every entry.
                    AND coalesce(m.arrives_at <= at, false)
                ORDER BY m.lane, CASE WHEN NOT vtq._is_group(m.lane) THEN m.arrives_at END, m.msg_id
                FOR UPDATE SKIP LOCKED
            ) AS a
            GROUP BY a.lane
        LOOP
            IF series IS NOT NULL THEN
                after_place := after_places[array_position(lanes, arrivals.lane)];
                after_id := after_ids[array_position(lanes, arrivals.lane)];
            END IF;
            SELECT m.msg_id, vtq._lane_position(m) AS lane_place, vtq._is_head(m) AS is_head INTO last
            FROM vtq."QUEUE" AS m WHERE m.lane = arrivals.lane AND vtq._is_admitted_after(m, after_place, after_id)
            ORDER BY vtq._lane_position(m) DESC, m.msg_id DESC LIMIT 1;
            first := last;
            IF last.msg_id IS NOT NULL THEN
                now_position := vtq._position_at(at);
                -- A concurrent transaction that ends a head cannot see this admission, and would promote nothing or the wrong
                -- message. To make it wait, lock the rows that it needs: all heads of an exclusive key, or the last message of a
                -- group. The group's first message is locked too if an arrival goes between the two, or if it is next.
                IF arrivals.is_group THEN
                    IF NOT last.is_head THEN
                        SELECT m.msg_id, vtq._lane_position(m) AS lane_place, vtq._is_head(m) AS is_head INTO first
                        FROM vtq."QUEUE" AS m WHERE m.lane = arrivals.lane AND vtq._is_admitted_after(m, after_place, after_id)
                        ORDER BY vtq._lane_position(m), m.msg_id LIMIT 1;
                    END IF;
                    guard_ids := CASE
                        WHEN first.msg_id = last.msg_id OR first.is_head AND arrivals.first_position > last.lane_place THEN ARRAY[last.msg_id]
                        ELSE ARRAY[first.msg_id, last.msg_id]
                    END;
                ELSE
                    guard_ids := ARRAY(
                        SELECT m.msg_id FROM vtq."QUEUE" AS m
                        WHERE m.lane = arrivals.lane AND vtq._is_admitted_after(m, after_place, after_id) AND vtq._is_head(m)
                        ORDER BY vtq._lane_position(m), m.msg_id LIMIT setting.exclusive_limit
                    );
                END IF;
                SELECT count(*) AS ct, array_agg(g.msg_id) FILTER (WHERE g.is_head) AS heads INTO guards
                FROM (
                    SELECT m.msg_id, vtq._is_head(m) AS is_head FROM vtq."QUEUE" AS m
                    WHERE m.msg_id = ANY (guard_ids) AND coalesce(vtq._is_admitted(m), false)
                    FOR UPDATE SKIP LOCKED
                ) AS g;
                CONTINUE WHEN guards.ct < cardinality(guard_ids);
                old_heads := old_heads || guards.heads;
            END IF;

            -- 3. Give them their positions. A group is admitted in order, so an arrival that another session has locked also
            -- holds back the later ones.
            skipped_at := NULL;
            IF arrivals.is_group THEN
                SELECT m.arrives_at, m.msg_id INTO skipped_at, skipped_id FROM vtq."QUEUE" AS m
                WHERE m.lane = ANY (ARRAY[arrivals.lane]) AND vtq._arrives_from(m, floor_at, floor_id) AND m.msg_id <> ALL (arrivals.ids)
                ORDER BY m.lane, m.arrives_at, m.msg_id LIMIT 1;
            END IF;
            IF skipped_at IS NOT NULL THEN
                corrected := vtq."_QUEUE.sent_earlier"(arrivals.lane, arrivals.ids, skipped_at, skipped_id, last.lane_place, at);
                CONTINUE WHEN corrected.ids = '{}';
                IF corrected.ids IS NOT NULL THEN
                    SELECT corrected.ids, corrected.positions, corrected.are_returning, corrected.are_undelayed, NULL
                    INTO arrivals.ids, arrivals.positions, arrivals.are_returning, arrivals.are_undelayed, skipped_at;
                END IF;
            END IF;
            latest_position := NULL;
            lowest := cardinality(ids) + 1;
            FOR i IN 1..cardinality(arrivals.ids) LOOP
                CONTINUE WHEN (arrivals.times[i], arrivals.ids[i]) > (skipped_at, skipped_id);
                lane_position := arrivals.positions[i];
                IF NOT (arrivals.is_group AND arrivals.are_returning[i]) THEN
                    -- The clock may have been set back: see vtq._is_undelayed. Under an exclusive key, the heads stay first.
                    IF arrivals.are_undelayed[i] AND arrivals.ids[i] > last.msg_id OR last.lane_place > now_position OR NOT arrivals.is_group THEN
                        lane_position := greatest(lane_position, last.lane_place + (arrivals.ids[i] < last.msg_id)::integer);
                    ELSIF arrivals.are_undelayed[i] AND lane_position < last.lane_place AND (lane_position <= latest_position) IS NOT TRUE THEN
                        -- Its send has committed late. It goes just before the next higher ID, so that it overtakes no earlier send.
                        SELECT vtq._lane_position(m) AS lane_place, m.msg_id INTO follower FROM vtq."QUEUE" AS m
                        WHERE m.lane = arrivals.lane AND vtq._is_admitted_after(m, lane_position, arrivals.ids[i]) AND m.msg_id > arrivals.ids[i]
                        ORDER BY vtq._lane_position(m), m.msg_id LIMIT 1;
                        lane_position := coalesce((
                            SELECT vtq._lane_position(m) FROM vtq."QUEUE" AS m
                            WHERE m.lane = arrivals.lane AND vtq._is_admitted_after(m, lane_position, arrivals.ids[i])
                                AND (vtq._lane_position(m), m.msg_id) < (follower.lane_place, follower.msg_id)
                            ORDER BY vtq._lane_position(m) DESC, m.msg_id DESC LIMIT 1
                        ), lane_position);
                    END IF;
                    IF arrivals.are_undelayed[i] THEN
                        lane_position := greatest(lane_position, latest_position);
                        latest_position := lane_position;
                    END IF;
                END IF;
                ids := ids || arrivals.ids[i];
                positions := positions || lane_position;
                IF lane_position < positions[lowest] THEN
                    lowest := cardinality(ids);
                END IF;
            END LOOP;
            IF last.msg_id IS NULL AND setting.is_plain THEN
                -- If no option can delay them, the first arrivals of an empty lane become heads immediately, which saves a write.
                new_heads := new_heads || CASE WHEN arrivals.is_group THEN ids[lowest:lowest] ELSE arrivals.ids[:setting.exclusive_limit] END;
            ELSIF (arrivals.is_group AND first.is_head) IS NOT TRUE THEN
                unfilled := unfilled || arrivals.lane;
            END IF;
        END LOOP;
    END LOOP;
    IF floor_at > '-infinity' THEN
        -- This check follows the searches, so it sees every commit that they have seen a part of.
        exact := vtq._exact_arrival_floor('QUEUE');
        IF (exact.arrives_at, exact.msg_id) < (floor_at, floor_id) THEN
            PERFORM vtq."_QUEUE.admit_from"(exact.arrives_at, exact.msg_id);
            RETURN;
        END IF;
    END IF;
    -- vtq._is_among_leases explains width_bucket, and ack.sql the record.
    IF cardinality(ids) = 1 THEN
        SELECT ids AS ids, positions AS positions, ARRAY[ids[1] = ANY (new_heads)] AS are_heads INTO admitted;
    ELSE
        SELECT array_agg(a.msg_id) AS ids, array_agg(a.lane_place) AS positions, array_agg(a.msg_id = ANY (new_heads)) AS are_heads INTO admitted
        FROM (SELECT u.* FROM unnest(ids, positions) AS u (msg_id, lane_place) ORDER BY u.msg_id) AS a;
    END IF;
    -- Take the time again. Only this update locks the table for writing, so the low-water mark may have passed the earlier time.
    at := clock_timestamp();
    UPDATE vtq."QUEUE" AS m
    SET arrives_at = NULL,
        lane_place = admitted.positions[width_bucket(m.msg_id, admitted.ids)],
        ready_at = CASE WHEN admitted.are_heads[width_bucket(m.msg_id, admitted.ids)] THEN greatest(at, nullif(m.vt, 'infinity')) ELSE m.ready_at END,
        vt = CASE WHEN admitted.are_heads[width_bucket(m.msg_id, admitted.ids)] THEN greatest(at, nullif(m.vt, 'infinity')) ELSE m.vt END
    WHERE m.msg_id = ANY (admitted.ids);
    IF series IS NOT NULL THEN
        PERFORM vtq._lower_lane_floors('QUEUE', series, ids);
    END IF;
    IF unfilled IS NOT NULL THEN
        PERFORM vtq."_QUEUE.fill"(unfilled);
    END IF;

    -- 4. Rewrite the heads of lanes that have a new first waiting message. A head stays first, so its position may have to be
    -- lowered. And a REPEATABLE READ transaction that ends it may not see that message. It now fails with 40001, and its
    -- retry promotes the message.
    IF old_heads IS NOT NULL THEN
        IF series IS NOT NULL THEN
            SELECT s.after_places, s.after_ids INTO after_places, after_ids FROM vtq."_QUEUE.lane_starts"(lanes) AS s;
        END IF;
        UPDATE vtq."QUEUE" AS h
        SET lane_place = CASE WHEN NOT vtq._is_group(h.lane) THEN h.lane_place ELSE (
            SELECT CASE
                WHEN (vtq._lane_position(m), m.msg_id) < (vtq._lane_position(h), h.msg_id) THEN vtq._lane_position(m) - 1
                ELSE h.lane_place
            END
            FROM vtq."QUEUE" AS m
            WHERE m.lane = h.lane AND vtq._is_waiting(m)
                AND vtq._is_admitted_after(m, after_places[array_position(lanes, h.lane)], after_ids[array_position(lanes, h.lane)])
            ORDER BY vtq._lane_position(m), m.msg_id LIMIT 1
        ) END
        WHERE h.msg_id = ANY (old_heads) AND array_position(ARRAY(
            SELECT l.lane FROM unnest(lanes) WITH ORDINALITY AS l (lane, n)
            WHERE (
                SELECT m.msg_id FROM vtq."QUEUE" AS m
                WHERE m.lane = l.lane AND vtq._is_waiting(m) AND vtq._is_admitted_after(m, after_places[l.n], after_ids[l.n])
                ORDER BY vtq._lane_position(m), m.msg_id LIMIT 1
            ) = ANY (ids)
        ), h.lane) IS NOT NULL;
        IF series IS NOT NULL THEN
            PERFORM vtq._lower_lane_floors('QUEUE', series, old_heads);
        END IF;
    END IF;
END;
$body$;
