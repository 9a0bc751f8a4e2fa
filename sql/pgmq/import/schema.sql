-- The other parts of a PGMQ installation that `vtq import pgmq` takes over: types, topics and notifications.

-- pg_temp._move_types: moves the result types of PGMQ's functions to another schema.
--   source, target   the schemas
-- Applications' functions and prepared statements refer to them, and keep working. An older PGMQ has different types, which
-- stay, and the layer creates new ones. Dropping an extension drops its types, so they are removed from it until a revert.
CREATE OR REPLACE FUNCTION pg_temp._move_types(source text, target text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    moved regtype;
    is_member boolean;
BEGIN
    FOR moved, is_member IN
        SELECT t.oid, EXISTS (SELECT FROM pg_catalog.pg_depend AS d WHERE d.objid = t.oid AND d.deptype = 'e')
        FROM (VALUES
            ('message_record', '{msg_id,read_ct,enqueued_at,last_read_at,vt,message,headers}'::text[]),
            ('queue_record', '{queue_name,is_partitioned,is_unlogged,created_at}'),
            ('metrics_result', '{queue_name,queue_length,newest_msg_age_sec,oldest_msg_age_sec,total_messages,scrape_time,queue_visible_length,default_partition_length}')
        ) AS known (name, columns)
        JOIN pg_catalog.pg_type AS t ON t.typname = known.name AND t.typnamespace = source::regnamespace
        WHERE to_regtype(format('%I.%I', target, known.name)) IS NULL AND known.columns = ARRAY(
            SELECT a.attname::text FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = t.typrelid ORDER BY a.attnum
        )
    LOOP
        IF is_member THEN
            EXECUTE format('ALTER EXTENSION pgmq DROP TYPE %s', moved);
        END IF;
        EXECUTE format('ALTER TYPE %s SET SCHEMA %I', moved, target);
        IF EXISTS (SELECT FROM pg_catalog.pg_extension AS e WHERE e.extname = 'pgmq' AND e.extnamespace = target::regnamespace) THEN
            EXECUTE format('ALTER EXTENSION pgmq ADD TYPE %s', moved);
        END IF;
    END LOOP;
END;
$$;

-- pg_temp._take_settings: takes over the topics, the notifications and the pg_partman settings of the queues.
--   writes   pgmq.topic_bindings, pgmq.notify_insert_throttle and its triggers
-- An older PGMQ lacks these tables. Without notify_insert_throttle, a queue notified on every send.
CREATE OR REPLACE FUNCTION pg_temp._take_settings()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
BEGIN
    IF to_regclass('pgmq_before_vtq.topic_bindings') IS NOT NULL THEN
        INSERT INTO pgmq.topic_bindings (pattern, queue_name, bound_at)
        SELECT t.pattern, t.queue_name, t.bound_at FROM pgmq_before_vtq.topic_bindings AS t;
    END IF;
    PERFORM pgmq.enable_notify_insert(m.queue_name, 0)
    FROM pgmq.meta AS m
    JOIN pg_catalog.pg_trigger AS t
        ON t.tgrelid = to_regclass(format('pgmq_before_vtq.%I', pgmq.format_table_name(m.queue_name, 'q')))
    JOIN pg_catalog.pg_proc AS p ON p.oid = t.tgfoid
    WHERE p.proname = 'notify_queue_listeners' AND p.pronamespace = 'pgmq_before_vtq'::regnamespace;
    IF to_regclass('pgmq_before_vtq.notify_insert_throttle') IS NOT NULL THEN
        UPDATE pgmq.notify_insert_throttle AS t
        SET throttle_interval_ms = o.throttle_interval_ms, last_notified_at = o.last_notified_at
        FROM pgmq_before_vtq.notify_insert_throttle AS o
        WHERE lower(o.queue_name) = lower(t.queue_name);
    END IF;
    PERFORM pg_temp._rename_for_partman('pgmq', 'pgmq_before_vtq', 'off');
END;
$$;

-- pg_temp._rename_for_partman: updates the schema of the partitioned queue tables in pg_partman, if it is installed.
--   source, target   the schema before, and now
--   maintenance      on, off: whether pg_partman maintains them
-- pg_partman knows tables by name, and its maintenance stops at the first one that is missing or not partitioned. The
-- archives keep their schema and name, so their rows stay as they are.
CREATE OR REPLACE FUNCTION pg_temp._rename_for_partman(source text, target text, maintenance text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    config regclass := (
        SELECT c.oid
        FROM pg_catalog.pg_extension AS e
        JOIN pg_catalog.pg_class AS c ON c.relnamespace = e.extnamespace AND c.relname = 'part_config'
        WHERE e.extname = 'pg_partman'
    );
BEGIN
    IF config IS NOT NULL THEN
        EXECUTE format(
            'UPDATE %s AS c SET parent_table = $2 || substr(c.parent_table, length($1) + 1), automatic_maintenance = $3 WHERE c.parent_table LIKE $1 || ''.q\_%%''',
            config
        ) USING source, target, maintenance;
    END IF;
END;
$$;

-- pg_temp._drop_extension: drops the extension pgmq, and keeps its objects.
-- A dump would otherwise create the extension in the schema that it has left, which fails.
CREATE OR REPLACE FUNCTION pg_temp._drop_extension()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    member text;
BEGIN
    -- From PostgreSQL 17, an object takes its row type and its array type with it. So the list is read again each time.
    LOOP
        SELECT i.type || ' ' || i.identity INTO member
        FROM pg_catalog.pg_extension AS e
        JOIN pg_catalog.pg_depend AS d ON d.refclassid = 'pg_extension'::regclass AND d.refobjid = e.oid AND d.deptype = 'e'
        CROSS JOIN LATERAL pg_identify_object(d.classid, d.objid, 0) AS i
        WHERE e.extname = 'pgmq'
        ORDER BY i.type = 'type', i.identity LIKE '%[]'
        LIMIT 1;
        EXIT WHEN NOT FOUND;
        EXECUTE 'ALTER EXTENSION pgmq DROP ' || member;
    END LOOP;
    DROP EXTENSION IF EXISTS pgmq;
END;
$$;

-- pg_temp._left_behind: the objects that still depend on the old schema, and would be dropped with it.
--   returns  a sentence for each
CREATE OR REPLACE FUNCTION pg_temp._left_behind()
RETURNS SETOF text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    WITH old AS (
        SELECT 'pg_class'::regclass AS class, c.oid FROM pg_catalog.pg_class AS c WHERE c.relnamespace = 'pgmq_before_vtq'::regnamespace
        UNION ALL
        SELECT 'pg_type'::regclass, t.oid FROM pg_catalog.pg_type AS t WHERE t.typnamespace = 'pgmq_before_vtq'::regnamespace
        UNION ALL
        SELECT 'pg_proc'::regclass, p.oid FROM pg_catalog.pg_proc AS p WHERE p.pronamespace = 'pgmq_before_vtq'::regnamespace
    ), users AS (
        SELECT CASE WHEN r.oid IS NULL THEN d.classid ELSE 'pg_class'::regclass END AS class, coalesce(r.ev_class, d.objid) AS oid
        FROM old AS o
        JOIN pg_catalog.pg_depend AS d ON d.refclassid = o.class AND d.refobjid = o.oid AND d.deptype = 'n'
        LEFT JOIN pg_catalog.pg_rewrite AS r ON d.classid = 'pg_rewrite'::regclass AND r.oid = d.objid
        WHERE d.classid IN ('pg_rewrite'::regclass, 'pg_proc'::regclass, 'pg_class'::regclass)
            -- pg_temp._review has named the views of a queue's table.
            AND NOT EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE r.oid IS NOT NULL AND c.oid = o.oid AND c.relname ~ '^q_' AND c.relkind <> 'S')
    )
    SELECT DISTINCT format('%s still refers to the schema pgmq_before_vtq: recreate it', i.type || ' ' || i.identity)
    FROM users AS u
    CROSS JOIN LATERAL pg_identify_object(u.class, u.oid, 0) AS i
    WHERE i.schema IS DISTINCT FROM 'pgmq_before_vtq'
    ORDER BY 1
$$;
