-- Doctor findings about the tables and functions of queues.

-- Finding table.row_security: A table has row-level security.
-- Finding table.foreign_trigger: A table has a trigger that vtq did not create.
-- Finding table.no_wake_trigger: The trigger that wakes workers is missing or disabled.
-- Finding table.foreign_constraint: A table has a constraint that vtq did not create.
-- Finding table.referenced: A foreign key references the table.
-- Finding table.required_column: An added column requires a value that vtq does not supply.
-- Finding table.no_identity: `msg_id` is no longer an identity column.
-- Finding table.no_primary_key: The primary key is missing.
-- Finding table.no_replica_identity: A published table has no replica identity.
-- Finding table.no_autovacuum: Autovacuum is off for the table.
-- Finding table.unlogged: A table has been made unlogged, so a crash empties it.
-- Finding table.wrong_owner: A table has an unexpected owner.
-- Finding table.foreign_index: A table has an index that vtq did not create.
-- Finding table.unused_index: An index on the queue's table in schema `pgmq` has no effect.
-- Finding function.altered: A function of the queue has been altered.
-- Finding table.missing: A table is missing.
-- Finding table.moved: A table has been moved to another schema.
-- Finding table.undo_missing: The table that keeps messages for an undo is missing.
-- Finding table.no_partition: The archive has no partition for today.
-- Finding queue.incomplete: Some objects of the queue are missing.
-- Finding index.missing: An index is missing.
-- Finding index.invalid: An index is invalid, as after an interrupted build.
-- Finding sequence.behind: A sequence would return IDs that are in use.
-- Finding sequence.descending: A sequence counts down.
-- Finding sequence.exhausted: A sequence is near its maximum.
-- Finding role.default_schema: A role is named `vtq`, so its new tables are created in that schema.
-- Finding queue.options: `vtq lint` warns about the queue's options.

