-- Revoking privileges.

-- vtq.revoke: revokes a role's privileges on a queue, for all purposes.
--   queue    queue name, or a pattern as in vtq.grant. A pattern also ends the grants for itself and for narrower patterns,
--            and * ends those for topics too
--   role     name of a role that exists
--   dry_run  only return the statements
--   returns  the statements, in execution order; none if the role has no grants on the queue
--   raises   VT001, 22023; 42501 when the caller may not revoke it
-- When a role loses its last queue, pattern and topic, its privileges on the schema, the functions and the catalogue are revoked too, so that
-- it can be dropped.
CREATE OR REPLACE FUNCTION vtq.revoke(queue text, role text, dry_run boolean DEFAULT false)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT r FROM vtq._revoke(ARRAY[queue], role, dry_run) AS r;
END;
$$;

COMMENT ON FUNCTION vtq.revoke(text, text, boolean)
    IS 'Revokes a role''s privileges on a queue or a queue pattern, and returns the statements. Revoking its last grant also revokes all its privileges in schema vtq.';

-- vtq._revoke: vtq.revoke for several queues.
--   queues   names and patterns of queues
--   topics   as in vtq.revoke_topic
--   role, dry_run, returns, raises   as in vtq.revoke
CREATE OR REPLACE FUNCTION vtq._revoke(queues text[], role text, dry_run boolean, topics text[] DEFAULT '{}')
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
-- A REVOKE that the caller may not run gives a WARNING instead of an error. So the privileges are checked again afterwards.
SET client_min_messages = error
AS $$
DECLARE
    patterns CONSTANT text[] := vtq._queue_patterns(queues);
    granted text;
    deletions text[] := '{}';
    keeps_rows boolean := false;
    stored record;
BEGIN
    -- This checks the names. The list is made again under the lock.
    PERFORM vtq._matching_queues(queues);
    PERFORM vtq._check_topic('pattern', t.pattern) FROM unnest(topics) AS t (pattern);
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_roles AS r WHERE r.rolname = role) THEN
        RAISE EXCEPTION 'role "%" does not exist', role USING ERRCODE = '22023';
    END IF;
    IF NOT dry_run THEN
        PERFORM vtq._lock_schema();
        -- vtq.create_queue shares this lock. The functions of a new queue would get the role's default privileges.
        PERFORM pg_advisory_xact_lock(hashtextextended('vtq.defaults', 0));
    END IF;
    queues := vtq._matching_queues(queues);
    FOR stored IN SELECT g.* FROM vtq._stored_grants(NULL) AS g WHERE g.role = _revoke.role ORDER BY g.purpose, g.queue, g.topic LOOP
        IF vtq._is_revoked(stored.queue, stored.topic, queues, patterns, topics) THEN
            deletions := deletions || format(
                'DELETE FROM vtq._role_grant WHERE (role, purpose, queue, topic) = (%L, %L, %L, %L);',
                role, stored.purpose, stored.queue, stored.topic
            );
        ELSE
            keeps_rows := true;
        END IF;
    END LOOP;
    IF '#' = ANY (topics) THEN
        deletions := deletions || ARRAY(SELECT vtq._old_publisher_revokes(role));
    END IF;
    -- A role with only the grants plan or serve must not lose them by a call that names none of its grants.
    IF queues = '{}' AND deletions = '{}' AND '*' <> ALL (patterns) AND cardinality(patterns || topics) > 0 THEN
        RETURN;
    END IF;
    FOREACH granted IN ARRAY deletions || ARRAY(SELECT vtq._revokes(queues, role, keeps_rows)) LOOP
        IF NOT dry_run THEN
            EXECUTE granted;
        END IF;
        RETURN NEXT granted;
    END LOOP;
    IF NOT dry_run THEN
        SELECT r INTO granted FROM vtq._revokes(queues, role, keeps_rows) AS r LIMIT 1;
        IF FOUND THEN
            RAISE EXCEPTION 'role "%" is not permitted to run: %', current_user, granted
                USING ERRCODE = '42501', HINT = 'Run it as the owner of the queue and of schema vtq, or as the role that granted it.';
        END IF;
    END IF;
END;
$$;

-- vtq._is_revoked: whether a call of vtq._revoke ends a row of vtq._role_grant.
--   queue, topic   of the row
--   queues   the names of the call's queues, including those that its patterns match
--   raises   22023 if the row is wider than one of the patterns, because it would keep granting what was revoked
CREATE OR REPLACE FUNCTION vtq._is_revoked(queue text, topic text, queues text[], patterns text[], topics text[])
RETURNS boolean
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
DECLARE
    narrower text;
