-- vtq."_QUEUE.read": the work of vtq.read.
--   arguments   as in vtq.read
--   returns  the columns of vtq.read · has_lane: the message has a lane or holds a unique key · max_attempts
-- Workers do most of their reads through quick_claim.sql. Any new rule that delays messages must also make the quick claim
-- fall back to this read.
-- The lease is written into each row. One record for the whole batch would be less work, but every other function would
-- have to check that record too, and the table would show running messages as ready.
CREATE FUNCTION vtq."_QUEUE.read"(
    visibility_timeout interval, qty integer, after_ready_at timestamptz[], after_msg_id bigint[], holder integer
)
RETURNS TABLE (
    msg_id bigint, read_ct integer, attempt integer, ready_at timestamptz, enqueued_at timestamptz, last_read_at timestamptz,
    vt timestamptz, headers jsonb, message jsonb, priority smallint, timeout interval, is_suspect boolean, has_lane boolean,
    max_attempts integer
)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
#variable_conflict use_column
DECLARE
    -- The clock is read once: clock_timestamp() in a condition is volatile and cannot use an index.
    started timestamptz := clock_timestamp();
    reader integer := holder;
    setting record;
    duration interval;
    allowed integer := qty;
    wanted integer;
    quota record;
    leased_ids bigint[];
    is_from_start boolean := after_ready_at IS NULL;
    mark record;
    line regclass;
    -- How many dead rows this session had scanned in that index before this read.
    dead_ct bigint;
    -- The priorities that aging moves to the front, as indexes into the queue's priorities.
    aged integer[] := '{}';
    i integer;
    due_by timestamptz;
    tids tid[];
    picked_ids bigint[];
    has_lapsed boolean;
    -- Null for a reader that takes any number of suspects: see sql/core/recovery.sql.
    skips_suspects boolean := vtq._skipped_isolations() <> '{}';
    has_suspects boolean;
    is_last boolean;
