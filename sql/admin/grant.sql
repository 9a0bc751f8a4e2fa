-- Granting and checking privileges.

-- vtq.grant: grants a role the minimum privileges on a queue for one purpose.
--   queue    queue name, or a pattern in which each * stands for any characters. It also covers later queues
--   role     name of a role that exists
--   purpose  send · send_unique: also with a unique_key, a group_key or an exclusive_key · work: read messages, record
--            outcomes, maintain the queue and run its schedules · fire: only send scheduled messages · plan: add and
--            remove the queue's schedules and subscriptions · operate: send, pause, cancel, redrive, purge · read: inspect ·
--            batch: create batches, and send and count their members and follow-ups in this queue ·
--            serve: verify tokens, compare idempotent requests, and write and search the audit log, for all queues ·
--            signal: send signals to the queue's messages
--   dry_run  only return the statements
--   returns  the statements that were missing, in execution order; none if the role already has all the privileges
--   raises   VT001, 22023; 42501 when the caller may not grant it
CREATE OR REPLACE FUNCTION vtq.grant(queue text, role text, purpose text, dry_run boolean DEFAULT false)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    statements text[];
    queues text[];
BEGIN
    IF strpos(queue, '*') > 0 THEN
        statements := ARRAY(SELECT vtq._grant_patterns(ARRAY[queue], role, purpose, dry_run));
    END IF;
    -- This comes second, so that it includes a queue whose creation the pattern has waited for.
    queues := vtq._matching_queues(ARRAY[queue]);
    IF queues <> '{}' AND (queue = '*' AND purpose = 'plan') IS NOT TRUE THEN
        statements := statements || ARRAY(SELECT vtq._grant(queues, role, purpose, dry_run));
    END IF;
    -- A dry run repeats the statements that all queues share.
    RETURN QUERY SELECT s.sql FROM unnest(statements) WITH ORDINALITY AS s (sql, place) GROUP BY s.sql ORDER BY min(s.place);
END;
$$;

COMMENT ON FUNCTION vtq.grant(text, text, text, boolean)
    IS 'Grants a role the privileges on a queue, or on all present and future queues that match a pattern, for one purpose: `send`, `send-unique`, `work`, `fire`, `plan`, `operate`, `read`, `batch`, `serve` or `signal`. Returns the statements that were missing.';

-- vtq._grant: vtq.grant for several queues.
--   queues   names of queues. The purpose serve needs none, and plan covers all queues if there is none
--   role, purpose, dry_run, returns, raises   as in vtq.grant
CREATE OR REPLACE FUNCTION vtq._grant(queues text[], role text, purpose text, dry_run boolean)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._select_queues(queues);
    purpose := vtq._check_purpose(purpose);
    PERFORM vtq._check_grantee(role);
    IF cardinality(queues) = 0 AND purpose IN ('plan', 'serve') THEN
        RETURN QUERY SELECT g FROM vtq._grant_privileges('{_nobody}', role, purpose, dry_run) AS g;
    ELSIF purpose <> 'plan' THEN
        RETURN QUERY SELECT g FROM vtq._grant_privileges(queues, role, purpose, dry_run) AS g;
    ELSE
        RETURN QUERY SELECT g FROM vtq._grant_privileges('{_nobody}', role, 'plan_queue', dry_run) AS g;
        IF NOT has_table_privilege(role, 'vtq._schedule', 'INSERT') THEN
            PERFORM vtq._lock_schema() WHERE NOT dry_run;
            RETURN QUERY SELECT g FROM vtq._store_grants(role, purpose, queues, NULL, dry_run) AS g;
        END IF;
    END IF;
END;
$$;

