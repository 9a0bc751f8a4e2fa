-- Creating, dropping and repairing queues.

-- vtq.create_queue: creates a queue, or repairs one that lacks a table or whose id sequence was reset.
--   queue    queue name: 1 to 47 bytes, ^[a-z0-9][a-z0-9_-]*$, not ending in _dlq, _archive, _attempts
--   options  see vtq._default_options; omitted options get their defaults
--   returns  true if the queue was created, false if it already existed
--   writes   vtq._queue and the four tables of the queue
--   raises   22023; VT002 when the queue exists and an option that is given differs from the one it has; VT005 as
--            vtq._take_name
-- Concurrent calls are safe. If the queue needs no repair, only read locks are taken on its tables.
CREATE OR REPLACE FUNCTION vtq.create_queue(queue text, options jsonb DEFAULT '{}')
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    is_new boolean := false;
    different text;
BEGIN
    PERFORM vtq._check_queue(queue);
    PERFORM vtq._check_options(options);
    PERFORM vtq._check_durations(options);
    IF NOT vtq._is_complete(queue) THEN
        PERFORM pg_advisory_xact_lock(hashtextextended('vtq.queue.' || queue, 0));
        is_new := NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = create_queue.queue);
        IF is_new THEN
            PERFORM vtq._take_name(queue, NULL);
            -- Wait for any concurrent change of the default options.
            PERFORM pg_advisory_xact_lock_shared(hashtextextended('vtq.defaults', 0));
            PERFORM vtq._apply_options(queue, options);
        END IF;
        PERFORM vtq._create_missing(queue);
        IF is_new THEN
            PERFORM vtq._apply_patterns(queue);
            -- Workers may still be sleeping on a dropped queue of this name. Their announcements were dropped with it,
            -- so no send would notify them.
            PERFORM pg_notify('vtq_' || queue, '');
            PERFORM vtq._notify_queue_change();
        END IF;
    END IF;
    PERFORM vtq._confine_ids(queue);
    -- A new message must not reuse an id from the dead letters, the attempts or the archive. That could happen if the
    -- table was lost, or was copied from another server without its sequence.
    PERFORM vtq._advance_ids(queue);
    IF is_new THEN
        PERFORM vtq._continue_ids(queue);
    ELSE
        -- Repeating the same call is fine, but an option that differs must not be silently ignored.
        SELECT format('%s is %s, but %s was requested', o.key, vtq._shown_options(vtq.queue_options(queue)) -> o.key, o.value)
        INTO different
        FROM jsonb_each(vtq._shown_options(options)) AS o
        WHERE CASE
            -- 90 and "90 s" are the same duration.
            WHEN o.key ~ '(timeout|retention|aging)$' THEN
                vtq._seconds(o.key, o.value, '0', '36500 days')
                    IS DISTINCT FROM vtq._seconds(o.key, vtq.queue_options(queue) -> o.key, '0', '36500 days')
            ELSE
                vtq._check_options(jsonb_build_object(o.key, o.value)) -> o.key
                    IS DISTINCT FROM vtq.queue_options(queue) -> o.key
        END
        LIMIT 1;
        IF FOUND THEN
            RAISE EXCEPTION 'queue "%" already exists with different options: %', queue, different
                USING ERRCODE = 'VT002', SCHEMA = 'vtq', TABLE = queue,
                    HINT = format('Change it: SELECT vtq.set_queue(%L, %L);', queue, vtq._shown_options(options));
        END IF;
    END IF;
    RETURN is_new;
END;
$$;

COMMENT ON FUNCTION vtq.create_queue(text, jsonb)
    IS 'Creates a queue, or repairs its missing tables: vtq.create_queue(''orders'', ''{"max_attempts": 8}''). Returns true if the queue is new.';