-- vtq._doctor_changes: external changes to vtq's tables, by security advisors, migration tools, restores or replication.
--   queues   names of queues; none: all tables of the schema
--   returns  as vtq._diagnose
-- It reads only the system catalogs, and so waits for no lock. Each WITH part finds one kind of change. Objects that
-- vtq has built are recognised by their names.
CREATE OR REPLACE FUNCTION vtq._doctor_changes(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_nestloop = off
SET jit = off
AS $$
    WITH ours AS MATERIALIZED (
        SELECT c.oid, format('vtq.%I', c.relname) AS name, c.relname, q.queue, substr(c.relname, length(q.queue) + 1) AS part,
            c.relrowsecurity, c.relpersistence, c.relreplident, c.reloptions, c.relowner
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL (
            SELECT CASE WHEN c.relname !~ '^_' THEN regexp_replace(c.relname, '_(dlq|archive|attempts)$', '') END AS queue
        ) AS q
        WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind IN ('r', 'p')
            AND (
                c.relname IN (SELECT t.name FROM vtq._shared_tables() AS t)
                OR q.queue = ANY (queues) OR cardinality(queues) = 0 AND q.queue IS NOT NULL
            )
    ),
    row_security AS (
        SELECT 1 AS position, 'error' AS severity, o.name,
            'row level security is on without any policy, so roles other than the owner silently see no rows and cannot insert any' AS says,
            format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY;', o.name) AS remedy
        FROM ours AS o
        WHERE o.relrowsecurity AND NOT EXISTS (SELECT FROM pg_catalog.pg_policy AS p WHERE p.polrelid = o.oid)
    ),
    triggered AS (
        SELECT 2, 'warning', o.name,
            format('trigger %I was not created by vtq and runs on writes to the table. If it fails, messages cannot be sent, read or acknowledged', t.tgname),
            format('DROP TRIGGER %I ON %s;', t.tgname, o.name)
        FROM ours AS o
        JOIN pg_catalog.pg_trigger AS t ON t.tgrelid = o.oid
        WHERE NOT t.tgisinternal AND t.tgenabled <> 'D' AND t.tgfoid IS DISTINCT FROM to_regproc('vtq._wake')
            AND t.tgfoid IS DISTINCT FROM to_regproc('vtq._check_vt')
            AND t.tgfoid IS DISTINCT FROM to_regproc('vtq._replace_migration_record')
            AND NOT vtq._is_pgmq_copy(t.oid, 'pg_trigger')
            -- The triggers of the PGMQ layer are vtq's own, too.
            AND NOT EXISTS (
                SELECT FROM pg_catalog.pg_proc AS p
                WHERE p.oid = t.tgfoid AND p.pronamespace = to_regnamespace('pgmq')
                    AND p.proname IN ('notify_queue_listeners', '_fill_added_columns')
            )
    ),
    no_wake_trigger AS (
        SELECT 3, 'error', o.name,
            'its trigger wake is missing or disabled, so idle workers are not notified of new messages and pick them up late',
            CASE
                WHEN t.oid IS NULL THEN format('CREATE TRIGGER wake AFTER INSERT ON %s FOR EACH STATEMENT EXECUTE FUNCTION vtq._wake();', o.name)
                ELSE format('ALTER TABLE %s ENABLE TRIGGER %I;', o.name, t.tgname)
            END
        FROM ours AS o
        LEFT JOIN pg_catalog.pg_trigger AS t ON t.tgrelid = o.oid AND t.tgfoid = to_regproc('vtq._wake')
        WHERE o.part = '' AND (t.oid IS NULL OR t.tgenabled NOT IN ('O', 'A'))
    ),
    constrained AS (
        SELECT 4, CASE k.contype WHEN 'c' THEN 'warning' ELSE 'error' END, o.name,
            format('constraint %I was not created by vtq: %s. A message that violates it cannot be sent or moved', k.conname, pg_get_constraintdef(k.oid)),
            format('ALTER TABLE %s DROP CONSTRAINT %I;', o.name, k.conname)
        FROM ours AS o
        JOIN pg_catalog.pg_constraint AS k ON k.conrelid = o.oid
        WHERE k.contype IN ('c', 'f', 'u', 'x') AND k.conname <> ALL ('{outcome_known,refund_within_deliveries,max_attempts_positive}')
            AND o.queue IS NOT NULL AND k.conislocal AND NOT vtq._is_pgmq_copy(k.oid, 'pg_constraint')
    ),
    referenced AS (
        SELECT 5, 'error', o.name,
            format('%s references it through constraint %I. Completed messages are deleted from this table, so the constraint blocks that or changes the referencing rows', k.conrelid::regclass, k.conname),
            format('ALTER TABLE %s DROP CONSTRAINT %I;', k.conrelid::regclass, k.conname)
        FROM ours AS o
        JOIN pg_catalog.pg_constraint AS k ON k.confrelid = o.oid
        WHERE k.contype = 'f' AND k.conparentid = 0
    ),
    -- This finds NOT NULL columns without a default that vtq's inserts do not fill. The columns in VALUES have a
    -- default in every version of vtq. Those in the list at the end need none, because vtq always gives them a value.
    required AS (
        SELECT 6, 'error', o.name,
            CASE
                WHEN d.default_value IS NULL THEN format('column %I was not created by vtq, and is NOT NULL without a default, so inserts fail', a.attname)
                ELSE format('column %I has lost its default, so inserts fail', a.attname)
            END,
            CASE
                WHEN d.default_value IS NULL THEN format('ALTER TABLE %s ALTER COLUMN %I DROP NOT NULL;', o.name, a.attname)
                ELSE format('ALTER TABLE %s ALTER COLUMN %I SET DEFAULT %s;', o.name, a.attname, d.default_value)
            END
        FROM ours AS o
        JOIN pg_catalog.pg_attribute AS a ON a.attrelid = o.oid
        LEFT JOIN (VALUES
            ('unstarted_ct', '0'), ('refunded_ct', '0'), ('started_read_ct', '0'), ('read_ct', '0'), ('is_suspect', 'false'),
            ('is_key_free', 'false')
        ) AS d (name, default_value) ON d.name = a.attname AND o.part = ''
        WHERE o.queue IS NOT NULL AND a.attnum > 0 AND NOT a.attisdropped AND a.attnotnull AND NOT a.atthasdef
            AND a.attidentity = ''
            AND (d.name IS NOT NULL OR a.attname <> ALL (
                '{msg_id,ready_at,vt,enqueued_at,priority,message,headers,read_ct,refunded_ct,dead_lettered_at,archived_at,attempt,outcome,ended_at}'
            ))
    ),
    no_identity AS (
        SELECT 7, 'error', o.name, 'its column msg_id is no longer an identity column, so messages cannot be sent',
            format(
                'DROP SEQUENCE IF EXISTS vtq.%1$I; ALTER TABLE %2$s ALTER COLUMN msg_id DROP DEFAULT, ALTER COLUMN msg_id ADD GENERATED ALWAYS AS IDENTITY (SEQUENCE NAME vtq.%1$I); SELECT vtq.create_queue(%3$L);',
                '_' || o.queue || '_seq', o.name, o.queue
            )
        FROM ours AS o
        JOIN pg_catalog.pg_attribute AS a ON a.attrelid = o.oid AND a.attname = 'msg_id'
        WHERE o.part = '' AND a.attidentity = '' AND NOT a.atthasdef
    ),
    no_primary_key AS (
        SELECT 8, 'error', o.name, 'its primary key is missing, so statements that need it fail or scan the table',
            format(
                'ALTER TABLE %s ADD CONSTRAINT %I PRIMARY KEY (%s);', o.name, '_' || o.relname || '_pkey',
                CASE o.part WHEN '_attempts' THEN 'msg_id, read_ct' WHEN '_archive' THEN 'msg_id, archived_at' ELSE 'msg_id' END
            )
        FROM ours AS o
        WHERE o.queue IS NOT NULL
            AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint AS k WHERE k.conrelid = o.oid AND k.contype = 'p')
    ),
    -- PostgreSQL rejects updates and deletes on a published table without a replica identity.
    no_replica_identity AS (
        SELECT 9, 'error', o.name,
            format('publication %I publishes its changes, and its replica identity is %s, so rows cannot be updated or deleted', p.pubname,
                CASE o.relreplident WHEN 'n' THEN 'NOTHING' ELSE 'a missing primary key' END),
            format('ALTER TABLE %s REPLICA IDENTITY %s;', o.name, CASE WHEN k.oid IS NULL THEN 'FULL' ELSE 'DEFAULT' END)
        FROM ours AS o
        LEFT JOIN pg_catalog.pg_constraint AS k ON k.conrelid = o.oid AND k.contype = 'p'
        CROSS JOIN LATERAL (
            SELECT min(b.pubname) AS pubname FROM pg_catalog.pg_publication AS b
            WHERE (b.pubupdate OR b.pubdelete)
                AND (b.puballtables OR EXISTS (SELECT FROM pg_catalog.pg_publication_rel AS r WHERE r.prpubid = b.oid AND r.prrelid = o.oid))
        ) AS p
        WHERE p.pubname IS NOT NULL AND (o.relreplident = 'n' OR o.relreplident = 'd' AND k.oid IS NULL)
    ),
    no_autovacuum AS (
        SELECT 10, 'error', o.name, 'autovacuum is disabled for it, so the dead rows of processed messages are not removed and reads slow down',
            format('ALTER TABLE %s RESET (autovacuum_enabled);', o.name)
        FROM ours AS o
        WHERE EXISTS (SELECT FROM pg_options_to_table(o.reloptions) AS s WHERE s.option_name = 'autovacuum_enabled' AND NOT s.option_value::boolean)
    ),
    unlogged AS (
        SELECT 11, 'error', o.name, 'it is UNLOGGED, although its queue was not created that way. A server crash empties it',
            format('ALTER TABLE %s SET LOGGED;', o.name)
        FROM ours AS o
        LEFT JOIN vtq._queue AS q ON q.queue = o.queue
        WHERE o.relpersistence = 'u' AND o.queue IS NOT NULL AND NOT (o.part = '' AND coalesce(q.unlogged, false))
    ),
    -- An ack may have to create today's partition, with the privileges of the owner of vtq._archive_ahead.
    wrong_owner AS (
        SELECT 12, 'error', o.name,
            format('it belongs to role %I, but vtq._archive_ahead runs as role %I and cannot create its partitions. Acknowledgements will fail within days', pg_get_userbyid(o.relowner), pg_get_userbyid(p.proowner)),
            format('ALTER TABLE %s OWNER TO %I;', o.name, pg_get_userbyid(p.proowner))
        FROM ours AS o
        JOIN pg_catalog.pg_proc AS p ON p.oid = to_regproc('vtq._archive_ahead')
        WHERE o.part = '_archive' AND NOT pg_has_role(p.proowner, o.relowner, 'USAGE')
    ),
    -- Every read updates these columns. That update touches no index (it is HOT) only while none of them is indexed.
    indexed AS (
        SELECT 13, 'warning', o.name,
            format('index %s was not created by vtq and contains a column that every read updates, which makes each message several times as expensive', x.indexrelid::regclass),
            format('DROP INDEX %s;', x.indexrelid::regclass)
        FROM ours AS o
        JOIN pg_catalog.pg_index AS x ON x.indrelid = o.oid
        WHERE o.part = '' AND NOT vtq._is_pgmq_copy(x.indexrelid, 'pg_class') AND EXISTS (
            SELECT FROM pg_catalog.pg_attribute AS a
            WHERE a.attrelid = o.oid AND a.attnum = ANY (x.indkey) AND a.attname = ANY ('{vt,read_ct,last_read_at,holder,started_read_ct}')
        )
    ),
    -- An index on a column that every read updates would slow the queue down, and the layer's own index needs no copy.
    unused_index AS (
        SELECT 15, 'note', o.name,
            format('index %s has no effect, because this table stores the rows of %s', x.indexrelid::regclass, h.inhparent::regclass),
            replace(pg_get_indexdef(x.indexrelid), format(' ON %s ', h.inhparent::regclass), format(' ON %s ', o.name)) || ';'
        FROM ours AS o
        JOIN pg_catalog.pg_inherits AS h ON h.inhrelid = o.oid
        JOIN pg_catalog.pg_index AS x ON x.indrelid = h.inhparent AND NOT x.indisunique AND NOT x.indisexclusion
        JOIN pg_catalog.pg_class AS c ON c.oid = x.indexrelid
        WHERE o.part = '' AND c.relname !~ '_fifo_idx$' AND to_regclass(format('vtq.%I', c.relname)) IS NULL
            AND pg_get_indexdef(x.indexrelid) !~ ' USING .*\m(vt|read_ct|last_read_at)\M'
    ),
    altered_function AS (
        SELECT 14, 'error', p.oid::regprocedure::text,
            'it is SECURITY DEFINER or has an altered search_path, so it may not run with the caller''s privileges',
            format('SELECT vtq._create_functions(%L);', split_part(substr(p.proname, 2), '.', 1))
        FROM pg_catalog.pg_proc AS p
        WHERE p.pronamespace = 'vtq'::regnamespace AND p.proname ~ '^_[a-z0-9_-]+[.][a-z_]+$'
            AND (p.prosecdef OR (p.proconfig && ARRAY['search_path=pg_catalog', 'search_path=pg_catalog, pg_temp']) IS NOT TRUE)
            AND (cardinality(queues) = 0 OR split_part(substr(p.proname, 2), '.', 1) = ANY (queues))
    )
    SELECT f.code, f.severity, CASE WHEN f.name LIKE '%(%' THEN 'function ' ELSE 'table ' END || f.name, f.says, f.remedy
    FROM (
        SELECT 'table.row_security' AS code, * FROM row_security
        UNION ALL SELECT 'table.foreign_trigger', * FROM triggered
        UNION ALL SELECT 'table.no_wake_trigger', * FROM no_wake_trigger
        UNION ALL SELECT 'table.foreign_constraint', * FROM constrained
        UNION ALL SELECT 'table.referenced', * FROM referenced
        UNION ALL SELECT 'table.required_column', * FROM required
        UNION ALL SELECT 'table.no_identity', * FROM no_identity
        UNION ALL SELECT 'table.no_primary_key', * FROM no_primary_key
        UNION ALL SELECT 'table.no_replica_identity', * FROM no_replica_identity
        UNION ALL SELECT 'table.no_autovacuum', * FROM no_autovacuum
        UNION ALL SELECT 'table.unlogged', * FROM unlogged
        UNION ALL SELECT 'table.wrong_owner', * FROM wrong_owner
        UNION ALL SELECT 'table.foreign_index', * FROM indexed
        UNION ALL SELECT 'function.altered', * FROM altered_function
        UNION ALL SELECT 'table.unused_index', * FROM unused_index
    ) AS f
    ORDER BY f.position, f.name
    LIMIT 50
