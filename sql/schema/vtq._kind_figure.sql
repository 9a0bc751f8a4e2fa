-- vtq._kind_figure: the statistics of vtq._figure for each job kind. See sql/inspect/kinds.sql.
--   vtq.maintain removes minutes after two hours and hours after eight days, so a kind has about 320 rows at most.
CREATE TABLE vtq._kind_figure (
    queue text NOT NULL,
    minutes smallint NOT NULL,
    began_at timestamptz NOT NULL,
    kind text NOT NULL,
    done_ct bigint NOT NULL,
    failed_ct bigint NOT NULL,
    dead_ct bigint NOT NULL,
    waited bigint[] NOT NULL,
    waited_for double precision NOT NULL,
    ran bigint[] NOT NULL,
    ran_for double precision NOT NULL,
    CONSTRAINT _kind_figure_pk PRIMARY KEY (queue, minutes, began_at, kind)
);

COMMENT ON TABLE vtq._kind_figure IS 'Statistics of each job kind, with the columns of vtq._figure. Read them with vtq.kind_figures.';
COMMENT ON COLUMN vtq._kind_figure.kind IS 'The job kind. Empty for the sum of the kinds beyond the limit.';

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
        EXECUTE format('GRANT %s ON vtq._kind_figure TO %s', granted.verb, granted.role);
    END LOOP;
    IF has_schema_privilege(owner_name, 'vtq', 'CREATE') THEN
        EXECUTE format('ALTER TABLE vtq._kind_figure OWNER TO %I', owner_name);
    END IF;
END;
$$;
