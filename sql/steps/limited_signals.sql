-- Signals from a caller who is limited to some queues: a token of the HTTP API, or a role with the grant signal.

-- vtq._signal_within: vtq.signal or vtq.signal_by_key, unless the message has moved out of the caller's queues.
--   queues   the caller's queues; null for all
--   queue, name, value   as in vtq.signal
--   msg_id, unique_key   the message: one of them is null
--   kind     as in vtq.signal_by_key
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
    kind text DEFAULT NULL,
    OUT outcome text,
    OUT found_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF vtq._signals_as_owner(vtq._current_name(queue), msg_id) THEN
        SELECT s.outcome, s.found_id INTO outcome, found_id FROM vtq._signal_as_owner(queues, queue, msg_id, unique_key, name, value, kind) AS s;
        RETURN;
    ELSIF unique_key IS NULL THEN
        outcome := vtq.signal(queue, msg_id, name, value);
        found_id := msg_id;
    ELSE
        SELECT s.outcome, s.msg_id INTO outcome, found_id FROM vtq.signal_by_key(queue, unique_key, name, value, kind) AS s;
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

-- vtq._has_signal_grant: whether a role has the grant signal on a queue.
CREATE OR REPLACE FUNCTION vtq._has_signal_grant(queue text, role name)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT has_sequence_privilege($2, to_regclass(format('vtq.%I', '_' || $1 || '_seq')), 'USAGE') IS TRUE
$$;

-- vtq._may_update: whether a role may change a queue's messages, and so can signal them with its own privileges.
CREATE OR REPLACE FUNCTION vtq._may_update(queue text, role name)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT has_table_privilege($2, to_regclass(format('vtq.%I', $1)), 'UPDATE') IS TRUE
$$;

-- vtq._signals_as_owner: whether the current role has only the grant signal on a message's queue, before or after a move.
--   queue    its current name
--   msg_id   null for a signal by key
CREATE OR REPLACE FUNCTION vtq._signals_as_owner(queue text, msg_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF vtq._may_update(queue, current_user) AND has_table_privilege('vtq._forward', 'SELECT') THEN
        queue := (vtq._current_address(queue, msg_id)).queue;
    END IF;
    RETURN NOT vtq._may_update(queue, current_user) AND vtq._has_signal_grant(queue, current_user);
END;
$$;

-- vtq._signal_as_owner: runs vtq._signal_within for a role that may signal messages, but neither read nor change them.
--   raises   42501 if the role may not signal the queue, or the one to which the message has moved; as vtq._lock_as_owner
CREATE OR REPLACE FUNCTION vtq._signal_as_owner(
    queues text[],
    queue text,
    msg_id bigint,
    unique_key text,
    name text,
    value jsonb,
    kind text DEFAULT NULL,
    OUT outcome text,
    OUT found_id bigint
)
RETURNS record
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT name := vtq._caller();
    written CONSTANT text[] := '{_step,_rate,_durable_rate,_low_water}';
    named CONSTANT text := vtq._current_name(queue);
    moved_to CONSTANT text := (vtq._current_address(named, msg_id)).queue;
    allowed text[] := ARRAY(
        SELECT DISTINCT q.name FROM unnest(ARRAY[named, moved_to]) AS q (name)
        WHERE vtq._has_signal_grant(q.name, caller) OR vtq._may_update(q.name, caller)
    );
BEGIN
    IF named <> ALL (allowed) THEN
        RAISE EXCEPTION 'permission denied: role "%" lacks the grant signal on queue "%"', caller, named
            USING ERRCODE = '42501', HINT = format('Run: SELECT vtq.grant(%L, %L, ''signal'');', named, caller);
    END IF;
    PERFORM vtq._lock_more_as_owner(q.name, written) FROM (SELECT named UNION SELECT moved_to) AS q (name);
    SELECT s.outcome, s.found_id INTO outcome, found_id
    FROM vtq._signal_within(
        ARRAY(SELECT a.name FROM unnest(allowed) AS a (name) WHERE queues IS NULL OR a.name = ANY (queues)),
        queue, msg_id, unique_key, name, value, kind
    ) AS s;
    -- The HTTP API reports a queue that its caller lacks.
    IF outcome IS NULL AND (queues IS NULL OR moved_to = ANY (queues)) THEN
        RAISE EXCEPTION 'message %/% has moved to queue "%", whose messages role "%" may not signal', queue, found_id, moved_to, caller
            USING ERRCODE = '42501', HINT = format('Run: SELECT vtq.grant(%L, %L, ''signal'');', moved_to, caller);
    END IF;
END;
$$;
