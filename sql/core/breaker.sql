-- The database's part of the circuit breaker. When every attempt in a queue fails, a worker opens its breaker and reads only
-- probes and overdue messages. The worker decides when to open and close the breaker, and publishes that state in
-- vtq._worker. The breaker only delays attempts: a failure is recorded in the same way whether it is open or closed.

-- vtq._breaker_probe: chooses the next probe of a worker whose breaker is open, and publishes that state.
--   queue       queue name
--   worker_id   the worker's row in vtq._worker
--   open_for    how long the breaker has been open
--   is_newest   as in vtq._probe_position
--   horizon     the longest that the breaker delays a message
--   returns  is_enabled: the queue option circuit_breaker · has_messages: whether any message is in flight or due within
--            the horizon · after_ready_at, after_msg_id: as in vtq._probe_position
--   writes   vtq._worker, unless the breaker is already published
--   index    _<queue>_line
--   raises   VT001
-- Each probe checks the published state, because a failover or a long silence can remove the worker's row.
CREATE OR REPLACE FUNCTION vtq._breaker_probe(
    queue text,
    worker_id text,
    open_for interval,
    is_newest boolean,
    horizon interval,
    OUT is_enabled boolean,
    OUT has_messages boolean,
    OUT after_ready_at timestamptz[],
    OUT after_msg_id bigint[]
)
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
BEGIN
    is_enabled := setting.circuit_breaker;
    EXECUTE format($sql$
        SELECT EXISTS (
            SELECT FROM unnest($1) AS l (priority)
            CROSS JOIN LATERAL (
                SELECT FROM vtq.%1$I AS m
                WHERE m.priority = l.priority AND m.ready_at BETWEEN vtq._low_water_at(%1$L, l.priority) AND $2
                ORDER BY m.ready_at, m.msg_id LIMIT 1
            ) AS first
        )
    $sql$, queue) INTO has_messages USING vtq._levels_in_use(queue, setting.priorities), at + horizon;
    SELECT p.after_ready_at, p.after_msg_id INTO after_ready_at, after_msg_id
    FROM vtq._probe_position(queue, is_newest) AS p;
    UPDATE vtq._worker AS w
    SET open_breakers = w.open_breakers || jsonb_build_object(queue, vtq._iso(at - open_for))
    WHERE w.worker_id = _breaker_probe.worker_id AND NOT w.open_breakers ? queue;
END;
$$;

-- vtq._breaker_closed: publishes that a worker has closed its breaker for a queue.
--   writes   vtq._worker
CREATE OR REPLACE FUNCTION vtq._breaker_closed(queue text, worker_id text)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    UPDATE vtq._worker AS w SET open_breakers = w.open_breakers - $1 WHERE w.worker_id = $2
$$;

