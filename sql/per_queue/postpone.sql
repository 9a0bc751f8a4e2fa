-- vtq."_QUEUE.postpone": the work of vtq._give_up_turn.
--   msg_ids  messages locked by the caller
--   writes   vtq."QUEUE"
CREATE FUNCTION vtq."_QUEUE.postpone"(msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
DECLARE
    at timestamptz := clock_timestamp();
    leaving record;
BEGIN
    SELECT array_agg(m.msg_id) AS ids, array_agg(vtq._removal_of(m)) AS removals,
        -- A head that waits for its retry is ahead of every floor.
        min(coalesce(m.arrives_at, CASE WHEN m.ready_at <= at THEN m.ready_at END)) AS first_at
    INTO leaving
    FROM vtq."QUEUE" AS m
    WHERE m.msg_id = ANY (msg_ids) AND CASE
        WHEN vtq._is_arriving(m) THEN true
        ELSE vtq._is_head(m) AND NOT vtq._is_group(m.lane) AND NOT vtq._is_leased(m)
    END;
    IF leaving.ids IS NOT NULL THEN
        UPDATE vtq."QUEUE" AS m
        SET (arrives_at, ready_at, vt, lane_place) = (coalesce(m.arrives_at, m.ready_at), 'infinity', 'infinity', NULL)
        WHERE m.msg_id = ANY (leaving.ids);
        IF leaving.first_at IS NOT NULL THEN
            PERFORM vtq._lower_arrival_floor('QUEUE', leaving.first_at);
        END IF;
        PERFORM vtq."_QUEUE.after_removal"(leaving.removals, 'postponed');
    END IF;
END;
$body$;
