-- pgmq.topic_bindings: vtq's subscriptions, with the columns of PGMQ's table.
--   A view runs with its owner's privileges, so a role with only PGMQ's grants can use topics through it.
--   Earlier releases had a table of this name. Its rows, its grants and the views that use it move to the view.

-- pgmq._define_bindings: creates the view, or replaces the definition of an earlier release.
--   writes   pgmq.topic_bindings, unless it is current
-- A replacement blocks every send to a topic until the commit, so `vtq migrate` calls this last.
CREATE OR REPLACE FUNCTION pgmq._define_bindings()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF strpos(pg_get_viewdef(to_regclass('pgmq.topic_bindings')), 'held_since') > 0 THEN
        RETURN;
    END IF;
    CREATE OR REPLACE VIEW pgmq.topic_bindings AS
    SELECT s.pattern, coalesce(s.pgmq_name, s.queue) AS queue_name, s.subscribed_at AS bound_at, s.regex AS compiled_regex
    FROM vtq._subscription AS s
    WHERE s.held_since IS NULL;
END;
$$;

DO $$
DECLARE
    old regclass := to_regclass('pgmq.topic_bindings');
    old_owner regrole;
    statements text[] := '{}';
    statement text;
    path text := current_setting('search_path');
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = old AND c.relkind = 'v') THEN
        RETURN;
    ELSIF old IS NOT NULL THEN
        LOCK TABLE pgmq.topic_bindings;
        IF EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = old AND c.relrowsecurity) THEN
            RAISE EXCEPTION 'pgmq.topic_bindings has row-level security, but it becomes a view, which cannot have policies'
                USING ERRCODE = 'VT005', HINT = 'Restrict it with grants, and run: ALTER TABLE pgmq.topic_bindings DISABLE ROW LEVEL SECURITY;';
        END IF;
        INSERT INTO vtq._subscription (queue, pattern, subscribed_at, pgmq_name)
        SELECT pgmq._queue(t.queue_name), t.pattern, t.bound_at, t.queue_name FROM pgmq.topic_bindings AS t ORDER BY t.bound_at
        ON CONFLICT DO NOTHING;
        -- With this path, the definitions of views qualify every name.
        PERFORM set_config('search_path', 'pg_catalog', true);
        SELECT c.relowner INTO old_owner FROM pg_catalog.pg_class AS c WHERE c.oid = old;
        statements := ARRAY(
            SELECT format('ALTER VIEW pgmq.topic_bindings OWNER TO %s', old_owner)
            WHERE has_table_privilege(old_owner, 'vtq._subscription', 'INSERT') AND has_schema_privilege(old_owner, 'pgmq', 'CREATE')
            UNION ALL
            SELECT format(
                'GRANT %s%s ON pgmq.topic_bindings TO %s%s', a.privilege_type, g.columns,
                CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END, CASE WHEN a.is_grantable THEN ' WITH GRANT OPTION' END
            )
            FROM (
                SELECT coalesce(c.relacl, acldefault('r', c.relowner)), NULL FROM pg_catalog.pg_class AS c WHERE c.oid = old
                UNION ALL
                SELECT f.attacl, format(' (%I)', f.attname) FROM pg_catalog.pg_attribute AS f WHERE f.attrelid = old
            ) AS g (acl, columns)
            CROSS JOIN LATERAL aclexplode(g.acl) AS a
            UNION ALL
            SELECT format(
                'CREATE OR REPLACE VIEW %s %s AS %s', v.oid::regclass, 'WITH (' || array_to_string(v.reloptions, ', ') || ')', pg_get_viewdef(v.oid)
            )
            FROM pg_catalog.pg_class AS v
            WHERE v.relkind = 'v' AND v.oid IN (
                SELECT r.ev_class FROM pg_catalog.pg_depend AS d
                JOIN pg_catalog.pg_rewrite AS r ON r.oid = d.objid AND d.classid = 'pg_rewrite'::regclass
                WHERE d.refobjid = old AND d.refclassid = 'pg_class'::regclass
            )
        ) || 'DROP TABLE pgmq._topic_bindings'::text;
        ALTER TABLE pgmq.topic_bindings RENAME TO _topic_bindings;
    END IF;

    PERFORM pgmq._define_bindings();
    COMMENT ON VIEW pgmq.topic_bindings IS 'Bindings of topic patterns to queues: the subscriptions of vtq.subscribe and pgmq.bind_topic.';
    -- DELETE needs no rule. The other two must map the queue's name.
    CREATE RULE bind AS ON INSERT TO pgmq.topic_bindings DO INSTEAD
    INSERT INTO vtq._subscription AS s (queue, pattern, subscribed_at, pgmq_name)
    VALUES (pgmq._queue(NEW.queue_name), NEW.pattern, coalesce(NEW.bound_at, clock_timestamp()), NEW.queue_name)
    ON CONFLICT DO NOTHING
    RETURNING s.pattern, s.pgmq_name, s.subscribed_at, s.regex;
    CREATE RULE rebind AS ON UPDATE TO pgmq.topic_bindings DO INSTEAD
    UPDATE vtq._subscription AS s
    SET queue = pgmq._queue(NEW.queue_name), pattern = NEW.pattern, subscribed_at = NEW.bound_at,
        pgmq_name = CASE WHEN s.pgmq_name IS NOT NULL THEN NEW.queue_name END
    WHERE s.queue = pgmq._queue(OLD.queue_name) AND s.pattern = OLD.pattern
    RETURNING s.pattern, coalesce(s.pgmq_name, s.queue), s.subscribed_at, s.regex;

    FOREACH statement IN ARRAY statements LOOP
        EXECUTE statement;
    END LOOP;
    PERFORM set_config('search_path', path, true);
END;
$$;
