-- What health and statistics can see of the clients that use a queue through schema pgmq.

-- vtq._pgmq_archive: the table into which pgmq.archive moves a queue's messages.
--   queue    queue name
--   returns  null if PGMQ's clients do not have the queue
-- It reads only the system catalogs, so it needs neither schema pgmq nor a privilege on it.
CREATE OR REPLACE FUNCTION vtq._pgmq_archive(queue text)
RETURNS regclass
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN (
        SELECT a.oid
        FROM pg_catalog.pg_inherits AS i
        JOIN pg_catalog.pg_class AS p ON p.oid = i.inhparent AND p.relnamespace = to_regnamespace('pgmq')
        JOIN pg_catalog.pg_class AS a ON a.relnamespace = p.relnamespace AND a.relname = ('a' || substr(p.relname, 2))::name
        WHERE i.inhrelid = to_regclass(format('vtq.%I', queue))
    );
END;
$$;

-- vtq._readable_pgmq_archive: vtq._pgmq_archive, or null if the caller may not read it.
CREATE OR REPLACE FUNCTION vtq._readable_pgmq_archive(queue text)
RETURNS regclass
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    archive regclass := vtq._pgmq_archive(queue);
BEGIN
    RETURN CASE WHEN has_table_privilege(archive, 'SELECT') AND has_schema_privilege(to_regnamespace('pgmq'), 'USAGE') THEN archive END;
END;
$$;

-- vtq._pgmq_archived: the messages that PGMQ's clients have archived recently.
--   queue    queue name
--   from_at  the start of the period
--   returns  no row if the queue has no such archive that the caller may read. Otherwise done_ct: a lower bound ·
--            first_at, last_done_at: of the messages that were checked · is_cut: whether all of those are in the period, and
--            there may be more · run, wait: p50 and p95
--   index    primary key
-- The archive has no index on the time, and users delete from it. So the messages with the 5000 highest IDs are checked.
CREATE OR REPLACE FUNCTION vtq._pgmq_archived(queue text, from_at timestamptz)
RETURNS TABLE (done_ct bigint, first_at timestamptz, last_done_at timestamptz, is_cut boolean, run interval[], wait interval[])
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_indexscan = on
SET jit = off
AS $$
DECLARE
    archive regclass := vtq._readable_pgmq_archive(queue);
BEGIN
    IF archive IS NULL THEN
        RETURN;
    END IF;
    RETURN QUERY EXECUTE format($sql$
        SELECT count(*) FILTER (WHERE a.archived_at >= $1), min(a.archived_at), max(a.archived_at),
            count(*) FILTER (WHERE a.archived_at >= $1) = 5000,
            percentile_disc('{0.5,0.95}'::float8[]) WITHIN GROUP (ORDER BY a.archived_at - a.last_read_at)
                FILTER (WHERE a.archived_at >= $1),
            percentile_disc('{0.5,0.95}'::float8[]) WITHIN GROUP (ORDER BY a.last_read_at - a.enqueued_at)
                FILTER (WHERE a.archived_at >= $1 AND a.read_ct = 1)
        FROM (SELECT r.archived_at, r.last_read_at, r.enqueued_at, r.read_ct FROM %s AS r ORDER BY r.msg_id DESC LIMIT 5000) AS a
    $sql$, archive) USING from_at;
END;
$$;

-- vtq._has_pgmq_reader: whether a PGMQ client without a name has read a queue in the last two minutes.
--   queue    queue name
--   index    primary key of vtq._pgmq_reader
-- sql/pgmq/presence.sql writes the row.
CREATE OR REPLACE FUNCTION vtq._has_pgmq_reader(queue text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    -- A standby cannot read an unlogged table.
    IF has_table_privilege(to_regclass('vtq._pgmq_reader'), 'SELECT') IS NOT TRUE OR pg_is_in_recovery() THEN
        RETURN false;
    END IF;
    RETURN EXISTS (
        SELECT FROM vtq._pgmq_reader AS r WHERE r.queue = _has_pgmq_reader.queue AND r.until > clock_timestamp()
    );
END;
$$;

-- vtq._is_pgmq_copy: whether a trigger, an index or a constraint is a copy of one in schema pgmq. See sql/pgmq/copies.sql.
--   object, catalog   as in obj_description
CREATE OR REPLACE FUNCTION vtq._is_pgmq_copy(object oid, catalog name)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT starts_with(obj_description($1, $2), 'Copy of: ') IS TRUE
$$;
