-- vtq."_QUEUE.claim_quickly": the quick claim, a cheaper read for workers, which continues from their read positions.
--   arguments, returns   as in claim.sql, but the messages of a priority are returned in any order
-- The quick claim leases only messages that were never delivered, and only if no pause, limit or admission applies.
-- Otherwise it calls the read, which has the rules and raises the errors. It is cheaper in three ways:
-- * Its statements are short. The server prepares their expressions again for each call.
-- * It skips the messages that other workers were given: see vtq._create_front. A read position without a msg_id opts out.
-- * It first picks rows without locking them, because row locks are a thirteenth of a message's WAL. An advisory lock
--   allows only one worker at a time to do that. If another session locks a row between the check and the update, the
--   update waits. So the lock_timeout is short, and the caller falls back to the read when it expires.
-- Messages may lie before a read position, so a worker also reads from further back: crates/vtq/src/worker/fetch/position.rs.
CREATE FUNCTION vtq."_QUEUE.claim_quickly"(
    visibility_timeout interval, qty integer, after_ready_at timestamptz[], after_msg_id bigint[], holder integer,
    free_slots integer, near_qty integer, max_unstarted integer, skipped_isolations text[], has_extra_processes boolean
)
RETURNS TABLE (
    msg_id bigint, read_ct integer, attempt integer, ready_at timestamptz, enqueued_at timestamptz, last_read_at timestamptz,
    vt timestamptz, headers jsonb, message jsonb, priority smallint, timeout interval, is_suspect boolean, has_lane boolean,
    max_attempts integer, ends_claim boolean
)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
SET lock_timeout = '50ms'
AS $body$
#variable_conflict use_column
DECLARE
    started timestamptz := clock_timestamp();
    reader integer := holder;
    wanted integer := qty;
    setting record;
    duration interval;
    -- False if the read has to do all or part of the work.
    is_plain boolean;
    -- An index into the queue's priorities.
    i integer := 1;
    is_locking boolean;
    mark record;
    picked record;
    got integer;
    -- Takes the result of setval: unlike PERFORM, an assignment needs no query plan.
    ignored bigint;
