-- Listing schedules.

-- vtq.schedule_list_v2: the schedules, in order of name.
--   returns  each definition and its progress. state: active · paused · failing: see error · new: no worker has picked
--            it up yet · ended: it has no further runs · held: its application no longer declares it
--            next_at: null if it is new, ended or held
--            overlap_ct: the runs that its unique key has skipped · last_overlap_at: the scheduled time of the last one
--            message, headers: null for a role with only the grant `read` or `operate`
--   index    none: it returns the entire table
CREATE OR REPLACE FUNCTION vtq.schedule_list_v2()
RETURNS TABLE (
    name text,
    state text,
    cron text,
    timezone text,
    queue text,
    next_at timestamptz,
    last_tick_at timestamptz,
    last_sent_at timestamptz,
    last_msg_id bigint,
    sent_ct bigint,
    skipped_ct bigint,
    missed text,
    missed_cap integer,
    grace interval,
    paused_until timestamptz,
    pause_reason text,
    error text,
    error_at timestamptz,
    message jsonb,
    headers jsonb,
    delay interval,
    priority integer,
    max_attempts integer,
    policy jsonb,
    expires_in interval,
    unique_key text,
    group_key text,
    exclusive_key text,
    overlap_ct bigint,
    last_overlap_at timestamptz
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    SELECT s.name,
        CASE
            WHEN s.held_since IS NOT NULL THEN 'held'
            WHEN s.paused_until > at THEN 'paused'
            WHEN s.error IS NOT NULL THEN 'failing'
            WHEN s.next_at = '-infinity' THEN 'new'
            WHEN s.next_at = 'infinity' THEN 'ended'
            ELSE 'active'
        END,
        s.cron, s.timezone, s.queue, CASE WHEN isfinite(s.next_at) AND s.held_since IS NULL THEN s.next_at END,
        s.last_tick_at, s.last_sent_at, s.last_msg_id, s.sent_ct, s.skipped_ct, s.missed, s.missed_cap, s.grace,
        CASE WHEN s.paused_until > at THEN s.paused_until END,
        CASE WHEN s.paused_until > at THEN s.pause_reason END,
        s.error, s.error_at,
        s.message, s.headers, s.delay, s.priority, s.max_attempts, s.policy, s.expires_in,
        s.unique_key, s.group_key, s.exclusive_key, s.overlap_ct, s.last_overlap_at
    FROM (SELECT (v.schedule).* FROM vtq._visible_schedules(NULL) AS v) AS s
    ORDER BY s.name COLLATE "C";
END;
$$;

COMMENT ON FUNCTION vtq.schedule_list_v2() IS 'Like vtq.schedule_list, with each schedule''s keys and the runs that its unique key has skipped.';

-- vtq.schedule_list: vtq.schedule_list_v2 without the columns about keys.
CREATE OR REPLACE FUNCTION vtq.schedule_list()
RETURNS TABLE (
    name text,
    state text,
    cron text,
    timezone text,
    queue text,
    next_at timestamptz,
    last_tick_at timestamptz,
    last_sent_at timestamptz,
    last_msg_id bigint,
    sent_ct bigint,
    skipped_ct bigint,
    missed text,
    missed_cap integer,
    grace interval,
    paused_until timestamptz,
    pause_reason text,
    error text,
    error_at timestamptz,
    message jsonb,
    headers jsonb,
    delay interval,
    priority integer,
    max_attempts integer,
    policy jsonb,
    expires_in interval
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY
    SELECT s.name, s.state, s.cron, s.timezone, s.queue, s.next_at, s.last_tick_at, s.last_sent_at, s.last_msg_id, s.sent_ct,
        s.skipped_ct, s.missed, s.missed_cap, s.grace, s.paused_until, s.pause_reason, s.error, s.error_at, s.message, s.headers,
        s.delay, s.priority, s.max_attempts, s.policy, s.expires_in
    FROM vtq.schedule_list_v2() AS s;
END;
$$;

COMMENT ON FUNCTION vtq.schedule_list() IS 'Lists schedules with their definition, next run, counts of sent and skipped runs, and current error.';

-- vtq._visible_schedules: the schedules, with the values that the current role may see.
--   queue    the queue whose schedules doctor checks; null: all schedules, without skipped_cts
--   returns  schedule · skipped_cts: for each msg_id, the runs that its unique key has skipped since the last sent one
--   raises   as vtq._schedules_as_owner
CREATE OR REPLACE FUNCTION vtq._visible_schedules(queue text)
RETURNS TABLE (schedule vtq._schedule, skipped_cts jsonb)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF has_table_privilege('vtq._schedule', 'SELECT') AND (queue IS NULL OR has_table_privilege('vtq._tick', 'SELECT')) THEN
        RETURN QUERY SELECT s.* FROM vtq._stored_schedules(queue) AS s;
    ELSE
        RETURN QUERY SELECT s.* FROM vtq._schedules_as_owner(queue) AS s;
    END IF;
END;
$$;

-- vtq._stored_schedules: vtq._visible_schedules for a role that may read the tables.
--   index    _tick_pk
CREATE OR REPLACE FUNCTION vtq._stored_schedules(queue text)
RETURNS TABLE (schedule vtq._schedule, skipped_cts jsonb)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF queue IS NULL THEN
        RETURN QUERY SELECT s, NULL::jsonb FROM vtq._schedule AS s;
        RETURN;
    END IF;
    RETURN QUERY
    SELECT s, (
        SELECT jsonb_object_agg(k.msg_id, k.ct)
        FROM (
            SELECT t.msg_id, count(*) AS ct FROM vtq._tick AS t
            WHERE t.name = s.name AND t.tick_at > coalesce(s.last_tick_at, '-infinity') AND t.reason IN ('sent', 'overlap')
                AND s.last_overlap_at > coalesce(s.last_tick_at, '-infinity')
            GROUP BY t.msg_id
        ) AS k
    )
    FROM vtq._schedule AS s
    WHERE s.queue = _stored_schedules.queue;
END;
$$;

-- vtq._schedules_as_owner: vtq._visible_schedules for a role with the grant `read` or `operate`.
--   returns  no payloads or headers. Keys and the reason of a pause only if the role may read the schedule's queue
--   raises   42501 for any other role, and if a table has row-level security or another owner
-- It must work while another role may create functions in the schema, because that stops schedules. So its calls have the
-- exact types of their arguments, and no other function can be a better match.
CREATE OR REPLACE FUNCTION vtq._schedules_as_owner(queue text)
RETURNS TABLE (schedule vtq._schedule, skipped_cts jsonb)
LANGUAGE plpgsql
STABLE
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT name := vtq._caller();
    stored record;
BEGIN
    PERFORM vtq._check_inspector(caller, '{vtq._schedule,vtq._tick}'::regclass[]);
    FOR stored IN SELECT s.* FROM vtq._stored_schedules(queue) AS s LOOP
        schedule := stored.schedule;
        skipped_cts := stored.skipped_cts;
        schedule.message := NULL;
        schedule.headers := NULL;
        schedule.backlog := NULL;
        IF has_table_privilege(caller, to_regclass(format('vtq.%I', schedule.queue)), 'SELECT') IS NOT TRUE THEN
            schedule.unique_key := NULL;
            schedule.group_key := NULL;
            schedule.exclusive_key := NULL;
            schedule.pause_reason := NULL;
        END IF;
        RETURN NEXT;
    END LOOP;
END;
$$;
