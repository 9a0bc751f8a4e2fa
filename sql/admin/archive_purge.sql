-- Erasing completed jobs, together with the copies of their data in other tables.

-- vtq.archive_purge: permanently deletes the archived messages that match a filter, with their results, attempts and steps.
--   queue    queue name
--   filter   as in vtq.find; '{}' selects all. Its state can only be done or superseded, and is both by default
--   qty      the maximum number of messages in this call, 1 to 10000
--   after_msg_id
--            last_msg_id from the previous call; null: from the first message
--   returns  purged: the count · last_msg_id: where the next call continues; null if no messages remain
--   writes   as vtq._erase_archived and vtq._erase_history
--   index    primary key of vtq.<queue>_archive
--   raises   VT001, 22023; 42501 without the grant operate
CREATE OR REPLACE FUNCTION vtq.archive_purge(
    queue text,
    filter jsonb,
    qty integer DEFAULT 10000,
    after_msg_id bigint DEFAULT NULL,
    OUT purged bigint,
    OUT last_msg_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    criteria record := vtq._filter(queue, filter);
    ids bigint[];
    origin record;
BEGIN
    PERFORM vtq._check_qty(qty);
    criteria.states := coalesce(criteria.states, '{done,superseded}');
    IF NOT criteria.states <@ '{done,superseded}' THEN
        RAISE EXCEPTION 'filter key "state" is %, but an archived message is done or superseded', filter -> 'state'
            USING ERRCODE = '22023', HINT = 'Cancel queued messages instead.';
    END IF;
    SELECT coalesce(array_agg(f.msg_id ORDER BY f.msg_id), '{}') INTO ids
    FROM vtq._query_filtered(
        format(
            'SELECT m.msg_id FROM vtq.%I AS m WHERE m.msg_id > $8 AND %s ORDER BY m.msg_id LIMIT %s',
            queue || '_archive', vtq._archived_condition(queue), qty
        ),
        filter, criteria, coalesce(after_msg_id, 0)
    ) AS f (msg_id bigint);
    last_msg_id := ids[qty];
    purged := 0;
    -- A first call is audited even without a match, so the first shard records every purge.
    IF ids = '{}' AND after_msg_id IS NOT NULL THEN
        RETURN;
    END IF;
    IF vtq._can_delegate() AND NOT has_table_privilege(format('vtq.%I', queue || '_archive'), 'DELETE') THEN
        ids := vtq._erase_as_owner(queue, ids);
    ELSE
        ids := vtq._erase_archived(queue, ids);
    END IF;
    purged := cardinality(ids);
    PERFORM vtq._erase_history(queue, ids);
    -- A moved job has left its attempts and a copy for undo under its earlier ID.
    FOR origin IN
        SELECT f.from_queue, array_agg(f.from_id) AS ids FROM vtq._forward AS f
        WHERE f.queue = queue AND f.msg_id = ANY (ids)
        GROUP BY f.from_queue
        ORDER BY f.from_queue
    LOOP
        CONTINUE WHEN has_table_privilege(to_regclass(format('vtq.%I', origin.from_queue || '_attempts')), 'DELETE') IS NOT TRUE;
        PERFORM vtq._erase_history(origin.from_queue, origin.ids);
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.archive_purge(text, jsonb, integer, bigint)
    IS 'Permanently deletes up to qty archived messages that match a filter, with their results, attempts, steps and copies for undo. Pass last_msg_id to the next call until it is null.';

-- vtq._erase_archived: the part of a purge for which the grant operate has no privileges.
--   returns  the IDs that were in the archive
--   writes   vtq.<queue>_archive, vtq._idempotency_key, vtq._follow_up, vtq._audit
-- An idempotency key stays in use without the digest of its request, because a repetition must not run the job again.
CREATE OR REPLACE FUNCTION vtq._erase_archived(queue text, msg_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_custom_plan
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    ids bigint[];
BEGIN
    EXECUTE format($sql$
        WITH removed AS (DELETE FROM vtq.%I AS m WHERE m.msg_id = ANY ($1) RETURNING m.msg_id)
        SELECT ARRAY(SELECT r.msg_id FROM removed AS r ORDER BY r.msg_id)
    $sql$, queue || '_archive') INTO ids USING msg_ids;
    UPDATE vtq._idempotency_key AS k SET digest = '', shard_key = NULL
    WHERE k.queue = queue AND EXISTS (SELECT FROM unnest(k.msg_ids) AS s (id) WHERE s.id = ANY (ids));
    UPDATE vtq._follow_up AS f SET message = 'null', headers = NULL WHERE f.queue = queue AND f.msg_id = ANY (ids);
    -- The filter is not recorded, because it contains the data that is being erased.
    PERFORM vtq._audit_write(jsonb_build_array(jsonb_build_object(
        'actor', session_user, 'actor_type', 'role', 'action', 'archive_purge', 'queue', queue, 'msg_ids', ids,
        'details', jsonb_build_object('changed', cardinality(ids)), 'retention', 400 * 86400
    )));
    RETURN ids;
END;
$$;

-- vtq._erase_as_owner: runs vtq._erase_archived for an operator of the queue.
--   raises   42501 for any other role; as vtq._lock_as_owner
CREATE OR REPLACE FUNCTION vtq._erase_as_owner(queue text, msg_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT name := vtq._caller();
BEGIN
    PERFORM vtq._setting(queue);
    IF NOT vtq._may_pause(queue, caller) THEN
        RAISE EXCEPTION 'permission denied: role "%" lacks the grant operate on queue "%"', caller, queue USING ERRCODE = '42501';
    END IF;
    PERFORM vtq._lock_more_as_owner(queue, ARRAY[queue || '_archive', '_idempotency_key', '_follow_up', '_audit']);
    RETURN vtq._erase_archived(queue, msg_ids);
END;
$$;

-- vtq._erase_history: deletes what a queue has recorded about messages that have left it.
--   writes   vtq.<queue>_attempts, vtq._<queue>_removed, vtq._result, vtq._step
-- The outcome of a scheduled run stays, because it has no data. So does a result that a parent job has yet to receive.
CREATE OR REPLACE FUNCTION vtq._erase_history(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_custom_plan
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    EXECUTE format('DELETE FROM vtq.%I AS a WHERE a.msg_id = ANY ($1)', queue || '_attempts') USING msg_ids;
    EXECUTE format('DELETE FROM vtq.%I AS r WHERE r.msg_id = ANY ($1)', '_' || queue || '_removed') USING msg_ids;
    DELETE FROM vtq._writable_result AS r WHERE r.queue = queue AND r.msg_id = ANY (msg_ids) AND vtq._is_requested(r.keep);
    -- The parent may be in a queue that this role cannot read, so its batch is consulted instead of its step.
    DELETE FROM vtq._writable_step AS s
    WHERE s.queue = queue AND s.msg_id = ANY (msg_ids)
        AND (s.kind <> 'child' OR NOT EXISTS (SELECT FROM vtq._batch AS b WHERE b.batch_id = s.batch_id AND b.succeeded_at IS NULL));
END;
$$;
