-- The sweep removes messages that can no longer run from their queue, and records expired leases.

-- vtq.sweep: dead-letters exhausted and expired messages, records abandoned deliveries, restarts stalled groups and
--   exclusive keys, and finishes batches.
--   queue    queue name
--   qty      the maximum number of messages, 1 to 10000
--   returns  dead: messages dead-lettered · abandoned: deliveries recorded
--   writes   vtq.<queue>, vtq.<queue>_dlq, vtq.<queue>_attempts
--   index    _<queue>_line
--   raises   VT001, 22023
-- The sweep checks only the first 10000 due messages of each level. Messages that have been read are there, and those
-- that expire further back get there eventually. So a backlog of a million costs no more than one of ten thousand. It
-- also checks up to 3000 lanes, starting from a random one.
CREATE OR REPLACE FUNCTION vtq.sweep(queue text, qty integer DEFAULT 1000, OUT dead bigint, OUT abandoned bigint)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    started timestamptz := clock_timestamp();
    setting vtq._queue;
    current_priority smallint;
    ids bigint[];
    reasons text[];
    recorded bigint;
    taken bigint;
    remaining bigint := qty;
    has_expired_arrival boolean;
    overfull_lanes text[];
    waiting_ids bigint[];
    cancelled_ids bigint[];
    cancelled_read_cts integer[];
