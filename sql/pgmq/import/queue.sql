-- `vtq import pgmq` takes over the queues of a PGMQ installation.
--
-- Queued messages are copied while clients keep running. One transaction then blocks the clients, renames PGMQ's schema to
-- pgmq_before_vtq, installs vtq's functions in schema pgmq, and copies the changes since the first pass.
--
-- These are temporary functions, because only the importing session needs them.

-- pg_temp._prepare_queue: creates the vtq queue for a PGMQ queue.
--   pgmq_name  the name as PGMQ lists it
--   writes   the queue, paused and closed to sends: its messages still belong to PGMQ's clients
--   raises   VT005 if a vtq queue of that name already has messages; 22023 for a name that vtq does not allow
CREATE OR REPLACE FUNCTION pg_temp._prepare_queue(pgmq_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    vtq_name text := pg_temp._queue(pgmq_name);
BEGIN
    PERFORM pg_temp._check_vacant(vtq_name, format('pgmq.%I', 'q_' || lower(pgmq_name)));
    PERFORM pg_temp._create_vtq_queue(pgmq_name, (SELECT m.is_unlogged FROM pgmq.meta AS m WHERE m.queue_name = pgmq_name));
    PERFORM vtq.pause(vtq_name, pg_temp._pause_reason());
    -- PGMQ allows a message to be SQL NULL: see pgmq._attach.
    EXECUTE format('ALTER TABLE vtq.%I ALTER message DROP NOT NULL', vtq_name);
    EXECUTE format($sql$
        CREATE OR REPLACE TRIGGER importing BEFORE INSERT ON vtq.%I
        WHEN (current_setting('vtq.importing', true) IS DISTINCT FROM 'on') EXECUTE FUNCTION vtq._refuse_sends(%L)
    $sql$, vtq_name, pg_temp._pause_reason());
END;
$$;

-- pg_temp._pause_reason: the pause reason during an import. It is stored and compared, so its text must not change.
CREATE OR REPLACE FUNCTION pg_temp._pause_reason()
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT 'vtq import pgmq has not come to its end'
$$;

-- pg_temp._check_vacant: rejects an existing vtq queue whose messages would conflict with the imported ones.
--   queue    the queue's name in vtq
--   old      PGMQ's queue table
--   raises   VT005
CREATE OR REPLACE FUNCTION pg_temp._check_vacant(queue text, old regclass)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    is_taken boolean;
BEGIN
    IF pg_temp._is_prepared(queue) OR NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = _check_vacant.queue) THEN
        RETURN;
    END IF;
    EXECUTE format(
        'SELECT EXISTS (SELECT FROM vtq.%1$I) OR EXISTS (SELECT FROM %3$s AS o WHERE o.msg_id IN'
        ' (SELECT d.msg_id FROM vtq.%2$I AS d UNION ALL SELECT t.msg_id FROM vtq.%4$I AS t))',
        queue, queue || '_dlq', old, queue || '_attempts'
    ) INTO is_taken;
    IF is_taken THEN
        RAISE EXCEPTION 'vtq already has a queue "%" that contains messages', queue USING
            ERRCODE = 'VT005', HINT = format('Process its messages, then drop it: vtq queue drop %s', queue);
    END IF;
END;
$$;

-- pg_temp._is_prepared: whether a queue of vtq is one that an import has begun to fill.
CREATE OR REPLACE FUNCTION pg_temp._is_prepared(queue text)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = $1 AND q.pause_reason = pg_temp._pause_reason())
$$;

-- pg_temp._copy_batch: copies the next messages of a queue: those after the highest msg_id that is copied already.
--   qty      the batch size
--   returns  how many were copied
CREATE OR REPLACE FUNCTION pg_temp._copy_batch(pgmq_name text, qty integer)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    vtq_name text := pg_temp._queue(pgmq_name);
    copied_ct bigint;
