-- Keeps the triggers, unique indexes and constraints of pgmq.q_<queue> in force.
--
-- PostgreSQL applies them only to the rows of that table, which is empty. So vtq.<queue> has a copy of each. A trigger still
-- fires once: a row trigger on the table that stores the row, and a statement trigger on the table that the statement names.
-- The comment of a copy has the definition from which it was made.

-- pgmq._update_copies: creates, replaces and drops copies, if the caller owns the queue.
--   parent   the queue's table in schema pgmq
--   returns  whether the copies are now current
--   writes   the triggers, indexes and constraints of vtq.<queue>, which it locks only if one of them changes
--   raises   55000 as pgmq._check_added_columns
CREATE OR REPLACE FUNCTION pgmq._update_copies(parent regclass)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET client_min_messages = warning
AS $$
DECLARE
    live CONSTANT regclass := pgmq._live_table(parent);
    statement text;
BEGIN
    IF NOT pgmq._has_outdated_copies(parent) THEN
        RETURN true;
    END IF;
    PERFORM pgmq._check_added_columns(parent);
    IF NOT (SELECT bool_and(pg_has_role(c.relowner, 'USAGE')) FROM pg_catalog.pg_class AS c WHERE c.oid IN (parent, live)) THEN
        RETURN false;
    END IF;
    EXECUTE format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE', live);
    FOR statement IN SELECT c FROM pgmq._copy_changes(parent) AS c LOOP
        EXECUTE statement;
    END LOOP;
    -- This changes nothing, but makes every session repeat pgmq._had_outdated_copies.
    EXECUTE format('ALTER TABLE ONLY %s ALTER msg_id SET STATISTICS -1', parent);
    RETURN true;
END;
$$;

-- pgmq._require_copies: rejects a send that the copies would not treat as the parent's definitions say.
--   parent     the queue's table in schema pgmq
--   may_copy   whether to update the copies first. A statement that has already opened the table cannot
--   raises   55000
CREATE OR REPLACE FUNCTION pgmq._require_copies(parent regclass, may_copy boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF (CASE WHEN may_copy THEN pgmq._update_copies(parent) ELSE NOT pgmq._has_outdated_copies(parent) END) THEN
        RETURN;
    END IF;
    PERFORM pgmq._check_added_columns(parent);
    RAISE EXCEPTION 'a trigger, unique index or constraint of % has changed, and does not yet apply to %, which stores its rows',
        parent, pgmq._live_table(parent)
        USING ERRCODE = '55000', HINT = format(
            'As the owner, run: SELECT pgmq.create(%L);', (SELECT substr(c.relname, 3) FROM pg_catalog.pg_class AS c WHERE c.oid = parent)
        );
END;
$$;

-- pgmq._check_copies: runs the queue's own check, which updates outdated copies.
--   queue_name   the name as given
--   raises   as pgmq._require_copies
CREATE OR REPLACE FUNCTION pgmq._check_copies(queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    EXECUTE 'SELECT ' || pgmq._per_queue_function(pgmq._queue(queue_name), 'check') || '(true)';
END;
$$;

-- pgmq._had_outdated_copies: pgmq._has_outdated_copies at the time when the caller's statement was planned.
-- It is labelled IMMUTABLE, so that a call with a constant runs only then. A change of the table invalidates that plan.
CREATE OR REPLACE FUNCTION pgmq._had_outdated_copies(parent regclass)
RETURNS boolean
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN pgmq._has_outdated_copies(parent);
END;
$$;

-- pgmq._has_outdated_copies: whether a copy must change, or an added column is one of vtq's.
-- It is VOLATILE in order to see a change that was committed after the calling statement began.
CREATE OR REPLACE FUNCTION pgmq._has_outdated_copies(parent regclass)
RETURNS boolean
LANGUAGE plpgsql
VOLATILE
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pgmq._copy_changes(parent)) OR pgmq._merged_column(parent) IS NOT NULL;
END;
$$;

-- pgmq._copy_changes: the statements that make the copies current, in order.
-- An object of vtq.<queue> with the name of one on the parent counts as its copy, so that no trigger fires twice.
-- A definition can print differently once it was parsed again. So a copy matches by its comment, or after a restore by its definition.
CREATE OR REPLACE FUNCTION pgmq._copy_changes(parent regclass)
RETURNS SETOF text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    live CONSTANT regclass := pgmq._live_table(parent);
BEGIN
    RETURN QUERY
    WITH wanted AS (
        -- TRUNCATE fires the triggers of both tables, so a copy omits that event.
        SELECT a.kind, a.name, replace(a.creation, ' OR TRUNCATE ON ', ' ON ') AS creation, a.reference, 'Copy of: ' || a.creation AS note
        FROM pgmq._additions(parent, live) AS a
        WHERE a.is_copied
    ),
    existing AS (SELECT a.kind, a.name, a.creation, a.removal, a.note FROM pgmq._additions(live, live) AS a)
    SELECT c.statement
    FROM (
        SELECT 1, e.name, e.removal
        FROM existing AS e
        LEFT JOIN wanted AS w USING (kind, name)
        WHERE (e.note = w.note OR e.creation = w.creation) IS NOT TRUE AND (w.note IS NOT NULL OR starts_with(e.note, 'Copy of: '))
        UNION ALL
        SELECT 2, w.name, format('%s; COMMENT ON %s IS %L', w.creation, w.reference, w.note)
        FROM wanted AS w
        WHERE NOT EXISTS (SELECT FROM existing AS e WHERE e.note = w.note OR e.creation = w.creation)
    ) AS c (step, name, statement)
    WHERE live IS NOT NULL
    ORDER BY c.step, c.name;
END;
$$;

-- pgmq._check_added_columns: rejects an added column that has the name of one of vtq's.
--   raises   55000
CREATE OR REPLACE FUNCTION pgmq._check_added_columns(parent regclass)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    merged CONSTANT name := pgmq._merged_column(parent);
BEGIN
    IF merged IS NOT NULL THEN
        RAISE EXCEPTION 'column % of % is not allowed: vtq uses a column of that name in %', merged, parent, pgmq._live_table(parent)
            USING ERRCODE = '55000', HINT = format('Add it under another name, and run: ALTER TABLE %s DROP COLUMN %I;', parent, merged);
    END IF;
END;
$$;

-- pgmq._merged_column: an added column that PostgreSQL has merged with a column of vtq.<queue>; null if there is none.
CREATE OR REPLACE FUNCTION pgmq._merged_column(parent regclass)
RETURNS name
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    live CONSTANT regclass := pgmq._live_table(parent);
BEGIN
    RETURN (
        SELECT min(a.attname::text) FROM pg_catalog.pg_attribute AS a
        WHERE a.attrelid = live AND a.attislocal AND a.attinhcount > 0 AND a.attname <> ALL (pgmq._standard_columns())
    );
END;
$$;

-- pgmq._live_table: the table in schema vtq that stores the rows of a queue's table in schema pgmq.
-- It needs no privilege on that schema.
CREATE OR REPLACE FUNCTION pgmq._live_table(parent regclass)
RETURNS regclass
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (
        SELECT i.inhrelid
        FROM pg_catalog.pg_inherits AS i
        JOIN pg_catalog.pg_class AS c ON c.oid = i.inhrelid
        WHERE i.inhparent = parent AND c.relnamespace = to_regnamespace('vtq')
    );
END;
$$;
