-- Message counts and other metrics of queues.

-- vtq.metrics: a queue's message counts, and the age of its oldest messages.
--   queue    queue name
--   exact    count every row; default false: counts past 5000 are estimated, and the call stays cheap at any size
--   returns  one row. ready .. expired: queued messages by state · dead: dead letters · oldest_ready_age: how long the
--            first ready message has been due, excluding delayed ones · oldest_dead_age · last_error_class: of the
--            latest attempt that has one · sent_total: messages ever sent; null for a role that may not read the sequence
--            · paused_until, pause_reason: null unless paused · table_bytes: the queue's table with its indexes ·
--            estimated: whether a count is an estimate · error: null, or why the queue could not be read (only from
--            vtq.metrics_all)
--   raises   VT001
-- A due message with a group or exclusive key counts as ready if its key has a free slot, even before a read admits it.
-- A superseded message that no sweep has archived yet is not counted.
CREATE OR REPLACE FUNCTION vtq.metrics(queue text, exact boolean DEFAULT false)
RETURNS TABLE (
    queue_name text,
    ready bigint,
    in_flight bigint,
    delayed bigint,
    retrying bigint,
    waiting bigint,
    exhausted bigint,
    expired bigint,
    dead bigint,
    oldest_ready_age interval,
    oldest_dead_age interval,
    last_error_class text,
    sent_total bigint,
    paused_until timestamptz,
    pause_reason text,
    table_bytes bigint,
    estimated boolean,
    error text
)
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
    counted record;
    keyed record;
    dead_counts record;
BEGIN
    queue_name := queue;
    -- Planning the counts is most of the cost for an empty queue.
    IF vtq._is_plainly_empty(queue) THEN
        SELECT 0, 0, 0, 0, 0, 0, 0, false INTO ready, in_flight, delayed, retrying, waiting, exhausted, expired, estimated;
    ELSE
        counted := vtq._count_states(queue, setting, exact);
        keyed := vtq._count_next_in_lanes(queue, setting, exact, at);
        ready := coalesce((counted.counts ->> 'ready')::bigint, 0) + keyed.ready;
        in_flight := coalesce((counted.counts ->> 'in_flight')::bigint, 0);
        delayed := coalesce((counted.counts ->> 'delayed')::bigint, 0);
        retrying := coalesce((counted.counts ->> 'retrying')::bigint, 0);
        waiting := greatest((counted.counts ->> 'waiting')::bigint - keyed.total, 0);
        exhausted := coalesce((counted.counts ->> 'exhausted')::bigint, 0) + keyed.exhausted;
        expired := coalesce((counted.counts ->> 'expired')::bigint, 0) + keyed.expired;
        estimated := counted.is_estimated OR keyed.is_estimated;
        EXECUTE format($sql$
            -- A plain INSERT may set '-infinity', which older servers cannot subtract.
            SELECT $2 - CASE WHEN isfinite(min(f.ready_at)) THEN min(f.ready_at) END
            FROM unnest($1) AS p (priority)
            CROSS JOIN LATERAL (
                SELECT m.ready_at FROM vtq.%1$I AS m
                WHERE m.priority = p.priority AND m.ready_at BETWEEN vtq._low_water_at(%1$L, p.priority) AND $2
                    AND vtq._state(m, %1$L, $3, $2) = 'ready'
                ORDER BY m.ready_at, m.msg_id
                LIMIT 1
            ) AS f
        $sql$, queue) INTO oldest_ready_age USING vtq._levels_in_use(queue, setting.priorities), at, setting.max_attempts::integer;
        oldest_ready_age := greatest(oldest_ready_age, at - keyed.oldest);
    END IF;
    dead_counts := vtq._count_dead(queue, exact);
    dead := dead_counts.dead;
    oldest_dead_age := at - dead_counts.oldest;
    estimated := estimated OR dead_counts.is_estimated;
    paused_until := CASE WHEN setting.paused_until > at THEN setting.paused_until END;
    pause_reason := CASE WHEN setting.paused_until > at THEN setting.pause_reason END;
    table_bytes := pg_total_relation_size(format('vtq.%I', queue)::regclass);
    EXECUTE format(
        -- The error's text is left out: it may quote a message's body, and this column shows in lists of queues.
        'SELECT coalesce(a.error_class, a.error_code, a.outcome)'
        ' FROM (SELECT r.* FROM vtq.%I AS r ORDER BY r.ended_at DESC LIMIT 100) AS a'
        ' WHERE coalesce(a.error_class, vtq._handler_code(a.error_code), a.error_message) IS NOT NULL LIMIT 1', queue || '_attempts'
    ) INTO last_error_class;
    -- A worker's role is not granted SELECT on the sequence.
    IF has_sequence_privilege(format('vtq.%I', '_' || queue || '_seq'), 'SELECT') THEN
        EXECUTE format(
            'SELECT CASE WHEN is_called THEN last_value - vtq._id_base() ELSE 0 END FROM vtq.%I', '_' || queue || '_seq'
        ) INTO sent_total;
    END IF;
    RETURN NEXT;