BEGIN
    dead := 0;
    abandoned := 0;
    setting := vtq._setting(queue);
    PERFORM vtq._check_qty(qty);

    -- vtq.metrics counts an expired keyed message before a read has admitted it. Without reads, the sweep has to admit it.
    EXECUTE format($sql$
        SELECT bool_or(a.deadline <= $1)
        FROM (
            SELECT vtq._deadline(m) AS deadline FROM vtq.%I AS m WHERE m.arrives_at BETWEEN $2 AND $1 ORDER BY m.arrives_at, m.msg_id LIMIT 200
        ) AS a
    $sql$, queue) INTO has_expired_arrival USING started, vtq._arrival_floor(queue);
    IF has_expired_arrival AND to_regproc(vtq._per_queue_function(queue, 'admit')) IS NOT NULL THEN
        EXECUTE 'SELECT ' || vtq._per_queue_function(queue, 'admit') || '()';
        started := clock_timestamp();
    END IF;

    FOREACH current_priority IN ARRAY vtq._levels_in_use(queue, setting.priorities) LOOP
        EXIT WHEN remaining <= 0;
        EXECUTE format($sql$
            WITH front AS MATERIALIZED (
                SELECT m.ctid AS tid, m.msg_id, m.read_ct, m.lane, vtq._is_leased(m) AS is_leased,
                    vtq._state(m, $5, $3, $2) AS state
                FROM vtq.%1$I AS m
                WHERE m.priority = $1 AND m.ready_at BETWEEN vtq._low_water_at($5, $1) AND $2
                ORDER BY m.ready_at, m.msg_id
                LIMIT 10000
            ),
            -- Messages in flight can fill the front for hours.
            behind AS (
                SELECT m.ctid, m.msg_id, m.read_ct, m.lane, vtq._is_leased(m), vtq._state(m, $5, $3, $2)
                FROM vtq.%1$I AS m
                WHERE m.priority = $1 AND m.ready_at BETWEEN vtq._low_water_at($5, $1) AND $2 AND m.vt <= $2
                    AND (SELECT count(*) FROM front AS f WHERE f.state = 'in_flight') > 5000
                ORDER BY m.ready_at, m.msg_id
                OFFSET (SELECT count(*) FROM front AS f WHERE f.state <> 'in_flight')
                LIMIT 5000
            ),
            found AS MATERIALIZED (
                SELECT f.tid
                FROM (TABLE front UNION ALL TABLE behind) AS f
                WHERE f.state IN ('exhausted', 'expired')
                    OR (
                        f.state IN ('ready', 'superseded') AND f.is_leased
                        AND NOT EXISTS (
                            SELECT FROM vtq.%2$I AS a WHERE a.msg_id = f.msg_id AND a.read_ct = f.read_ct
                        )
                    )
                LIMIT $4
            ),
            locked AS MATERIALIZED (
                SELECT m.msg_id, m.read_ct, m.unstarted_ct, m.vt,
                    vtq._is_leased(m) AS has_expired_lease, vtq._is_unstarted(m) AS is_unstarted,
                    -- vtq._sweep_superseded archives superseded messages, once their lapsed leases are recorded here.
                    regexp_replace(vtq._state(m, $5, $3, $2), 'superseded|waiting', 'ready') AS state
                FROM vtq.%1$I AS m
                WHERE m.ctid = ANY (ARRAY(SELECT f.tid FROM found AS f))
                    AND m.ready_at <= $2 AND m.vt <= $2 AND NOT vtq._is_cancelled(m)
                FOR UPDATE SKIP LOCKED
            ),
            cancelled AS MATERIALIZED (
                SELECT m.msg_id, m.read_ct FROM vtq.%1$I AS m
                WHERE m.ctid = ANY (ARRAY(SELECT f.tid FROM found AS f)) AND m.vt <= $2 AND vtq._is_cancelled(m)
                FOR UPDATE SKIP LOCKED
            ),
            -- This statement records deliveries with expired leases as abandoned. If such an attempt still succeeds, its
            -- ack corrects the record; is_suspect makes the ack check for it.
            marked AS (
                UPDATE vtq.%1$I AS m
                SET is_suspect = true
                FROM locked AS l
                WHERE l.has_expired_lease AND l.state = 'ready' AND m.msg_id = l.msg_id AND vtq._may_have_crashed_worker(m)
            )
            SELECT array_agg(l.msg_id ORDER BY l.msg_id) FILTER (WHERE l.state <> 'ready'),
                array_agg(CASE
                    WHEN l.state = 'expired' THEN 'expired'
                    -- A worker reports the start of a first delivery late, so that handler may have run.
                    WHEN l.has_expired_lease AND l.is_unstarted AND l.unstarted_ct > 0 THEN 'never_started'
                    WHEN l.has_expired_lease THEN 'worker_died'
                    ELSE coalesce((
                        -- The holder's own reason, if moving the message failed earlier: see vtq._fail_without_dlq.
                        SELECT min(coalesce(a.reason, r.reason))
                        FROM vtq.%2$I AS a JOIN vtq._reasons() AS r ON r.outcome = a.outcome
                        WHERE l.unstarted_ct > 0 AND a.msg_id = l.msg_id AND a.read_ct = l.read_ct
                    ), 'attempts_exhausted')
                END ORDER BY l.msg_id) FILTER (WHERE l.state <> 'ready'),
                coalesce((
                    SELECT vtq._record_lapses($5, array_agg(r.msg_id), array_agg(CASE WHEN r.state = 'ready' THEN r.vt END))
                    FROM locked AS r
                    WHERE r.has_expired_lease
                    HAVING count(*) > 0
                ), 0),
                count(*),
                ARRAY(SELECT f.lane FROM front AS f WHERE NOT vtq._is_group(f.lane) GROUP BY f.lane HAVING count(*) > $6),
                ARRAY(SELECT f.msg_id FROM front AS f WHERE f.state = 'waiting'),
                ARRAY(SELECT c.msg_id FROM cancelled AS c), ARRAY(SELECT c.read_ct FROM cancelled AS c)
            FROM locked AS l
        $sql$, queue, queue || '_attempts')
        INTO ids, reasons, recorded, taken, overfull_lanes, waiting_ids, cancelled_ids, cancelled_read_cts
        USING current_priority, started, setting.max_attempts::integer, remaining, queue, setting.exclusive_limit;
        IF overfull_lanes <> '{}' THEN
            PERFORM vtq._trim_slots(queue, overfull_lanes);
        END IF;
        IF waiting_ids <> '{}' THEN
            PERFORM vtq._hold_back(queue, waiting_ids);
        END IF;
        IF cancelled_ids <> '{}' THEN
            PERFORM vtq._free_slots(queue, cancelled_ids, cancelled_read_cts);
        END IF;
        remaining := remaining - taken;
        abandoned := abandoned + recorded;
        CONTINUE WHEN ids IS NULL;
        IF to_regclass(format('vtq.%I', queue || '_dlq')) IS NULL THEN
            RAISE WARNING 'queue "%" has no table %, so % dead letters stay in the queue', queue,
                format('vtq.%I', queue || '_dlq'), cardinality(ids)
                USING ERRCODE = 'VT004', HINT = format('Recreate it: SELECT vtq.create_queue(%L);', queue);
            PERFORM vtq._postpone_without_dlq(queue, ids);
            CONTINUE;
        END IF;
        -- Reads call this function. A message that cannot be moved, whatever the cause, must not keep readers from the
        -- others.
        BEGIN
            PERFORM vtq._move_to_dlq(queue, ids, reasons, 'sweep');
            dead := dead + cardinality(ids);
        EXCEPTION WHEN OTHERS THEN
            dead := dead + vtq._move_each_to_dlq(queue, ids, reasons);
        END;
    END LOOP;
    PERFORM vtq._sweep_superseded(queue, started, qty);
    IF to_regproc(vtq._per_queue_function(queue, 'free')) IS NOT NULL THEN
        EXECUTE 'SELECT ' || vtq._per_queue_function(queue, 'free') || '(3000)';
    END IF;
    PERFORM vtq._cancel_orphans(queue, vtq._pending_batches(queue, 0) || vtq._pending_batches('', 0))
    WHERE vtq._may_have_steps() AND vtq._may_finish();
    PERFORM vtq._sweep_batches(queue);
