-- The grants that are rows of vtq._role_grant: queue patterns, topics, and the queues of the grant plan.
--
-- A row applies only while its role has its own privilege on the column role. So DROP OWNED ends it like any other grant,
-- and a later role of the same name does not inherit it.

-- vtq._column_grantees: the roles that were granted a privilege on one column of vtq._role_grant. PUBLIC is 0.
CREATE OR REPLACE FUNCTION vtq._column_grantees(column_name text)
RETURNS SETOF oid
LANGUAGE plpgsql
STABLE
ROWS 10
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
    SELECT a.grantee FROM pg_catalog.pg_attribute AS f CROSS JOIN LATERAL aclexplode(f.attacl) AS a
    WHERE f.attrelid = to_regclass('vtq._role_grant') AND f.attname = column_name::name;
END;
$$;

-- vtq._stored_grants: the rows that apply. There are none for a session that may not read them.
--   member   only the rows for this role, and for the roles whose privileges it has; null for all
CREATE OR REPLACE FUNCTION vtq._stored_grants(member name)
RETURNS TABLE (role text, purpose text, queue text, topic text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF has_table_privilege(to_regclass('vtq._role_grant'), 'SELECT') THEN
        RETURN QUERY
        SELECT g.role, g.purpose, g.queue, g.topic FROM vtq._role_grant AS g
        WHERE g.role = ANY (ARRAY(
            SELECT pg_get_userbyid(h.id)::text COLLATE "default" FROM vtq._column_grantees('role') AS h (id)
            WHERE CASE WHEN h.id <> 0 THEN member IS NULL OR pg_has_role(member, h.id, 'USAGE') END
        ));
    END IF;
END;
$$;

-- vtq._store_grants: adds the rows that a role lacks.
--   role, purpose   checked
--   queues, topics  one row for each element. One of the arrays is null
--   dry_run, returns   as in vtq.grant
--   writes   vtq._role_grant
CREATE OR REPLACE FUNCTION vtq._store_grants(role text, purpose text, queues text[], topics text[], dry_run boolean)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    statements text[];
    statement text;
BEGIN
    statements := ARRAY(
        SELECT format('INSERT INTO vtq._role_grant VALUES (%L, %L, %L, %L) ON CONFLICT DO NOTHING;', role, purpose, n.queue, n.topic)
        FROM (
            SELECT coalesce(w.queue, ''), coalesce(w.topic, '') FROM unnest(queues, topics) AS w (queue, topic)
            EXCEPT
            SELECT g.queue, g.topic FROM vtq._stored_grants(role::name) AS g WHERE g.role = role AND g.purpose = purpose
        ) AS n (queue, topic)
        ORDER BY n.queue, n.topic
    );
    IF statements <> '{}' AND quote_ident(role)::regrole::oid NOT IN (SELECT vtq._column_grantees('role')) THEN
        statements := format('GRANT SELECT (role) ON vtq._role_grant TO %I;', role) || statements;
        IF EXISTS (SELECT FROM vtq._role_grant AS g WHERE g.role = role) THEN
            statements := format('DELETE FROM vtq._role_grant WHERE role = %L;', role) || statements;
        END IF;
    END IF;
    FOREACH statement IN ARRAY statements LOOP
        IF NOT dry_run THEN
            EXECUTE statement;
        END IF;
        RETURN NEXT statement;
    END LOOP;
END;
$$;

-- vtq._apply_patterns: gives a new or renamed queue the grants whose patterns match its name.
--   queue    queue name; this transaction has created or locked its tables
--   writes   the privileges on the queue's tables; vtq._role_grant
-- The shared privileges were granted with the pattern. Granting them here would need vtq._lock_schema.
CREATE OR REPLACE FUNCTION vtq._apply_patterns(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    stored record;
    missing text;
BEGIN
    FOR stored IN
        SELECT DISTINCT g.role, g.purpose FROM vtq._stored_grants(NULL) AS g
        WHERE strpos(g.queue, '*') > 0 AND vtq._matches_queue(g.queue, queue)
    LOOP
        IF stored.purpose = 'plan' THEN
            PERFORM vtq._store_grants(stored.role, 'plan', ARRAY[queue], NULL, false);
        END IF;
        FOR missing IN
            SELECT g.statement FROM vtq._grants(queue, stored.role, stored.purpose) AS g WHERE NOT g.is_there
            EXCEPT
            SELECT g.statement FROM vtq._grants('_nobody', stored.role, stored.purpose) AS g
        LOOP
            EXECUTE missing;
        END LOOP;
    END LOOP;
END;
$$;

-- vtq._matches_queue: whether a pattern, in which each * stands for any characters, matches a name or a narrower pattern.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._matches_queue(pattern text, queue text)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT queue LIKE replace(replace(pattern, '_', '!_'), '*', '%') ESCAPE '!' $$;

-- vtq._matching_queues: the existing queues that have these names, or match these patterns, in order of name.
--   raises   VT001 for a name; 22023
CREATE OR REPLACE FUNCTION vtq._matching_queues(patterns text[])
RETURNS text[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    wildcards CONSTANT text[] := vtq._queue_patterns(patterns);
    names CONSTANT text[] := vtq._select_queues(ARRAY(SELECT unnest(patterns) EXCEPT SELECT unnest(wildcards)));
BEGIN
    RETURN ARRAY(
        SELECT q.queue FROM vtq._queue AS q
        WHERE q.queue = ANY (names) OR EXISTS (SELECT FROM unnest(wildcards) AS w (pattern) WHERE vtq._matches_queue(w.pattern, q.queue))
        ORDER BY q.queue COLLATE "C"
    );
END;
$$;

-- vtq._queue_patterns: the elements that have a wildcard.
--   raises   22023 if one of those can match no queue
CREATE OR REPLACE FUNCTION vtq._queue_patterns(given text[])
RETURNS text[]
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
DECLARE
    patterns CONSTANT text[] := ARRAY(SELECT g.pattern FROM unnest(given) AS g (pattern) WHERE strpos(g.pattern, '*') > 0);
    pattern text;
BEGIN
    FOREACH pattern IN ARRAY patterns LOOP
        IF pattern COLLATE "C" !~ '^[a-z0-9*][a-z0-9_*-]{0,46}$' OR pattern ~ '_(dlq|archive|attempts)$' THEN
            RAISE EXCEPTION 'queue pattern "%" is not allowed: it must be a queue name in which each * stands for any characters',
                left(pattern, 80) USING ERRCODE = '22023';
        END IF;
    END LOOP;
    RETURN patterns;
END;
$$;
