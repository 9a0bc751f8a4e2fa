-- vtq._role_grant: the grants that privileges on tables cannot express. See sql/admin/stored_grants.sql.
CREATE TABLE vtq._role_grant (
    role text NOT NULL,
    purpose text NOT NULL,
    queue text NOT NULL,
    topic text NOT NULL,
    CONSTRAINT _role_grant_pk PRIMARY KEY (role, purpose, queue, topic)
);

COMMENT ON TABLE vtq._role_grant IS 'The grants for queue patterns and topics, and the queues of the grant plan.';
COMMENT ON COLUMN vtq._role_grant.role IS 'The row applies only while this role has its own privilege SELECT on this column.';
COMMENT ON COLUMN vtq._role_grant.queue IS 'A pattern, or for the purpose plan also a name. Empty for the purpose publish.';
COMMENT ON COLUMN vtq._role_grant.topic IS 'A topic pattern. Empty for all purposes but publish.';

-- Marks the roles that could publish without the grant publish. See sql/compat/publishers.sql.
DO $$
DECLARE
    grantee text;
BEGIN
    FOR grantee IN
        SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_catalog.pg_class AS c CROSS JOIN LATERAL aclexplode(c.relacl) AS a
        WHERE c.oid = 'vtq._subscription'::regclass AND a.privilege_type = 'SELECT' AND a.grantee <> c.relowner
    LOOP
        EXECUTE format('GRANT SELECT (topic) ON vtq._role_grant TO %s', grantee);
    END LOOP;
END;
$$;
