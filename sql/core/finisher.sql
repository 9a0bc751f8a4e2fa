-- The finisher ends a sealed batch that has no queued members, and sends its follow-ups.
--
-- It runs after the transaction that removed the last member. Inside that transaction it would miss the end whenever the last
-- two members are acknowledged concurrently, because each transaction still sees the other member.

-- vtq.batch_finish: ends the sealed batches that have no queued members, and sends their follow-ups.
--   batch_ids  the batches to check; null: all
--   returns  the batches that have ended or succeeded in this call, in order
--   writes   the tables of batches, and the queues of the follow-ups; vtq._step for child jobs
--   index    _<queue>_members, _<queue>_dlq_members
-- It skips a batch that is locked, or in whose queues the caller does not work. A later sweep checks it again.
CREATE OR REPLACE FUNCTION vtq.batch_finish(batch_ids bigint[] DEFAULT NULL)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    id bigint;
BEGIN
    -- What the owner cannot do for the caller, the caller may still do with its own privileges.
    IF vtq._can_delegate() THEN
        RETURN QUERY SELECT f.id FROM vtq._finish_as_owner(batch_ids, NULL) AS f (id);
    END IF;
    IF NOT vtq._may_finish() THEN
        RETURN;
    ELSIF batch_ids IS NULL THEN
        batch_ids := ARRAY(SELECT DISTINCT c.batch_id FROM vtq._batch_count AS c WHERE c.is_pending);
    END IF;
    FOREACH id IN ARRAY vtq._drained_batches(batch_ids) LOOP
        IF vtq._try_finish(id) THEN
            RETURN NEXT id;
        END IF;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.batch_finish(bigint[])
    IS 'Ends the sealed batches that have no queued members, and sends their follow-ups. Workers, reads and sweeps call it automatically.';

-- vtq._sweep_batches: calls the finisher for the batches that use a queue.
--   queue    queue name
CREATE OR REPLACE FUNCTION vtq._sweep_batches(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF has_table_privilege(to_regclass('vtq._batch_count'), 'DELETE') THEN
        PERFORM vtq.batch_finish(s.ids) FROM vtq._batches_to_sweep(queue) AS s (ids) WHERE s.ids <> '{}';
    ELSIF has_table_privilege(to_regclass('vtq._batch_count'), 'INSERT') AND vtq._can_delegate() THEN
        PERFORM vtq._finish_as_owner(NULL, queue);
    END IF;
END;
$$;

-- vtq._batches_to_sweep: the batches that use a queue, and may have ended.
--   index    _batch_count_pending
-- Reads call it, so its cost is limited: it checks the 100 oldest batches, and 100 more from a random position.
CREATE OR REPLACE FUNCTION vtq._batches_to_sweep(queue text)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    ids bigint[];
    last_id bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM vtq._batch_count AS c WHERE c.is_pending AND c.queue IN (_batches_to_sweep.queue, '')) THEN
        RETURN '{}';
    END IF;
    ids := vtq._pending_batches(queue, 0);
    IF cardinality(ids) = 100 THEN
        SELECT max(c.batch_id) INTO last_id FROM vtq._batch_count AS c WHERE c.is_pending AND c.queue = _batches_to_sweep.queue;
        ids := ids || vtq._pending_batches(queue, ids[100] + greatest(random() * (last_id - ids[100] + 100) - 100, 0)::bigint);
    END IF;
    -- Most of them still have members in this queue, which one statement detects.
    ids := ARRAY(SELECT unnest(ids) EXCEPT SELECT unnest(vtq._batches_with_members(queue, ids)));
    -- Every queue's reads check the batches without a queue, so those whose follow-up has failed are left to maintenance.
    RETURN ids || ARRAY(
        SELECT b.batch_id FROM vtq._batch AS b WHERE b.batch_id = ANY ((SELECT vtq._pending_batches('', 0))::bigint[]) AND b.error IS NULL
    );
END;
$$;