$$;

-- vtq._doctor_tables: tables, sequences, functions and indexes of a queue that are missing or broken.
--   queue    queue name
--   returns  as vtq._diagnose
CREATE OR REPLACE FUNCTION vtq._doctor_tables(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY
    SELECT CASE WHEN m.gone IS NULL THEN 'table.missing' ELSE 'table.moved' END, 'error', format('table vtq.%I', t.name),
        CASE WHEN m.gone IS NULL THEN t.says ELSE format('it has been moved to another schema, and is now %s', m.gone) END,
        CASE WHEN m.gone IS NULL THEN format('SELECT vtq.create_queue(%L);', queue) ELSE format('ALTER TABLE %s SET SCHEMA vtq;', m.gone) END
    FROM (VALUES
        (queue, 'it is missing, and its messages are lost. Messages cannot be sent or read'),
        (queue || '_dlq', 'it is missing, so messages that should be dead-lettered stay in the queue, with a growing delay of up to an hour. Other messages are not affected'),
        (queue || '_attempts', 'it is missing, so messages cannot be read. Messages in flight that fail are redelivered after their visibility timeout'),
        (queue || '_archive', 'it is missing, so messages cannot be acknowledged, and successful messages run again')
    ) AS t (name, says)
    CROSS JOIN LATERAL (SELECT vtq._moved(t.name) AS gone) AS m
    WHERE to_regclass(format('vtq.%I', t.name)) IS NULL;
    RETURN QUERY
    SELECT 'table.undo_missing', 'warning', format('table vtq.%I', t.name),
        'it is missing, so messages cannot be cancelled or purged by filter, because that could not be undone',
        format('SELECT vtq.create_queue(%L);', queue)
    FROM (SELECT '_' || queue || '_removed' AS name) AS t
    WHERE to_regclass(format('vtq.%I', t.name)) IS NULL AND to_regclass(format('vtq.%I', queue)) IS NOT NULL;
    RETURN QUERY
    SELECT 'table.no_partition', 'error', format('table vtq.%I', q.queue || '_archive'),
        'it has no partition for today, so messages cannot be acknowledged, and successful messages run again',
        format('SELECT vtq.maintain(%L);', q.queue)
    FROM vtq._queue AS q
    WHERE q.queue = _doctor_tables.queue AND q.on_ack = 'archive' AND q.archive_until > clock_timestamp()
        AND to_regclass(format('vtq.%I', q.queue || '_archive')) IS NOT NULL
        AND vtq._partition_for(q.queue, (clock_timestamp() AT TIME ZONE 'UTC')::date) IS NULL;
    RETURN QUERY
    SELECT 'queue.incomplete', 'error', format('queue %s', queue),
        format('it lacks %s, so reads or sends fail or slow down', string_agg(m.name, ', ')),
        format('SELECT vtq.create_queue(%L);', queue)
    FROM (
        SELECT vtq._per_queue_function(queue, o.operation) AS name FROM vtq._missing_operations(queue) AS o (operation)
        UNION ALL
        SELECT format('vtq.%I', s.name) FROM unnest(ARRAY['_' || queue || '_front', '_' || queue || '_seq']) AS s (name)
        WHERE to_regclass(format('vtq.%I', s.name)) IS NULL
    ) AS m
    WHERE to_regclass(format('vtq.%I', queue)) IS NOT NULL
    HAVING count(*) > 0;
    RETURN QUERY
    SELECT 'index.missing', 'warning', format('index vtq.%I', i.index), 'it is missing, so queries that need it scan the table or fail',
        regexp_replace(i.statement, 'INDEX', 'INDEX CONCURRENTLY')
    FROM vtq._indexes(queue) AS i
    WHERE to_regclass(format('vtq.%I', i.index)) IS NULL AND to_regclass(format('vtq.%I', i.relation)) IS NOT NULL;
    -- An index that an interrupted CREATE or REINDEX has left behind is written to by every statement, and used by
    -- none.
    RETURN QUERY
    SELECT 'index.invalid', 'warning', format('index %s', x.indexrelid::regclass),
        'it is invalid, probably after an interrupted build. No query uses it, but it slows down every send',
        CASE
            WHEN EXISTS (SELECT FROM vtq._indexes(queue) AS i WHERE i.index = c.relname) OR x.indisprimary
                THEN format('REINDEX INDEX CONCURRENTLY %s;', x.indexrelid::regclass)
            ELSE format('DROP INDEX CONCURRENTLY %s;', x.indexrelid::regclass)
        END
    FROM unnest('{"",_dlq,_attempts}'::text[]) AS s (suffix)
    JOIN pg_catalog.pg_index AS x ON x.indrelid = to_regclass(format('vtq.%I', queue || s.suffix))
    JOIN pg_catalog.pg_class AS c ON c.oid = x.indexrelid
    WHERE NOT x.indisvalid
        -- For a build that is running, a role without pg_read_all_stats does not see the table. It may be this one.
        AND NOT EXISTS (
            SELECT FROM pg_catalog.pg_stat_progress_create_index AS p
            WHERE p.datname = current_database() AND coalesce(p.relid = x.indrelid, true)
        );
END;
$$;

-- vtq._doctor_ids: reports a sequence that would reuse ids or is nearly exhausted.
--   queue    queue name
--   returns  as vtq._diagnose
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._doctor_ids(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    ids record := vtq._ids(queue);
    numbers text := format('vtq.%I', '_' || queue || '_seq');
BEGIN
    RETURN QUERY
    SELECT f.code, f.severity, 'sequence ' || numbers, f.says, f.remedy
    FROM (VALUES
        (
            ids.step > 0 AND ids.next_id <= ids.highest_id AND ids.highest_id < ids.last_id, 'sequence.behind', 'error',
            format(
                'the next message gets ID %s, but the queue''s tables have IDs up to %s. New messages would reuse the IDs of dead letters, results or unique keys, or fail to send. The usual cause is a cutover by logical replication, which does not copy sequences',
                ids.next_id, ids.highest_id
            ),
            format('SELECT vtq.create_queue(%L);', queue)
        ),
        (
            ids.step < 1, 'sequence.descending', 'error',
            'it counts down, so new messages reuse old IDs',
            format('ALTER SEQUENCE %s INCREMENT BY 1 NO MINVALUE NO MAXVALUE START WITH 1; SELECT vtq.create_queue(%L);', numbers, queue)
        ),
        (
            ids.step > 0 AND greatest(ids.next_id, ids.highest_id) > ids.last_id - 1000000 * ids.step, 'sequence.exhausted', 'error',
            format('its maximum is %s, and it is at %s. At the maximum, messages cannot be sent', ids.last_id, ids.next_id),
            format('ALTER SEQUENCE %s AS bigint NO MAXVALUE NO CYCLE; SELECT vtq.create_queue(%L);', numbers, queue)
        )
    ) AS f (applies, code, severity, says, remedy)
    WHERE f.applies;
END;
$$;

-- vtq._doctor_sequences: reports the sequences of the catalog that would reuse values.
--   returns  as vtq._diagnose
CREATE OR REPLACE FUNCTION vtq._doctor_sequences()
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF EXISTS (
        SELECT FROM vtq._id_columns(NULL) AS c
        WHERE NOT has_sequence_privilege(c.sequence, 'SELECT') OR NOT has_table_privilege(to_regclass(c.relation), 'SELECT')
    ) THEN
        RETURN QUERY SELECT f.* FROM vtq._sequences_as_owner() AS f;
    ELSE
        RETURN QUERY SELECT f.* FROM vtq._sequences_behind() AS f;
    END IF;
END;
$$;

-- vtq._sequences_as_owner: runs vtq._sequences_behind for a role with the grant `read` or `operate`.
--   raises   as vtq._check_inspector
-- As in vtq._schedules_as_owner, all calls have the exact types of their arguments.
CREATE OR REPLACE FUNCTION vtq._sequences_as_owner()
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._check_inspector(vtq._caller(), ARRAY(
        SELECT to_regclass(unnest(ARRAY[c.relation, c.sequence])) FROM vtq._id_columns(NULL::text) AS c
    ));
    RETURN QUERY SELECT f.* FROM vtq._sequences_behind() AS f;
END;
$$;

-- vtq._sequences_behind: vtq._doctor_sequences for a role that may read the sequences and their tables.
CREATE OR REPLACE FUNCTION vtq._sequences_behind()
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT 'sequence.behind', 'error', 'sequence ' || s.sequence,
        format(
            'its next value is %s, but the tables have values up to %s. The usual cause is a cutover by logical replication, which does not copy sequences',
            i.next_id, i.highest_id
        ),
        'Run: vtq migrate'
    FROM (SELECT DISTINCT c.sequence FROM vtq._id_columns(NULL::text) AS c ORDER BY 1) AS s
    CROSS JOIN LATERAL vtq._sequence_state(s.sequence, NULL::text) AS i
    WHERE i.next_id <= i.highest_id
$$;

-- vtq._doctor_search_path: reports a role named vtq, whose default schema is the schema vtq.
--   returns  as vtq._diagnose
-- PostgreSQL's default search_path begins with "$user", the schema that has the role's name.
CREATE OR REPLACE FUNCTION vtq._doctor_search_path()
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT 'role.default_schema', 'warning', 'role vtq',
        'it has the name of the schema vtq, so its new tables are created in that schema. A migration tool that connects '
            || 'as this role can propose to drop the tables of vtq. Move any tables of your application to another schema',
        format('ALTER ROLE vtq IN DATABASE %I SET search_path = public;', current_database())
    FROM pg_catalog.pg_roles AS r
    WHERE r.rolname = 'vtq' AND has_schema_privilege(r.oid, 'vtq', 'CREATE') AND coalesce(
        (
            SELECT split_part(c.setting, '=', 2)
            FROM pg_catalog.pg_db_role_setting AS o CROSS JOIN LATERAL unnest(o.setconfig) AS c (setting)
            WHERE o.setrole IN (0, r.oid) AND starts_with(c.setting, 'search_path=')
                AND o.setdatabase IN (0, (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = current_database()))
            ORDER BY o.setrole = 0, o.setdatabase = 0
            LIMIT 1
        ),
        -- The value of another role's session says nothing about this role.
        (
            SELECT CASE WHEN session_user = r.rolname THEN s.reset_val ELSE s.boot_val END
            FROM pg_catalog.pg_settings AS s WHERE s.name = 'search_path'
        )
    ) ~ '^\s*"?[$]user\M'
$$;

-- vtq._doctor_settings: reports the errors and warnings of vtq.lint, each with a value that resolves it.
--   queue    queue name
--   returns  as vtq._diagnose
-- The fix names a value instead of "default", because the default for all queues may be the cause.
CREATE OR REPLACE FUNCTION vtq._doctor_settings(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT 'queue.options', l.severity, format('queue %s', $1), l.says, format('SELECT vtq.set_queue(%L, %L);', $1, CASE
        WHEN l.setting IN ('timeout', 'visibility_timeout') THEN jsonb_build_object(l.setting, vtq._default_options() -> l.setting)
        WHEN l.setting = 'backoff' AND l.severity = 'error'
            THEN jsonb_build_object('max_attempts', jsonb_array_length(o.options #> '{backoff,delays}') + 1)
        WHEN l.setting = 'backoff' AND o.options -> 'max_attempts' <> '1'
            THEN jsonb_build_object('backoff', o.options -> 'backoff' || jsonb_build_object('jitter', vtq._default_options() #> '{backoff,jitter}'))
        -- The remaining warnings are about an option of this queue that has no effect.
        ELSE jsonb_build_object(l.setting, 'default')
    END)
    FROM vtq.lint($1) AS l
    CROSS JOIN vtq.queue_options($1) AS o (options)
    WHERE l.severity <> 'note'
$$;
