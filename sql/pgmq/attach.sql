-- The per-queue objects in schema pgmq, which accompany the underlying vtq queue.
--
-- Clients do more than call functions: they select from pgmq.q_orders, insert into it, give it policies and set its
-- fillfactor. So it is a real table. It stores no rows, but vtq.orders inherits from it, so a SELECT, UPDATE or
-- DELETE on it reaches the rows of vtq.orders.

-- pgmq._attach: creates a queue's missing objects in schema pgmq.
--   queue_name   the name as given; the vtq queue exists
--   writes   pgmq.q_<queue>, which vtq.<queue> inherits from: see pgmq._route_statements
--            pgmq.a_<queue>, the archive
--            pgmq.q_<queue>_msg_id_seq, a view of vtq's sequence: clients read last_value there
--            functions: see pgmq._create_functions
CREATE OR REPLACE FUNCTION pgmq._attach(queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    vtq_name text := pgmq._queue(queue_name);
    live regclass := format('vtq.%I', vtq_name)::regclass;
    parent text := format('pgmq.%I', pgmq.format_table_name(queue_name, 'q'));
    archive text := format('pgmq.%I', pgmq.format_table_name(queue_name, 'a'));
    ids text := format('pgmq.%I', pgmq.format_table_name(queue_name, 'q') || '_msg_id_seq');
    previous_role text;
BEGIN
    IF to_regclass(parent) IS NULL THEN
        previous_role := vtq._become_owner('pgmq', vtq_name);
        EXECUTE format(
            $sql$
                CREATE %2$s TABLE %1$s (
                    msg_id bigint NOT NULL,
                    read_ct integer NOT NULL DEFAULT 0,
                    enqueued_at timestamptz NOT NULL DEFAULT statement_timestamp(),
                    last_read_at timestamptz,
                    vt timestamptz NOT NULL DEFAULT statement_timestamp(),
                    message jsonb,
                    headers jsonb
                );
                COMMENT ON TABLE %1$s IS 'A queue''s messages, for PGMQ clients. The rows are stored in a child table in schema vtq.';
                CREATE TRIGGER refuse_copy BEFORE INSERT ON %1$s FOR EACH STATEMENT EXECUTE FUNCTION pgmq._refuse_copy();
            $sql$,
            parent, (SELECT CASE c.relpersistence WHEN 'u' THEN 'UNLOGGED' END FROM pg_catalog.pg_class AS c WHERE c.oid = live)
        );
    END IF;
    -- Under a publication, PostgreSQL rejects UPDATE and DELETE on a table without a key, even if it has no rows.
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_index AS i WHERE i.indrelid = parent::regclass AND i.indisprimary) THEN
        EXECUTE format('ALTER TABLE ONLY %s ADD PRIMARY KEY (msg_id)', parent);
    END IF;
    -- PGMQ allows a message to be SQL NULL. vtq's own functions return and store such a message as the JSON null.
    IF EXISTS (SELECT FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = live AND a.attname = 'message' AND a.attnotnull) THEN
        EXECUTE format('ALTER TABLE %s ALTER message DROP NOT NULL', live);
    END IF;
    IF NOT EXISTS (
        SELECT FROM pg_catalog.pg_inherits AS i WHERE i.inhrelid = live AND i.inhparent = parent::regclass
    ) THEN
        EXECUTE format('ALTER TABLE %s INHERIT %s', live, parent);
    END IF;
    IF to_regclass(ids) IS NULL THEN
        EXECUTE format(
            'CREATE VIEW %s AS SELECT s.last_value, s.log_cnt, s.is_called FROM vtq.%I AS s', ids, '_' || vtq_name || '_seq'
        );
    END IF;
    IF to_regclass(archive) IS NULL THEN
        EXECUTE format(
            $sql$
                CREATE TABLE %1$s (
                    msg_id bigint NOT NULL PRIMARY KEY,
                    read_ct integer NOT NULL DEFAULT 0,
                    enqueued_at timestamptz NOT NULL DEFAULT statement_timestamp(),
                    last_read_at timestamptz,
                    archived_at timestamptz NOT NULL DEFAULT statement_timestamp(),
                    vt timestamptz NOT NULL,
                    message jsonb,
                    headers jsonb
                );
                COMMENT ON TABLE %1$s IS 'Messages that PGMQ clients have archived. No retention applies.';
            $sql$, archive
        );
    END IF;
    -- This is what pgmq.metrics reads.
    IF NOT has_table_privilege('pg_monitor', ids, 'SELECT') THEN
        EXECUTE format('GRANT SELECT (vt, enqueued_at) ON %s TO pg_monitor; GRANT SELECT ON %s TO pg_monitor', parent, ids);
    END IF;
    PERFORM pgmq._create_functions(queue_name);
    PERFORM pgmq._route_statements(vtq_name, parent::regclass);
    PERFORM vtq._restore_role(previous_role);
END;
$$;

