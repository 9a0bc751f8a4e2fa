-- The steps of `vtq migrate` that rebuild and repair queues.
--
-- Each returns a sentence for every repair, and for every failed repair with its remedy. A failed repair does not roll
-- back the others. Only a lock timeout is raised, so that `vtq migrate` tries again.

-- vtq._repair_catalog: repairs the shared tables and their sequences, and reports what only an operator can repair.
--   writes   as vtq.create_queue
-- `vtq migrate` has already restored each lost queue in a separate transaction.
CREATE OR REPLACE FUNCTION vtq._repair_catalog()
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
BEGIN
    RETURN QUERY SELECT r FROM vtq._advance_sequences(NULL) AS r;
    RETURN QUERY SELECT format('%s: %s. To fix it, run: %s', d.object, d.says, d.remedy) FROM vtq._doctor_search_path() AS d;
    PERFORM vtq._move_old_rows(), vtq._convert_old_batches()
    FROM pg_catalog.pg_class AS c WHERE c.oid = 'vtq._queue'::regclass AND pg_has_role(c.relowner, 'USAGE');
    IF has_table_privilege('vtq._batch_count', 'SELECT') THEN
        RETURN QUERY
        SELECT r
        FROM (SELECT c.queue FROM vtq._batch_count AS c WHERE c.queue <> '' EXCEPT SELECT q.queue FROM vtq._queue AS q) AS gone
        CROSS JOIN LATERAL vtq._repair_batches(gone.queue) AS r;
        RETURN QUERY SELECT format('%s: %s. Run vtq doctor', d.object, d.says) FROM vtq._doctor_members(NULL) AS d;
    END IF;
    PERFORM vtq._keep_index_partial(NULL);
END;
$$;

-- vtq._restore_queue: adds one of vtq._lost_queues to the catalog.
--   writes   as vtq.create_queue
CREATE OR REPLACE FUNCTION vtq._restore_queue(name text)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    live CONSTANT regclass := to_regclass(format('vtq.%I', name));
BEGIN
    -- A subscriber gets the row from its publisher.
    IF live IS NULL OR vtq._is_subscriber(name) THEN
        RETURN;
    END IF;
    IF vtq.create_queue(name, CASE
        WHEN (SELECT c.relpersistence FROM pg_catalog.pg_class AS c WHERE c.oid = live) = 'u' THEN '{"unlogged": true}'::jsonb
        ELSE '{}'
    END) THEN
        RETURN NEXT format('queue "%s" was missing from the catalog and was restored with the default options', name);
    END IF;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RAISE;
WHEN OTHERS THEN
    RETURN NEXT format(
        'queue "%s" is missing from the catalog (%s). To restore it, run: SELECT vtq.create_queue(%L)', name, SQLERRM, name
    );
END;
$$;

-- vtq._prepare_queues: gives all queues what the new shared functions need, in the transaction that installs those.
--   writes   pg_proc; the tables of queues that were created since `vtq migrate` changed the others; as vtq._move_old_rows
-- It adds only the missing per-queue functions, because a new function takes no lock. vtq._rebuild_queue replaces the
-- others later. Only the last two calls take locks that other sessions need.
CREATE OR REPLACE FUNCTION vtq._prepare_queues()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    missing record;
BEGIN
    -- vtq.create_queue shares this lock. Until the commit, it would create a queue with the old functions.
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.defaults', 0));
    FOR missing IN
        SELECT q.queue, o.operation
        FROM vtq._queue AS q CROSS JOIN vtq._missing_operations(q.queue) AS o (operation)
        WHERE to_regclass(format('vtq.%I', q.queue)) IS NOT NULL
        -- This excludes a rename and a drop. A row lock needs no space in the server's lock table.
        FOR KEY SHARE OF q
    LOOP
        PERFORM vtq._create_function(
            vtq._per_queue_function(missing.queue, missing.operation),
            vtq._for_queue(vtq._per_queue_sql(missing.operation), missing.queue)
        );
    END LOOP;
    PERFORM vtq._add_columns();
    PERFORM vtq._move_old_rows();
END;
$$;

-- vtq._rebuild_queue: replaces the outdated functions of a queue, also in schema pgmq.
--   name     queue name; nothing happens if the queue does not exist
--   writes   pg_proc
CREATE OR REPLACE FUNCTION vtq._rebuild_queue(name text)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.queue.' || name, 0));
    IF NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = name AND to_regclass(format('vtq.%I', name)) IS NOT NULL) THEN
        RETURN;
    END IF;
    PERFORM vtq._create_functions(name);
    PERFORM vtq._transfer_functions(name);
    IF vtq._is_known_to_pgmq(name) THEN
        RETURN QUERY EXECUTE 'SELECT pgmq._repair($1)' USING name;
    END IF;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RAISE;
WHEN OTHERS THEN
    RETURN NEXT format(
        'the functions of queue "%s" could not be rebuilt (%s). To try again, run: SELECT vtq._create_functions(%L)',
        name, SQLERRM, name
    );
END;
$$;