BEGIN
    PERFORM set_config('vtq.importing', 'on', true);
    EXECUTE format(
        'INSERT INTO vtq.%1$I (%2$s) OVERRIDING SYSTEM VALUE SELECT %2$s FROM (%3$s) AS o'
        ' WHERE o.msg_id > coalesce((SELECT max(m.msg_id) FROM vtq.%1$I AS m), -9223372036854775808) ORDER BY o.msg_id LIMIT $1',
        vtq_name, pg_temp._columns(), pg_temp._messages(format('pgmq.%I', 'q_' || lower(pgmq_name)))
    ) USING qty;
    GET DIAGNOSTICS copied_ct = ROW_COUNT;
    RETURN copied_ct;
END;
$$;

-- pg_temp._columns: the columns of vtq's table that the import fills.
CREATE OR REPLACE FUNCTION pg_temp._columns()
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT 'msg_id, ready_at, enqueued_at, vt, last_read_at, read_ct, started_read_ct, headers, message'
$$;

-- pg_temp._messages: converts the rows of a PGMQ table to vtq's columns.
--   returns  a SELECT of pg_temp._columns
-- A message that was read but not deleted stays leased until its vt, and keeps its position in the queue. An older PGMQ has
-- no headers or last_read_at.
CREATE OR REPLACE FUNCTION pg_temp._messages(old regclass)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT format(
        $sql$
            SELECT o.msg_id, CASE WHEN o.read_ct > 0 THEN least(o.enqueued_at, v.vt) ELSE v.vt END AS ready_at, o.enqueued_at, v.vt,
                CASE WHEN o.read_ct > 0 THEN coalesce(%2$s, o.enqueued_at) END AS last_read_at, o.read_ct,
                o.read_ct AS started_read_ct, nullif(%3$s, 'null') AS headers, o.message
            FROM %1$s AS o
            CROSS JOIN LATERAL (
                SELECT CASE o.vt
                    WHEN 'infinity' THEN o.enqueued_at + interval '36500 days' WHEN '-infinity' THEN o.enqueued_at ELSE o.vt
                END
            ) AS v (vt)
        $sql$, $1, pg_temp._column($1, 'last_read_at', 'timestamptz'), pg_temp._column($1, 'headers', 'jsonb')
    )
$$;

