-- The operations on lanes that are too rare to need a per-queue function. sql/core/row.sql explains the stages.
--
-- Every lane with waiting messages has a head, a due arrival or a pause. When a head ends, its transaction promotes the next
-- message. In all other cases, a waiting message becomes an arrival again. The next read admits it, and fills the lane
-- under the lane's lock. So no other operation needs that lock.

-- vtq._paused_groups: the lanes that a dead letter has paused. This is the only definition of a paused group.
--   queue    queue name
--   lanes    the lanes to check
--   returns  lane · msg_id: one of its dead letters
--   index    _<queue>_dlq_groups
-- With group_on_dead = pause, no message becomes the head of a group that has a dead letter. A head that it already has
-- finishes.
CREATE OR REPLACE FUNCTION vtq._paused_groups(queue text, lanes text[])
RETURNS TABLE (lane text, msg_id bigint)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
BEGIN
    IF EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = _paused_groups.queue AND q.group_on_dead = 'pause')
        AND to_regclass(format('vtq.%I', queue || '_dlq')) IS NOT NULL
    THEN
        RETURN QUERY EXECUTE format($sql$
            SELECT l.lane, d.msg_id
            FROM unnest($1) AS l (lane)
            CROSS JOIN LATERAL (SELECT d.msg_id FROM vtq.%I AS d WHERE d.group_key = substr(l.lane, 3) LIMIT 1) AS d
            WHERE vtq._is_group(l.lane)
        $sql$, queue || '_dlq') USING lanes;
    END IF;
END;
$$;

-- vtq._restart_lanes: makes the next read fill lanes that have both a free slot and waiting messages.
--   queue    queue name
--   lanes    the lanes to check; duplicates are allowed
--   returns  how many lanes were restarted
--   writes   vtq.<queue>: the last waiting message of each such lane becomes an arrival again
--   index    _<queue>_lanes
CREATE OR REPLACE FUNCTION vtq._restart_lanes(queue text, lanes text[])
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
SET enable_bitmapscan = off
AS $$
DECLARE
    after_places bigint[];
    after_ids bigint[];
    restarted_ct bigint;
    first_at timestamptz;
BEGIN
    lanes := ARRAY(SELECT DISTINCT unnest(lanes));
    IF vtq._arrival_floor(queue) > '-infinity' THEN
        EXECUTE 'SELECT after_places, after_ids FROM ' || vtq._per_queue_function(queue, 'lane_starts') || '($1)'
        INTO after_places, after_ids USING lanes;
    END IF;
    EXECUTE format($sql$
        WITH returned AS (
            UPDATE vtq.%1$I AS m
            SET arrives_at = vtq._arrival_time(vtq._returning_position(m), $2), lane_place = vtq._returning_position(m)
            WHERE m.msg_id = ANY (ARRAY(
                SELECT (
                    SELECT w.msg_id FROM vtq.%1$I AS w
                    WHERE w.lane = l.lane AND vtq._is_waiting(w)
                    ORDER BY vtq._lane_position(w) DESC, w.msg_id DESC
                    LIMIT 1
                    FOR UPDATE SKIP LOCKED
                )
                FROM unnest($1, $4, $5) AS l (lane, after_place, after_id)
                WHERE (
                    SELECT bool_or(f.is_waiting) FROM (
                        SELECT vtq._is_waiting(w) AS is_waiting FROM vtq.%1$I AS w
                        WHERE w.lane = l.lane AND vtq._is_admitted_after(w, l.after_place, l.after_id)
                        ORDER BY vtq._lane_position(w), w.msg_id
                        LIMIT vtq._slot_ct(l.lane, $3)
                    ) AS f
                )
            ))
            RETURNING m.arrives_at
        )
        SELECT count(*), min(r.arrives_at) FROM returned AS r
    $sql$, queue) INTO restarted_ct, first_at USING lanes, clock_timestamp(), (vtq._setting(queue)).exclusive_limit, after_places, after_ids;
    PERFORM vtq._lower_arrival_floor(queue, first_at);
    RETURN restarted_ct;
END;
$$;

