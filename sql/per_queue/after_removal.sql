-- vtq."_QUEUE.after_removal": the work of vtq._after_removal, for messages with keys, members of batches and awaited messages.
--   removed, reason   as in vtq._after_removal
--   writes   vtq._taken, vtq._batch_count, vtq."QUEUE"; wakes sleeping workers if a lane continues
--   index    _QUEUE_freed, _QUEUE_held, _QUEUE_dlq_copies, _taken_pk
CREATE FUNCTION vtq."_QUEUE.after_removal"(removed vtq._removal[], reason text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
DECLARE
    r vtq._removal;
    has_unique_keys boolean := false;
    has_unique_for boolean := false;
    has_free_keys boolean := false;
    is_success boolean;
    is_recorded boolean;
    following_ids bigint[];
    may_miss_copy boolean;
    freed_size bigint;
    final vtq._removal[];
    head_lanes text[];
    head_positions bigint[];
    head_ids bigint[];
    -- Lanes that may have been waiting for a removed arrival or dead letter.
    blocked_lanes text[];
    awaited_ids bigint[];
    tracked_ids bigint[];
    batch_ids bigint[];
    changed_ct bigint := 0;
BEGIN
    FOREACH r IN ARRAY removed LOOP
        IF r.unique_key IS NOT NULL THEN
            has_unique_keys := true;
            has_unique_for := has_unique_for OR r.unique_for IS NOT NULL;
            has_free_keys := has_free_keys OR r.is_key_free;
        END IF;
        IF r.batch_id IS NOT NULL THEN
            batch_ids := batch_ids || r.batch_id;
        END IF;
        IF vtq._wants_result(r.is_awaited) THEN
            awaited_ids := awaited_ids || r.msg_id;
        ELSIF vtq._is_tracked_run(r.is_awaited) THEN
            tracked_ids := tracked_ids || r.msg_id;
        END IF;
        IF r.stage = 'head' THEN
            head_lanes := head_lanes || r.lane;
            head_positions := head_positions || r.lane_place;
            head_ids := head_ids || r.msg_id;
        ELSIF r.stage IS NOT NULL THEN
            blocked_lanes := blocked_lanes || r.lane;
        END IF;
    END LOOP;

    -- 1. Record the messages whose key stays reserved, or that permanently supersede an older copy. An older copy is either
    -- queued or saved for undo. It can change from one to the other, so one statement looks for both.
    -- A role whose privileges were granted by hand may lack those on vtq._taken, which only unique_for requires.
    IF has_unique_keys THEN
        is_success := reason IN ('done', 'moved') AND (has_unique_for OR has_table_privilege('vtq._taken'::regclass, 'SELECT'));
        is_recorded := is_success;
        -- A REPEATABLE READ transaction does not see an older copy that was sent after it began, so it assumes that there is one.
        may_miss_copy := is_recorded AND current_setting('transaction_isolation') <> 'read committed' AND NOT vtq._sees_all()
            AND has_table_privilege('vtq._taken'::regclass, 'INSERT') AND has_table_privilege('vtq._taken'::regclass, 'UPDATE');
    END IF;
    IF is_recorded AND NOT has_unique_for AND NOT may_miss_copy THEN
        -- Most queues have no such copy of any key. A large index may be full of dead rows, and is not scanned.
        freed_size := pg_relation_size(to_regclass('vtq."_QUEUE_freed"'), 'main');
        IF NOT vtq._may_have_former_holders(pg_relation_size('vtq._taken', 'main'), freed_size) THEN
            is_recorded := false;
        ELSIF (freed_size > vtq._small_key_index_size()) IS NOT TRUE THEN
            is_recorded := EXISTS (
                SELECT FROM vtq."QUEUE" AS m WHERE m.is_key_free UNION ALL SELECT FROM vtq._taken AS t WHERE t.queue = 'QUEUE'
            );
        END IF;
    END IF;
    IF is_recorded THEN
        final := ARRAY(
            SELECT n FROM unnest(removed) AS n
            WHERE n.unique_key IS NOT NULL AND (
                may_miss_copy
                OR reason = 'done' AND n.unique_for IS NOT NULL
                OR (SELECT true FROM vtq."QUEUE" AS m WHERE m.unique_key = n.unique_key AND m.is_key_free AND m.msg_id < n.msg_id LIMIT 1)
                OR (
                    SELECT true FROM vtq._taken AS t
                    WHERE t.queue = 'QUEUE' AND t.unique_key = n.unique_key AND t.msg_id < n.msg_id AND t.saved_until IS NOT NULL
                    LIMIT 1
                )
            )
        );
    END IF;
    -- A bulk retry skips the older dead letters. They are checked last, because a queued copy may just have become one.
    -- An index that has only its first page has never had an entry.
    IF is_success AND pg_relation_size(to_regclass('vtq."_QUEUE_dlq_copies"'), 'main') > current_setting('block_size')::bigint THEN
        IF has_table_privilege(to_regclass('vtq."QUEUE_dlq"'), 'SELECT') AND has_table_privilege('vtq._taken'::regclass, 'INSERT') THEN
            final := ARRAY(
                SELECT f FROM unnest(final) AS f
                UNION
                SELECT n FROM unnest(removed) AS n
                WHERE EXISTS (
                    SELECT FROM vtq."QUEUE_dlq" AS d WHERE d.unique_key = n.unique_key AND d.unique_until <> 'done' AND d.msg_id < n.msg_id
                    OFFSET 0
                )
            );
        END IF;
    END IF;
    IF final <> '{}' THEN
        INSERT INTO vtq._taken AS t (queue, unique_key, unique_kind, msg_id, until)
        SELECT 'QUEUE', n.unique_key, n.unique_kind, n.msg_id, clock_timestamp() + CASE reason WHEN 'done' THEN coalesce(n.unique_for, '0') ELSE '0' END
        FROM unnest(final) AS n
        ON CONFLICT ON CONSTRAINT _taken_pk DO UPDATE SET until = excluded.until, is_final = true;
        -- A REPEATABLE READ transaction may not see this record. Rewriting the older copies makes it fail with 40001 instead
        -- of delivering one. A copy that is in flight is left alone, so that its handler can still record an outcome.
        UPDATE vtq."QUEUE" AS m SET vt = m.vt
        WHERE m.msg_id = ANY (ARRAY(
            SELECT older.msg_id
            FROM unnest(final) AS n
            CROSS JOIN LATERAL (
                SELECT o.msg_id FROM vtq."QUEUE" AS o
                WHERE o.unique_key = n.unique_key AND o.is_key_free AND o.msg_id < n.msg_id AND NOT vtq._is_in_flight(o, clock_timestamp())
                FOR UPDATE SKIP LOCKED
            ) AS older
        ));
    END IF;

    -- 2. Let the replacements and the lanes continue.
    IF has_free_keys AND reason <> 'postponed' THEN
        SELECT array_agg(f.msg_id) INTO following_ids
        FROM unnest(removed) AS n
        CROSS JOIN LATERAL (
            SELECT m.msg_id FROM vtq."QUEUE" AS m WHERE m.unique_key = n.unique_key AND vtq._holds_key(m) AND vtq._follows_copy(m) OFFSET 0
        ) AS f
        WHERE n.is_key_free;
        IF following_ids IS NOT NULL THEN
            PERFORM vtq._let_follow('QUEUE', following_ids);
        END IF;
    END IF;
    IF head_lanes IS NOT NULL THEN
        changed_ct := vtq."_QUEUE.advance"(head_lanes, head_positions, head_ids, NULL);
    END IF;
    IF blocked_lanes IS NOT NULL THEN
        changed_ct := changed_ct + vtq._restart_lanes('QUEUE', blocked_lanes);
    END IF;

    -- 3. Count the members that have succeeded, or no longer can.
    IF batch_ids IS NOT NULL THEN
        IF reason = 'done' THEN
            PERFORM vtq._count_successes(batch_ids);
        ELSIF reason IN ('cancelled', 'purged', 'superseded') THEN
            PERFORM vtq._count_dropped('QUEUE', batch_ids, 1);
        END IF;
    END IF;
    -- A call of vtq._may_have_batch_waits would cost four times as much.
    IF has_unique_keys AND reason = 'done' AND pg_relation_size('vtq._batch_wait', 'main') > 0 THEN
        PERFORM vtq._end_batch_waits('QUEUE', ARRAY(SELECT n.msg_id FROM unnest(removed) AS n WHERE n.unique_key IS NOT NULL));
    END IF;

    -- 4. Record how the awaited messages and the scheduled runs have ended.
    IF awaited_ids IS NOT NULL THEN
        PERFORM vtq._end_results('QUEUE', awaited_ids, reason);
    END IF;
    IF tracked_ids IS NOT NULL THEN
        PERFORM vtq._end_tracked_runs('QUEUE', tracked_ids, reason);
    END IF;

    IF changed_ct > 0 THEN
        PERFORM vtq._notify('QUEUE');
    END IF;
END;
$body$;
