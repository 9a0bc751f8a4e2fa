-- Copies the access control of a PGMQ installation to vtq's tables: grants, policies and default privileges.

-- pg_temp._copy_schema_rights: copies the privileges on schema pgmq_before_vtq to schema pgmq.
-- A role with USAGE on schema pgmq also gets to see which workers sleep, so that its sends notify only then.
CREATE OR REPLACE FUNCTION pg_temp._copy_schema_rights()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    statement text;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s ON SCHEMA pgmq TO %s', g.privilege_type, r.role)
            || CASE WHEN g.privilege_type = 'USAGE'
                THEN format('; GRANT USAGE ON SCHEMA vtq TO %1$s; GRANT SELECT ON vtq._sleeper TO %1$s', r.role) ELSE '' END
        FROM pg_catalog.pg_namespace AS n
        CROSS JOIN LATERAL aclexplode(coalesce(n.nspacl, acldefault('n', n.nspowner))) AS g
        CROSS JOIN LATERAL pg_temp._role(g.grantee) AS r (role)
        WHERE n.nspname = 'pgmq_before_vtq' AND g.grantee <> (SELECT o.oid FROM pg_catalog.pg_roles AS o WHERE o.rolname = current_user)
        UNION ALL
        SELECT format(
            'ALTER DEFAULT PRIVILEGES FOR ROLE %I IN SCHEMA pgmq GRANT %s ON %s TO %s', pg_get_userbyid(d.defaclrole), g.privilege_type,
            CASE d.defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS' ELSE 'TYPES' END, r.role
        )
        FROM pg_catalog.pg_default_acl AS d
        CROSS JOIN LATERAL aclexplode(d.defaclacl) AS g
        CROSS JOIN LATERAL pg_temp._role(g.grantee) AS r (role)
        WHERE d.defaclnamespace = 'pgmq_before_vtq'::regnamespace AND pg_has_role(d.defaclrole, 'USAGE')
    LOOP
        EXECUTE statement;
    END LOOP;
    IF EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = to_regclass('pgmq_before_vtq.topic_bindings') AND c.relrowsecurity) THEN
        RAISE EXCEPTION 'pgmq.topic_bindings has row-level security, but it becomes a view, which cannot have policies'
            USING ERRCODE = 'VT005', HINT = 'Restrict it with grants, and run: ALTER TABLE pgmq.topic_bindings DISABLE ROW LEVEL SECURITY;';
    END IF;
    PERFORM pg_temp._copy_rights(old.relation, format('pgmq.%I', t.name))
    FROM unnest(pg_temp._shared_tables()) AS t (name)
    CROSS JOIN LATERAL to_regclass(format('pgmq_before_vtq.%I', t.name)) AS old (relation)
    WHERE old.relation IS NOT NULL;
END;
$$;

-- pg_temp._copy_rights: copies the grants and policies of a table to another table.
--   old   a table, or a sequence if new is the view that replaces it
CREATE OR REPLACE FUNCTION pg_temp._copy_rights(old regclass, new regclass)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    statement text;
BEGIN
    FOR statement IN
        SELECT format('GRANT %s ON %s TO %s', g.privilege_type, new, r.role) || CASE WHEN g.is_grantable THEN ' WITH GRANT OPTION' ELSE '' END
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL aclexplode(coalesce(c.relacl, acldefault((CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END)::"char", c.relowner))) AS g
        CROSS JOIN LATERAL pg_temp._role(g.grantee) AS r (role)
        WHERE c.oid = old AND g.grantee <> (SELECT n.relowner FROM pg_catalog.pg_class AS n WHERE n.oid = new)
            AND (c.relkind <> 'S' OR g.privilege_type = 'SELECT')
        UNION ALL
        SELECT format('GRANT %s (%I) ON %s TO %s', g.privilege_type, a.attname, new, r.role)
            || CASE WHEN g.is_grantable THEN ' WITH GRANT OPTION' ELSE '' END
        FROM pg_catalog.pg_attribute AS a
        CROSS JOIN LATERAL aclexplode(a.attacl) AS g
        CROSS JOIN LATERAL pg_temp._role(g.grantee) AS r (role)
        WHERE a.attrelid = old AND NOT a.attisdropped
        UNION ALL
        SELECT format('ALTER TABLE %s %s ROW LEVEL SECURITY', new, s.word)
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL (VALUES ('ENABLE', c.relrowsecurity), ('FORCE', c.relforcerowsecurity)) AS s (word, is_set)
        WHERE c.oid = old AND s.is_set
        UNION ALL
        SELECT format(
            'CREATE POLICY %I ON %s AS %s FOR %s TO %s', p.polname, new, CASE WHEN p.polpermissive THEN 'PERMISSIVE' ELSE 'RESTRICTIVE' END,
            CASE p.polcmd WHEN 'r' THEN 'SELECT' WHEN 'a' THEN 'INSERT' WHEN 'w' THEN 'UPDATE' WHEN 'd' THEN 'DELETE' ELSE 'ALL' END,
            (SELECT string_agg(r.role, ', ') FROM unnest(p.polroles) AS o (oid) CROSS JOIN LATERAL pg_temp._role(o.oid) AS r (role))
        ) || coalesce(' USING (' || pg_get_expr(p.polqual, p.polrelid) || ')', '')
            || coalesce(' WITH CHECK (' || pg_get_expr(p.polwithcheck, p.polrelid) || ')', '')
        FROM pg_catalog.pg_policy AS p
        WHERE p.polrelid = old AND (SELECT n.relkind FROM pg_catalog.pg_class AS n WHERE n.oid = new) <> 'v'
    LOOP
        EXECUTE statement;
    END LOOP;
END;
$$;

-- pg_temp._role: a role as GRANT names it.
CREATE OR REPLACE FUNCTION pg_temp._role(oid)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE WHEN $1 = 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid($1)) END
$$;
