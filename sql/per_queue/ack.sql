-- vtq."_QUEUE.ack": the work of vtq.ack.
--   arguments, returns   as in vtq.ack
-- The primary key is scanned in order, so rows are locked in order of msg_id. A read could return each row's ctid to save
-- that lookup, but every heartbeat and compaction changes the ctid.
CREATE FUNCTION vtq."_QUEUE.ack"(msg_ids bigint[], read_cts integer[], holder integer)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
#variable_conflict use_column
DECLARE
    called_at timestamptz := clock_timestamp();
    reader integer := holder;
    setting record;
    worker_name text := nullif(left(current_setting('vtq.worker', true), 200), '');
    first_deliveries bigint[];
    lease record;
    done record;
    late record;
    settled_ids bigint[];
    batch_ids bigint[];
BEGIN
    SELECT q.on_ack, q.archive_until, q.max_in_flight INTO setting FROM vtq._queue AS q WHERE q.queue = 'QUEUE';
    IF NOT FOUND THEN
        PERFORM vtq._no_queue('QUEUE');
    END IF;
    IF cardinality(msg_ids) = cardinality(read_cts) IS NOT TRUE THEN
        PERFORM vtq._check_leases(msg_ids, read_cts);
    END IF;
    IF setting.on_ack = 'archive' AND setting.archive_until <= called_at THEN
        PERFORM vtq._archive_ahead('QUEUE');
    END IF;
    -- The archive stores the name, because a worker's row is deleted when it stops.
    IF setting.on_ack = 'archive' AND reader IS NOT NULL AND has_table_privilege('vtq._worker', 'SELECT') THEN
        SELECT w.worker_id INTO worker_name FROM vtq._worker AS w WHERE w.worker_no = reader LIMIT 1;
    END IF;

    -- 1. Fast path: most messages only need to be deleted. Two statements mean that not all rows are locked in order of
    -- msg_id. A worker cannot deadlock on that: all its statements that lock several rows share one connection.
    IF reader IS NOT NULL OR cardinality(msg_ids) = 1 THEN
        first_deliveries := CASE
            WHEN 1 = ALL (read_cts) THEN msg_ids
            ELSE ARRAY(SELECT l.msg_id FROM unnest(msg_ids, read_cts) AS l (msg_id, read_ct) WHERE l.read_ct = 1)
        END;
        IF setting.on_ack = 'delete' THEN
            WITH removed AS (
                DELETE FROM vtq."QUEUE" AS m
                WHERE m.msg_id = ANY (first_deliveries) AND vtq._is_plain_delivery(m, reader, called_at)
                RETURNING m.msg_id, m.batch_id
            )
            SELECT array_agg(r.msg_id), array_agg(r.batch_id) FILTER (WHERE r.batch_id IS NOT NULL)
            INTO settled_ids, batch_ids FROM removed AS r;
        ELSE
            WITH removed AS (
                DELETE FROM vtq."QUEUE" AS m
                WHERE m.msg_id = ANY (first_deliveries) AND vtq._is_plain_delivery(m, reader, called_at)
                RETURNING m.msg_id, m.enqueued_at, m.last_read_at, m.read_ct, m.refunded_ct, m.priority, m.headers, m.message,
                    m.batch_id, m.max_attempts, m.policy
            ),
            archived AS (
                INSERT INTO vtq."QUEUE_archive" (
                    msg_id, archived_at, enqueued_at, last_read_at, read_ct, refunded_ct, priority, headers, message, worker,
                    max_attempts, policy
                )
                SELECT r.msg_id, called_at, r.enqueued_at, r.last_read_at, r.read_ct, r.refunded_ct, r.priority, r.headers,
                    coalesce(r.message, 'null'), worker_name, r.max_attempts, r.policy
                FROM removed AS r
            )
            SELECT array_agg(r.msg_id), array_agg(r.batch_id) FILTER (WHERE r.batch_id IS NOT NULL)
            INTO settled_ids, batch_ids FROM removed AS r;
        END IF;
        IF batch_ids IS NOT NULL THEN
            PERFORM vtq._count_successes(batch_ids);
        END IF;
    END IF;

    -- 2. All other messages whose lease is held, with their effects on attempts, lanes and unique keys.
    IF cardinality(settled_ids) IS DISTINCT FROM cardinality(msg_ids) THEN
        -- A field of a record is passed to width_bucket as it is. An array variable would be copied for each row.
        IF cardinality(msg_ids) = 1 AND msg_ids[1] IS NOT NULL AND read_cts[1] IS NOT NULL THEN
            SELECT ARRAY[msg_ids[1]] AS msg_ids, ARRAY[read_cts[1]] AS read_cts INTO lease;
        ELSE
            SELECT array_agg(l.msg_id) AS msg_ids, array_agg(l.read_ct) AS read_cts INTO lease
            FROM (SELECT u.* FROM unnest(msg_ids, read_cts) AS u (msg_id, read_ct) WHERE u.msg_id IS NOT NULL ORDER BY 1, 2) AS l;
        END IF;
        IF setting.on_ack = 'delete' THEN
            WITH removed AS (
                DELETE FROM vtq."QUEUE" AS m
                WHERE vtq._is_among_leases(m, lease.msg_ids, lease.read_cts, reader)
                RETURNING m.msg_id, m.read_ct, m.vt <= called_at OR m.is_suspect AS is_late, vtq._removal_of(m) AS removal
            )
            SELECT array_agg(r.msg_id) AS msg_ids, array_agg(r.removal) FILTER (WHERE (r.removal).msg_id IS NOT NULL) AS removals,
                array_agg(r.msg_id) FILTER (WHERE r.is_late) AS late_ids, array_agg(r.read_ct) FILTER (WHERE r.is_late) AS late_read_cts
            INTO done
            FROM removed AS r;
        ELSE
            WITH removed AS (
                DELETE FROM vtq."QUEUE" AS m
                WHERE vtq._is_among_leases(m, lease.msg_ids, lease.read_cts, reader)
                RETURNING m.msg_id, m.read_ct, m.vt <= called_at OR m.is_suspect AS is_late, vtq._removal_of(m) AS removal,
                    m.enqueued_at, m.last_read_at, m.refunded_ct, m.priority, m.unique_key, m.group_key, m.headers, m.message,
                    m.unique_kind, m.exclusive_key, m.max_attempts, m.policy
            ),
            archived AS (
                INSERT INTO vtq."QUEUE_archive" (
                    msg_id, archived_at, enqueued_at, last_read_at, read_ct, refunded_ct, priority, unique_key, group_key,
                    headers, message, worker, unique_kind, exclusive_key, max_attempts, policy
                )
                SELECT r.msg_id, called_at, r.enqueued_at, r.last_read_at, r.read_ct, r.refunded_ct, r.priority, r.unique_key,
                    r.group_key, r.headers, coalesce(r.message, 'null'), worker_name, r.unique_kind, r.exclusive_key, r.max_attempts, r.policy
                FROM removed AS r
            )
            SELECT array_agg(r.msg_id) AS msg_ids, array_agg(r.removal) FILTER (WHERE (r.removal).msg_id IS NOT NULL) AS removals,
                array_agg(r.msg_id) FILTER (WHERE r.is_late) AS late_ids, array_agg(r.read_ct) FILTER (WHERE r.is_late) AS late_read_cts
            INTO done
            FROM removed AS r;
        END IF;
        IF done.late_ids IS NOT NULL THEN
            -- A sweep may have recorded the lease as expired. But no other reader got the message and the attempt
            -- succeeded, so correct the record. vtq._is_among_leases explains width_bucket.
            SELECT array_agg(l.msg_id) AS msg_ids, array_agg(l.read_ct) AS read_cts INTO late
            FROM (SELECT u.* FROM unnest(done.late_ids, done.late_read_cts) AS u (msg_id, read_ct) ORDER BY 1) AS l;
            UPDATE vtq."QUEUE_attempts" AS a
            SET outcome = 'late_success', ended_at = called_at
            WHERE a.msg_id = ANY (late.msg_ids) AND a.read_ct = late.read_cts[width_bucket(a.msg_id, late.msg_ids)];
        END IF;
        IF done.removals IS NOT NULL THEN
            PERFORM vtq."_QUEUE.after_removal"(done.removals, 'done');
        END IF;
        settled_ids := settled_ids || done.msg_ids;
    END IF;

    -- 3. Messages that a sweep has dead-lettered, or that were cancelled, while they were running.
    IF cardinality(settled_ids) IS DISTINCT FROM cardinality(msg_ids) THEN
        settled_ids := settled_ids || vtq._ack_dead_letter('QUEUE', msg_ids, read_cts);
        PERFORM vtq._free_slots('QUEUE', msg_ids, read_cts);
    END IF;

    IF setting.max_in_flight IS NOT NULL AND settled_ids IS NOT NULL THEN
        -- A slot is now free, and a sleeping worker may be waiting for it.
        PERFORM vtq._notify('QUEUE');
    END IF;
    RETURN QUERY SELECT i FROM unnest(settled_ids) AS i ORDER BY i;
END;
$body$;