END;
$$;

COMMENT ON FUNCTION vtq.sweep(text, integer)
    IS 'Dead-letters exhausted and expired messages, records abandoned deliveries, and resumes stalled groups and exclusive keys.';

-- vtq._move_each_to_dlq: dead-letters the messages that the dead-letter table accepts, after moving all has failed.
--   queue            queue name
--   msg_ids, reasons paired by position; the caller holds the rows' locks
--   returns  how many were moved
--   writes   as vtq._move_to_dlq; messages that cannot be moved are postponed, with a WARNING that gives the cause
CREATE OR REPLACE FUNCTION vtq._move_each_to_dlq(queue text, msg_ids bigint[], reasons text[])
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    moved_ct bigint := 0;
    refused bigint[] := '{}';
    accepted integer[] := '{}';
    last_error text;
BEGIN
    -- Each move is only tried and rolled back, so that the transaction keeps no subtransaction per message.
    FOR position IN 1..cardinality(msg_ids) LOOP
        BEGIN
            -- The real move below reports the dead letters to the client.
            SET LOCAL client_min_messages = error;
            PERFORM vtq._move_to_dlq(queue, ARRAY[msg_ids[position]], ARRAY[reasons[position]], 'sweep');
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        EXCEPTION WHEN SQLSTATE 'VT999' THEN
            accepted := accepted || position;
        WHEN OTHERS THEN
            -- Another session holds a lock for a moment, or transactions are in conflict: the next sweep tries again.
            CONTINUE WHEN SQLSTATE ~ '^(40|55)';
            refused := refused || msg_ids[position];
            last_error := SQLERRM;
        END;
    END LOOP;
    -- Messages that can each be moved can still conflict with each other, for example in a user's unique index. In that
    -- case a smaller batch is moved, and the next sweep continues.
    WHILE cardinality(accepted) > 0 LOOP
        BEGIN
            PERFORM vtq._move_to_dlq(queue, array_agg(msg_ids[a.position]), array_agg(reasons[a.position]), 'sweep')
            FROM unnest(accepted) AS a (position);
            moved_ct := cardinality(accepted);
            EXIT;
        EXCEPTION WHEN OTHERS THEN
            accepted := accepted[:cardinality(accepted) / 2];
        END;
    END LOOP;
    IF last_error IS NOT NULL THEN
        RAISE WARNING '%', last_error USING ERRCODE = 'VT004', HINT = 'To find the cause, run: SELECT * FROM vtq.doctor();';
        PERFORM vtq._postpone_without_dlq(queue, refused);
    END IF;
    RETURN moved_ct;
