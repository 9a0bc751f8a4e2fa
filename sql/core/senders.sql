-- Which token of the HTTP API has sent a message, and may therefore read its result.
--
-- The name is stored with the result, because a sender chooses the headers of its message.

-- vtq._enqueue_as: vtq.enqueue for a token.
--   messages, defaults   as in vtq.enqueue: an array, and an object with the queue and the options
--   sender   the name of the token
--   writes   as vtq.enqueue
--   index    _result_pk
-- Only a new message belongs to the token. A unique key that is in use returns the ID of any sender's message.
CREATE OR REPLACE FUNCTION vtq._enqueue_as(messages jsonb, defaults jsonb, sender text)
RETURNS TABLE (place bigint, msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    name text;
BEGIN
    PERFORM set_config('vtq.sender', sender, true);
    FOR place, msg_id, outcome IN SELECT e.place, e.msg_id, e.outcome FROM vtq.enqueue(messages, defaults) AS e LOOP
        IF defaults ? 'keep_result' AND outcome IN ('sent', 'superseded') THEN
            name := coalesce(name, vtq._current_name(defaults ->> 'queue'));
            UPDATE vtq._writable_result AS r SET sender = sender WHERE r.queue = name AND r.msg_id = msg_id;
        END IF;
        RETURN NEXT;
    END LOOP;
    PERFORM set_config('vtq.sender', '', true);
END;
$$;

-- vtq._forget_other_sender: withdraws the result of a message from its token, if another sender has replaced the payload.
--   writes   vtq._result
--   index    _result_pk
CREATE OR REPLACE FUNCTION vtq._forget_other_sender(queue text, msg_id bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    -- A role whose privileges were granted by hand must still be able to send.
    IF has_table_privilege('vtq._writable_result', 'SELECT') AND has_table_privilege('vtq._writable_result', 'UPDATE') THEN
        UPDATE vtq._writable_result AS r SET sender = NULL
        WHERE r.queue = queue AND r.msg_id = msg_id AND r.sender <> coalesce(current_setting('vtq.sender', true), '');
    END IF;
END;
$$;

-- vtq._is_sender: whether a token has sent a message whose result is still kept.
--   queue    queue name; a rename is followed
--   index    _result_pk
CREATE OR REPLACE FUNCTION vtq._is_sender(queue text, msg_id bigint, sender text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    name CONSTANT text := vtq._current_name(queue);
BEGIN
    RETURN EXISTS (SELECT FROM vtq._readable_result AS r WHERE r.queue = name AND r.msg_id = msg_id AND r.sender = sender);
END;
$$;