-- vtq.drop_queue: drops a queue with its queued messages, dead letters, archive and attempts.
--   queue    queue name
--   returns  false if the queue did not exist
--   raises   22023, 40001; VT005 while another queue's option on_dead or on_redrive names this queue
CREATE OR REPLACE FUNCTION vtq.drop_queue(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    from_queue text;
    option text;
    function regprocedure;
    batch_ids bigint[];
    child_batch_ids bigint[] := '{}';
BEGIN
    PERFORM vtq._check_queue(queue);
    PERFORM vtq._share_schema_lock();
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.queue.' || queue, 0));
    from_queue := vtq._notice_sender(queue);
    IF from_queue IS NOT NULL THEN
        option := (SELECT min(n.option) FROM vtq._notice_queues((vtq._setting(from_queue)).options) AS n WHERE n.to_queue = queue);
        RAISE EXCEPTION 'queue "%" cannot be dropped: option % of queue "%" refers to it', queue, option, from_queue
            USING ERRCODE = 'VT005', HINT = format('Remove the option: SELECT vtq.set_queue(%L, ''{"%s": null}'');', from_queue, option);
    END IF;
    DELETE FROM vtq._queue AS q WHERE q.queue = drop_queue.queue;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM vtq._notify_queue_change();
    PERFORM vtq._call_pgmq_hook('_detach', queue);
    -- This locks the tables. Until then, other transactions may still add the rows that are deleted below.
    batch_ids := vtq._detach_batches(queue);
    PERFORM vtq._require_visible_rows(queue, ARRAY(SELECT t.name FROM vtq._shared_tables() AS t WHERE t.on_drop = 'delete'));
    PERFORM vtq._rename_forwarding(queue, NULL);
    IF vtq._may_have_steps() THEN
        child_batch_ids := vtq._batches_started_in(queue);
        PERFORM vtq._keep_child_results(queue);
    END IF;
    -- Unless a session is waiting, the next queue of this name starts again at 1. Test suites rely on that.
    IF vtq._drop_results(queue) THEN
        PERFORM vtq._release_name(queue, true);
    END IF;
    PERFORM vtq._delete_shared_rows(queue);
    EXECUTE format(
        'DROP TABLE IF EXISTS vtq.%I, vtq.%I, vtq.%I, vtq.%I, vtq.%I',
        queue, queue || '_dlq', queue || '_archive', queue || '_attempts', '_' || queue || '_removed'
    );
    -- A function that another role added during an upgrade may have to stay. It is harmless without the tables.
    FOR function IN
        SELECT f.function FROM vtq._installed_functions(queue) AS f
        WHERE f.is_owned OR pg_has_role((SELECT s.nspowner FROM pg_catalog.pg_namespace AS s WHERE s.nspname = 'vtq'), 'USAGE')
    LOOP
        EXECUTE format('DROP FUNCTION %s', function);
    END LOOP;
    PERFORM vtq._end_runs(child_batch_ids, NULL);
    PERFORM vtq.batch_finish(batch_ids);
    RETURN true;
END;
$$;

COMMENT ON FUNCTION vtq.drop_queue(text) IS 'Drops a queue and all of its messages. Returns false if it does not exist.';

-- vtq._delete_shared_rows: deletes the rows of a queue that is being dropped from the shared tables.
--   queue    queue name; the caller has locked its tables
--   index    primary keys, so that rows are locked in the order in which workers lock them
-- A role whose privileges were granted by hand may lack some. That matters only for rows that are not disposable.
CREATE OR REPLACE FUNCTION vtq._delete_shared_rows(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    shared record;
BEGIN
    FOR shared IN
        SELECT coalesce(t.view, t.name) AS relation, t.queue_column FROM vtq._shared_tables() AS t
        WHERE t.on_drop = 'delete' AND pg_relation_size(to_regclass('vtq.' || t.name)) > 0
            AND (t.subject IS NOT NULL OR has_table_privilege(to_regclass('vtq.' || t.name), 'DELETE'))
    LOOP
        EXECUTE format('DELETE FROM vtq.%I AS t WHERE t.%I = $1', shared.relation, shared.queue_column) USING queue;
    END LOOP;
END;
$$;

-- vtq._create_missing: creates the missing tables of a queue, its functions, its front sequence and its trigger.
--   queue    queue name; its row is in the catalog and the caller holds the queue's lock
--   raises   VT004 if a table was moved to another schema, because an empty table would silently replace it
--   writes   the tables of the queue, its functions, and the sequence vtq."_<queue>_front"; as vtq._drop_lost_members
CREATE OR REPLACE FUNCTION vtq._create_missing(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    moved_table regclass;
    previous_role text;
BEGIN
    SELECT vtq._moved(queue || s.suffix) INTO moved_table
    FROM unnest('{"",_dlq,_attempts,_archive}'::text[]) AS s (suffix)
    WHERE vtq._moved(queue || s.suffix) IS NOT NULL
    LIMIT 1;
    -- If the queue is new, a table of that name in another schema is unrelated: it belongs to another application, or
    -- to an older vtq schema that was renamed.
    IF moved_table IS NOT NULL AND to_regproc(vtq._per_queue_function(queue, 'ack')) IS NOT NULL THEN
        RAISE EXCEPTION 'a table of queue "%" has been moved to %', queue, moved_table
            USING ERRCODE = 'VT004', SCHEMA = 'vtq', TABLE = queue, CONSTRAINT = 'table_moved',
                HINT = format('Move it back: ALTER TABLE %s SET SCHEMA vtq;', moved_table);
    END IF;
    IF vtq._missing_member_table(ARRAY[queue]) IS NOT NULL THEN
        PERFORM vtq._drop_lost_members(queue);
    END IF;
    previous_role := vtq._become_owner('vtq', queue);
    IF to_regclass(format('vtq.%I', queue)) IS NULL THEN
        PERFORM vtq._create_live(q.queue, q.unlogged) FROM vtq._queue AS q WHERE q.queue = _create_missing.queue;
        PERFORM vtq._use_lz4(queue);
    END IF;
    IF to_regclass(format('vtq.%I', queue || '_dlq')) IS NULL THEN
        PERFORM vtq._create_dlq(queue);
    END IF;
    IF to_regclass(format('vtq.%I', queue || '_attempts')) IS NULL THEN
        PERFORM vtq._create_attempts(queue);
    END IF;
    IF to_regclass(format('vtq.%I', queue || '_archive')) IS NULL THEN
        PERFORM vtq._create_archive(queue);
        PERFORM vtq._create_overflow(queue);
        UPDATE vtq._queue AS q SET archive_until = '-infinity'
        WHERE q.queue = _create_missing.queue AND NOT vtq._is_subscriber(q.queue);
        PERFORM vtq._prepare_archive(queue);
    END IF;
    PERFORM vtq._create_undo_table(queue);
    PERFORM vtq._disable_vacuum_truncation(queue);
    -- Dropping vtq._wake with CASCADE also drops the triggers that call it.
    IF NOT EXISTS (
        SELECT FROM pg_catalog.pg_trigger AS t
        WHERE t.tgrelid = to_regclass(format('vtq.%I', queue)) AND t.tgfoid = to_regproc('vtq._wake')
    ) THEN
        EXECUTE format(
            'CREATE TRIGGER wake AFTER INSERT ON vtq.%I FOR EACH STATEMENT EXECUTE FUNCTION vtq._wake()', queue
        );
    END IF;
    PERFORM vtq._create_vt_check(queue);
    PERFORM vtq._create_functions(queue);
    PERFORM vtq._restore_role(previous_role);
    PERFORM vtq._call_pgmq_hook('_repair', queue);
END;
$$;

-- vtq._call_pgmq_hook: reports a change of a queue to schema pgmq, if `vtq migrate --pgmq` has installed that schema.
--   operation  _detach: the queue is about to be dropped · _repair: its tables were recreated
--   queue    queue name
CREATE OR REPLACE FUNCTION vtq._call_pgmq_hook(operation text, queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- The real PGMQ has no such function. Unlike to_regproc, this check needs no privilege on its schema.
    IF EXISTS (
        SELECT FROM pg_catalog.pg_proc AS p WHERE p.pronamespace = to_regnamespace('pgmq') AND p.proname = operation
    ) THEN
        EXECUTE format('SELECT pgmq.%I($1)', operation) USING queue;
    END IF;
END;
$$;

-- vtq._is_complete: whether a queue exists with all of its tables and functions, its front and its trigger.
--   queue    queue name
CREATE OR REPLACE FUNCTION vtq._is_complete(queue text)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = $1)
        AND to_regclass(format('vtq.%I', $1)) IS NOT NULL
        AND to_regclass(format('vtq.%I', $1 || '_dlq')) IS NOT NULL
        AND to_regclass(format('vtq.%I', $1 || '_archive')) IS NOT NULL
        AND to_regclass(format('vtq.%I', $1 || '_attempts')) IS NOT NULL
        AND to_regclass(format('vtq.%I', '_' || $1 || '_removed')) IS NOT NULL
        AND to_regclass(format('vtq.%I', '_' || $1 || '_front')) IS NOT NULL
        AND EXISTS (
            SELECT FROM pg_catalog.pg_trigger AS t
            WHERE t.tgrelid = to_regclass(format('vtq.%I', $1)) AND t.tgfoid = to_regproc('vtq._wake')
        )
        AND NOT EXISTS (SELECT FROM vtq._missing_operations($1))
$$;

-- vtq._moved: finds a table of vtq that was moved to another schema.
--   name     the table's name, without a schema
--   returns  the table with its schema; null: it was not moved
-- The table is recognised by the name of its primary key, which moves with it.
CREATE OR REPLACE FUNCTION vtq._moved(name text)
RETURNS regclass
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT c.oid::regclass
    FROM pg_catalog.pg_class AS c
    JOIN pg_catalog.pg_constraint AS k ON k.conrelid = c.oid
    WHERE c.relname = $1 AND k.conname = '_' || $1 || '_pkey' AND c.relnamespace <> 'vtq'::regnamespace
        AND to_regclass(format('vtq.%I', $1)) IS NULL
    ORDER BY c.oid
    LIMIT 1
$$;