-- vtq._grant_patterns: grants a purpose on the later queues that match these patterns. The caller grants it on the existing ones.
--   role, purpose, dry_run, returns, raises   as in vtq.grant
--   writes   vtq._role_grant
CREATE OR REPLACE FUNCTION vtq._grant_patterns(patterns text[], role text, purpose text, dry_run boolean)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    patterns := vtq._queue_patterns(patterns);
    purpose := vtq._check_purpose(purpose);
    PERFORM vtq._check_grantee(role);
    IF purpose = 'serve' OR purpose = 'plan' AND '*' = ANY (patterns) THEN
        RETURN QUERY SELECT g FROM vtq._grant('{}', role, purpose, dry_run) AS g;
        RETURN;
    END IF;
    IF NOT dry_run THEN
        PERFORM vtq._lock_schema();
        -- vtq.create_queue shares this lock. A new queue either gets this grant, or is visible to the caller.
        PERFORM pg_advisory_xact_lock(hashtextextended('vtq.defaults', 0));
    END IF;
    RETURN QUERY
    SELECT g FROM vtq._grant_privileges('{_nobody}', role, CASE purpose WHEN 'plan' THEN 'plan_queue' ELSE purpose END, dry_run) AS g;
    RETURN QUERY SELECT g FROM vtq._store_grants(role, purpose, patterns, NULL, dry_run) AS g;
END;
$$;

-- vtq._check_purpose: rejects an unknown purpose of vtq.grant.
--   returns  its name with an underscore. The command line spells it with a hyphen
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_purpose(purpose text)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
DECLARE
    purposes CONSTANT text[] := '{send,send_unique,work,fire,plan,operate,read,batch,serve,signal}';
BEGIN
    purpose := CASE purpose WHEN 'send-unique' THEN 'send_unique' ELSE purpose END;
    IF purpose = 'publish' THEN
        RAISE EXCEPTION 'purpose publish applies to topics, and not to queues: call vtq.grant_topic' USING ERRCODE = '22023';
    ELSIF purpose IS NULL OR purpose <> ALL (purposes) THEN
        RAISE EXCEPTION 'purpose % is not known: it must be one of %', coalesce(quote_ident(purpose), 'null'),
            array_to_string(purposes, ', ') USING ERRCODE = '22023';
    END IF;
    RETURN purpose;
END;
$$;

-- vtq._check_grantee: rejects a role that does not exist.
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_grantee(role text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles AS r WHERE r.rolname = role) THEN
        RAISE EXCEPTION 'role "%" does not exist: create it with CREATE ROLE % LOGIN', role, quote_ident(role)
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._grant_privileges: runs the statements of vtq._grants that a role lacks.
--   queues   names of queues, checked. The name _nobody has no tables, and selects only the shared ones
--   role, purpose   as in vtq._grants
--   dry_run, returns, raises   as in vtq.grant
-- The privileges that all queues share are checked only once, under the name null. That check reads the privileges on
-- every function, including all per-queue functions.
CREATE OR REPLACE FUNCTION vtq._grant_privileges(queues text[], role text, purpose text, dry_run boolean)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
-- A role that has a privilege but may not grant it gets a WARNING instead of an error. So the privileges are checked
-- again afterwards.
SET client_min_messages = error
AS $$
DECLARE
    name text;
    missing text;
    is_changed boolean;
BEGIN
    FOREACH name IN ARRAY NULL::text || queues LOOP
        is_changed := false;
        CONTINUE WHEN vtq._missing_grants(name, role, purpose) IS NULL;
        PERFORM vtq._lock_schema() WHERE NOT dry_run;
        FOR missing IN SELECT g.statement FROM vtq._grants(name, role, purpose) AS g WHERE NOT g.is_there LOOP
            IF NOT dry_run THEN
                is_changed := true;
                BEGIN
                    EXECUTE missing;
                EXCEPTION WHEN insufficient_privilege THEN
                    EXIT;
                END;
            END IF;
            RETURN NEXT missing;
        END LOOP;
        IF is_changed THEN
            PERFORM vtq._notify_queue_change();
            PERFORM pg_notify('vtq__schedule', '') WHERE purpose IN ('work', 'fire');
            SELECT g.statement INTO missing FROM vtq._grants(name, role, purpose) AS g WHERE NOT g.is_there LIMIT 1;
            IF FOUND THEN
                RAISE EXCEPTION 'role "%" is not permitted to run: %', current_user, missing
                    USING ERRCODE = '42501', HINT = 'Run it as the owner of the queue and of schema vtq.';
            END IF;
        END IF;
    END LOOP;
END;
$$;

