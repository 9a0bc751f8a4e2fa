-- The signals that end a step.
--
-- A signal is never lost to a race. It locks the message FOR KEY SHARE, and a suspension or a move locks it FOR UPDATE, so
-- the second sees what the first has done. A signal and a suspension also write the same step, so a transaction with an old
-- snapshot fails with 40001.

-- vtq.signal: sends a named value to a queued message or a dead letter, and resumes it if it waits for signals.
--   queue, msg_id   the message. Every rename and every move is followed
--   name     1 to 200 characters
--   value    any JSON; default null
--   returns  stored · duplicate: the message already has this signal, which keeps its first value · too_late: the handler
--            has seen the wait time out · unknown: there is no such message, or it is completed
--   writes   vtq._step, vtq.<queue>; wakes sleeping workers
--   index    primary keys
--   raises   VT001, VT004, VT008, 22023, 40001; VT005 if an earlier queue of this name has issued the ID too;
--            42501 if the message has moved to a queue on which the role has no grant
-- Until the transaction ends, no outcome can be recorded for the message. Its lease is still extended.
CREATE OR REPLACE FUNCTION vtq.signal(queue text, msg_id bigint, name text, value jsonb DEFAULT NULL)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    current_name CONSTANT text := vtq._lock_current_name(queue);
BEGIN
    IF msg_id IS NULL THEN
        RAISE EXCEPTION 'msg_id is null, but must be the ID of a message' USING ERRCODE = '22023';
    ELSIF vtq._signals_as_owner(current_name, msg_id) THEN
        RETURN (vtq._signal_as_owner(NULL, queue, msg_id, NULL, name, value)).outcome;
    ELSIF current_name = queue AND has_table_privilege('vtq._released_name', 'SELECT') THEN
        PERFORM FROM vtq._released_name AS r WHERE r.name = current_name AND r.last_shared_id >= msg_id;
        IF FOUND THEN
            RAISE EXCEPTION 'message %/% is ambiguous: an earlier queue of that name has issued this ID', queue, msg_id
                USING ERRCODE = 'VT005',
                HINT = 'Use a name that only the job''s queue has had, or the job''s unique key.';
        END IF;
    END IF;
    IF vtq._forwards() THEN
        PERFORM vtq_citus.reject_remote(current_name, ARRAY[msg_id]);
    END IF;
    RETURN vtq._signal(current_name, msg_id, name, value);
END;
$$;

COMMENT ON FUNCTION vtq.signal(text, bigint, text, jsonb)
    IS 'Sends a named value to a message, before or while it waits: vtq.signal(''orders'', 7, ''approved'', ''{"by": "ann"}''). Returns `stored`, `duplicate`, `too_late` or `unknown`.';

