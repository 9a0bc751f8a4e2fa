-- Creating, listing and dropping PGMQ queues. Each is a vtq queue plus the objects that clients access directly: see
-- sql/pgmq/attach.sql.

-- pgmq.create: creates a queue, or makes an existing vtq queue available to PGMQ clients.
--   queue_name   up to 47 bytes; case-insensitive, but listed as given
--   writes   pgmq.meta; as pgmq._attach and vtq.create_queue
--   raises   P0001
-- If the queue exists, its owner's call only applies what was added to its table.
CREATE OR REPLACE FUNCTION pgmq.create(queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq._create(queue_name, false, false);
END;
$$;

COMMENT ON FUNCTION pgmq.create(text) IS 'Creates a queue, or makes an existing vtq queue available to PGMQ clients.';

-- pgmq.create_non_partitioned: the same.
CREATE OR REPLACE FUNCTION pgmq.create_non_partitioned(queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq._create(queue_name, false, false);
END;
$$;

COMMENT ON FUNCTION pgmq.create_non_partitioned(text) IS 'The same as pgmq.create.';

-- pgmq.create_unlogged: creates a queue whose queued messages are lost if the server crashes.
CREATE OR REPLACE FUNCTION pgmq.create_unlogged(queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq._create(queue_name, true, false);
END;
$$;

COMMENT ON FUNCTION pgmq.create_unlogged(text) IS 'Creates an unlogged queue. Its queued messages are lost if the server crashes.';

-- pgmq.create_partitioned: creates a queue like any other, and lists it as partitioned.
--   partition_interval, retention_interval, premake   not used
--   raises   42P07 if it exists; clients expect this error only from this function
-- A vtq queue does not grow with the messages it has processed, and its archive is partitioned by day.
CREATE OR REPLACE FUNCTION pgmq.create_partitioned(
    queue_name text,
    partition_interval text DEFAULT '10000',
    retention_interval text DEFAULT '100000',
    premake integer DEFAULT 4
)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq.acquire_queue_lock(queue_name);
    IF pgmq._is_listed(queue_name) THEN
        RAISE EXCEPTION 'relation "q_%" already exists', lower(queue_name) USING ERRCODE = '42P07';
    END IF;
    PERFORM pgmq._create(queue_name, false, true);
END;
$$;

COMMENT ON FUNCTION pgmq.create_partitioned(text, text, text, integer)
    IS 'Creates an ordinary queue, and lists it as partitioned.';

-- pgmq.convert_archive_partitioned: does nothing: vtq needs no pg_partman.
CREATE OR REPLACE FUNCTION pgmq.convert_archive_partitioned(
    table_name text,
    partition_interval text DEFAULT '10000',
    retention_interval text DEFAULT '100000',
    leading_partition integer DEFAULT 10
)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RAISE NOTICE 'the archive of queue "%" remains unpartitioned', table_name;
END;
$$;

COMMENT ON FUNCTION pgmq.convert_archive_partitioned(text, text, text, integer) IS 'Does nothing, because vtq does not use pg_partman.';

-- pgmq.detach_archive: does nothing: no archive belongs to an extension here.
CREATE OR REPLACE FUNCTION pgmq.detach_archive(queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
END;
$$;

COMMENT ON FUNCTION pgmq.detach_archive(text) IS 'Does nothing, because the archives do not belong to an extension.';

-- pgmq.drop_queue: removes a queue with everything in it: messages, dead letters, both archives.
--   returns  false, with a NOTICE, if it did not exist
CREATE OR REPLACE FUNCTION pgmq.drop_queue(queue_name text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq.acquire_queue_lock(queue_name);
    IF NOT pgmq._is_listed(queue_name) THEN
        RAISE NOTICE 'pgmq queue `%` does not exist', queue_name;
        RETURN false;
    END IF;
    PERFORM pgmq._detach(pgmq._queue(queue_name));
    PERFORM vtq.drop_queue(pgmq._queue(queue_name));
    RETURN true;
END;
$$;

COMMENT ON FUNCTION pgmq.drop_queue(text) IS 'Drops a queue and all of its messages. Returns false if it does not exist.';

-- pgmq.drop_queue: the same, for older clients that specify whether the queue is partitioned.
--   returns  true, also when there was no such queue, as those clients expect
CREATE OR REPLACE FUNCTION pgmq.drop_queue(queue_name text, partitioned boolean)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq.drop_queue(queue_name);
    RETURN true;
END;
$$;

COMMENT ON FUNCTION pgmq.drop_queue(text, boolean) IS 'Drops a queue, for older clients that pass partitioned. Always returns true.';

-- pgmq.list_queues: the queues that PGMQ's clients see, the oldest first.
CREATE OR REPLACE FUNCTION pgmq.list_queues()
RETURNS SETOF pgmq.queue_record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY
    SELECT m.queue_name, m.is_partitioned, m.is_unlogged, m.created_at FROM pgmq.meta AS m
    ORDER BY m.created_at, m.queue_name;
END;
$$;

COMMENT ON FUNCTION pgmq.list_queues() IS 'Lists the queues that are available to PGMQ clients, oldest first.';

-- pgmq.acquire_queue_lock: blocks other sessions from creating or dropping this queue until the transaction ends.
-- vtq.create_queue and vtq.drop_queue use the same lock.
CREATE OR REPLACE FUNCTION pgmq.acquire_queue_lock(queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.queue.' || pgmq._queue(queue_name), 0));
END;
$$;

COMMENT ON FUNCTION pgmq.acquire_queue_lock(text)
    IS 'Blocks other sessions from creating or dropping a queue of this name until the transaction ends.';

-- pgmq.validate_queue_name: rejects an invalid queue name.
--   raises   P0001
-- 47 bytes leave room for the longest derived name, which is the sequence's.
CREATE OR REPLACE FUNCTION pgmq.validate_queue_name(queue_name text)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq._check_given('queue_name', queue_name);
    IF octet_length(queue_name) > 47 THEN
        RAISE EXCEPTION 'queue name is too long, maximum length is 47 characters'
            USING DETAIL = format('"%s" has %s bytes.', left(queue_name, 80), octet_length(queue_name));
    ELSIF queue_name ~ '[$;''[:cntrl:]]|--' THEN
        RAISE EXCEPTION 'queue name contains invalid characters: $, ;, --, or \'''
            USING DETAIL = format('The name is "%s". Control characters are invalid too.', queue_name);
    END IF;
END;
$$;

COMMENT ON FUNCTION pgmq.validate_queue_name(text) IS 'Raises an error if a queue name is invalid.';

-- pgmq.format_table_name: the name of a queue's table in schema pgmq.
--   prefix   q: its messages · a: its archive
--   returns  the name without the schema, not quoted
CREATE OR REPLACE FUNCTION pgmq.format_table_name(queue_name text, prefix text)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq.validate_queue_name(queue_name);
    RETURN prefix || '_' || lower(queue_name);
END;
$$;

COMMENT ON FUNCTION pgmq.format_table_name(text, text) IS 'Returns the name of a queue''s table in schema pgmq.';

-- pgmq._create: creates a queue unless it exists.
--   queue_name       as in pgmq.create
--   is_unlogged      whether the main table writes no WAL; an existing vtq queue is not changed
--   is_partitioned   the value that pgmq.list_queues reports
CREATE OR REPLACE FUNCTION pgmq._create(queue_name text, is_unlogged boolean, is_partitioned boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    vtq_name text := pgmq._queue(queue_name);
BEGIN
    PERFORM pgmq.validate_queue_name(queue_name);
    PERFORM pgmq.acquire_queue_lock(queue_name);
    -- A queue that PGMQ itself was creating while `vtq import pgmq` ended is listed in pgmq.meta, but has no table.
    IF pgmq._is_listed(queue_name) AND to_regclass(format('pgmq.%I', pgmq.format_table_name(queue_name, 'q'))) IS NOT NULL THEN
        PERFORM pgmq._route_statements(vtq_name, c.oid::regclass), pgmq._update_copies(c.oid::regclass)
        FROM pgmq._table(queue_name) AS t (parent)
        JOIN pg_catalog.pg_class AS c ON c.oid = t.parent
        WHERE pg_has_role(c.relowner, 'USAGE') AND pgmq._live_table(t.parent) IS NOT NULL;
        RETURN;
    END IF;
    PERFORM pgmq._create_vtq_queue(queue_name, is_unlogged);
    INSERT INTO pgmq.meta (queue_name, is_partitioned, is_unlogged)
    SELECT _create.queue_name, _create.is_partitioned, q.unlogged FROM vtq._queue AS q
    WHERE q.queue = vtq_name AND NOT pgmq._is_listed(_create.queue_name);
    PERFORM pgmq._attach(queue_name);
END;
$$;

-- pgmq._check_known: rejects a queue that is not listed in pgmq.meta.
--   raises   P0001, as topics and notifications do. Functions that use the queue's table raise 42P01: see pgmq._table
CREATE OR REPLACE FUNCTION pgmq._check_known(queue_name text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq._check_given('queue_name', queue_name);
    IF NOT pgmq._is_listed(queue_name) THEN
        RAISE EXCEPTION 'Queue "%" does not exist. Create the queue first using pgmq.create()', queue_name;
    END IF;
END;
$$;

-- pgmq._check_given: rejects a text argument that is null or empty.
--   raises   P0001, with PGMQ's message
CREATE OR REPLACE FUNCTION pgmq._check_given(argument text, value text)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF value IS NULL OR value = '' THEN
        RAISE EXCEPTION '% cannot be NULL or empty', argument;
    END IF;
END;
$$;

-- pgmq._is_listed: whether pgmq.meta lists this name, ignoring case.
CREATE OR REPLACE FUNCTION pgmq._is_listed(queue_name text)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT EXISTS (SELECT FROM pgmq.meta AS m WHERE lower(m.queue_name) = lower($1))
$$;
