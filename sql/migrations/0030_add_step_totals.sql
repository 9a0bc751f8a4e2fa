-- 0030 add_step_totals: the number and the size of a message's steps.

-- vtq._readable_step would check the privilege for each step. The aggregate in this condition makes that one check.
CREATE OR REPLACE VIEW vtq._step_totals WITH (security_barrier) AS
SELECT s.queue, s.msg_id, s.run, count(*) AS step_ct, sum(s.bytes) AS bytes
FROM vtq._step AS s
GROUP BY s.queue, s.msg_id, s.run
HAVING pg_catalog.has_table_privilege(
    pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(CASE WHEN count(*) > 0 THEN s.queue END))::oid, 'SELECT'
);

COMMENT ON VIEW vtq._step_totals IS 'The number and the size of the steps that the current role may read.';

-- Every role that may read steps gets the view.
DO $$
DECLARE
    role text;
    owner_name name := (SELECT pg_get_userbyid(c.relowner) FROM pg_catalog.pg_class AS c WHERE c.oid = 'vtq._queue'::regclass);
BEGIN
    FOR role IN
        SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) AS a
        WHERE c.oid = 'vtq._readable_step'::regclass AND a.privilege_type = 'SELECT'
    LOOP
        EXECUTE format('GRANT SELECT ON vtq._step_totals TO %s', role);
    END LOOP;
    IF has_schema_privilege(owner_name, 'vtq', 'CREATE') THEN
        EXECUTE format('ALTER VIEW vtq._step_totals OWNER TO %I', owner_name);
    END IF;
END;
$$;
