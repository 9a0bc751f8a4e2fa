-- The tables of a queue, their indexes, and its front sequence.

-- vtq._create_live: creates a queue's main table.
--   queue      queue name, checked
--   is_unlogged  whether the table writes no WAL
--   writes   the table vtq.<queue>, its indexes and its trigger
-- Indexes and sequences have names that start with "_", so that no queue's name can collide with them.
-- fillfactor 45 keeps room on each page, so that a read rewrites its row there and touches no index (HOT). 50 would do
-- if the first read did not make the row longer. No index may ever contain vt, read_ct, last_read_at or any other column
-- that every read changes. These columns are adjacent because an update writes to the WAL everything between the first
-- and the last changed byte.
-- The payload is among the first columns, for SELECT *. Those after it grow in size, so that they add no padding.
-- The table has no CHECK constraint: the server would load and prepare it again for every statement that writes, which
-- is a quarter of the cost of sending one message. The functions validate their arguments instead.
-- The predicate of the index _<queue>_line is always true. It keeps the planner from using that index for statements
-- that do not filter by priority. Otherwise, in a queue that was analyzed while empty, all indexes would seem to cost
-- the same, and an ack could scan the entire index for each msg_id.
CREATE OR REPLACE FUNCTION vtq._create_live(queue text, is_unlogged boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    EXECUTE format($sql$
        CREATE %2$s TABLE vtq.%1$I (
            msg_id bigint GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME vtq.%6$I),
            enqueued_at timestamptz NOT NULL DEFAULT statement_timestamp(),
            ready_at timestamptz NOT NULL DEFAULT statement_timestamp(),
            priority smallint NOT NULL DEFAULT 0,
            message jsonb NOT NULL,
            is_suspect boolean NOT NULL DEFAULT false,
            is_key_free boolean NOT NULL DEFAULT false,
            unstarted_ct smallint NOT NULL DEFAULT 0,
            refunded_ct integer NOT NULL DEFAULT 0,
            started_read_ct integer NOT NULL DEFAULT 0,
            read_ct integer NOT NULL DEFAULT 0,
            holder integer,
            last_read_at timestamptz,
            vt timestamptz NOT NULL DEFAULT statement_timestamp(),
            expires_at timestamptz,
            max_attempts smallint,
            unique_key text,
            unique_until text,
            unique_for interval,
            debounce_until timestamptz,
            group_key text,
            exclusive_key text,
            lane text,
            lane_place bigint,
            arrives_at timestamptz,
            retry_until timestamptz,
            policy jsonb,
            headers jsonb,
            batch_id bigint,
            is_awaited boolean,
            progress jsonb,
            crash_ct integer,
            has_crashed_alone boolean,
            stopped_read_ct integer,
            backend_pid integer,
            backend_read_ct integer,
            unique_kind text,
            CONSTRAINT %3$I PRIMARY KEY (msg_id)
        )
        WITH (
            fillfactor = 45,
            autovacuum_vacuum_scale_factor = 0,
            autovacuum_vacuum_threshold = 5000,
            autovacuum_vacuum_insert_threshold = 100000,
            autovacuum_vacuum_cost_delay = 0,
            autovacuum_analyze_scale_factor = 0,
            autovacuum_analyze_threshold = 50000,
            toast.autovacuum_vacuum_scale_factor = 0,
            toast.autovacuum_vacuum_threshold = 5000,
            toast.autovacuum_vacuum_cost_delay = 0
        );
        %7$s
        CREATE TRIGGER wake AFTER INSERT ON vtq.%1$I FOR EACH STATEMENT EXECUTE FUNCTION vtq._wake();
        COMMENT ON TABLE vtq.%1$I IS %5$L;
        COMMENT ON COLUMN vtq.%1$I.ready_at IS 'When the message is due, which sets its position in the queue. A read does not change it.';
        COMMENT ON COLUMN vtq.%1$I.vt IS 'When the message becomes visible: ready_at, or the end of its lease.';
        COMMENT ON COLUMN vtq.%1$I.read_ct IS 'Number of deliveries. It never decreases, and with msg_id it identifies the lease.';
        COMMENT ON COLUMN vtq.%1$I.refunded_ct IS 'Deliveries that do not count as attempts: attempt = read_ct - refunded_ct.';
        COMMENT ON COLUMN vtq.%1$I.started_read_ct IS 'The last delivery whose handler is known to have started. Less than read_ct until the worker reports the start. Negative if the message was sent to follow an older copy.';
        COMMENT ON COLUMN vtq.%1$I.holder IS 'The worker that received the last delivery (worker_no in vtq._worker). Null for a reader that is not a worker. Negative after vtq.interrupt.';
        COMMENT ON COLUMN vtq.%1$I.unstarted_ct IS 'Deliveries since the last outcome whose worker crashed before it reported that the handler had started.';
        COMMENT ON COLUMN vtq.%1$I.is_suspect IS 'The previous delivery recorded no outcome, so this message may have crashed its worker.';
        COMMENT ON COLUMN vtq.%1$I.max_attempts IS 'Attempt limit, including the first attempt. Null means that the queue''s option applies.';
        COMMENT ON COLUMN vtq.%1$I.expires_at IS 'The message is not started after this time. It is -infinity for a cancelled message whose handler is still running.';
        COMMENT ON COLUMN vtq.%1$I.policy IS 'Overrides the queue''s backoff and timeout. Usually null.';
        COMMENT ON COLUMN vtq.%1$I.unique_key IS 'At most one queued message of a kind holds this key.';
        COMMENT ON COLUMN vtq.%1$I.unique_kind IS 'The kind to which the unique key belongs. Null if the key applies to every kind.';
        COMMENT ON COLUMN vtq.%1$I.unique_until IS 'When the unique key is released: done or started. It becomes released when a started job is suspended. Null without a key.';
        COMMENT ON COLUMN vtq.%1$I.unique_for IS 'How long the unique key stays taken after the message succeeds.';
        COMMENT ON COLUMN vtq.%1$I.is_key_free IS 'The unique key was released because the message started and unique_until is started.';
        COMMENT ON COLUMN vtq.%1$I.debounce_until IS 'A send that replaces this message cannot postpone it past this time.';
        COMMENT ON COLUMN vtq.%1$I.group_key IS 'Messages of one group run one at a time, in order.';
        COMMENT ON COLUMN vtq.%1$I.exclusive_key IS 'At most exclusive_limit messages with this key run concurrently, in any order.';
        COMMENT ON COLUMN vtq.%1$I.lane IS 'The lane in which the message waits, derived from group_key or exclusive_key. Null without such a key.';
        COMMENT ON COLUMN vtq.%1$I.lane_place IS 'The position in the lane: when the message joined it, in microseconds since 1970.';
        COMMENT ON COLUMN vtq.%1$I.arrives_at IS 'When the message can be admitted to its lane. Null after admission.';
        COMMENT ON COLUMN vtq.%1$I.retry_until IS 'The message is not retried after this time.';
        COMMENT ON COLUMN vtq.%1$I.batch_id IS 'The batch of which the message is a member. Usually null.';
        COMMENT ON COLUMN vtq.%1$I.is_awaited IS 'True if a sender has asked for the result, false if only a schedule records the outcome; otherwise null.';
        COMMENT ON COLUMN vtq.%1$I.progress IS 'The progress that a handler last reported. Usually null.';
        COMMENT ON COLUMN vtq.%1$I.crash_ct IS 'How many handler processes have crashed while they ran this message. Usually null.';
        COMMENT ON COLUMN vtq.%1$I.has_crashed_alone IS 'True if the message has crashed an extra process, or is known to have blocked one; otherwise null.';
        COMMENT ON COLUMN vtq.%1$I.stopped_read_ct IS 'The last delivery whose worker command was asked to stop. Usually null.';
        COMMENT ON COLUMN vtq.%1$I.backend_pid IS 'The server process of a worker that sends no heartbeat during a job. Usually null.';
        COMMENT ON COLUMN vtq.%1$I.backend_read_ct IS 'The delivery to which backend_pid applies.';
        COMMENT ON INDEX vtq.%4$I IS 'The order in which messages are read.'
    $sql$,
        queue,
        CASE WHEN is_unlogged THEN 'UNLOGGED' ELSE '' END,
        '_' || queue || '_pkey',
        '_' || queue || '_line',
        'Queued messages: ready, in flight, delayed or retrying.' || CASE
            WHEN is_unlogged THEN ' UNLOGGED: a crash of the server empties this table, and a standby does not have it.'
            ELSE ''
        END,
        '_' || queue || '_seq',
        (SELECT string_agg(i.statement, ' ') FROM vtq._indexes(queue) AS i WHERE i.relation = queue)
    );
    -- From PostgreSQL 15, an unlogged table's sequence is unlogged too. A crash would reset it to 1, and new
    -- messages would reuse the ids of dead letters and attempts.
    IF is_unlogged AND current_setting('server_version_num')::integer >= 150000 THEN
        EXECUTE format('ALTER SEQUENCE vtq.%I SET LOGGED', '_' || queue || '_seq');
    END IF;
    PERFORM vtq._keep_index_partial(queue);
