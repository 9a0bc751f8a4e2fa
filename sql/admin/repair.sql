-- Repairing all queues, which is the last step of `vtq migrate`.

-- vtq._repair: repairs queues that a restore, a cutover or a manual change has left incomplete.
--   is_rebuilt   whether to rebuild all per-queue functions
--   returns  a sentence for each repair, and for each failed repair with its remedy
--   writes   as vtq.create_queue
-- This is the last step of `vtq migrate`. A failed repair is reported and does not roll back the others.
CREATE OR REPLACE FUNCTION vtq._repair(is_rebuilt boolean)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    name text;
    missing text;
    begins_at bigint;
    has_many_queues boolean := vtq._has_many_queues();
BEGIN
    FOR name IN SELECT l FROM vtq._lost_queues() AS l LOOP
        BEGIN
            PERFORM vtq.create_queue(name, CASE
                WHEN (SELECT c.relpersistence FROM pg_catalog.pg_class AS c WHERE c.oid = to_regclass(format('vtq.%I', name))) = 'u'
                    THEN '{"unlogged": true}'::jsonb
                ELSE '{}'
            END);
            RETURN NEXT format('queue "%s" was missing from the catalog and was restored with the default options', name);
        EXCEPTION WHEN OTHERS THEN
            RETURN NEXT format(
                'queue "%s" is missing from the catalog (%s). To restore it, run: SELECT vtq.create_queue(%L)', name, SQLERRM, name
            );
        END;
    END LOOP;
    IF is_rebuilt THEN
        PERFORM vtq._add_columns();
    END IF;
    FOR name IN SELECT q.queue FROM vtq._queue AS q ORDER BY q.queue COLLATE "C" LOOP
        -- This has its own block, because the steps below fail for a queue of another role, which needs the new functions too.
        BEGIN
            IF is_rebuilt AND to_regclass(format('vtq.%I', name)) IS NOT NULL THEN
                PERFORM pg_advisory_xact_lock(hashtextextended('vtq.queue.' || name, 0));
                PERFORM vtq._create_functions(name);
            END IF;
        EXCEPTION WHEN OTHERS THEN
            RETURN NEXT format('the functions of queue "%s" could not be rebuilt (%s). To try again, run: SELECT vtq._create_functions(%L)', name, SQLERRM, name);
        END;
        BEGIN
            -- The same lock as in vtq.create_queue, which an application may call concurrently.
            IF NOT has_many_queues OR NOT vtq._is_complete(name) THEN
                PERFORM pg_advisory_xact_lock(hashtextextended('vtq.queue.' || name, 0));
            END IF;
            IF NOT vtq._is_complete(name) THEN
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
            begins_at := vtq._advance_ids(name);
            IF begins_at IS NOT NULL THEN
                RETURN NEXT format('queue "%s" would have reused message IDs; its sequence now continues at %s', name, begins_at);
            END IF;
        EXCEPTION WHEN OTHERS THEN
            RETURN NEXT format('queue "%s" could not be repaired (%s). To try again, run: SELECT vtq.create_queue(%L)', name, SQLERRM, name);
        END;
    END LOOP;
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
