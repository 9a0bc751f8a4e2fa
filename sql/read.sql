-- Messages are read, which hides them for their visibility timeout.
--
-- vt = ready_at says that no delivery is open. Otherwise one is unsettled, and its lease has lapsed once vt is past.

-- vtq.read: leases visible messages and hides them for the visibility timeout.
--   queue               queue name
--   visibility_timeout  how long to hide them, 1 ms to 12 hours; default the queue's
--   qty                 how many at the most, 1 to 10000
--   after_ready_at, after_msg_id
--                       read positions, for workers only: start after this place in the line. One element per priority
--                       level, in the order of the queue's levels; null: from the start of the line. If an element has a msg_id and
--                       other workers have been further, the read starts there; without a msg_id it starts at
--                       after_ready_at in any case
--   holder              a worker's number in vtq._worker. A worker tells with its heartbeat which runs have started: a
--                       delivery that lapses before that does not count as an attempt. Null: the run counts as started
--                       by the read
--   returns  up to qty rows in hand-out order: by level, then the one that has been ready longest first.
--            (msg_id, read_ct) is the lease; attempt is 1 on the first run; timeout is the limit for this run;
--            is_suspect says that the delivery before left no outcome
--   writes   vtq.<queue> (HOT, touches no index); vtq.<queue>_attempts for a delivery that left no outcome; vtq._worker
--            where the setting vtq.worker names the reader
--   index    _<queue>_line
--   raises   VT001, VT004, 22023
-- The work is done by the queue's own read; see vtq._create_read.
CREATE OR REPLACE FUNCTION vtq.read(
    queue text,
    visibility_timeout interval DEFAULT NULL,
    qty integer DEFAULT 1,
    after_ready_at timestamptz[] DEFAULT NULL,
    after_msg_id bigint[] DEFAULT NULL,
    holder integer DEFAULT NULL
)
RETURNS TABLE (
    msg_id bigint,
    read_ct integer,
    attempt integer,
    ready_at timestamptz,
    enqueued_at timestamptz,
    last_read_at timestamptz,
    vt timestamptz,
    headers jsonb,
    message jsonb,
    priority smallint,
    timeout interval,
    is_suspect boolean
)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    own text := vtq._own_function(queue, 'read');
    found_ct integer;
BEGIN
    IF to_regproc(own) IS NULL THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    RETURN QUERY EXECUTE 'SELECT r.msg_id, r.read_ct, r.attempt, r.ready_at, r.enqueued_at, r.last_read_at, r.vt, r.headers, '
        'r.message, r.priority, r.timeout, r.is_suspect FROM ' || own || '($1, $2, $3, $4, $5) AS r'
    USING visibility_timeout, qty, after_ready_at, after_msg_id, holder;
    GET DIAGNOSTICS found_ct = ROW_COUNT;
    IF current_setting('vtq.worker', true) <> '' THEN
        PERFORM vtq._session_heartbeat(queue, found_ct, true);
    END IF;
END;
$$;

COMMENT ON FUNCTION vtq.read(text, interval, integer, timestamptz[], bigint[], integer)
    IS 'Leases up to qty visible messages and hides them for the visibility timeout: SELECT * FROM vtq.read(''orders'', ''30 s'', 10).';

