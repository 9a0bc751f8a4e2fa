-- Renaming queues, and reusing their names.

-- vtq.rename_queue: renames a queue. It keeps its messages, options, schedules and grants. The on_dead options of other
-- queues follow the rename.
--   queue      the current name
--   new_name   see vtq._check_queue
--   returns  nothing. The error for the old name reports the new one, until a queue with the old name is created
--   writes   the catalog, and the names of the queue's tables, indexes, sequences and functions
--   raises   VT001, 22023, VT004, 40001; VT005 if new_name exists, if PGMQ clients use the queue, and as vtq._take_name; 55P03 if
--            its tables cannot be locked within 3 s
-- Messages in flight can still be completed under the old name: see vtq._current_name.
-- The old name stays in the headers of messages, in the blocks of dead letters and in attempts.
CREATE OR REPLACE FUNCTION vtq.rename_queue(queue text, new_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET lock_timeout = '3s'
AS $$
#variable_conflict use_variable
DECLARE
    tables CONSTANT text[] := ARRAY[queue, queue || '_dlq', queue || '_attempts', queue || '_archive', '_' || queue || '_removed'];
    is_own_name boolean;
    missing text;
    statement text;
BEGIN
    PERFORM vtq._share_schema_lock();
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.queue.' || n.name, 0))
    FROM (SELECT u.name FROM unnest(ARRAY[queue, new_name]) AS u (name) ORDER BY u.name) AS n;
    PERFORM vtq._setting(queue);
    PERFORM vtq._check_queue(new_name);
    IF EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = new_name) THEN
        RAISE EXCEPTION 'queue "%" cannot be renamed: queue "%" already exists', queue, new_name USING ERRCODE = 'VT005';
    ELSIF vtq._is_known_to_pgmq(queue) THEN
        RAISE EXCEPTION 'queue "%" cannot be renamed: PGMQ clients use this name', queue USING ERRCODE = 'VT005';
    END IF;
    is_own_name := vtq._current_name(new_name) = queue;
    PERFORM vtq._take_name(new_name, queue);
    SELECT t INTO missing FROM unnest(tables) AS t WHERE to_regclass(format('vtq.%I', t)) IS NULL LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'queue "%" has no table %', queue, format('vtq.%I', missing)
            USING ERRCODE = 'VT004', SCHEMA = 'vtq', TABLE = queue,
                HINT = format('Recreate it: SELECT vtq.create_queue(%L);', queue);
    END IF;
    BEGIN
        EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', (SELECT string_agg(format('vtq.%I', t), ', ') FROM unnest(tables) AS t));
    EXCEPTION WHEN lock_not_available THEN
        RAISE EXCEPTION 'queue "%" cannot be renamed now: another transaction has locked one of its tables for over 3 s', queue
            USING ERRCODE = '55P03', HINT = 'Try again. To find the transaction, run: SELECT * FROM vtq.doctor();';
    END;
    PERFORM vtq._require_visible_rows(queue, ARRAY(SELECT t.name FROM vtq._shared_tables() AS t WHERE t.on_rename = 'follow'));
    -- Batches may still count on a lost queue that had the new name.
    PERFORM vtq._drop_lost_members(new_name);
    PERFORM vtq._release_name(queue, EXISTS (SELECT FROM vtq._writable_result AS r WHERE r.queue = queue AND vtq._is_requested(r.keep)));
    FOR statement IN SELECT s FROM vtq._renamings(queue, new_name, tables) AS s LOOP
        EXECUTE statement;
    END LOOP;
    PERFORM vtq._continue_ids(new_name);
    IF is_own_name THEN
        UPDATE vtq._released_name AS r SET last_awaited_id = NULL WHERE r.name = new_name;
    END IF;
    PERFORM vtq._rename_in_catalogue(queue, new_name);
    PERFORM vtq._rename_forwarding(queue, new_name);
    -- The per-queue functions contain the names of the tables, so they are rebuilt.
    PERFORM vtq._create_functions(new_name);
    PERFORM vtq._apply_patterns(new_name);
    -- Wakes the workers that sleep on either name, so that they notice the change.
    PERFORM pg_notify('vtq_' || n.name, '') FROM unnest(ARRAY[queue, new_name]) AS n (name);
    PERFORM pg_notify('vtq__schedule', '');
    PERFORM vtq._notify_queue_change();
