-- Finding an ended message by its key, for a role that may read only the queued ones.

-- vtq._ended_relations: the tables with a queue's ended messages.
CREATE OR REPLACE FUNCTION vtq._ended_relations(queue text)
RETURNS regclass[]
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT ARRAY[to_regclass(format('vtq.%I', $1 || '_dlq')), to_regclass(format('vtq.%I', $1 || '_archive'))]
$$;

-- vtq._lookup_as_owner: runs vtq.lookup_by_key for a role that may read the queue's table.
--   raises   42501 for any other role, under row-level security, and as vtq._check_no_foreign_code
CREATE OR REPLACE FUNCTION vtq._lookup_as_owner(queue text, unique_key text, kind text)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT name := vtq._caller();
    live CONSTANT regclass := to_regclass(format('vtq.%I', (vtq._setting(queue)).queue));
    relations CONSTANT regclass[] := live || vtq._ended_relations(queue);
BEGIN
    IF has_table_privilege(caller, live, 'SELECT') IS NOT TRUE
        OR EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = ANY (relations) AND c.relrowsecurity)
    THEN
        RAISE EXCEPTION 'permission denied: role "%" may not look up the ended messages of queue "%"', caller, queue
            USING ERRCODE = '42501', HINT = format('Let it read the tables: SELECT vtq.grant(%L, %L, ''read'');', queue, caller);
    END IF;
    PERFORM vtq._check_no_foreign_code(queue, relations, '{}');
    RETURN vtq.lookup_by_key(queue, unique_key, kind);
END;
$$;
