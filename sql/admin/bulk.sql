-- Cancelling queued messages and making them due now, individually or by filter.

-- vtq.cancel: removes a queued message, even if it is running. It also cancels the child jobs that its steps have started.
--   queue    queue name
--   msg_id   the message
--   returns  true if it was removed; false if it was already completed or dead-lettered, or was never sent
--   writes   vtq.<queue>; vtq.<queue>_attempts if it was in flight, or with on_ack = delete. Its worker detects this when
--            it next extends the lease
--   index    primary key
--   raises   VT001, VT008
CREATE OR REPLACE FUNCTION vtq.cancel(queue text, msg_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    setting vtq._queue := vtq._setting(queue);
    batch_id bigint;
BEGIN
    IF vtq._forwards() THEN
        PERFORM vtq_citus.reject_remote(queue, ARRAY[msg_id]);
    END IF;
    -- The message is locked first, so that its lane does not change while it is removed.
    EXECUTE format('SELECT m.batch_id FROM vtq.%I AS m WHERE m.msg_id = $1 FOR UPDATE', queue) INTO batch_id USING msg_id;
    IF vtq._cancel(queue, ARRAY[msg_id]) = 0 THEN
        RETURN false;
    END IF;
    -- Without an archive, vtq.outcomes needs this row to distinguish a cancelled message from one that is done. No
    -- delivery has read_ct 0.
    IF setting.on_ack = 'delete' AND has_table_privilege(to_regclass(format('vtq.%I', queue || '_attempts')), 'INSERT') THEN
        PERFORM vtq._record(queue, msg_id, 0, 0, NULL, 'cancelled', NULL, NULL, NULL);
    END IF;
    PERFORM vtq._cancel_children(queue, ARRAY[msg_id], NULL);
    PERFORM vtq.batch_finish(ARRAY[batch_id]) WHERE batch_id IS NOT NULL;
    RETURN true;
END;
$$;

COMMENT ON FUNCTION vtq.cancel(text, bigint) IS 'Removes a queued message, even if it is running. Its worker detects this when it next extends the lease.';

-- vtq.cancel_all: removes the queued messages that match a filter, oldest first, even if they are running.
--   queue    queue name
--   filter   as in vtq.find; '{}' means all queued messages. In a loop, set sent_before to its start, so that it terminates
--   qty      the maximum number of messages in this call, 1 to 10000; default all. Batches keep the
--            transactions short
--   after_msg_id
--            last_msg_id from the previous call; null: from the first message
--   act      the operation ID, which is the first call's start time in microseconds since 1970. Calls with the same ID
--            form one operation, which vtq.undo can reverse for 24 hours. 0: a new operation; null: keep no undo data
--   returns  cancelled: the count · locked: matching messages that were skipped because another transaction has locked
--            them · last_msg_id: where the next call continues; null if no messages remain
--   writes   vtq.<queue>, vtq._<queue>_removed; vtq.<queue>_attempts for those in flight
--   index    primary key; see vtq._candidate_ids
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.cancel_all(
    queue text,
    filter jsonb,
    qty integer DEFAULT NULL,
    after_msg_id bigint DEFAULT NULL,
    act bigint DEFAULT 0,
    OUT cancelled bigint,
    OUT locked bigint,
    OUT last_msg_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    end_id CONSTANT bigint := vtq._end_of_call(queue, qty);
    batch record;
BEGIN
    IF act = 0 THEN
        act := vtq._new_operation_id();
    END IF;
    cancelled := 0;
    locked := 0;
    last_msg_id := after_msg_id;
    LOOP
        batch := vtq._lock_batch(queue, filter, coalesce(qty, 10000), last_msg_id);
        cancelled := cancelled + vtq._cancel_locked(queue, batch.msg_ids, act, filter);
        locked := locked + cardinality(batch.locked_ids);
        last_msg_id := CASE WHEN (batch.last_msg_id >= end_id) IS NOT TRUE THEN batch.last_msg_id END;
        EXIT WHEN qty IS NOT NULL OR last_msg_id IS NULL;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.cancel_all(text, jsonb, integer, bigint, bigint)
    IS 'Removes the queued messages that match a vtq.find filter. With qty, repeat the call with after_msg_id => last_msg_id until that is null.';

-- vtq.run_now: makes a delayed or retrying message due now, and ends its sleep. Its ID and attempt count do not change.
--   queue    queue name
--   msg_id   the message
--   returns  true if it was delayed or retrying; false otherwise, or if it does not exist
--   writes   vtq.<queue>; wakes sleeping workers
--   index    primary key
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq.run_now(queue text, msg_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._setting(queue);
    IF vtq._run_now(queue, ARRAY[msg_id]) = 0 THEN
        RETURN false;
    END IF;
    PERFORM vtq._end_sleeps(queue, ARRAY[msg_id]), vtq._end_backoffs(queue, ARRAY[msg_id], true);
    RETURN true;
END;
$$;

COMMENT ON FUNCTION vtq.run_now(text, bigint) IS 'Makes a delayed or retrying message due now.';

-- vtq.run_now_all: makes the delayed and retrying messages that match a filter due now, oldest first.
--   queue .. after_msg_id   as in vtq.cancel_all
--   returns  due: how many were changed · locked, last_msg_id: as in vtq.cancel_all
--   writes   vtq.<queue>; wakes sleeping workers
--   index    primary key; see vtq._candidate_ids
--   raises   VT001, 22023
-- A sleep ends only if the filter has msg_id, step or the wait_reason suspended. A job that has recovered from a failure
-- still matches its last error and the state retrying. Under such a filter, it resumes and sleeps for the remaining time.
CREATE OR REPLACE FUNCTION vtq.run_now_all(
    queue text,
    filter jsonb,
    qty integer DEFAULT NULL,
    after_msg_id bigint DEFAULT NULL,
    OUT due bigint,
    OUT locked bigint,
    OUT last_msg_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    end_id CONSTANT bigint := vtq._end_of_call(queue, qty);
    batch record;
BEGIN
    due := 0;
    locked := 0;
    last_msg_id := after_msg_id;
    LOOP
        batch := vtq._lock_batch(queue, '{"is_due": false}' || filter, coalesce(qty, 10000), last_msg_id);
        due := due + vtq._run_now(queue, batch.msg_ids);
        PERFORM vtq._end_backoffs(queue, batch.msg_ids, true);
        IF filter ?| '{msg_id,step}' OR filter ->> 'wait_reason' = 'suspended' THEN
            PERFORM vtq._end_sleeps(queue, batch.msg_ids);
        END IF;
        locked := locked + cardinality(batch.locked_ids);
        last_msg_id := CASE WHEN (batch.last_msg_id >= end_id) IS NOT TRUE THEN batch.last_msg_id END;
        EXIT WHEN qty IS NOT NULL OR last_msg_id IS NULL;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.run_now_all(text, jsonb, integer, bigint)
    IS 'Makes the delayed or retrying messages that match a vtq.find filter due now. With qty, repeat the call as for vtq.cancel_all.';

-- vtq._end_of_call: the ID at which a bulk operation without qty stops, so that senders cannot keep it running.
--   queue, qty   as in vtq.cancel_all
--   returns  the highest queued ID; null if qty is given
--   index    primary key
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq._end_of_call(queue text, qty integer)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    last_id bigint;
BEGIN
    IF qty IS NULL THEN
        PERFORM vtq._setting(queue);
        EXECUTE format('SELECT coalesce(max(m.msg_id), 0) FROM vtq.%I AS m', queue) INTO last_id;
    END IF;
    RETURN last_id;
END;
$$;

-- vtq._lock_batch: locks the next queued messages that match a filter, in the order of msg_id.
--   queue .. after_msg_id   as in vtq.cancel_all
--   returns  msg_ids: the messages that this call has locked · locked_ids: those that another transaction has locked ·
--            last_msg_id: as in vtq.cancel_all
--   raises   VT001, 22023
-- A transaction that works on a message may lock its row for as long as the handler runs. Such a row is skipped and
-- counted, so that the rest of the batch does not wait for it.
CREATE OR REPLACE FUNCTION vtq._lock_batch(
    queue text,
    filter jsonb,
    qty integer,
    after_msg_id bigint,
    OUT msg_ids bigint[],
    OUT locked_ids bigint[],
    OUT last_msg_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    criteria record := vtq._filter(queue, filter);
    matching_sql CONSTANT text := format(
        'SELECT m.msg_id FROM vtq.%I AS m WHERE %s', queue, vtq._queued_condition(queue, filter, criteria.next_ids)
    );
    query text;
    found bigint[];
BEGIN
    PERFORM vtq._check_qty(qty);
    IF criteria.is_archived THEN
        RAISE EXCEPTION 'filter key "state" is %, but must select queued messages: archived messages cannot be changed',
            filter -> 'state' USING ERRCODE = '22023';
    END IF;
    query := format('SELECT ARRAY(%s AND m.msg_id > $8 ORDER BY m.msg_id LIMIT %s)', matching_sql, qty);
    SELECT r.ids INTO found
    FROM vtq._query_filtered(query, filter, criteria, coalesce(after_msg_id, -9223372036854775808)) AS r (ids bigint[]);
    last_msg_id := found[cardinality(found)];
    -- The filter is applied again, since a message may have changed before it was locked.
    criteria.few := found;
    query := format('SELECT ARRAY(%s ORDER BY m.msg_id FOR UPDATE SKIP LOCKED)', matching_sql);
    SELECT r.ids INTO msg_ids FROM vtq._lock_filtered(query, filter, criteria) AS r (ids bigint[]);
    locked_ids := '{}';
    IF cardinality(msg_ids) < cardinality(found) THEN
        query := format('SELECT ARRAY(%s AND m.msg_id <> ALL ($9))', matching_sql);
        SELECT r.ids INTO locked_ids FROM vtq._query_filtered(query, filter, criteria, NULL, msg_ids) AS r (ids bigint[]);
    END IF;
END;
$$;

-- vtq._cancel_locked: cancels messages that the caller has locked, together with their child jobs.
--   act      the operation ID, which must not be 0; null: keep no undo data
--   filter   the filter that selected them
--   returns  how many of msg_ids were removed
--   writes   as vtq.cancel_all
CREATE OR REPLACE FUNCTION vtq._cancel_locked(queue text, msg_ids bigint[], act bigint, filter jsonb)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    cancelled_ct bigint;
BEGIN
    PERFORM vtq._save_for_undo(queue, 'cancel', msg_ids, act, filter);
    cancelled_ct := vtq._cancel(queue, msg_ids);
    PERFORM vtq._cancel_children(queue, msg_ids, act);
    PERFORM vtq._sweep_batches(queue) WHERE cancelled_ct > 0;
    RETURN cancelled_ct;
END;
$$;

-- vtq._cancel: removes queued messages. sql/core/cancelled.sql describes the rows that stay until their handlers have stopped.
--   queue    queue name
--   msg_ids  the messages, locked by the caller
--   reason   as in vtq._after_removal
--   returns  how many were removed
--   writes   vtq.<queue>; vtq.<queue>_attempts for those in flight
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._cancel(queue text, msg_ids bigint[], reason text DEFAULT 'cancelled')
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    removed_ct bigint;
    held jsonb;
    removals vtq._removal[];
    kept CONSTANT jsonb := CASE WHEN reason = 'cancelled' THEN vtq._keep_slots(queue, msg_ids) END;
BEGIN
    EXECUTE format($sql$
        WITH removed AS (
            DELETE FROM vtq.%1$I AS m
            WHERE m.msg_id = ANY ($1) AND NOT vtq._is_cancelled(m)
            RETURNING m.msg_id, m.read_ct, vtq._attempt(m) AS attempt, m.last_read_at AS started,
                vtq._is_leased(m) AS is_leased, vtq._removal_of(m) AS removal
        )
        SELECT count(*), jsonb_agg(to_jsonb(r)) FILTER (WHERE r.is_leased), array_agg(r.removal) FILTER (WHERE (r.removal).msg_id IS NOT NULL)
        FROM removed AS r
    $sql$, queue) INTO removed_ct, held, removals USING msg_ids;
    IF kept IS NOT NULL THEN
        removed_ct := removed_ct + jsonb_array_length(kept);
        held := coalesce(held, '[]') || kept;
        removals := removals || ARRAY(SELECT k.removal FROM jsonb_to_recordset(kept) AS k (removal vtq._removal));
    END IF;
    IF removed_ct > 0 THEN
        PERFORM vtq._after_removal(queue, removals, reason);
    END IF;
    IF held IS NOT NULL THEN
        PERFORM vtq._record(queue, h.msg_id, h.read_ct, h.attempt, h.started, 'cancelled', NULL, NULL, NULL)
        FROM jsonb_to_recordset(held) AS h (msg_id bigint, read_ct integer, attempt integer, started timestamptz);
    END IF;
    RETURN removed_ct;
END;
$$;

-- vtq._run_now: makes delayed and retrying messages due now.
--   queue    queue name
--   msg_ids  the messages
--   returns  how many were changed
--   writes   vtq.<queue>; wakes sleeping workers
--   index    primary key
-- For a message that is not admitted to its lane yet, arrives_at is moved to now. It then waits for its turn there.
CREATE OR REPLACE FUNCTION vtq._run_now(queue text, msg_ids bigint[])
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    changed_ct bigint;
    first_at timestamptz;
BEGIN
    EXECUTE format($sql$
        WITH changed AS (
            UPDATE vtq.%I AS m
            SET ready_at = CASE WHEN vtq._awaits_turn(m) THEN m.ready_at ELSE $2 END,
                vt = CASE WHEN vtq._awaits_turn(m) THEN m.ready_at ELSE $2 END,
                arrives_at = CASE WHEN m.arrives_at > $2 THEN $2 ELSE m.arrives_at END
            WHERE m.msg_id = ANY ($1) AND vtq._due_at(m) > $2
            RETURNING m.lane, m.arrives_at
        )
        -- Signals make this frequent for exclusive keys. They have no order, and the mark's audit covers a clock step.
        SELECT count(*), min(c.arrives_at) FILTER (WHERE vtq._is_group(c.lane)) FROM changed AS c
    $sql$, queue) INTO changed_ct, first_at USING msg_ids, clock_timestamp();
    IF changed_ct > 0 THEN
        PERFORM vtq._lower_arrival_floor(queue, first_at);
        PERFORM vtq._notify(queue);
    END IF;
    RETURN changed_ct;
END;
$$;
