-- Holds the schedules and subscriptions that their application no longer declares. See docs/internals/schedules.md.
--
-- The absence of workers is no evidence: only a running worker of the same application starts a hold. Any declaration
-- ends it. To users, a held subscription is removed.

-- vtq._review_holds: starts and ends the holds in some queues.
--   queues    names of queues
--   starting  the result of vtq._declared_values for code that is starting or migrating. It ends the holds of what it
--             declares, and none is started. Null for a check of the running workers
--   writes   vtq._schedule, vtq._subscription, vtq._audit; NOTIFY vtq__schedule
--   raises   as vtq._holds_as_owner
-- It does nothing above READ COMMITTED, where the snapshot may hide a worker that has started.
CREATE OR REPLACE FUNCTION vtq._review_holds(queues text[], starting jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET lock_timeout = '2s'
AS $$
BEGIN
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
        OR NOT has_table_privilege('vtq._worker', 'SELECT')
    THEN
        RETURN;
    END IF;
    IF starting IS NULL AND NOT EXISTS (SELECT FROM vtq._worker AS w WHERE w.declared IS NOT NULL) THEN
        RETURN;
    END IF;
    IF vtq._may_write_holds() AND has_table_privilege('vtq._audit', 'INSERT') THEN
        PERFORM vtq._apply_holds(q, starting) FROM vtq._queues_with_declarations(queues) AS q;
    ELSE
        PERFORM vtq._holds_as_owner(queues, starting);
    END IF;
END;
$$;

-- vtq._try_review_holds: runs vtq._review_holds for the queues of an application, and turns an error into a warning.
--   declared   the result of vtq._declared_values
--   starting   as in vtq._review_holds
-- The start or the exit of a worker must not fail because of it. The next maintenance repeats the check.
CREATE OR REPLACE FUNCTION vtq._try_review_holds(declared jsonb, starting jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._review_holds(ARRAY(SELECT DISTINCT e.value ->> 'queue' FROM jsonb_each(declared) AS e), starting);
EXCEPTION WHEN OTHERS THEN
    RAISE WARNING 'cannot check which schedules and subscriptions are still declared: %', SQLERRM;
END;
$$;

-- vtq._holds_as_owner: runs vtq._apply_holds for each given queue on which the caller has the grant `work`.
--   queues, starting   as in vtq._review_holds
--   raises   as vtq._lock_tables_as_owner
CREATE OR REPLACE FUNCTION vtq._holds_as_owner(queues text[], starting jsonb)
RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT text := vtq._caller();
    queue text;
BEGIN
    PERFORM vtq._check_no_foreign_code(queues[1], '{vtq._declaration,vtq._worker}'::regclass[], '{}'::regclass[]);
    FOR queue IN SELECT q FROM vtq._queues_with_declarations(queues) AS q LOOP
        CONTINUE WHEN vtq._missing_grants(queue, caller, 'work'::text) IS NOT NULL;
        PERFORM vtq._lock_tables_as_owner(queue, '{_schedule,_subscription,_audit}'::text[]);
        PERFORM vtq._apply_holds(queue, starting);
    END LOOP;
END;
$$;

-- vtq._may_write_holds: whether the current role may change schedules, subscriptions and their declarations.
CREATE OR REPLACE FUNCTION vtq._may_write_holds()
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT bool_and(vtq._has_rights(current_user::text, relation::oid, false, '{SELECT,INSERT,UPDATE}'::text[]))
    FROM unnest('{vtq._schedule,vtq._subscription,vtq._declaration}'::regclass[]) AS relation
$$;

-- vtq._queues_with_declarations: the given queues for which a manifest has declared a schedule or a subscription.
--   returns  in order of name, in which their locks are taken
--   index    _declaration_pk
CREATE OR REPLACE FUNCTION vtq._queues_with_declarations(queues text[])
RETURNS SETOF text
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT DISTINCT d.queue FROM vtq._declaration AS d WHERE d.queue = ANY (queues) AND d.jobs IS NOT NULL ORDER BY 1
$$;

-- vtq._apply_holds: makes the changes of vtq._hold_changes, and reports them.
--   starting   as in vtq._review_holds
-- A starting worker stores its declarations, and then takes the lock. So a concurrent check either sees that worker, or
-- commits first, and the worker ends its hold.
CREATE OR REPLACE FUNCTION vtq._apply_holds(queue text, starting jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    change record;
BEGIN
    -- Maintenance can keep its locks for long, so it takes this one only if something changes.
    IF starting IS NULL AND NOT EXISTS (SELECT FROM vtq._hold_changes(queue, starting)) THEN
        RETURN;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.holds.' || queue, 0));
    FOR change IN SELECT c.* FROM vtq._hold_changes(queue, starting) AS c LOOP
        IF change.type = 'schedule' THEN
            UPDATE vtq._schedule AS s
            SET revision = DEFAULT, held_since = CASE WHEN change.is_held THEN clock_timestamp() END, error = NULL, error_at = NULL,
                due_at = CASE
                    WHEN change.is_held THEN 'infinity'
                    WHEN s.paused_until > clock_timestamp() THEN s.paused_until
                    ELSE vtq._first_run(s.next_at, s.backlog)
                END
            -- A new revision means that something has just written the schedule.
            WHERE s.name = change.name AND (s.revision = change.revision OR NOT change.is_held AND s.held_since IS NOT NULL);
        ELSE
            UPDATE vtq._subscription AS s SET held_since = CASE WHEN change.is_held THEN clock_timestamp() END
            WHERE s.queue = queue AND vtq._subscription_name(s) = change.name AND s.is_declared;
        END IF;
        IF FOUND THEN
            PERFORM vtq._report_hold(change.type, queue, change.name, change.is_held);
        END IF;
    END LOOP;
END;
$$;

-- vtq._hold_changes: the schedules and subscriptions of a queue whose hold must start or end.
--   starting   as in vtq._review_holds
--   returns  type and name, as in vtq._declaration · revision: of a schedule · is_held: the new state
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._hold_changes(queue text, starting jsonb)
RETURNS TABLE (type text, name text, revision bigint, is_held boolean)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    WITH running AS MATERIALIZED (
        SELECT v.declared, v.started_at, vtq._declared_jobs(v.declared) AS jobs FROM vtq._running_versions() AS v
    ),
    stored AS MATERIALIZED (
        SELECT d.type, d.name, d.jobs, d.migrated_at, o.revision, o.kind, o.schedule, o.held_since IS NOT NULL AS is_held,
            -- A held schedule can still send its runs later, but a subscription cannot. So an older worker never removes one.
            coalesce(d.migrated_at, CASE d.type WHEN 'subscription' THEN d.declared_at END, '-infinity') AS wanted_at,
            (starting ? object) IS TRUE OR EXISTS (SELECT FROM running AS r WHERE r.declared ? object) AS is_wanted
        FROM vtq._declaration AS d
        CROSS JOIN vtq._declared_object(d.type, d.queue, d.name) AS object
        CROSS JOIN LATERAL (
            SELECT s.revision, s.headers ->> 'vtq_kind', s.held_since, s
            FROM vtq._schedule AS s
            WHERE d.type = 'schedule' AND s.name = d.name AND s.queue = d.queue AND s.code IS NOT NULL
            UNION ALL
            SELECT NULL, s.kind, s.held_since, NULL
            FROM vtq._subscription AS s
            WHERE d.type = 'subscription' AND s.queue = d.queue AND s.pattern = split_part(d.name, ' ', 1)
                AND vtq._subscription_name(s) = d.name AND s.is_declared
        ) AS o (revision, kind, held_since, schedule)
        WHERE d.queue = $1 AND d.jobs IS NOT NULL
    )
    SELECT s.type, s.name, s.revision, NOT s.is_held
    FROM stored AS s
    WHERE CASE
        WHEN s.is_held OR s.is_wanted THEN s.is_held AND s.is_wanted
        WHEN starting IS NOT NULL THEN false
        -- The workers of a recent migration may not have started yet.
        WHEN s.migrated_at > clock_timestamp() - interval '1 hour' THEN false
        -- A sender has declared it, and no worker ever will.
        WHEN NOT vtq._has_handler(s.jobs, $1, coalesce(s.kind, '')) THEN false
        WHEN s.type = 'schedule' AND vtq._owes_run(s.schedule) THEN false
        ELSE EXISTS (
            SELECT FROM running AS r
            WHERE r.started_at > s.wanted_at AND r.jobs && s.jobs
                AND vtq._has_handler(r.jobs, $1, CASE s.type WHEN 'subscription' THEN s.kind END)
        )
    END
    ORDER BY s.type, s.name
$$;

-- vtq._report_hold: audits the start or the end of a hold. It warns about a start, and wakes the workers after an end.
--   type, queue, name   as in vtq._declaration
--   writes   vtq._audit; NOTIFY vtq__schedule
CREATE OR REPLACE FUNCTION vtq._report_hold(type text, queue text, name text, is_held boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    says CONSTANT text := format(CASE
        WHEN is_held AND type = 'schedule' THEN 'held the %s, which its application no longer declares'
        WHEN is_held THEN 'removed the %s, which its application no longer declares'
        WHEN type = 'schedule' THEN 'resumed the %s, which had been held'
        ELSE 'restored the %s, which had been removed'
    END, vtq._declared_object(type, queue, name));
BEGIN
    PERFORM vtq._audit_declaration(queue, says);
    IF is_held THEN
        -- sql/README.md defines the fields. The worker logs the warning.
        RAISE WARNING 'vtq has %', says USING SCHEMA = 'vtq', TABLE = queue, DETAIL = name,
            CONSTRAINT = CASE type WHEN 'schedule' THEN 'schedule_held' ELSE 'subscription_removed' END;
    ELSIF type = 'schedule' THEN
        PERFORM pg_notify('vtq__schedule', '');
    END IF;
END;
$$;