-- vtq._yield_heads: makes the heads of groups give way to messages that have returned to an earlier position.
--   queue     queue name
--   returned  messages that have just entered the queue
--   writes    vtq.<queue>
--   index     _<queue>_lanes
-- A head that has not used an attempt, and is not stopping, becomes an arrival again. Any other head stays first, and its position is
-- lowered to say so. A locked head is skipped; the admission lowers its position.
-- The floor of a lane may only be passed under the lane's lock. So with floors, that lock is needed too, for up to 100 heads.
-- A head is rewritten even if it is not overtaken. A REPEATABLE READ transaction that ends it cannot see the returned
-- messages, and now fails with 40001 instead of promoting a later one.
CREATE OR REPLACE FUNCTION vtq._yield_heads(queue text, returned vtq._message[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
AS $$
DECLARE
    has_floors boolean := vtq._may_have_floors_after(queue, '-infinity');
    has_lowered boolean;
BEGIN
    EXECUTE format($sql$
        WITH heads AS MATERIALIZED (
            SELECT h.msg_id, r.lane, r.lane_place - 1 AS before_returned, h.is_overtaken, h.is_overtaken AND h.is_untried AS yields
            FROM (
                SELECT DISTINCT ON (n.lane) n.lane, n.lane_place, n.msg_id FROM unnest($1) AS n
                WHERE n.lane_place IS NOT NULL
                ORDER BY n.lane, n.lane_place, n.msg_id
            ) AS r
            CROSS JOIN LATERAL (
                SELECT m.msg_id, vtq._attempt(m) = 0 AND NOT vtq._is_interrupted(m) AS is_untried,
                    (r.lane_place, r.msg_id) < (vtq._lane_position(m), m.msg_id) AS is_overtaken
                FROM vtq.%1$I AS m
                WHERE vtq._is_head(m) AND m.msg_id = (
                    SELECT f.msg_id FROM vtq.%1$I AS f WHERE f.lane = r.lane AND vtq._is_admitted(f)
                    ORDER BY vtq._lane_position(f), f.msg_id LIMIT 1
                )
                FOR UPDATE SKIP LOCKED
            ) AS h
        ),
        lowered AS MATERIALIZED (
            SELECT h.msg_id
            FROM (SELECT s.* FROM heads AS s WHERE s.is_overtaken AND NOT s.yields LIMIT CASE WHEN $3 THEN 100 END) AS h
            WHERE NOT $3 OR pg_try_advisory_xact_lock(hashtextextended('vtq.lane.' || $4 || '.' || h.lane, 0))
        ),
        rewritten AS (
            UPDATE vtq.%1$I AS m
            SET lane_place = CASE WHEN h.msg_id IN (TABLE lowered) THEN h.before_returned ELSE vtq._lane_position(m) END,
                arrives_at = CASE WHEN h.yields THEN vtq._arrival_time(vtq._lane_position(m), $2) END,
                ready_at = CASE WHEN h.yields THEN 'infinity' ELSE m.ready_at END,
                vt = CASE WHEN h.yields AND m.ready_at <= $2 THEN 'infinity' ELSE m.vt END
            FROM heads AS h
            WHERE m.msg_id = h.msg_id
        )
        SELECT EXISTS (TABLE lowered)
    $sql$, queue) INTO has_lowered USING returned, clock_timestamp(), has_floors, queue;
    IF has_lowered THEN
        PERFORM vtq._lower_arrival_floor(queue, '-infinity');
    END IF;
END;
$$;

-- vtq._give_up_turn: takes messages out of the order of their lanes after their due time has changed.
--   queue    queue name
--   msg_ids  messages locked by the caller
--   writes   vtq.<queue>
--   index    primary key
-- The head of an exclusive key gives up its slot, unless it is leased, and arrives again when it is due. An arrival loses
-- the position that it was returning to. The head of a group stays, so the group waits for it.
CREATE OR REPLACE FUNCTION vtq._give_up_turn(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    EXECUTE 'SELECT ' || vtq._per_queue_function(queue, 'postpone') || '($1)' USING msg_ids;
END;
$$;

-- vtq._empty_index_size: the size of an index that has never had an entry, which is its first page.
-- If _<queue>_lanes has this size, the queue has no message with a group or exclusive key.
CREATE OR REPLACE FUNCTION vtq._empty_index_size()
RETURNS bigint LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT current_setting('block_size')::bigint $$;

-- vtq._trim_slots: takes the slots of exclusive keys from heads that exceed a lowered exclusive_limit.
--   queue    queue name
--   lanes    the lanes to check; duplicates are allowed
--   returns  how many heads lost their slot
--   writes   vtq.<queue>
--   index    _<queue>_lanes
-- A leased head keeps its slot. A locked one is left to the next sweep.
CREATE OR REPLACE FUNCTION vtq._trim_slots(queue text, lanes text[])
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
SET enable_bitmapscan = off
AS $$
DECLARE
    surplus bigint[];
BEGIN
    EXECUTE format($sql$
        SELECT ARRAY(
            SELECT s.msg_id FROM vtq.%1$I AS s
            WHERE s.msg_id = ANY (ARRAY(
                SELECT h.msg_id
                FROM (SELECT DISTINCT unnest($1)) AS l (lane)
                -- The heads are first, so the scan ends at the first waiting message.
                LEFT JOIN LATERAL (
                    SELECT vtq._lane_position(m) AS lane_place, m.msg_id FROM vtq.%1$I AS m WHERE m.lane = l.lane AND vtq._is_waiting(m)
                    ORDER BY vtq._lane_position(m), m.msg_id LIMIT 1
                ) AS w ON true
                CROSS JOIN LATERAL (
                    SELECT m.msg_id FROM vtq.%1$I AS m
                    WHERE m.lane = l.lane AND vtq._is_head(m)
                        AND (vtq._lane_position(m), m.msg_id) < (coalesce(w.lane_place, 9223372036854775807), coalesce(w.msg_id, 0))
                    ORDER BY vtq._is_leased(m) DESC, vtq._lane_position(m), m.msg_id
                    OFFSET $2
                ) AS h
                WHERE NOT vtq._is_group(l.lane)
            )) AND NOT vtq._is_leased(s)
            FOR UPDATE SKIP LOCKED
        )
    $sql$, queue) INTO surplus USING lanes, (vtq._setting(queue)).exclusive_limit;
    IF surplus <> '{}' THEN
        PERFORM vtq._give_up_turn(queue, surplus);
    END IF;
    RETURN cardinality(surplus);
END;
$$;

-- vtq._apply_lane_options: applies a changed exclusive_limit or group_on_dead to the messages that are already admitted.
--   queue     queue name
--   previous  its catalogue row before the change
--   writes    vtq.<queue>
--   index     _<queue>_lanes
-- If the caller may not write the queue's table, later sweeps apply the change.
CREATE OR REPLACE FUNCTION vtq._apply_lane_options(queue text, previous vtq._queue)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
SET enable_bitmapscan = off
AS $$
DECLARE
    setting vtq._queue := vtq._setting(queue);
    is_lowered boolean := setting.exclusive_limit < previous.exclusive_limit;
    may_have_room boolean := setting.exclusive_limit > previous.exclusive_limit
        OR previous.group_on_dead = 'pause' AND setting.group_on_dead <> 'pause';
    lanes text[];
    changed_ct bigint := 0;
BEGIN
    IF NOT (is_lowered OR may_have_room) THEN
        RETURN;
    END IF;
    BEGIN
        EXECUTE format($sql$
            WITH RECURSIVE walk (lane) AS (
                SELECT min(m.lane) FROM vtq.%1$I AS m WHERE vtq._is_admitted(m)
                UNION ALL
                SELECT (SELECT min(m.lane) FROM vtq.%1$I AS m WHERE m.lane > w.lane AND vtq._is_admitted(m))
                FROM walk AS w
                WHERE w.lane IS NOT NULL
            )
            SELECT array_agg(w.lane) FROM walk AS w WHERE w.lane IS NOT NULL
        $sql$, queue) INTO lanes;
        IF is_lowered THEN
            changed_ct := vtq._trim_slots(queue, lanes);
        END IF;
        IF may_have_room THEN
            changed_ct := changed_ct + vtq._restart_lanes(queue, lanes);
        END IF;
        IF changed_ct = 0 THEN
            -- vtq.set_defaults changes every queue. Rolling back releases the locks of those without such messages.
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        END IF;
    EXCEPTION WHEN SQLSTATE 'VT999' OR insufficient_privilege OR undefined_table THEN
    END;
END;
$$;

-- vtq._rejoin_lane: makes a message leave its position and its slot, and arrive again at a later time.
--   msg_id   a message in a lane, locked by the caller and not leased
--   writes   vtq.<queue>
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._rejoin_lane(queue text, msg_id bigint, due timestamptz)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    removed vtq._removal[];
BEGIN
    EXECUTE format('SELECT ARRAY[vtq._removal_of(m)] FROM vtq.%I AS m WHERE m.msg_id = $1', queue) INTO removed USING msg_id;
    EXECUTE format($sql$
        UPDATE vtq.%I AS m SET (arrives_at, ready_at, vt, lane_place) = ($2, 'infinity', 'infinity', NULL) WHERE m.msg_id = $1
    $sql$, queue) USING msg_id, due;
    PERFORM vtq._lower_arrival_floor(queue, due);
    PERFORM vtq._after_removal(queue, removed, 'postponed');
END;
$$;
