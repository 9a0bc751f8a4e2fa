-- Changing when a queued message is due.

-- vtq.reschedule: makes a queued message due earlier or later. Its ID, attempts and keys do not change.
--   queue    queue name
--   msg_id   the message
--   delay, visible_at   the new time, as in vtq.send; exactly one is required
--   returns  rescheduled · running: its last delivery has no outcome yet · suspended: it sleeps or waits in a step ·
--            missing: it is not queued. Only the first changes anything
--   writes   vtq.<queue>; wakes sleeping workers
--   index    primary key
--   raises   VT001, VT008; 22023, also for a time that is not before the message's deadline
-- A message joins its group or exclusive key again at the new time, like a delayed send. The head of a group that has
-- been delivered stays first, like a retry.
CREATE OR REPLACE FUNCTION vtq.reschedule(queue text, msg_id bigint, delay interval DEFAULT NULL, visible_at timestamptz DEFAULT NULL)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz;
    due timestamptz;
    m record;
BEGIN
    PERFORM vtq._setting(queue);
    IF delay IS NULL AND visible_at IS NULL THEN
        RAISE EXCEPTION 'delay and visible_at are both null: specify one of them' USING ERRCODE = '22023';
    END IF;
    IF vtq._forwards() THEN
        PERFORM vtq_citus.reject_remote(queue, ARRAY[msg_id]);
    END IF;
    -- The lock has its own statement, so that the next one sees the steps of a transaction that this one has waited for.
    EXECUTE format('SELECT true AS is_queued FROM vtq.%I AS m WHERE m.msg_id = $1 AND NOT vtq._is_cancelled(m) FOR UPDATE', queue)
    INTO m USING msg_id;
    at := clock_timestamp();
    due := vtq._check_due(at, delay, visible_at, NULL);
    IF m.is_queued IS NULL THEN
        RETURN 'missing';
    END IF;
    EXECUTE format($sql$
        SELECT vtq._is_leased(m) AS is_leased, vtq._is_suspended(m, %1$L, $2) AS is_suspended, vtq._deadline(m) AS deadline,
            m.lane IS NOT NULL AND NOT (vtq._is_group(m.lane) AND vtq._is_head(m) AND vtq._was_delivered(m)) AS rejoins,
            vtq._is_held_back(m) AS is_held_back
        FROM vtq.%1$I AS m
        WHERE m.msg_id = $1
    $sql$, queue) INTO m USING msg_id, at;
    IF m.is_leased THEN
        RETURN 'running';
    ELSIF m.is_suspended THEN
        RETURN 'suspended';
    ELSIF m.deadline <= due THEN
        RAISE EXCEPTION 'message %/% cannot be rescheduled to %: the time must be before its deadline, %', queue, msg_id, due, m.deadline
            USING ERRCODE = '22023';
    END IF;

    IF m.is_held_back THEN
        EXECUTE format('UPDATE vtq.%I AS m SET started_read_ct = -1 WHERE m.msg_id = $1', queue) USING msg_id;
    END IF;
    IF due = at THEN
        PERFORM vtq._run_now(queue, ARRAY[msg_id]);
    ELSIF m.rejoins THEN
        PERFORM vtq._rejoin_lane(queue, msg_id, due);
    ELSE
        EXECUTE format('UPDATE vtq.%I AS m SET ready_at = $2, vt = $2 WHERE m.msg_id = $1', queue) USING msg_id, due;
    END IF;
    -- Workers may have set their timers to a later time.
    PERFORM vtq._notify(queue);
    RETURN 'rescheduled';
END;
$$;

COMMENT ON FUNCTION vtq.reschedule(text, bigint, interval, timestamptz)
    IS 'Changes when a queued message is due: vtq.reschedule(''orders'', 7, ''2 hours''). Returns `rescheduled`, `running`, `suspended` or `missing`.';

-- vtq.reschedule_by_key: like vtq.reschedule, for the newest queued message with a unique key.
--   queue, delay, visible_at   as in vtq.reschedule
--   unique_key, kind   as in vtq.lookup_by_key
--   returns  outcome: as in vtq.reschedule · msg_id: the message; null if there is none
--   writes   as vtq.reschedule
--   index    _<queue>_held, _<queue>_freed
--   raises   as vtq.reschedule; VT008 if the key belongs to another shard
CREATE OR REPLACE FUNCTION vtq.reschedule_by_key(
    queue text,
    unique_key text,
    delay interval DEFAULT NULL,
    visible_at timestamptz DEFAULT NULL,
    kind text DEFAULT NULL,
    OUT outcome text,
    OUT msg_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    tried_id bigint;
BEGIN
    PERFORM vtq._setting(queue), vtq._check_sought_key(unique_key);
    msg_id := vtq._queued_with_key(queue, unique_key, kind);
    LOOP
        -- Without a message, this still checks the time.
        outcome := vtq.reschedule(queue, msg_id, delay, visible_at);
        EXIT WHEN outcome <> 'missing';
        -- A send can supersede the message before it is locked.
        tried_id := msg_id;
        msg_id := vtq._queued_with_key(queue, unique_key, kind);
        EXIT WHEN msg_id IS NULL OR msg_id = tried_id;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.reschedule_by_key(text, text, interval, timestamptz, text)
    IS 'Like vtq.reschedule, for the newest queued message with a unique key: vtq.reschedule_by_key(''orders'', ''order 7'', ''2 hours'').';