BEGIN
    IF topic <> '' THEN
        RETURN '*' = ANY (patterns) OR topics && ARRAY[topic, '#'];
    ELSIF queue = ANY (queues) OR EXISTS (SELECT FROM unnest(patterns) AS p (pattern) WHERE vtq._matches_queue(p.pattern, queue)) THEN
        RETURN true;
    END IF;
    SELECT p.pattern INTO narrower FROM unnest(patterns) AS p (pattern) WHERE vtq._matches_queue(queue, p.pattern) LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'queue pattern "%" cannot be revoked, because the role has a grant for "%": revoke that one', narrower, queue
            USING ERRCODE = '22023';
    END IF;
    RETURN false;
END;
$$;

-- vtq._revokes: the statements that revoke a role's privileges on queues.
--   queues   names of queues
--   role     name of a role that exists
--   has_others   whether the role keeps a grant that is not a privilege on a queue
--   returns  one statement per object, starting with the queues' objects
CREATE OR REPLACE FUNCTION vtq._revokes(queues text[], role text, has_others boolean DEFAULT false)
RETURNS SETOF text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
-- A nested loop would compare every relation with every queue.
SET enable_nestloop = off
SET jit = off
AS $$
DECLARE
    holder oid := (SELECT r.oid FROM pg_catalog.pg_roles AS r WHERE r.rolname = role);
    owner_name name := (SELECT pg_get_userbyid(s.nspowner) FROM pg_catalog.pg_namespace AS s WHERE s.nspname = 'vtq');
    granted record;
BEGIN
    FOR granted IN
        SELECT format('REVOKE ALL ON %s%s FROM %I;', CASE c.relkind WHEN 'S' THEN 'SEQUENCE ' ELSE '' END, c.oid::regclass, role) AS statement,
            q.queue
        FROM pg_catalog.pg_class AS c
        LEFT JOIN (
            SELECT k.queue, to_regclass(format('vtq.%I', format(n.pattern, k.queue)))::oid AS relation
            FROM vtq._queue AS k
            CROSS JOIN unnest('{%s,%s_dlq,%s_archive,%s_attempts,_%s_removed,_%s_seq,_%s_front}'::text[]) AS n (pattern)
        ) AS q ON q.relation = c.oid
        WHERE c.relnamespace = 'vtq'::regnamespace AND c.relowner <> holder AND (
            EXISTS (SELECT FROM aclexplode(c.relacl) AS a WHERE a.grantee = holder)
            OR EXISTS (
                SELECT FROM pg_catalog.pg_attribute AS f CROSS JOIN LATERAL aclexplode(f.attacl) AS a
                WHERE f.attrelid = c.oid AND a.grantee = holder
            )
        )
        ORDER BY q.queue, c.relname
    LOOP
        -- The catalogue's tables have no queue, and are sorted last. Privileges on them remain if the role has another queue.
        IF granted.queue IS NOT NULL AND granted.queue <> ALL (queues) THEN
            has_others := true;
        ELSIF granted.queue = ANY (queues) OR (granted.queue IS NULL AND NOT has_others) THEN
            RETURN NEXT granted.statement;
        END IF;
    END LOOP;
    IF has_others THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT format('REVOKE ALL ON ALL FUNCTIONS IN SCHEMA vtq FROM %I;', role)
    WHERE EXISTS (
        SELECT FROM pg_catalog.pg_proc AS p CROSS JOIN LATERAL aclexplode(p.proacl) AS a
        WHERE p.pronamespace = 'vtq'::regnamespace AND p.proowner <> holder AND a.grantee = holder
    );
    RETURN QUERY
    SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %I IN SCHEMA vtq REVOKE ALL ON FUNCTIONS FROM %I;', owner_name, role)
    WHERE EXISTS (
        SELECT FROM pg_catalog.pg_default_acl AS d CROSS JOIN LATERAL aclexplode(d.defaclacl) AS a
        WHERE d.defaclnamespace = 'vtq'::regnamespace AND d.defaclobjtype = 'f'
            AND d.defaclrole = quote_ident(owner_name)::regrole AND a.grantee = holder
    );
    RETURN QUERY
    SELECT format('REVOKE ALL ON SCHEMA vtq FROM %I;', role)
    FROM pg_catalog.pg_namespace AS s
    WHERE s.nspname = 'vtq' AND s.nspowner <> holder
        AND EXISTS (SELECT FROM aclexplode(s.nspacl) AS a WHERE a.grantee = holder);
END;
$$;
