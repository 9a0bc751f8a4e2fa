-- Why queued messages are not running. vtq.explain, the filters, the lists and the counts all use vtq._wait_reason_sql.
--
--   suspended       on a step: a sleep, a signal or child jobs
--   delayed         it is not due yet
--   retrying        its next attempt is not due yet
--   unknown_kind    it is not due yet, because its last worker had no handler for its kind
--   key             it is due, and waits for its turn in a group, for an exclusive key, or for an older copy of its unique key
--   key_rate        it is the next of its key, and the queue's key_rate holds it back
--   paused, max_in_flight, rate, breaker_open   it is ready, and this holds back its whole queue
--   worker          it is ready, and waits for a free worker
--   sweep           it is about to be dead-lettered, or archived as superseded

-- vtq.wait_reasons: why these queued messages are not running.
--   queue    queue name
--   msg_ids  the messages
--   returns  one row for each that is queued, in order of msg_id. wait_reason: null for a message in flight · step,
--            step_kind: the step on which it is suspended
--   index    primary keys
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq.wait_reasons(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, wait_reason text, step text, step_kind text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
SET lock_timeout = '1s'
AS $$
    SELECT * FROM vtq._wait_reasons(vtq._setting(queue), msg_ids, clock_timestamp())
$$;

COMMENT ON FUNCTION vtq.wait_reasons(text, bigint[])
    IS 'Returns why each of these queued messages is not running, and the step on which it is suspended.';

-- vtq.wait_counts: counts the queued messages that are not running, by reason.
--   queue    queue name
--   returns  one row per wait_reason, and for suspended messages one per job kind and step, the largest count first.
--            since: when the longest wait began; null for delayed, retrying, unknown_kind and sweep ·
--            is_estimated: whether the row is from a sample
--   index    _step_pk
--   raises   VT001; 55P03 where another session has locked the table for over a second
-- Suspended messages are always counted exactly. The others are sampled in a table of over 500 pages, so a rare reason
-- can be missing.
CREATE OR REPLACE FUNCTION vtq.wait_counts(queue text)
RETURNS TABLE (
    wait_reason text,
    kind text,
    step text,
    step_kind text,
    message_ct bigint,
    since timestamptz,
    is_estimated boolean
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    setting CONSTANT vtq._queue := vtq._setting(queue);
    page_ct CONSTANT bigint := pg_relation_size(format('vtq.%I', queue)::regclass)
        / current_setting('block_size')::integer;
    share CONSTANT float8 := CASE WHEN page_ct > 500 THEN 300.0 / page_ct ELSE 1 END;
    arrivals CONSTANT record := vtq._lanes_with_arrivals(queue, 1000, at);
    next_ids CONSTANT bigint[] := CASE WHEN NOT arrivals.is_partial THEN vtq._next_ids(queue, arrivals.lanes, at) END;
BEGIN
    RETURN QUERY EXECUTE format($sql$
        SELECT 'suspended', w.kind, w.name, w.step_kind, count(*), min(w.created_at), false
        FROM (
            SELECT DISTINCT ON (s.msg_id) m.headers ->> 'vtq_kind' AS kind, s.name, s.kind AS step_kind, s.created_at
            FROM %2$s AS s
            CROSS JOIN LATERAL (
                SELECT m.headers FROM vtq.%1$I AS m
                WHERE m.msg_id = s.msg_id AND vtq._waits_on(m, s.run, s.parked_ct, $2)
                OFFSET 0
            ) AS m
            WHERE s.queue = %1$L AND s.state = 'open' AND s.parked_ct > 0
            ORDER BY s.msg_id, s.kind <> 'any', s.created_at, s.name
        ) AS w
        GROUP BY w.kind, w.name, w.step_kind
        UNION ALL
        SELECT r.reason, NULL, NULL, NULL, round(count(*) / $1)::bigint,
            min(r.since) FILTER (WHERE r.reason NOT IN ('delayed', 'retrying', 'unknown_kind', 'sweep') AND isfinite(r.since)), $1 < 1
        FROM (
            SELECT %3$s AS reason, vtq._due_since(m) AS since
            FROM vtq.%1$I AS m TABLESAMPLE SYSTEM (100 * $1) REPEATABLE (0)
            OFFSET 0
        ) AS r
        WHERE r.reason <> 'suspended'
        GROUP BY r.reason
        ORDER BY 5 DESC, 1, 2, 3
    $sql$, queue, vtq._visible_steps_sql(), vtq._wait_reason_sql(setting, next_ids, NULL)) USING share, at;
END;
$$;

COMMENT ON FUNCTION vtq.wait_counts(text)
    IS 'Counts a queue''s messages by why they are not running, and suspended ones by job kind and step.';

-- vtq._wait_reasons: vtq.wait_reasons at a given time.
--   setting  the queue's catalogue row
CREATE OR REPLACE FUNCTION vtq._wait_reasons(setting vtq._queue, msg_ids bigint[], at timestamptz)
RETURNS TABLE (msg_id bigint, wait_reason text, step text, step_kind text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    lanes text[];
BEGIN
    IF (cardinality(msg_ids) > 0) IS NOT TRUE THEN
        RETURN;
    END IF;
    EXECUTE format(
        'SELECT ARRAY(SELECT DISTINCT m.lane FROM vtq.%I AS m WHERE m.msg_id = ANY ($1) AND m.lane IS NOT NULL)',
        setting.queue
    ) INTO lanes USING msg_ids;
    RETURN QUERY EXECUTE format($sql$
        SELECT m.msg_id, %s, s.name, s.kind FROM vtq.%I AS m LEFT JOIN LATERAL %s AS s ON true
        WHERE m.msg_id = ANY ($1)
        ORDER BY m.msg_id
    $sql$,
        vtq._wait_reason_sql(setting, vtq._next_ids(setting.queue, lanes, at), lanes), setting.queue,
        vtq._awaited_step_sql(setting.queue)
    ) USING msg_ids, at;
END;
$$;

-- vtq._wait_reason_sql: the rule that decides why a message is not running.
--   setting   the queue's catalogue row
--   next_ids  as in vtq._next_ids_sql
--   lanes     the lanes of the messages; null: any
--   returns  SQL about a row m of the queue, with $2 for the current time
-- The subqueries that do not mention m run at most once for each statement.
CREATE OR REPLACE FUNCTION vtq._wait_reason_sql(setting vtq._queue, next_ids bigint[], lanes text[])
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$CASE
        WHEN m.read_ct > 0 AND vtq._due_at(m) > $2 AND EXISTS %4$s THEN 'suspended'
        WHEN m.refunded_ct > 0 AND vtq._due_at(m) > $2 AND %7$s THEN 'unknown_kind'
        WHEN vtq._awaits_turn(m) AND vtq._due_at(m) > $2 AND NOT vtq._is_held_back(m)
            THEN CASE vtq._attempt(m) WHEN 0 THEN 'delayed' ELSE 'retrying' END
        ELSE CASE vtq._state(m, %1$L, %2$s, $2, %3$s)
            WHEN 'in_flight' THEN NULL
            WHEN 'ready' THEN coalesce((SELECT h.reason FROM vtq._queue_hold(vtq._setting(%1$L), $2) AS h), 'worker')
            WHEN 'waiting' THEN CASE
                WHEN %5$L AND m.lane IN (SELECT vtq._rate_held_lanes(vtq._setting(%1$L), %6$L, $2)) THEN 'key_rate'
                ELSE 'key'
            END
            WHEN 'delayed' THEN CASE
                WHEN %5$L AND m.lane IS NOT NULL
                    AND vtq._held_by_key_rate((SELECT vtq._setting(%1$L)), m.lane, false, m.ready_at, $2) IS NOT NULL
                THEN 'key_rate'
                ELSE 'delayed'
            END
            WHEN 'retrying' THEN 'retrying'
            ELSE 'sweep'
        END
    END$sql$,
        setting.queue, setting.max_attempts, vtq._next_ids_sql(setting.queue, next_ids),
        vtq._awaited_step_sql(setting.queue), setting.key_rate_limit IS NOT NULL, lanes, vtq._lacked_handler_sql(setting.queue)
    )
$$;

-- vtq._wait_reason_names: the values of wait_reason.
CREATE OR REPLACE FUNCTION vtq._wait_reason_names()
RETURNS text[]
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT '{suspended,delayed,retrying,key,key_rate,paused,max_in_flight,rate,breaker_open,worker,sweep,unknown_kind}'::text[]
$$;

-- vtq._suspended_ids_sql: the candidates of a filter that matches only suspended messages.
--   filter   as given to vtq.find, checked
--   returns  a query for a column msg_id; null for another filter
CREATE OR REPLACE FUNCTION vtq._suspended_ids_sql(queue text, filter jsonb)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$
        SELECT s.msg_id FROM %1$s AS s
        WHERE s.queue = %2$L AND s.state = 'open' AND s.parked_ct > 0 AND (%3$L IS NULL OR s.name = %3$L)
    $sql$, vtq._visible_steps_sql(), queue, filter ->> 'step')
    WHERE filter ? 'step' OR filter ->> 'wait_reason' = 'suspended'
$$;

-- vtq._awaited_step_sql: the step on which a message is suspended. A step of the kind any stands for all its steps.
--   returns  a subquery about a row m, of one row or none, with $2 for the current time
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._awaited_step_sql(queue text)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$(
        SELECT s.name, s.kind FROM %s AS s
        WHERE s.queue = %L AND s.msg_id = m.msg_id AND s.state = 'open' AND vtq._waits_on(m, s.run, s.parked_ct, $2)
        ORDER BY s.kind <> 'any', s.created_at, s.name
        LIMIT 1
    )$sql$, vtq._visible_steps_sql(), queue)
