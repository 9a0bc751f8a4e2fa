-- The floors of a low-water mark, which let searches skip the dead rows of messages with a group or exclusive key.
-- docs/internals/performance.md explains why they hide no message, whatever the clock does.
--
-- * The arrival floor is a position in the order of arrives_at and msg_id before which a queue has no arrival. It is part of
--   the mark. A new message may lie before it until the next mark, so the order of a group relies on vtq._exact_arrival_floor.
-- * A lane floor is a position in one lane before which no message is admitted. It changes only under the lane's lock.
--
-- A search without floors is only slower. So frequent calls look for them only until the time in the sequence vtq._floors_until.

-- vtq._arrival_floor: the lowest arrives_at that a search has to consider, for functions other than reads.
--   returns  -infinity if the queue has no floors, or too few arrivals to need them
CREATE OR REPLACE FUNCTION vtq._arrival_floor(queue text)
RETURNS timestamptz
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    at timestamptz;
    lowest timestamptz;
BEGIN
    IF pg_relation_size('vtq._low_water'::regclass, 'main') = 0 THEN
        RETURN '-infinity';
    ELSIF pg_relation_size(to_regclass(format('vtq.%I', '_' || queue || '_arrivals')), 'main') > vtq._small_key_index_size()
        AND vtq._has_mark(queue)
    THEN
        at := clock_timestamp();
        SELECT vtq._mark_arrives_at(mark, false) INTO lowest FROM vtq._low_water_mark(queue) AS mark WHERE vtq._is_usable_mark(mark, at);
    END IF;
    RETURN coalesce(lowest, '-infinity');
END;
$$;

-- vtq._exact_arrival_floor: a position before which the queue has no committed arrival.
--   returns  arrives_at: -infinity if the queue has no floors · msg_id
--   index    primary key
-- A sender may have read the clock long before its insert, or the clock may have been set back. So the messages that no mark
-- has checked yet are found by their IDs.
CREATE OR REPLACE FUNCTION vtq._exact_arrival_floor(queue text, OUT arrives_at timestamptz, OUT msg_id bigint)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    -- Behind an open transaction or a large send, the check would cost more than the floor saves.
    max_unchecked CONSTANT integer := 2000;
    mark vtq._low_water := CASE WHEN vtq._has_mark(queue) THEN vtq._low_water_mark(queue) END;
    unchecked_at timestamptz;
BEGIN
    arrives_at := vtq._mark_arrives_at(mark, true);
    msg_id := vtq._mark_arrival_id(mark, true);
    IF arrives_at = '-infinity' THEN
        RETURN;
    END IF;
    EXECUTE format($sql$
        SELECT CASE
            WHEN (SELECT m.msg_id FROM vtq.%1$I AS m WHERE m.msg_id > $1 + $2 ORDER BY m.msg_id DESC LIMIT 1) IS NOT NULL THEN '-infinity'
            ELSE (SELECT min(n.arrives_at) FROM (SELECT m.arrives_at FROM vtq.%1$I AS m WHERE m.msg_id > $1 OFFSET 0) AS n)
        END
    $sql$, queue) INTO unchecked_at USING coalesce(mark.settled_id, 0), max_unchecked;
    IF unchecked_at <= arrives_at THEN
        arrives_at := unchecked_at;
        msg_id := 0;
    END IF;
END;
$$;

-- vtq._lower_arrival_floor: makes reads find existing messages that this transaction has made arrive earlier, or again.
--   arrives_at   the lowest of their new values; null: there are none
--   writes   vtq._low_water
CREATE OR REPLACE FUNCTION vtq._lower_arrival_floor(queue text, arrives_at timestamptz)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF arrives_at IS NOT NULL AND vtq._may_have_floors_after(queue, arrives_at) THEN
        INSERT INTO vtq._low_water (queue, checked_at, settled_at) VALUES (queue, 'infinity', arrives_at);
    END IF;
END;
$$;

-- vtq._may_have_floors_after: whether a floor may pass a time before this transaction ends. The caller has written to the queue.
-- An old snapshot keeps each request, and every lookup of the mark scans it. So requests are written only in doubt.
CREATE OR REPLACE FUNCTION vtq._may_have_floors_after(queue text, at timestamptz)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    is_advancing boolean;
    mark vtq._low_water;