END;
$$;

COMMENT ON FUNCTION vtq.rename_queue(text, text)
    IS 'Renames a queue, keeping its messages and updating references to it: vtq.rename_queue(''orders'', ''purchases'').';

-- vtq._renamings: the statements that rename a queue's objects.
--   queue, new_name   as in vtq.rename_queue, checked
--   tables            the names of the queue's tables
--   returns  one for each object. Indexes, partitions and sequences begin with "_" and the queue's name. Objects that users
--            added under other names are not renamed
CREATE OR REPLACE FUNCTION vtq._renamings(queue text, new_name text, tables text[])
RETURNS SETOF text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    WITH RECURSIVE relation (oid) AS (
        SELECT to_regclass(format('vtq.%I', t))::oid FROM unnest(tables) AS t
        UNION
        SELECT i.inhrelid FROM relation AS r JOIN pg_catalog.pg_inherits AS i ON i.inhparent = r.oid
    ),
    part (oid) AS (
        SELECT r.oid FROM relation AS r
        UNION
        SELECT i.indexrelid FROM relation AS r JOIN pg_catalog.pg_index AS i ON i.indrelid = r.oid
        UNION
        SELECT d.objid FROM relation AS r
        JOIN pg_catalog.pg_depend AS d
            ON d.refobjid = r.oid AND d.refclassid = 'pg_class'::regclass AND d.classid = 'pg_class'::regclass AND d.deptype IN ('a', 'i')
        JOIN pg_catalog.pg_class AS s ON s.oid = d.objid AND s.relkind = 'S'
    ),
    named (kind, old, new) AS (
        SELECT CASE c.relkind WHEN 'S' THEN 'SEQUENCE' WHEN 'i' THEN 'INDEX' WHEN 'I' THEN 'INDEX' ELSE 'TABLE' END, c.relname::text,
            CASE
                WHEN c.relname = ANY (tables) AND NOT starts_with(c.relname, '_') THEN new_name || substr(c.relname, length(queue) + 1)
                ELSE '_' || new_name || substr(c.relname, length(queue) + 2)
            END
        FROM part AS p JOIN pg_catalog.pg_class AS c ON c.oid = p.oid
        WHERE c.relname = ANY (tables) OR c.relname ~ ('^_' || queue || '[_.]')
    )
    SELECT format('ALTER %s vtq.%I RENAME TO %I', n.kind, n.old, n.new) FROM named AS n
    UNION ALL
    -- Functions are renamed rather than dropped, so that they keep their owner and their grants.
    SELECT format('ALTER FUNCTION %s RENAME TO %I', f.function, '_' || new_name || '.' || f.operation)
    FROM vtq._installed_functions(queue) AS f
    WHERE f.is_owned
$$;

