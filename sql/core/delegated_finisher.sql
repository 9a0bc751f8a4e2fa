-- The finisher, for a worker that has no privileges on a batch or on the queues of its follow-ups.
--
-- The batch's creator was allowed to send the follow-ups, and the caller can choose neither their content nor their time.

-- vtq._finish_as_owner: runs the finisher for the batches in one of whose queues the caller removes messages.
--   batch_ids  the batches to check; null: all
--   queue      checks the batches of a sweep of this queue instead; may be null
--   returns, writes   as vtq.batch_finish
-- It skips a batch whose tables have another role's code, because reads call it and must not fail.
CREATE OR REPLACE FUNCTION vtq._finish_as_owner(batch_ids bigint[], queue text)
RETURNS SETOF bigint
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    caller CONSTANT name := vtq._caller();
    id bigint;
BEGIN
    IF NOT vtq._has_one_owner(ARRAY['_batch', '_batch_count', queue]) THEN
        RETURN;
    ELSIF queue IS NOT NULL THEN
        batch_ids := vtq._batches_to_sweep(queue);
    ELSIF batch_ids IS NULL THEN
        batch_ids := ARRAY(SELECT DISTINCT c.batch_id FROM vtq._batch_count AS c WHERE c.is_pending);
    END IF;
    batch_ids := ARRAY(
        SELECT b.id FROM unnest(batch_ids) AS b (id) CROSS JOIN LATERAL vtq._batch_queues(b.id) AS q (names)
        WHERE vtq._has_one_owner(q.names)
            AND EXISTS (SELECT FROM unnest(q.names) AS n (name) WHERE has_table_privilege(caller, to_regclass(format('vtq.%I', n.name)), 'DELETE'))
    );
    IF batch_ids = '{}' THEN
        RETURN;
    END IF;
    FOREACH id IN ARRAY vtq._drained_batches(batch_ids) LOOP
        CONTINUE WHEN NOT vtq._try_lock_batch_as_owner(id, caller);
        IF vtq._try_finish(id) THEN
            RETURN NEXT id;
        END IF;
    END LOOP;
END;
$$;

-- vtq._has_one_owner: whether the current role owns each of these tables that exists, so that reading them runs only its code.
CREATE OR REPLACE FUNCTION vtq._has_one_owner(names text[])
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM unnest(names) AS n (name) JOIN pg_catalog.pg_class AS c ON c.oid = to_regclass('vtq.' || quote_ident(n.name))
        WHERE pg_get_userbyid(c.relowner) <> current_user
    );
END;
$$;

-- vtq._try_lock_batch_as_owner: vtq._lock_batch_as_owner, which returns false instead of raising an error or waiting.
CREATE OR REPLACE FUNCTION vtq._try_lock_batch_as_owner(batch_id bigint, caller name)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '200ms'
AS $$
BEGIN
    PERFORM vtq._lock_batch_as_owner(batch_id);
    RETURN true;
EXCEPTION
    WHEN active_sql_transaction OR lock_not_available THEN
        RETURN false;
    WHEN insufficient_privilege THEN
        IF NOT has_table_privilege(caller, 'vtq._follow_up', 'UPDATE') THEN
            RAISE WARNING 'role "%" cannot end batch %: %', caller, batch_id, SQLERRM
                USING ERRCODE = '42501', HINT = 'Give the role the grant batch on all queues of the batch and of its follow-ups.';
        END IF;
        RETURN false;
END;
$$;

-- vtq._lock_batch_as_owner: vtq._lock_as_owner for the queues of a batch's members, follow-ups and parent job.
CREATE OR REPLACE FUNCTION vtq._lock_batch_as_owner(batch_id bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    PERFORM vtq._lock_more_as_owner(
        q.name, '{_batch,_batch_count,_batch_success,_follow_up,_step,_result,_rate,_durable_rate,_low_water}'::text[]
    )
    FROM (
        SELECT unnest(vtq._batch_queues(batch_id))
        UNION
        SELECT f.queue FROM vtq._follow_up AS f WHERE f.batch_id = _lock_batch_as_owner.batch_id
        UNION
        SELECT s.queue FROM vtq._step AS s WHERE s.batch_id = _lock_batch_as_owner.batch_id
    ) AS q (name);
END;
$$;
