-- How a worker finds out which of its queues need a read.

-- vtq._check_queues: finds out when each queue next needs a read, without loading its per-queue functions.
--   queues       names of queues
--   worker_id    the worker's row in vtq._worker; null for a worker that gets no notifications
--   unsettled    the queues in which to look for writers that may not have seen the worker's announcement
--   returns  one row per queue, in order · ready_ct, is_blocked: see vtq._probe_queue · due_in: the time until its due_at ·
--            is_announced: whether the worker's announcement stands · is_written: whether such a writer was found
--   index    primary key
-- In doubt it asks for a read, which also reports any error.
CREATE OR REPLACE FUNCTION vtq._check_queues(queues text[], worker_id text, unsettled text[])
RETURNS TABLE (ready_ct integer, due_in interval, is_blocked boolean, is_announced boolean, is_written boolean)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET lock_timeout = '10ms'
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    announced text[] := '{}';
    written text[] := '{}';
    with_batches text[] := '{}';
    name text;
    live regclass;
    bytes bigint;
    due timestamptz;
    dues timestamptz[];
    found_in_queue record;
BEGIN
    -- As in vtq._worker_sleeps, the announcement is checked first, then the writers, then the messages.
    IF worker_id IS NOT NULL THEN
        announced := ARRAY(
            SELECT s.queue FROM vtq._sleeper AS s
            WHERE s.queue = ANY (queues) AND s.worker_id = _check_queues.worker_id AND s.until > statement_timestamp()
        );
    END IF;
    IF unsettled <> '{}' THEN
        written := vtq._written_queues(unsettled);
    END IF;
    IF pg_relation_size(to_regclass('vtq._batch_count'), 'main') > 0 THEN
        with_batches := vtq._queues_with_batches(queues);
    END IF;
    FOREACH name IN ARRAY queues LOOP
        ready_ct := 1;
        due := NULL;
        is_blocked := name = ANY (with_batches);
        BEGIN
            live := format('vtq.%I', name);
            bytes := CASE WHEN has_table_privilege(live, 'UPDATE') THEN pg_relation_size(live, 'main') END;
            dues := CASE WHEN bytes = 0 THEN '{}'::timestamptz[] END;
            -- Planning is most of the cost. A short query is enough for a few messages, unless it could scan many dead rows.
            IF bytes BETWEEN 1 AND 16 * 1024 * 1024 AND (bytes < 1024 * 1024 OR NOT vtq._may_have_mark(name)) THEN
                EXECUTE format('SELECT ARRAY(SELECT greatest(m.vt, m.ready_at) FROM vtq.%I AS m ORDER BY m.msg_id DESC LIMIT 16)', name)
                INTO dues;
            END IF;
            IF cardinality(dues) < 16 AND clock_timestamp() < ALL (dues) AND 'infinity' <> ALL (dues) THEN
                ready_ct := 0;
                FOR i IN 1..cardinality(dues) LOOP
                    due := least(due, dues[i]);
                END LOOP;
            ELSIF bytes IS NOT NULL THEN
                found_in_queue := vtq._probe_queue(name);
                ready_ct := found_in_queue.ready_ct;
                is_blocked := is_blocked OR found_in_queue.is_blocked;
                due := found_in_queue.due_at;
            END IF;
            IF bytes > 0 AND cardinality(queues) > 1 THEN
                -- Rolling back the block releases this queue's locks, which would otherwise add up.
                RAISE EXCEPTION USING ERRCODE = 'VT999';
            END IF;
        EXCEPTION WHEN OTHERS THEN
        END;
        due_in := CASE WHEN isfinite(due) THEN greatest(due - clock_timestamp(), '0') END;
        is_announced := name = ANY (announced);
        is_written := name = ANY (written);
        RETURN NEXT;
    END LOOP;
END;
$$;

