-- Cancelling a batch, for a role that has the grant batch, but may not remove messages.

-- vtq._has_batch_grant: whether a role has the grant batch on the queues of all members of a batch.
CREATE OR REPLACE FUNCTION vtq._has_batch_grant(batch_id bigint, role name)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT has_table_privilege(role, 'vtq._batch', 'DELETE') THEN
        RETURN false;
    END IF;
    RETURN NOT EXISTS (SELECT FROM unnest(vtq._batch_queues(batch_id)) AS q (name) WHERE vtq._missing_grants(q.name, role, 'batch') IS NOT NULL);
END;
$$;

-- vtq._cancels_as_owner: whether the current role may cancel a batch, but is not an operator of all its queues.
CREATE OR REPLACE FUNCTION vtq._cancels_as_owner(batch_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT vtq._can_delegate() OR NOT vtq._has_batch_grant(batch_id, current_user) THEN
        RETURN false;
    END IF;
    RETURN EXISTS (SELECT FROM unnest(vtq._batch_queues(batch_id)) AS q (name) WHERE NOT vtq._may_pause(q.name, current_user));
END;
$$;

-- vtq._cancel_batch_as_owner: runs vtq.batch_cancel for such a role.
--   raises   42501 unless the caller has the grant batch on the queues of all members; as vtq._lock_as_owner
CREATE OR REPLACE FUNCTION vtq._cancel_batch_as_owner(batch_id bigint, qty integer, act bigint)
RETURNS bigint
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT name := vtq._caller();
    cancelled record;
    tables regclass[];
BEGIN
    -- As in vtq._cancel_batch, this keeps out new members, which could be in further queues.
    IF vtq._reserve_batch_lock(batch_id) THEN
        PERFORM pg_advisory_xact_lock(vtq._batch_lock(batch_id));
    END IF;
    PERFORM FROM vtq._batch AS b WHERE b.batch_id = _cancel_batch_as_owner.batch_id FOR UPDATE;
    IF NOT vtq._has_batch_grant(batch_id, caller) THEN
        RAISE EXCEPTION 'permission denied: role "%" lacks the grant batch on a queue of batch %', caller, batch_id USING ERRCODE = '42501';
    END IF;
    PERFORM vtq._lock_batch_as_owner(batch_id);
    cancelled := vtq._cancel_batch(batch_id, qty, act);
    IF cancelled.child_batch_ids <> '{}' THEN
        -- The descendants can be in any queue.
        tables := ARRAY(SELECT c.oid::regclass FROM pg_catalog.pg_class AS c WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind IN ('r', 'p'));
        PERFORM vtq._check_no_foreign_code((vtq._batch_queues(batch_id))[1], tables, tables);
        PERFORM vtq._cancel_descendants(cancelled.child_batch_ids, act);
    END IF;
    RETURN cancelled.removed_ct;
END;
$$;
