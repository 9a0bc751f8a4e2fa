-- Results: a sender asks for one, the ack stores it, and waiters read it.
--
-- A request sets is_awaited on the message, so every way out of the queue reaches vtq._end_results. A result is pending for
-- as long as its message is queued. That is derived and never stored, so a redrive or an undo needs no further step.
--
-- A scheduled run without a request (vtq._is_tracked_run) has a row that stores only how it ended: see vtq._is_requested.

-- vtq.request_result: asks for the result of a queued message. Call it in the transaction of the send.
--   queue, msg_id   the message. If it is no longer queued, nothing changes
--   keep     how long the result is kept after the message has ended, 1 second to 365 days; default 1 day. Of several
--            requests, the longest applies
--   returns  msg_id
--   writes   vtq.<queue>, vtq._result
--   index    primary keys
--   raises   VT001, 22023
-- The header vtq_result tells the worker that a result is wanted. A repeated request locks nothing, so a sender whose
-- unique key was taken does not delay the ack.
CREATE OR REPLACE FUNCTION vtq.request_result(queue text, msg_id bigint, keep interval DEFAULT NULL)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._request_results(queue, ARRAY[msg_id], keep);
    RETURN msg_id;
END;
$$;

COMMENT ON FUNCTION vtq.request_result(text, bigint, interval)
    IS 'Asks for the result of a message, and returns its msg_id: vtq.request_result(''orders'', vtq.send(''orders'', ''{}'')).';

-- vtq._request_results: vtq.request_result for several messages.
CREATE OR REPLACE FUNCTION vtq._request_results(queue text, msg_ids bigint[], keep interval)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    kept CONSTANT interval := coalesce(vtq._check_duration('keep', keep, interval '1 second', interval '365 days'), vtq._default_keep());
    until CONSTANT timestamptz := clock_timestamp() + kept;
    queued_ids bigint[];
    added_ct integer;
    queued_id bigint;
BEGIN
    PERFORM vtq._setting(queue);
    IF array_position(msg_ids, NULL) IS NOT NULL THEN
        RAISE EXCEPTION 'msg_id is null, but must be the ID that the send returned' USING ERRCODE = '22023';
    END IF;
    IF vtq._forwards() THEN
        msg_ids := ARRAY(SELECT i.id FROM unnest(msg_ids) AS i (id) WHERE vtq_citus.request_result(queue, i.id, kept) IS NOT TRUE);
    END IF;
    EXECUTE format($sql$
        WITH marked AS (
            UPDATE vtq.%1$I AS m
            SET is_awaited = true, headers = vtq._awaited_headers(m.headers, true)
            WHERE m.msg_id = ANY ($1) AND NOT vtq._is_cancelled(m) AND (vtq._wants_result(m.is_awaited) AND m.headers ? 'vtq_result') IS NOT TRUE
        )
        SELECT ARRAY(SELECT m.msg_id FROM vtq.%1$I AS m WHERE m.msg_id = ANY ($1) AND NOT vtq._is_cancelled(m) ORDER BY m.msg_id)
    $sql$, queue) INTO queued_ids USING msg_ids;
    IF queued_ids = '{}' THEN
        RETURN;
    END IF;
    INSERT INTO vtq._insertable_result (queue, msg_id, keep, expires_at)
    SELECT queue, i.id, kept, until FROM unnest(queued_ids) AS i (id)
    ON CONFLICT DO NOTHING;
    GET DIAGNOSTICS added_ct = ROW_COUNT;
    IF added_ct < cardinality(queued_ids) THEN
        FOREACH queued_id IN ARRAY queued_ids LOOP
            UPDATE vtq._writable_result AS r SET keep = kept, expires_at = until WHERE r.queue = queue AND r.msg_id = queued_id AND r.keep < kept;
        END LOOP;
    END IF;
END;
$$;

-- vtq.ack_with_result: acknowledges one message, and stores its result if one was requested.
--   queue, msg_id, read_ct   the lease
--   result   any JSON, at most 1 MiB as text; null: none
--   holder   as in vtq.ack
--   returns  whether the lease was valid. If it was stale, nothing has changed
--   writes   as vtq.ack; vtq._result
--   index    primary keys
--   raises   VT001, VT004, 22023
CREATE OR REPLACE FUNCTION vtq.ack_with_result(queue text, msg_id bigint, read_ct integer, result jsonb, holder integer DEFAULT NULL)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_result(result);
    IF NOT vtq.ack_one(queue, msg_id, read_ct, holder) THEN
        RETURN false;
    END IF;
    PERFORM vtq._store_result(vtq._current_name(queue), msg_id, result, NULL);
    RETURN true;
