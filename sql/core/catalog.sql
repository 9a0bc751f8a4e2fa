-- Looking up a queue in the catalog, and validating its name.

-- vtq._setting: a queue's row in the catalog.
--   raises   as vtq._no_queue, if there is no row
CREATE OR REPLACE FUNCTION vtq._setting(queue text)
RETURNS vtq._queue
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    setting vtq._queue;
BEGIN
    SELECT q.* INTO setting FROM vtq._queue AS q WHERE q.queue = _setting.queue;
    IF NOT FOUND THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    RETURN setting;
END;
$$;

-- vtq._current_name: follows a rename, so that a message that was read under the old name can still be completed.
--   queue    queue name as given
--   returns  the current name of the queue that was renamed from it; otherwise the argument
CREATE OR REPLACE FUNCTION vtq._current_name(queue text)
RETURNS text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = _current_name.queue) THEN
        RETURN queue;
    ELSIF NOT has_table_privilege('vtq._former', 'SELECT') THEN
        RETURN queue;
    END IF;
    RETURN coalesce((
        SELECT f.queue
        FROM vtq._former AS f
        JOIN vtq._queue AS q ON q.queue = f.queue
        WHERE f.name = _current_name.queue AND f.forwarded_since IS NOT NULL
    ), queue);
END;
$$;

-- vtq._no_queue: raises the error for a missing queue, an invalid name, or a queue without its functions.
--   queue    queue name as given
--   raises   22023 for an invalid name, VT001 if the queue does not exist, VT004 if it exists
CREATE OR REPLACE FUNCTION vtq._no_queue(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    renamed text;
BEGIN
    PERFORM vtq._check_queue(queue);
    IF EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = _no_queue.queue) THEN
        RAISE EXCEPTION 'queue "%" is missing per-queue functions, such as %', queue, vtq._per_queue_function(queue, 'claim')
            USING ERRCODE = 'VT004', SCHEMA = 'vtq', TABLE = queue,
                HINT = format('Recreate them: SELECT vtq.create_queue(%L);', queue);
    END IF;
    IF has_table_privilege('vtq._former', 'SELECT') THEN
        SELECT f.queue INTO renamed FROM vtq._former AS f JOIN vtq._queue AS q ON q.queue = f.queue WHERE f.name = _no_queue.queue;
    END IF;
    IF renamed IS NOT NULL THEN
        RAISE EXCEPTION 'queue "%" does not exist: it was renamed to "%"', queue, renamed
            USING ERRCODE = 'VT001', SCHEMA = 'vtq', TABLE = queue, CONSTRAINT = 'queue_renamed';
    END IF;
    IF to_regclass(format('vtq.%I', queue)) IS NOT NULL AND to_regproc(vtq._per_queue_function(queue, 'ack')) IS NOT NULL
        -- Under an older snapshot, the queue may simply be new.
        AND current_setting('transaction_isolation') = 'read committed'
    THEN
        RAISE EXCEPTION 'queue "%" does not exist in the catalog, but has tables, as after a schema-only dump: run vtq migrate', queue
            USING ERRCODE = 'VT001', SCHEMA = 'vtq', TABLE = queue,
                HINT = format('To restore only this queue: SELECT vtq.create_queue(%L);', queue);
    END IF;
    RAISE EXCEPTION 'queue "%" does not exist', queue
        USING ERRCODE = 'VT001', SCHEMA = 'vtq', TABLE = queue,
            HINT = format('Create it: SELECT vtq.create_queue(%L);', queue);
END;
$$;

-- vtq._check_queue: rejects an invalid queue name.
--   queue    the name as given
--   returns  the name
--   raises   22023 with the rule
-- 47 bytes leave room for the suffixes of derived names within PostgreSQL's 63. The rule is an allow-list: a valid name
-- is safe in any identifier, and cannot collide with the catalog, whose names start with "_".
CREATE OR REPLACE FUNCTION vtq._check_queue(queue text)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- A letter of another script may resemble an allowed one.
    foreign_letter text := substring(queue COLLATE "C" FROM '[^ -~]');
BEGIN
    -- COLLATE "C": in other collations a range such as a-z may include accented letters.
    IF queue IS NULL
        OR octet_length(queue) NOT BETWEEN 1 AND 47
        OR queue COLLATE "C" !~ '^[a-z0-9][a-z0-9_-]*$'
        -- "$" also matches before a line feed at the end.
        OR strpos(queue, E'\n') > 0
        OR queue ~ '(_dlq|_archive|_attempts)$'
    THEN
        RAISE EXCEPTION 'queue name % is not allowed: %it must be 1 to 47 bytes of lower-case letters, digits, "_" and "-", start with a letter or digit, and not end in _dlq, _archive or _attempts',
            coalesce('"' || left(queue, 80) || '"', 'null'),
            coalesce('it contains "' || foreign_letter || '" (U+' || lpad(upper(to_hex(ascii(foreign_letter))), 4, '0') || '); ', '')
            USING ERRCODE = '22023';
    END IF;
    RETURN queue;
END;
$$;

-- vtq._max_unstarted: the effective option max_unstarted of a queue. Only a lost delivery needs it, so it has no column.
CREATE OR REPLACE FUNCTION vtq._max_unstarted(queue text)
RETURNS integer
LANGUAGE plpgsql
STABLE
PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    given jsonb := (SELECT q.options -> 'max_unstarted' FROM vtq._queue AS q WHERE q.queue = _max_unstarted.queue);
BEGIN
    -- A role whose privileges were granted by hand may lack this one.
    IF given IS NULL AND has_table_privilege('vtq._default', 'SELECT') THEN
        given := (SELECT d.options -> 'max_unstarted' FROM vtq._default AS d);
    END IF;
    RETURN coalesce(given, vtq._default_options() -> 'max_unstarted')::integer;
END;
$$;
