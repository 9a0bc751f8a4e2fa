-- vtq._step: the steps of messages. A step is a named value that is written once. See sql/steps/.
CREATE TABLE vtq._step (
    queue text NOT NULL,
    msg_id bigint NOT NULL,
    run bigint NOT NULL,
    name text NOT NULL,
    kind text NOT NULL,
    state text NOT NULL,
    value jsonb,
    error text,
    bytes integer NOT NULL DEFAULT 0,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    ended_at timestamptz,
    due_at timestamptz,
    parked_ct integer,
    among text[],
    batch_id bigint,
    place integer,
    child_ct integer,
    moved_from text,
    CONSTRAINT _step_pk PRIMARY KEY (queue, msg_id, run, name)
)
WITH (
    autovacuum_vacuum_scale_factor = 0.02, autovacuum_vacuum_cost_delay = 0, vacuum_truncate = false, toast.vacuum_truncate = false
);

CREATE UNIQUE INDEX _step_children ON vtq._step (batch_id, place) WHERE batch_id IS NOT NULL;
CREATE INDEX _step_moved ON vtq._step (moved_from) WHERE moved_from IS NOT NULL;

COMMENT ON TABLE vtq._step IS 'The steps of messages. Read them with vtq.steps.';
COMMENT ON COLUMN vtq._step.run IS 'Distinguishes messages that have had the same ID, and retries from the start. 0 for the result of a child job.';
COMMENT ON COLUMN vtq._step.kind IS 'checkpoint, sleep, signal, children or any. Two kinds have an empty name: child, the result of a child job, and position, where maintenance continues.';
COMMENT ON COLUMN vtq._step.state IS 'open, done, timed_out or failed.';
COMMENT ON COLUMN vtq._step.bytes IS 'The length of the value as text.';
COMMENT ON COLUMN vtq._step.due_at IS 'When an open step times out, or a sleep ends.';
COMMENT ON COLUMN vtq._step.parked_ct IS 'The read_ct of the last delivery that was suspended on this step; -1 if the message has moved since.';
COMMENT ON COLUMN vtq._step.among IS 'For the kind any: the steps of which the first to end becomes the value.';
COMMENT ON COLUMN vtq._step.batch_id IS 'The batch of the child jobs.';
COMMENT ON COLUMN vtq._step.place IS 'The position of a child job in its batch, from 1. The step of the parent has 0.';
COMMENT ON COLUMN vtq._step.moved_from IS 'queue/msg_id of the message when this step was added, if it has moved since. Signals are forwarded from there.';

-- vtq._readable_step: the steps that the current role may read.
-- Steps are as confidential as payloads. As with results, these views extend a role's privileges on a queue's table to its steps.
CREATE OR REPLACE VIEW vtq._readable_step WITH (security_barrier) AS
SELECT s.* FROM vtq._step AS s
WHERE pg_catalog.has_table_privilege(pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(s.queue))::oid, 'SELECT');

-- vtq._writable_step: the steps that the current role may write.
CREATE OR REPLACE VIEW vtq._writable_step WITH (security_barrier) AS
SELECT s.* FROM vtq._step AS s
WHERE pg_catalog.has_table_privilege(pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(s.queue))::oid, 'UPDATE, DELETE')
WITH CHECK OPTION;

-- vtq._insertable_step: adds steps. No role has both INSERT and UPDATE on one view, because ON CONFLICT DO UPDATE ignores
-- the view's condition for the existing row. It would expose the rows of other queues.
CREATE OR REPLACE VIEW vtq._insertable_step WITH (security_barrier) AS
SELECT s.* FROM vtq._step AS s
WHERE pg_catalog.has_table_privilege(pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(s.queue))::oid, 'UPDATE, DELETE')
WITH CHECK OPTION;

-- vtq._insertable_result: adds results, for the same reason.
CREATE OR REPLACE VIEW vtq._insertable_result WITH (security_barrier) AS
SELECT r.* FROM vtq._result AS r
WHERE pg_catalog.has_table_privilege(pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(r.queue))::oid, 'UPDATE, DELETE')
WITH CHECK OPTION;

COMMENT ON VIEW vtq._insertable_step IS 'Adds steps to the queues whose messages the current role may update or delete.';
COMMENT ON VIEW vtq._insertable_result IS 'Adds results to the queues whose messages the current role may update or delete.';
COMMENT ON VIEW vtq._readable_step IS 'The steps of the queues whose messages the current role may read.';
COMMENT ON VIEW vtq._writable_step IS 'The steps of the queues whose messages the current role may update or delete.';

-- Every existing role of vtq gets the views. Roles that may rename queues also update the table itself.
DO $$
DECLARE
    role text;
    owner_name name := (SELECT pg_get_userbyid(c.relowner) FROM pg_catalog.pg_class AS c WHERE c.oid = 'vtq._queue'::regclass);
BEGIN
    FOR role IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) AS a
        WHERE c.oid = 'vtq._queue'::regclass AND a.privilege_type = 'SELECT'
    LOOP
        EXECUTE format('GRANT SELECT ON vtq._readable_step TO %1$s; GRANT SELECT, UPDATE, DELETE ON vtq._writable_step TO %1$s', role);
        EXECUTE format('GRANT INSERT ON vtq._insertable_step, vtq._insertable_result TO %s', role);
        IF role <> quote_ident(owner_name) THEN
            EXECUTE format('REVOKE INSERT ON vtq._writable_result FROM %s CASCADE', role);
        END IF;
    END LOOP;
    FOR role IN
        SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) AS a
        WHERE c.oid = to_regclass('vtq._former') AND a.privilege_type = 'UPDATE'
    LOOP
        EXECUTE format('GRANT SELECT (queue), UPDATE (queue), DELETE ON vtq._step TO %s', role);
    END LOOP;
    IF has_schema_privilege(owner_name, 'vtq', 'CREATE') THEN
        EXECUTE format(
            'ALTER TABLE vtq._step OWNER TO %1$I; ALTER VIEW vtq._readable_step OWNER TO %1$I; ALTER VIEW vtq._writable_step OWNER TO %1$I',
            owner_name
        );
        EXECUTE format('ALTER VIEW vtq._insertable_step OWNER TO %1$I; ALTER VIEW vtq._insertable_result OWNER TO %1$I', owner_name);
    END IF;
END;
$$;
