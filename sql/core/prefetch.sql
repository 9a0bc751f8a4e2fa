-- What may wait for a slot in a worker.
--
-- If a worker crashes, each of its prefetched messages loses a delivery. That is harmless, unless it was the last one, or the
-- message then has to run alone. So a worker's read ends with the first such message that may have to wait, and the worker
-- begins no other read until that message has started.
--
-- A read also ends at a size, which limits the worker's memory.
--
-- Except for the last one, the functions are plain SQL expressions without SET, so that the planner inlines them.

-- vtq._attempts_left: how many deliveries a visible message has left.
--   max_attempts, max_unstarted   the queue's limits
-- A suspect counts as a last attempt, because another crash would make its isolation stricter. So does a message that one
-- crash would take to max_unstarted.
CREATE OR REPLACE FUNCTION vtq._attempts_left(m anyelement, max_attempts integer, max_unstarted integer)
RETURNS integer LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN vtq._may_be_suspect(m) OR m.unstarted_ct + 1 >= max_unstarted THEN 1
        ELSE coalesce(m.max_attempts, max_attempts) - vtq._attempt(m) - m.unstarted_ct
    END
$$;

-- vtq._end_of_prefetch: the message with which a worker's read ends.
--   attempts_left   vtq._attempts_left of the next messages, in delivery order
--   leased_ct       how many messages the read has leased before them
--   free_slots      from this place in the read on, a last attempt ends it; null: none does
--   near_qty        from this place on, so does a message with two attempts left, which would run alone after a crash; null: none does
--   returns  its index; null for none
-- The read includes that message. Left in the queue, it could starve: higher priorities can take every slot that becomes free.
CREATE OR REPLACE FUNCTION vtq._end_of_prefetch(attempts_left integer[], leased_ct integer, free_slots integer, near_qty integer)
RETURNS integer LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT least(
        CASE WHEN free_slots IS NOT NULL THEN array_position(attempts_left, 1, free_slots - leased_ct) END,
        CASE WHEN near_qty IS NOT NULL THEN array_position(attempts_left, 2, near_qty - leased_ct) END
    )
$$;

-- vtq._payload_bytes: about how much memory a payload takes.
-- The stored size is that after compression, and the path operator decompresses the value. That is not worth it for small or huge ones.
CREATE OR REPLACE FUNCTION vtq._payload_bytes(message jsonb)
RETURNS integer LANGUAGE sql STABLE PARALLEL SAFE
AS $$
    SELECT CASE WHEN pg_column_size(message) BETWEEN 4000 AND 4000000 THEN pg_column_size(message #> '{}') ELSE pg_column_size(message) END
$$;

-- vtq._max_prefetch_bytes: the size at which a worker's read ends, once it has filled the free slots.
CREATE OR REPLACE FUNCTION vtq._max_prefetch_bytes()
RETURNS bigint LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 32::bigint << 20 $$;

-- vtq._end_by_size: the message with which a worker's read reaches that size.
--   msg_ids   the next messages, in delivery order
--   free_slots   as in vtq._end_of_prefetch, counted from the first of them
--   returns  its index; null for none
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._end_by_size(queue text, msg_ids bigint[], free_slots integer)
RETURNS integer
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    place integer;
BEGIN
    EXECUTE format($sql$
        SELECT s.n
        FROM (
            SELECT i.n, sum((SELECT vtq._payload_bytes(m.message) FROM vtq.%I AS m WHERE m.msg_id = i.msg_id))
                OVER (ORDER BY i.n ROWS UNBOUNDED PRECEDING) AS bytes
            FROM unnest($1) WITH ORDINALITY AS i (msg_id, n)
        ) AS s
        WHERE s.bytes > vtq._max_prefetch_bytes() AND s.n >= $2
        LIMIT 1
    $sql$, queue) INTO place USING msg_ids, free_slots;
    RETURN place;
END;
$$;
