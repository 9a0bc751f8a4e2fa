-- The steps of `vtq migrate` that rebuild and repair queues.
--
-- Each returns a sentence for every repair, and for every failed repair with its remedy. A failed repair does not roll
-- back the others. Only a lock timeout is raised, so that `vtq migrate` tries again.

-- vtq._repair: runs all of these steps in one transaction.
--   is_rebuilt   whether the shared functions were just installed
--   writes   as vtq.create_queue
CREATE OR REPLACE FUNCTION vtq._repair(is_rebuilt boolean)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    name text;
BEGIN
    RETURN QUERY SELECT r FROM vtq._repair_catalog() AS r;
    IF is_rebuilt THEN
        RETURN QUERY SELECT r FROM vtq._rebuild_queues() AS r;
    END IF;
    FOR name IN SELECT q.queue FROM vtq._queue AS q ORDER BY q.queue COLLATE "C" LOOP
        RETURN QUERY SELECT r FROM vtq._repair_queue(name, is_rebuilt) AS r;
    END LOOP;
END;
$$;

-- vtq._repair_catalog: restores the queues that the catalog has lost, advances its sequences, and repairs the batches of queues that are gone.
--   writes   as vtq.create_queue
CREATE OR REPLACE FUNCTION vtq._repair_catalog()
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    name text;
BEGIN
    FOR name IN SELECT l FROM vtq._lost_queues() AS l LOOP
        BEGIN
            PERFORM vtq.create_queue(name, CASE
                WHEN (SELECT c.relpersistence FROM pg_catalog.pg_class AS c WHERE c.oid = to_regclass(format('vtq.%I', name))) = 'u'
                    THEN '{"unlogged": true}'::jsonb
                ELSE '{}'
            END);
            RETURN NEXT format('queue "%s" was missing from the catalog and was restored with the default options', name);
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            RAISE;
        WHEN OTHERS THEN
            RETURN NEXT format(
                'queue "%s" is missing from the catalog (%s). To restore it, run: SELECT vtq.create_queue(%L)', name, SQLERRM, name
            );
        END;
    END LOOP;
    RETURN QUERY SELECT r FROM vtq._advance_sequences(NULL) AS r;
    IF has_table_privilege('vtq._batch_count', 'SELECT') THEN
        RETURN QUERY
        SELECT r
        FROM (SELECT c.queue FROM vtq._batch_count AS c WHERE c.queue <> '' EXCEPT SELECT q.queue FROM vtq._queue AS q) AS gone
        CROSS JOIN LATERAL vtq._repair_batches(gone.queue) AS r;
    END IF;
END;
$$;

-- vtq._rebuild_queues: rebuilds the functions of all queues, in the transaction that installs the shared functions.
--   writes   pg_proc; the tables of queues that were created since `vtq migrate` changed the others
-- Only the changes to those tables take a lock that a send needs, so they come last.
CREATE OR REPLACE FUNCTION vtq._rebuild_queues()
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    name text;
BEGIN
    -- vtq.create_queue shares this lock. Until the commit, it would create a queue with the old functions.
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.defaults', 0));
    FOR name IN
        SELECT q.queue FROM vtq._queue AS q WHERE to_regclass(format('vtq.%I', q.queue)) IS NOT NULL ORDER BY q.queue COLLATE "C"
    LOOP
        PERFORM pg_advisory_xact_lock(hashtextextended('vtq.queue.' || name, 0));
        BEGIN
            PERFORM vtq._create_functions(name);
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            RAISE;
        WHEN OTHERS THEN
            RETURN NEXT format('the functions of queue "%s" could not be rebuilt (%s). To try again, run: SELECT vtq._create_functions(%L)', name, SQLERRM, name);
        END;
    END LOOP;
    PERFORM vtq._add_columns();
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
    PERFORM vtq._confine_ids(name);
    RETURN QUERY SELECT r FROM vtq._advance_sequences(name) AS r;
    RETURN QUERY SELECT r FROM vtq._repair_batches(name) AS r;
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
