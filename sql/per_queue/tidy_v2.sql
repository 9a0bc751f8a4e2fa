-- vtq."_QUEUE.tidy_v2": after a read from the start of the queue, sweeps it, restarts stalled lanes or finishes batches.
--   priorities, max_attempts   the queue's options
--   after_ready_at, after_msg_id, at   where and when the read began
--   has_mark             whether it began at a low-water mark
--   leased_ct, is_full   how many messages it has leased, and whether it wanted no more
--   skips_suspects       whether it has passed over suspects
--   returns  whether the read should continue, because a restarted lane has messages for it
--   writes   as vtq.sweep
--   index    _QUEUE_line
CREATE FUNCTION vtq."_QUEUE.tidy_v2"(
    priorities smallint[], max_attempts integer, after_ready_at timestamptz[], after_msg_id bigint[], at timestamptz,
    has_mark boolean, leased_ct integer, is_full boolean, skips_suspects boolean
)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
#variable_conflict use_variable
BEGIN
    -- Reads skip exhausted, expired and superseded messages, so these collect at the front of the queue.
    IF NOT has_mark AND NOT EXISTS (
        SELECT FROM vtq."QUEUE" AS m WHERE m.priority = ANY (priorities) AND m.ready_at <= at AND m.vt <= at
    ) THEN
        -- Nothing is due. Most polls end here, and need not prepare the longer statement.
        NULL;
    ELSIF EXISTS (
        SELECT FROM unnest(priorities) WITH ORDINALITY AS l (priority, n)
        CROSS JOIN LATERAL (
            SELECT m.lane, vtq._is_deliverable(m, 'QUEUE', max_attempts, at) AS is_ready
            FROM vtq."QUEUE" AS m
            WHERE vtq._is_next_in_line(m, l.priority, at, after_ready_at[l.n], after_msg_id[l.n], at)
            ORDER BY m.ready_at, m.msg_id
            -- Such a read may have left a backlog.
            LIMIT CASE WHEN is_full OR skips_suspects THEN 100 END
        ) AS f
        -- After a full read, only those that block a lane count.
        WHERE NOT f.is_ready AND (f.lane IS NOT NULL OR NOT is_full)
    ) THEN
        PERFORM vtq.sweep('QUEUE', 100);
        RETURN false;
    END IF;
    IF pg_relation_size(to_regclass('vtq."_QUEUE_lanes"'), 'main') IS DISTINCT FROM vtq._empty_index_size() THEN
        IF (CASE WHEN has_mark THEN vtq._free_sparingly('QUEUE', 100) ELSE vtq."_QUEUE.free"(100) END) > 0 AND NOT is_full THEN
            RETURN true;
        END IF;
    END IF;
    -- The last member of a batch may have been acknowledged by a reader that does not call the finisher.
    -- The size shows without a query that a database has never had a batch.
    IF (leased_ct = 0 OR is_full OR random() < 0.05) AND pg_relation_size(to_regclass('vtq._batch_count'), 'main') > 0 THEN
        PERFORM vtq._sweep_batches('QUEUE');
    END IF;
    RETURN false;
END;
$body$;
