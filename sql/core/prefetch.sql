-- What may wait for a slot in a worker.
--
-- If a worker crashes, each of its prefetched messages loses a delivery. That is harmless, unless it was the last one, or the
-- message then has to run alone. So a worker's read ends with the first such message that may have to wait, and the worker
-- begins no other read until that message has started.
--
-- The functions are plain SQL expressions without SET, so that the planner inlines them.

-- vtq._attempts_left: how many deliveries a visible message has left.
--   max_attempts, max_unstarted   the queue's limits
-- A suspect counts as a last attempt, because another crash would make its isolation stricter. So does a message that one
-- crash would take to max_unstarted, and a large one, of which a worker must not hold hundreds.
CREATE OR REPLACE FUNCTION vtq._attempts_left(m anyelement, max_attempts integer, max_unstarted integer)
RETURNS integer LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN vtq._may_be_suspect(m) OR m.unstarted_ct + 1 >= max_unstarted THEN 1
        WHEN pg_column_size(m.message) > 4000 AND max_unstarted IS NOT NULL AND vtq._is_large(m.message) THEN 1
        ELSE coalesce(m.max_attempts, max_attempts) - vtq._attempt(m) - m.unstarted_ct
    END
$$;

-- vtq._is_large: whether a payload has over 128 kB.
-- The stored size is that after compression. The path operator decompresses the value.
CREATE OR REPLACE FUNCTION vtq._is_large(message jsonb)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT pg_column_size(message) > 131072 OR pg_column_size(message #> '{}') > 131072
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