END;
$$;

COMMENT ON FUNCTION vtq.ack_with_result(text, bigint, integer, jsonb, integer)
    IS 'Like vtq.ack_one, but also stores the message''s result if one was requested.';

-- vtq.results: looks up the results of messages.
--   queue    queue name; a rename is followed
--   msg_ids  the messages
--   returns  one row per distinct ID, in order. state: pending, the message is queued · done · dead · cancelled · purged ·
--            superseded · moved, to another queue · invalid_result, it is done but its result could not be stored ·
--            unknown, no result was requested, it has expired, or an earlier queue of this name issued the ID ·
--            error: a sentence for every state but pending and done
--   index    primary keys
--   raises   VT001, VT008, 22023
-- It is not STABLE, because a table that is compacted after the caller's snapshot would look empty.
CREATE OR REPLACE FUNCTION vtq.results(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, state text, result jsonb, error text, ended_at timestamptz)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    name CONSTANT text := vtq._lock_current_name(queue);
BEGIN
    IF msg_ids IS NULL THEN
        RAISE EXCEPTION 'msg_ids is null, but must be an array' USING ERRCODE = '22023';
    END IF;
    IF vtq._forwards() THEN
        PERFORM vtq_citus.reject_remote(queue, msg_ids);
    END IF;
    RETURN QUERY EXECUTE format($sql$
        SELECT i.msg_id, CASE WHEN vtq._wants_result(m.is_awaited) THEN 'pending' ELSE coalesce(r.state, 'unknown') END, r.result,
            CASE
                WHEN vtq._wants_result(m.is_awaited) THEN NULL
                WHEN i.is_foreign THEN 'this ID was issued by an earlier queue of this name, which has been renamed or dropped'
                WHEN r.state IS NOT NULL THEN r.error
                WHEN m.msg_id IS NOT NULL THEN 'no result was requested for this message'
                ELSE 'the message does not exist, no result was requested for it, or its result has expired'
            END,
            r.ended_at
        FROM (SELECT DISTINCT u.msg_id, (u.msg_id <= $3) IS TRUE AS is_foreign FROM unnest($2) AS u (msg_id) WHERE u.msg_id IS NOT NULL) AS i
        LEFT JOIN LATERAL (
            SELECT q.msg_id, q.is_awaited FROM vtq.%I AS q WHERE q.msg_id = i.msg_id AND NOT i.is_foreign AND NOT vtq._is_cancelled(q) OFFSET 0
        ) AS m ON true
        LEFT JOIN LATERAL (
            SELECT s.* FROM vtq._readable_result AS s
            WHERE s.queue = $1 AND s.msg_id = i.msg_id AND m.msg_id IS NULL AND NOT i.is_foreign AND vtq._is_requested(s.keep)
            OFFSET 0
        ) AS r ON true
        ORDER BY i.msg_id
    $sql$, name) USING name, msg_ids, CASE WHEN name = queue THEN vtq._last_foreign_id(name) END;
END;
$$;

COMMENT ON FUNCTION vtq.results(text, bigint[])
    IS 'Returns the state and the result of each message, without waiting: SELECT * FROM vtq.results(''orders'', ''{7}'').';

-- vtq.watch_results: like vtq.results, but also asks for a notification when a pending message ends. Run LISTEN vtq_result first.
--   queue, msg_ids   as in vtq.results
--   timeout  how long the caller waits before it calls again, 1 ms to 1 hour
--   returns  as vtq.results · will_notify: whether the end of a pending message within the timeout causes a notification,
--            whose payload is queue/msg_id. If it is false, the message is probably ending, so call again soon
--   writes   vtq._result
--   index    primary keys
--   raises   VT001, 22023
-- NOTIFY takes a server-wide lock at commit, so only watched messages cause one. A registration lasts for two timeouts, so
-- most repeated calls write nothing. Locked rows are skipped, because one open transaction must not delay all waiters.
CREATE OR REPLACE FUNCTION vtq.watch_results(queue text, msg_ids bigint[], timeout interval)
RETURNS TABLE (msg_id bigint, state text, result jsonb, error text, ended_at timestamptz, will_notify boolean)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    given CONSTANT text := queue;
    span interval;
    until timestamptz;
    pending_ids bigint[];
    id bigint;
