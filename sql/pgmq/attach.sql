-- The per-queue objects in schema pgmq, which accompany the underlying vtq queue.
--
-- Clients do more than call functions: they select from pgmq.q_orders, insert into it, give it policies and set its
-- fillfactor. So it is a real table. It stores no rows, but vtq.orders inherits from it, so a SELECT, UPDATE or
-- DELETE on it reaches the rows of vtq.orders.

-- pgmq._attach: creates a queue's missing objects in schema pgmq.
--   queue_name   the name as given; the vtq queue exists
--   writes   pgmq.q_<queue>, which vtq.<queue> inherits from, with a rule for INSERT and a trigger for COPY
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
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_rewrite AS r WHERE r.ev_class = parent::regclass) THEN
        -- Without the subquery a client's expressions would be evaluated twice: for pgmq._admits, and for the row.
        EXECUTE format(
            $sql$
                CREATE RULE send AS ON INSERT TO %1$s DO INSTEAD
                INSERT INTO %2$s AS m (enqueued_at, ready_at, vt, read_ct, last_read_at, headers, message)
                SELECT n.enqueued_at, n.vt, n.vt, n.read_ct, n.last_read_at, n.headers, n.message
                FROM (
                    SELECT NEW.msg_id, NEW.read_ct, NEW.enqueued_at, NEW.last_read_at,
                        greatest(NEW.vt, statement_timestamp()) AS vt, NEW.message, NEW.headers
                    OFFSET 0
                ) AS n
                WHERE pgmq._admits(
                    %1$L::regclass, (n.msg_id, n.read_ct, n.enqueued_at, n.last_read_at, n.vt, n.message, n.headers)
                )
                RETURNING m.msg_id, m.read_ct, m.enqueued_at, m.last_read_at, m.vt, m.message, m.headers
            $sql$, parent, live
        );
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
    PERFORM pgmq._create_functions(queue_name);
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
        EXECUTE format('DROP TRIGGER IF EXISTS pgmq_notify ON %s', live);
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

-- pgmq._repair: creates the missing objects of queues in schema pgmq, and rebuilds their functions.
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
    END LOOP;
END;
$$;

-- pgmq._table: the table of a queue in schema pgmq.
--   queue_name   the name as given
--   raises   42P01 with PostgreSQL's message, which clients compare
CREATE OR REPLACE FUNCTION pgmq._table(queue_name text)
RETURNS regclass
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass := to_regclass('pgmq.' || quote_ident('q_' || lower(queue_name)));
BEGIN
    IF relation IS NULL THEN
        RAISE EXCEPTION 'relation "pgmq.q_%" does not exist', lower(queue_name)
            USING ERRCODE = '42P01', HINT = format('Create the queue: SELECT pgmq.create(%L);', queue_name);
    END IF;
    RETURN relation;
END;
$$;

-- pgmq._is_bound: whether the caller has to go through a queue's table in schema pgmq.
--   relation   that table
-- It has to in two cases. Policies apply to the caller: they are on that table, and not on vtq's. Or the caller has
-- only the grants that PGMQ needs, and lacks those that every purpose of vtq.grant gives.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION pgmq._is_bound(relation regclass)
RETURNS boolean
LANGUAGE sql
STABLE
AS $$
    SELECT CASE
        WHEN pg_catalog.row_security_active(relation) THEN true
        WHEN pg_catalog.has_schema_privilege('vtq', 'USAGE') THEN NOT pg_catalog.has_table_privilege('vtq._queue', 'SELECT')
        ELSE true
    END
$$;

-- pgmq._admits: whether the caller may insert a row into a queue's table.
--   relation   the table in schema pgmq
--   added      the row
--   returns  true
--   raises   428C9 for a row with a msg_id; 42501 where a policy forbids it
-- The rule on the table inserts into vtq's table with the owner's privileges, to which no policy applies. So the caller's
-- policies are checked here.
CREATE OR REPLACE FUNCTION pgmq._admits(relation regclass, added pgmq.message_record)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    allowed text;
    is_allowed boolean;
BEGIN
    IF added.msg_id IS NOT NULL THEN
        RAISE EXCEPTION 'msg_id is generated when a message is sent: omit it from the INSERT' USING ERRCODE = '428C9';
    END IF;
    IF NOT row_security_active(relation) THEN
        RETURN true;
    END IF;
    SELECT format(
        '(%s) AND (%s)', coalesce(string_agg(p.condition, ' OR ') FILTER (WHERE p.polpermissive), 'false'),
        coalesce(string_agg(p.condition, ' AND ') FILTER (WHERE NOT p.polpermissive), 'true')
    )
    INTO allowed
    FROM (
        SELECT o.polpermissive, '(' || coalesce(pg_get_expr(coalesce(o.polwithcheck, o.polqual), o.polrelid), 'true') || ')' AS condition
        FROM pg_catalog.pg_policy AS o
        WHERE o.polrelid = relation AND o.polcmd IN ('a', '*')
            AND EXISTS (SELECT FROM unnest(o.polroles) AS r (role) WHERE r.role = 0 OR pg_has_role(r.role, 'USAGE'))
    ) AS p;
    EXECUTE format(
        'SELECT %s FROM (SELECT ($1).*) AS %I', allowed, (SELECT c.relname FROM pg_catalog.pg_class AS c WHERE c.oid = relation)
    ) INTO is_allowed USING added;
    IF is_allowed IS NOT TRUE THEN
        RAISE EXCEPTION 'the policies of table % do not let role "%" send this message', relation, current_user
            USING ERRCODE = '42501', HINT = 'A FOR INSERT or FOR ALL policy must allow it.';
    END IF;
    RETURN true;
END;
$$;

-- pgmq._refuse_copy: the trigger that rejects COPY into a queue's table in schema pgmq, because COPY bypasses rules.
--   raises   0A000
CREATE OR REPLACE FUNCTION pgmq._refuse_copy()
RETURNS trigger
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RAISE EXCEPTION 'COPY into pgmq.% is not supported: the copied rows would not be delivered', TG_TABLE_NAME
        USING ERRCODE = '0A000', HINT = 'Use pgmq.send_batch or INSERT.';
END;
$$;
