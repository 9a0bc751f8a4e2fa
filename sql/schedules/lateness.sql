-- Why a run is late: it has waited for other schedules, for a worker, or for the end of a pause.

-- vtq._silences: the periods of over a second in which no schedule sent or skipped a run, during the last hour.
--   queues   as in vtq._due_in
--   at       the current time
--   returns  began: null for the first · ended
--   index    _tick_pk
-- Only the latest run of each schedule counts, so a period can be too long, but never too short.
CREATE OR REPLACE FUNCTION vtq._silences(queues text[], at timestamptz)
RETURNS TABLE (began timestamptz, ended timestamptz)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = on
SET jit = off
AS $$
BEGIN
    IF NOT has_table_privilege('vtq._tick', 'SELECT') THEN
        RETURN QUERY SELECT NULL::timestamptz, at;
        RETURN;
    END IF;
    RETURN QUERY
    WITH handled AS MATERIALIZED (
        SELECT greatest(s.last_sent_at, CASE WHEN s.skipped_ct + s.overlap_ct > 0 AND s.due_at > at THEN (
            SELECT t.sent_at FROM vtq._tick AS t WHERE t.name = s.name ORDER BY t.tick_at DESC LIMIT 1
        ) END) AS handled_at
        FROM vtq._schedule AS s
        WHERE queues IS NULL OR s.queue = ANY (queues)
        UNION ALL
        SELECT at
    )
    SELECT g.previous_at, g.handled_at
    FROM (
        SELECT lag(h.handled_at) OVER (ORDER BY h.handled_at) AS previous_at, h.handled_at
        FROM handled AS h
        WHERE h.handled_at BETWEEN at - interval '1 hour' AND at
    ) AS g
    WHERE g.previous_at IS NULL OR g.handled_at - g.previous_at > interval '1 s';
END;
$$;

-- vtq._unhandled_pause_end: the end of a pause whose runs must all be skipped, and have not been yet; otherwise null.
-- The clock of the schedule stops there once, so that later runs are recorded as missed, and not as paused.
-- A run that is due exactly at paused_until is not part of the pause, so the clock stops just before it.
CREATE OR REPLACE FUNCTION vtq._unhandled_pause_end(schedule vtq._schedule, at timestamptz)
RETURNS timestamptz
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT p.ended_at
    FROM (
        SELECT greatest(schedule.paused_until - interval '1 microsecond', schedule.resumed_at + interval '1 microsecond')
    ) AS p (ended_at)
    WHERE schedule.missed <> 'all' AND schedule.backlog = '[]' AND isfinite(schedule.next_at)
        AND schedule.next_at < p.ended_at
        -- The policy `once` would send the latest run at once, so it cannot wait for the grace period to end.
        AND p.ended_at <= CASE schedule.missed WHEN 'skip' THEN at - schedule.grace ELSE at END
$$;

-- vtq._locked_queues: the tables of schema vtq in which a send would wait for a lock.
CREATE OR REPLACE FUNCTION vtq._locked_queues()
RETURNS text[]
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT ARRAY(
        SELECT c.relname::text
        FROM pg_catalog.pg_locks AS l
        JOIN pg_catalog.pg_class AS c ON c.oid = l.relation AND c.relnamespace = 'vtq'::regnamespace
        WHERE l.database = (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = current_database())
            AND l.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
    )
$$;
