-- The low-water mark: a position in each priority before which a queue has only dead rows. A queue has a mark only while an
-- old snapshot keeps those rows. docs/internals/performance.md explains why the mark hides no message. floors.sql extends
-- it to the messages in lanes.

-- vtq._low_water_start: where a read from the start of the queue begins. It first advances a mark that is older than 100 ms.
--   queue, priorities   the queue's name and levels
--   returns  read positions, as vtq.read takes them; null if the queue has no usable mark
--   writes   as vtq._advance_low_water
CREATE OR REPLACE FUNCTION vtq._low_water_start(
    queue text,
    priorities smallint[],
    OUT after_ready_at timestamptz[],
    OUT after_msg_id bigint[]
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    mark vtq._low_water := vtq._current_mark(queue, priorities);
    at timestamptz;
    level smallint;
BEGIN
    IF mark.queue IS NULL THEN
        RETURN;
    END IF;
    at := clock_timestamp();
    FOREACH level IN ARRAY priorities LOOP
        after_ready_at := after_ready_at || vtq._mark_ready_at(mark, level, vtq._is_fresh_mark(mark, at));
        after_msg_id := after_msg_id || vtq._mark_msg_id(mark, level, vtq._is_fresh_mark(mark, at));
    END LOOP;
END;
$$;

-- vtq._current_mark: the mark that a read uses. It first advances a mark that is older than 100 ms.
--   queue, priorities   the queue's name and levels. Null: the levels are looked up
--   returns  null if the queue has no usable mark
--   writes   as vtq._advance_low_water
CREATE OR REPLACE FUNCTION vtq._current_mark(queue text, priorities smallint[])
RETURNS vtq._low_water
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    mark vtq._low_water := vtq._low_water_mark(queue);
    at timestamptz;
BEGIN
    IF mark.queue IS NULL THEN
        RETURN NULL;
    END IF;
    at := clock_timestamp();
    IF NOT vtq._is_fresh_mark(mark, at) AND vtq._lock_low_water(queue) THEN
        RETURN vtq._advance_low_water(queue, coalesce(priorities, (vtq._setting(queue)).priorities));
    END IF;
    RETURN CASE WHEN vtq._is_usable_mark(mark, at) THEN mark END;
END;
$$;

-- vtq._raise_positions: moves the read positions that lie before the mark up to it.
--   queue, priorities   the queue's name and levels
--   after_ready_at, after_msg_id   read positions, as vtq.read takes them
--   writes   as vtq._low_water_start
-- A position falls behind when other readers take the messages after it.
CREATE OR REPLACE FUNCTION vtq._raise_positions(
    queue text,
    priorities smallint[],
    INOUT after_ready_at timestamptz[],
    INOUT after_msg_id bigint[]
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    mark record := vtq._low_water_start(queue, priorities);
BEGIN
    FOR i IN 1..coalesce(cardinality(mark.after_ready_at), 0) LOOP
        IF (after_ready_at[i] >= mark.after_ready_at[i]) IS NOT TRUE THEN
            after_ready_at[i] := mark.after_ready_at[i];
            after_msg_id[i] := mark.after_msg_id[i];
        END IF;
    END LOOP;
END;
$$;

-- vtq._low_water_at: the lowest ready_at that a search of one priority has to consider, for functions other than reads.
--   queue, priority   the queue's name and one of its levels
--   returns  -infinity if the queue has no usable mark
CREATE OR REPLACE FUNCTION vtq._low_water_at(queue text, priority smallint)
RETURNS timestamptz
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz;
    lowest timestamptz;
BEGIN
    IF vtq._may_have_mark(queue) THEN
        at := clock_timestamp();
        SELECT vtq._mark_ready_at(mark, priority, false) INTO lowest
        FROM vtq._low_water_mark(queue) AS mark
        WHERE vtq._is_usable_mark(mark, at);
    END IF;
    RETURN coalesce(lowest, '-infinity');
END;
$$;

-- vtq._create_low_water: gives a queue a mark, if an old snapshot keeps the dead rows that a read has just scanned.
--   queue, priorities   the queue's name and levels
--   writes   vtq._low_water
-- A scan flags the index entries of rows that no snapshot can see, and later scans skip them. So a second scan shows whether
-- the rows are being kept.
CREATE OR REPLACE FUNCTION vtq._create_low_water(queue text, priorities smallint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    line regclass := to_regclass(format('vtq.%I', '_' || queue || '_line'));
    dead_ct bigint := vtq._dead_entries_read(line);
    by_time regclass := to_regclass(format('vtq.%I', '_' || queue || '_arrivals'));
    dead_arrival_ct bigint := vtq._dead_entries_read(by_time);
    at timestamptz := clock_timestamp();
    first record;
BEGIN
    IF NOT vtq._lock_low_water(queue) THEN
        RETURN;
    ELSIF (vtq._current_mark(queue, priorities)).checked_at IS NOT NULL THEN
        RETURN;
    END IF;
    first := vtq._first_messages(queue, priorities, NULL, at);
    PERFORM vtq._first_arrival(queue, NULL, at);
    IF vtq._dead_entries_read(line) - dead_ct > vtq._tolerated_dead_rows()
        OR vtq._dead_entries_read(by_time) - dead_arrival_ct > vtq._tolerated_dead_arrivals()
    THEN
        -- This mark skips nothing. It is inserted first, so that vtq._lower_low_water sees that the table is in use.
        INSERT INTO vtq._low_water (queue, checked_at, settled_at, pending_at, writers, first_msg_ids, created_at, floor_series)
        -- The per-queue functions of an earlier release would not maintain the floors.
        VALUES (queue, at, '-infinity', '-infinity', '{}', first.msg_ids, at, CASE WHEN vtq._has_current_functions(queue) THEN gen_random_uuid() END);
        PERFORM vtq._advance_low_water(queue, priorities);
    END IF;
END;
$$;

-- vtq._lower_low_water: makes reads find messages that this transaction has just put at an old position.
--   queue      queue name
--   ready_at   the lowest of their ready_at; null: there are none
--   writes   vtq._low_water
-- The request commits with the messages. It needs no mark to be visible: another session may be creating one.
CREATE OR REPLACE FUNCTION vtq._lower_low_water(queue text, ready_at timestamptz)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF vtq._may_have_mark(queue) AND vtq._may_request(current_user) AND ready_at < clock_timestamp() THEN
        INSERT INTO vtq._low_water (queue, checked_at, settled_at) VALUES (queue, 'infinity', ready_at);
    END IF;
END;
$$;

-- vtq._advance_low_water: replaces a queue's mark with a current one, or removes it when it is no longer needed.
--   queue, priorities   the queue's name and levels. The caller holds the lock of vtq._lock_low_water
--   returns  the new mark; null if there is none
--   writes   vtq._low_water, vtq._lane_floor, vtq._floors_until
--   index    _<queue>_line, _<queue>_arrivals, primary key
-- The order of the steps matters. Each statement sees the transactions that an earlier one has found to be committed.
CREATE OR REPLACE FUNCTION vtq._advance_low_water(queue text, priorities smallint[])
RETURNS vtq._low_water
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    live regclass := format('vtq.%I', queue);
    old vtq._low_water := vtq._low_water_mark(queue);
    new vtq._low_water := old;
    at timestamptz := clock_timestamp();
    entry_ct bigint;
    highest_id bigint;
    writing record;
    -- The messages with a higher msg_id are checked; null: none.
    unchecked_id bigint;
    audit_end bigint;
    stray_at timestamptz;
    first record;
    arrival record;
BEGIN
    -- 1. Remove the mark, and the requests to lower it.
    WITH removed AS (
        DELETE FROM vtq._low_water AS w WHERE w.queue = queue AND w.checked_at >= coalesce(old.checked_at, 'infinity')
        RETURNING w.settled_at
    )
    SELECT min(r.settled_at) INTO old.settled_at FROM removed AS r;
    -- The old snapshot still exists if it keeps the first mark's row. Afterwards the mark stays for a while, until vacuum has run.
    entry_ct := vtq._entries_read('vtq._low_water_pk'::regclass);
    PERFORM w.settled_at FROM vtq._low_water AS w WHERE w.queue = queue AND w.checked_at = old.created_at;
    IF vtq._entries_read('vtq._low_water_pk'::regclass) > entry_ct THEN
        new.expires_at := at + least(at - old.created_at, '5 min');
    END IF;
    -- A mark from the future shows that the clock was set back.
    IF (old.checked_at <= at AND new.expires_at >= at AND old.settled_at IS NOT NULL) IS NOT TRUE THEN
        IF vtq._may_move_lane_floors() AND has_table_privilege('vtq._lane_floor', 'DELETE') THEN
            DELETE FROM vtq._lane_floor AS f WHERE f.queue = queue;
        END IF;
        PERFORM vtq._announce_floors(NULL) WHERE old.floor_series IS NOT NULL;
        RETURN NULL;
    END IF;
    -- A request for the start of the queue also discards the floors of the lanes.
    new.floor_series := CASE
        WHEN old.floor_series IS NULL OR NOT vtq._may_all_writers_request(queue) THEN NULL
        WHEN old.settled_at = '-infinity' THEN gen_random_uuid()
        ELSE old.floor_series
    END;

    -- 2. Find a time at which only transactions that have since ended were writing.
    EXECUTE format('SELECT m.msg_id FROM %s AS m WHERE m.msg_id >= $1 ORDER BY m.msg_id DESC LIMIT 1', live) INTO highest_id
    USING greatest(0, old.pending_id, (SELECT max(i) FROM unnest(old.first_msg_ids) AS i));
    highest_id := coalesce(highest_id, old.pending_id, 0);
    SELECT coalesce(array_agg(l.virtualtransaction), '{}') AS writers, bool_or(l.pid IS NULL) AS has_prepared INTO writing
    FROM pg_catalog.pg_locks AS l
    WHERE l.relation = live AND l.mode = 'RowExclusiveLock'
        AND l.database = (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = current_database());
    new.settled_at := old.settled_at;
    -- A transaction may get another virtual ID when it is prepared for two-phase commit.
    IF NOT old.writers && writing.writers AND writing.has_prepared IS NOT TRUE THEN
        unchecked_id := old.settled_id;
        new.settled_at := CASE WHEN writing.writers = '{}' THEN at ELSE old.pending_at END;
        new.settled_id := CASE WHEN writing.writers = '{}' THEN highest_id ELSE old.pending_id END;
        new.pending_at := at;
        new.pending_id := highest_id;
        new.writers := writing.writers;
    END IF;

    -- 3. Search for messages before the mark: among the new ones, and in the next pages of the table, one per millisecond.
    audit_end := coalesce(nullif(old.audit_page, 0), pg_relation_size(live) / current_setting('block_size')::bigint);
    new.audit_page := greatest(0, audit_end - least(1000, ceil(extract(epoch FROM at - old.checked_at) * 1000)));
    EXECUTE format($sql$
        SELECT min(coalesce(c.arrives_at, c.ready_at))
        FROM (
            SELECT m.priority, m.ready_at, m.arrives_at, m.msg_id FROM %1$s AS m WHERE m.msg_id > $2
            UNION ALL
            SELECT m.priority, m.ready_at, m.arrives_at, m.msg_id FROM %1$s AS m WHERE m.ctid >= $3 AND m.ctid < $4
        ) AS c
        WHERE (c.ready_at, c.msg_id) <= ($5[array_position($1, c.priority)], $6[array_position($1, c.priority)])
            OR (c.arrives_at, c.msg_id) < ($7, $8)
    $sql$, live) INTO stray_at
    USING priorities, unchecked_id, format('(%s,0)', new.audit_page)::tid, format('(%s,0)', audit_end)::tid,
        ARRAY(SELECT vtq._mark_ready_at(old, p, false) FROM unnest(priorities) AS p),
        ARRAY(SELECT vtq._mark_msg_id(old, p, false) FROM unnest(priorities) AS p),
        vtq._mark_arrives_at(old, false), vtq._mark_arrival_id(old, false);
    old.settled_at := least(old.settled_at, stray_at);

    -- 4. Find the first message of each priority, and the first arrival.
    first := vtq._first_messages(queue, priorities, old, at);
    new.first_arrives_at := NULL;
    IF new.floor_series IS NOT NULL THEN
        arrival := vtq._first_arrival(queue, old, at);
        new.first_arrives_at := arrival.arrives_at;
        new.first_arrival_id := arrival.msg_id;
        PERFORM vtq._announce_floors(at + interval '2 min');
    END IF;
    new.checked_at := at;
    new.priorities := priorities;
    new.first_ready_ats := first.ready_ats;
    new.first_msg_ids := first.msg_ids;
    new.id := gen_random_uuid();
    INSERT INTO vtq._low_water SELECT new.*;
    RETURN new;
END;
$$;

-- vtq._first_messages: the position of the first due message of each priority, in any state.
--   queue, priorities   the queue's name and levels
--   mark     where the search begins; null: at the start of the queue
--   at       the current time
--   returns  one element per priority; infinity and null if it has no due message
--   index    _<queue>_line
CREATE OR REPLACE FUNCTION vtq._first_messages(
    queue text,
    priorities smallint[],
    mark vtq._low_water,
    at timestamptz,
    OUT ready_ats timestamptz[],
    OUT msg_ids bigint[]
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
BEGIN
    EXECUTE format($sql$
        SELECT array_agg(coalesce(f.ready_at, 'infinity') ORDER BY l.n), array_agg(f.msg_id ORDER BY l.n)
        FROM unnest($1, $3, $4) WITH ORDINALITY AS l (priority, ready_at, msg_id, n)
        LEFT JOIN LATERAL (
            SELECT m.ready_at, m.msg_id FROM vtq.%I AS m
            WHERE m.priority = l.priority AND m.ready_at <= $2 AND (m.ready_at, m.msg_id) > (l.ready_at, l.msg_id)
            ORDER BY m.ready_at, m.msg_id LIMIT 1
        ) AS f ON true
    $sql$, queue) INTO ready_ats, msg_ids
    USING priorities, at, ARRAY(SELECT vtq._mark_ready_at(mark, p, false) FROM unnest(priorities) AS p),
        ARRAY(SELECT vtq._mark_msg_id(mark, p, false) FROM unnest(priorities) AS p);
END;
$$;

-- vtq._low_water_mark: a queue's mark, with its settled_at lowered as far as has been requested.
--   queue    queue name
--   returns  null if the queue has no rows. If it has only requests, checked_at is null
--   index    primary key of vtq._low_water
CREATE OR REPLACE FUNCTION vtq._low_water_mark(queue text)
RETURNS vtq._low_water
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_sort = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    mark vtq._low_water;
    requested_at timestamptz;
BEGIN
    SELECT w.* INTO mark FROM vtq._low_water AS w WHERE w.queue = queue ORDER BY w.checked_at DESC LIMIT 1;
    IF mark.checked_at = 'infinity' THEN
        SELECT min(w.settled_at) INTO requested_at FROM vtq._low_water AS w WHERE w.queue = queue AND w.checked_at = 'infinity';
        SELECT w.* INTO mark FROM vtq._low_water AS w WHERE w.queue = queue AND w.checked_at < 'infinity' ORDER BY w.checked_at DESC LIMIT 1;
        mark.queue := queue;
        mark.settled_at := least(mark.settled_at, requested_at);
    END IF;
    RETURN mark;
END;
$$;

-- vtq._lock_low_water: takes the right to replace a queue's mark, until the end of the transaction. It never waits.
--   queue    queue name
--   returns  false if another session has it, or if this transaction lacks the privileges or cannot see new commits
CREATE OR REPLACE FUNCTION vtq._lock_low_water(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') OR (
        SELECT bool_and(has_table_privilege(to_regclass('vtq._low_water'), v)) FROM unnest('{SELECT,INSERT,DELETE}'::text[]) AS v
    ) IS NOT TRUE THEN
        RETURN false;
    END IF;
    -- vtq._advance_low_water finds the queue's writers in these catalogs, which some installations hide.
    IF NOT (
        has_table_privilege('pg_catalog.pg_locks'::regclass, 'SELECT')
        AND has_function_privilege('pg_catalog.pg_lock_status'::regproc, 'EXECUTE')
        AND has_column_privilege('pg_catalog.pg_database'::regclass, 'oid', 'SELECT')
        AND has_column_privilege('pg_catalog.pg_database'::regclass, 'datname', 'SELECT')
    ) THEN
        RETURN false;
    END IF;
    RETURN pg_try_advisory_xact_lock(vtq._low_water_lock(queue));
END;
$$;

-- vtq._may_have_mark: whether a queue may have a mark, even an uncommitted one, and this session may read it.
--   queue    queue name
-- It reads no table. A standby has no file for an unlogged table, so the size is 0 there.
CREATE OR REPLACE FUNCTION vtq._may_have_mark(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    marks regclass := to_regclass('vtq._low_water');
BEGIN
    RETURN pg_relation_size(marks, 'main') > 0 AND has_table_privilege(marks, 'SELECT')
        AND (
            pg_relation_size(to_regclass(format('vtq.%I', '_' || queue || '_line')), 'main') > vtq._small_index_size()
            OR pg_relation_size(to_regclass(format('vtq.%I', '_' || queue || '_arrivals')), 'main') > vtq._small_key_index_size()
        );
END;
$$;

-- vtq._has_mark: whether a queue has a mark or a request that this session may read. It is cheaper than fetching the mark.
--   index    primary key of vtq._low_water
-- A standby cannot read that table, so a caller that may run there first checks its size.
CREATE OR REPLACE FUNCTION vtq._has_mark(queue text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_sort = off
SET jit = off
AS $$
BEGIN
    IF has_table_privilege('vtq._low_water'::regclass, 'SELECT') THEN
        PERFORM FROM vtq._low_water AS w WHERE w.queue = $1 ORDER BY w.checked_at DESC LIMIT 1;
    END IF;
    RETURN FOUND;
END;
$$;

-- The remaining functions are plain SQL expressions without SET, so that the planner inlines them.

-- vtq._tolerated_dead_rows: how many dead rows a read may scan before its queue needs a mark.
CREATE OR REPLACE FUNCTION vtq._tolerated_dead_rows()
RETURNS integer LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 2000 $$;

-- vtq._tolerated_dead_arrivals: the same for the search for arrivals. Each of them means several dead rows in a lane.
CREATE OR REPLACE FUNCTION vtq._tolerated_dead_arrivals()
RETURNS integer LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT vtq._tolerated_dead_rows() / 2 $$;

-- vtq._small_index_size: the size in bytes up to which the index _<queue>_line has too few entries to need a mark.
CREATE OR REPLACE FUNCTION vtq._small_index_size()
RETURNS bigint LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 131072::bigint $$;

-- vtq._small_key_index_size: the same for the indexes of arrivals, lanes and released keys.
CREATE OR REPLACE FUNCTION vtq._small_key_index_size()
RETURNS bigint LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT vtq._small_index_size() / 4 $$;

-- vtq._low_water_lock: the key of the advisory lock of vtq._lock_low_water.
CREATE OR REPLACE FUNCTION vtq._low_water_lock(queue text)
RETURNS bigint LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT hashtextextended('vtq.low_water.' || queue, 0) $$;

-- vtq._are_recent_positions: whether each priority has a read position that is too recent for many dead rows to follow it.
CREATE OR REPLACE FUNCTION vtq._are_recent_positions(after_ready_at timestamptz[], priorities smallint[], at timestamptz)
RETURNS boolean LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT (cardinality(after_ready_at) >= cardinality(priorities) AND at - interval '2 s' <= ALL (after_ready_at)) IS TRUE $$;

-- vtq._is_fresh_mark: whether a read uses a mark without advancing it.
CREATE OR REPLACE FUNCTION vtq._is_fresh_mark(mark anyelement, at timestamptz)
RETURNS boolean LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT (mark.checked_at BETWEEN at - interval '100 ms' AND at) IS TRUE $$;

-- vtq._is_usable_mark: whether a session that cannot advance a mark may use it. An abandoned mark would never be audited.
CREATE OR REPLACE FUNCTION vtq._is_usable_mark(mark anyelement, at timestamptz)
RETURNS boolean LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT mark.checked_at BETWEEN at - interval '1 min' AND at $$;

-- vtq._mark_limit: the lowest ready_at that an uncommitted message may have had when the mark was computed.
--   is_fresh   whether the caller is a read that keeps the mark current. The next mark finds a message that it misses
-- The margin is for writers, which read the clock a moment before they lock the table.
CREATE OR REPLACE FUNCTION vtq._mark_limit(mark anyelement, is_fresh boolean)
RETURNS timestamptz LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT mark.settled_at - CASE WHEN is_fresh THEN interval '20 ms' ELSE interval '1 s' END $$;

-- vtq._mark_ready_at: the ready_at of the position after which a search of one priority begins.
CREATE OR REPLACE FUNCTION vtq._mark_ready_at(mark anyelement, priority smallint, is_fresh boolean)
RETURNS timestamptz LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT least(coalesce(mark.first_ready_ats[array_position(mark.priorities, priority)], '-infinity'), vtq._mark_limit(mark, is_fresh)) $$;

-- vtq._mark_msg_id: the msg_id of that position.
CREATE OR REPLACE FUNCTION vtq._mark_msg_id(mark anyelement, priority smallint, is_fresh boolean)
RETURNS bigint LANGUAGE sql STABLE PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN mark.first_ready_ats[array_position(mark.priorities, priority)] < vtq._mark_limit(mark, is_fresh)
        THEN mark.first_msg_ids[array_position(mark.priorities, priority)] - 1
        ELSE 0
    END
$$;