-- vtq._lock_schema: waits for the other transactions that change privileges or functions, and then excludes them.
-- PostgreSQL takes no lock for a GRANT, so two of them on one object fail with "tuple concurrently updated". Each step
-- of `vtq migrate` takes this lock too. Its key is "vtq_migr" in ASCII.
CREATE OR REPLACE FUNCTION vtq._lock_schema()
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    SELECT pg_advisory_xact_lock(x'7674715f6d696772'::bigint);
    -- Unlike an advisory lock, a lock on an object makes the session refresh its cached privileges.
    SELECT pg_get_object_address('schema', '{vtq}', '{}');
$$;

-- vtq._share_schema_lock: excludes the callers of vtq._lock_schema while this transaction drops a queue's objects.
CREATE OR REPLACE FUNCTION vtq._share_schema_lock()
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    SELECT pg_advisory_xact_lock_shared(x'7674715f6d696772'::bigint)
$$;

-- vtq._grants: the privileges that a role needs on a queue for one purpose. vtq.grant and vtq.doctor share this list.
--   queue    queue name, checked; null for the privileges that all queues share
--   role     name of a role that exists
--   purpose  as in vtq._shared_tables
--   returns  a GRANT for each object, broadest first · is_there: whether the role already has the privilege, from any
--            source · is_for_later: it only affects functions of later versions
-- Missing objects are skipped.
CREATE OR REPLACE FUNCTION vtq._grants(queue text, role text, purpose text)
RETURNS TABLE (statement text, is_there boolean, is_for_later boolean)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    owner_name name := (SELECT pg_get_userbyid(s.nspowner) FROM pg_catalog.pg_namespace AS s WHERE s.nspname = 'vtq');
BEGIN
    IF queue IS NULL THEN
        RETURN QUERY
        SELECT format('GRANT USAGE ON SCHEMA vtq TO %I;', role), has_schema_privilege(role, 'vtq', 'USAGE'), false;
        RETURN QUERY
        SELECT format('GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA vtq TO %I;', role), NOT EXISTS (
            SELECT FROM pg_catalog.pg_proc AS p
            WHERE p.pronamespace = 'vtq'::regnamespace AND NOT has_function_privilege(role, p.oid, 'EXECUTE')
        ), false;
        RETURN QUERY
        SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %I IN SCHEMA vtq GRANT EXECUTE ON FUNCTIONS TO %I;', owner_name, role),
            pg_has_role(role, owner_name, 'USAGE') OR EXISTS (
                SELECT FROM pg_catalog.pg_default_acl AS d CROSS JOIN LATERAL aclexplode(d.defaclacl) AS a
                WHERE d.defaclnamespace = 'vtq'::regnamespace AND d.defaclobjtype = 'f'
                    AND d.defaclrole = quote_ident(owner_name)::regrole AND a.grantee = quote_ident(role)::regrole
            ), true;
        RETURN;
    END IF;
    RETURN QUERY
    SELECT format(
            'GRANT %s ON %s%s TO %I;', array_to_string(g.rights, ', '),
            CASE c.relkind WHEN 'S' THEN 'SEQUENCE ' ELSE '' END, c.oid::regclass, role
        ), vtq._has_rights(role, c.oid, c.relkind = 'S', g.rights), false
    FROM (
        SELECT s.purposes, s.relation, s.rights FROM vtq._shared_grants() AS s
        UNION ALL
        VALUES
            -- A sender may not read other senders' messages, and may only write the columns that a send sets.
            ('{send,fire}'::text[], queue, ARRAY[
                'INSERT (enqueued_at, ready_at, vt, priority, max_attempts, policy, expires_at, headers, message)',
                'SELECT (msg_id)'
            ]),
            -- A send with a key looks up which message has it. With on_conflict replace or unique_until started it also
            -- changes that one.
            ('{send_unique}', queue, '{SELECT,INSERT,UPDATE,DELETE}'),
            ('{send_unique}', queue || '_archive', '{SELECT,INSERT}'),
            ('{send_unique}', queue || '_attempts', '{SELECT,UPDATE}'),
            ('{work}', queue, '{SELECT,UPDATE,DELETE}'),
            ('{work}', queue || '_attempts', '{SELECT,INSERT,UPDATE}'),
            -- An ack removes a dead letter if its attempt was still running and has succeeded.
            ('{work}', queue || '_dlq', '{SELECT,INSERT,UPDATE,DELETE}'),
            ('{work}', queue || '_archive', '{INSERT}'),
            ('{work}', '_' || queue || '_front', '{USAGE,UPDATE}'),
            -- This privilege exposes no message, and no other purpose has it. vtq._signal_as_owner accepts the roles that do.
            ('{signal}', '_' || queue || '_seq', '{USAGE}'),
            ('{operate}', queue, '{SELECT,INSERT,UPDATE,DELETE}'),
            ('{operate}', queue || '_dlq', '{SELECT,INSERT,UPDATE,DELETE}'),
            ('{operate}', queue || '_attempts', '{SELECT,INSERT,UPDATE,DELETE}'),
            ('{operate}', '_' || queue || '_removed', '{SELECT,INSERT,UPDATE,DELETE}'),
            ('{operate,read}', queue || '_archive', '{SELECT}'),
            ('{operate,read}', '_' || queue || '_seq', '{SELECT}'),
            ('{batch}', queue, '{SELECT,INSERT}'),
            ('{batch}', queue || '_dlq', '{SELECT}'),
            ('{read}', queue, '{SELECT}'),
            ('{read}', queue || '_dlq', '{SELECT}'),
            ('{read}', queue || '_attempts', '{SELECT}')
    ) AS g (purposes, relation, rights)
    JOIN pg_catalog.pg_class AS c ON c.oid = to_regclass(format('vtq.%I', g.relation))
    WHERE g.purposes IS NULL OR purpose = ANY (g.purposes);