-- vtq._rename_in_catalogue: replaces a queue's name throughout the catalog.
--   queue, new_name   as in vtq.rename_queue, checked
--   writes   the shared tables that follow a rename
CREATE OR REPLACE FUNCTION vtq._rename_in_catalogue(queue text, new_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
DECLARE
    shared record;
BEGIN
    FOR shared IN
        SELECT a.attrelid::regclass AS relation, t.queue_column, EXISTS (
            SELECT FROM pg_catalog.pg_constraint AS k
            WHERE k.conrelid = a.attrelid AND k.contype = 'p' AND a.attnum = ANY (k.conkey)
        ) AS is_key
        FROM vtq._shared_tables() AS t
        JOIN pg_catalog.pg_attribute AS a ON a.attrelid = to_regclass('vtq.' || t.name) AND a.attname = t.queue_column
        WHERE t.on_rename = 'follow'
        ORDER BY t.name
    LOOP
        IF shared.is_key THEN
            -- Removes the rows that a dropped queue with the new name has left behind.
            EXECUTE format('DELETE FROM %s AS t WHERE t.%I = $1', shared.relation, shared.queue_column) USING new_name;
        END IF;
        EXECUTE format('UPDATE %1$s AS t SET %2$I = $2 WHERE t.%2$I = $1', shared.relation, shared.queue_column)
        USING queue, new_name;
    END LOOP;
    UPDATE vtq._paced_redrive AS r SET to_queue = new_name WHERE r.to_queue = queue;
    DELETE FROM vtq._former AS f WHERE f.name = new_name;
    INSERT INTO vtq._former AS f (name, queue, forwarded_since) VALUES (queue, new_name, clock_timestamp())
    ON CONFLICT (name) DO UPDATE SET queue = excluded.queue, forwarded_since = excluded.forwarded_since;
    UPDATE vtq._queue AS q
    SET options = q.options || (
        SELECT jsonb_object_agg(n.option, CASE jsonb_typeof(q.options -> n.option)
            WHEN 'object' THEN jsonb_set(q.options -> n.option, '{queue}', to_jsonb(new_name))
            ELSE to_jsonb(new_name)
        END)
        FROM vtq._notice_queues(q.options) AS n
        WHERE n.to_queue = queue
    )
    WHERE queue IN (SELECT n.to_queue FROM vtq._notice_queues(q.options) AS n);
END;
$$;

-- vtq._is_known_to_pgmq: whether a queue is listed in the schema pgmq that `vtq migrate --pgmq` installs.
--   queue    queue name
CREATE OR REPLACE FUNCTION vtq._is_known_to_pgmq(queue text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    is_known boolean := false;
BEGIN
    -- The real PGMQ has no such function.
    IF EXISTS (SELECT FROM pg_catalog.pg_proc AS p WHERE p.pronamespace = to_regnamespace('pgmq') AND p.proname = '_detach') THEN
        EXECUTE 'SELECT EXISTS (SELECT FROM pgmq.meta AS m WHERE pgmq._queue(m.queue_name) = $1)' INTO is_known USING queue;
    END IF;
    RETURN is_known;
END;
$$;

-- vtq._take_name: prepares a name for a new or renamed queue, and stops forwarding calls from and to that name.
--   name     queue name, checked; no queue has it
--   taker    the queue that is being renamed to it; null for a new queue
--   writes   vtq._former, vtq._released_name
--   raises   VT005 while messages that were read under this name are in flight in a renamed queue
-- Their acknowledgements would reach the wrong queue.
CREATE OR REPLACE FUNCTION vtq._take_name(name text, taker text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    renamed text := vtq._current_name(name);
    is_in_use boolean;
BEGIN
    IF renamed NOT IN (name, coalesce(taker, name)) AND has_table_privilege(to_regclass(format('vtq.%I', renamed)), 'SELECT') THEN
        EXECUTE format($sql$
            SELECT EXISTS (
                SELECT FROM vtq.%I AS m
                WHERE vtq._is_leased(m) AND m.vt > $2
                    AND m.last_read_at <= (SELECT f.forwarded_since FROM vtq._former AS f WHERE f.name = $1)
            )
        $sql$, renamed) INTO is_in_use USING name, clock_timestamp();
    END IF;
    IF is_in_use THEN
        RAISE EXCEPTION 'queue name "%" cannot be reused yet: messages that were read before its rename to "%" are still in flight',
            name, renamed USING ERRCODE = 'VT005', HINT = 'Try again when their handlers have finished.';
    END IF;
    IF has_table_privilege('vtq._released_name', 'UPDATE') THEN
        UPDATE vtq._released_name AS r SET last_shared_id = r.last_id
        WHERE r.name = _take_name.name
            AND NOT EXISTS (SELECT FROM vtq._former AS f WHERE f.name = r.name AND f.queue = taker);
    END IF;
    IF has_table_privilege('vtq._former', 'UPDATE') THEN
        UPDATE vtq._former AS f SET forwarded_since = NULL WHERE _take_name.name IN (f.name, f.queue);
    END IF;
END;
$$;

-- vtq._release_name: records the last ID that a queue has issued under its name, before it is renamed or dropped.
--   queue        queue name; the caller has locked its tables
--   has_results  whether senders may be waiting for its messages: see vtq._last_foreign_id
--   writes   vtq._released_name. The row is kept for 365 days, the longest keep of a result
-- A waiter knows only a name and an ID. If the next queue of this name issued that ID again, it would get a stranger's result.
CREATE OR REPLACE FUNCTION vtq._release_name(queue text, has_results boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    last_id CONSTANT bigint := vtq._last_issued_id(queue);
BEGIN
    IF last_id IS NULL OR NOT has_table_privilege('vtq._released_name', 'INSERT') THEN
        RETURN;
    END IF;
    DELETE FROM vtq._released_name AS r
    WHERE r.ctid = ANY (ARRAY(
        SELECT o.ctid FROM vtq._released_name AS o WHERE o.kept_until < at LIMIT 1000 FOR UPDATE SKIP LOCKED
    ));
    INSERT INTO vtq._released_name AS r (name, last_id, last_awaited_id, kept_until)
    VALUES (queue, last_id, CASE WHEN has_results THEN last_id END, at + interval '365 days')
    ON CONFLICT ON CONSTRAINT _released_name_pk DO UPDATE
    SET last_id = greatest(r.last_id, excluded.last_id), kept_until = excluded.kept_until,
        last_awaited_id = greatest(r.last_awaited_id, excluded.last_awaited_id);
END;
$$;

-- vtq._continue_ids: advances the sequence of a queue that has just taken its name past the IDs of that name's earlier queues.
--   queue    queue name; the caller has locked its tables
--   writes   the sequence vtq."_<queue>_seq". A rollback does not undo this
--   raises   40001
CREATE OR REPLACE FUNCTION vtq._continue_ids(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    last_id bigint;
BEGIN
    IF has_table_privilege('vtq._released_name', 'SELECT') THEN
        IF vtq._may_hide_rows('vtq._released_name', 'vtq._released_name WHERE name = $1', queue) THEN
            RAISE EXCEPTION 'queue name "%" may have been in use since this transaction began', queue
                USING ERRCODE = '40001', HINT = 'Use READ COMMITTED, or retry the transaction.';
        END IF;
        SELECT r.last_id INTO last_id FROM vtq._released_name AS r WHERE r.name = queue;
    END IF;
    IF last_id IS NULL AND has_table_privilege('vtq._former', 'SELECT') THEN
        -- Release 0.1.0 recorded no ID at a rename.
        SELECT vtq._last_issued_id(f.queue) INTO last_id FROM vtq._former AS f WHERE f.name = _continue_ids.queue;
    END IF;
    IF last_id > greatest(vtq._last_issued_id(queue), vtq._id_base()) THEN
        PERFORM setval(format('vtq.%I', '_' || queue || '_seq'), last_id);
    END IF;
END;
$$;

-- vtq._last_issued_id: the last value of a queue's sequence; null if there is none, or the role may not read it.
CREATE OR REPLACE FUNCTION vtq._last_issued_id(queue text)
RETURNS bigint
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN has_sequence_privilege(s.ids, 'SELECT') THEN pg_sequence_last_value(s.ids) END
    FROM to_regclass(format('vtq.%I', '_' || $1 || '_seq')) AS s (ids)
$$;
