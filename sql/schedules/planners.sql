-- The grant plan on some queues. All queues share the tables of schedules and subscriptions, so the owner writes them.

-- vtq._plans_as_owner: whether the current role has the grant plan on some queues, and lacks a privilege on a shared table.
CREATE OR REPLACE FUNCTION vtq._plans_as_owner(relation text, privilege text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF has_table_privilege(relation, privilege) THEN
        RETURN false;
    END IF;
    RETURN EXISTS (SELECT FROM vtq._stored_grants(current_user) AS g WHERE g.purpose = 'plan');
END;
$$;

-- vtq._planned_queues: the queues on which a role has the grant plan, unless that grant covers all.
CREATE OR REPLACE FUNCTION vtq._planned_queues(role name)
RETURNS text[]
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT ARRAY(SELECT g.queue FROM vtq._stored_grants($1) AS g WHERE g.purpose = 'plan' AND strpos(g.queue, '*') = 0)
$$;

-- vtq._check_planner: rejects a role that lacks the grant plan on a queue.
--   raises   42501
CREATE OR REPLACE FUNCTION vtq._check_planner(role name, queue text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF (queue = ANY (vtq._planned_queues(role))) IS NOT TRUE THEN
        RAISE EXCEPTION 'permission denied: role "%" lacks the grant plan on queue "%"', role, queue
            USING ERRCODE = '42501', HINT = format('Grant it: SELECT vtq.grant(%L, %L, ''plan'');', queue, role);
    END IF;
END;
$$;

-- vtq._schedule_add_as_owner: runs vtq.schedule_add_v2 for a role with the grant plan on the queue.
--   raises   42501 also if the name belongs to a schedule of a queue without that grant; as vtq._lock_tables_as_owner
CREATE OR REPLACE FUNCTION vtq._schedule_add_as_owner(
    name text,
    cron text,
    queue text,
    message jsonb,
    timezone text,
    missed text,
    missed_cap integer,
    grace interval,
    headers jsonb,
    delay interval,
    priority integer,
    max_attempts integer,
    policy jsonb,
    expires_in interval,
    unique_key text,
    group_key text,
    exclusive_key text
)
RETURNS boolean
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT name := vtq._caller();
    previous_queue text;
    is_new boolean;
BEGIN
    PERFORM vtq._check_planner(caller, queue);
    PERFORM vtq._lock_tables_as_owner(queue, '{_schedule}'::text[]);
    -- Two processes of one team may add the same schedule together.
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.schedule.' || name, 0));
    SELECT s.queue INTO previous_queue FROM vtq._schedule AS s WHERE s.name = $1 FOR UPDATE;
    PERFORM vtq._check_planner(caller, previous_queue) WHERE previous_queue IS NOT NULL;
    is_new := vtq.schedule_add_v2(
        name, cron, queue, message, timezone, missed, missed_cap, grace, headers, delay, priority, max_attempts, policy, expires_in,
        unique_key, group_key, exclusive_key
    );
    IF previous_queue IS NULL AND NOT is_new THEN
        RAISE EXCEPTION 'another session has just added schedule "%"', name USING ERRCODE = '40001', HINT = 'Retry the transaction.';
    END IF;
    RETURN is_new;
END;
$$;

-- vtq._schedule_change_as_owner: changes a schedule for a role with the grant plan on its queue.
--   action   remove, pause, resume or run, which also needs the grant send
--   name, reason, until   as in vtq.schedule_pause
--   returns  is_changed, or for a run msg_id: the result of the action's function
--   raises   42501; as that function, and as vtq._lock_as_owner
CREATE OR REPLACE FUNCTION vtq._schedule_change_as_owner(
    action text,
    name text,
    reason text DEFAULT NULL,
    until timestamptz DEFAULT NULL,
    OUT is_changed boolean,
    OUT msg_id bigint
)
RETURNS record
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT name := vtq._caller();
    target text;
BEGIN
    PERFORM vtq._check_schedule(name);
    SELECT s.queue INTO target FROM vtq._schedule AS s WHERE s.name = $2 FOR UPDATE;
    IF NOT FOUND THEN
        PERFORM vtq._no_schedule(name) WHERE action IS DISTINCT FROM 'remove';
        is_changed := false;
        RETURN;
    END IF;
    PERFORM vtq._check_planner(caller, target);
    IF action = 'run' THEN
        IF NOT vtq._may_send_copies(caller, target, false) THEN
            RAISE EXCEPTION 'permission denied: role "%" lacks the grant send on queue "%"', caller, target
                USING ERRCODE = '42501', HINT = format('Grant it: SELECT vtq.grant(%L, %L, ''send'');', target, caller);
        END IF;
        PERFORM vtq._lock_as_owner(target), vtq._lock_subscriber_as_owner(target, true);
        msg_id := vtq.schedule_run(name);
        RETURN;
    END IF;
    PERFORM vtq._lock_tables_as_owner(target, '{_schedule,_tick}'::text[]);
    CASE action
        WHEN 'pause' THEN
            is_changed := vtq.schedule_pause(name, reason, until);
        WHEN 'resume' THEN
            is_changed := vtq.schedule_resume(name);
        WHEN 'remove' THEN
            LOCK TABLE vtq._result IN ROW EXCLUSIVE MODE;
            PERFORM vtq._check_no_foreign_code(target, '{vtq._result}'::regclass[], '{vtq._result}'::regclass[]);
            is_changed := vtq.schedule_remove(name);
    END CASE;
END;
$$;

-- vtq._subscribe_as_owner: runs vtq.subscribe or vtq.unsubscribe for a role with the grant plan on the queue.
--   is_wanted   false to unsubscribe
--   raises   42501; as those functions, and as vtq._lock_tables_as_owner
CREATE OR REPLACE FUNCTION vtq._subscribe_as_owner(
    is_wanted boolean,
    queue text,
    pattern text,
    kind text,
    priority integer DEFAULT NULL,
    max_attempts integer DEFAULT NULL,
    policy jsonb DEFAULT NULL
)
RETURNS boolean
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._check_planner(vtq._caller(), queue);
    PERFORM vtq._lock_tables_as_owner(queue, '{_subscription}'::text[]);
    IF is_wanted THEN
        RETURN vtq.subscribe(queue, pattern, kind, priority, max_attempts, policy);
    END IF;
    RETURN vtq.unsubscribe(queue, pattern, kind);
END;
$$;
