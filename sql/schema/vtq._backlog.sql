-- vtq._backlog: samples of each queue's backlog, which vtq.maintain takes. See sql/inspect/backlog_samples.sql.
CREATE TABLE vtq._backlog (
    queue text NOT NULL,
    minutes smallint NOT NULL,
    began_at timestamptz NOT NULL,
    message_ct bigint NOT NULL,
    CONSTRAINT _backlog_pk PRIMARY KEY (queue, minutes, began_at)
);

COMMENT ON TABLE vtq._backlog IS 'The number of ready and waiting messages of each queue over time. Deleting all rows is safe.';
COMMENT ON COLUMN vtq._backlog.minutes IS 'The period of the row: 1 or 60 minutes. An hour has the largest sample of its minutes.';

-- Roles get the privileges that they have on vtq._figure.
DO $$
DECLARE
    granted record;
    owner_name name := (SELECT pg_get_userbyid(c.relowner) FROM pg_catalog.pg_class AS c WHERE c.oid = 'vtq._queue'::regclass);
BEGIN
    FOR granted IN
        SELECT DISTINCT a.privilege_type AS verb, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) AS a
        WHERE c.oid = 'vtq._figure'::regclass AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
    LOOP
        EXECUTE format('GRANT %s ON vtq._backlog TO %s', granted.verb, granted.role);
    END LOOP;
    IF has_schema_privilege(owner_name, 'vtq', 'CREATE') THEN
        EXECUTE format('ALTER TABLE vtq._backlog OWNER TO %I', owner_name);
    END IF;
END;
$$;
