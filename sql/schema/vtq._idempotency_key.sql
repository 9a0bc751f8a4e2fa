-- vtq._idempotency_key: the request that each Idempotency-Key of the HTTP API was used for.
--   A row is on the shard of its messages. It decides nothing while their unique keys are free.
CREATE TABLE vtq._idempotency_key (
    queue text NOT NULL,
    unique_key text NOT NULL,
    digest text NOT NULL,
    check_at timestamptz NOT NULL,
    CONSTRAINT _idempotency_key_pk PRIMARY KEY (queue, unique_key)
);

CREATE INDEX _idempotency_key_check_at ON vtq._idempotency_key (queue, check_at);

COMMENT ON TABLE vtq._idempotency_key IS 'The request that each Idempotency-Key of the HTTP API was used for.';
COMMENT ON COLUMN vtq._idempotency_key.unique_key IS 'The unique key of the request''s first message.';
COMMENT ON COLUMN vtq._idempotency_key.digest IS 'The SHA-256 digest of the request, in hexadecimal.';
COMMENT ON COLUMN vtq._idempotency_key.check_at IS 'After this time, the row is deleted unless its unique key is in use.';

-- The purpose serve writes this table. Roles that may drop or rename queues also change it.
DO $$
DECLARE
    owner_name name := (SELECT pg_get_userbyid(c.relowner) FROM pg_catalog.pg_class AS c WHERE c.oid = 'vtq._queue'::regclass);
    role text;
BEGIN
    FOR role IN
        SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) AS a
        WHERE c.oid IN ('vtq._queue'::regclass, to_regclass('vtq._audit')) AND a.privilege_type = 'DELETE'
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON vtq._idempotency_key TO %s', role);
    END LOOP;
    IF has_schema_privilege(owner_name, 'vtq', 'CREATE') THEN
        EXECUTE format('ALTER TABLE vtq._idempotency_key OWNER TO %I', owner_name);
    END IF;
END;
$$;