BEGIN
    queue := vtq._lock_current_name(queue);
    IF timeout IS NULL THEN
        RAISE EXCEPTION 'timeout is null, but must be from 1 ms to 1 hour' USING ERRCODE = '22023';
    END IF;
    span := vtq._check_duration('timeout', timeout, interval '1 ms', interval '1 hour');
    until := clock_timestamp() + span;
    -- A role that may only read gets no notifications, so it polls.
    IF has_table_privilege('vtq._writable_result', 'UPDATE') THEN
        EXECUTE format('SELECT ARRAY(SELECT m.msg_id FROM vtq.%I AS m WHERE m.msg_id = ANY ($1) AND vtq._wants_result(m.is_awaited))', queue)
        INTO pending_ids USING msg_ids;
        -- With outdated statistics, one statement for all IDs would scan the queue's results.
        FOR id IN
            SELECT l.msg_id FROM unnest(pending_ids) AS p (msg_id)
            CROSS JOIN LATERAL (
                SELECT w.msg_id FROM vtq._writable_result AS w
                WHERE w.queue = queue AND w.msg_id = p.msg_id AND (w.watched_until >= until) IS NOT TRUE
                FOR NO KEY UPDATE SKIP LOCKED
            ) AS l
        LOOP
            UPDATE vtq._writable_result AS r SET watched_until = until + span WHERE r.queue = queue AND r.msg_id = id;
        END LOOP;
    END IF;
    RETURN QUERY
    SELECT r.*, r.state = 'pending' AND coalesce((
        SELECT w.watched_until >= until FROM vtq._readable_result AS w WHERE w.queue = queue AND w.msg_id = r.msg_id
    ), false)
    FROM vtq.results(given, msg_ids) AS r;
END;
$$;

COMMENT ON FUNCTION vtq.watch_results(text, bigint[], interval)
    IS 'Like vtq.results, but for the given time the end of a pending message also notifies the channel `vtq_result`.';

-- vtq._error_of_result: the error of a message whose result is dead, for the libraries.
--   queue    as in vtq.results
--   returns  error_class, error_code and error_message; null for a role that may not read the queue's attempts
-- It is not STABLE, because it must see every result that vtq.results has returned in the same statement.
CREATE OR REPLACE FUNCTION vtq._error_of_result(queue text, msg_id bigint)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
DECLARE
    name CONSTANT text := vtq._current_name(queue);
BEGIN
    IF has_table_privilege(to_regclass(format('vtq.%I', name || '_attempts')), 'SELECT') IS NOT TRUE THEN
        RETURN NULL;
    END IF;
    RETURN coalesce((SELECT r.last_error FROM vtq._readable_result AS r WHERE r.queue = name AND r.msg_id = msg_id), (
        SELECT jsonb_build_object('error_class', a.error_class, 'error_code', a.error_code, 'error_message', a.error_message)
        FROM vtq.attempts(name, msg_id) AS a ORDER BY a.read_ct DESC LIMIT 1
    ));
END;
$$;

-- vtq._last_foreign_id: the last ID that earlier queues with results have issued under this name; null if there is none.
--   index    _released_name_pk
-- A new queue continues after that ID: see vtq._release_name. A queue that is renamed to this name may already have lower
-- ones. Their senders still use its former name.
CREATE OR REPLACE FUNCTION vtq._last_foreign_id(queue text)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    -- A role whose privileges were granted by hand may lack this one.
    IF NOT has_table_privilege('vtq._released_name', 'SELECT') THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT r.last_awaited_id FROM vtq._released_name AS r WHERE r.name = queue);
END;
$$;

