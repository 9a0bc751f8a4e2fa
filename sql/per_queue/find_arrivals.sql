-- vtq."_QUEUE.find_arrivals": a read's search for due arrivals, while the queue may have floors: see sql/core/floors.sql.
--   at       the current time
--   returns  has_arrivals · floor_at, floor_id: the arrival floor; null if the queue has none
--   writes   as vtq._current_mark
--   index    _QUEUE_arrivals
-- It has the planner settings of its callers.
CREATE FUNCTION vtq."_QUEUE.find_arrivals"(at timestamptz, OUT has_arrivals boolean, OUT floor_at timestamptz, OUT floor_id bigint)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $body$
DECLARE
    mark vtq._low_water;
    is_fresh boolean;
BEGIN
    IF pg_relation_size(to_regclass('vtq."_QUEUE_arrivals"'), 'main') > vtq._small_key_index_size() AND vtq._has_mark('QUEUE') THEN
        mark := vtq._current_mark('QUEUE', NULL);
        is_fresh := vtq._is_fresh_mark(mark, clock_timestamp());
        floor_at := nullif(vtq._mark_arrives_at(mark, is_fresh), '-infinity');
        floor_id := vtq._mark_arrival_id(mark, is_fresh);
    END IF;
    -- Without the order, the planner could choose _QUEUE_arriving and scan all of it.
    PERFORM FROM vtq."QUEUE" AS m WHERE vtq._arrives_from(m, floor_at, floor_id) AND m.arrives_at <= at ORDER BY m.arrives_at LIMIT 1;
    has_arrivals := FOUND;
END;
$body$;
