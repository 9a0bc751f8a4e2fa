-- Which claims of a worker wait for the disk. A crash of the server can undo any other, which only repeats a delivery.
-- The public functions do not call these, because the setting would last for the rest of their caller's transaction.

-- vtq._skip_flush: lets the transaction of a worker's claim commit without waiting for the disk.
--   holder   the worker's number
--   returns  holder, so that the call can be an argument of the claim and runs before it
-- With a synchronous standby, the commit waits as usual. So a primary that has lost its standbys delivers nothing, and the
-- promoted standby has every lease.
CREATE OR REPLACE FUNCTION vtq._skip_flush(holder integer)
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    -- Unlike PERFORM, an assignment needs no query plan.
    ignored text;
BEGIN
    IF current_setting('synchronous_standby_names') = '' THEN
        ignored := set_config('synchronous_commit', 'off', true);
    END IF;
    RETURN holder;
END;
$$;

-- vtq._needs_flush: whether a second delivery of a claimed message could break a key, or exceed its attempts.
--   arguments   the columns of the claim. The claim itself requires a flush if it frees a key, or if its queue has a limit
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._needs_flush(has_lane boolean, attempt integer, max_attempts integer)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT has_lane OR attempt >= max_attempts $$;

-- vtq._require_flush: undoes vtq._skip_flush.
--   returns  true
CREATE OR REPLACE FUNCTION vtq._require_flush()
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN set_config('synchronous_commit', NULL, true) IS NOT NULL;
END;
$$;
