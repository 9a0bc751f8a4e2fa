-- If a unique key skips a member of a batch, the batch counts the message that has the key in its place.
--
-- That message may belong to another batch, and its sender still wants it if this batch is cancelled. So it does not change,
-- and vtq._batch_wait has a row for it. Its success deletes the row. Until then, it counts as queued or dead while it is in
-- one of those tables, and otherwise as dropped.

-- vtq._may_have_batch_waits: whether vtq._batch_wait can have rows. It needs no privilege.
CREATE OR REPLACE FUNCTION vtq._may_have_batch_waits()
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN pg_relation_size('vtq._batch_wait'::regclass, 'main') > 0;
END;
$$;

-- vtq._add_batch_wait: makes a batch count a queued message, unless it already does.
--   batch_id  a batch that the caller has locked with vtq._lock_for_members
--   returns  false if the message is not queued
--   writes   vtq._batch_wait, vtq._batch_count
--   index    primary key
-- The lock makes the message's acknowledgement wait for this transaction, so that it sees the new row.
-- A member needs no row, and is not locked: two members that send each other's keys could not acknowledge themselves.
CREATE OR REPLACE FUNCTION vtq._add_batch_wait(batch_id bigint, queue text, msg_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    search CONSTANT text := format(
        'SELECT m.batch_id IS NOT DISTINCT FROM $2 FROM vtq.%I AS m WHERE m.msg_id = $1 AND NOT vtq._is_cancelled(m)', queue
    );
    is_member boolean;
BEGIN
    EXECUTE search INTO is_member USING msg_id, batch_id;
    IF NOT is_member THEN
        EXECUTE search || ' FOR KEY SHARE' INTO is_member USING msg_id, batch_id;
    END IF;
    IF NOT is_member THEN
        INSERT INTO vtq._batch_wait (queue, msg_id, batch_id) VALUES (queue, msg_id, batch_id) ON CONFLICT DO NOTHING;
        IF FOUND THEN
            INSERT INTO vtq._batch_count (batch_id, queue, added_ct, is_pending, storage)
            VALUES (batch_id, queue, 1, true, vtq._member_storage(queue));
        END IF;
    END IF;
    RETURN is_member IS NOT NULL;
END;
$$;

-- vtq._end_batch_waits: counts the successes of messages for the batches that wait for them.
--   writes   vtq._batch_wait, vtq._batch_success, vtq._batch_count
--   index    _batch_wait_pk
-- A role whose privileges were granted by hand may lack this one. That must not make its acknowledgement fail.
CREATE OR REPLACE FUNCTION vtq._end_batch_waits(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    batch_ids bigint[];
BEGIN
    IF NOT has_table_privilege('vtq._batch_wait', 'DELETE') THEN
        RETURN;
    END IF;
    WITH removed AS (DELETE FROM vtq._batch_wait AS w WHERE w.queue = queue AND w.msg_id = ANY (msg_ids) RETURNING w.batch_id)
    SELECT array_agg(r.batch_id) INTO batch_ids FROM removed AS r;
    IF batch_ids IS NOT NULL THEN
        PERFORM vtq._count_successes(batch_ids);
        -- A batch may have ended while the message was a dead letter.
        PERFORM vtq._mark_pending(b.id, queue) FROM (SELECT DISTINCT unnest(batch_ids)) AS b (id);
    END IF;
END;
$$;

-- vtq._move_batch_waits: makes batches follow the messages that have moved to another queue.
--   old_ids, new_ids   their IDs in from_queue and in queue, paired by position; a null in new_ids is ignored
--   writes   vtq._batch_wait, vtq._batch_count
--   index    _batch_wait_pk
CREATE OR REPLACE FUNCTION vtq._move_batch_waits(from_queue text, old_ids bigint[], queue text, new_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF NOT vtq._may_have_batch_waits() THEN
        RETURN;
    END IF;
    WITH removed AS (
        DELETE FROM vtq._batch_wait AS w USING unnest(old_ids, new_ids) AS i (old_id, new_id)
        WHERE w.queue = from_queue AND w.msg_id = ANY (old_ids) AND w.msg_id = i.old_id AND i.new_id IS NOT NULL
        RETURNING w.batch_id, i.new_id
    ),
    added AS (INSERT INTO vtq._batch_wait (queue, msg_id, batch_id) SELECT queue, r.new_id, r.batch_id FROM removed AS r)
    INSERT INTO vtq._batch_count (batch_id, queue, is_pending) SELECT DISTINCT r.batch_id, queue, true FROM removed AS r;
END;
$$;

-- vtq._drop_batch_waits: ends the waits of a batch or in a queue, and counts them as dropped. Their messages stay.
--   batch_id, queue   exactly one is not null
--   writes   vtq._batch_wait, vtq._batch_count
--   index    _batch_wait_batch, _batch_wait_pk
CREATE OR REPLACE FUNCTION vtq._drop_batch_waits(batch_id bigint, queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF NOT vtq._may_have_batch_waits() THEN
        RETURN;
    END IF;
    WITH removed AS (DELETE FROM vtq._batch_wait AS w WHERE w.batch_id = batch_id OR w.queue = queue RETURNING w.batch_id)
    INSERT INTO vtq._batch_count (batch_id, queue, dropped_ct, is_pending)
    SELECT r.batch_id, '', count(*), false FROM removed AS r GROUP BY r.batch_id;
END;
$$;

-- vtq._count_batch_waits: the messages of a queue that a batch waits for, by their state.
--   index    _batch_wait_batch, primary keys
CREATE OR REPLACE FUNCTION vtq._count_batch_waits(batch_id bigint, queue text, OUT queued bigint, OUT dead bigint, OUT dropped bigint)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    EXECUTE format($sql$
        SELECT count(m.msg_id), count(d.msg_id), count(*) - count(m.msg_id) - count(d.msg_id)
        FROM vtq._batch_wait AS w
        LEFT JOIN LATERAL (SELECT q.msg_id FROM vtq.%I AS q WHERE q.msg_id = w.msg_id AND NOT vtq._is_cancelled(q) OFFSET 0) AS m ON true
        LEFT JOIN LATERAL (SELECT l.msg_id FROM vtq.%I AS l WHERE l.msg_id = w.msg_id OFFSET 0) AS d ON true
        WHERE w.batch_id = $1 AND w.queue = $2
    $sql$, queue, queue || '_dlq') INTO queued, dead, dropped USING batch_id, queue;
END;
$$;

-- vtq._waiting_batches: the batches in a list that wait for a message that is queued in a queue.
--   index    _batch_wait_batch, primary key
CREATE OR REPLACE FUNCTION vtq._waiting_batches(queue text, batch_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    ids bigint[];
BEGIN
    EXECUTE format($sql$
        SELECT ARRAY(
            SELECT b.batch_id FROM unnest($1) AS b (batch_id) CROSS JOIN LATERAL (
                SELECT FROM vtq._batch_wait AS w
                WHERE w.batch_id = b.batch_id AND w.queue = $2
                    AND (SELECT NOT vtq._is_cancelled(m) FROM vtq.%I AS m WHERE m.msg_id = w.msg_id)
                ORDER BY w.batch_id DESC, w.queue DESC, w.msg_id DESC
                LIMIT 1
            ) AS waited
        )
    $sql$, queue) INTO ids USING batch_ids, queue;
    RETURN ids;
END;
$$;
