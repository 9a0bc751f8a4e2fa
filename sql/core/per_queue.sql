-- Building the per-queue functions from the files of sql/per_queue/.
--
-- The frequently called functions and their helpers exist once for each queue: vtq."_orders.claim" and so on. Their statements
-- name the queue's table, so a session plans them once. Dynamic SQL is planned at each call, which costs several times as
-- much as running it. psql shows the code of a queue: \sf vtq."_orders.claim"
--
-- Each file defines its function for a queue called QUEUE. `vtq migrate` stores the files in vtq._per_queue_sql.
-- Most of them force generic plans with index scans. A table may be empty when a session plans and full a second later, so
-- its statistics must not decide.

-- vtq._create_functions: builds or rebuilds the per-queue functions, and creates the queue's front sequence.
--   queue    queue name; its four tables exist
--   writes   the functions vtq."_<queue>.<operation>"; the sequence vtq."_<queue>_front"
-- PUBLIC may execute them, so they need no separate grants. The caller's privileges on the tables control access.
-- A function that belongs to another role is left unchanged, with a WARNING if it is outdated. Missing ones are added even
-- then, so a function whose arguments change needs a new name.
-- PostgreSQL locks a replaced function until the commit. So functions that are current stay as they are.
CREATE OR REPLACE FUNCTION vtq._create_functions(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    owner_name name := (
        SELECT pg_get_userbyid(p.proowner) FROM pg_catalog.pg_proc AS p WHERE p.oid = to_regproc(vtq._per_queue_function(queue, 'ack'))
    );
    outdated regprocedure;
    expected record;
    is_outdated boolean := false;
BEGIN
    BEGIN
        -- An earlier release may have built other functions.
        FOR outdated IN
            SELECT f.function FROM vtq._installed_functions(queue) AS f
            JOIN pg_catalog.pg_proc AS p ON p.oid = f.function
            WHERE f.is_owned AND f.operation <> ALL (vtq._per_queue_operations()) AND NOT EXISTS (
                SELECT FROM vtq._installed_functions(queue) AS caller WHERE NOT caller.is_owned AND strpos(caller.body, p.proname) > 0
            )
        LOOP
            IF vtq._retire(outdated) THEN
                EXECUTE format('DROP FUNCTION %s', outdated);
            END IF;
        END LOOP;
        PERFORM vtq._create_front(queue);
        IF vtq._has_current_functions(queue) THEN
            RETURN;
        END IF;
        FOR expected IN
            SELECT vtq._per_queue_function(queue, o.operation) AS name, f.is_owned, f.body,
                vtq._for_queue(vtq._per_queue_sql(o.operation), queue) AS statement
            FROM unnest(vtq._per_queue_operations()) AS o (operation)
            LEFT JOIN vtq._installed_functions(queue) AS f ON f.operation = o.operation
        LOOP
            IF NOT expected.is_owned THEN
                is_outdated := is_outdated OR strpos(expected.statement, expected.body) = 0;
                CONTINUE;
            END IF;
            PERFORM vtq._create_function(expected.name, expected.statement);
            IF expected.is_owned IS NULL AND owner_name <> current_user THEN
                BEGIN
                    EXECUTE format('ALTER FUNCTION %s OWNER TO %I', expected.name, owner_name);
                EXCEPTION WHEN insufficient_privilege THEN
                END;
            END IF;
        END LOOP;
        IF (SELECT bool_and(f.is_owned) FROM vtq._installed_functions(queue) AS f) THEN
            EXECUTE format(
                'COMMENT ON FUNCTION %s IS %L', vtq._per_queue_function(queue, 'ack'), vtq._functions_comment(queue)
            );
        END IF;
    EXCEPTION WHEN insufficient_privilege THEN
        is_outdated := true;
    END;
    IF is_outdated THEN
        RAISE WARNING 'the functions of queue "%" were not rebuilt: they belong to another role', queue
            USING HINT = format('Rebuild them as their owner: SELECT vtq._create_functions(%L);', queue);
    END IF;
END;
$$;

-- vtq._create_function: creates or replaces one per-queue function, which PUBLIC may execute.
--   name       as vtq._per_queue_function returns it
--   statement  as vtq._for_queue returns it
CREATE OR REPLACE FUNCTION vtq._create_function(name text, statement text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    EXECUTE statement;
    -- From PostgreSQL 18, GRANT locks the function until the commit.
    IF NOT has_function_privilege('public', to_regproc(name), 'EXECUTE') THEN
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO PUBLIC', name);
    END IF;
END;
$$;

-- vtq._functions_comment: the comment that records which files a queue's functions were built from.
-- Its digest also covers the functions as they are now, so that a manual change makes them outdated.
CREATE OR REPLACE FUNCTION vtq._functions_comment(queue text)
RETURNS text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (
        SELECT 'Private: build ' || encode(sha256(convert_to(queue || string_agg(concat(
            vtq._per_queue_sql(o.operation), p.prosrc, p.proconfig, p.prosecdef, p.provolatile,
            has_function_privilege('public', p.oid, 'EXECUTE')
        ), '' ORDER BY o.position), 'UTF8')), 'hex') || '.'
        FROM unnest(vtq._per_queue_operations()) WITH ORDINALITY AS o (operation, position)
        LEFT JOIN vtq._installed_functions(queue) AS installed ON installed.operation = o.operation
        LEFT JOIN LATERAL (SELECT f.* FROM pg_catalog.pg_proc AS f WHERE f.oid = installed.function OFFSET 0) AS p ON true
    );
END;
$$;

-- vtq._has_current_functions: whether a queue's functions were built from the installed files, and are unchanged.
-- It returns false if the role may not read the catalog, because reads call it.
CREATE OR REPLACE FUNCTION vtq._has_current_functions(queue text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    comment text;
BEGIN
    comment := obj_description(to_regproc(vtq._per_queue_function(queue, 'ack')), 'pg_proc');
    RETURN CASE WHEN comment IS NULL THEN false ELSE comment = vtq._functions_comment(queue) END;
EXCEPTION WHEN insufficient_privilege THEN
    RETURN false;
END;
$$;

-- vtq._retire: marks a private function that this release no longer defines.
--   returns  whether it may be dropped, because an earlier release has marked it
--   writes   its comment
-- The function stays for one release, because a call that began before the upgrade may still need it.
CREATE OR REPLACE FUNCTION vtq._retire(function regprocedure)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    mark text := format('Private: retired by vtq %s.', (SELECT m.vtq_version FROM vtq._migration AS m WHERE m.version = 0));
    description text := obj_description(function, 'pg_proc');
BEGIN
    IF starts_with(description, 'Private: retired by ') THEN
        RETURN description <> mark;
    END IF;
    EXECUTE format('COMMENT ON FUNCTION %s IS %L', function, mark);
    RETURN false;
END;
$$;

-- vtq._for_queue: turns a file of sql/per_queue/ into the statement that builds its function for a queue.
--   queue    queue name, checked. It contains no quote, so it is safe in identifiers and literals
CREATE OR REPLACE FUNCTION vtq._for_queue(file text, queue text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT replace(replace(file, 'CREATE FUNCTION', 'CREATE OR REPLACE FUNCTION'), 'QUEUE', vtq._check_queue(queue))
$$;

-- vtq._installed_functions: the per-queue functions that a queue has, including any that an earlier release built.
--   queue    queue name
--   returns  function · operation · body · is_owned: whether the current role may replace it
CREATE OR REPLACE FUNCTION vtq._installed_functions(queue text)
RETURNS TABLE (function regprocedure, operation text, body text, is_owned boolean)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT p.oid::regprocedure, substr(p.proname, length($1) + 3), p.prosrc, pg_has_role(p.proowner, 'USAGE')
    FROM pg_catalog.pg_proc AS p
    -- The names that begin with "_<queue>." sort before "_<queue>/" in the index.
    WHERE p.proname > ('_' || $1 || '.')::name COLLATE "C" AND p.proname < ('_' || $1 || '/')::name COLLATE "C"
        AND p.pronamespace = 'vtq'::regnamespace
$$;

-- vtq._per_queue_function: the quoted, schema-qualified name of a per-queue function.
--   queue      queue name as given; null yields a name that no function has
--   operation  one of vtq._per_queue_operations
-- A leading "_" and a "." keep these names distinct from all other function names.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._per_queue_function(queue text, operation text)
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 'vtq.' || quote_ident('_' || coalesce(queue, '') || '.' || operation) $$;

-- vtq._missing_operations: the operations for which a queue has no function.
--   queue    queue name
-- Before PostgreSQL 16.3, each lookup by name searches all names that the session has looked up. That would take quadratic time
-- for all queues. So it first searches pg_proc, unless the role may not, or the snapshot may be old.
CREATE OR REPLACE FUNCTION vtq._missing_operations(queue text)
RETURNS SETOF text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    installed text[] := '{}';
BEGIN
    IF has_table_privilege('pg_catalog.pg_proc', 'SELECT') AND current_setting('transaction_isolation') = 'read committed' THEN
        installed := ARRAY(SELECT f.operation FROM vtq._installed_functions(queue) AS f);
    END IF;
    RETURN QUERY
    SELECT o.operation FROM unnest(vtq._per_queue_operations()) AS o (operation)
    WHERE CASE WHEN o.operation = ANY (installed) THEN false ELSE to_regproc(vtq._per_queue_function(queue, o.operation)) IS NULL END;
END;
$$;