END;
$$;

-- vtq._keep_index_partial: keeps the planner from discarding an index predicate that is always true.
--   queue    the queue, for its index _<queue>_line; null for the index _result_expiry
--   writes   the NOT NULL constraint of the predicate's column, if the caller owns the table. That locks the table once
-- From PostgreSQL 19, the planner discards IS NOT NULL for a column with a valid NOT NULL constraint, and may then scan
-- the whole index to find one message. It ignores a constraint that is NOT VALID, which still rejects every new null.
CREATE OR REPLACE FUNCTION vtq._keep_index_partial(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    relation CONSTANT text := format('vtq.%I', coalesce(queue, '_result'));
    column_name CONSTANT text := CASE WHEN queue IS NULL THEN 'expires_at' ELSE 'priority' END;
BEGIN
    IF current_setting('server_version_num')::integer < 190000 THEN
        RETURN;
    END IF;
    IF EXISTS (
        SELECT FROM pg_catalog.pg_class AS c
        JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid AND a.attname = column_name
        JOIN pg_catalog.pg_constraint AS k ON k.conrelid = c.oid AND k.conkey = ARRAY[a.attnum]
        WHERE c.oid = to_regclass(relation) AND pg_has_role(c.relowner, 'USAGE') AND k.contype = 'n' AND k.convalidated
    ) THEN
        EXECUTE format('ALTER TABLE %1$s ALTER %2$I DROP NOT NULL, ADD NOT NULL %2$I NOT VALID', relation, column_name);
    END IF;
END;
$$;

-- vtq._create_dlq: builds the table of a queue's dead letters.
--   queue    queue name, checked
--   writes   the table vtq.<queue>_dlq and its index
CREATE OR REPLACE FUNCTION vtq._create_dlq(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    EXECUTE format($sql$
        CREATE TABLE vtq.%1$I (
            msg_id bigint NOT NULL,
            enqueued_at timestamptz NOT NULL,
            dead_lettered_at timestamptz NOT NULL,
            message jsonb NOT NULL,
            headers jsonb NOT NULL,
            priority smallint NOT NULL,
            read_ct integer NOT NULL,
            refunded_ct integer NOT NULL,
            last_read_at timestamptz,
            expires_at timestamptz,
            max_attempts smallint,
            unique_key text,
            unique_until text,
            unique_for interval,
            group_key text,
            exclusive_key text,
            retry_until timestamptz,
            policy jsonb,
            batch_id bigint,
            is_awaited boolean,
            unique_kind text,
            CONSTRAINT %2$I PRIMARY KEY (msg_id)
        )
        WITH (
            autovacuum_vacuum_scale_factor = 0.02,
            autovacuum_vacuum_threshold = 5000,
            autovacuum_vacuum_cost_delay = 0
        );
        %3$s
        COMMENT ON TABLE vtq.%1$I IS 'Dead letters of the queue. Retry them with vtq.redrive, or purge them with vtq.dlq_purge.';
        COMMENT ON COLUMN vtq.%1$I.headers IS 'The message''s headers. The key vtq_dead_letter records why it was dead-lettered.'
    $sql$,
        queue || '_dlq',
        '_' || queue || '_dlq_pkey',
        (SELECT string_agg(i.statement, ' ') FROM vtq._indexes(queue) AS i WHERE i.relation = queue || '_dlq')
    );
END;
$$;

-- vtq._indexes: the indexes of a queue's tables, except their primary keys.
--   queue    queue name
--   returns  relation: the table without its schema · index: its name · statement: its CREATE INDEX
-- This is the only list of them, used both to create the tables and to detect missing indexes.
CREATE OR REPLACE FUNCTION vtq._indexes(queue text)
RETURNS TABLE (relation text, index text, statement text)
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT r.relation, i.index, format('CREATE %s %I ON vtq.%I %s;', d.kind, i.index, r.relation, d.definition)
    FROM (VALUES
        ('', 'line', 'INDEX', '(priority, ready_at, msg_id) WHERE priority IS NOT NULL'),
        ('', 'held', 'UNIQUE INDEX', '(unique_key, coalesce(unique_kind, '''')) WHERE unique_key IS NOT NULL AND NOT is_key_free'),
        ('', 'freed', 'INDEX', '(unique_key, msg_id) WHERE is_key_free'),
        ('', 'arrivals', 'INDEX', '(arrives_at, msg_id) WHERE arrives_at IS NOT NULL'),
        ('', 'arriving', 'INDEX', '(lane, arrives_at, msg_id) WHERE arrives_at IS NOT NULL'),
        ('', 'lanes', 'INDEX', '(lane, coalesce(lane_place, msg_id), msg_id) WHERE lane IS NOT NULL AND arrives_at IS NULL'),
        ('', 'members', 'INDEX', '(batch_id, msg_id) WHERE batch_id IS NOT NULL'),
        ('_dlq', 'members', 'INDEX', '(batch_id) WHERE batch_id IS NOT NULL'),
        ('_dlq', 'age', 'INDEX', '(dead_lettered_at, msg_id)'),
        ('_dlq', 'groups', 'INDEX', '(group_key) WHERE group_key IS NOT NULL'),
        ('_dlq', 'copies', 'INDEX', '(unique_key, msg_id) WHERE unique_until <> ''done'''),
        ('_attempts', 'age', 'INDEX', '(ended_at)')
    ) AS d (suffix, name, kind, definition)
    CROSS JOIN LATERAL (SELECT $1 || d.suffix AS relation) AS r
    CROSS JOIN LATERAL (SELECT format('_%s_%s', r.relation, d.name) AS index) AS i
$$;

-- vtq._table_changes: the columns and indexes that a new queue has, and that existing queues lack.
--   returns  in order: queue · relation: the table, qualified · index: its qualified name, or null for the table's columns
--            · statement
--   raises   42501 for a table of another role, on which the functions would fail without the column
-- Only the CREATE TABLE statements list the columns. So this function creates the tables of a dummy queue, compares the
-- real ones with them, and drops them again. It locks no real table.
-- `vtq migrate` calls it before it installs the other files. So it may only use this file, and functions of every release.
CREATE OR REPLACE FUNCTION vtq._table_changes()
RETURNS TABLE (queue text, relation text, index text, statement text)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    is_owned boolean;
BEGIN
    -- These tables are the template. No real queue has a name that begins with "_".
    PERFORM vtq._create_live('_new', false), vtq._create_dlq('_new'), vtq._create_attempts('_new'), vtq._create_archive('_new');
    FOR queue, relation, index, statement, is_owned IN
        WITH existing AS (
            SELECT q.queue, s.suffix, c.oid, format('vtq.%I', c.relname) AS relation, pg_has_role(c.relowner, 'USAGE') AS is_owned
            FROM vtq._queue AS q
            CROSS JOIN unnest('{"",_dlq,_attempts,_archive}'::text[]) AS s (suffix)
            CROSS JOIN LATERAL (SELECT t.* FROM pg_catalog.pg_class AS t WHERE t.oid = to_regclass(format('vtq.%I', q.queue || s.suffix)) OFFSET 0) AS c
        ),
        change AS (
            SELECT e.queue, e.relation, NULL AS index, e.is_owned, string_agg(
                format('ALTER TABLE %s ADD COLUMN IF NOT EXISTS %I %s', e.relation, a.attname, format_type(a.atttypid, a.atttypmod))
                    || coalesce(' DEFAULT ' || pg_get_expr(d.adbin, d.adrelid), '') || CASE WHEN a.attnotnull THEN ' NOT NULL' ELSE '' END
                    || format('; COMMENT ON COLUMN %s.%I IS %L;', e.relation, a.attname, col_description(a.attrelid, a.attnum)),
                ' ' ORDER BY a.attnum
            ) AS statement
            FROM existing AS e
            JOIN pg_catalog.pg_attribute AS a ON a.attrelid = to_regclass('vtq._new' || e.suffix) AND a.attnum > 0
            LEFT JOIN pg_catalog.pg_attrdef AS d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
            WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_attribute AS o WHERE o.attrelid = e.oid AND o.attname = a.attname)
            GROUP BY e.queue, e.relation, e.is_owned
            UNION ALL
            -- vtq.doctor reports the missing indexes of other roles.
            SELECT e.queue, e.relation, format('vtq.%I', i.index), e.is_owned, i.statement
            FROM existing AS e
            JOIN vtq._indexes(e.queue) AS i ON i.relation = e.queue || e.suffix
            WHERE e.is_owned AND NOT EXISTS (
                SELECT FROM pg_catalog.pg_index AS x WHERE x.indexrelid = to_regclass(format('vtq.%I', i.index)) AND x.indisvalid
            )
        )
        SELECT c.queue, c.relation, c.index, c.statement, c.is_owned
        FROM change AS c
        ORDER BY c.queue COLLATE "C", c.relation COLLATE "C", c.index COLLATE "C" NULLS FIRST
    LOOP
        IF NOT is_owned THEN
            RAISE EXCEPTION 'queue "%" needs new columns, but role "%" does not own %. Migrate as a role that has the privileges of every queue''s owner',
                queue, current_user, relation USING ERRCODE = '42501';
        END IF;
        RETURN NEXT;
    END LOOP;
    DROP TABLE vtq._new, vtq._new_dlq, vtq._new_attempts, vtq._new_archive;
END;
$$;

-- vtq._add_columns: applies all of vtq._table_changes in this transaction, which blocks sends to those queues.
--   writes   the tables of every queue that an older vtq has built
CREATE OR REPLACE FUNCTION vtq._add_columns()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    change record;
BEGIN
    FOR change IN SELECT c.index, c.statement FROM vtq._table_changes() AS c LOOP
        EXECUTE coalesce('DROP INDEX IF EXISTS ' || change.index || '; ', '') || change.statement;
    END LOOP;
END;
$$;

-- vtq._create_attempts: builds the table of a queue's deliveries that did not succeed.
--   queue    queue name, checked
--   writes   the table vtq.<queue>_attempts and its index
CREATE OR REPLACE FUNCTION vtq._create_attempts(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    EXECUTE format($sql$
        CREATE TABLE vtq.%1$I (
            msg_id bigint NOT NULL,
            read_ct integer NOT NULL,
            attempt integer NOT NULL,
            outcome text NOT NULL,
            started_at timestamptz,
            ended_at timestamptz NOT NULL,
            vt timestamptz,
            reason text,
            error_class text,
            error_code text,
            error_message text,
            error_detail text,
            worker text,
            CONSTRAINT %2$I PRIMARY KEY (msg_id, read_ct),
            CONSTRAINT outcome_known CHECK (outcome IN (
                'failed', 'panicked', 'timed_out', 'permanent', 'undecodable', 'expired',
                'deferred', 'released', 'abandoned', 'never_started', 'late_success', 'late_failure', 'cancelled',
                'by_operator'
            ))
        )
        WITH (
            autovacuum_vacuum_scale_factor = 0.02,
            autovacuum_vacuum_threshold = 5000,
            autovacuum_vacuum_cost_delay = 0
        );
        %3$s
        COMMENT ON TABLE vtq.%1$I IS 'One row per delivery that did not succeed. Rows stay with their message through every redrive.';
        COMMENT ON COLUMN vtq.%1$I.attempt IS 'The attempt number of this delivery, starting at 1.';
        COMMENT ON COLUMN vtq.%1$I.vt IS 'When the next attempt was due; null if there was no next attempt.'
    $sql$,
        queue || '_attempts',
        '_' || queue || '_attempts_pkey',
        (SELECT string_agg(i.statement, ' ') FROM vtq._indexes(queue) AS i WHERE i.relation = queue || '_attempts')
    );
END;
$$;

-- vtq._create_archive: builds the table of a queue's completed and superseded messages, partitioned by day.
--   queue    queue name, checked
--   writes   the table vtq.<queue>_archive; its partitions come from vtq._archive_ahead
-- The only index starts with msg_id, which increases with each insert, so it is cheap to maintain.
CREATE OR REPLACE FUNCTION vtq._create_archive(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    EXECUTE format($sql$
        CREATE TABLE vtq.%1$I (
            msg_id bigint NOT NULL,
            enqueued_at timestamptz NOT NULL,
            archived_at timestamptz NOT NULL,
            message jsonb NOT NULL,
            priority smallint NOT NULL,
            read_ct integer NOT NULL,
            refunded_ct integer NOT NULL,
            last_read_at timestamptz,
            unique_key text,
            group_key text,
            headers jsonb,
            superseded_by bigint,
            worker text,
            unique_kind text,
            exclusive_key text,
            max_attempts smallint,
            policy jsonb,
            CONSTRAINT %2$I PRIMARY KEY (msg_id, archived_at)
        )
        PARTITION BY RANGE (archived_at);
        COMMENT ON TABLE vtq.%1$I IS 'Completed messages, partitioned by day (UTC). Partitions older than archive_retention are dropped.';
        COMMENT ON COLUMN vtq.%1$I.superseded_by IS 'The ID of the newer message that superseded this one; null if it was completed.';
        COMMENT ON COLUMN vtq.%1$I.worker IS 'The worker that completed the message. Null if it is not known.'
    $sql$, queue || '_archive', '_' || queue || '_archive_pkey');
END;
$$;

-- vtq._create_front: builds the sequence in which a queue's workers share how far they have read (the front).
--   queue    queue name, checked; without its table nothing is built
--   writes   the sequence vtq."_<queue>_front", which is dropped with the queue's table
-- A worker starts after the last message that it was given itself. Without this sequence, each worker would walk past
-- all messages that the others were given meanwhile, and past the rows that they have locked right now. Other sessions
-- see a sequence change without waiting for a commit, and it leaves no dead row behind.
-- A role that may read messages may also move the front. A role without privileges on the sequence reads without it.
CREATE OR REPLACE FUNCTION vtq._create_front(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    live regclass := to_regclass(format('vtq.%I', queue));
    owner_name text;
    reader_role text;
BEGIN
    IF live IS NULL OR to_regclass(format('vtq.%I', '_' || queue || '_front')) IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT quote_ident(pg_get_userbyid(c.relowner)) INTO owner_name FROM pg_catalog.pg_class AS c WHERE c.oid = live;
    EXECUTE format('CREATE SEQUENCE vtq.%I', '_' || queue || '_front');
    -- The role that builds the sequence need not own the queue's table, and a sequence can belong only to a table of
    -- the same owner.
    EXECUTE format('ALTER SEQUENCE vtq.%I OWNER TO %s', '_' || queue || '_front', owner_name);
    EXECUTE format('ALTER SEQUENCE vtq.%I OWNED BY vtq.%I.ready_at', '_' || queue || '_front', queue);
    EXECUTE format(
        'COMMENT ON SEQUENCE vtq.%1$I IS %2$L', '_' || queue || '_front',
        'A hint for workers: the ready_at up to which messages have been delivered, in microseconds since 1970.'
    );
    FOR reader_role IN
        SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL aclexplode(c.relacl) AS a
        WHERE c.oid = live AND a.privilege_type = 'UPDATE' AND a.grantee <> c.relowner
        ORDER BY 1
    LOOP
        EXECUTE format('GRANT USAGE, UPDATE ON SEQUENCE vtq.%I TO %s', '_' || queue || '_front', reader_role);
    END LOOP;
END;
$$;