END;
$$;

-- vtq._postpone_without_dlq: hides messages that cannot be dead-lettered.
--   queue    queue name
--   msg_ids  messages locked by the caller
--   writes   vtq.<queue>: each is hidden for the time elapsed since its last delivery, from 5 s up to an hour
-- Such a message is never deleted, and never blocks other messages. If it has no lease, ready_at changes too. A vt that
-- differs from ready_at looks like a lease, so an old delivery could record a second outcome.
CREATE OR REPLACE FUNCTION vtq._postpone_without_dlq(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    started timestamptz := clock_timestamp();
BEGIN
    EXECUTE format($sql$
        UPDATE vtq.%1$I AS m
        SET vt = held.until,
            ready_at = CASE WHEN vtq._is_leased(m) THEN m.ready_at ELSE held.until END
        FROM (
            SELECT h.msg_id, $2 + least(
                interval '1 hour', greatest(interval '5 s', $2 - coalesce(h.last_read_at, h.enqueued_at))
            ) AS until
            FROM vtq.%1$I AS h
            WHERE h.msg_id = ANY ($1)
        ) AS held
        WHERE m.msg_id = held.msg_id
    $sql$, queue) USING msg_ids, started;
END;
$$;

-- vtq._sweep_superseded: archives messages whose worker crashed and that a newer copy has superseded meanwhile.
--   queue    queue name
--   at       the current time
--   qty      the maximum number of messages
--   writes   vtq.<queue>, vtq.<queue>_archive, vtq.<queue>_attempts
--   index    _<queue>_freed, which contains only messages whose key is free: those in flight, and a few expired ones
-- No statement runs when a lease expires, and reads skip such messages, so the sweep has to remove them. Exhausted and
-- expired messages are dead-lettered instead.
CREATE OR REPLACE FUNCTION vtq._sweep_superseded(queue text, at timestamptz, qty integer)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET enable_bitmapscan = off
AS $$
DECLARE
    expired record;
BEGIN
    FOR expired IN EXECUTE format($sql$
        SELECT m.msg_id, vtq._superseder($3, m.msg_id, m.unique_key) AS newer
        FROM vtq.%1$I AS m
        WHERE m.is_key_free AND vtq._state(m, $3, $4, $1) = 'superseded'
        LIMIT $2
        FOR UPDATE SKIP LOCKED
    $sql$, queue) USING at, qty, queue, (vtq._setting(queue)).max_attempts::integer LOOP
        BEGIN
            PERFORM vtq._supersede(queue, expired.msg_id, expired.newer);
            IF NOT vtq._reserve_subtransactions() THEN
                RAISE EXCEPTION USING ERRCODE = 'VT999';
            END IF;
        EXCEPTION WHEN SQLSTATE 'VT999' THEN
            PERFORM vtq._supersede(queue, expired.msg_id, expired.newer);
        WHEN OTHERS THEN
            -- Reads call this function. An archive that rejects this message must not keep readers from the others.
            IF NOT vtq._is_rejection(SQLSTATE) THEN
                RAISE;
            END IF;
            RAISE WARNING 'queue "%" cannot archive a superseded message, so it stays in the queue: %', queue, SQLERRM
                USING ERRCODE = 'VT004', HINT = 'To find the cause, run: SELECT * FROM vtq.doctor();';
        END;
    END LOOP;
END;
$$;
