-- Recognizes what the workers of earlier releases report as text, without a code.

-- vtq._is_from_old_worker: whether an error comes from a worker of release 0.2.0 that has loaded a saved failure.
-- That worker cannot be changed, and its error has no code. So this is the only way to leave the job to a newer one.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_from_old_worker(error text)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT strpos(error, '" has the kind failure, so it cannot be used as the kind checkpoint') > 0 $$;

-- vtq._old_worker_reason: the reason of the deferral that replaces such an error.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._old_worker_reason()
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 'this worker of release 0.2.0 cannot read the saved failure of a step' $$;

-- vtq._is_old_unknown_kind: whether a worker before 0.5.0 gives this reason for a job whose kind it does not handle.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_old_unknown_kind(reason text)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT starts_with(reason, 'this worker has no handler for ') $$;