END;
$$;

-- vtq._missing_grants: the grants that a role lacks on a queue for one purpose.
--   queue    queue name, checked
--   role     name of a role that exists
--   purpose  as in vtq.grant
--   returns  the concatenated statements; null if none is missing
-- The generic plan is forced because planning vtq._grants for each queue would cost three times as much as running it.
CREATE OR REPLACE FUNCTION vtq._missing_grants(queue text, role text, purpose text)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
AS $$
    SELECT string_agg(g.statement, ' ') FROM vtq._grants($1, $2, $3) AS g WHERE NOT g.is_there
$$;

-- vtq._check_worker: rejects a role that lacks the worker privileges on a queue.
--   queue    queue name
--   role     name of a role that exists; in a function that runs as its owner, vtq._caller()
--   raises   VT001, 22023; 42501 with the grants that the role lacks
CREATE OR REPLACE FUNCTION vtq._check_worker(queue text, role text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    missing text;
BEGIN
    PERFORM vtq._setting(queue);
    missing := vtq._missing_grants(queue, role, 'work'::text);
    IF missing IS NOT NULL THEN
        RAISE EXCEPTION 'role "%" lacks worker privileges on queue "%": %', role, queue, missing
            USING ERRCODE = '42501', HINT = format('Grant them: SELECT vtq.grant(%L, %L, ''work'');', queue, role);
    END IF;
END;
$$;

-- vtq._check_inspector: raises an error unless the owner may read shared tables on behalf of a role.
--   role     vtq._caller()
--   raises   42501 if the role has neither the grant `read` nor `operate`, or a table has row-level security or another owner
-- Both of these grants include the names of the schedules, as do `plan` and `fire`.
CREATE OR REPLACE FUNCTION vtq._check_inspector(role name, tables regclass[])
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    obstacle text;
BEGIN
    IF NOT has_column_privilege(role, 'vtq._schedule', 'name', 'SELECT') THEN
        RAISE EXCEPTION 'permission denied: role "%" has the grant read on no queue', role
            USING ERRCODE = '42501', HINT = format('Grant it: SELECT vtq.grant(''QUEUE'', %L, ''read'');', role);
    END IF;
    SELECT format('table %s has %s', c.oid::regclass, CASE WHEN c.relrowsecurity THEN 'row-level security' ELSE 'another owner' END)
    INTO obstacle
    FROM pg_catalog.pg_class AS c
    WHERE c.oid = ANY (tables) AND (c.relrowsecurity OR pg_get_userbyid(c.relowner) <> current_user)
    LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'permission denied: %, so role "%" needs its own privilege to read it', obstacle, role USING ERRCODE = '42501';
    END IF;
END;
$$;
