-- Interrupting a running message. vtq._is_interrupted describes the state, and sql/core/late.sql has the worker's part.

-- vtq.interrupt: stops the current delivery of a message, so that the message runs again. The delivery uses no attempt.
--   queue    queue name
--   msg_id   the message
--   read_ct  the delivery, as vtq.running returns it; null: the current one
--   returns  whether that delivery is in flight. Repeating the call changes nothing
--   writes   vtq.<queue> (HOT, touches no index), vtq.<queue>_attempts
--   index    primary key
--   raises   VT001; 55P03 where a transaction has locked the message for over a second
-- The lease is stale from now on. The message stays in flight, and so keeps its keys, until its worker has stopped the
-- handler or the lease has expired. Other readers cannot report that, so their message is released unless it has a key.
CREATE OR REPLACE FUNCTION vtq.interrupt(queue text, msg_id bigint, read_ct integer DEFAULT NULL)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    m record;
BEGIN
    PERFORM vtq._setting(queue);
    BEGIN
        EXECUTE format($sql$
            SELECT m.read_ct, vtq._attempt(m) AS attempt, m.last_read_at, m.holder, vtq._is_interrupted(m) AS is_interrupted,
                num_nonnulls(m.lane, m.unique_key) > 0 AS has_key
            FROM vtq.%I AS m
            WHERE m.msg_id = $1 AND m.read_ct = coalesce($2, m.read_ct) AND vtq._is_leased(m) AND vtq._is_in_flight(m, $3)
                AND NOT vtq._is_cancelled(m)
            FOR NO KEY UPDATE
        $sql$, queue) INTO m USING msg_id, read_ct, clock_timestamp();
    EXCEPTION WHEN lock_not_available THEN
        RAISE EXCEPTION 'message %/% cannot be interrupted: an open transaction has locked it', queue, msg_id
            USING ERRCODE = '55P03', HINT = 'Its handler may be recording the outcome. Try again, or end that session.';
    END;
    IF m.read_ct IS NULL THEN
        RETURN false;
    ELSIF m.is_interrupted THEN
        RETURN true;
    END IF;
    IF m.holder IS NULL AND NOT m.has_key THEN
        PERFORM vtq.release(queue, ARRAY[msg_id], ARRAY[m.read_ct], vtq._interruption_reason());
        RETURN true;
    END IF;
    -- With started_read_ct, a read after the lease has expired does not refund the delivery again.
    EXECUTE format('UPDATE vtq.%I AS m SET holder = $2, refunded_ct = m.refunded_ct + 1, started_read_ct = m.read_ct WHERE m.msg_id = $1', queue)
    USING msg_id, vtq._interrupted_holder(m.holder);
    PERFORM vtq._record(queue, msg_id, m.read_ct, m.attempt, m.last_read_at, 'released', clock_timestamp(), vtq._interruption_reason(), NULL);
    RETURN true;
END;
$$;

COMMENT ON FUNCTION vtq.interrupt(text, bigint, integer)
    IS 'Stops a running message''s handler, and runs the message again without using an attempt. Returns false if it is not in flight.';

-- vtq._before_interruption: a saved row without the refund of an interruption, because restoring a leased row refunds its delivery.
--   content  the row of a queued message, as JSON
CREATE OR REPLACE FUNCTION vtq._before_interruption(content jsonb)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    -- This is vtq._is_interrupted, for a type that has no holder.
    SELECT CASE
        WHEN vtq._is_leased(m) AND (content ->> 'holder')::integer < 0 THEN content || jsonb_build_object('refunded_ct', m.refunded_ct - 1)
        ELSE content
    END
    FROM jsonb_populate_record(NULL::vtq._message, content - '{headers,message}'::text[]) AS m
$$;
