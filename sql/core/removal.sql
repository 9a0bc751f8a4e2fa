-- The way out of a queue. Each operation deletes its own rows, and passes their keys to vtq._after_removal.
-- Only the fast path of the per-queue ack, for messages without keys, bypasses it.

-- vtq._after_removal: applies the effects of removing messages to their unique keys, lanes and batches, and to sleeping workers.
--   queue    queue name
--   removed  vtq._removal_of or vtq._removal_of_dead_letter for each message that has one; null if none has
--   reason   done · moved, to another queue · superseded · dead_lettered · cancelled · purged · redriven ·
--            postponed: the messages stay in the queue, and only give up their turn
-- sql/per_queue/after_removal.sql does the work.
CREATE OR REPLACE FUNCTION vtq._after_removal(queue text, removed vtq._removal[], reason text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._slot_freed(queue);
    IF removed IS NULL THEN
        RETURN;
    ELSIF to_regproc(vtq._per_queue_function(queue, 'after_removal')) IS NULL THEN
        PERFORM vtq._no_queue(queue);
    ELSE
        EXECUTE 'SELECT ' || vtq._per_queue_function(queue, 'after_removal') || '($1, $2)' USING removed, reason;
    END IF;
END;
$$;

-- vtq._removal_of: the keys of a queued message, its stage in its lane, and what tracks it; null if it has none of these.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._removal_of(m anyelement)
RETURNS vtq._removal LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT CASE WHEN m.unique_key IS NOT NULL OR m.lane IS NOT NULL OR m.batch_id IS NOT NULL OR vtq._records_outcome(m.is_awaited) THEN ROW(
        m.msg_id, m.unique_key, m.unique_for, m.lane, vtq._lane_position(m),
        CASE WHEN vtq._is_head(m) THEN 'head' WHEN vtq._is_arriving(m) THEN 'arriving' END, m.batch_id, m.is_awaited,
        m.unique_kind, m.is_key_free
    )::vtq._removal END
$$;

-- vtq._removal_of_dead_letter: the same for a dead letter.
CREATE OR REPLACE FUNCTION vtq._removal_of_dead_letter(d anyelement)
RETURNS vtq._removal LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT CASE WHEN d.unique_key IS NOT NULL OR d.group_key IS NOT NULL OR d.batch_id IS NOT NULL OR vtq._records_outcome(d.is_awaited) THEN ROW(
        d.msg_id, d.unique_key, d.unique_for, vtq._lane(d.group_key, NULL), NULL,
        CASE WHEN d.group_key IS NOT NULL THEN 'dead_letter' END, d.batch_id, d.is_awaited, d.unique_kind, false
    )::vtq._removal END
$$;

-- vtq._has_effects: whether a removal has to reach vtq._after_removal if its reason is neither done nor moved.
-- For the other reasons, a unique key needs work only if a replacement may be waiting.
CREATE OR REPLACE FUNCTION vtq._has_effects(r vtq._removal)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT r.lane IS NOT NULL OR r.batch_id IS NOT NULL OR vtq._records_outcome(r.is_awaited) OR r.is_key_free IS TRUE $$;