BEGIN
    -- 1. Check the arguments, the pause and the limits of the queue.
    SELECT q.visibility_timeout, q.max_attempts::integer AS max_attempts, q.timeout, q.priorities, q.aging, q.paused_until,
        num_nonnulls(q.max_in_flight, q.rate_limit) > 0 AS is_limited,
        NOT vtq._are_recent_positions(after_ready_at, q.priorities, started)
            AND pg_relation_size(to_regclass('vtq."_QUEUE_line"'), 'main') > vtq._small_index_size() AS is_large,
        EXISTS (SELECT FROM vtq."QUEUE" AS m WHERE vtq._is_arriving(m) AND m.arrives_at <= started) AS has_arrivals
    INTO setting
    FROM vtq._queue AS q
    WHERE q.queue = 'QUEUE';
    IF NOT FOUND THEN
        PERFORM vtq._no_queue('QUEUE');
    END IF;
    IF qty IS NULL OR qty NOT BETWEEN 1 AND 10000 THEN
        PERFORM vtq._check_qty(qty);
    END IF;
    duration := vtq._lease_duration(visibility_timeout, setting.visibility_timeout);
    IF setting.paused_until > started THEN
        -- A pause or a limit does not hold back the follow-ups of batches. See step 3.
        PERFORM vtq._sweep_batches('QUEUE') WHERE is_from_start AND pg_relation_size(to_regclass('vtq._batch_count'), 'main') > 0;
        RETURN;
    END IF;
    IF setting.has_arrivals THEN
        PERFORM vtq."_QUEUE.admit"();
        -- Take the time again: the admitted messages became due after this call began.
        started := clock_timestamp();
    END IF;
    IF setting.is_large THEN
        line := to_regclass('vtq."_QUEUE_line"');
        IF vtq._may_have_mark('QUEUE') THEN
            mark := vtq._raise_positions('QUEUE', setting.priorities, after_ready_at, after_msg_id);
            after_ready_at := mark.after_ready_at;
            after_msg_id := mark.after_msg_id;
            -- A new mark may be later than the start of this call, and a read position in the future is ignored.
            started := clock_timestamp();
        END IF;
        dead_ct := pg_stat_get_xact_tuples_returned(line) - pg_stat_get_xact_tuples_fetched(line);
    END IF;
    IF setting.is_limited THEN
        quota := vtq._take_quota('QUEUE', qty, started);
        allowed := quota.allowed;
        IF allowed = 0 THEN
            PERFORM vtq._sweep_batches('QUEUE') WHERE is_from_start AND pg_relation_size(to_regclass('vtq._batch_count'), 'main') > 0;
            RETURN;
        END IF;
    END IF;
    -- A priority whose first message has been ready longer than the queue's aging is read before the others; of several, the
    -- one with the oldest first message. The order within a priority stays the same, so one read position for each is enough.
    IF cardinality(setting.priorities) > 1 AND setting.aging IS NOT NULL THEN
        aged := ARRAY(
            SELECT l.n::integer
            FROM unnest(setting.priorities) WITH ORDINALITY AS l (priority, n)
            CROSS JOIN LATERAL (
                SELECT m.ready_at FROM vtq."QUEUE" AS m
                WHERE vtq._is_next_in_line(m, l.priority, started - setting.aging, after_ready_at[l.n], after_msg_id[l.n], started)
                ORDER BY m.ready_at, m.msg_id
                LIMIT 1
            ) AS first
            ORDER BY first.ready_at, l.n
        );
    END IF;

    -- 2. Lock and lease the next messages: first the aged messages of each priority, then all priorities in order.
    wanted := allowed;
    FOR pass IN 1..cardinality(aged) + cardinality(setting.priorities) LOOP
        i := coalesce(aged[pass], pass - cardinality(aged));
        due_by := CASE WHEN aged[pass] IS NULL THEN started ELSE started - setting.aging END;
        IF skips_suspects IS NOT TRUE THEN
            SELECT array_agg(p.ctid), array_agg(p.msg_id), bool_or(p.has_lapsed), bool_or(p.is_suspect)
            INTO tids, picked_ids, has_lapsed, has_suspects
            FROM (
                SELECT m.ctid, m.msg_id, vtq._is_leased(m) AS has_lapsed, m.is_suspect
                FROM vtq."QUEUE" AS m
                WHERE vtq._is_next_in_line(m, setting.priorities[i], due_by, after_ready_at[i], after_msg_id[i], started)
                    AND vtq._is_deliverable(m, 'QUEUE', setting.max_attempts, started)
                ORDER BY m.ready_at, m.msg_id
                LIMIT wanted
                FOR UPDATE SKIP LOCKED
            ) AS p;
        END IF;
        -- This is a separate statement, so that ordinary reads need not prepare its expressions.
        IF skips_suspects OR skips_suspects IS NOT NULL AND (has_lapsed OR has_suspects) AND wanted > 1 THEN
            SELECT p.* INTO tids, picked_ids, has_lapsed, is_last
            FROM vtq._pick_among_suspects(
                'QUEUE', setting.priorities[i], due_by, after_ready_at[i], after_msg_id[i], started, setting.max_attempts, wanted
            ) AS p;
        END IF;
        CONTINUE WHEN tids IS NULL;

        IF has_lapsed THEN
            -- These leases expired without an outcome: the worker crashed or stalled.
            PERFORM vtq._record_lapses('QUEUE', array_agg(m.msg_id), array_agg(started))
            FROM vtq."QUEUE" AS m
            WHERE m.ctid = ANY (tids) AND vtq._is_leased(m);
        END IF;

        RETURN QUERY
        WITH leased AS (
            -- sql/pgmq/per_queue/lease.sql writes the same columns.
            UPDATE vtq."QUEUE" AS m
            SET vt = started + duration,
                read_ct = m.read_ct + 1,
                last_read_at = started,
                holder = reader,
                -- A worker reports the start of the attempt later. For any other reader, the read counts as the start.
                started_read_ct = CASE WHEN reader IS NULL THEN m.read_ct + 1 ELSE m.started_read_ct END,
                -- A lease that expired before its handler started is not an attempt, and is counted in unstarted_ct.
                refunded_ct = m.refunded_ct + vtq._is_unstarted(m)::integer,
                unstarted_ct = m.unstarted_ct + vtq._is_unstarted(m)::integer,
                is_suspect = m.is_suspect OR vtq._may_have_crashed_worker(m),
                -- If this changes nothing, the update touches no index (HOT).
                is_key_free = m.is_key_free OR m.unique_until IS NOT DISTINCT FROM 'started'
            WHERE m.ctid = ANY (tids)
            RETURNING m.msg_id, m.read_ct, vtq._attempt(m), m.ready_at, m.enqueued_at, m.last_read_at, m.vt, m.headers,
                coalesce(m.message, 'null'), m.priority,
                CASE WHEN m.policy IS NULL THEN setting.timeout ELSE vtq._effective_timeout(m.policy, setting.timeout) END,
                m.is_suspect, m.lane IS NOT NULL OR vtq._holds_key(m),
                coalesce(m.max_attempts, setting.max_attempts)::integer
        )
        SELECT l.* FROM leased AS l ORDER BY l.ready_at, l.msg_id;
        IF setting.is_limited THEN
            leased_ids := leased_ids || picked_ids;
        END IF;
        wanted := CASE WHEN is_last THEN 0 ELSE wanted - cardinality(tids) END;
        EXIT WHEN wanted = 0;
    END LOOP;
    IF setting.is_limited THEN
        PERFORM vtq._use_quota('QUEUE', leased_ids, quota.leased_ids, quota.searched_at, quota.options_version, started);
    END IF;
    IF setting.is_large AND is_from_start THEN
        IF pg_stat_get_xact_tuples_returned(line) - pg_stat_get_xact_tuples_fetched(line) - dead_ct > vtq._tolerated_dead_rows() THEN
            PERFORM vtq._create_low_water('QUEUE', setting.priorities);
        END IF;
    END IF;

    -- 3. Without workers, nothing else would sweep or check for stalled lanes. So a read from the start of the queue does that
    -- if it found fewer messages than requested. So does one full read in twenty, unless the reader is a worker.
    IF NOT (is_from_start AND (wanted > 0 OR reader IS NULL AND random() < 0.05)) THEN
        RETURN;
    ELSIF EXISTS (
        -- Reads skip exhausted, expired and superseded messages, so these collect at the front of the queue. After a full
        -- read, only those that block a lane count.
        SELECT FROM unnest(setting.priorities) WITH ORDINALITY AS l (priority, n)
        CROSS JOIN LATERAL (
            SELECT m.lane, vtq._is_deliverable(m, 'QUEUE', setting.max_attempts, started) AS is_ready
            FROM vtq."QUEUE" AS m
            WHERE vtq._is_next_in_line(m, l.priority, started, after_ready_at[l.n], after_msg_id[l.n], started)
            ORDER BY m.ready_at, m.msg_id
            LIMIT CASE WHEN wanted = 0 OR skips_suspects THEN 100 END
        ) AS f
        WHERE (wanted > 0 OR f.lane IS NOT NULL) AND NOT f.is_ready
    ) THEN
        PERFORM vtq.sweep('QUEUE', 100);
    ELSIF vtq."_QUEUE.free"(100) > 0 AND wanted > 0 THEN
        -- A stalled lane was restarted: read its messages now. The read positions, even empty ones, keep this second read from
        -- looking for more stalled lanes, because each restarted lane stays locked until the commit.
        RETURN QUERY SELECT * FROM vtq."_QUEUE.read"(visibility_timeout, wanted, coalesce(after_ready_at, '{}'), after_msg_id, reader);
    ELSIF (wanted = allowed OR wanted = 0 OR random() < 0.05) AND pg_relation_size(to_regclass('vtq._batch_count'), 'main') > 0 THEN
        -- The last member of a batch may have been acknowledged by a reader that does not call the finisher.
        -- The size shows without a query that a database has never had a batch.
        PERFORM vtq._sweep_batches('QUEUE');
    END IF;
END;
$body$;