BEGIN
    -- See vtq._may_all_writers_request.
    IF pg_relation_size('vtq._low_water'::regclass, 'main') = 0 OR NOT vtq._may_request(current_user) THEN
        RETURN false;
    ELSIF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RETURN true;
    END IF;
    BEGIN
        is_advancing := NOT pg_try_advisory_xact_lock_shared(vtq._low_water_lock(queue));
        -- Rolling back the block releases the lock. A later mark waits for this transaction.
        RAISE EXCEPTION USING ERRCODE = 'VT999';
    EXCEPTION WHEN SQLSTATE 'VT999' THEN
    END;
    mark := vtq._low_water_mark(queue);
    RETURN is_advancing OR mark.floor_series IS NOT NULL AND at < mark.checked_at;
END;
$$;

-- vtq._may_all_writers_request: whether every role that may change a queue's messages may request a lower mark.
-- Only then does the mark have floors. A role whose privileges were granted by hand may lack that one.
-- It returns false if the current role may not read the catalog.
CREATE OR REPLACE FUNCTION vtq._may_all_writers_request(queue text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    live regclass := format('vtq.%I', queue);
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM (
            SELECT coalesce(c.relacl, acldefault('r', c.relowner)) FROM pg_catalog.pg_class AS c WHERE c.oid = live
            UNION ALL
            SELECT a.attacl FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = live AND a.attacl IS NOT NULL
        ) AS o (acl)
        CROSS JOIN LATERAL aclexplode(o.acl) AS g
        WHERE g.privilege_type = 'UPDATE' AND NOT vtq._may_request(CASE g.grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(g.grantee) END)
    );
EXCEPTION WHEN insufficient_privilege THEN
    RETURN false;
END;
$$;

-- vtq._may_have_floors: whether a search at this time should look for floors.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._may_have_floors(at timestamptz)
RETURNS boolean LANGUAGE sql
AS $$
    SELECT has_sequence_privilege('vtq._floors_until'::regclass, 'SELECT')
        AND pg_sequence_last_value('vtq._floors_until') > date_part('epoch', at)
$$;

-- vtq._announce_floors: makes reads look for floors.
--   until    for how long, roughly; null ends it. Another queue's next mark then announces its floors again
--   writes   vtq._floors_until
CREATE OR REPLACE FUNCTION vtq._announce_floors(until timestamptz)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    -- Whole minutes, because a change of the sequence makes the commit wait for the disk.
    seconds bigint := coalesce(date_part('epoch', until)::bigint / 60 * 60, 1);
BEGIN
    IF vtq._has_rights(current_user::text, 'vtq._floors_until'::regclass, true, '{SELECT,UPDATE}'::text[]) THEN
        PERFORM setval('vtq._floors_until', seconds) WHERE pg_sequence_last_value('vtq._floors_until') IS DISTINCT FROM seconds;
    END IF;
END;
$$;

-- vtq._first_arrival: the first due arrival of a queue.
--   mark     where the search begins; null: at the start of the queue
--   at       the current time
--   returns  infinity and null if there is none
--   index    _<queue>_arrivals
CREATE OR REPLACE FUNCTION vtq._first_arrival(queue text, mark vtq._low_water, at timestamptz, OUT arrives_at timestamptz, OUT msg_id bigint)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_sort = off
SET jit = off
AS $$
BEGIN
    EXECUTE format($sql$
        SELECT m.arrives_at, m.msg_id FROM vtq.%I AS m WHERE vtq._arrives_from(m, $1, $2) AND m.arrives_at <= $3
        ORDER BY m.arrives_at, m.msg_id LIMIT 1
    $sql$, queue) INTO arrives_at, msg_id USING vtq._mark_arrives_at(mark, false), vtq._mark_arrival_id(mark, false), at;
    arrives_at := coalesce(arrives_at, 'infinity');
END;
$$;

-- vtq._lane_floor_of: the floor of one lane; null if it has none.
--   series   the floor_series of the queue's mark
--   index    _lane_floor_pk
CREATE OR REPLACE FUNCTION vtq._lane_floor_of(queue text, series uuid, lane text)
RETURNS vtq._lane_floor
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_sort = off
SET jit = off
AS $$
DECLARE
    digest bytea := vtq._lane_digest(series, lane);
    floor vtq._lane_floor;