$$;

-- vtq._visible_steps_sql: the relation of the steps. It is empty for a role whose manual grants lack the view.
CREATE OR REPLACE FUNCTION vtq._visible_steps_sql()
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE
        WHEN has_table_privilege('vtq._readable_step', 'SELECT') THEN 'vtq._readable_step'
        ELSE 'unnest(NULL::vtq._step[])'
    END
$$;

-- vtq._waits_on: whether a queued message m is suspended on an open step with this run and parked_ct.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._waits_on(m anyelement, run bigint, parked_ct integer, at timestamptz)
RETURNS boolean LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT parked_ct = m.read_ct AND vtq._due_at(m) > at AND run = vtq._step_run(m) $$;

-- vtq._queue_hold: what holds back all ready messages of a queue.
--   setting  the queue's catalogue row
--   at       the current time
--   returns  reason: a wait_reason; null if nothing does · says: a sentence, except for a pause · next_at: when the
--            rate limit allows the next delivery
CREATE OR REPLACE FUNCTION vtq._queue_hold(
    setting vtq._queue,
    at timestamptz,
    OUT reason text,
    OUT says text,
    OUT next_at timestamptz
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF setting.paused_until > at THEN
        reason := 'paused';
        RETURN;
    END IF;
    SELECT l.says, l.next_at INTO says, next_at FROM vtq._limited_by(setting.queue, setting, at) AS l;
    IF says IS NOT NULL THEN
        reason := CASE WHEN next_at IS NULL THEN 'max_in_flight' ELSE 'rate' END;
        RETURN;
    END IF;
    says := (vtq._explain_breaker(setting.queue)).sentence;
    reason := CASE WHEN says IS NOT NULL THEN 'breaker_open' END;
END;
$$;

-- vtq._rate_held_lanes: the lanes that have a free slot and due messages, which key_rate holds back.
--   setting  the queue's catalogue row, with a key_rate set
--   lanes    the lanes to check; null: all that have due arrivals
--   at       the current time
CREATE OR REPLACE FUNCTION vtq._rate_held_lanes(setting vtq._queue, lanes text[], at timestamptz)
RETURNS SETOF text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT l.lane
    FROM unnest(coalesce(lanes, (vtq._lanes_with_arrivals(setting.queue, NULL, at)).lanes)) AS l (lane)
    WHERE CASE
        WHEN vtq._key_token_at(setting, l.lane, vtq._slot_ct(l.lane, setting.exclusive_limit), at) > at
        THEN vtq._held_by_key_rate(setting, l.lane, true, NULL, at) IS NOT NULL
    END
$$;