-- vtq._pending_batches: up to 100 batches that the sweeps of a queue have to check, in order.
--   index    _batch_count_pending, one lookup per batch
CREATE OR REPLACE FUNCTION vtq._pending_batches(queue text, after_batch_id bigint)
RETURNS bigint[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
BEGIN
    RETURN ARRAY(
        WITH RECURSIVE pending (batch_id) AS (
            SELECT after_batch_id
            UNION ALL
            SELECT n.batch_id FROM pending AS p CROSS JOIN LATERAL (
                SELECT c.batch_id FROM vtq._batch_count AS c
                WHERE c.is_pending AND c.queue = _pending_batches.queue AND c.batch_id > p.batch_id
                ORDER BY c.batch_id
                LIMIT 1
            ) AS n
        )
        SELECT p.batch_id FROM pending AS p OFFSET 1 LIMIT 100
    );
END;
$$;

-- vtq._may_finish: whether this transaction can end batches. That requires the grant batch, and a current snapshot.
CREATE OR REPLACE FUNCTION vtq._may_finish()
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN has_table_privilege(to_regclass('vtq._batch_count'), 'DELETE') IS TRUE
        AND has_table_privilege(to_regclass('vtq._batch'), 'UPDATE') IS TRUE
        AND has_table_privilege(to_regclass('vtq._follow_up'), 'UPDATE') IS TRUE
        AND NOT current_setting('transaction_read_only')::boolean AND vtq._sees_all();
END;
$$;

-- vtq._drained_batches: the batches that are sealed or ended and have no queued members, in order. It locks no rows.
-- The finisher locks a batch only after this check. Otherwise a call that finds members would hold the lock, and make the
-- call that follows the last acknowledgement skip the batch.
CREATE OR REPLACE FUNCTION vtq._drained_batches(batch_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    sealed_ids bigint[] := ARRAY(SELECT b.batch_id FROM vtq._batch AS b WHERE b.batch_id = ANY (batch_ids) AND b.state <> 'open');
    busy_ids bigint[] := '{}';
    used record;
BEGIN
    FOR used IN
        SELECT q.queue, array_agg(s.batch_id) AS batch_ids
        FROM unnest(sealed_ids) AS s (batch_id) CROSS JOIN unnest(vtq._batch_queues(s.batch_id)) AS q (queue)
        GROUP BY q.queue
    LOOP
        busy_ids := busy_ids || vtq._batches_with_members(used.queue, used.batch_ids);
    END LOOP;
    RETURN ARRAY(SELECT unnest(sealed_ids) EXCEPT SELECT unnest(busy_ids) ORDER BY 1);
END;
$$;

-- vtq._batches_with_members: the batches in a list that have a member in a queue; all of them if the queue exists but cannot be read.
--   index    _<queue>_members
-- The member with the highest ID is usually still queued, so a search from the end stops at its first index entry. One
-- search in ten begins at the start, which marks the entries of acknowledged members as dead. Otherwise the last search
-- would have to fetch the row of every member.
CREATE OR REPLACE FUNCTION vtq._batches_with_members(queue text, batch_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '200ms'
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_sort = off
SET jit = off
AS $$
DECLARE
    ids bigint[];
BEGIN
    -- With an equality, the planner could scan the primary key, which has the same order.
    EXECUTE format($sql$
        SELECT ARRAY(
            SELECT b.batch_id FROM unnest($1) AS b (batch_id) CROSS JOIN LATERAL (
                SELECT FROM vtq.%1$I AS m WHERE m.batch_id BETWEEN b.batch_id AND b.batch_id ORDER BY m.batch_id %2$s, m.msg_id %2$s LIMIT 1
            ) AS member
        )
    $sql$, queue, CASE WHEN random() < 0.1 THEN 'ASC' ELSE 'DESC' END) INTO ids USING batch_ids;
    IF cardinality(ids) < cardinality(batch_ids) AND vtq._may_have_batch_waits() THEN
        ids := ARRAY(SELECT unnest(ids) UNION SELECT unnest(vtq._waiting_batches(queue, batch_ids)));
    END IF;
    RETURN ids;
EXCEPTION
    WHEN insufficient_privilege OR lock_not_available THEN
        RETURN batch_ids;
    WHEN undefined_table THEN
        RETURN CASE WHEN vtq._is_gone(queue) THEN '{}' ELSE batch_ids END;
END;
$$;

-- vtq._try_finish: vtq._finish, which records an error in the batch instead of raising it.
-- Reads call the finisher. A follow-up that cannot be sent must not make them fail.
CREATE OR REPLACE FUNCTION vtq._try_finish(batch_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '200ms'
AS $$
DECLARE
    is_finished boolean;
BEGIN
    is_finished := vtq._finish(batch_id);
    IF NOT vtq._reserve_subtransactions() THEN
        RAISE EXCEPTION USING ERRCODE = 'VT999';
    END IF;
    RETURN is_finished;
EXCEPTION
    WHEN SQLSTATE 'VT999' THEN
        RETURN vtq._finish(batch_id);
    WHEN transaction_rollback OR lock_not_available THEN
        RETURN false;
    WHEN OTHERS THEN
        UPDATE vtq._batch AS b SET error = SQLERRM
        WHERE b.batch_id = (
            SELECT l.batch_id FROM vtq._batch AS l
            WHERE l.batch_id = _try_finish.batch_id AND l.error IS DISTINCT FROM SQLERRM
            FOR NO KEY UPDATE SKIP LOCKED
        );
        RETURN false;
END;
$$;

-- vtq._finish: ends one batch if it has no queued members, and sends its follow-ups.
--   returns  whether its state has changed
--   writes   as vtq.batch_finish
-- The lock excludes other finishers, and the transactions that are adding members. The count has a later snapshot, so it
-- sees everything that they have committed.
CREATE OR REPLACE FUNCTION vtq._finish(batch_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    batch vtq._batch;
    locked_queues text[];
    name text;
    missing_ct bigint;
    counts record;
    has_succeeded boolean;
    summary jsonb;
BEGIN
    SELECT * INTO batch FROM vtq._batch AS b WHERE b.batch_id = _finish.batch_id AND b.state <> 'open' FOR UPDATE SKIP LOCKED;
    IF NOT FOUND OR vtq._is_gaining_members(batch_id) THEN
        RETURN false;
    END IF;
    locked_queues := vtq._lock_batch_queues(batch_id);
    IF NOT vtq._sees_all() OR NOT vtq._may_end_children(batch_id) THEN
        RETURN false;
    END IF;
    FOREACH name IN ARRAY locked_queues LOOP
        CONTINUE WHEN NOT vtq._is_gone(name);
        BEGIN
            PERFORM vtq._drop_lost_members(name, batch_id);
        EXCEPTION WHEN insufficient_privilege THEN
            RAISE EXCEPTION 'queue "%" no longer exists, and role "%" may not count its members. Run vtq migrate', name, current_user
                USING ERRCODE = '42501';
        END;
        locked_queues := vtq._lock_batch_queues(batch_id);
    END LOOP;
    IF batch.cancelled_at IS NOT NULL AND batch.state <> 'succeeded' THEN
        PERFORM vtq._resolve_missing_members(batch_id, 'dropped');
    ELSIF NOT EXISTS (SELECT FROM vtq._batch_count AS c WHERE c.batch_id = batch.batch_id) THEN
        -- A seal adds a row, so the counts were lost. The batch would look empty, and succeed.
        RETURN false;
    ELSIF batch.state <> 'succeeded' THEN
        missing_ct := vtq._missing_members(batch_id);
        IF missing_ct > 0 THEN
            RAISE EXCEPTION '%. Run vtq doctor', vtq._explain_missing_members(missing_ct) USING ERRCODE = 'VT005';
        END IF;
    END IF;
    PERFORM vtq._drop_deleted_members(batch_id) WHERE batch.state <> 'succeeded';
    -- One statement counts the members and clears the pending rows, so a concurrent redrive keeps its row.
    WITH counted AS MATERIALIZED (
        SELECT c.*, c.queued = 0 AND c.queues = locked_queues AS is_drained FROM vtq._count_members(batch.batch_id) AS c
    ),
    removed AS (
        DELETE FROM vtq._batch_count AS c WHERE c.batch_id = batch.batch_id AND (SELECT n.is_drained FROM counted AS n) RETURNING c.*
    ),
    merged AS (
        INSERT INTO vtq._batch_count (batch_id, queue, added_ct, dropped_ct, dead_ct, is_pending, counted_at, storage)
        SELECT r.batch_id, r.queue, sum(r.added_ct), sum(r.dropped_ct), sum(r.dead_ct), false, max(r.counted_at),
            vtq._merged_storage(min(r.storage), max(r.storage))
        FROM removed AS r GROUP BY r.batch_id, r.queue
    )
    SELECT n.*, EXISTS (SELECT FROM removed AS r WHERE r.is_pending) AS was_pending INTO counts FROM counted AS n;
    IF NOT counts.is_drained OR batch.state = 'succeeded' THEN
        RETURN false;
    END IF;

    -- An ended batch can succeed only after a member has returned. Otherwise its dead letters were lost.
    has_succeeded := counts.dead = 0 AND counts.dropped = 0 AND batch.cancelled_at IS NULL AND (batch.state = 'sealed' OR counts.was_pending);
    summary := to_jsonb(counts) - '{queued,queues,is_drained,was_pending}'::text[]
        || jsonb_build_object('batch_id', batch_id, 'name', batch.name, 'is_cancelled', batch.cancelled_at IS NOT NULL);
    PERFORM vtq._send_follow_up(batch_id, 'on_end', summary);
    IF has_succeeded THEN
        PERFORM vtq._send_follow_up(batch_id, 'on_success', summary);
        PERFORM vtq._forget_successes(batch_id);
    END IF;
    -- Dead letters that were lost have not succeeded.
    PERFORM vtq._end_children(batch_id, counts.dead, counts.dropped) WHERE batch.state = 'sealed' OR counts.was_pending;
    PERFORM vtq._invalidate_batch_row(batch_id);
    UPDATE vtq._batch AS b
    SET state = CASE WHEN has_succeeded THEN 'succeeded' ELSE 'ended' END, ended_at = coalesce(b.ended_at, at),
        succeeded_at = CASE WHEN has_succeeded THEN at END, kept_until = at + vtq._batch_retention(), error = NULL
    WHERE b.batch_id = batch.batch_id;
    RETURN has_succeeded OR batch.state = 'sealed';
END;
$$;

-- vtq._send_follow_up: sends a batch's follow-up, unless it has none for this event or has already sent it.
--   event    on_end or on_success
--   summary  the value of its header vtq_batch_summary
--   writes   vtq._follow_up, the follow-up's queue
--   raises   VT001, VT004
CREATE OR REPLACE FUNCTION vtq._send_follow_up(batch_id bigint, event text, summary jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    follow_up vtq._follow_up;
    m vtq._message;
BEGIN
    -- The lock waits for a concurrent rename of the follow-up's queue, and then returns the new name.
    SELECT * INTO follow_up FROM vtq._follow_up AS f
    WHERE f.batch_id = _send_follow_up.batch_id AND f.event = _send_follow_up.event AND f.msg_id IS NULL
    FOR UPDATE;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    m.enqueued_at := clock_timestamp();
    m.ready_at := m.enqueued_at;
    -- The queue's priorities may have changed since the batch was created.
    m.priority := vtq._fit_priority(follow_up.priority, (vtq._setting(follow_up.queue)).priorities);
    m.max_attempts := follow_up.max_attempts;
    m.policy := follow_up.policy;
    m.headers := coalesce(follow_up.headers, '{}') || jsonb_build_object('vtq_batch_summary', summary);
    m.message := follow_up.message;
    follow_up.msg_id := (vtq._enqueue(follow_up.queue, ARRAY[m], 'new'))[1];
    UPDATE vtq._follow_up AS f SET msg_id = follow_up.msg_id WHERE f.batch_id = follow_up.batch_id AND f.event = follow_up.event;
END;
$$;

-- vtq._batch_retention: how long a batch is kept after its last change. Undo data expires well before that.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._batch_retention()
RETURNS interval LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT interval '168 hours' $$;
