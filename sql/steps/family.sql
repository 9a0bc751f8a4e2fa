-- Ending a run ends its descendants, and undoing that restores them.
--
-- A run ends when its job is cancelled, purged or retried from an earlier step. Each function here goes through the
-- family one generation at a time, so the depth of a family does not matter.
--
-- A descendant that is locked or dead cannot be cancelled at once. Its batch records the operation in ending_acts, so
-- the mark needs no lock on the job. While a batch has such an operation, its members are orphans, which sweeps remove.

-- vtq._unfinished_batches: the batches of children whose results some messages do not have yet, in order.
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._unfinished_batches(queue text, msg_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN '{}';
    END IF;
    RETURN ARRAY(
        SELECT s.batch_id FROM vtq._readable_step AS s
        WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND s.kind = 'children' AND s.value IS NULL
            AND s.batch_id IS NOT NULL
        ORDER BY 1
    );
END;
$$;

-- vtq._batches_of_cancelled: vtq._unfinished_batches for messages that this transaction has cancelled.
--   raises   40001
CREATE OR REPLACE FUNCTION vtq._batches_of_cancelled(queue text, msg_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    steps CONSTANT text := format('vtq._readable_step WHERE queue = %L AND msg_id = ANY ($1)', queue);
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN '{}';
    ELSIF vtq._may_hide_rows('vtq._step', steps, msg_ids) THEN
        RAISE EXCEPTION 'messages of queue "%" may have started children since this transaction began', queue
            USING ERRCODE = '40001', HINT = 'Use READ COMMITTED, or retry the transaction.';
    END IF;
    RETURN vtq._unfinished_batches(queue, msg_ids);
END;
$$;

-- vtq._cancel_children: cancels the unfinished descendants of messages that this transaction has cancelled.
--   act      as in vtq.cancel_all
--   writes   as vtq._cancel_descendants
--   raises   40001
CREATE OR REPLACE FUNCTION vtq._cancel_children(queue text, msg_ids bigint[], act bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._cancel_descendants(vtq._batches_of_cancelled(queue, msg_ids), act);
END;
$$;

-- vtq._cancel_late_children: cancels the unfinished descendants of a step that has timed out.
--   writes   as vtq._cancel_descendants
CREATE OR REPLACE FUNCTION vtq._cancel_late_children(queue text, msg_id bigint, run bigint, name text)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT vtq._cancel_descendants(ARRAY(
        SELECT s.batch_id FROM vtq._readable_step AS s
        WHERE s.queue = $1 AND s.msg_id = $2 AND s.run = $3 AND s.name = $4
            AND s.state = 'timed_out' AND s.value IS NULL AND s.batch_id IS NOT NULL
    ), NULL)
$$;

-- vtq._cancel_descendants: cancels batches of children, and all that those children have started.
--   act      as in vtq.cancel_all
--   writes   as vtq.batch_cancel
CREATE OR REPLACE FUNCTION vtq._cancel_descendants(batch_ids bigint[], act bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    seen_ids bigint[] := '{}';
    next_ids bigint[];
    id bigint;
    stayed record;
BEGIN
    WHILE batch_ids <> '{}' LOOP
        next_ids := '{}';
        FOREACH id IN ARRAY batch_ids LOOP
            CONTINUE WHEN NOT EXISTS (SELECT FROM vtq._batch AS b WHERE b.batch_id = id);
            next_ids := next_ids || (vtq._cancel_batch(id, NULL, act)).child_batch_ids;
            PERFORM vtq._mark_orphans(ARRAY[id], act);
            FOR stayed IN
                SELECT s.queue, array_agg(s.msg_id) AS msg_ids FROM vtq._readable_step AS s
                WHERE s.batch_id = id AND s.place > 0 AND s.name = '' AND s.state NOT IN ('done', 'cancelled')
                GROUP BY s.queue
            LOOP
                next_ids := next_ids || vtq._batches_of_cancelled(stayed.queue, stayed.msg_ids);
            END LOOP;
        END LOOP;
        seen_ids := seen_ids || batch_ids;
        batch_ids := ARRAY(SELECT unnest(next_ids) EXCEPT SELECT unnest(seen_ids) ORDER BY 1);
    END LOOP;
END;
$$;

-- vtq._mark_orphans: records that an operation has ended a run that batches of children descend from.
--   act      the operation; null if it has no undo
--   writes   vtq._batch, vtq._batch_count
-- Every sweep checks the batches that are pending without a queue, however many parents are waiting in its own.
CREATE OR REPLACE FUNCTION vtq._mark_orphans(batch_ids bigint[], act bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    act := coalesce(act, 0);
    UPDATE vtq._batch AS b SET ending_acts = array_remove(b.ending_acts, act) || act WHERE b.batch_id = ANY (batch_ids);
    PERFORM vtq._mark_pending(b.batch_id, '') FROM vtq._batch AS b
    WHERE b.batch_id = ANY (batch_ids) AND b.state = 'sealed';
END;
$$;

-- vtq._batches_started_in: vtq._unfinished_batches for all messages and dead letters of a queue.
CREATE OR REPLACE FUNCTION vtq._batches_started_in(queue text)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass;
    ids bigint[];
    batch_ids bigint[] := '{}';
BEGIN
    FOREACH relation IN ARRAY ARRAY[
        to_regclass(format('vtq.%I', queue)), to_regclass(format('vtq.%I', queue || '_dlq'))
    ] LOOP
        CONTINUE WHEN relation IS NULL;
        EXECUTE format($sql$
            SELECT ARRAY(
                SELECT s.msg_id FROM vtq._readable_step AS s JOIN %s AS m ON m.msg_id = s.msg_id
                WHERE s.queue = $1 AND s.place = 0
            )
        $sql$, relation) INTO ids USING queue;
        batch_ids := batch_ids || vtq._unfinished_batches(queue, ids);
    END LOOP;
    RETURN batch_ids;
END;
$$;

-- vtq._end_runs: vtq._cancel_descendants for an operation that purges jobs.
--   act      of that operation. An operation has only one verb, so the descendants are saved under the next ID
-- The operation itself needs no privileges on the queues of the children. Without those, it only warns.
CREATE OR REPLACE FUNCTION vtq._end_runs(batch_ids bigint[], act bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF batch_ids = '{}' THEN
        RETURN;
    END IF;
    BEGIN
        PERFORM vtq._cancel_descendants(batch_ids, act + 1);
    EXCEPTION WHEN insufficient_privilege THEN
        RAISE WARNING 'the child jobs of these messages were not cancelled: %', SQLERRM
            USING ERRCODE = '42501', HINT = 'Cancel their batches with a role that has the grants operate and batch.';
    END;
END;
$$;

-- vtq._cancel_orphans: cancels the queued children that were locked or dead when the run of an ancestor ended.
--   batch_ids  batches that may have members in the queue
--   writes   as vtq.cancel_all; vtq._batch
--   index    _<queue>_members, primary keys
-- It needs privileges only on this queue. The children of the orphans are left to the sweeps of their own queues.
CREATE OR REPLACE FUNCTION vtq._cancel_orphans(queue text, batch_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET lock_timeout = '200ms'
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    store CONSTANT regclass := to_regclass(format('vtq.%I', '_' || queue || '_removed'));
    id bigint;
    ids bigint[];
    act bigint;
BEGIN
    IF batch_ids = '{}' OR NOT vtq._may_have_steps() OR NOT vtq._may_finish()
        OR NOT has_table_privilege(to_regclass(format('vtq.%I', queue)), 'DELETE')
    THEN
        RETURN;
    END IF;
    batch_ids := ARRAY(
        SELECT b.batch_id FROM vtq._batch AS b WHERE b.batch_id = ANY (batch_ids) AND b.ending_acts <> '{}'
    );
    IF batch_ids = '{}' THEN
        RETURN;
    END IF;
    FOREACH id IN ARRAY vtq._batches_with_members(queue, batch_ids) LOOP
        BEGIN
            -- The lock excludes an undo, which removes its operation from the batch.
            SELECT b.ending_acts[cardinality(b.ending_acts)] INTO act FROM vtq._batch AS b WHERE b.batch_id = id
            FOR SHARE SKIP LOCKED;
            CONTINUE WHEN act IS NULL;
            -- An operation can be undone for 24 hours.
            IF act < vtq._position_at(clock_timestamp() - interval '23 hours')
                OR has_table_privilege(store, 'INSERT') IS NOT TRUE
            THEN
                act := NULL;
            END IF;
            EXECUTE format($sql$
                SELECT ARRAY(
                    SELECT m.msg_id FROM vtq.%I AS m WHERE m.batch_id BETWEEN $1 AND $1 ORDER BY m.batch_id, m.msg_id
                    FOR UPDATE SKIP LOCKED
                )
            $sql$, queue) INTO ids USING id;
            CONTINUE WHEN ids = '{}';
            PERFORM vtq._save_for_undo(queue, 'cancel', ids, act, jsonb_build_object('batch_id', id));
            PERFORM vtq._cancel(queue, ids);
            PERFORM vtq._mark_orphans(vtq._unfinished_batches(queue, ids), act);
        EXCEPTION WHEN insufficient_privilege OR lock_not_available OR transaction_rollback THEN
            -- A later sweep tries again.
            NULL;
        END;
    END LOOP;
END;
$$;

-- vtq._restore_descendants: restores the descendants of messages that vtq.undo has restored, in all queues.
--   act      the operation. The descendants were saved under its ID, or under the next one
--   returns  how many of them vtq.acts has counted for this operation in this queue
--   writes   as vtq.undo; vtq._batch
-- A parent that came back alone would find its children cancelled. Queues that the role cannot restore are skipped.
-- A child that is restored without its parent is no longer an orphan, because the operator has asked for it.
CREATE OR REPLACE FUNCTION vtq._restore_descendants(queue text, msg_ids bigint[], act bigint)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    batch_ids bigint[] := vtq._unfinished_batches(queue, msg_ids);
    seen_ids bigint[] := '{}';
    next_ids bigint[];
    children record;
    saved_by bigint;
    ids bigint[];
    child_ct bigint;
    restored_ct bigint := 0;
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN 0;
    END IF;
    PERFORM vtq._unmark_orphans(ARRAY(
        SELECT s.batch_id FROM vtq._readable_step AS s
        WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND s.run = 0 AND s.name = ''
    ), act);
    WHILE batch_ids <> '{}' LOOP
        next_ids := '{}';
        PERFORM vtq._unmark_orphans(batch_ids, act);
        FOR children IN
            SELECT c.queue, '_' || c.queue || '_removed' AS store, array_agg(c.msg_id) AS msg_ids
            FROM (
                SELECT s.queue, s.msg_id FROM vtq._writable_step AS s
                WHERE s.batch_id = ANY (batch_ids) AND s.place > 0 AND s.name = '' AND s.state <> 'done'
                UNION
                SELECT * FROM vtq._cancelled_extra_members(batch_ids, act)
            ) AS c
            GROUP BY c.queue
            ORDER BY c.queue
        LOOP
            CONTINUE WHEN has_table_privilege(to_regclass(format('vtq.%I', children.store)), 'DELETE') IS NOT TRUE;
            FOREACH saved_by IN ARRAY ARRAY[act, act + 1] LOOP
                EXECUTE format($sql$
                    SELECT ARRAY(
                        SELECT r.msg_id FROM vtq.%I AS r
                        WHERE r.act = $1 AND r.msg_id = ANY ($2) AND r.verb = 'cancel'
                            AND NOT EXISTS (SELECT FROM vtq.%I AS m WHERE m.msg_id = r.msg_id AND NOT vtq._is_cancelled(m))
                            AND vtq._is_restorable($3, $1, r.msg_id, r.content)
                        FOR UPDATE SKIP LOCKED
                    )
                $sql$, children.store, children.queue) INTO ids USING saved_by, children.msg_ids, children.queue;
                CONTINUE WHEN ids = '{}';
                child_ct := vtq._undo_cancel(children.queue, saved_by, ids, cardinality(ids));
                IF (children.queue, saved_by) = (queue, act) THEN
                    restored_ct := restored_ct + child_ct;
                END IF;
            END LOOP;
            next_ids := next_ids || vtq._unfinished_batches(children.queue, children.msg_ids);
        END LOOP;
        seen_ids := seen_ids || batch_ids;
        batch_ids := ARRAY(SELECT unnest(next_ids) EXCEPT SELECT unnest(seen_ids) ORDER BY 1);
    END LOOP;
    RETURN restored_ct;
END;
$$;

-- vtq._cancelled_extra_members: the members that senders have added to batches of children, if they were cancelled.
--   act      as in vtq._restore_descendants
-- They have no row in vtq._step, so this reads all messages of the operation. It does that only for such a batch.
CREATE OR REPLACE FUNCTION vtq._cancelled_extra_members(batch_ids bigint[], act bigint)
RETURNS TABLE (queue text, msg_id bigint)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    store regclass;
BEGIN
    IF NOT has_table_privilege('vtq._batch_count', 'SELECT') THEN
        RETURN;
    END IF;
    batch_ids := ARRAY(
        SELECT s.batch_id FROM vtq._readable_step AS s
        WHERE s.batch_id = ANY (batch_ids) AND s.place = 0
            AND s.child_ct < (SELECT sum(c.added_ct) FROM vtq._batch_count AS c WHERE c.batch_id = s.batch_id)
    );
    FOR queue IN SELECT DISTINCT unnest(vtq._batch_queues(b.id)) FROM unnest(batch_ids) AS b (id) LOOP
        store := to_regclass(format('vtq.%I', '_' || queue || '_removed'));
        CONTINUE WHEN has_table_privilege(store, 'SELECT') IS NOT TRUE;
        RETURN QUERY EXECUTE format($sql$
            SELECT $3, r.msg_id FROM %s AS r
            WHERE r.act IN ($1, $1 + 1) AND (r.content ->> 'batch_id')::bigint = ANY ($2)
        $sql$, store) USING act, batch_ids, queue;
    END LOOP;
END;
$$;

-- vtq._unmark_orphans: reverses vtq._mark_orphans for an operation and the next ID.
--   writes   vtq._batch
CREATE OR REPLACE FUNCTION vtq._unmark_orphans(batch_ids bigint[], act bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    IF batch_ids <> '{}' AND has_table_privilege('vtq._batch', 'UPDATE') THEN
        UPDATE vtq._batch AS b SET ending_acts = array_remove(array_remove(b.ending_acts, act), act + 1)
        WHERE b.batch_id = ANY (batch_ids) AND b.ending_acts && ARRAY[act, act + 1];
    END IF;
END;
$$;
