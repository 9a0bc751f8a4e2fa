-- Ending a run ends its descendants, and undoing that restores them.
--
-- A run ends when its job is cancelled, purged or retried from an earlier step. Each function here goes through the
-- family one generation at a time, so the depth of a family does not matter.

-- vtq._unfinished_batches: the batches of children whose results some messages do not have yet, in order.
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._unfinished_batches(queue text, msg_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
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
SET search_path = pg_catalog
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

-- vtq._cancel_descendants: cancels batches of children, and all that those children have started.
--   act      as in vtq.cancel_all
--   writes   as vtq.batch_cancel; vtq._step
-- A child that is locked or dead stays, and gets the start of the operation as its due_at. That is '-infinity' for an
-- operation without undo. vtq._cancel_orphans removes it when it finds it queued.
CREATE OR REPLACE FUNCTION vtq._cancel_descendants(batch_ids bigint[], act bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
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
            FOR stayed IN
                WITH marked AS (
                    UPDATE vtq._writable_step AS s
                    SET due_at = coalesce('epoch'::timestamptz + act * interval '1 microsecond', '-infinity')
                    WHERE s.batch_id = id AND s.place > 0 AND s.place = ANY (ARRAY(
                        SELECT c.place FROM vtq._writable_step AS c
                        WHERE c.batch_id = id AND c.place > 0 AND c.state NOT IN ('done', 'cancelled')
                        FOR UPDATE SKIP LOCKED
                    ))
                    RETURNING s.queue, s.msg_id
                )
                SELECT m.queue, array_agg(m.msg_id) AS msg_ids FROM marked AS m GROUP BY m.queue
            LOOP
                next_ids := next_ids || vtq._unfinished_batches(stayed.queue, stayed.msg_ids);
            END LOOP;
        END LOOP;
        seen_ids := seen_ids || batch_ids;
        batch_ids := ARRAY(SELECT unnest(next_ids) EXCEPT SELECT unnest(seen_ids) ORDER BY 1);
    END LOOP;
END;
$$;

-- vtq._end_runs_of_dead_letters: vtq._cancel_descendants for an operation that purges or restarts dead letters.
--   act      of that operation. An operation has only one verb, so the descendants are saved under the next ID
-- The operation itself needs no privileges on the queues of the children. Without those, it only warns.
CREATE OR REPLACE FUNCTION vtq._end_runs_of_dead_letters(batch_ids bigint[], act bigint)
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
        RAISE WARNING 'the child jobs of these dead letters were not cancelled: %', SQLERRM
            USING ERRCODE = '42501', HINT = 'Cancel their batches with a role that has the grants operate and batch.';
    END;
END;
$$;

-- vtq._cancel_orphans: cancels the queued children that were locked or dead when the run of their parent ended.
--   batch_ids  batches that may have members in the queue
--   writes   as vtq.cancel_all
--   index    _step_children, primary keys
CREATE OR REPLACE FUNCTION vtq._cancel_orphans(queue text, batch_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    store CONSTANT regclass := to_regclass(format('vtq.%I', '_' || queue || '_removed'));
    orphans record;
    ids bigint[];
    act bigint;
BEGIN
    IF batch_ids = '{}' OR NOT vtq._may_have_steps() OR NOT vtq._may_finish()
        OR NOT has_table_privilege(to_regclass(format('vtq.%I', queue)), 'DELETE')
    THEN
        RETURN;
    END IF;
    FOR orphans IN
        SELECT b.batch_id, c.due_at, c.msg_ids FROM vtq._batch AS b CROSS JOIN LATERAL (
            SELECT s.due_at, array_agg(s.msg_id) AS msg_ids FROM vtq._readable_step AS s
            WHERE s.batch_id = b.batch_id AND s.place > 0 AND s.due_at IS NOT NULL AND s.queue || '' = queue
            GROUP BY s.due_at
        ) AS c
        WHERE b.batch_id = ANY (batch_ids) AND b.cancelled_at IS NOT NULL
    LOOP
        act := CASE
            WHEN orphans.due_at > clock_timestamp() - interval '23 hours' AND has_table_privilege(store, 'INSERT')
                THEN vtq._position_at(orphans.due_at)
        END;
        BEGIN
            EXECUTE format($sql$
                SELECT ARRAY(
                    SELECT m.msg_id FROM vtq.%I AS m WHERE m.msg_id = ANY ($1) AND m.batch_id = $2
                    FOR UPDATE SKIP LOCKED
                )
            $sql$, queue) INTO ids USING orphans.msg_ids, orphans.batch_id;
            -- An undo may have cleared the mark before the lock was taken.
            ids := ARRAY(
                SELECT s.msg_id FROM vtq._readable_step AS s
                WHERE s.queue = queue AND s.msg_id = ANY (ids) AND s.run = 0 AND s.name = '' AND s.due_at IS NOT NULL
            );
            CONTINUE WHEN ids = '{}';
            PERFORM vtq._save_for_undo(queue, 'cancel', ids, act, jsonb_build_object('batch_id', orphans.batch_id));
            PERFORM vtq._cancel(queue, ids);
            PERFORM vtq._cancel_children(queue, ids, act);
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
--   writes   as vtq.undo; vtq._step
-- A parent that came back alone would find its children cancelled. Queues that the role cannot restore are skipped.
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
    WHILE batch_ids <> '{}' LOOP
        next_ids := '{}';
        UPDATE vtq._writable_step AS s SET due_at = NULL
        WHERE s.batch_id = ANY (batch_ids) AND s.place > 0
            AND CASE WHEN isfinite(s.due_at) THEN vtq._position_at(s.due_at) - act IN (0, 1) END;
        FOR children IN
            SELECT s.queue, '_' || s.queue || '_removed' AS store, array_agg(s.msg_id) AS msg_ids
            FROM vtq._writable_step AS s
            WHERE s.batch_id = ANY (batch_ids) AND s.place > 0 AND s.name = '' AND s.state <> 'done'
            GROUP BY s.queue
            ORDER BY s.queue
        LOOP
            CONTINUE WHEN has_table_privilege(to_regclass(format('vtq.%I', children.store)), 'DELETE') IS NOT TRUE;
            FOREACH saved_by IN ARRAY ARRAY[act, act + 1] LOOP
                EXECUTE format($sql$
                    SELECT ARRAY(
                        SELECT r.msg_id FROM vtq.%I AS r
                        WHERE r.act = $1 AND r.msg_id = ANY ($2) AND r.verb = 'cancel'
                            AND NOT EXISTS (SELECT FROM vtq.%I AS m WHERE m.msg_id = r.msg_id)
                        FOR UPDATE SKIP LOCKED
                    )
                $sql$, children.store, children.queue) INTO ids USING saved_by, children.msg_ids;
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