-- vtq._transfer_functions: gives the functions of a queue to the owner of its table, who must be able to rebuild them.
--   writes   pg_proc
-- Since PostgreSQL 16, a transfer needs the SET option of the membership.
CREATE OR REPLACE FUNCTION vtq._transfer_functions(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    keeper CONSTANT oid := (SELECT c.relowner FROM pg_catalog.pg_class AS c WHERE c.oid = to_regclass(format('vtq.%I', queue)));
    membership CONSTANT text := CASE WHEN current_setting('server_version_num')::integer >= 160000 THEN 'SET' ELSE 'MEMBER' END;
    function regprocedure;
BEGIN
    IF (has_schema_privilege(keeper, 'vtq', 'CREATE') AND pg_has_role(keeper, membership)) IS NOT TRUE THEN
        RETURN;
    END IF;
    FOR function IN
        SELECT f.function FROM vtq._installed_functions(queue) AS f
        WHERE f.is_owned AND (SELECT p.proowner FROM pg_catalog.pg_proc AS p WHERE p.oid = f.function) <> keeper
    LOOP
        EXECUTE format('ALTER FUNCTION %s OWNER TO %s', function, keeper::regrole);
    END LOOP;
END;
$$;

-- vtq._repair_queue: repairs a queue that a restore, a cutover or a manual change has left incomplete.
--   name         queue name; nothing happens if the queue does not exist
--   is_rebuilt   whether its functions were just rebuilt
--   writes   as vtq.create_queue
CREATE OR REPLACE FUNCTION vtq._repair_queue(name text, is_rebuilt boolean)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    missing text;
    has_many_queues boolean := vtq._has_many_queues();
BEGIN
    -- The same lock as in vtq.create_queue, which an application may call concurrently.
    IF NOT has_many_queues OR NOT vtq._is_complete(name) THEN
        PERFORM pg_advisory_xact_lock(hashtextextended('vtq.queue.' || name, 0));
    END IF;
    IF NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = _repair_queue.name) THEN
        RETURN;
    ELSIF NOT vtq._is_complete(name) THEN
        SELECT string_agg(t.name, ', ') INTO missing
        FROM (
            SELECT format('vtq.%I', name || s.suffix) AS name FROM unnest('{"",_dlq,_attempts,_archive}'::text[]) AS s (suffix)
            UNION ALL
            -- Queues from an older vtq do not have this table yet, so an upgrade does not report it as missing.
            SELECT format('vtq.%I', '_' || name || '_removed') WHERE NOT is_rebuilt
        ) AS t
        WHERE to_regclass(t.name) IS NULL;
        PERFORM vtq._create_missing(name);
        IF missing IS NOT NULL OR NOT is_rebuilt THEN
            RETURN NEXT format('queue "%s" was missing %s and was repaired', name, coalesce(missing, 'some of its functions'));
        END IF;
    END IF;
    -- Earlier releases gave this key the name that the key of a queue "<name>_removed" needs.
    IF EXISTS (
        SELECT FROM pg_catalog.pg_constraint AS k JOIN pg_catalog.pg_class AS c ON c.oid = k.conrelid
        WHERE c.oid = to_regclass(format('vtq.%I', '_' || name || '_removed')) AND pg_has_role(c.relowner, 'USAGE')
            AND k.conname = '_' || name || '_removed_pkey'
    ) THEN
        EXECUTE format('ALTER INDEX vtq.%I RENAME TO %I', '_' || name || '_removed_pkey', '_' || name || '.removed_pkey');
    END IF;
    -- Logical replication copies only the tables that existed when it was set up, not later partitions. An ack
    -- fails if archive_until promises a partition that is missing. Any other partition can wait for maintenance.
    PERFORM vtq._prepare_archive(name)
    FROM vtq._queue AS q
    WHERE q.queue = name AND (
        NOT has_many_queues
        OR q.archive_until > clock_timestamp() AND vtq._partition_for(name, (clock_timestamp() AT TIME ZONE 'GMT')::date) IS NULL
    );
    -- This holds several locks per queue, so maintenance does it where there are many queues.
    PERFORM vtq._disable_vacuum_truncation(name) WHERE NOT has_many_queues;
    PERFORM vtq._count_old_dead_members(name), vtq._save_old_buckets(name), vtq._record_old_result_errors(name) WHERE is_rebuilt;
    PERFORM vtq._apply_default_attempts(name);
    PERFORM vtq._confine_ids(name);
    RETURN QUERY SELECT r FROM vtq._advance_sequences(name) AS r;
    PERFORM vtq._transfer_functions(name);
    -- These come last, because their locks block sends until the transaction ends.
    PERFORM vtq._drop_kindless_index(name);
    PERFORM vtq._create_vt_check(name);
    PERFORM vtq._keep_index_partial(name);
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    RAISE;
WHEN OTHERS THEN
    RETURN NEXT format('queue "%s" could not be repaired (%s). To try again, run: SELECT vtq.create_queue(%L)', name, SQLERRM, name);
END;
$$;

-- vtq._lost_queues: queues that have tables but no row in the catalog.
--   returns  their names, in order
-- This happens in a copy without the catalog's rows, and after every table of a database was truncated. Only a table
-- with the columns of a queue's main table counts as a queue.
CREATE OR REPLACE FUNCTION vtq._lost_queues()
RETURNS SETOF text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT c.relname::text
    FROM pg_catalog.pg_class AS c
    WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind = 'r'
        AND c.relname ~ '^[a-z0-9][a-z0-9_-]*$' AND c.relname !~ '_(dlq|archive|attempts)$' AND octet_length(c.relname) <= 47
        AND NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = c.relname)
        AND 5 = (
            SELECT count(*) FROM pg_catalog.pg_attribute AS a
            WHERE a.attrelid = c.oid AND NOT a.attisdropped
                AND a.attname = ANY ('{msg_id,ready_at,vt,read_ct,message}')
        )
    ORDER BY c.relname COLLATE "C"
$$;
