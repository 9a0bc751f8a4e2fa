-- Cancelling one message with a copy, and restoring it by its ID.

-- vtq.cancel_with_undo: like vtq.cancel, but it keeps a copy for 24 hours, for vtq.restore and vtq.undo.
--   queue, msg_id, returns   as in vtq.cancel
--   act, writes   as in vtq.cancel_all
--   index    primary key
--   raises   VT001, 22023, VT004, VT008
-- Unlike vtq.cancel_all, it waits for a message that another transaction has locked.
CREATE OR REPLACE FUNCTION vtq.cancel_with_undo(queue text, msg_id bigint, act bigint DEFAULT 0)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    is_queued boolean;
BEGIN
    PERFORM vtq._setting(queue);
    IF vtq._forwards() THEN
        PERFORM vtq_citus.reject_remote(queue, ARRAY[msg_id]);
    END IF;
    EXECUTE format('SELECT true FROM vtq.%I AS m WHERE m.msg_id = $1 FOR UPDATE', queue) INTO is_queued USING msg_id;
    IF is_queued IS NULL THEN
        RETURN false;
    END IF;
    RETURN (vtq.cancel_all(queue, jsonb_build_object('msg_id', msg_id), 1, NULL, act)).cancelled > 0;
END;
$$;

COMMENT ON FUNCTION vtq.cancel_with_undo(text, bigint, bigint)
    IS 'Like vtq.cancel, but keeps a copy for 24 hours, which vtq.restore returns to the queue.';

-- vtq.restore: like vtq.undo, for one cancelled message and its child jobs. The rest of its operation stays cancelled.
--   queue, msg_id   the message
--   returns  restored: as in vtq.undo, so it includes the child jobs in this queue · taken: 1 if the copy was not
--            restored, for the reasons in vtq.undo. Both are 0 if no copy is kept
--   writes, index, raises   as in vtq.undo
CREATE OR REPLACE FUNCTION vtq.restore(queue text, msg_id bigint, OUT restored bigint, OUT taken bigint)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    saved_by bigint;
    ids bigint[];
BEGIN
    PERFORM vtq._check_undo_table(queue);
    SELECT s.act INTO saved_by FROM vtq._saved(queue, msg_id) AS s WHERE s.verb = 'cancel';
    LOOP
        BEGIN
            -- This also runs without a copy, so that a role without the privilege gets an error.
            EXECUTE format($sql$
                SELECT ARRAY(
                    SELECT r.msg_id FROM vtq.%I AS r
                    WHERE r.act = $1 AND r.msg_id = $2 AND NOT EXISTS (SELECT FROM vtq.%I AS m WHERE m.msg_id = $2 AND NOT vtq._is_cancelled(m))
                        AND vtq._is_restorable($3, $1, r.msg_id, r.content)
                    FOR UPDATE SKIP LOCKED
                )
            $sql$, '_' || queue || '_removed', queue) INTO ids USING saved_by, msg_id, queue;
            restored := CASE WHEN ids = '{}' THEN 0 ELSE vtq._undo_cancel(queue, saved_by, ids, 1) END;
            IF restored > 0 THEN
                restored := restored + vtq._restore_descendants(queue, ids, saved_by);
            END IF;
            EXIT;
        EXCEPTION WHEN unique_violation THEN
            -- A sender took the key meanwhile, and has committed.
            PERFORM vtq._require_new_snapshot(queue);
        END;
    END LOOP;
    taken := (saved_by IS NOT NULL AND restored = 0)::integer;
END;
$$;

COMMENT ON FUNCTION vtq.restore(text, bigint)
    IS 'Restores one cancelled message and its child jobs, if the cancellation has kept a copy.';
