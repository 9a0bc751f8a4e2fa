-- What an application has added to PGMQ's schema and tables. An import and its undo keep each item, or change nothing.

-- pg_temp._review: lists the additions in schema pgmq.
--   is_undo  whether the schema is vtq's, and goes back to PGMQ
--   returns  a sentence for each item that is kept
--   raises   VT005, which names every item that cannot be kept
CREATE OR REPLACE FUNCTION pg_temp._review(is_undo boolean)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    obstacles CONSTANT text := (SELECT string_agg(o, '; ' ORDER BY o) FROM pg_temp._obstacles() AS o);
BEGIN
    IF obstacles IS NOT NULL THEN
        RAISE EXCEPTION 'nothing was changed, because the % cannot keep %', CASE WHEN is_undo THEN 'undo' ELSE 'import' END, obstacles
            USING ERRCODE = 'VT005', HINT = 'Remove them first. Afterwards, you can add columns, defaults and publications again.';
    END IF;
    IF is_undo THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT format('%s %s of %s is kept', a.kind, quote_ident(a.name), t) || CASE
        WHEN a.kind = 'trigger' AND a.is_copied THEN
            '. It sees the queue''s table in schema vtq. If its function uses unqualified names, run ALTER FUNCTION ... SET search_path'
        WHEN a.kind = 'index' AND NOT a.is_copied THEN ', but has no effect. `vtq doctor` shows how to create it in schema vtq'
        ELSE ''
    END
    FROM pg_temp._queue_tables() AS t
    CROSS JOIN LATERAL pg_temp._own_additions(t, t) AS a
    UNION ALL
    SELECT format('%s %s stays in schema pgmq', o.type, o.identity) FROM pg_temp._own_objects('pgmq') AS o
    UNION ALL
    SELECT DISTINCT format('view %s keeps showing the old table of %s: recreate it after the import', r.ev_class::regclass, t)
    FROM pg_temp._queue_tables() AS t
    JOIN pg_catalog.pg_depend AS d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = t AND d.classid = 'pg_rewrite'::regclass
    JOIN pg_catalog.pg_rewrite AS r ON r.oid = d.objid
    UNION ALL
    SELECT format('publication %I publishes the queues under their names in schema vtq', p.pubname)
    FROM pg_catalog.pg_publication AS p WHERE p.puballtables
    UNION ALL
    SELECT 'the extension pgmq is dropped, and an undo restores only its objects. Clients must not create it or check for it'
    FROM pg_catalog.pg_extension AS e WHERE e.extname = 'pgmq'
    ORDER BY 1;
END;
$$;

-- pg_temp._obstacles: the additions in schema pgmq that cannot be kept.
CREATE OR REPLACE FUNCTION pg_temp._obstacles()
RETURNS SETOF text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    WITH queue AS (SELECT t AS relation FROM pg_temp._queue_tables() AS t),
    shared AS (
        SELECT c.oid::regclass AS relation FROM pg_catalog.pg_class AS c
        WHERE c.relnamespace = 'pgmq'::regnamespace AND c.relkind = 'r' AND c.relname = ANY (pg_temp._shared_tables())
    ),
    replaced AS (SELECT q.relation FROM queue AS q UNION ALL SELECT s.relation FROM shared AS s)
    SELECT format('%scolumn %I of %s', CASE WHEN a.attname = ANY (pg_temp._standard_columns()) THEN 'the changed ' END, a.attname, q.relation)
    FROM queue AS q
    JOIN pg_catalog.pg_attribute AS a ON a.attrelid = q.relation AND a.attnum > 0 AND NOT a.attisdropped
    WHERE a.attname <> ALL (pg_temp._standard_columns())
        OR a.attname IN ('message', 'headers') AND (a.attnotnull OR a.atthasdef OR a.atttypid <> 'jsonb'::regtype)
    UNION ALL
    SELECT format('column %I of %s', a.attname, s.relation)
    FROM shared AS s
    JOIN pg_catalog.pg_attribute AS a ON a.attrelid = s.relation AND a.attnum > 0 AND NOT a.attisdropped
    WHERE a.attname <> ALL (
        '{queue_name,is_partitioned,is_unlogged,created_at,throttle_interval_ms,last_notified_at,pattern,bound_at,compiled_regex}'
    )
    UNION ALL
    SELECT format('trigger %I of %s', t.tgname, s.relation)
    FROM shared AS s JOIN pg_catalog.pg_trigger AS t ON t.tgrelid = s.relation AND NOT t.tgisinternal
    UNION ALL
    SELECT format('foreign key %I of %s, which references %s', k.conname, k.conrelid::regclass, r.relation)
    FROM replaced AS r JOIN pg_catalog.pg_constraint AS k ON k.confrelid = r.relation
    WHERE k.conrelid NOT IN (SELECT s.relation FROM shared AS s)
    UNION ALL
    SELECT format('rule %I of %s', w.rulename, r.relation)
    FROM replaced AS r JOIN pg_catalog.pg_rewrite AS w ON w.ev_class = r.relation
    WHERE w.rulename <> 'send' OR to_regproc('pgmq._attach') IS NULL
    UNION ALL
    SELECT format('the membership of %s in publication %I', r.relation, p.pubname)
    FROM replaced AS r
    JOIN pg_catalog.pg_publication_tables AS t ON format('%I.%I', t.schemaname, t.tablename) = r.relation::text
    JOIN pg_catalog.pg_publication AS p ON p.pubname = t.pubname AND NOT p.puballtables
