-- The health of a queue. The CLI, the web UI, /metrics and vtq.doctor all take it from vtq.health.

-- vtq.health: reports whether a queue is processing its messages, and if not, why.
--   queue    queue name; null: all queues
--   returns  one row per queue, in order of name.
--            state: the first of these that applies
--              unreadable      a table is missing or locked, or the caller lacks a privilege
--              paused          reads are paused
--              no_worker       messages are due, and neither a worker nor an unnamed SQL consumer is active
--              breaker_open    a worker's circuit breaker is open
--              failing         in the last 5 minutes, at least 5 attempts failed and more failed than succeeded; or
--                              a job kind keeps failing: see vtq.failing_kinds; or a worker cannot record outcomes; or
--                              crashes have left more suspects than the workers can hold; or the handler is unavailable
--                              in every worker, or in some while messages wait and none succeeds
--              falling_behind  a message has been ready for over 5 minutes, or one expired in the last 5 minutes; or
--                              due messages have waited behind their key for over 15 minutes, or for a handler
--              healthy         this includes a backlog that advances at its limit: see vtq._drains_in_time
--            since: when the state began; null for healthy and unreadable · detail: one sentence, which never quotes a
--            handler's error; for paused the reason; for healthy null, unless no worker runs or it has such a backlog ·
--            last_error_class, last_error: the class and the text of the latest
--            error, for breaker_open and failing. The text may quote a payload · worker_ct: running workers ·
--            expired_ct: messages that have expired and are still queued, or were dead-lettered for that in the last
--            5 minutes, up to 5000. Both counts are null for unreadable
--   index    the indexes of vtq.metrics; _<queue>_attempts_age, _<queue>_dlq_age
--   raises   VT001
-- The cost does not depend on the size of the queue. Each queue's locks are released before the next queue is read.
CREATE OR REPLACE FUNCTION vtq.health(queue text DEFAULT NULL)
RETURNS TABLE (
    queue_name text,
    state text,
    since timestamptz,
    detail text,
    last_error_class text,
    last_error text,
    worker_ct integer,
    expired_ct bigint
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET lock_timeout = '500ms'
AS $$
BEGIN
    FOREACH queue_name IN ARRAY vtq._select_queues(CASE WHEN queue IS NOT NULL THEN ARRAY[queue] END) LOOP
        BEGIN
            SELECT h.* INTO state, since, detail, last_error_class, last_error, worker_ct, expired_ct
            FROM vtq._assess_health(queue_name) AS h;
            -- Rolling back the block releases its locks. Variables keep their values.
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        EXCEPTION
            WHEN SQLSTATE 'VT999' THEN
                RETURN NEXT;
            WHEN OTHERS THEN
                RETURN QUERY SELECT queue_name, 'unreadable', NULL::timestamptz, vtq._why_unreadable(SQLSTATE, SQLERRM),
                    NULL::text, NULL::text, NULL::integer, NULL::bigint;
        END;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.health(text)
    IS 'Returns the health of one queue or all queues, with its start time and cause: `healthy`, `paused`, `no_worker`, `breaker_open`, `failing`, `falling_behind` or `unreadable`.';

-- vtq._assess_health: decides the health of one queue.
--   queue    queue name
--   returns  the columns of vtq.health
--   raises   the error that makes the queue unreadable
CREATE OR REPLACE FUNCTION vtq._assess_health(
    queue text,
    OUT state text,
    OUT since timestamptz,
    OUT detail text,
    OUT last_error_class text,
    OUT last_error text,
    OUT worker_ct integer,
    OUT expired_ct bigint
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    period CONSTANT interval := '5 min';
    standstill CONSTANT interval := '15 s';
    setting vtq._queue := vtq._setting(queue);
    counts record;
    workers record;
    breaker record;
    failures record;
    kinds record;
    unavailable record;
    first_expired_at timestamptz;
    backlog text;
    has_no_worker boolean;
    limited record;
    remaining interval;
    keyed record;
    draining text;
BEGIN
    SELECT m.* INTO counts FROM vtq.metrics(queue) AS m;
    IF setting.on_ack = 'archive' THEN
        -- The cast raises an error if the archive is missing. No message can be acknowledged then.
        PERFORM format('vtq.%I', queue || '_archive')::regclass;
    END IF;
    -- The condition for a running worker matches WorkerInfo::state in the library.
    SELECT count(*) FILTER (
            WHERE w.heartbeat_at > at - vtq._worker_silence(w.worker_id)
                AND (
                    w.in_flight > 0
                    OR coalesce(w.last_claim_at, w.started_at) >= w.heartbeat_at - vtq._worker_silence(w.worker_id)
                )
        ) AS running_ct,
        max(least(w.heartbeat_at, coalesce(w.last_claim_at, w.started_at))) AS last_active_at
    INTO workers
    FROM vtq._worker AS w
    WHERE _assess_health.queue = ANY (w.queues);
    worker_ct := workers.running_ct;
    EXECUTE format($sql$
        SELECT count(*) + $2, min(d.dead_lettered_at)
        FROM (
            SELECT l.dead_lettered_at, l.expires_at, l.headers FROM vtq.%I AS l
            WHERE l.dead_lettered_at > $1
            ORDER BY l.dead_lettered_at DESC, l.msg_id DESC
            LIMIT 5000
        ) AS d
        WHERE d.expires_at <= d.dead_lettered_at AND d.headers #>> '{vtq_dead_letter,reason}' = 'expired'
    $sql$, queue || '_dlq') INTO expired_ct, first_expired_at USING at - period, counts.expired;
    backlog := concat_ws(' and ',
        CASE WHEN counts.ready > 0 THEN
            vtq._number(counts.ready, 'message') || ' ready' || coalesce(' (the oldest for ' || vtq._span(counts.oldest_ready_age) || ')', '')
        END,
        CASE WHEN expired_ct > 0 THEN vtq._number(expired_ct, 'message') || ' expired' END,
        CASE WHEN counts.exhausted > 0 THEN vtq._number(counts.exhausted, 'message') || ' with no attempts left' END
    );

    IF counts.paused_until IS NOT NULL THEN
        SELECT 'paused', setting.paused_at, setting.pause_reason INTO state, since, detail;
        RETURN;
    END IF;
    has_no_worker := worker_ct = 0 AND NOT vtq._has_unnamed_consumer(queue, setting, at);
    IF has_no_worker AND counts.ready + counts.expired + counts.exhausted > 0 THEN
        SELECT 'no_worker', coalesce(greatest(at - counts.oldest_ready_age, workers.last_active_at), first_expired_at), backlog
        INTO state, since, detail;
        RETURN;
    END IF;
    SELECT 'failing', e.since, e.says INTO state, since, detail FROM vtq._outcome_errors(queue, at) AS e;
    IF FOUND THEN
        RETURN;
    END IF;
    kinds := vtq._describe_failing_kinds(queue);
    SELECT b.* INTO breaker FROM vtq._open_breaker(queue) AS b;
    IF FOUND THEN
        SELECT 'breaker_open', breaker.opened_at,
            format('every attempt fails, so the circuit breaker is open in %s', vtq._number(breaker.open_worker_ct, 'worker'))
                || coalesce('. ' || kinds.detail, ''),
            coalesce(kinds.last_error_class, counts.last_error_class), coalesce(kinds.last_error, breaker.last_error)
        INTO state, since, detail, last_error_class, last_error;
        RETURN;
    END IF;
    SELECT 'failing', s.since, s.says INTO state, since, detail FROM vtq._postponed_suspects(queue, at) AS s;
    IF FOUND THEN
        RETURN;
    END IF;
    IF kinds.detail IS NOT NULL THEN
        SELECT 'failing', kinds.since, kinds.detail, kinds.last_error_class, kinds.last_error
        INTO state, since, detail, last_error_class, last_error;
        RETURN;
    END IF;
    failures := vtq._recent_failures(queue, setting, at - period);
    IF vtq._is_failing(failures.failed_ct, failures.done_ct) THEN
        SELECT 'failing', failures.since,
            format('%s of the last %s attempts failed', failures.failed_ct, failures.failed_ct + failures.done_ct),
            counts.last_error_class, failures.last_error
        INTO state, since, detail, last_error_class, last_error;
        RETURN;
    END IF;
    SELECT u.* INTO unavailable FROM vtq._unavailable_handlers(queue, at) AS u;
    -- The other workers may be gone, as when a deployment has killed them.
    IF FOUND AND (
        unavailable.worker_ct >= worker_ct
        OR counts.oldest_ready_age > standstill AND (vtq._recently_archived(queue, setting, at - standstill)).done_ct = 0
    ) THEN
        SELECT 'failing', unavailable.since, unavailable.says, vtq._unavailable_class(), unavailable.error
        INTO state, since, detail, last_error_class, last_error;
        RETURN;
    END IF;
    IF counts.oldest_ready_age > period OR expired_ct > 0 THEN
        limited := vtq._queue_pace(setting, at);
        remaining := vtq._drain_time(counts.ready, limited.pace);
        IF expired_ct > 0 OR NOT vtq._drains_in_time(counts.oldest_ready_age, remaining) THEN
            SELECT 'falling_behind', least(at - counts.oldest_ready_age, first_expired_at), backlog INTO state, since, detail;
            RETURN;
        END IF;
        draining := format('a backlog advances at its limit (%s), and needs about %s more', limited.option, vtq._span(remaining));
    END IF;
    IF counts.ready + counts.in_flight + counts.delayed + counts.retrying + counts.waiting > 0 THEN
        SELECT 'falling_behind', k.since, k.says INTO state, since, detail FROM vtq._unknown_kinds(queue, at) AS k WHERE k.is_lasting;
        IF FOUND THEN
            RETURN;
        END IF;
    END IF;
    IF counts.waiting + counts.delayed > 0 THEN
        SELECT k.* INTO keyed FROM vtq._key_backlogs(setting, at, 1) AS k;
        IF NOT keyed.is_in_time THEN
            SELECT 'falling_behind', keyed.since, keyed.says INTO state, since, detail;
            RETURN;
        ELSIF keyed.is_in_time THEN
            draining := coalesce(draining, 'the backlog of a key advances at its limit');
        END IF;
    END IF;
    SELECT 'healthy', CASE WHEN has_no_worker THEN 'no worker, nothing due' ELSE draining END INTO state, detail;
END;
$$;

-- vtq._postponed_suspects: whether suspects wait in the queue, because their workers had no room for them.
--   at       the current time
--   returns  at most one row. since: when the first was last postponed · says: a sentence with their number
--   index    _<queue>_attempts_age, primary key
-- It examines the latest 1000 deliveries of the last 5 minutes. A suspect that waits longer makes its queue fall behind.
CREATE OR REPLACE FUNCTION vtq._postponed_suspects(queue text, at timestamptz)
RETURNS TABLE (since timestamptz, says text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET enable_bitmapscan = off
AS $$
BEGIN
    RETURN QUERY EXECUTE format($sql$
        SELECT min(a.ended_at),
            'crashes have left at least ' || vtq._number(count(*), 'job') || ' waiting for an extra process'
        FROM (
            SELECT r.msg_id, r.read_ct, r.reason, r.ended_at FROM vtq.%2$I AS r
            WHERE r.ended_at >= $1
            ORDER BY r.ended_at DESC
            LIMIT 1000
        ) AS a
        WHERE a.reason = vtq._postponement_reason()
            AND a.read_ct = (SELECT m.read_ct FROM vtq.%1$I AS m WHERE m.msg_id = a.msg_id)
        HAVING count(*) > 0
    $sql$, queue, queue || '_attempts') USING at - interval '5 min';
END;
$$;

-- vtq._is_failing: whether these numbers of failed and successful attempts make a queue or a job kind unhealthy.
CREATE OR REPLACE FUNCTION vtq._is_failing(failed_ct bigint, done_ct bigint)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT $1 >= 5 AND $1 > $2
$$;

-- vtq._is_failed_attempt: whether an outcome in the attempts table counts as a failure for health.
CREATE OR REPLACE FUNCTION vtq._is_failed_attempt(outcome text)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT $1 IN ('failed', 'panicked', 'timed_out', 'permanent', 'undecodable', 'abandoned', 'never_started')
$$;

-- vtq._is_failed_try: whether a row of the attempts table is a delivery in which a step with attempts has failed.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_failed_try(outcome text, error text)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT outcome = 'deferred' AND error IS NOT NULL $$;

-- vtq._error_line: the class and the beginning of the text of an attempt's error, or else its code or outcome.
CREATE OR REPLACE FUNCTION vtq._error_line(class text, message text, code text, outcome text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT coalesce(nullif(concat_ws(': ', $1, left($2, 200)), ''), $3, $4)
$$;

-- vtq._has_unnamed_consumer: whether a SQL client that has not set vtq.worker appears to consume a queue.
--   queue, setting   the queue name and its catalogue row
--   at               the current time
--   index    _<queue>_line
-- Such a client is not listed in vtq._worker. It shows by a lease without a holder, by a read that has not committed yet,
-- by a message archived in the last minute, or by a recent read through schema pgmq. The archives do not count while they
-- may be the work of a worker that has since stopped.
CREATE OR REPLACE FUNCTION vtq._has_unnamed_consumer(queue text, setting vtq._queue, at timestamptz)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    has_lease boolean;
    has_row_lock boolean;
BEGIN
    IF vtq._has_pgmq_reader(queue) THEN
        RETURN true;
    END IF;
    -- Leased and locked messages are at the front of the queue.
    EXECUTE format($sql$
        SELECT bool_or(f.vt > $2 AND f.holder IS NULL), bool_or(f.is_locked)
        FROM unnest($1) AS p (priority)
        CROSS JOIN LATERAL (
            SELECT m.vt, m.holder, m.xmax::text <> '0' AS is_locked FROM vtq.%1$I AS m
            WHERE m.priority = p.priority AND m.ready_at BETWEEN vtq._low_water_at(%1$L, p.priority) AND $2
            ORDER BY m.ready_at, m.msg_id
            LIMIT 1000
        ) AS f
    $sql$, queue) INTO has_lease, has_row_lock USING vtq._levels_in_use(queue, setting.priorities), at;
    IF has_lease THEN
        RETURN true;
    END IF;
    -- xmax stays set after a transaction ends, so pg_locks has to confirm it. That view is too expensive to read first.
    IF has_row_lock AND EXISTS (
        SELECT FROM pg_catalog.pg_locks AS l
        WHERE l.relation = format('vtq.%I', queue)::regclass AND l.mode = 'RowShareLock' AND l.pid IS DISTINCT FROM pg_backend_pid()
            AND l.database = (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = current_database())
    ) THEN
        RETURN true;
    END IF;
    RETURN coalesce((vtq._recently_archived(queue, setting, at - interval '1 min')).done_ct > 0, false) AND NOT EXISTS (
        SELECT FROM vtq._figure AS f WHERE f.queue = _has_unnamed_consumer.queue AND f.minutes = 1 AND f.began_at > at - interval '2 min'
    );
END;
$$;

-- vtq._recent_failures: compares a queue's latest failed attempts with its successes in the same period.
--   queue, setting   the queue name and its catalogue row
--   from_at          the start of the period. If over 200 attempts have failed since then, it starts at the 200th latest
--   returns  failed_ct: failed attempts of messages that are dead-lettered, or still queued without having recovered · done_ct:
--            successes, and vtq._recent_progress if the queue would otherwise be failing · since: when the failures began · last_error: the class and text of the latest one
--   index    _<queue>_attempts_age, primary keys
-- SQL workers report no statistics, so successes come from the archive. Without a readable archive, they are estimated
-- from the ids: a message that was sent along with the failed ones and no longer exists has succeeded.
CREATE OR REPLACE FUNCTION vtq._recent_failures(
    queue text,
    setting vtq._queue,
    from_at timestamptz,
    OUT failed_ct bigint,
    OUT done_ct bigint,
    OUT since timestamptz,
    OUT last_error text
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
    max_rows CONSTANT integer := 200;
    ids CONSTANT text := format('vtq.%I', '_' || queue || '_seq');
    latest record;
    archived record;
    last_id bigint;
BEGIN
    EXECUTE format($sql$
        SELECT count(*) AS ct, count(*) FILTER (WHERE f.is_unresolved) AS unresolved_ct, min(f.ended_at) AS first_at,
            coalesce(min(f.msg_id) FILTER (WHERE f.attempt = 1), min(f.msg_id)) AS first_id, max(f.msg_id) AS last_id,
            (array_agg(vtq._error_line(f.error_class, f.error_message, f.error_code, f.outcome) ORDER BY f.ended_at DESC))[1] AS error
        FROM (
            SELECT a.*, coalesce(
                (
                    SELECT NOT vtq._has_recovered(m, %1$L, $3) AND NOT vtq._has_advanced(%1$L, m.msg_id, vtq._step_run(m), a.ended_at)
                    FROM vtq.%1$I AS m WHERE m.msg_id = a.msg_id
                ),
                (SELECT true FROM vtq.%2$I AS d WHERE d.msg_id = a.msg_id)
            ) AS is_unresolved
            FROM (SELECT r.* FROM vtq.%3$I AS r WHERE r.ended_at >= $1 ORDER BY r.ended_at DESC LIMIT 5000) AS a
            WHERE vtq._is_failed_attempt(a.outcome) OR vtq._is_failed_try(a.outcome, coalesce(a.error_class, a.error_message))
            LIMIT $2
        ) AS f
    $sql$, queue, queue || '_dlq', queue || '_attempts') INTO latest USING from_at, max_rows, clock_timestamp();
    SELECT latest.unresolved_ct, 0, latest.first_at, latest.error INTO failed_ct, done_ct, since, last_error;
    IF failed_ct = 0 THEN
        RETURN;
    END IF;
    archived := vtq._recently_archived(queue, setting, CASE WHEN latest.ct = max_rows THEN latest.first_at ELSE from_at END);
    done_ct := archived.done_ct;
    IF done_ct IS NULL THEN
        IF has_sequence_privilege(ids, 'SELECT') THEN
            last_id := pg_sequence_last_value(ids::regclass);
        END IF;
        EXECUTE format($sql$
            SELECT $2 - $1 + 1
                - (SELECT count(*) FROM vtq.%I AS m WHERE m.msg_id BETWEEN $1 AND $2)
                - (SELECT count(*) FROM vtq.%I AS d WHERE d.msg_id BETWEEN $1 AND $2)
        $sql$, queue, queue || '_dlq') INTO done_ct
        USING greatest(latest.first_id, latest.last_id - 1000), latest.last_id + least(greatest(last_id - latest.last_id, 0), 1000);
        -- The ids do not show when a message succeeded. If workers have reported failures, their ratio limits the estimate.
        SELECT least(_recent_failures.done_ct, _recent_failures.failed_ct * sum(f.done_ct) / nullif(sum(f.failed_ct + f.dead_ct), 0))
        INTO done_ct
        FROM vtq._figure AS f
        WHERE f.queue = _recent_failures.queue AND f.minutes = 1 AND f.began_at > from_at - interval '1 min';
    END IF;
    IF vtq._is_failing(failed_ct, done_ct) THEN
        done_ct := done_ct + (
            SELECT count(*) FROM vtq._recent_progress(queue, CASE WHEN latest.ct = max_rows THEN latest.first_at ELSE from_at END)
        );
    END IF;
    IF done_ct > 0 THEN
        RETURN;
    END IF;
    -- Nothing succeeds. Step back through earlier failures until the last success or a gap of 5 minutes, for up to a day.
    EXECUTE format($sql$
        WITH RECURSIVE stepped (at) AS (
            SELECT $1
            UNION ALL
            SELECT e.ended_at
            FROM stepped AS s
            CROSS JOIN LATERAL (
                SELECT a.ended_at FROM vtq.%I AS a
                WHERE a.ended_at > greatest(s.at - interval '5 min', $2) AND a.ended_at < s.at
                ORDER BY a.ended_at
                LIMIT 1
            ) AS e
        )
        SELECT min(s.at) FROM (SELECT * FROM stepped LIMIT 300) AS s
    $sql$, queue || '_attempts') INTO since
    USING since, coalesce(archived.last_done_at, (SELECT m.last_done_at FROM vtq._last_minute(queue) AS m));
END;
$$;

-- vtq._recent_suspensions: the queued jobs whose last outcome is a suspension, which counts like a success.
--   from_at  the start of the period
--   returns  one row per job: its kind, and when it was suspended
--   index    _<queue>_attempts_age, _step_pk, primary key
-- A job counts once, and only until it fails, so its sleeps cannot outweigh its failures. Waiting to try a failed step
-- again does not count. It examines the latest 5000 deliveries.
CREATE OR REPLACE FUNCTION vtq._recent_suspensions(queue text, from_at timestamptz)
RETURNS TABLE (kind text, ended_at timestamptz)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN;
    END IF;
    RETURN QUERY EXECUTE format($sql$
        SELECT j.kind, a.ended_at
        FROM (SELECT r.* FROM vtq.%2$I AS r WHERE r.ended_at >= $1 ORDER BY r.ended_at DESC LIMIT 5000) AS a
        CROSS JOIN LATERAL (
            SELECT m.headers ->> 'vtq_kind' AS kind FROM vtq.%1$I AS m
            WHERE m.msg_id = a.msg_id AND m.read_ct - vtq._is_leased(m)::integer = a.read_ct AND (
                SELECT bool_or(s.parked_ct = a.read_ct) FROM %3$s AS s
                WHERE s.queue = %1$L AND s.msg_id = m.msg_id AND s.run = vtq._step_run(m)
            )
            OFFSET 0
        ) AS j
        WHERE a.outcome = 'deferred' AND NOT vtq._is_failed_try(a.outcome, coalesce(a.error_class, a.error_message))
    $sql$, queue, queue || '_attempts', vtq._visible_steps_sql()) USING from_at;
END;
$$;

-- vtq._recently_archived: counts the messages of a queue that succeeded recently, including the ones that PGMQ's clients archived.
--   queue, setting   the queue name and its catalogue row
--   from_at          the start of the period, at most a day ago
--   returns  done_ct: a lower bound · last_done_at. Both are null if the queue has no archive that the caller may read
-- The archive is only appended to, so the last 100 pages of a partition contain its newest rows. They are read through
-- the parent table, because roles have no privileges on the partitions.
CREATE OR REPLACE FUNCTION vtq._recently_archived(
    queue text,
    setting vtq._queue,
    from_at timestamptz,
    OUT done_ct bigint,
    OUT last_done_at timestamptz
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_indexscan = off
SET enable_bitmapscan = off
SET jit = off
SET timezone = 'GMT'
AS $$
DECLARE
    archive regclass := to_regclass(format('vtq.%I', queue || '_archive'));
    day timestamptz;
    pages bigint;
BEGIN
    SELECT p.done_ct, p.last_done_at INTO done_ct, last_done_at FROM vtq._pgmq_archived(queue, from_at) AS p WHERE p.done_ct > 0;
    IF setting.on_ack <> 'archive' OR has_table_privilege(archive, 'SELECT') IS NOT TRUE THEN
        RETURN;
    END IF;
    done_ct := coalesce(done_ct, 0);
    FOR day IN SELECT generate_series(date_trunc('day', from_at), clock_timestamp(), '1 day') LOOP
        pages := pg_relation_size(vtq._partition_for(queue, day::date)) / current_setting('block_size')::integer;
        CONTINUE WHEN coalesce(pages, 0) = 0;
        EXECUTE format($sql$
            SELECT $3 + count(*) FILTER (WHERE a.archived_at >= $2), greatest($4, max(a.archived_at))
            FROM %s AS a
            WHERE a.archived_at >= $1 AND a.archived_at < $5 AND a.ctid >= %L AND a.superseded_by IS NULL
        $sql$, archive, format('(%s,0)', greatest(pages - 100, 0)))
        INTO done_ct, last_done_at USING day, from_at, done_ct, last_done_at, day + interval '1 day';
    END LOOP;
END;
$$;