-- vtq._create_read: builds a queue's own read, which vtq.read hands over to.
--   queue    queue name, checked
--   writes   the function vtq."_<queue>.read"; its arguments and its answer are those of vtq.read, and has_lane:
--            whether other messages may wait for the end of this one, and max_attempts: the limit for attempt
-- See sql/queue/own.sql for why a queue has functions of its own, and what stands in braces.
-- The long statements stand below the template, each with its name. A read
-- 1. looks up the queue's settings, admits messages to their lanes, and asks the limits how many it may hand out;
-- 2. for each level, picks rows (next_in_line, FOR UPDATE SKIP LOCKED) and leases them (lease_any);
-- 3. sweeps, if it began at the start of the line.
-- A worker's quick claim (vtq._as_worker) takes two short cuts in step 2:
-- * It leases messages that were never delivered by a smaller statement, and leaves it to the worker to sort them.
-- * With read positions it first picks without row locks, because each is written to the WAL. An advisory lock lets
--   one worker at a time do so. It leases only rows that no other session has touched (xmax = 0), and picks again with
--   locks if any are left. A row that is locked between that check and the update is waited for, which is why a quick
--   claim has a short lock_timeout. After one that gave up, the worker makes a plain read.
-- Messages may lie before a read position, so a worker also reads from further back: crates/vtq/src/worker/fetch/position.rs.
-- The lease is written into each row. One record for the whole batch would be less work, but every other function
-- would have to look there too, and vtq.<queue> would show running messages as ready.
CREATE OR REPLACE FUNCTION vtq._create_read(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    older text := to_regprocedure(
        vtq._own_function(queue, 'read') || '(interval, integer, timestamptz[], bigint[], integer)'
    )::text;
    template text := $template$
        CREATE OR REPLACE FUNCTION {queue.read}(
            visibility_timeout interval,
            qty integer,
            after_ready_at timestamptz[],
            after_msg_id bigint[],
            holder integer
        )
        RETURNS TABLE (
            msg_id bigint,
            read_ct integer,
            attempt integer,
            ready_at timestamptz,
            enqueued_at timestamptz,
            last_read_at timestamptz,
            vt timestamptz,
            headers jsonb,
            message jsonb,
            priority smallint,
            timeout interval,
            is_suspect boolean,
            has_lane boolean,
            max_attempts integer
        )
        {by_index}
        AS $body$
        #variable_conflict use_column
        DECLARE
            -- One instant for the call: clock_timestamp() in a condition is volatile and cannot use an index.
            started timestamptz := clock_timestamp();
            setting record;
            length interval;
            hidden_until timestamptz;
            reader integer := holder;
            wanted integer := qty;
            place integer;
            level smallint;
            after_at timestamptz;
            after_id bigint;
            got integer;
            allowed integer;
            -- The levels that are read first because of the queue's aging, by their places in its list.
            aged integer[];
            aged_ct integer := 0;
            due_by timestamptz := started;
            -- How far the line is handed out.
            front timestamptz;
            -- An assignment needs no plan, as PERFORM would.
            ignored bigint;
            picked record;
            is_quick boolean := reader IS NOT NULL AND coalesce(current_setting('vtq.quick_claim', true) = 'on', false);
            may_pick_unlocked boolean := is_quick AND after_ready_at IS NOT NULL
                AND pg_try_advisory_xact_lock(hashtextextended('vtq.read.' || {name}, 0));
        BEGIN
            SELECT q.visibility_timeout, q.max_attempts::integer AS max_attempts, q.timeout, q.priorities, q.aging,
                q.paused_until, num_nonnulls(q.max_in_flight, q.rate_limit) > 0 AS is_limited,
                EXISTS (
                    SELECT FROM {queue} AS m WHERE m.arrives_at IS NOT NULL AND m.arrives_at <= started
                ) AS has_arrivals,
                reader IS NOT NULL AND cardinality(q.priorities) = 1
                    AND has_sequence_privilege('{queue_front}'::regclass, 'USAGE')
                    AND has_sequence_privilege('{queue_front}'::regclass, 'UPDATE') AS has_front
            INTO setting
            FROM vtq._queue AS q
            WHERE q.queue = {name};
            IF NOT FOUND THEN
                PERFORM vtq._no_queue({name});
            END IF;
            IF wanted IS NULL OR wanted NOT BETWEEN 1 AND 10000 THEN
                PERFORM vtq._check_qty(wanted);
            END IF;
            length := CASE
                WHEN visibility_timeout IS NULL THEN setting.visibility_timeout
                -- A worker names the timeout that it reckons with, which is mostly the queue's.
                WHEN visibility_timeout = setting.visibility_timeout THEN setting.visibility_timeout
                ELSE vtq._check_length('visibility_timeout', visibility_timeout, '1 ms', '12 hours')
            END;
            IF setting.paused_until > started THEN
                RETURN;
            END IF;
            IF setting.has_front THEN
                -- This is read before messages are admitted to their lanes. They become due by that, and other workers
                -- may move the front past them meanwhile.
                front := 'epoch'::timestamptz + pg_sequence_last_value('{queue_front}') * interval '1 microsecond';
            END IF;
            IF setting.has_arrivals THEN
                PERFORM {queue.admit}();
                -- The admitted messages are due from an instant after the beginning of this call.
                started := clock_timestamp();
            END IF;
            hidden_until := started + length;
            IF front > started THEN
                -- The clock was put back.
                front := NULL;
            END IF;

            IF setting.is_limited THEN
                SELECT vtq._limit_available({name}, q, wanted, started) INTO wanted FROM vtq._queue AS q WHERE q.queue = {name};
                IF wanted = 0 THEN
                    RETURN;
                END IF;
                allowed := wanted;
            END IF;

            IF cardinality(setting.priorities) > 1 AND setting.aging IS NOT NULL THEN
                aged := ARRAY({aged_levels});
                aged_ct := cardinality(aged);
            END IF;

            -- One pass for the aged messages of each level that has some, then one for each level.
            FOR pass IN 1..aged_ct + cardinality(setting.priorities) LOOP
                EXIT WHEN wanted = 0;
                place := CASE WHEN pass <= aged_ct THEN aged[pass] ELSE pass - aged_ct END;
                due_by := CASE WHEN pass <= aged_ct THEN started - setting.aging ELSE started END;
                level := setting.priorities[place];
                after_at := coalesce(after_ready_at[place], '-infinity');
                after_id := coalesce(after_msg_id[place], 0);
                IF after_at > started THEN
                    -- The clock was put back.
                    after_at := '-infinity';
                END IF;
                IF after_msg_id[place] IS NOT NULL AND front > after_at THEN
                    -- Other workers have been further. Messages with the ready_at of the front may be left.
                    after_at := front;
                    after_id := 0;
                END IF;

                -- Admission has just touched the messages of lanes, so they are not to be had without row locks.
                IF may_pick_unlocked AND NOT setting.has_arrivals THEN
                    SELECT array_agg(p.tid) AS tids, max(p.ready_at) AS last_at INTO picked FROM ({next_in_line}) AS p;
                    CONTINUE WHEN picked.tids IS NULL;
                    {move_front}
                    RETURN QUERY
                    UPDATE {queue} AS m SET {first_lease}
                    WHERE m.ctid = ANY (picked.tids) AND {is_new} AND m.xmax = 0 AND m.vt <= started
                    RETURNING {answer};
                    GET DIAGNOSTICS got = ROW_COUNT;
                    wanted := wanted - got;
                    CONTINUE WHEN got = cardinality(picked.tids);
                END IF;

                SELECT array_agg(p.tid) AS tids, max(p.ready_at) AS last_at INTO picked
                FROM ({next_in_line} FOR UPDATE SKIP LOCKED) AS p;
                CONTINUE WHEN picked.tids IS NULL;
                {move_front}
                IF is_quick THEN
                    RETURN QUERY
                    UPDATE {queue} AS m SET {first_lease} WHERE m.ctid = ANY (picked.tids) AND {is_new} RETURNING {answer};
                    GET DIAGNOSTICS got = ROW_COUNT;
                    wanted := wanted - got;
                    CONTINUE WHEN got = cardinality(picked.tids);
                END IF;
                RETURN QUERY {lease_any};
                GET DIAGNOSTICS got = ROW_COUNT;
                wanted := wanted - got;
            END LOOP;

            IF setting.is_limited THEN
                PERFORM vtq._limit_use({name}, q, allowed - wanted, started) FROM vtq._queue AS q WHERE q.queue = {name};
            END IF;

            -- Where no worker runs, nothing else would sweep, or look for lanes that stand still. So a read from the start
            -- does, if it found less than it asked for; and one in twenty of the full reads of a reader that is no worker.
            IF after_ready_at IS NOT NULL THEN
                RETURN;
            ELSIF wanted > 0 THEN
                IF EXISTS ({unrunnable}) THEN
                    PERFORM vtq.sweep({name}, 100);
                ELSIF {queue.free}(100) > 0 THEN
                    -- A lane stood still, and its messages are read now. The empty read positions keep this second read
                    -- from looking for more such lanes: each one that is freed keeps a lock until the commit.
                    RETURN QUERY SELECT * FROM {queue.read}(visibility_timeout, wanted, '{}', '{}', reader);
                END IF;
            ELSIF reader IS NULL AND random() < 0.05 THEN
                IF EXISTS ({unrunnable_in_lanes}) THEN
                    PERFORM vtq.sweep({name}, 100);
                END IF;
                PERFORM {queue.free}(100);
            END IF;
        END;
        $body$
    $template$;
BEGIN
    -- CREATE OR REPLACE cannot add columns to what a function answers, so an older function is dropped first.
    IF pg_get_function_result(older::regprocedure) NOT LIKE '%max_attempts%' THEN
        EXECUTE 'DROP FUNCTION ' || older;
    END IF;
    PERFORM vtq._build_own(queue, template, jsonb_build_object(
        -- What is next in a level.
        'next_in_line', $sql$
            SELECT m.ctid AS tid, m.ready_at
            FROM {queue} AS m
            WHERE m.priority = level
                AND m.ready_at <= due_by
                AND (m.ready_at, m.msg_id) > (after_at, after_id)
                AND m.vt <= started
                AND {is_ready}
            ORDER BY m.ready_at, m.msg_id
            LIMIT wanted
        $sql$,

        -- The columns that a read answers, whichever of its statements leased the message.
        'answer', $sql$
            m.msg_id, m.read_ct, m.read_ct - m.refunded_ct AS attempt, m.ready_at, m.enqueued_at, m.last_read_at, m.vt,
            m.headers, m.message, m.priority,
            CASE WHEN m.policy IS NULL THEN setting.timeout ELSE vtq._own_timeout(m.policy, setting.timeout) END AS timeout,
            m.is_suspect, m.lane IS NOT NULL AS has_lane, coalesce(m.max_attempts, setting.max_attempts)::integer AS max_attempts
        $sql$,

        -- In a queue of several levels, a level whose first message has been ready longer than the queue's aging is read before
        -- the others; of several such levels, the one with the oldest first message. Within a level the order stays the same,
        -- so a reader needs only one read position for each.
        'aged_levels', $sql$
            SELECT l.place::integer
            FROM unnest(setting.priorities) WITH ORDINALITY AS l (level, place)
            CROSS JOIN LATERAL (
                SELECT m.ready_at
                FROM {queue} AS m
                WHERE m.priority = l.level
                    AND m.ready_at <= started - setting.aging
                    AND (m.ready_at, m.msg_id)
                        > (coalesce(after_ready_at[l.place], '-infinity'), coalesce(after_msg_id[l.place], 0))
                    AND m.vt <= started
                ORDER BY m.ready_at, m.msg_id
                LIMIT 1
            ) AS first
            ORDER BY first.ready_at, l.place
        $sql$,

        -- Tells the other workers how far the line is handed out: see vtq._create_front. A queue has one front, so only a queue
        -- of one level uses it. It moves in steps of 10 ms, so that a small read need not write it. Two readers may move it back
        -- a little, which does no harm.
        'move_front', $sql$
            IF setting.has_front AND picked.last_at > 'epoch' AND (front IS NULL OR picked.last_at >= front + interval '10 ms') THEN
                ignored := setval('{queue_front}', (extract(epoch FROM picked.last_at) * 1000000)::bigint);
            END IF;
        $sql$,

        -- Most messages were never delivered, and their lease takes few columns.
        'is_new', $sql$m.read_ct = 0 AND m.unique_until IS DISTINCT FROM 'started'$sql$,
        'first_lease', 'vt = hidden_until, last_read_at = started, read_ct = 1, holder = reader',

        -- Leases the picked messages that are left, which must be locked, and records the leases that had lapsed among them.
        'lease_any', $sql$
            WITH before AS MATERIALIZED (
                SELECT m.msg_id, m.read_ct, m.refunded_ct, m.last_read_at, m.vt, m.started_read_ct
                FROM {queue} AS m
                WHERE m.ctid = ANY (picked.tids) AND m.read_ct > 0 AND m.vt <> m.ready_at
            ),
            leased AS (
                UPDATE {queue} AS m
                SET vt = hidden_until,
                    read_ct = m.read_ct + 1,
                    last_read_at = started,
                    holder = reader,
                    started_read_ct = CASE WHEN reader IS NULL THEN m.read_ct + 1 ELSE m.started_read_ct END,
                    -- A delivery that lapsed before its run had started is no attempt, and is counted in
                    -- unstarted_ct.
                    refunded_ct = m.refunded_ct + {is_unstarted}::integer,
                    unstarted_ct = m.unstarted_ct + {is_unstarted}::integer,
                    is_suspect = m.is_suspect OR (m.vt <> m.ready_at AND m.read_ct > 0),
                    -- If this changes nothing, the update touches no index (HOT).
                    is_key_free = m.is_key_free OR m.unique_until IS NOT DISTINCT FROM 'started'
                WHERE m.ctid = ANY (picked.tids)
                RETURNING {answer}
            ),
            recorded AS MATERIALIZED (
                -- These leases lapsed and were not settled: the worker died or stalled.
                SELECT vtq._record_lapsed(
                    {name}, array_agg(b.msg_id), array_agg(b.read_ct), array_agg(b.read_ct - b.refunded_ct),
                    array_agg(CASE WHEN b.started_read_ct < b.read_ct THEN 'never_started' ELSE 'abandoned' END),
                    array_agg(b.last_read_at), array_agg(b.vt), array_agg(started)
                )
                FROM before AS b
                HAVING count(*) > 0
            )
            SELECT l.msg_id, l.read_ct, l.attempt, l.ready_at, l.enqueued_at, l.last_read_at, l.vt, l.headers,
                l.message, l.priority, l.timeout, l.is_suspect, l.has_lane, l.max_attempts
            FROM leased AS l
            -- Nothing of it is needed here, but a SELECT that nothing refers to is not run.
            LEFT JOIN recorded ON true
            ORDER BY l.ready_at, l.msg_id
        $sql$,

        -- Messages that are due and visible, and yet cannot run: exhausted, expired or superseded.
        'unrunnable', $sql$
            SELECT FROM {queue} AS m
            WHERE m.priority = ANY (setting.priorities) AND m.ready_at <= started AND m.vt <= started AND NOT {is_ready}
        $sql$,

        -- Those of them that hold up a lane. Reads pass them over, so they lie at the start of the line.
        'unrunnable_in_lanes', $sql$
            SELECT FROM unnest(setting.priorities) AS l (level)
            CROSS JOIN LATERAL (
                SELECT f.* FROM {queue} AS f
                WHERE f.priority = l.level AND f.ready_at <= started AND f.vt <= started
                ORDER BY f.ready_at, f.msg_id
                LIMIT 100
            ) AS m
            WHERE m.lane IS NOT NULL AND NOT {is_ready}
        $sql$
    ));
END;
$$;

COMMENT ON FUNCTION vtq._create_read(text) IS 'Internal: builds a queue''s own read.';

-- vtq.peek: shows the messages that a read would hand out now, and changes nothing.
--   queue    queue name
--   qty      how many at the most, 1 to 10000
--   returns  the columns of vtq.read in hand-out order; read_ct, attempt and vt as they are, not as a read would make
--            them
--   index    _<queue>_line
--   raises   VT001, 22023
-- A paused queue shows what it holds back.
CREATE OR REPLACE FUNCTION vtq.peek(queue text, qty integer DEFAULT 1)
RETURNS TABLE (
    msg_id bigint,
    read_ct integer,
    attempt integer,
    ready_at timestamptz,
    enqueued_at timestamptz,
    last_read_at timestamptz,
    vt timestamptz,
    headers jsonb,
    message jsonb,
    priority smallint,
    timeout interval,
    is_suspect boolean
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    setting vtq._queue;
BEGIN
    SELECT q.* INTO setting FROM vtq._queue AS q WHERE q.queue = peek.queue;
    IF NOT FOUND THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    PERFORM vtq._check_qty(qty);
    RETURN QUERY EXECUTE format($sql$
        SELECT m.msg_id, m.read_ct, m.read_ct - m.refunded_ct, m.ready_at, m.enqueued_at, m.last_read_at, m.vt,
            m.headers, m.message, m.priority,
            CASE WHEN m.policy IS NULL THEN $5 ELSE vtq._own_timeout(m.policy, $5) END,
            m.is_suspect
        FROM unnest($1) WITH ORDINALITY AS p (level, place)
        CROSS JOIN LATERAL (
            SELECT r.*
            FROM vtq.%1$I AS r
            WHERE r.priority = p.level
                AND r.ready_at <= $2
                AND %2$s = 'ready'
            ORDER BY r.ready_at, r.msg_id
            LIMIT $4
        ) AS m
        -- The order of vtq.read: first the aged messages, beginning with the level that has the oldest one, then all
        -- others by level.
        ORDER BY coalesce(m.ready_at <= $6, false) DESC,
            CASE WHEN m.ready_at <= $6 THEN min(m.ready_at) OVER (PARTITION BY p.place) END,
            p.place, m.ready_at, m.msg_id
        LIMIT $4
    $sql$, queue, vtq._state_of('r', '$3', '$2'))
    USING setting.priorities, clock_timestamp(), setting.max_attempts::integer, qty, setting.timeout,
        CASE WHEN cardinality(setting.priorities) > 1 THEN clock_timestamp() - setting.aging END;
END;
$$;

COMMENT ON FUNCTION vtq.peek(text, integer) IS 'Shows the messages that a read would hand out now, and changes nothing.';
