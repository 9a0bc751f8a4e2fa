-- The rule and the triggers that make INSERT, UPDATE and COPY on pgmq.q_<queue> work or fail.

-- pgmq._route_statements: creates the rule and the triggers that a queue lacks.
--   queue    the queue's name in vtq
--   parent   its table in schema pgmq
-- The rule names no added column. PostgreSQL would otherwise refuse to alter or drop that column, and cannot create this rule
-- again once a column was dropped. So the added values travel in progress, and backend_pid = 0 marks such a row.
CREATE OR REPLACE FUNCTION pgmq._route_statements(queue text, parent regclass)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    live CONSTANT regclass := format('vtq.%I', queue);
    check_function CONSTANT regproc := pgmq._per_queue_function(queue, 'check');
BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_trigger AS t WHERE t.tgrelid = parent AND t.tgname = 'follow_vt') THEN
        EXECUTE format(
            'CREATE TRIGGER follow_vt AFTER UPDATE ON %s REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows'
            ' FOR EACH STATEMENT EXECUTE FUNCTION pgmq._follow_vt()', parent
        );
    END IF;
    -- Triggers fire in order of name, and the application's must see the values.
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_trigger AS t WHERE t.tgrelid = live AND t.tgname = '_added_columns') THEN
        EXECUTE format(
            'CREATE TRIGGER _added_columns BEFORE INSERT ON %s FOR EACH ROW WHEN (NEW.backend_pid = 0)'
            ' EXECUTE FUNCTION pgmq._fill_added_columns()', live
        );
    END IF;
    IF EXISTS (
        SELECT FROM pg_catalog.pg_rewrite AS r
        WHERE r.ev_class = parent AND r.rulename = 'send' AND (
            EXISTS (
                SELECT FROM pg_catalog.pg_depend AS d
                WHERE d.classid = 'pg_rewrite'::regclass AND d.objid = r.oid AND d.refobjid = check_function
            ) AND NOT EXISTS (
                -- A restore rejects a rule that returns fewer columns than its table has.
                SELECT FROM pg_catalog.pg_attribute AS a
                WHERE a.attrelid = parent AND a.attnum > 0 AND a.attname <> ALL (pgmq._standard_columns())
                    AND strpos(pg_get_ruledef(r.oid), format('_refuse_returning(%L', a.attname)) = 0
            )
            OR EXISTS (SELECT FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = parent AND a.attisdropped)
        )
    ) THEN
        RETURN;
    END IF;
    -- Without the subqueries, a client's expressions would be evaluated several times. In ready_at, infinity has another meaning.
    EXECUTE format(
        $sql$
            CREATE OR REPLACE RULE send AS ON INSERT TO %1$s DO INSTEAD
            INSERT INTO %2$s AS m (enqueued_at, ready_at, vt, read_ct, last_read_at, headers, message, progress, backend_pid)
            SELECT n.enqueued_at, n.vt, n.vt, n.read_ct, n.last_read_at, n.headers, n.message, n.added,
                CASE WHEN n.added IS NOT NULL THEN 0 END
            FROM (
                SELECT (g.given).msg_id, (g.given).read_ct, (g.given).enqueued_at, (g.given).last_read_at,
                    pgmq._finite(greatest((g.given).vt, statement_timestamp())) AS vt, (g.given).message, (g.given).headers,
                    nullif(to_jsonb(g.given) - %4$L::text[], '{}') AS added
                FROM (SELECT NEW AS given OFFSET 0) AS g
                OFFSET 0
            ) AS n
            WHERE (SELECT %3$s(false)) AND pgmq._admits(
                %1$L::regclass, (n.msg_id, n.read_ct, n.enqueued_at, n.last_read_at, n.vt, n.message, n.headers)
            )
            RETURNING m.msg_id, m.read_ct, m.enqueued_at, m.last_read_at, m.vt, m.message, m.headers%5$s
        $sql$, parent, live, check_function, pgmq._standard_columns(), (
            SELECT string_agg(format(', pgmq._refuse_returning(%L)::%s', a.attname, format_type(a.atttypid, a.atttypmod)), '' ORDER BY a.attnum)
            FROM pg_catalog.pg_attribute AS a
            WHERE a.attrelid = parent AND a.attnum > 0 AND a.attname <> ALL (pgmq._standard_columns())
        )
    );
END;
$$;

-- pgmq._refuse_returning: stands for an added column in the rule's RETURNING list.
--   raises   0A000
CREATE OR REPLACE FUNCTION pgmq._refuse_returning(column_name text)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RAISE EXCEPTION 'an INSERT into a queue cannot return the added column %', column_name
        USING ERRCODE = '0A000', HINT = 'Return msg_id, and select the column.';
END;
$$;

-- pgmq._fill_added_columns: the trigger that stores the values which an INSERT has given to added columns.
CREATE OR REPLACE FUNCTION pgmq._fill_added_columns()
RETURNS trigger
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN jsonb_populate_record(NEW, NEW.progress || '{"progress": null, "backend_pid": null}');
END;
$$;

-- pgmq._follow_vt: the trigger that makes a delayed message due when an UPDATE moves its vt to an earlier time.
--   writes   ready_at and vt of those messages; wakes sleeping workers
-- The caller may have privileges only on the parent. So it runs as the owner, and changes only rows that the caller has just updated.
-- No statement of vtq names the parent.
CREATE OR REPLACE FUNCTION pgmq._follow_vt()
RETURNS trigger
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    live CONSTANT regclass := pgmq._live_table(TG_RELID);
    ids bigint[];
BEGIN
    -- Only the owner can make a queue inherit from a table, so this excludes any other table with this trigger.
    IF live IS NULL THEN
        RETURN NULL;
    END IF;
    -- The aggregate, unlike a join, has a good plan for any number of rows.
    ids := ARRAY(
        SELECT v.msg_id
        FROM (SELECT n.msg_id, n.vt, true FROM new_rows AS n UNION ALL SELECT o.msg_id, o.vt, false FROM old_rows AS o) AS v (msg_id, vt, is_new)
        GROUP BY v.msg_id
        HAVING min(v.vt) FILTER (WHERE v.is_new) < min(v.vt) FILTER (WHERE NOT v.is_new)
    );
    IF ids <> '{}' THEN
        EXECUTE format(
            'UPDATE %s AS m SET ready_at = greatest(m.vt, $2), vt = greatest(m.vt, $2), started_read_ct = greatest(m.started_read_ct, -1)'
            ' WHERE m.msg_id = ANY ($1) AND vtq._ignores_vt(m, $2)', live
        ) USING ids, clock_timestamp();
        PERFORM vtq._notify(c.relname::text COLLATE "default") FROM pg_catalog.pg_class AS c WHERE c.oid = live;
    END IF;
    RETURN NULL;
END;
$$;

-- pgmq._finite: replaces infinity with a distant time, because in ready_at it means that a message waits in a lane.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION pgmq._finite(at timestamptz)
RETURNS timestamptz
LANGUAGE sql
STABLE
AS $$
    SELECT CASE WHEN at = 'infinity' THEN statement_timestamp() + interval '36500 days' ELSE at END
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
        USING ERRCODE = '0A000', HINT = 'Use pgmq.send_batch or INSERT. If an INSERT fails like this, run pgmq.create as the owner.';
END;
$$;
