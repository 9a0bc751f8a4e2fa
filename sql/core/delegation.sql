-- The checks of functions that run with the owner's privileges: who has called, and whether another role's code could run.

-- vtq._caller: the role that called a SECURITY DEFINER function.
--   returns  the role chosen by SET ROLE, otherwise the session user
--   raises   42501 for a role that already has the owner's privileges
-- Inside such a function current_user is the owner. PostgreSQL only exposes the session's role, and the running code
-- may belong to another role: ANALYZE, autovacuum and REINDEX call the functions of any role's indexes in a superuser's
-- session. So a session whose role has the owner's privileges, such as a superuser, is rejected. Such a role does not
-- need a SECURITY DEFINER function.
CREATE OR REPLACE FUNCTION vtq._caller()
RETURNS name
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller name := CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END;
BEGIN
    IF pg_has_role(caller, current_user, 'USAGE') THEN
        RAISE EXCEPTION 'role "%" already has the privileges of role "%" in this session: call this function as a worker role',
            caller, current_user USING ERRCODE = '42501';
    END IF;
    RETURN caller;
END;
$$;

-- vtq._lock_as_owner: locks a queue's tables, and raises an error if writing to them as the owner could run another role's code.
--   queue    queue name, checked
--   raises   as vtq._lock_tables_as_owner
CREATE OR REPLACE FUNCTION vtq._lock_as_owner(queue text)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT vtq._lock_tables_as_owner($1, NULL)
$$;