-- vtq._queues_with_batches: those of the queues whose read may have a batch to finish.
-- A read finishes the batches of its queue, and those without a queue, even if it finds no message.
CREATE OR REPLACE FUNCTION vtq._queues_with_batches(queues text[])
RETURNS text[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
BEGIN
    IF NOT vtq._may_finish() THEN
        RETURN '{}';
    END IF;
    RETURN ARRAY(
        SELECT coalesce(nullif(q.name, ''), queues[1]) FROM unnest(queues || ''::text) AS q (name)
        WHERE (SELECT true FROM vtq._batch_count AS c WHERE c.is_pending AND c.queue = q.name LIMIT 1)
    );
END;
$$;

-- vtq._probe_queue: what a read of a queue would find.
--   queue    queue name
--   returns  ready_ct: about how many messages are ready within the queue's limits, counted up to 1000 · due_at: if none is, when
--            the next message is due, a lease expires, or the rate or a pause allows a read · is_blocked: whether messages
--            wait for a lane, a limit or a pause. A read or a sweep may have work then
--   index    _<queue>_line, _<queue>_arrivals
CREATE OR REPLACE FUNCTION vtq._probe_queue(queue text, OUT ready_ct integer, OUT due_at timestamptz, OUT is_blocked boolean)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    setting vtq._queue := vtq._setting(queue);
    floor_at timestamptz := vtq._arrival_floor(queue);
    levels smallint[] := setting.priorities;
    level smallint;
    scan_ct bigint;
    front record;
    leased_ct bigint := 0;
    held_until timestamptz;
BEGIN
    ready_ct := 0;
    -- With floors, the search for waiting messages would scan all dead rows, so some are assumed.
    is_blocked := floor_at > '-infinity';
    IF cardinality(levels) > vtq._max_listed_priorities() THEN
        -- The search of a level also finds the arrivals, so one level always remains.
        levels := coalesce(nullif(vtq._levels_in_use(queue, levels), '{}'), levels[:1]);
    END IF;
    FOREACH level IN ARRAY levels LOOP
        scan_ct := 1000;
        LOOP
            EXECUTE format($sql$
                SELECT count(*) AS due_ct, count(*) FILTER (WHERE d.vt > $2) AS leased_ct, min(d.vt) FILTER (WHERE d.vt > $2) AS expires_at,
                    (
                        SELECT m.ready_at FROM vtq.%1$I AS m
                        WHERE m.priority = $1 AND m.ready_at > $2 AND ($5 = '-infinity' OR vtq._has_turn(m)) ORDER BY m.ready_at LIMIT 1
                    ) AS next_at,
                    (SELECT m.arrives_at FROM vtq.%1$I AS m WHERE m.arrives_at >= $5 ORDER BY m.arrives_at LIMIT 1) AS arrives_at
                FROM (
                    SELECT m.vt FROM vtq.%1$I AS m WHERE m.priority = $1 AND m.ready_at BETWEEN $3 AND $2 ORDER BY m.ready_at LIMIT $4
                ) AS d
            $sql$, queue) INTO front USING level, at, vtq._low_water_at(queue, level), scan_ct, floor_at;
            -- Ready messages usually come after those in flight.
            EXIT WHEN front.leased_ct < scan_ct;
            scan_ct := scan_ct * 4;
        END LOOP;
        ready_ct := least(ready_ct + front.due_ct - front.leased_ct, 1000);
        leased_ct := leased_ct + front.leased_ct;
        due_at := least(due_at, front.expires_at, front.next_at, CASE WHEN front.arrives_at > at THEN front.arrives_at END);
        IF front.next_at IS NOT NULL AND NOT is_blocked THEN
            EXECUTE format('SELECT true FROM vtq.%I AS m WHERE m.lane IS NOT NULL AND m.arrives_at IS NULL ORDER BY m.lane LIMIT 1', queue)
            INTO is_blocked;
            is_blocked := is_blocked IS TRUE;
        END IF;
    END LOOP;
    IF front.arrives_at <= at THEN
        ready_ct := greatest(ready_ct, 1);
    ELSIF ready_ct = 0 AND is_blocked AND floor_at = '-infinity' THEN
        -- A worker keeps reading while a message counts as ready, so the key continues as soon as the lock has ended.
        ready_ct := vtq._has_idle_key(queue)::integer;
    END IF;
    IF ready_ct = 0 THEN
        RETURN;
    END IF;

    held_until := greatest(setting.paused_until, CASE WHEN setting.rate_limit IS NOT NULL THEN vtq._next_token(setting, at) END);
    IF held_until > at THEN
        ready_ct := 0;
        due_at := held_until;
    ELSE
        ready_ct := greatest(least(ready_ct, setting.rate_limit, setting.max_in_flight - leased_ct), 0);
    END IF;
    is_blocked := is_blocked OR ready_ct = 0;
END;
$$;

-- vtq._has_idle_key: whether one of the first 100 exclusive keys has waiting messages and no head.
--   index    _<queue>_lanes
-- That happens if another transaction has locked those messages when the last head ends.
CREATE OR REPLACE FUNCTION vtq._has_idle_key(queue text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    has_idle_key boolean;
BEGIN
    EXECUTE format($sql$
        WITH RECURSIVE walk (lane, is_waiting) AS (
            SELECT vtq._lane(NULL, ''), false
            UNION ALL
            SELECT n.* FROM walk AS w CROSS JOIN LATERAL (
                SELECT m.lane, vtq._is_waiting(m) FROM vtq.%1$I AS m
                WHERE m.lane > w.lane AND vtq._is_admitted(m)
                ORDER BY m.lane, vtq._lane_position(m), m.msg_id LIMIT 1
            ) AS n
        )
        SELECT true FROM (SELECT * FROM walk LIMIT 101) AS w
        WHERE CASE WHEN w.is_waiting THEN (
            SELECT NOT bool_or(f.is_head) FROM (
                SELECT vtq._is_head(m) AS is_head FROM vtq.%1$I AS m
                WHERE m.lane = w.lane AND vtq._is_admitted(m)
                ORDER BY vtq._lane_position(m), m.msg_id LIMIT 200
            ) AS f
        ) END
        LIMIT 1
    $sql$, queue) INTO has_idle_key;
    RETURN has_idle_key IS TRUE;
END;
$$;

-- vtq._withdraw_announcements: lets the senders of these queues stop notifying a worker.
--   writes   vtq._sleeper
CREATE OR REPLACE FUNCTION vtq._withdraw_announcements(queues text[], worker_id text)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    DELETE FROM vtq._sleeper AS s WHERE s.queue = ANY ($1) AND s.worker_id = $2
$$;

-- vtq._older_workers: how many running workers of each queue have registered before this one.
--   worker_id    its row in vtq._worker
--   returns  an object with a count for each queue that has any
CREATE OR REPLACE FUNCTION vtq._older_workers(worker_id text)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    own_no integer := (SELECT w.worker_no FROM vtq._worker AS w WHERE w.worker_id = _older_workers.worker_id);
BEGIN
    RETURN (
        SELECT jsonb_object_agg(c.queue, c.worker_ct)
        FROM (
            SELECT q.queue, count(*) AS worker_ct
            FROM vtq._worker AS w CROSS JOIN unnest(w.queues) AS q (queue)
            WHERE (w.worker_no >= own_no) IS NOT TRUE AND w.heartbeat_at > statement_timestamp() - vtq._silence() AND w.version <> 'SQL'
            GROUP BY q.queue
        ) AS c
    );
END;
$$;
