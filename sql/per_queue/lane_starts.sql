-- vtq."_QUEUE.lane_starts": where the searches of lanes begin while the queue has floors: see sql/core/floors.sql.
--   returns  series: the mark's floor_series; null if the queue has no floors · after_places, after_ids: for each lane, the
--            position just before its first admitted message, or its end; null if they are not known
--   writes   vtq._lane_floor, for lanes that have many dead rows after their floor
--   index    _QUEUE_lanes
-- It has the planner settings of its callers.
CREATE FUNCTION vtq."_QUEUE.lane_starts"(lanes text[], OUT series uuid, OUT after_places bigint[], OUT after_ids bigint[])
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $body$
DECLARE
    mark vtq._low_water;
    by_lane regclass;
    each_lane text;
    floor vtq._lane_floor;
    first record;
    entry_ct bigint;
    is_locked boolean;
    -- Each lock is held until the commit. A REPEATABLE READ transaction may not see the latest floor.
    lock_ct integer;
BEGIN
    IF NOT vtq._has_mark('QUEUE') THEN
        RETURN;
    END IF;
    mark := vtq._low_water_mark('QUEUE');
    series := CASE WHEN mark.settled_at > '-infinity' THEN mark.floor_series END;
    IF series IS NULL OR NOT vtq._may_move_lane_floors() THEN
        RETURN;
    END IF;
    by_lane := to_regclass('vtq."_QUEUE_lanes"');
    lock_ct := CASE WHEN current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN 0 ELSE 40 END;
    FOREACH each_lane IN ARRAY lanes LOOP
        is_locked := false;
        -- The search is repeated under the lane's lock before the floor moves.
        LOOP
            floor := vtq._lane_floor_of('QUEUE', series, each_lane);
            entry_ct := vtq._entries_read(by_lane);
            SELECT vtq._lane_position(m) AS lane_place, m.msg_id INTO first FROM vtq."QUEUE" AS m
            WHERE m.lane = each_lane AND vtq._is_admitted_after(m, floor.after_place, floor.after_id)
            ORDER BY vtq._lane_position(m), m.msg_id LIMIT 1;
            EXIT WHEN is_locked OR lock_ct = 0 OR vtq._entries_read(by_lane) - entry_ct <= vtq._tolerated_dead_rows() / 100;
            is_locked := pg_try_advisory_xact_lock(hashtextextended('vtq.lane.QUEUE.' || each_lane, 0));
            EXIT WHEN NOT is_locked;
        END LOOP;
        IF is_locked THEN
            lock_ct := lock_ct - 1;
            PERFORM vtq._move_lane_floor(
                'QUEUE', series, each_lane, floor, coalesce(first.lane_place, vtq._position_at(clock_timestamp())), coalesce(first.msg_id, 1)
            );
        END IF;
        after_places := after_places || coalesce(first.lane_place, 9223372036854775807);
        after_ids := after_ids || (first.msg_id - 1);
    END LOOP;
END;
$body$;