-- vtq._lock_tables_as_owner: as vtq._lock_as_owner, for a caller that writes to only some of the tables.
--   queue    queue name, checked
--   written  the names of the tables that must have no foreign triggers; null: all but those that only maintenance writes
--   raises   as vtq._check_no_foreign_code; 25001 in a transaction whose snapshot may hide such code
-- The locks keep new triggers and new owners out until the transaction ends.
CREATE OR REPLACE FUNCTION vtq._lock_tables_as_owner(queue text, written text[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    used record;
BEGIN
    PERFORM vtq._check_current_snapshot(queue);
    used := vtq._tables_used_as_owner(queue, written, current_user);
    EXECUTE format('LOCK TABLE %s IN ROW EXCLUSIVE MODE', array_to_string(used.tables, ', '));
    PERFORM vtq._check_no_foreign_code(queue, used.tables || used.others, used.triggered);
END;
$$;

-- vtq._check_current_snapshot: rejects a transaction whose snapshot may hide another role's code.
--   raises   25001
CREATE OR REPLACE FUNCTION vtq._check_current_snapshot(queue text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RAISE EXCEPTION 'a role that does not own queue "%" can only do this under READ COMMITTED', queue
            USING ERRCODE = '25001';
    END IF;
END;
$$;

-- vtq._tables_used_as_owner: the tables that vtq._lock_tables_as_owner checks.
--   queue, written   as in that function
--   returns  tables: those that may be written · triggered: those that must have no foreign triggers · others: those that
--            are only read. A read can also run code, in policies and in index functions
CREATE OR REPLACE FUNCTION vtq._tables_used_as_owner(
    queue text,
    written text[],
    owner_name name,
    OUT tables regclass[],
    OUT triggered regclass[],
    OUT others regclass[]
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    throttle regclass;
BEGIN
    others := ARRAY[to_regclass(format('vtq.%I', queue || '_dlq')), to_regclass(format('vtq.%I', queue || '_archive'))];
    SELECT array_agg(r.relation), array_agg(r.relation) FILTER (WHERE coalesce(t.name = ANY (written), t.is_always))
    INTO tables, triggered
    FROM (
        SELECT unnest(ARRAY[queue, queue || '_attempts', '_' || queue || '_removed']), true
        UNION ALL
        SELECT s.name, s.owner_writes = 'always' FROM vtq._shared_tables() AS s WHERE s.owner_writes IS NOT NULL
    ) AS t (name, is_always)
    CROSS JOIN LATERAL to_regclass(format('vtq.%I', t.name)) AS r (relation)
    WHERE r.relation IS NOT NULL;
    -- The trigger that notifies PGMQ's clients writes to one more table.
    IF EXISTS (
        SELECT FROM pg_catalog.pg_trigger AS t
        JOIN pg_catalog.pg_proc AS p ON p.oid = t.tgfoid
        WHERE t.tgrelid = to_regclass(format('vtq.%I', queue)) AND p.pronamespace = to_regnamespace('pgmq')
            AND p.proname = 'notify_queue_listeners' AND pg_get_userbyid(p.proowner) = owner_name
    ) THEN
        -- A cast would need USAGE on that schema, which doctor's role may lack.
        SELECT c.oid INTO STRICT throttle FROM pg_catalog.pg_class AS c
        WHERE c.relnamespace = to_regnamespace('pgmq') AND c.relname = 'notify_insert_throttle';
        tables := tables || throttle;
        triggered := triggered || throttle;
    END IF;
END;
$$;

-- vtq._check_no_foreign_code: raises an error if using these tables as the owner could run another role's code.
--   queue      queue name, for the error message
--   owned      the tables that must belong to the current role
--   triggered  the tables that must have no foreign triggers
--   raises   42501 naming the obstacle
-- A trigger runs with the privileges of the role that writes to its table. So does a function that another role creates
-- in the schema to be mistaken for one of vtq's.
CREATE OR REPLACE FUNCTION vtq._check_no_foreign_code(queue text, owned regclass[], triggered regclass[])
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    obstacle text;
BEGIN
    SELECT f.description INTO obstacle FROM vtq._foreign_code(current_user, owned, triggered) AS f LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'only the owner of queue "%" can do this: %, so another role''s code could run as role "%"',
            queue, obstacle, current_user USING ERRCODE = '42501';
    END IF;
END;
$$;

-- vtq._foreign_code: the ways in which another role's code could run as the owner. Doctor reports them too.
--   owned, triggered   as in vtq._check_no_foreign_code
--   returns  description · remedy: the statement that removes it
CREATE OR REPLACE FUNCTION vtq._foreign_code(owner_name name, owned regclass[], triggered regclass[])
RETURNS TABLE (description text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY
    SELECT format('table %s belongs to role %I', c.oid::regclass, pg_get_userbyid(c.relowner)),
        format('ALTER TABLE %s OWNER TO %I;', c.oid::regclass, owner_name)
    FROM pg_catalog.pg_class AS c
    WHERE c.oid = ANY (owned) AND pg_get_userbyid(c.relowner) <> owner_name
    UNION ALL
    SELECT format('table %s has trigger %I', t.relation, t.name), 'Run a worker as the owner, or remove the trigger: ' || coalesce(
        (
            SELECT format('ALTER TABLE %s DROP CONSTRAINT %I;', k.conrelid::regclass, k.conname)
            FROM pg_catalog.pg_trigger AS g JOIN pg_catalog.pg_constraint AS k ON k.oid = g.tgconstraint
            WHERE g.tgrelid = t.relation AND g.tgname = t.name AND g.tgisinternal
        ),
        format('DROP TRIGGER %I ON %s;', t.name, t.relation)
    )
    FROM vtq._foreign_triggers(triggered) AS t
    UNION ALL
    SELECT format('%s may create functions in schema vtq', CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE 'role ' || a.grantee::regrole END),
        format('REVOKE CREATE ON SCHEMA vtq FROM %s;', CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)
    FROM pg_catalog.pg_namespace AS s
    CROSS JOIN LATERAL aclexplode(s.nspacl) AS a
    WHERE s.nspname = 'vtq' AND a.privilege_type = 'CREATE' AND a.grantee <> s.nspowner
        AND (a.grantee = 0 OR NOT pg_has_role(a.grantee, owner_name, 'MEMBER'));
END;
$$;

-- vtq._foreign_triggers: the triggers on these tables that vtq did not create, including foreign key triggers.
--   tables   the tables
--   returns  relation · name
-- A trigger of the PGMQ layer belongs to vtq if the table's owner has installed its function.
CREATE OR REPLACE FUNCTION vtq._foreign_triggers(tables regclass[])
RETURNS TABLE (relation regclass, name name)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT t.tgrelid::regclass, t.tgname
    FROM pg_catalog.pg_trigger AS t
    JOIN pg_catalog.pg_class AS c ON c.oid = t.tgrelid
    JOIN pg_catalog.pg_proc AS p ON p.oid = t.tgfoid
    WHERE t.tgrelid = ANY ($1) AND t.tgfoid IS DISTINCT FROM to_regprocedure('vtq._wake()')
        AND t.tgfoid IS DISTINCT FROM to_regprocedure('vtq._check_vt()')
        AND (
            p.pronamespace = to_regnamespace('pgmq') AND p.proname IN ('notify_queue_listeners', '_fill_added_columns')
                AND p.proowner = c.relowner AND c.relname !~ '^_|_(dlq|attempts|archive)$'
        ) IS NOT TRUE
$$;

-- vtq._can_delegate: whether a function that runs as the owner would accept this session, and see the current role as its caller.
CREATE OR REPLACE FUNCTION vtq._can_delegate()
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN current_user = CASE current_setting('role') WHEN 'none' THEN session_user ELSE current_setting('role') END
        AND current_setting('transaction_isolation') = 'read committed' AND NOT current_setting('transaction_read_only')::boolean
        AND NOT pg_has_role((SELECT p.proowner FROM pg_catalog.pg_proc AS p WHERE p.oid = 'vtq._caller()'::regprocedure), 'USAGE');
END;
$$;

-- vtq._lock_more_as_owner: as vtq._lock_as_owner, for a caller that also writes to further tables.
--   names    those tables, in schema vtq
CREATE OR REPLACE FUNCTION vtq._lock_more_as_owner(queue text, names text[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    tables regclass[] := array_remove(ARRAY(SELECT to_regclass(format('vtq.%I', n.name)) FROM unnest(names) AS n (name)), NULL);
BEGIN
    PERFORM vtq._lock_as_owner(queue);
    -- This locks the partitions too, so their list cannot change afterwards.
    EXECUTE format('LOCK TABLE %s IN ROW EXCLUSIVE MODE', array_to_string(tables, ', '));
    tables := tables || ARRAY(SELECT p.relid FROM unnest(tables) AS t (relation), pg_partition_tree(t.relation) AS p);
    PERFORM vtq._check_no_foreign_code(queue, tables, tables);
END;
$$;