END;
$$;

COMMENT ON FUNCTION vtq.metrics(text, boolean)
    IS 'Returns a queue''s message counts by state, and the age of its oldest messages. Counts above 5000 are estimated unless exact => true.';

-- vtq.metrics_all: vtq.metrics of every queue, in order of name.
--   exact    as in vtq.metrics
--   returns  one row per queue. A queue that cannot be read, or whose table another session has locked, has null counts
--            and the cause in "error". Its pause is still reported
-- Each queue's locks are released before the next queue is read. Otherwise many queues would fill the server's lock table.
CREATE OR REPLACE FUNCTION vtq.metrics_all(exact boolean DEFAULT false)
RETURNS TABLE (
    queue_name text,
    ready bigint,
    in_flight bigint,
    delayed bigint,
    retrying bigint,
    waiting bigint,
    exhausted bigint,
    expired bigint,
    dead bigint,
    oldest_ready_age interval,
    oldest_dead_age interval,
    last_error_class text,
    sent_total bigint,
    paused_until timestamptz,
    pause_reason text,
    table_bytes bigint,
    estimated boolean,
    error text
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET lock_timeout = '500ms'
AS $$
BEGIN
    FOREACH queue_name IN ARRAY vtq._select_queues(NULL) LOOP
        BEGIN
            RETURN QUERY SELECT m.* FROM vtq.metrics(queue_name, exact) AS m;
            -- Rolling back the block releases its locks. The row stays in the result.
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        EXCEPTION
            WHEN SQLSTATE 'VT999' THEN
                NULL;
            WHEN OTHERS THEN
                error := vtq._why_unreadable(SQLSTATE, SQLERRM);
                SELECT q.paused_until, q.pause_reason INTO paused_until, pause_reason
                FROM vtq._queue AS q
                WHERE q.queue = queue_name AND q.paused_until > clock_timestamp();
                RETURN NEXT;
        END;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.metrics_all(boolean) IS 'Returns vtq.metrics for every queue. A queue that cannot be read has the cause in the `error` column.';

-- vtq._why_unreadable: describes the error that occurred while a queue was being read.
--   code, message   its SQLSTATE and text
CREATE OR REPLACE FUNCTION vtq._why_unreadable(code text, message text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE code WHEN '55P03' THEN 'locked by another session; run vtq.doctor() to identify it' ELSE message END
$$;

-- vtq._is_plainly_empty: whether a queue has no messages. False for a table above 16 MB, whose dead rows could be many.
--   queue    queue name
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._is_plainly_empty(queue text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    first_ready_at timestamptz;
BEGIN
    IF pg_relation_size(format('vtq.%I', queue)::regclass) > 16 * 1024 * 1024 THEN
        RETURN false;
    END IF;
    EXECUTE format('SELECT m.ready_at FROM vtq.%I AS m ORDER BY m.msg_id LIMIT 1', queue) INTO first_ready_at;
    RETURN first_ready_at IS NULL;
END;
$$;

-- vtq._count_states: counts a queue's messages by state.
--   queue        queue name
--   setting      the queue's catalogue row
--   is_exact     count every row, however many
--   returns  counts {"ready", "in_flight", ...}, absent where 0 · is_estimated
--   index    _<queue>_line
-- A table of up to 500 pages is counted in one pass, which is quicker than reading its index. In a larger one the rows
-- are taken in two sides, those that are due and those that are not, and up to 5000 of each are counted. A side that
-- has more is estimated from a random sample of 300 pages, so the cost stays the same at five million rows.
CREATE OR REPLACE FUNCTION vtq._count_states(
    queue text,
    setting vtq._queue,
    is_exact boolean,
    OUT counts jsonb,
    OUT is_estimated boolean
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_sort = off
SET jit = off
AS $$
DECLARE
    counted_to CONSTANT integer := 5000;
    pages_sampled CONSTANT double precision := 300;
    pages bigint := pg_relation_size(format('vtq.%I', queue)::regclass) / current_setting('block_size')::bigint;
    -- The state of row m at time $2, in a queue with max_attempts $3.
    state_of CONSTANT text := format('vtq._state(m, %L, $3, $2)', queue);
    at timestamptz := clock_timestamp();
    due_is_complete boolean := false;
    later_is_complete boolean := false;
    sampled jsonb;
BEGIN
    counts := '{}';
    is_exact := is_exact OR pages <= 500;
    IF NOT is_exact THEN
        EXECUTE format($sql$
            WITH near AS MATERIALIZED (
                SELECT s.state
                FROM unnest($1) AS p (priority)
                CROSS JOIN LATERAL (
                    SELECT * FROM (
                        SELECT %2$s AS state FROM vtq.%1$I AS m
                        WHERE m.priority = p.priority AND m.ready_at BETWEEN vtq._low_water_at(%1$L, p.priority) AND $2
                        ORDER BY m.ready_at, m.msg_id LIMIT $4
                    ) AS due
                    UNION ALL
                    SELECT * FROM (
                        SELECT %2$s AS state FROM vtq.%1$I AS m
                        WHERE m.priority = p.priority AND m.ready_at > $2 ORDER BY m.ready_at, m.msg_id LIMIT $4
                    ) AS later
                ) AS s
            ),
            grouped AS (
                SELECT n.state, count(*) AS ct, n.state IN ('delayed', 'retrying', 'waiting') AS is_later FROM near AS n GROUP BY n.state
            )
            SELECT coalesce(jsonb_object_agg(g.state, g.ct), '{}'),
                coalesce(sum(g.ct) FILTER (WHERE NOT g.is_later), 0) < $4,
                coalesce(sum(g.ct) FILTER (WHERE g.is_later), 0) < $4
            FROM grouped AS g
        $sql$, queue, state_of)
        INTO counts, due_is_complete, later_is_complete
        USING setting.priorities, at, setting.max_attempts::integer, counted_to;
    END IF;
    is_estimated := NOT is_exact AND NOT (due_is_complete AND later_is_complete);
    IF due_is_complete AND later_is_complete THEN
        RETURN;
    END IF;
    EXECUTE format($sql$
        SELECT coalesce(jsonb_object_agg(g.state, g.ct), '{}')
        FROM (
            SELECT s.state, round(count(*) * $4)::bigint AS ct
            FROM (SELECT %2$s AS state FROM vtq.%1$I AS m %3$s) AS s
            GROUP BY s.state
        ) AS g
    $sql$, queue, state_of, CASE WHEN is_estimated THEN 'TABLESAMPLE SYSTEM ($5)' ELSE '' END)
    INTO sampled
    USING setting.priorities, at, setting.max_attempts::integer,
        CASE WHEN is_estimated THEN pages / pages_sampled ELSE 1 END,
        least(100, 100 * pages_sampled / greatest(pages, 1));
    -- Messages in flight are at the front, and a sample would miss a few of them.
    IF (counts -> 'in_flight')::bigint < counted_to / 2 THEN
        sampled := sampled || jsonb_build_object('in_flight', counts -> 'in_flight');
    END IF;
    -- A side that was fully counted keeps its exact counts. The other side uses the sample's counts.
    SELECT coalesce(jsonb_object_agg(c.state, c.ct), '{}') INTO counts
    FROM (
        SELECT s.key AS state, s.value AS ct FROM jsonb_each(sampled) AS s
        WHERE NOT CASE WHEN s.key IN ('delayed', 'retrying', 'waiting') THEN later_is_complete ELSE due_is_complete END
        UNION ALL
        SELECT n.key, n.value FROM jsonb_each(counts) AS n
        WHERE CASE WHEN n.key IN ('delayed', 'retrying', 'waiting') THEN later_is_complete ELSE due_is_complete END
    ) AS c;
END;
$$;
