-- The workers of release 0.6.0 pass their terms for suspects in two settings. per_queue/ has the functions that they read with.

-- vtq._limit_suspects: tells this transaction's reads which suspects their worker can take.
--   skipped   the isolations of the suspects to pass over
--   has_extra_processes   as in vtq._suspect_isolation
--   returns  argument, so that the call can be an argument of the main function and runs before it
CREATE OR REPLACE FUNCTION vtq._limit_suspects(argument integer, skipped text[], has_extra_processes boolean)
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    -- Unlike PERFORM, an expression needs no query plan.
    RETURN CASE
        WHEN set_config('vtq.skipped_isolations', skipped::text, true) <> ''
            AND set_config('vtq.has_extra_processes', has_extra_processes::text, true) <> ''
        THEN argument
    END;
END;
$$;

-- vtq._skipped_isolations: the argument of vtq._limit_suspects; null for a reader that has not called it.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._skipped_isolations()
RETURNS text[] LANGUAGE sql STABLE
AS $$ SELECT nullif(current_setting('vtq.skipped_isolations', true), '')::text[] $$;

-- vtq._has_extra_processes: the other argument of vtq._limit_suspects.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._has_extra_processes()
RETURNS boolean LANGUAGE sql STABLE
AS $$ SELECT current_setting('vtq.has_extra_processes', true) = 'true' $$;

-- vtq._overdue: vtq._overdue_v2 with the terms of vtq._limit_suspects.
CREATE OR REPLACE FUNCTION vtq._overdue(queue text, age interval, qty integer)
RETURNS TABLE (overdue_ct integer, after_ready_at timestamptz[])
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT o.* FROM vtq._overdue_v2($1, $2, $3, vtq._skipped_isolations(), vtq._has_extra_processes()) AS o
$$;
