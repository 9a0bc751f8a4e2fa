-- The outcomes of the runs that sql/schedules/history.sql has recorded.

-- vtq.schedule_runs: the recent runs of a schedule, newest first.
--   name     name of the schedule
--   qty      the row limit: 1 to 10000, default 20
--   returns  due_at · outcome: pending, running, done, dead, cancelled, purged, superseded or moved for a run that was
--            sent, or unknown if its end was not recorded; missed, paused or overlap for one that was not ·
--            run_ct: the consecutive missed or paused runs, of which due_at is the first; otherwise 1 ·
--            msg_id: null if nothing was sent · error: that of its dead letter, if the role may read it
--   index    primary keys
--   raises   VT006, 22023
CREATE OR REPLACE FUNCTION vtq.schedule_runs(name text, qty integer DEFAULT 20)
RETURNS TABLE (
    due_at timestamptz,
    outcome text,
    run_ct bigint,
    is_manual boolean,
    queue text,
    msg_id bigint,
    ended_at timestamptz,
    error text
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_range('qty', qty, 1, 10000);
    IF NOT EXISTS (SELECT FROM vtq._schedule AS s WHERE s.name = schedule_runs.name) THEN
        PERFORM vtq._no_schedule(name);
    END IF;
    RETURN QUERY
    SELECT r.due_at, r.outcome, r.run_ct, r.reason = 'manual', r.queue, r.msg_id, r.ended_at, r.error
    FROM vtq._run_outcomes(schedule_runs.name, qty) AS r
    WHERE r.due_at IS NOT NULL
    ORDER BY r.due_at DESC;
END;
$$;

COMMENT ON FUNCTION vtq.schedule_runs(text, integer)
    IS 'Returns the recent runs of a schedule, newest first: when each was due, its outcome and its message.';

-- vtq.schedule_outcomes: the latest finished run and the last success of each schedule, in order of name.
--   returns  outcome, due_at, run_ct, queue, msg_id: as in vtq.schedule_runs; null if no recent run has finished ·
--            last_success_at: null if none is known
--   index    primary keys
-- Pauses and overlaps do not count. A missed run counts until a later one is sent, so a deployment that costs a frequent
-- schedule one run changes nothing here. It examines up to 20 runs of each schedule.
CREATE OR REPLACE FUNCTION vtq.schedule_outcomes()
RETURNS TABLE (
    name text,
    outcome text,
    due_at timestamptz,
    run_ct bigint,
    queue text,
    msg_id bigint,
    last_success_at timestamptz
)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
SET enable_nestloop = off
SET jit = off
AS $$
    WITH examined AS MATERIALIZED (SELECT r.* FROM vtq._run_outcomes(NULL, 20) AS r),
    summarized AS (
        SELECT e.name, max(greatest(e.last_success_at, CASE WHEN e.outcome = 'done' THEN e.ended_at END)) AS last_success_at,
            CASE
                WHEN max(e.due_at) = max(e.due_at) FILTER (WHERE e.outcome = 'missed') THEN max(e.due_at)
                ELSE max(e.due_at) FILTER (WHERE e.outcome NOT IN ('pending', 'running', 'missed'))
            END AS due_at
        FROM examined AS e
        GROUP BY e.name
    )
    SELECT s.name, e.outcome, e.due_at, e.run_ct, e.queue, e.msg_id, s.last_success_at
    FROM summarized AS s
    LEFT JOIN examined AS e ON e.name = s.name AND e.due_at = s.due_at
    ORDER BY s.name COLLATE "C"
$$;

COMMENT ON FUNCTION vtq.schedule_outcomes()
    IS 'Returns the outcome of each schedule''s latest finished run, and the time of its last success.';

-- vtq._run_outcomes: combines the records of runs with the current states of their messages.
--   only_name, qty, returns   as in vtq._stored_runs
CREATE OR REPLACE FUNCTION vtq._run_outcomes(only_name text, qty integer)
RETURNS TABLE (
    name text,
    due_at timestamptz,
    reason text,
    outcome text,
    run_ct bigint,
    queue text,
    msg_id bigint,
    ended_at timestamptz,
    error text,
    last_success_at timestamptz
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_nestloop = on
SET jit = off
AS $$
DECLARE
    may_read CONSTANT boolean := has_table_privilege('vtq._schedule', 'SELECT') AND has_table_privilege('vtq._tick', 'SELECT')
        AND has_table_privilege('vtq._result', 'SELECT');
BEGIN
    RETURN QUERY
    WITH stored AS MATERIALIZED (
        SELECT (s.run).*, s.state, s.ended_at, s.last_success_at FROM vtq._stored_runs(only_name, qty) AS s WHERE may_read
        UNION ALL
        SELECT (s.run).*, s.state, s.ended_at, s.last_success_at FROM vtq._runs_as_owner(only_name, qty) AS s WHERE NOT may_read
    ),
    located AS MATERIALIZED (
        SELECT q.queue, l.*
        FROM (
            SELECT s.queue, array_agg(DISTINCT s.msg_id) AS msg_ids FROM stored AS s
            WHERE s.msg_id IS NOT NULL AND s.state IS DISTINCT FROM 'done'
            GROUP BY s.queue
        ) AS q
        CROSS JOIN LATERAL vtq._locate_runs(q.queue, q.msg_ids) AS l
    ),
    -- A role with only the grant fire cannot track its runs. The latest finished one is enough for a summary.
    archived AS MATERIALIZED (
        SELECT q.queue, a.*
        FROM (
            SELECT u.queue, array_agg(u.msg_id) AS msg_ids
            FROM (
                SELECT s.queue, s.msg_id, row_number() OVER (PARTITION BY s.name ORDER BY s.tick_at DESC) AS place
                FROM stored AS s
                WHERE s.msg_id IS NOT NULL AND s.state IS NULL
                    AND s.queue || '/' || s.msg_id NOT IN (SELECT l.queue || '/' || l.msg_id FROM located AS l)
            ) AS u
            WHERE u.place = 1 OR only_name IS NOT NULL
            GROUP BY u.queue
        ) AS q
        CROSS JOIN LATERAL vtq._archived_runs(q.queue, q.msg_ids) AS a
    )
    SELECT s.name, s.tick_at, s.reason,
        CASE WHEN s.reason IN ('sent', 'manual') THEN coalesce(l.state, s.state, 'unknown') ELSE s.reason END,
        s.run_ct, s.queue, s.msg_id, CASE WHEN l.state IS NULL THEN s.ended_at ELSE l.ended_at END, l.error, s.last_success_at
    FROM stored AS s
    LEFT JOIN (TABLE located UNION ALL TABLE archived) AS l ON l.queue = s.queue AND l.msg_id = s.msg_id;
END;
$$;

-- vtq._locate_runs: the runs that are queued or dead letters.
--   returns  state: pending, running or dead. No rows if the queue is locked, or the role may not read it
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._locate_runs(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, state text, ended_at timestamptz, error text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '100ms'
AS $$
BEGIN
    RETURN QUERY EXECUTE format($sql$
        SELECT m.msg_id, CASE WHEN vtq._is_in_flight(m, $2) THEN 'running' ELSE 'pending' END, NULL::timestamptz, NULL::text
        FROM vtq.%I AS m
        WHERE m.msg_id = ANY ($1)
        UNION ALL
        SELECT d.msg_id, 'dead', d.dead_lettered_at,
            vtq._error_line(l.letter ->> 'error_class', l.letter ->> 'error_message', l.letter ->> 'error_code', l.letter ->> 'reason')
        FROM vtq.%I AS d
        CROSS JOIN LATERAL (SELECT d.headers -> 'vtq_dead_letter') AS l (letter)
        WHERE d.msg_id = ANY ($1)
    $sql$, queue, queue || '_dlq') USING msg_ids, clock_timestamp();
    -- Rolling back the block releases its locks. The returned rows stay.
    RAISE EXCEPTION USING ERRCODE = 'VT999';
EXCEPTION WHEN SQLSTATE 'VT999' OR insufficient_privilege OR lock_not_available OR undefined_table THEN
    RETURN;
END;
$$;

-- vtq._archived_runs: like vtq._locate_runs, for the runs that are in the archive.
--   returns  state: done or superseded
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._archived_runs(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, state text, ended_at timestamptz, error text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '100ms'
AS $$
BEGIN
    RETURN QUERY EXECUTE format($sql$
        SELECT DISTINCT ON (a.msg_id) a.msg_id, CASE WHEN a.superseded_by IS NULL THEN 'done' ELSE 'superseded' END, a.archived_at, NULL::text
        FROM vtq.%I AS a
        WHERE a.msg_id = ANY ($1)
        ORDER BY a.msg_id, a.archived_at DESC
    $sql$, queue || '_archive') USING msg_ids;
    RAISE EXCEPTION USING ERRCODE = 'VT999';
EXCEPTION WHEN SQLSTATE 'VT999' OR insufficient_privilege OR lock_not_available OR undefined_table THEN
    RETURN;
END;
$$;

-- vtq._stored_runs: the latest runs of schedules, with their recorded ends.
--   only_name  one schedule; null: all, without their pauses and overlaps, and only back to their newest success
--   qty        the row limit for each schedule
--   returns  run: only its name for a schedule without runs. Its msg_id is null unless it names the run's own message:
--            an overlap stores that of an earlier run, and a recreated queue issues its IDs again
--   index    _tick_pk, _result_pk
CREATE OR REPLACE FUNCTION vtq._stored_runs(only_name text, qty integer)
RETURNS TABLE (run vtq._tick, state text, ended_at timestamptz, last_success_at timestamptz)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
    SELECT ROW(s.name, t.tick_at, t.queue, own.msg_id, t.sent_at, t.reason, t.run_ct, t.is_tracked)::vtq._tick,
        CASE r.state WHEN 'invalid_result' THEN 'done' ELSE r.state END, r.ended_at, s.last_success_at
    FROM vtq._schedule AS s
    LEFT JOIN LATERAL (
        SELECT l.* FROM vtq._tick AS l
        WHERE l.name = s.name AND (only_name IS NOT NULL OR l.reason NOT IN ('paused', 'overlap'))
            AND l.tick_at >= coalesce((
                SELECT n.tick_at
                FROM (SELECT a.* FROM vtq._tick AS a WHERE only_name IS NULL AND a.name = s.name ORDER BY a.tick_at DESC LIMIT qty) AS n
                WHERE n.is_tracked AND (SELECT e.state FROM vtq._result AS e WHERE e.queue = n.queue AND e.msg_id = n.msg_id) = 'done'
                LIMIT 1
            ), '-infinity')
        ORDER BY l.tick_at DESC
        LIMIT qty
    ) AS t ON true
    LEFT JOIN vtq._queue AS q ON q.queue = t.queue
    CROSS JOIN LATERAL (SELECT CASE WHEN t.reason <> 'overlap' AND q.created_at <= t.sent_at THEN t.msg_id END) AS own (msg_id)
    LEFT JOIN LATERAL (
        SELECT e.state, e.ended_at FROM vtq._result AS e WHERE e.queue = t.queue AND e.msg_id = own.msg_id OFFSET 0
    ) AS r ON true
    WHERE only_name IS NULL OR s.name = only_name
$$;

-- vtq._runs_as_owner: vtq._stored_runs for a role that may list the schedules. It returns no text of an application.
--   raises   as vtq._check_inspector
-- Its calls have the exact types of their arguments, as those of vtq._schedules_as_owner.
CREATE OR REPLACE FUNCTION vtq._runs_as_owner(only_name text, qty integer)
RETURNS TABLE (run vtq._tick, state text, ended_at timestamptz, last_success_at timestamptz)
LANGUAGE plpgsql
STABLE
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._check_inspector(vtq._caller(), '{vtq._schedule,vtq._tick,vtq._result,vtq._queue}'::regclass[]);
    RETURN QUERY SELECT s.* FROM vtq._stored_runs(only_name, qty) AS s;
END;
$$;
