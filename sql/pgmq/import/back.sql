-- Reverting `vtq import pgmq`: PGMQ gets its schema back, with the current contents of the queues. When these functions run,
-- schema pgmq is PGMQ's again, and vtq's layer is locked in schema pgmq_of_vtq.

-- pg_temp._restore_queue: moves a queue from vtq back to PGMQ, with its messages and its topic bindings.
--   pgmq_name  the name that PGMQ clients use
--   returns  the number of queued messages
--   writes   PGMQ's tables; the queue of vtq is removed
--   raises   VT005 for a queue with dead letters, which PGMQ cannot store
-- A queue that was created after the import is recreated with PGMQ's own function.
CREATE OR REPLACE FUNCTION pg_temp._restore_queue(pgmq_name text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    vtq_name text := pgmq_of_vtq._queue(pgmq_name);
    live_name text := 'q_' || lower(pgmq_name);
    archive_name text := 'a_' || lower(pgmq_name);
    old regclass := to_regclass(format('pgmq.%I', live_name));
    dead_ct bigint;
    live_ct bigint;
    returned_ct bigint;
    is_unlogged boolean;
    triggers text[];
    newer_columns text;
BEGIN
    EXECUTE format('SELECT count(*) FROM vtq.%I', vtq_name || '_dlq') INTO dead_ct;
    IF dead_ct > 0 THEN
        RAISE EXCEPTION 'queue "%" has % dead letters, which PGMQ cannot store', pgmq_name, dead_ct USING
            ERRCODE = 'VT005', HINT = format('Retry or purge them: vtq dlq retry-all %1$s, vtq dlq purge %1$s', vtq_name);
    END IF;
    IF old IS NULL THEN
        SELECT m.is_unlogged INTO is_unlogged FROM pgmq_of_vtq.meta AS m WHERE m.queue_name = pgmq_name;
        EXECUTE format('SELECT pgmq.%I($1)', CASE WHEN is_unlogged THEN 'create_unlogged' ELSE 'create' END) USING pgmq_name;
        old := format('pgmq.%I', live_name);
        PERFORM pg_temp._leave_extension(format('pgmq.%I', archive_name));
        EXECUTE format('DROP TABLE pgmq.%I', archive_name);
    END IF;
    PERFORM pg_temp._move_archive(pgmq_name, 'pgmq_of_vtq', 'pgmq');
    IF EXISTS (SELECT FROM pg_catalog.pg_depend AS d WHERE d.objid = old AND d.deptype = 'e') THEN
        EXECUTE format('ALTER EXTENSION pgmq ADD TABLE pgmq.%I', archive_name);
    END IF;
    EXECUTE format(
        $sql$
            INSERT INTO pgmq.%I (msg_id, read_ct, enqueued_at, last_read_at, archived_at, vt, message, headers)
            SELECT a.msg_id, a.read_ct, a.enqueued_at, a.last_read_at, a.archived_at, a.archived_at, a.message, a.headers
            FROM vtq.%I AS a
            ON CONFLICT DO NOTHING
        $sql$, archive_name, vtq_name || '_archive'
    );
    EXECUTE format('TRUNCATE %s', old);
    PERFORM pg_temp._move_additions(format('pgmq_of_vtq.%I', live_name), old);
    -- The table's triggers are disabled for the copy, because these messages are not new.
    triggers := ARRAY(
        SELECT t.tgname FROM pg_catalog.pg_trigger AS t WHERE t.tgrelid = old AND NOT t.tgisinternal AND t.tgenabled = 'O'
    );
    PERFORM pg_temp._switch_triggers(old, triggers, 'DISABLE');
    -- An older PGMQ does not have these columns.
    SELECT string_agg(', ' || a.attname, '' ORDER BY a.attname) INTO newer_columns
    FROM pg_catalog.pg_attribute AS a
    WHERE a.attrelid = old AND a.attname IN ('headers', 'last_read_at');
    EXECUTE format(
        $sql$
            INSERT INTO %1$s (msg_id, read_ct, enqueued_at, vt, message%3$s)
            OVERRIDING SYSTEM VALUE
            SELECT o.msg_id, o.read_ct, o.enqueued_at, CASE WHEN isfinite(o.vt) THEN o.vt ELSE o.enqueued_at END, o.message%3$s
            FROM vtq.%2$I AS o
            ORDER BY o.msg_id
        $sql$, old, vtq_name, newer_columns
    );
    PERFORM pg_temp._switch_triggers(old, triggers, 'ENABLE');
    EXECUTE format('SELECT (SELECT count(*) FROM vtq.%I), (SELECT count(*) FROM %s)', vtq_name, old) INTO live_ct, returned_ct;
    IF live_ct <> returned_ct THEN
        RAISE EXCEPTION 'queue "%" has % messages, but % were copied', pgmq_name, live_ct, returned_ct USING ERRCODE = 'VT005';
    END IF;
    PERFORM pg_temp._copy_id(format('vtq.%I', '_' || vtq_name || '_seq'), pg_get_serial_sequence(old::text, 'msg_id'));
    EXECUTE format('ALTER TABLE vtq.%I NO INHERIT pgmq_of_vtq.%I', vtq_name, live_name);
    EXECUTE format('DROP VIEW pgmq_of_vtq.%I; DROP TABLE pgmq_of_vtq.%I', live_name || '_msg_id_seq', live_name);
    IF to_regclass('pgmq.topic_bindings') IS NOT NULL THEN
        DELETE FROM pgmq.topic_bindings AS t WHERE lower(t.queue_name) = lower(pgmq_name);
        INSERT INTO pgmq.topic_bindings (pattern, queue_name, bound_at)
        SELECT s.pattern, min(m.queue_name), min(s.subscribed_at)
        FROM vtq._subscription AS s
        JOIN pgmq.meta AS m ON lower(m.queue_name) = lower(_restore_queue.pgmq_name)
        WHERE s.queue = vtq_name AND s.held_since IS NULL
        GROUP BY s.pattern;
    END IF;
    -- The queue is dropped, so that a send that waits for this transaction fails. Otherwise its message would go into a
    -- queue that no client reads.
    PERFORM vtq.drop_queue(vtq_name);
    RETURN returned_ct;
END;
$$;

-- pg_temp._switch_triggers: disables or enables triggers of a table.
--   names   the triggers
--   action  DISABLE, ENABLE
CREATE OR REPLACE FUNCTION pg_temp._switch_triggers(relation regclass, names text[], action text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY names LOOP
        EXECUTE format('ALTER TABLE %s %s TRIGGER %I', relation, action, name);
    END LOOP;
END;
$$;

-- pg_temp._restore_settings: applies the changes since the import to PGMQ: dropped queues and notifications.
CREATE OR REPLACE FUNCTION pg_temp._restore_settings()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = error
AS $$
DECLARE
    dropped text;
    old regclass;
    queue record;
BEGIN
    PERFORM pg_temp._rename_for_partman('pgmq_before_vtq', 'pgmq', 'on');
    FOR dropped IN
        SELECT m.queue_name FROM pgmq.meta AS m
        WHERE lower(m.queue_name) NOT IN (SELECT lower(n.queue_name) FROM pgmq_of_vtq.meta AS n)
            AND to_regclass(format('pgmq.%I', 'q_' || lower(m.queue_name))) IS NOT NULL
    LOOP
        -- PGMQ's own function expects an archive, which is gone.
        old := format('pgmq.%I', 'q_' || lower(dropped));
        PERFORM pg_temp._leave_extension(old);
        EXECUTE format('DROP TABLE %s', old);
        IF to_regclass('pgmq.topic_bindings') IS NOT NULL THEN
            DELETE FROM pgmq.topic_bindings AS t WHERE t.queue_name = dropped;
        END IF;
        DELETE FROM pgmq.meta AS m WHERE m.queue_name = dropped;
    END LOOP;
    IF to_regprocedure('pgmq.enable_notify_insert(text, integer)') IS NOT NULL THEN
        FOR queue IN
            SELECT m.queue_name, t.throttle_interval_ms
            FROM pgmq.meta AS m
            LEFT JOIN pgmq_of_vtq.notify_insert_throttle AS t ON lower(t.queue_name) = lower(m.queue_name)
        LOOP
            IF queue.throttle_interval_ms IS NULL THEN
                EXECUTE 'SELECT pgmq.disable_notify_insert($1)' USING queue.queue_name;
            ELSE
                EXECUTE 'SELECT pgmq.enable_notify_insert($1, $2)' USING queue.queue_name, queue.throttle_interval_ms;
            END IF;
        END LOOP;
    END IF;
END;
$$;
