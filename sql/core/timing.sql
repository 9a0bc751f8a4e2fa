-- Wait time and run time. Every statistic of SQL, the CLI, /metrics and the web UI uses these definitions.
--
--   wait time   of a delivery: from vtq._due_since until its handler starts. It includes the time behind a key, a limit
--               or a pause, and excludes delays, retry delays and suspensions
--   run time    of an attempt: the time in its handler, in all its deliveries. See vtq._earlier_run_sql

-- vtq._earlier_run_sql: the run time of the earlier deliveries of an attempt, which were suspended or deferred.
--   queue    queue name
--   returns  SQL for an interval, about a row m with msg_id and read_ct; zero for a role that may not read the attempts
--   index    primary key of vtq.<queue>_attempts
-- Those deliveries count from their read to their recorded outcome. A released one may never have started.
CREATE OR REPLACE FUNCTION vtq._earlier_run_sql(queue text)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN has_table_privilege(to_regclass(format('vtq.%I', $1 || '_attempts')), 'SELECT') THEN format($sql$
        coalesce(CASE WHEN m.read_ct > 1 THEN (
            SELECT sum(e.ended_at - e.started_at) FROM vtq.%1$I AS e
            WHERE e.msg_id = m.msg_id AND e.outcome = 'deferred' AND e.read_ct < m.read_ct AND e.read_ct > coalesce((
                SELECT l.read_ct FROM vtq.%1$I AS l
                WHERE l.msg_id = m.msg_id AND l.read_ct < m.read_ct
                    AND l.outcome NOT IN ('deferred', 'released', 'never_started')
                ORDER BY l.read_ct DESC LIMIT 1
            ), 0)
        ) END, '0')
    $sql$, $1 || '_attempts') ELSE 'interval ''0''' END
$$;

-- vtq._describe_deliveries: what a worker needs to know about leased messages with a key or with earlier deliveries.
--   queue, msg_ids   the messages
--   has_earlier      whether any of them may have been suspended or deferred
--   returns  key: the lane, or else the unique key; null for a message that holds none · has_lane ·
--            key_limit: how many messages of the queue may hold the key at once ·
--            due_since: the start of its wait time · earlier_run: seconds, as in vtq._earlier_run_sql
--   index    primary keys
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq._describe_deliveries(queue text, msg_ids bigint[], has_earlier boolean)
RETURNS TABLE (msg_id bigint, key text, has_lane boolean, key_limit integer, due_since timestamptz, earlier_run float8)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    setting vtq._queue := vtq._setting(vtq._current_name(queue));
BEGIN
    RETURN QUERY EXECUTE format($sql$
        SELECT m.msg_id, coalesce(m.lane, CASE WHEN vtq._holds_key(m) THEN 'u:' || m.unique_key || coalesce(' of ' || m.unique_kind, '') END),
            m.lane IS NOT NULL, CASE WHEN NOT vtq._is_group(m.lane) THEN $2 ELSE 1 END,
            nullif(vtq._due_since(m), '-infinity'), extract(epoch FROM %s)::float8
        FROM vtq.%I AS m
        WHERE m.msg_id = ANY ($1)
    $sql$, CASE WHEN has_earlier THEN vtq._earlier_run_sql(setting.queue) ELSE 'interval ''0''' END, setting.queue)
    USING msg_ids, setting.exclusive_limit;
END;
$$;