-- vtq.signal_by_key: like vtq.signal, for the message with a unique key. A queued message precedes a dead letter.
--   queue, name, value   as in vtq.signal
--   unique_key   the key, even if the message has released it
--   kind     considers only messages of this kind, or else those without a kind; default all
--   returns  outcome: as in vtq.signal · msg_id: the message; null if there is none
--   writes   as vtq.signal
--   index    _<queue>_held, _<queue>_freed. If no queued message has the key, it scans the dead letters
--   raises   VT001, VT004, 22023, 40001; VT005 as vtq.lookup_by_key; VT008 if the key belongs to another shard
CREATE OR REPLACE FUNCTION vtq.signal_by_key(
    queue text,
    unique_key text,
    name text,
    value jsonb DEFAULT NULL,
    kind text DEFAULT NULL,
    OUT outcome text,
    OUT msg_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
DECLARE
    tried_id bigint;
BEGIN
    queue := vtq._lock_current_name(queue);
    PERFORM vtq._check_sought_key(unique_key);
    IF vtq._signals_as_owner(queue, NULL) THEN
        SELECT s.outcome, s.found_id INTO outcome, msg_id FROM vtq._signal_as_owner(NULL, queue, NULL, unique_key, name, value, kind) AS s;
        RETURN;
    END IF;
    PERFORM vtq._check_dlq(queue), vtq._check_step('', 0, 0, name, 'signal', 0);
    outcome := 'unknown';
    -- A send can supersede the message before it is locked.
    WHILE outcome = 'unknown' LOOP
        msg_id := vtq._signalled_with_key(queue, unique_key, kind);
        IF msg_id IS NULL AND kind IS NOT NULL THEN
            msg_id := vtq._signalled_with_key(queue, unique_key, '');
        END IF;
        EXIT WHEN msg_id IS NULL OR msg_id = tried_id;
        outcome := vtq._signal(queue, msg_id, name, value);
        tried_id := msg_id;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.signal_by_key(text, text, text, jsonb, text)
    IS 'Like vtq.signal, for the message with a unique key: vtq.signal_by_key(''orders'', ''order 7'', ''approved'').';

-- vtq._signalled_with_key: the message with a unique key that gets a signal.
--   kind     as in vtq._queued_with_key
--   raises   VT005
-- A suspended job precedes its replacement, which cannot start until that job has ended.
CREATE OR REPLACE FUNCTION vtq._signalled_with_key(queue text, unique_key text, kind text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
DECLARE
    found_id bigint := vtq._queued_with_key(queue, unique_key, kind);
    follows_copy boolean;
    kinds text[];
BEGIN
    IF found_id IS NOT NULL THEN
        EXECUTE format('SELECT vtq._follows_copy(m) FROM vtq.%I AS m WHERE m.msg_id = $1', queue) INTO follows_copy USING found_id;
        RETURN coalesce(CASE WHEN follows_copy THEN vtq._unfinished_copy(queue, found_id) END, found_id);
    END IF;
    EXECUTE format($sql$
        SELECT max(d.msg_id + 0), array_agg(DISTINCT d.unique_kind) FROM vtq.%I AS d WHERE d.unique_key = $1 AND vtq._is_of_kind(d, $2)
    $sql$, queue || '_dlq') INTO found_id, kinds USING unique_key, kind;
    PERFORM vtq._check_one_kind(queue, unique_key, kinds);
    RETURN found_id;
END;
$$;

-- vtq._signal: the work of vtq.signal.
--   queue    its current name, locked by the caller
CREATE OR REPLACE FUNCTION vtq._signal(queue text, msg_id bigint, name text, value jsonb)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    size integer := octet_length(coalesce(value, 'null')::text);
    run bigint;
    state text;
    parked_ct integer;
BEGIN
    SELECT a.queue, a.msg_id, a.run INTO queue, msg_id, run FROM vtq._lock_addressee(queue, msg_id) AS a;
    IF run IS NULL THEN
        PERFORM vtq._check_step('', 0, 0, name, 'signal', size);
        RETURN 'unknown';
    END IF;
    LOOP
        state := vtq._check_step(queue, msg_id, run, name, 'signal', size);
        IF state = 'done' THEN
            -- A value that the handler could not decode is replaced.
            UPDATE vtq._writable_step AS s SET state = 'open', error = NULL
            WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name AND s.error IS NOT NULL
                AND NOT vtq._has_gone_on(queue, msg_id, run, name);
            CONTINUE WHEN FOUND;
        END IF;
        IF state <> 'open' THEN
            RETURN CASE state WHEN 'done' THEN 'duplicate' ELSE 'too_late' END;
        ELSIF state IS NULL THEN
            INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state, value, bytes, ended_at)
            VALUES (queue, msg_id, run, name, 'signal', 'done', coalesce(value, 'null'), size, clock_timestamp())
            ON CONFLICT DO NOTHING;
        ELSE
            UPDATE vtq._writable_step AS s SET state = 'done', value = coalesce(value, 'null'), bytes = size, ended_at = clock_timestamp()
            WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name AND s.state = 'open'
            RETURNING s.parked_ct INTO parked_ct;
        END IF;
        EXIT WHEN FOUND;
    END LOOP;
    -- A new deployment may wait for further signals than the delivery that has suspended the job.
    SELECT greatest(parked_ct, max(s.parked_ct)) INTO parked_ct FROM vtq._readable_step AS s
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.kind = 'signal' AND s.state = 'open';
    PERFORM vtq._resume(queue, msg_id, parked_ct);
    RETURN 'stored';
END;
$$;

-- vtq._current_address: where a signal for a message goes, after every rename and every move.
--   index    _forward_pk
CREATE OR REPLACE FUNCTION vtq._current_address(INOUT queue text, INOUT msg_id bigint)
RETURNS record
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT coalesce(f.queue, n.name), coalesce(f.msg_id, $2)
    FROM vtq._current_name($1) AS n (name)
    LEFT JOIN LATERAL (SELECT t.* FROM vtq._forward AS t WHERE t.from_queue = n.name AND t.from_id = $2 OFFSET 0) AS f ON true
$$;
