-- Signals from a caller of the HTTP API who is limited to some queues.

-- vtq._signal_within: vtq.signal or vtq.signal_by_key, unless the message has moved out of the caller's queues.
--   queues   the caller's queues; null for all
--   queue, name, value   as in vtq.signal
--   msg_id, unique_key   the message: one of them is null
--   returns  outcome: as in vtq.signal; null, and nothing is stored, if the message is in another queue · found_id: as in
--            vtq.signal_by_key
--   writes, raises   as vtq.signal
-- The check comes second, because the signal's lock keeps the message from moving again.
CREATE OR REPLACE FUNCTION vtq._signal_within(
    queues text[],
    queue text,
    msg_id bigint,
    unique_key text,
    name text,
    value jsonb,
    OUT outcome text,
    OUT found_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF unique_key IS NULL THEN
        outcome := vtq.signal(queue, msg_id, name, value);
        found_id := msg_id;
    ELSE
        SELECT s.outcome, s.msg_id INTO outcome, found_id FROM vtq.signal_by_key(queue, unique_key, name, value) AS s;
    END IF;
    IF outcome <> 'unknown' AND queues IS NOT NULL THEN
        PERFORM FROM vtq._lock_addressee(vtq._current_name(queue), found_id) AS a WHERE a.queue = ANY (queues);
        IF NOT FOUND THEN
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        END IF;
    END IF;
EXCEPTION WHEN SQLSTATE 'VT999' THEN
    outcome := NULL;
END;
$$;