$$;

-- pg_temp._shared_tables: the tables of PGMQ that belong to no queue.
CREATE OR REPLACE FUNCTION pg_temp._shared_tables()
RETURNS text[]
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT '{meta,topic_bindings,notify_insert_throttle}'::text[]
$$;

-- pg_temp._queue_tables: the tables of the queues in schema pgmq, without their archives.
CREATE OR REPLACE FUNCTION pg_temp._queue_tables()
RETURNS SETOF regclass
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT DISTINCT t FROM pgmq.meta AS m CROSS JOIN to_regclass(format('pgmq.%I', 'q_' || lower(m.queue_name))) AS t WHERE t IS NOT NULL
$$;

-- pg_temp._own_additions: pg_temp._additions without the indexes that PGMQ creates.
CREATE OR REPLACE FUNCTION pg_temp._own_additions(source regclass, target regclass)
RETURNS TABLE (kind text, name text, creation text, removal text, is_copied boolean)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT a.kind, a.name, a.creation, a.removal, a.is_copied
    FROM pg_temp._additions($1, $2) AS a
    JOIN pg_catalog.pg_class AS c ON c.oid = $1
    WHERE a.name NOT IN (SELECT (c.relname || s.suffix)::name FROM unnest('{_vt_idx,_part_idx,_fifo_idx}'::text[]) AS s (suffix))
$$;

-- pg_temp._move_additions: moves the triggers, indexes and constraints of a queue's table to another one.
-- They replace any with the same name, which an import by an earlier release has left on PGMQ's table.
CREATE OR REPLACE FUNCTION pg_temp._move_additions(source regclass, target regclass)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    statement text;
BEGIN
    FOREACH statement IN ARRAY
        ARRAY(SELECT a.removal FROM pg_temp._own_additions(target, target) AS a JOIN pg_temp._own_additions(source, source) USING (kind, name))
            || ARRAY(SELECT a.creation FROM pg_temp._own_additions(source, target) AS a)
            || ARRAY(SELECT a.removal FROM pg_temp._own_additions(source, source) AS a)
    LOOP
        EXECUTE statement;
    END LOOP;
END;
$$;