-- pgmq._detach: drops a queue's objects in schema pgmq.
--   queue    the queue's name in vtq; no error if it is not a PGMQ queue
--   writes   pgmq.meta, vtq._subscription, pgmq.notify_insert_throttle; the objects of pgmq._attach
-- vtq.drop_queue calls it, because PostgreSQL does not drop a table that a rule refers to.
CREATE OR REPLACE FUNCTION pgmq._detach(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    pgmq_name text;
    live regclass := to_regclass(format('vtq.%I', queue));
BEGIN
    DELETE FROM pgmq.meta AS m WHERE pgmq._queue(m.queue_name) = queue RETURNING m.queue_name INTO pgmq_name;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    DELETE FROM vtq._subscription AS s WHERE s.queue = _detach.queue AND s.pgmq_name IS NOT NULL;
    DELETE FROM pgmq.notify_insert_throttle AS t WHERE lower(t.queue_name) = lower(pgmq_name);
    IF live IS NOT NULL THEN
        EXECUTE format('DROP TRIGGER IF EXISTS pgmq_notify ON %1$s; DROP TRIGGER IF EXISTS _added_columns ON %1$s', live);
        IF EXISTS (SELECT FROM pg_catalog.pg_inherits AS i WHERE i.inhrelid = live) THEN
            EXECUTE format('ALTER TABLE %s NO INHERIT pgmq.%I', live, pgmq.format_table_name(pgmq_name, 'q'));
        END IF;
    END IF;
    EXECUTE format(
        'DROP VIEW IF EXISTS pgmq.%I; DROP TABLE IF EXISTS pgmq.%I, pgmq.%I;', pgmq.format_table_name(pgmq_name, 'q') || '_msg_id_seq',
        pgmq.format_table_name(pgmq_name, 'q'), pgmq.format_table_name(pgmq_name, 'a')
    );
    EXECUTE (
        SELECT string_agg(format('DROP FUNCTION IF EXISTS %s;', pgmq._per_queue_function(queue, v.operation)), ' ')
        FROM unnest(pgmq._per_queue_operations()) AS v (operation)
    );
END;
$$;

-- pgmq._repair: creates the missing objects of queues in schema pgmq, and rebuilds their functions and copies.
--   queue    the queue's name in vtq; null: all PGMQ queues, which takes locks for each
--   returns  a sentence for each queue that could not be repaired
-- `vtq migrate` calls it for each queue when the layer has changed, and vtq.create_queue when it has recreated a table.
CREATE OR REPLACE FUNCTION pgmq._repair(queue text)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    name text;
BEGIN
    FOR name IN
        SELECT m.queue_name FROM pgmq.meta AS m
        WHERE pgmq._queue(m.queue_name) = queue OR queue IS NULL
        ORDER BY m.queue_name COLLATE "C"
    LOOP
        BEGIN
            PERFORM pgmq._attach(name);
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            RAISE;
        WHEN OTHERS THEN
            RETURN NEXT format('queue "%s" could not be repaired for PGMQ clients: %s', name, SQLERRM);
        END;
        -- The rows may violate a unique index, which must not undo the repair.
        BEGIN
            PERFORM pgmq._update_copies(pgmq._table(name));
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            RAISE;
        WHEN OTHERS THEN
            RETURN NEXT format('queue "%s" rejects the sends of PGMQ clients: %s', name, SQLERRM);
        END;
    END LOOP;
END;
$$;

-- pgmq._table: the table of a queue in schema pgmq.
--   queue_name   the name as given
--   raises   as pgmq._no_table
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION pgmq._table(queue_name text)
RETURNS regclass
LANGUAGE sql
AS $$
    SELECT coalesce(
        pg_catalog.to_regclass('pgmq.' || pg_catalog.quote_ident('q_' || pg_catalog.lower(queue_name))), pgmq._no_table(queue_name)
    )
$$;

-- pgmq._no_table: raises 42P01 with PostgreSQL's message, which clients compare.
CREATE OR REPLACE FUNCTION pgmq._no_table(queue_name text)
RETURNS regclass
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RAISE EXCEPTION 'relation "pgmq.q_%" does not exist', lower(queue_name)
        USING ERRCODE = '42P01', HINT = format('Create the queue: SELECT pgmq.create(%L);', queue_name);
END;
$$;

-- pgmq._is_bound: whether the caller has to go through a queue's table in schema pgmq, except for a send.
--   relation   that table
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION pgmq._is_bound(relation regclass)
RETURNS boolean
LANGUAGE sql
STABLE
AS $$
    SELECT pgmq._is_bound_for(relation, false)
$$;

-- pgmq._is_bound_for: the same for a send, or for any other call.
-- The caller has to if policies apply to it, because they are on that table, and not on vtq's. It also has to if it has only the grants
-- that PGMQ needs, or more privileges there than in schema vtq. Only the owner may truncate vtq._queue, and skips that comparison.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION pgmq._is_bound_for(relation regclass, is_send boolean)
RETURNS boolean
LANGUAGE sql
STABLE
AS $$
    SELECT CASE
        WHEN pg_catalog.row_security_active(relation) THEN true
        WHEN NOT pg_catalog.has_schema_privilege('vtq', 'USAGE') THEN true
        WHEN pg_catalog.has_table_privilege('vtq._queue', 'TRUNCATE') THEN false
        WHEN NOT pg_catalog.has_table_privilege('vtq._queue', 'SELECT') THEN true
        WHEN pg_catalog.has_table_privilege(relation, 'INSERT, UPDATE, DELETE') THEN pgmq._has_more_on_parent(relation, is_send)
        ELSE false
    END
$$;

-- pgmq._has_more_on_parent: whether the caller may write to a queue's table in schema pgmq what it may not write to vtq's.
--   is_send   whether to compare INSERT, or else UPDATE and DELETE
CREATE OR REPLACE FUNCTION pgmq._has_more_on_parent(parent regclass, is_send boolean)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    live CONSTANT regclass := pgmq._live_table(parent);
BEGIN
    IF is_send THEN
        RETURN has_table_privilege(parent, 'INSERT') AND NOT has_any_column_privilege(live, 'INSERT');
    END IF;
    RETURN has_table_privilege(parent, 'UPDATE') AND NOT has_table_privilege(live, 'UPDATE')
        OR has_table_privilege(parent, 'DELETE') AND NOT has_table_privilege(live, 'DELETE');
END;
$$;
