-- A worker declares its application's schedules and subscriptions at each start. Without the grant plan, that succeeds
-- if they already exist as declared.

-- vtq._is_declared: whether a role that may not write a definition has nothing to write.
--   relation   vtq._schedule or vtq._subscription
--   queue      queue name
--   columns    the wanted value of each column, by name
--   returns  false for a role that may write the table, or that may not work in the queue
CREATE OR REPLACE FUNCTION vtq._is_declared(relation regclass, queue text, columns jsonb)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF has_any_column_privilege(relation, 'INSERT') THEN
        RETURN false;
    ELSIF vtq._missing_grants(queue, current_user, 'work') IS NOT NULL THEN
        RETURN false;
    END IF;
    RETURN vtq._is_declared_as_owner(queue, columns);
END;
$$;

-- vtq._is_declared_as_owner: whether a queue has a schedule or a subscription with these values.
--   raises   as vtq._check_worker. The answer reveals payloads, which the queue's workers receive anyway
CREATE OR REPLACE FUNCTION vtq._is_declared_as_owner(queue text, columns jsonb)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._check_worker(queue, vtq._caller()::text);
    RETURN EXISTS (
        SELECT FROM (
            SELECT to_jsonb(s) FROM vtq._schedule AS s WHERE s.queue = $1 AND s.name = columns ->> 'name'
            UNION ALL
            SELECT to_jsonb(s) FROM vtq._subscription AS s WHERE s.queue = $1 AND s.pattern = columns ->> 'pattern'
        ) AS stored (definition)
        WHERE NOT EXISTS (SELECT FROM jsonb_each(columns) AS c WHERE stored.definition -> c.key IS DISTINCT FROM c.value)
    );
END;
$$;