-- vtq._ack_results: acknowledges a worker's messages with their results.
--   queue, msg_ids, read_cts, holder, returns   as in vtq.ack
--   results  for each lease, JSON text or null
--   errors   for each lease, null or the reason why the worker has no valid result
-- A message whose result cannot be stored is still acknowledged, because its handler has succeeded.
CREATE OR REPLACE FUNCTION vtq._ack_results(queue text, msg_ids bigint[], read_cts integer[], holder integer, results text[], errors text[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    acked_ids bigint[] := ARRAY(SELECT vtq.ack(queue, msg_ids, read_cts, holder));
    one record;
    result jsonb;
BEGIN
    queue := vtq._current_name(queue);
    FOR one IN
        -- Of two deliveries of one message, only the later can have had the lease.
        SELECT DISTINCT ON (u.msg_id) u.* FROM unnest(msg_ids, read_cts, results, errors) AS u (msg_id, read_ct, result, error)
        WHERE u.msg_id = ANY (acked_ids)
        ORDER BY u.msg_id, u.read_ct DESC
    LOOP
        BEGIN
            result := one.result::jsonb;
            PERFORM vtq._check_result(result);
        EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
            result := NULL;
            one.error := SQLERRM;
        END;
        PERFORM vtq._store_result(queue, one.msg_id, result, one.error);
    END LOOP;
    RETURN acked_ids;
END;
$$;

-- vtq._check_result: rejects a result that is too large.
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_result(result jsonb)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
DECLARE
    bytes integer := octet_length(result::text);
BEGIN
    IF bytes > 1048576 THEN
        RAISE EXCEPTION 'the result is % bytes long, but the limit is 1048576', bytes
            USING ERRCODE = '22023', HINT = 'Store the data elsewhere, and return a reference to it.';
    END IF;
END;
$$;

-- vtq._store_result: adds the result of a message that this transaction has acknowledged, if one was requested.
--   error    the reason why there is no valid result; otherwise null
--   writes   vtq._result, vtq._step
CREATE OR REPLACE FUNCTION vtq._store_result(queue text, msg_id bigint, result jsonb, error text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    UPDATE vtq._writable_result AS r
    SET result = result, error = 'the message is done, but ' || error, state = CASE WHEN error IS NULL THEN 'done' ELSE 'invalid_result' END
    WHERE r.queue = queue AND r.msg_id = msg_id AND (result IS NOT NULL OR error IS NOT NULL) AND vtq._is_requested(r.keep);
    IF FOUND THEN
        PERFORM vtq._store_child_result(queue, msg_id, result, error);
    END IF;
END;
$$;

-- vtq._end_results: records how awaited messages have left the queue, and notifies their waiters.
--   msg_ids  the removed messages or dead letters for which vtq._records_outcome is true
--   reason   as in vtq._after_removal
--   writes   vtq._result, vtq._step
--   index    primary keys
-- A row may be missing, because it can expire while its message is a dead letter. A redriven dead letter is recorded as
-- moved, which shows only if it has gone to another queue. A purged dead letter keeps its error.
CREATE OR REPLACE FUNCTION vtq._end_results(queue text, msg_ids bigint[], reason text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_column
DECLARE
    at timestamptz := clock_timestamp();
    new_state text := vtq._state_after(reason);
    sentence text := 'the message was ' || CASE new_state
        WHEN 'done' THEN NULL
        WHEN 'dead' THEN 'dead-lettered'
        WHEN 'moved' THEN 'moved to another queue, where it has a new ID'
        WHEN 'superseded' THEN 'superseded by a newer message with its unique key'
        ELSE new_state
    END;
    causes jsonb;
    sorted_ids CONSTANT bigint[] := ARRAY(SELECT i.id FROM unnest(msg_ids) AS i (id) ORDER BY i.id);
    chunk bigint[];
    first_id bigint;
    last_id bigint;
    locked_ct integer;
    watched_ids bigint[];
BEGIN
    IF reason = 'postponed' THEN
        RETURN;
    END IF;
    -- The undo of a redrive restores the dead letter, and then cancels the queued message.
    IF new_state IN ('dead', 'cancelled') AND has_table_privilege(to_regclass(format('vtq.%I', queue || '_dlq')), 'SELECT') THEN
        EXECUTE format($sql$
            SELECT jsonb_object_agg(d.msg_id, concat_ws(': ', format('the message was dead-lettered (%%s)', l.letter ->> 'reason'), l.letter ->> 'error_message'))
            FROM vtq.%I AS d
            CROSS JOIN LATERAL (SELECT d.headers -> 'vtq_dead_letter') AS l (letter)
            WHERE d.msg_id = ANY ($1)
        $sql$, queue || '_dlq') INTO causes USING msg_ids;
    END IF;
    PERFORM vtq._end_child_rows(queue, msg_ids, new_state, sentence, causes);
    -- If the table was empty at its last vacuum, the planner uses the index for a range of IDs, but not for a list. It then searches the
    -- list for each row, so the lists are kept short.
    FOR place IN 1..cardinality(sorted_ids) BY 200 LOOP
        chunk := sorted_ids[place:place + 199];
        first_id := chunk[1];
        last_id := chunk[cardinality(chunk)];
        PERFORM FROM vtq._writable_result AS r
        WHERE r.queue = _end_results.queue AND r.msg_id = ANY (chunk) AND r.msg_id BETWEEN first_id AND last_id
        ORDER BY r.msg_id FOR NO KEY UPDATE;
        GET DIAGNOSTICS locked_ct = ROW_COUNT;
        IF locked_ct < cardinality(chunk) THEN
            INSERT INTO vtq._insertable_result (queue, msg_id, keep, expires_at)
            SELECT _end_results.queue, u.msg_id, vtq._default_keep(), at + vtq._default_keep() FROM unnest(chunk) AS u (msg_id) ORDER BY u.msg_id
            ON CONFLICT DO NOTHING;
        END IF;
        WITH ended AS (
            UPDATE vtq._writable_result AS r
            SET expires_at = at + r.keep, ended_at = at, result = NULL,
                state = CASE WHEN causes ? r.msg_id::text THEN 'dead' ELSE new_state END, error = coalesce(causes ->> r.msg_id::text, sentence),
                last_error = CASE WHEN causes ? r.msg_id::text THEN vtq._dead_letter_error(r.queue, r.msg_id) END
            WHERE r.queue = _end_results.queue AND r.msg_id = ANY (chunk) AND r.msg_id BETWEEN first_id AND last_id
                AND (r.state = 'dead' AND new_state = 'purged') IS NOT TRUE
            RETURNING r.msg_id, r.watched_until
        )
        SELECT watched_ids || array_agg(e.msg_id) INTO watched_ids FROM ended AS e WHERE e.watched_until > at;
    END LOOP;
    IF watched_ids IS NOT NULL THEN
        PERFORM vtq._notify_waiters(queue, watched_ids);
    END IF;
END;
$$;

-- vtq._dead_letter_error: the last_error of a result; null if its message is not a dead letter.
--   index    primary keys
-- A dead letter has only the beginning of a long message, and the attempt that it names has the rest.
CREATE OR REPLACE FUNCTION vtq._dead_letter_error(queue text, msg_id bigint)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    letter jsonb;
    whole_message text;
BEGIN
    EXECUTE format('SELECT d.headers -> ''vtq_dead_letter'' FROM vtq.%I AS d WHERE d.msg_id = $1', queue || '_dlq')
    INTO letter USING msg_id;
    IF letter IS NULL THEN
        RETURN NULL;
    END IF;
    IF length(letter ->> 'error_message') >= 1000 AND has_table_privilege(to_regclass(format('vtq.%I', queue || '_attempts')), 'SELECT') THEN
        EXECUTE format(
            'SELECT a.error_message FROM vtq.%I AS a WHERE a.msg_id = $1 AND vtq._iso(a.ended_at) = $2 ORDER BY a.read_ct DESC',
            queue || '_attempts'
        ) INTO whole_message USING msg_id, letter ->> 'error_recorded_at';
    END IF;
    RETURN jsonb_build_object(
        'error_class', letter ->> 'error_class',
        'error_code', letter ->> 'error_code',
        'error_message', coalesce(whole_message, letter ->> 'error_message')
    );
END;
$$;

-- vtq._end_tracked_runs: records how scheduled runs without a request have left the queue. A purged dead letter stays dead.
--   reason   as in vtq._after_removal
--   writes   vtq._result
--   index    _result_pk
CREATE OR REPLACE FUNCTION vtq._end_tracked_runs(queue text, msg_ids bigint[], reason text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    id bigint;
BEGIN
    -- A role whose privileges were granted by hand must still be able to acknowledge. The outcome is then unknown.
    IF reason = 'postponed'
        OR NOT has_table_privilege('vtq._writable_result', 'SELECT') OR NOT has_table_privilege('vtq._writable_result', 'UPDATE')
    THEN
        RETURN;
    END IF;
    FOREACH id IN ARRAY msg_ids LOOP
        UPDATE vtq._writable_result AS r SET state = vtq._state_after(reason), ended_at = clock_timestamp()
        WHERE r.queue = queue AND r.msg_id = id AND (r.state = 'dead' AND reason = 'purged') IS NOT TRUE;
    END LOOP;
END;
$$;

-- vtq._state_after: the state of a result after a removal with this reason.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._state_after(reason text)
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT CASE reason WHEN 'dead_lettered' THEN 'dead' WHEN 'redriven' THEN 'moved' ELSE reason END $$;

-- vtq._is_requested: whether a sender has asked for the result that has this keep. A scheduled run has 0.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_requested(keep interval)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT keep > interval '0' $$;

-- vtq._notify_waiters: notifies the waiters of messages, also under the former names that they may still use.
--   writes   nothing; NOTIFY vtq_result, unless the transaction has set vtq.notify to off
CREATE OR REPLACE FUNCTION vtq._notify_waiters(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    names text[] := ARRAY[queue];
BEGIN
    IF current_setting('vtq.notify', true) = 'off' THEN
        RETURN;
    ELSIF has_table_privilege('vtq._former', 'SELECT') THEN
        names := names || ARRAY(SELECT f.name FROM vtq._former AS f WHERE f.queue = _notify_waiters.queue AND f.forwarded_since IS NOT NULL);
    END IF;
    PERFORM pg_notify('vtq_result', n.name || '/' || w.msg_id) FROM unnest(names) AS n (name) CROSS JOIN unnest(msg_ids) AS w (msg_id);
END;
$$;

-- vtq._move_requests: repeats the requests for the results of messages that have entered another queue.
--   old_ids, new_ids   their IDs in from_queue and in queue, paired by position; nulls are ignored
--   writes   vtq._result
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._move_requests(from_queue text, old_ids bigint[], queue text, new_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    INSERT INTO vtq._insertable_result (queue, msg_id, keep, expires_at)
    SELECT _move_requests.queue, i.new_id, k.keep, clock_timestamp() + k.keep
    FROM unnest(old_ids, new_ids) AS i (old_id, new_id)
    CROSS JOIN LATERAL coalesce(
        (SELECT r.keep FROM vtq._writable_result AS r WHERE r.queue = from_queue AND r.msg_id = i.old_id), vtq._default_keep()
    ) AS k (keep)
    WHERE i.old_id IS NOT NULL AND i.new_id IS NOT NULL
    ON CONFLICT DO NOTHING;
END;
$$;

-- vtq._drop_results: deletes the results of a queue that is being dropped, and notifies their waiters.
--   queue    queue name. The caller has locked its tables, so no ack is waiting for a result's row
--   returns  whether a session is watching any of them
--   writes   vtq._result
CREATE OR REPLACE FUNCTION vtq._drop_results(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    watched_ids bigint[];
BEGIN
    WITH removed AS (
        DELETE FROM vtq._writable_result AS r WHERE r.queue = _drop_results.queue RETURNING r.msg_id, r.watched_until
    )
    SELECT array_agg(r.msg_id) INTO watched_ids FROM removed AS r WHERE r.watched_until > at;
    PERFORM vtq._notify_waiters(queue, watched_ids);
    RETURN watched_ids IS NOT NULL;
END;
$$;

-- vtq._awaited_headers: adds vtq_result to the headers of an awaited message. PGMQ clients can store headers that are not an object.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._awaited_headers(headers jsonb, is_awaited boolean)
RETURNS jsonb LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN is_awaited AND (jsonb_typeof(headers) = 'object') IS NOT FALSE THEN coalesce(headers, '{}') || '{"vtq_result": true}'
        ELSE headers
    END
$$;

-- vtq._default_keep: how long a result is kept if its request does not specify that.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._default_keep()
RETURNS interval LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT interval '24 hours' $$;

-- vtq._expire_results: removes the results that are past their expiry. For a message that is still queued, it postpones the expiry.
--   returns  how many were removed or postponed, at most 10000
--   writes   vtq._result
--   index    _result_expiry, primary keys
CREATE OR REPLACE FUNCTION vtq._expire_results(queue text)
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    at timestamptz := clock_timestamp();
    expired_ids bigint[];
    queued_ids bigint[];
BEGIN
    -- A role whose privileges were granted by hand may lack this one. It then stores no results either.
    IF NOT has_table_privilege('vtq._writable_result', 'DELETE') THEN
        RETURN 0;
    END IF;
    expired_ids := ARRAY(
        SELECT r.msg_id FROM vtq._writable_result AS r WHERE r.queue = queue AND r.expires_at <= at LIMIT 10000 FOR UPDATE SKIP LOCKED
    );
    IF expired_ids <> '{}' THEN
        EXECUTE format('SELECT ARRAY(SELECT m.msg_id FROM vtq.%I AS m WHERE m.msg_id = ANY ($1))', queue) INTO queued_ids USING expired_ids;
        UPDATE vtq._writable_result AS r SET expires_at = at + greatest(r.keep, interval '1 hour') WHERE r.queue = queue AND r.msg_id = ANY (queued_ids);
        DELETE FROM vtq._writable_result AS r WHERE r.queue = queue AND r.msg_id = ANY (expired_ids) AND r.expires_at <= at;
    END IF;
    RETURN cardinality(expired_ids);
END;
$$;
