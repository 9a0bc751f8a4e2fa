-- Doctor findings about workers that may not act as the owner, because another role's code could run.

-- Finding maintenance.refused: Workers may not apply retention, because another role's code could run as the owner.

-- vtq._doctor_refusals: reports what keeps the workers of other roles from maintaining queues.
--   queues   names of queues
--   returns  as vtq._diagnose; one row per cause
-- Such a worker cannot record the error either. The finding is a note while maintenance still runs, as the owner.
CREATE OR REPLACE FUNCTION vtq._doctor_refusals(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    worker_roles CONSTANT oid[] := ARRAY(
        SELECT r.oid FROM pg_catalog.pg_roles AS r
        WHERE NOT starts_with(r.rolname, 'pg_') AND has_table_privilege(r.oid, to_regclass('vtq._worker'), 'INSERT')
            AND NOT pg_has_role(r.oid, vtq._definer(), 'USAGE')
    );
BEGIN
    IF cardinality(worker_roles) = 0 OR cardinality(queues) = 0 THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH delegated AS MATERIALIZED (
        SELECT q.queue, coalesce(q.maintained_at, q.created_at) AS maintained_at
        FROM vtq._queue AS q
        JOIN pg_catalog.pg_class AS c ON c.oid = to_regclass(format('vtq.%I', q.queue))
        WHERE q.queue = ANY (queues) AND EXISTS (
            SELECT FROM unnest(worker_roles) AS w (role)
            WHERE has_table_privilege(w.role, c.oid, 'DELETE') AND NOT pg_has_role(w.role, c.relowner, 'USAGE')
        )
    )
    SELECT 'maintenance.refused',
        CASE WHEN min(d.maintained_at) < clock_timestamp() - interval '15 min' THEN 'warning' ELSE 'note' END,
        format('queue %s', min(d.queue)) || coalesce(' and ' || nullif(count(*) - 1, 0) || ' more', ''),
        format(
            '%s, so another role''s code could run as the owner. Workers with only the grant work therefore '
            'apply no retention and send no schedules', r.description
        ),
        r.remedy
    FROM delegated AS d
    CROSS JOIN LATERAL vtq._refusals(d.queue, '{_queue}') AS r
    GROUP BY r.description, r.remedy
    ORDER BY min(d.maintained_at), r.description
    LIMIT 20;
END;
$$;

-- vtq._refusals: the reasons for which vtq._lock_tables_as_owner would raise an error. It reads only the system catalogs.
--   queue, written   as in that function
--   returns  as vtq._foreign_code
CREATE OR REPLACE FUNCTION vtq._refusals(queue text, written text[])
RETURNS TABLE (description text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT f.*
    FROM vtq._definer() AS d (role)
    CROSS JOIN LATERAL vtq._tables_used_as_owner(queue, written, d.role) AS t
    CROSS JOIN LATERAL vtq._foreign_code(d.role, t.tables || t.others, t.triggered) AS f
$$;

-- vtq._definer: the role as which the SECURITY DEFINER functions run.
CREATE OR REPLACE FUNCTION vtq._definer()
RETURNS name
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT pg_get_userbyid(p.proowner) FROM pg_catalog.pg_proc AS p
    WHERE p.oid = to_regprocedure('vtq._maintain_tables_as_owner(text, jsonb)')
$$;