-- vtq._probe_position: the read positions that lead to a ready message that is a good probe.
--   queue       queue name
--   is_newest   true: of the messages with the fewest attempts, the one that became due last, in any priority level ·
--               false: of those that have never run, the one that a read reaches first
--   returns  the arguments of vtq.read that have the same names; null if there is no such message
--   index    _<queue>_line
-- Probes prefer these messages for two reasons. A message that would succeed must not wait behind thousands of retries,
-- and a message with few attempts can best afford to lose one. A throttled message has used no attempt, so those that were
-- never read come first.
CREATE OR REPLACE FUNCTION vtq._probe_position(
    queue text,
    is_newest boolean,
    OUT after_ready_at timestamptz[],
    OUT after_msg_id bigint[]
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    setting vtq._queue := vtq._setting(queue);
    tier text;
BEGIN
    FOREACH tier IN ARRAY ARRAY['unread', 'untried', 'any'] LOOP
        EXECUTE format($sql$
            WITH chosen AS MATERIALIZED (
                SELECT l.priority, candidate.ready_at, candidate.msg_id
                FROM unnest($1) WITH ORDINALITY AS l (priority, position)
                CROSS JOIN LATERAL (
                    SELECT m.ready_at, m.msg_id, vtq._attempt(m) AS attempt
                    FROM vtq.%1$I AS m
                    WHERE m.priority = l.priority AND m.ready_at BETWEEN vtq._low_water_at(%1$L, l.priority) AND $2
                        AND vtq._state(m, %1$L, $3, $2) = 'ready'
                    %4$s m.ready_at %2$s, m.msg_id %2$s
                    LIMIT 1
                ) AS candidate
                ORDER BY candidate.attempt, %3$s
                LIMIT 1
            )
            -- A position of the current time skips the messages of the other levels.
            SELECT array_agg(CASE l.priority WHEN c.priority THEN c.ready_at ELSE $2 END ORDER BY l.position),
                array_agg(CASE l.priority WHEN c.priority THEN c.msg_id - 1 END ORDER BY l.position)
            FROM chosen AS c
            CROSS JOIN unnest($1) WITH ORDINALITY AS l (priority, position)
        $sql$, queue,
            CASE WHEN is_newest THEN 'DESC' ELSE 'ASC' END,
            CASE WHEN is_newest THEN 'candidate.ready_at DESC, candidate.msg_id DESC' ELSE 'l.position' END,
            -- The first two forms need no sort, and end at their first match.
            CASE tier
                WHEN 'unread' THEN 'AND m.read_ct = 0 ORDER BY'
                WHEN 'untried' THEN 'AND vtq._attempt(m) = 0 ORDER BY'
                ELSE 'ORDER BY vtq._attempt(m),'
            END
        ) INTO after_ready_at, after_msg_id USING setting.priorities, at, setting.max_attempts::integer;
        EXIT WHEN after_ready_at IS NOT NULL OR (tier = 'untried' AND NOT is_newest);
    END LOOP;
END;
$$;

-- vtq._overdue_v2: finds the ready messages that an open breaker must not delay any longer.
--   queue    queue name
--   age      how long a message must have been due
--   qty      the most messages to count
--   skipped_isolations, has_extra_processes   as in per_queue/claim.sql
--   returns  overdue_ct, and read positions with which vtq.read(qty => overdue_ct) returns only such messages.
--            They are all of one priority level, the first that has any. No row if there are none
--   index    _<queue>_line
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq._overdue_v2(queue text, age interval, qty integer, skipped_isolations text[], has_extra_processes boolean)
RETURNS TABLE (overdue_ct integer, after_ready_at timestamptz[])
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    setting vtq._queue := vtq._setting(queue);
BEGIN
    RETURN QUERY EXECUTE format($sql$
        SELECT overdue.ct, ARRAY(
            SELECT CASE WHEN o.priority <> l.priority THEN $2 END
            FROM unnest($1) WITH ORDINALITY AS o (priority, position)
            ORDER BY o.position
        )
        FROM unnest($1) WITH ORDINALITY AS l (priority, position)
        CROSS JOIN LATERAL (
            SELECT count(*)::integer AS ct
            FROM (
                SELECT FROM vtq.%1$I AS m
                WHERE m.priority = l.priority AND m.ready_at BETWEEN vtq._low_water_at(%1$L, l.priority) AND $4
                    AND vtq._state(m, %1$L, $3, $2) = 'ready' AND NOT %2$s
                ORDER BY m.ready_at, m.msg_id
                LIMIT $5
            ) AS counted
        ) AS overdue
        WHERE overdue.ct > 0
        ORDER BY l.position
        LIMIT 1
    $sql$, queue, vtq._has_isolation_sql_v2(queue, skipped_isolations, has_extra_processes))
    USING vtq._levels_in_use(queue, setting.priorities), at, setting.max_attempts::integer, at - age, qty;
END;
$$;

-- vtq._admit_arrivals: admits some of the due messages that have a group or an exclusive key to their lanes.
--   queue    queue name
--   returns  whether the oldest of them was admitted, so that another call may admit more
--   writes   vtq.<queue>
--   index    _<queue>_arriving
-- Such a message becomes ready when a read admits it, and the breaker's delay counts from then. Probes are too rare to
-- keep up with the sends, so a worker whose breaker is open calls this between them.
CREATE OR REPLACE FUNCTION vtq._admit_arrivals(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    find_oldest text := format($sql$
        SELECT m.msg_id FROM vtq.%I AS m
        WHERE m.arrives_at BETWEEN $2 AND $1
        ORDER BY m.arrives_at, m.msg_id
        LIMIT 1
    $sql$, (vtq._setting(queue)).queue);
    floor_at timestamptz := vtq._arrival_floor(queue);
    oldest_before bigint;
    oldest_after bigint;
BEGIN
    EXECUTE find_oldest INTO oldest_before USING at, floor_at;
    IF oldest_before IS NULL THEN
        RETURN false;
    END IF;
    EXECUTE 'SELECT ' || vtq._per_queue_function(queue, 'admit') || '()';
    EXECUTE find_oldest INTO oldest_after USING at, floor_at;
    RETURN oldest_after IS DISTINCT FROM oldest_before;
END;
$$;

-- vtq._open_breaker: the state of a queue's circuit breaker, over all running workers.
--   queue    queue name
--   returns  no row if it is closed in every worker. open_worker_ct: the workers in which it is open · opened_at: when
--            the first of them opened it · last_error: the class and message of the queue's latest recorded error; null
--            for a role that may not read the queue's attempts
--   index    _<queue>_attempts_age
-- The error is not stored in vtq._worker, because it may quote a payload and the workers of all queues can read that table.
CREATE OR REPLACE FUNCTION vtq._open_breaker(queue text)
RETURNS TABLE (open_worker_ct integer, opened_at timestamptz, last_error text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    attempts regclass := to_regclass(format('vtq.%I', queue || '_attempts'));
BEGIN
    SELECT count(*), min((w.open_breakers ->> queue)::timestamptz) INTO open_worker_ct, opened_at
    FROM vtq._worker AS w
    WHERE w.open_breakers ? queue AND w.heartbeat_at > at - vtq._silence();
    IF open_worker_ct = 0 THEN
        RETURN;
    END IF;
    IF has_table_privilege(attempts, 'SELECT') THEN
        EXECUTE format($sql$
            SELECT concat_ws(': ', a.error_class, left(a.error_message, 200))
            FROM (SELECT r.* FROM %s AS r WHERE r.ended_at <= $1 ORDER BY r.ended_at DESC LIMIT 1000) AS a
            WHERE num_nonnulls(a.error_class, a.error_message) > 0
            LIMIT 1
        $sql$, attempts) INTO last_error USING at;
    END IF;
    RETURN NEXT;
END;
$$;
