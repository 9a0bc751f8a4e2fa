-- pgmq."QUEUE.hide": changes when messages become visible.
-- A leased message keeps its ready_at, and so its position in the queue. Any other message is due at the new time. One that
-- is not yet admitted to its lane arrives there at the new time. For a cancelled message, see pgmq._hide.
CREATE FUNCTION pgmq."QUEUE.hide"(msg_ids bigint[], until timestamptz)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
DECLARE
    changed record;
BEGIN
    WITH updated AS (
        UPDATE vtq."QUEUE" AS m
        SET ready_at = CASE WHEN vtq._awaits_turn(m) OR vtq._is_leased(m) THEN m.ready_at ELSE until END,
            vt = CASE WHEN vtq._awaits_turn(m) THEN m.vt ELSE until END,
            arrives_at = CASE WHEN vtq._is_arriving(m) THEN until END,
            -- The new time replaces the time that vtq._hold_back has set.
            started_read_ct = greatest(m.started_read_ct, -1)
        WHERE m.msg_id = ANY (msg_ids) AND (NOT vtq._is_cancelled(m) OR until < m.vt)
        -- A message that waits in a lane has a vt of infinity, which many clients cannot read.
        RETURNING m.msg_id, m.lane, m.ready_at = until AS has_moved, vtq._is_cancelled(m) AS is_cancelled,
            (m.msg_id, m.read_ct, m.enqueued_at, m.last_read_at, least(m.vt, until), m.message, m.headers)::pgmq.message_record AS message
    )
    SELECT array_agg(u.message ORDER BY u.msg_id) FILTER (WHERE NOT u.is_cancelled) AS messages,
        array_agg(u.msg_id) FILTER (WHERE u.lane IS NOT NULL) AS in_lanes,
        bool_or(u.has_moved) AS has_moved
    INTO changed
    FROM updated AS u;
    IF changed.in_lanes IS NOT NULL THEN
        PERFORM vtq._give_up_turn('QUEUE', changed.in_lanes);
    END IF;
    IF changed.has_moved THEN
        PERFORM vtq._lower_low_water('QUEUE', until);
    END IF;
    -- A sleeping worker computed its wake-up time from the old values, and must recompute it.
    PERFORM vtq._notify('QUEUE');
    RETURN QUERY SELECT * FROM unnest(changed.messages);
END;
$body$;
