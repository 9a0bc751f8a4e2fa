-- A superuser, or a member of the owner, creates objects as the owner. They then get the owner's default privileges too.

-- vtq._become_owner: switches to the role that owns the catalog, if the current role has its privileges.
--   schema   the schema in which the owner must be allowed to create objects
--   queue    the role stays if another role owns a part of this queue, which the owner could not change; may be null
--   returns  the value for vtq._restore_role; null if the role has stayed
CREATE OR REPLACE FUNCTION vtq._become_owner(schema text, queue text)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    keeper CONSTANT oid := (SELECT c.relowner FROM pg_catalog.pg_class AS c WHERE c.oid = 'vtq._queue'::regclass);
    previous CONSTANT text := current_setting('role');
BEGIN
    IF pg_get_userbyid(keeper) = current_user OR NOT pg_has_role(keeper, 'USAGE')
        OR NOT has_schema_privilege(keeper, schema, 'CREATE')
    THEN
        RETURN NULL;
    ELSIF queue IS NOT NULL AND EXISTS (
        SELECT FROM unnest('{%s,%s_dlq,%s_archive,%s_attempts,_%s_removed}'::text[]) AS t (pattern)
        JOIN pg_catalog.pg_class AS c ON c.oid = to_regclass(format('vtq.%I', format(t.pattern, queue)))
        WHERE c.relowner <> keeper
        UNION ALL
        SELECT FROM vtq._installed_functions(queue) AS f
        WHERE (SELECT p.proowner FROM pg_catalog.pg_proc AS p WHERE p.oid = f.function) <> keeper
    ) THEN
        RETURN NULL;
    END IF;
    BEGIN
        PERFORM set_config('role', pg_get_userbyid(keeper), true);
    EXCEPTION WHEN insufficient_privilege THEN
        -- The membership lacks the SET option, or the caller is a SECURITY DEFINER function.
        RETURN NULL;
    END;
    RETURN previous;
END;
$$;

-- vtq._restore_role: undoes vtq._become_owner. After an error, the rollback does that.
CREATE OR REPLACE FUNCTION vtq._restore_role(previous text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM set_config('role', previous, true) WHERE previous IS NOT NULL;
END;
$$;
