-- vtq."_QUEUE.fill": promotes waiting messages in lanes that have fewer heads than slots. It never waits.
--   lanes    each lane once. The caller holds their advisory locks, so no other session fills them concurrently
--   returns  how many messages became heads
--   writes   vtq."QUEUE"
--   index    _QUEUE_lanes
-- A head that ends meanwhile still promotes its own successor.
CREATE FUNCTION vtq."_QUEUE.fill"(lanes text[])
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
DECLARE
    after_places bigint[];
    after_ids bigint[];
    vacant record;
BEGIN
    IF vtq._may_have_floors(clock_timestamp()) THEN
        SELECT s.after_places, s.after_ids INTO after_places, after_ids FROM vtq."_QUEUE.lane_starts"(lanes) AS s;
    END IF;
    SELECT array_agg(l.lane) AS lanes, array_agg((slots.ct - heads.ct)::integer) AS slot_cts INTO vacant
    FROM unnest(lanes) WITH ORDINALITY AS l (lane, n)
    CROSS JOIN LATERAL (SELECT vtq._slot_ct(l.lane, (SELECT q.exclusive_limit FROM vtq._queue AS q WHERE q.queue = 'QUEUE'))) AS slots (ct)
    CROSS JOIN LATERAL (
        SELECT count(*) FROM (
            SELECT FROM (
                SELECT vtq._is_head(m) AS is_head FROM vtq."QUEUE" AS m
                WHERE m.lane = l.lane AND vtq._is_admitted_after(m, after_places[l.n], after_ids[l.n])
                ORDER BY vtq._lane_position(m), m.msg_id
                -- The heads are first. Only messages of an exclusive key that were locked at their turn can precede them.
                LIMIT slots.ct + 200
            ) AS f
            WHERE f.is_head
            LIMIT slots.ct
        ) AS h
    ) AS heads (ct)
    WHERE CASE
        WHEN heads.ct = slots.ct THEN false
        -- If the first message of a group is locked, no later one may take its turn.
        WHEN vtq._is_group(l.lane) THEN (
            SELECT vtq._is_waiting(m) FROM vtq."QUEUE" AS m
            WHERE m.msg_id = (
                SELECT f.msg_id FROM vtq."QUEUE" AS f WHERE f.lane = l.lane AND vtq._is_admitted_after(f, after_places[l.n], after_ids[l.n])
                ORDER BY vtq._lane_position(f), f.msg_id LIMIT 1
            )
            FOR UPDATE SKIP LOCKED
        )
        ELSE true
    END;
    IF vacant.lanes IS NULL THEN
        RETURN 0;
    END IF;
    RETURN vtq."_QUEUE.advance"(vacant.lanes, NULL, NULL, vacant.slot_cts);
END;
$body$;