BEGIN
    SELECT q.visibility_timeout, q.max_attempts::integer AS max_attempts, q.timeout, q.priorities, q.aging,
        (q.paused_until > started) IS NOT TRUE AND num_nonnulls(q.max_in_flight, q.rate_limit) = 0 AS is_open,
        -- Null: the search has to begin at a floor.
        CASE
            WHEN vtq._may_have_floors(started) THEN NULL
            ELSE EXISTS (SELECT FROM vtq."QUEUE" AS m WHERE vtq._is_arriving(m) AND m.arrives_at <= started)
        END AS has_arrivals,
        -- A queue has one front, so only a queue with one priority uses it. Null: it is not used.
        CASE
            WHEN cardinality(q.priorities) = 1 AND has_sequence_privilege('vtq."_QUEUE_front"'::regclass, 'USAGE')
                AND has_sequence_privilege('vtq."_QUEUE_front"'::regclass, 'UPDATE')
            THEN 'epoch'::timestamptz + coalesce(pg_sequence_last_value('vtq."_QUEUE_front"'), 0) * interval '1 microsecond'
        END AS front,
        pg_try_advisory_xact_lock(hashtextextended('vtq.read.QUEUE', 0)) AS is_alone
    INTO setting
    FROM vtq._queue AS q
    WHERE q.queue = 'QUEUE';
    is_plain := FOUND AND setting.is_open AND (qty BETWEEN 1 AND 10000) IS TRUE AND reader IS NOT NULL
        AND NOT coalesce(setting.has_arrivals, (vtq."_QUEUE.find_arrivals"(started)).has_arrivals);
    duration := vtq._lease_duration(visibility_timeout, setting.visibility_timeout);

    IF setting.front > started THEN
        -- The clock was set back.
        setting.front := 'epoch';
    ELSIF after_msg_id[1] IS NOT NULL AND setting.front > coalesce(after_ready_at[1], 'epoch') THEN
        -- Other workers are further ahead. Start at the front, not after it: more messages may have that ready_at.
        after_ready_at := ARRAY[setting.front];
        after_msg_id := '{0}';
    END IF;
    IF is_plain AND NOT vtq._are_recent_positions(after_ready_at, setting.priorities, started) THEN
        IF vtq._may_have_mark('QUEUE') THEN
            mark := vtq._raise_positions('QUEUE', setting.priorities, after_ready_at, after_msg_id);
            after_ready_at := mark.after_ready_at;
            after_msg_id := mark.after_msg_id;
            -- A new mark may be later than the start of this call, and a read position in the future is ignored.
            started := clock_timestamp();
        END IF;
    END IF;
    IF is_plain AND cardinality(setting.priorities) > 1 THEN
        -- Only the read skips the unused levels of a range. Aged messages change the order of the priorities.
        is_plain := cardinality(setting.priorities) <= vtq._max_listed_priorities()
            AND (setting.aging IS NULL OR vtq."_QUEUE.aged"(setting.priorities, setting.aging, after_ready_at, after_msg_id, started) = '{}');
    END IF;

    is_locking := NOT setting.is_alone;
    WHILE is_plain AND wanted > 0 AND i <= cardinality(setting.priorities) LOOP
        IF is_locking THEN
            SELECT array_agg(p.ctid) AS tids, max(p.ready_at) AS last_at, array_agg(p.attempts_left) AS attempts_left, sum(p.bytes) AS bytes
            INTO picked
            FROM (
                SELECT m.ctid, m.ready_at, vtq._attempts_left(m, setting.max_attempts, max_unstarted) AS attempts_left,
                    CASE WHEN free_slots IS NOT NULL THEN vtq._payload_bytes(m.message) END AS bytes
                FROM vtq."QUEUE" AS m
                WHERE vtq._is_next_in_line(m, setting.priorities[i], started, after_ready_at[i], after_msg_id[i], started)
                    AND vtq._is_deliverable(m, 'QUEUE', setting.max_attempts, started)
                ORDER BY m.ready_at, m.msg_id
                LIMIT wanted
                FOR UPDATE SKIP LOCKED
            ) AS p;
        ELSE
            SELECT array_agg(p.ctid) AS tids, max(p.ready_at) AS last_at, array_agg(p.attempts_left) AS attempts_left, sum(p.bytes) AS bytes
            INTO picked
            FROM (
                SELECT m.ctid, m.ready_at, vtq._attempts_left(m, setting.max_attempts, max_unstarted) AS attempts_left,
                    CASE WHEN free_slots IS NOT NULL THEN vtq._payload_bytes(m.message) END AS bytes
                FROM vtq."QUEUE" AS m
                WHERE vtq._is_next_in_line(m, setting.priorities[i], started, after_ready_at[i], after_msg_id[i], started)
                    AND vtq._is_deliverable(m, 'QUEUE', setting.max_attempts, started)
                ORDER BY m.ready_at, m.msg_id
                LIMIT wanted
            ) AS p;
        END IF;
        IF picked.tids IS NULL THEN
            i := i + 1;
            CONTINUE;
        END IF;
        -- The update below may skip messages and lease them later, so any of them could get the last place. If one could end
        -- the prefetch from there, the read takes over. Otherwise the skipped ones would stay behind the read position.
        is_plain := vtq._end_of_prefetch(picked.attempts_left, qty, free_slots, near_qty) IS NULL
            AND (picked.bytes > vtq._max_prefetch_bytes()) IS NOT TRUE;
        EXIT WHEN NOT is_plain;
        -- The front moves in steps, so that a small read need not write it. Two workers may move it back a little, which
        -- does no harm.
        IF picked.last_at >= setting.front + interval '10 ms' THEN
            ignored := setval('vtq."_QUEUE_front"', (extract(epoch FROM picked.last_at) * 1000000)::bigint);
        END IF;

        RETURN QUERY
        UPDATE vtq."QUEUE" AS m
        SET vt = started + duration, last_read_at = started, read_ct = 1, holder = reader
        WHERE m.ctid = ANY (picked.tids)
            -- It was never delivered, and holds no key that its start would free.
            AND m.read_ct = 0 AND m.unique_until IS DISTINCT FROM 'started'
            -- Without a row lock, only a row that no other session has touched can be leased.
            AND (is_locking OR m.xmax = 0 AND m.vt <= started)
        RETURNING m.msg_id, m.read_ct, vtq._attempt(m), m.ready_at, m.enqueued_at, m.last_read_at, m.vt, m.headers,
            coalesce(m.message, 'null'), m.priority,
            CASE WHEN m.policy IS NULL THEN setting.timeout ELSE vtq._effective_timeout(m.policy, setting.timeout) END,
            m.is_suspect, m.lane IS NOT NULL OR vtq._holds_key(m),
            coalesce(m.max_attempts, setting.max_attempts)::integer, false;
        GET DIAGNOSTICS got = ROW_COUNT;
        wanted := wanted - got;

        -- A picked message that was not leased needs a row lock, or else the full read. No lower priority may overtake it.
        IF got = cardinality(picked.tids) THEN
            i := i + 1;
        ELSIF NOT is_locking THEN
            is_locking := true;
        ELSE
            is_plain := false;
        END IF;
    END LOOP;

    IF NOT is_plain THEN
        RETURN QUERY SELECT * FROM vtq."_QUEUE.claim"(
            visibility_timeout, wanted, after_ready_at, after_msg_id, reader,
            free_slots - (qty - wanted), near_qty - (qty - wanted), max_unstarted, skipped_isolations, has_extra_processes
        );
    END IF;
END;
$body$;