-- pg_temp._take_queue: moves a queue from PGMQ to vtq, with its messages.
--   pgmq_name  the name as PGMQ lists it
--   returns  the number of queued messages
--   writes   the queue, see pgmq.create; the archive moves to schema pgmq without being copied
--   raises   as pg_temp._prepare_queue
-- The old queue table keeps its rows, and is the starting point for a revert.
CREATE OR REPLACE FUNCTION pg_temp._take_queue(pgmq_name text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    vtq_name text := pgmq._queue(pgmq_name);
    old regclass := format('pgmq_before_vtq.%I', pgmq.format_table_name(pgmq_name, 'q'));
    ids text := format('vtq.%I', '_' || vtq_name || '_seq');
    listed record;
    old_ct bigint;
    new_ct bigint;
BEGIN
    SELECT m.is_partitioned, m.is_unlogged, m.created_at INTO listed
    FROM pgmq_before_vtq.meta AS m
    WHERE m.queue_name = pgmq_name;
    PERFORM pg_temp._check_vacant(vtq_name, old);
    PERFORM pg_temp._move_archive(pgmq_name, 'pgmq_before_vtq', 'pgmq');
    PERFORM pgmq._create(pgmq_name, listed.is_unlogged, listed.is_partitioned);
    EXECUTE format('DROP TRIGGER IF EXISTS importing ON vtq.%I', vtq_name);
    UPDATE pgmq.meta AS m SET created_at = listed.created_at WHERE m.queue_name = pgmq_name;
    EXECUTE format(
        'DELETE FROM vtq.%1$I AS m WHERE NOT EXISTS (SELECT FROM (%2$s) AS o WHERE o.msg_id = m.msg_id'
        ' AND (o.ready_at, o.vt, o.read_ct) = (m.ready_at, m.vt, m.read_ct)'
        ' AND (o.message, o.headers) IS NOT DISTINCT FROM (m.message, m.headers))', vtq_name, pg_temp._messages(old)
    );
    EXECUTE format(
        'INSERT INTO vtq.%1$I (%2$s) OVERRIDING SYSTEM VALUE SELECT %2$s FROM (%3$s) AS o'
        ' WHERE NOT EXISTS (SELECT FROM vtq.%1$I AS m WHERE m.msg_id = o.msg_id) ORDER BY o.msg_id',
        vtq_name, pg_temp._columns(), pg_temp._messages(old)
    );
    EXECUTE format('SELECT (SELECT count(*) FROM %s), (SELECT count(*) FROM vtq.%I)', old, vtq_name) INTO old_ct, new_ct;
    IF old_ct <> new_ct THEN
        RAISE EXCEPTION 'queue "%" has % messages, but % were copied', pgmq_name, old_ct, new_ct USING ERRCODE = 'VT005';
    END IF;
    PERFORM pg_temp._copy_id(pg_get_serial_sequence(old::text, 'msg_id'), ids);
    -- A crash may have reset the sequence of an unlogged queue, while its archive still has the earlier ids.
    EXECUTE format(
        'SELECT setval(%1$L, a.msg_id) FROM (SELECT max(m.msg_id) AS msg_id FROM pgmq.%2$I AS m) AS a, %1$s AS s'
        ' WHERE a.msg_id > s.last_value', ids, pgmq.format_table_name(pgmq_name, 'a')
    );
    PERFORM pg_temp._copy_rights(old, format('pgmq.%I', pgmq.format_table_name(pgmq_name, 'q')));
    PERFORM pg_temp._copy_rights(
        pg_get_serial_sequence(old::text, 'msg_id'), format('pgmq.%I', pgmq.format_table_name(pgmq_name, 'q') || '_msg_id_seq')
    );
    PERFORM pg_temp._move_additions(old, pgmq._table(pgmq_name));
    PERFORM pgmq._update_copies(pgmq._table(pgmq_name));
    IF pg_temp._is_prepared(vtq_name) THEN
        PERFORM vtq.resume(vtq_name);
    END IF;
    RETURN new_ct;
END;
$$;

-- pg_temp._move_archive: moves the archive of a queue to another schema, partitions included.
--   pgmq_name    the name as PGMQ lists it
--   source, target   the schemas
CREATE OR REPLACE FUNCTION pg_temp._move_archive(pgmq_name text, source text, target text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    part regclass;
    archive regclass := to_regclass(format('%I.%I', source, 'a_' || lower(pgmq_name)));
BEGIN
    FOR part IN
        SELECT archive WHERE archive IS NOT NULL
        UNION ALL
        SELECT t.relid FROM pg_partition_tree(archive) AS t WHERE t.relid <> archive
    LOOP
        PERFORM pg_temp._leave_extension(part);
        EXECUTE format('ALTER TABLE %s SET SCHEMA %I', part, target);
    END LOOP;
    IF archive IS NOT NULL THEN
        EXECUTE format(
            'ALTER TABLE %s ADD COLUMN IF NOT EXISTS headers jsonb, ADD COLUMN IF NOT EXISTS last_read_at timestamptz', archive
        );
    END IF;
END;
$$;

-- pg_temp._leave_extension: takes a table out of the extension pgmq, so that DROP EXTENSION does not drop it. The
-- tables of PGMQ before 1.5 belong to the extension.
CREATE OR REPLACE FUNCTION pg_temp._leave_extension(relation regclass)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_depend AS d WHERE d.objid = relation AND d.deptype = 'e') THEN
        EXECUTE format('ALTER EXTENSION pgmq DROP TABLE %s', relation);
    END IF;
END;
$$;

-- pg_temp._column: a column of a queue's table o, or null where an older PGMQ does not have it.
--   returns  SQL
CREATE OR REPLACE FUNCTION pg_temp._column(relation regclass, name text, type text)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE
        WHEN EXISTS (SELECT FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = $1 AND a.attname = $2) THEN format('o.%I', $2)
        ELSE format('NULL::%s', $3)
    END
$$;

-- pg_temp._copy_id: advances a sequence to the value of another one.
--   source, target   their names, quoted; a target that is already ahead is not changed
CREATE OR REPLACE FUNCTION pg_temp._copy_id(source text, target text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    EXECUTE format(
        'SELECT setval(%2$L, s.last_value, s.is_called) FROM %1$s AS s, %2$s AS t'
        ' WHERE (s.last_value, s.is_called) > (t.last_value, t.is_called)', source, target
    );
END;
$$;
