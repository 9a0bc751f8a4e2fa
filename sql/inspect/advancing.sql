-- Jobs that advance through their steps. Health counts that like a success, because such a job may run for hours.

-- vtq._has_advanced: whether a job has completed a checkpoint after a time.
--   run      vtq._step_run of the job
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._has_advanced(queue text, msg_id bigint, run bigint, after timestamptz)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    IF NOT vtq._may_have_steps() OR NOT has_table_privilege('vtq._readable_step', 'SELECT') THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        SELECT FROM vtq._readable_step AS s
        WHERE s.queue = $1 AND s.msg_id = $2 AND s.run = $3 AND s.kind = 'checkpoint' AND s.state = 'done' AND s.ended_at > $4
    );
END;
$$;

-- vtq._recent_progress: the events of queued jobs that count like a success.
--   from_at  the start of the period
--   returns  the job's kind and the time, for each suspension, each failure that its job has got past, and each delivery
--            in flight that has completed a checkpoint
--   index    _<queue>_attempts_age, _<queue>_line, primary keys
-- The checkpoints before a failure do not count, so jobs that always fail at a late step are still failing.
CREATE OR REPLACE FUNCTION vtq._recent_progress(queue text, from_at timestamptz)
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
    RETURN QUERY SELECT s.kind, s.ended_at FROM vtq._recent_suspensions(queue, from_at) AS s;
    RETURN QUERY EXECUTE format($sql$
        SELECT j.kind, a.ended_at
        FROM (SELECT r.* FROM vtq.%2$I AS r WHERE r.ended_at >= $1 ORDER BY r.ended_at DESC LIMIT 1000) AS a
        CROSS JOIN LATERAL (
            SELECT m.headers ->> 'vtq_kind' AS kind FROM vtq.%1$I AS m
            WHERE m.msg_id = a.msg_id AND vtq._has_advanced(%1$L, m.msg_id, vtq._step_run(m), a.ended_at)
            OFFSET 0
        ) AS j
        WHERE vtq._is_failed_attempt(a.outcome) OR vtq._is_failed_try(a.outcome, coalesce(a.error_class, a.error_message))
        UNION ALL
        SELECT f.headers ->> 'vtq_kind', $2
        FROM unnest($3) AS p (priority)
        CROSS JOIN LATERAL (
            SELECT m.msg_id, m.headers, m.last_read_at, CASE WHEN vtq._is_in_flight(m, $2) THEN vtq._step_run(m) END AS run
            FROM vtq.%1$I AS m
            WHERE m.priority = p.priority AND m.ready_at BETWEEN vtq._low_water_at(%1$L, p.priority) AND $2
            ORDER BY m.ready_at, m.msg_id
            LIMIT 1000
        ) AS f
        WHERE f.run IS NOT NULL AND vtq._has_advanced(%1$L, f.msg_id, f.run, greatest(f.last_read_at, $1))
    $sql$, queue, queue || '_attempts') USING from_at, clock_timestamp(), (vtq._setting(queue)).priorities;
END;
$$;
