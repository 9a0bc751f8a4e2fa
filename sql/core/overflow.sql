-- The overflow partition of an archive, which takes the rows that no daily partition covers.
--
-- It is the default partition, and is created with its queue. Logical replication does not copy DDL, so the first row of a
-- partition that is added later would stop a subscription, for all of its tables.

-- vtq._may_run_ddl: whether vtq may create and drop the partitions of an archive by itself.
--   setting  the queue's catalog row
-- Unless the option auto_ddl is set, that depends on replication. A subscriber must keep the publisher's partitions.
CREATE OR REPLACE FUNCTION vtq._may_run_ddl(setting vtq._queue)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT setting.auto_ddl THEN
        RETURN false;
    ELSIF NOT (vtq._is_archive_published(setting.queue) OR vtq._is_subscriber(setting.queue)) THEN
        RETURN true;
    END IF;
    RETURN setting.options ? 'auto_ddl' OR EXISTS (SELECT FROM vtq._default AS d WHERE d.options ? 'auto_ddl');
END;
$$;

-- vtq._is_archive_published: whether a publication includes a queue's archive.
-- The view pg_publication_tables would list every table of the database for each queue.
CREATE OR REPLACE FUNCTION vtq._is_archive_published(queue text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    archive CONSTANT regclass := to_regclass(format('vtq.%I', queue || '_archive'));
    has_schema boolean := false;
BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_publication) THEN
        RETURN false;
    END IF;
    -- This catalog is new in PostgreSQL 15.
    IF to_regclass('pg_catalog.pg_publication_namespace') IS NOT NULL THEN
        EXECUTE format('SELECT EXISTS (SELECT FROM pg_catalog.%I AS n WHERE n.pnnspid = $1)', 'pg_publication_namespace')
        INTO has_schema USING 'vtq'::regnamespace;
    END IF;
    RETURN has_schema
        OR EXISTS (SELECT FROM pg_catalog.pg_publication AS p WHERE p.puballtables)
        OR EXISTS (SELECT FROM pg_catalog.pg_publication_rel AS r WHERE r.prrelid = archive);
END;
$$;

-- vtq._create_overflow: creates the overflow partition if it is missing.
CREATE OR REPLACE FUNCTION vtq._create_overflow(queue text)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT vtq._create_partition($1, n.name, NULL, NULL) FROM vtq._partition_name($1, 'infinity') AS n (name) WHERE to_regclass(n.name) IS NULL
$$;

-- vtq._is_overflow_in_use: whether vtq._retire_overflow must run before daily partitions can be added.
-- The size is used instead of a query, because a query sees only the rows of its snapshot. Up to 0.7.0, the partition had a
-- range without an upper bound, which also leaves no room for others.
CREATE OR REPLACE FUNCTION vtq._is_overflow_in_use(queue text)
RETURNS boolean
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce(pg_relation_size(o.partition) > 0 OR vtq._partition_start(o.partition) IS NOT NULL, false)
    FROM to_regclass(vtq._partition_name($1, 'infinity')) AS o (partition)
$$;

-- vtq._overflow_limit: the constraint by which vtq._retire_overflow has limited the overflow partition; null if there is none.
CREATE OR REPLACE FUNCTION vtq._overflow_limit(queue text)
RETURNS oid
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT k.oid FROM pg_catalog.pg_constraint AS k WHERE k.conrelid = to_regclass(vtq._partition_name($1, 'infinity')) AND k.conname = 'day'
$$;