-- pg_temp._own_objects: the objects in a schema that belong neither to PGMQ nor to vtq.
--   schema   it has PGMQ's table meta
--   returns  type and identity, as ALTER names the object
-- PGMQ need not be an extension, so its objects are also known by their names and the types of their arguments.
CREATE OR REPLACE FUNCTION pg_temp._own_objects(schema text)
RETURNS TABLE (type text, identity text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    functions CONSTANT text[] := '{
        _belongs_to_pgmq, _create_fifo_index_if_not_exists, _ensure_pg_partman_installed, _extension_exists, _get_partition_col,
        _get_pg_partman_major_version, _get_pg_partman_schema, _send_batch, _validate_batch_params, acquire_queue_lock, archive,
        bind_topic, convert_archive_partitioned, create, create_fifo_index, create_fifo_indexes_all, create_non_partitioned,
        create_partitioned, create_unlogged, delete, detach_archive, disable_notify_insert, drop_queue, enable_notify_insert,
        format_table_name, list_notify_insert_throttles, list_queues, list_topic_bindings, metrics, metrics_all,
        notify_queue_listeners, pop, purge_queue, read, read_grouped, read_grouped_head, read_grouped_head_with_poll, read_grouped_rr,
        read_grouped_rr_with_poll, read_grouped_with_poll, read_with_poll, send, send_batch, send_batch_topic, send_topic, set_vt,
        test_routing, unbind_topic, update_notify_insert, validate_queue_name, validate_routing_key, validate_topic_pattern
    }';
    argument_types CONSTANT regtype[] := '{text,boolean,integer,bigint,bigint[],jsonb,jsonb[],timestamptz}';
    relations text[];
BEGIN
    EXECUTE format(
        $sql$
            SELECT ARRAY(
                SELECT format(n.pattern, lower(m.queue_name)) FROM %I.meta AS m, unnest('{q_%%s,a_%%s,q_%%s_msg_id_seq}'::text[]) AS n (pattern)
            )
        $sql$, schema
    ) INTO relations;
    relations := relations || pg_temp._shared_tables() || '{__pgmq_migrations}'::text[];
    RETURN QUERY
    SELECT CASE i.type WHEN 'statistics object' THEN 'statistics' ELSE i.type END, i.identity
    FROM pg_catalog.pg_depend AS d
    CROSS JOIN LATERAL pg_identify_object(d.classid, d.objid, 0) AS i
    LEFT JOIN pg_catalog.pg_class AS c ON d.classid = 'pg_class'::regclass AND c.oid = d.objid
    LEFT JOIN pg_catalog.pg_proc AS p ON d.classid = 'pg_proc'::regclass AND p.oid = d.objid
    WHERE d.refclassid = 'pg_namespace'::regclass AND d.refobjid = _own_objects.schema::regnamespace AND d.deptype = 'n'
        AND d.classid <> 'pg_extension'::regclass
        -- These belong to the extension, or move with another object, as a sequence does with its table.
        AND NOT EXISTS (
            SELECT FROM pg_catalog.pg_depend AS o
            WHERE (o.classid, o.objid, o.objsubid) = (d.classid, d.objid, 0) AND (o.deptype IN ('e', 'i') OR o.deptype = 'a' AND c.relkind = 'S')
        )
        AND NOT EXISTS (
            SELECT FROM pg_catalog.pg_class AS r
            WHERE r.oid = coalesce(pg_partition_root(c.oid), c.oid) AND r.relname::text COLLATE "default" = ANY (relations)
        )
        AND NOT (i.type = 'type' AND i.name IN ('message_record', 'queue_record', 'metrics_result'))
        AND (
            p.proname::text COLLATE "default" = ANY (functions) AND p.proargtypes::oid[] <@ argument_types::oid[]
            OR _own_objects.schema = 'pgmq_of_vtq' AND (strpos(p.proname, '.') > 0 OR starts_with(obj_description(p.oid, 'pg_proc'), 'Private: '))
        ) IS NOT TRUE;
END;
$$;

-- pg_temp._return_own_objects: moves pg_temp._own_objects of a renamed schema back to schema pgmq.
CREATE OR REPLACE FUNCTION pg_temp._return_own_objects(schema text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    statement text;
BEGIN
    -- Types come last, because the identity of a function names the types of its arguments.
    FOREACH statement IN ARRAY ARRAY(
        SELECT format('ALTER %s %s SET SCHEMA pgmq', o.type, o.identity) FROM pg_temp._own_objects(schema) AS o
        ORDER BY o.type NOT IN ('function', 'procedure', 'aggregate', 'operator'), o.identity
    ) LOOP
        EXECUTE statement;
    END LOOP;
END;
$$;