BEGIN
    SELECT f.* INTO floor FROM vtq._lane_floor AS f WHERE f.queue = $1 AND f.lane_digest = digest ORDER BY f.version DESC LIMIT 1;
    RETURN floor;
END;
$$;

-- vtq._move_lane_floor: stores a floor just before a message. The caller holds the lane's lock.
--   floor    the lane's current floor; null if it has none
--   lane_place, msg_id   the position of that message
--   writes   vtq._lane_floor
CREATE OR REPLACE FUNCTION vtq._move_lane_floor(queue text, series uuid, lane text, floor vtq._lane_floor, lane_place bigint, msg_id bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    INSERT INTO vtq._lane_floor (queue, lane_digest, version, after_place, after_id)
    VALUES (queue, vtq._lane_digest(series, lane), coalesce(floor.version, 0) + 1, lane_place, msg_id - 1);
END;
$$;

-- vtq._lower_lane_floors: moves the floors of lanes before these admitted messages. The caller holds the locks of the lanes.
--   writes   vtq._lane_floor. A role that may not write it ends the series instead
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._lower_lane_floors(queue text, series uuid, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    first record;
    floor vtq._lane_floor;
BEGIN
    IF NOT vtq._may_move_lane_floors() THEN
        PERFORM vtq._lower_arrival_floor(queue, '-infinity');
        RETURN;
    END IF;
    FOR first IN EXECUTE format($sql$
        SELECT DISTINCT ON (m.lane) m.lane, vtq._lane_position(m) AS lane_place, m.msg_id FROM vtq.%I AS m WHERE m.msg_id = ANY ($1)
        ORDER BY m.lane, vtq._lane_position(m), m.msg_id
    $sql$, queue) USING msg_ids LOOP
        floor := vtq._lane_floor_of(queue, series, first.lane);
        IF (first.lane_place, first.msg_id) <= (floor.after_place, floor.after_id) THEN
            PERFORM vtq._move_lane_floor(queue, series, first.lane, floor, first.lane_place, first.msg_id);
        END IF;
    END LOOP;
END;
$$;

-- vtq._stalled_lanes: the stalled lanes of a queue that has floors and few messages that await their turn.
--   qty      the maximum number of lanes to check
--   returns  null for any other queue
--   index    _<queue>_line, _<queue>_lanes
-- The waiting messages name the lanes. That passes as many dead rows as a walk of the lanes, but in the order of the table.
CREATE OR REPLACE FUNCTION vtq._stalled_lanes(queue text, qty integer)
RETURNS text[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    max_awaiting CONSTANT integer := 5000;
    setting vtq._queue;
    awaiting record;
    stalled text[];
BEGIN
    IF vtq._arrival_floor(queue) = '-infinity' THEN
        RETURN NULL;
    END IF;
    setting := vtq._setting(queue);
    EXECUTE format($sql$
        SELECT count(*) AS ct, array_agg(DISTINCT a.lane) FILTER (WHERE a.is_waiting) AS lanes
        FROM (
            SELECT m.lane, vtq._is_waiting(m) AS is_waiting FROM vtq.%I AS m WHERE m.priority = ANY ($1) AND vtq._awaits_turn(m) LIMIT $2
        ) AS a
    $sql$, queue) INTO awaiting USING setting.priorities, max_awaiting;
    IF awaiting.ct = max_awaiting THEN
        RETURN NULL;
    ELSIF awaiting.lanes IS NULL THEN
        RETURN '{}';
    END IF;
    EXECUTE format($sql$
        SELECT ARRAY(
            SELECT l.lane FROM %2$s($1) AS s, unnest($1, s.after_places, s.after_ids) AS l (lane, after_place, after_id)
            WHERE (
                SELECT bool_or(f.is_waiting) FROM (
                    SELECT vtq._is_waiting(m) AS is_waiting FROM vtq.%1$I AS m
                    WHERE m.lane = l.lane AND vtq._is_admitted_after(m, l.after_place, l.after_id)
                    ORDER BY vtq._lane_position(m), m.msg_id LIMIT vtq._slot_ct(l.lane, $2)
                ) AS f
            )
        )
    $sql$, queue, vtq._per_queue_function(queue, 'lane_starts')) INTO stalled
    USING ARRAY(SELECT unnest(awaiting.lanes) ORDER BY random() LIMIT qty), setting.exclusive_limit;
    RETURN stalled;
END;
$$;

-- vtq._free_sparingly: the per-queue free, for reads of a queue with a mark. They spend a fortieth of the time on it.
--   returns  as that function; 0 during a pause
--   writes   vtq._cursor
CREATE OR REPLACE FUNCTION vtq._free_sparingly(queue text, qty integer)
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    max_pause CONSTANT interval := '10 s';
    started timestamptz := clock_timestamp();
    next_place bigint := vtq._take_cursor(queue, 'stalled lanes');
    filled_ct integer;
    ended timestamptz;
BEGIN
    -- A session without the cursor cannot record a pause.
    IF vtq._cursor_time(next_place) BETWEEN started AND started + max_pause OR next_place IS NULL AND random() >= 0.1 THEN
        RETURN 0;
    END IF;
    EXECUTE 'SELECT ' || vtq._per_queue_function(queue, 'free') || '($1)' INTO filled_ct USING qty;
    ended := clock_timestamp();
    -- More lanes may have stalled.
    IF next_place IS NOT NULL AND filled_ct = 0 THEN
        PERFORM vtq._move_cursor(queue, 'stalled lanes', vtq._position_at(ended + least((ended - started) * 40, max_pause)));
    END IF;
    RETURN filled_ct;
END;
$$;

-- The remaining functions are plain SQL expressions without SET, so that the planner inlines them.

-- vtq._may_request: whether a role may read marks, and request a lower one.
CREATE OR REPLACE FUNCTION vtq._may_request(role name)
RETURNS boolean LANGUAGE sql STABLE
AS $$ SELECT has_table_privilege(role, 'vtq._low_water', 'SELECT') AND has_column_privilege(role, 'vtq._low_water', 'settled_at', 'INSERT') $$;

-- vtq._may_move_lane_floors: whether this role may read and store the floors of lanes.
CREATE OR REPLACE FUNCTION vtq._may_move_lane_floors()
RETURNS boolean LANGUAGE sql STABLE
AS $$ SELECT has_table_privilege('vtq._lane_floor', 'SELECT') AND has_table_privilege('vtq._lane_floor', 'INSERT') $$;

-- vtq._lane_digest: the key of a lane in vtq._lane_floor. Two lanes must never share a floor, so a short hash would not do.
CREATE OR REPLACE FUNCTION vtq._lane_digest(series uuid, lane text)
RETURNS bytea LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT sha256(uuid_send(series) || convert_to(lane, getdatabaseencoding())) $$;

-- vtq._mark_arrives_at: the arrives_at of the arrival floor. mark may be null.
--   is_fresh   as in vtq._mark_limit
CREATE OR REPLACE FUNCTION vtq._mark_arrives_at(mark anyelement, is_fresh boolean)
RETURNS timestamptz LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT least(coalesce(mark.first_arrives_at, '-infinity'), vtq._mark_limit(mark, is_fresh)) $$;

-- vtq._mark_arrival_id: its msg_id. The messages of a batch share one time.
CREATE OR REPLACE FUNCTION vtq._mark_arrival_id(mark anyelement, is_fresh boolean)
RETURNS bigint LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT CASE WHEN mark.first_arrives_at < vtq._mark_limit(mark, is_fresh) THEN mark.first_arrival_id ELSE 0 END $$;

-- vtq._arrives_from: whether a message is an arrival that does not lie before a floor. A null floor is the start.
CREATE OR REPLACE FUNCTION vtq._arrives_from(m anyelement, floor_at timestamptz, floor_id bigint)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT vtq._is_arriving(m) AND (m.arrives_at, m.msg_id) >= (coalesce(floor_at, '-infinity'), coalesce(floor_id, 0)) $$;

-- vtq._is_admitted_after: whether a message is admitted, and lies after a position in its lane. A null position is the start.
CREATE OR REPLACE FUNCTION vtq._is_admitted_after(m anyelement, after_place bigint, after_id bigint)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT vtq._is_admitted(m) AND (vtq._lane_position(m), m.msg_id) > (coalesce(after_place, -9223372036854775807), coalesce(after_id, 0))
$$;
