-- Sending messages.
--
-- vtq.send_batch_report (sql/core/send_keyed.sql) is the general send. Without keys or retry_until, vtq.send and vtq.send_batch
-- take a fast path: the functions of the same name in sql/per_queue/, which only insert. Most single sends with a key take
-- another one, sql/per_queue/send_keyed.sql.

-- vtq.send: sends one message to a queue. Readers see it when the caller's transaction commits.
--   queue         queue name
--   message       any JSON but SQL null: an object, array, string, number, true, false, null
--   headers       null or an object; vtq_kind is the job kind, and vtq_batch_id the batch that the message joins. Other
--                 keys that begin with vtq_ are reserved
--   delay         due this long from now, 0 to 36500 days; counted from the call, not from BEGIN
--   visible_at    due at this time instead; a time in the past means now
--   priority      a level of the queue; default 0, or the last level where the queue has no 0
--   max_attempts  attempts allowed, including the first; default the queue's
--   policy        {"backoff": {...}, "timeout": ...} of this message; default the queue's
--   expires_at    not started after this time; must be later than the due time
--   retry_until   not retried after this time
--   unique_key    at most one queued message of this kind has this key
--   unique_until  done: the key is free when the message leaves the queue · started: when a handler first starts. The
--                 default is started with on_conflict replace, and otherwise done
--   unique_for    the key also stays taken this long after success
--   on_conflict   when the key is taken: skip (default): nothing is sent, the msg_id that has it is returned · replace:
--                 the waiting message takes the new payload, headers and times · error: VT007
--   max_wait      with replace and a delay: how far later sends may postpone the message, counted from its first send
--   group_key     messages of one group run one after the other, in order
--   exclusive_key  at most exclusive_limit (a queue option) messages with one key run concurrently, in any order
--   unique_scope  kind (default): the unique key belongs to the message's kind · queue: it applies to every kind, as it
--                 does for a message without a kind
--   returns  the msg_id
--   writes   vtq.<queue>
--   raises   VT001, VT004, VT005, VT007, VT008, VT009, 22023
CREATE OR REPLACE FUNCTION vtq.send(
    queue text,
    message jsonb,
    headers jsonb DEFAULT NULL,
    delay interval DEFAULT NULL,
    visible_at timestamptz DEFAULT NULL,
    priority integer DEFAULT NULL,
    max_attempts integer DEFAULT NULL,
    policy jsonb DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    retry_until timestamptz DEFAULT NULL,
    unique_key text DEFAULT NULL,
    unique_until text DEFAULT NULL,
    unique_for interval DEFAULT NULL,
    on_conflict text DEFAULT NULL,
    max_wait interval DEFAULT NULL,
    group_key text DEFAULT NULL,
    exclusive_key text DEFAULT NULL,
    unique_scope text DEFAULT NULL
)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    per_queue_function text := vtq._per_queue_function(queue, 'send');
    id bigint;
BEGIN
    IF num_nonnulls(
        retry_until, unique_key, unique_until, unique_for, on_conflict, max_wait, group_key, exclusive_key, unique_scope
    ) > 0 THEN
        -- Calling vtq.send_report instead would add a tenth to the cost.
        IF unique_scope IS NULL AND vtq._may_send_keyed(queue, retry_until, max_wait) THEN
            EXECUTE 'SELECT (' || vtq._per_queue_function(queue, 'send_keyed') || '($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)).id'
            INTO id
            USING message, headers, delay, visible_at, priority, max_attempts, policy, expires_at, unique_key, unique_until, unique_for,
                on_conflict, group_key, exclusive_key;
        END IF;
        IF id IS NULL THEN
            SELECT s.msg_id INTO id
            FROM vtq.send_batch_report(
                queue, ARRAY[message], ARRAY[headers], delay, visible_at, priority, max_attempts, policy, expires_at, retry_until,
                ARRAY[unique_key], unique_until, unique_for, on_conflict, max_wait, ARRAY[group_key], ARRAY[exclusive_key], unique_scope
            ) AS s;
        END IF;
        RETURN id;
    END IF;
    IF to_regproc(per_queue_function) IS NULL THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    EXECUTE 'SELECT ' || per_queue_function || '($1, $2, $3, $4, $5, $6, $7, $8)' INTO id
    USING message, headers, delay, visible_at, priority, max_attempts, policy, expires_at;
    RETURN id;
END;
$$;

COMMENT ON FUNCTION vtq.send(
    text, jsonb, jsonb, interval, timestamptz, integer, integer, jsonb, timestamptz, timestamptz, text, text, interval, text,
    interval, text, text, text
)
    IS 'Sends one message to a queue and returns its msg_id: vtq.send(''orders'', ''{"id": 1}'', delay => ''5 min'').';

-- vtq.send_batch: sends several messages to a queue atomically, in one statement.
--   queue         queue name
--   messages      as in vtq.send; may be empty
--   headers       null, or one element (null or an object) for each message
--   delay .. retry_until   as in vtq.send, for all of the messages
--   unique_keys, group_keys, exclusive_keys   null, or one element for each message
--   unique_until .. max_wait, unique_scope   as in vtq.send, for all of the messages
--   returns  the msg_ids in the order of the messages
--   writes   vtq.<queue>
--   raises   VT001, VT004, VT005, VT007, VT008, VT009, 22023 with the message's position, starting at 1
CREATE OR REPLACE FUNCTION vtq.send_batch(
    queue text,
    messages jsonb[],
    headers jsonb[] DEFAULT NULL,
    delay interval DEFAULT NULL,
    visible_at timestamptz DEFAULT NULL,
    priority integer DEFAULT NULL,
    max_attempts integer DEFAULT NULL,
    policy jsonb DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    retry_until timestamptz DEFAULT NULL,
    unique_keys text[] DEFAULT NULL,
    unique_until text DEFAULT NULL,
    unique_for interval DEFAULT NULL,
    on_conflict text DEFAULT NULL,
    max_wait interval DEFAULT NULL,
    group_keys text[] DEFAULT NULL,
    exclusive_keys text[] DEFAULT NULL,
    unique_scope text DEFAULT NULL
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    per_queue_function text := vtq._per_queue_function(queue, 'send_batch');
BEGIN
    IF num_nonnulls(
        retry_until, unique_keys, unique_until, unique_for, on_conflict, max_wait, group_keys, exclusive_keys, unique_scope
    ) > 0 THEN
        RETURN QUERY
        SELECT s.msg_id
        FROM vtq.send_batch_report(
            queue, messages, headers, delay, visible_at, priority, max_attempts, policy, expires_at, retry_until, unique_keys,
            unique_until, unique_for, on_conflict, max_wait, group_keys, exclusive_keys, unique_scope
        ) AS s
        ORDER BY s.place;
        RETURN;
    END IF;
    IF to_regproc(per_queue_function) IS NULL THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    RETURN QUERY EXECUTE 'SELECT * FROM ' || per_queue_function || '($1, $2, $3, $4, $5, $6, $7, $8)'
    USING messages, headers, delay, visible_at, priority, max_attempts, policy, expires_at;
END;
$$;

COMMENT ON FUNCTION vtq.send_batch(
    text, jsonb[], jsonb[], interval, timestamptz, integer, integer, jsonb, timestamptz, timestamptz, text[], text, interval,
    text, interval, text[], text[], text
)
    IS 'Sends several messages to a queue atomically, and returns their msg_ids in input order.';

-- vtq.send_report: like vtq.send, but also returns the outcome.
--   queue .. unique_scope   as in vtq.send
--   returns  msg_id · outcome: sent · superseded: sent, and an older message that was waiting for a retry was archived ·
--            skipped: not sent, msg_id has the key · replaced: msg_id was waiting and has the new payload
--   writes   vtq.<queue>, vtq.<queue>_archive
--   raises   VT001, VT004, VT005, VT007, VT008, VT009, 22023
CREATE OR REPLACE FUNCTION vtq.send_report(
    queue text,
    message jsonb,
    headers jsonb DEFAULT NULL,
    delay interval DEFAULT NULL,
    visible_at timestamptz DEFAULT NULL,
    priority integer DEFAULT NULL,
    max_attempts integer DEFAULT NULL,
    policy jsonb DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    retry_until timestamptz DEFAULT NULL,
    unique_key text DEFAULT NULL,
    unique_until text DEFAULT NULL,
    unique_for interval DEFAULT NULL,
    on_conflict text DEFAULT NULL,
    max_wait interval DEFAULT NULL,
    group_key text DEFAULT NULL,
    exclusive_key text DEFAULT NULL,
    unique_scope text DEFAULT NULL,
    OUT msg_id bigint,
    OUT outcome text
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF unique_scope IS NULL AND vtq._may_send_keyed(queue, retry_until, max_wait) THEN
        EXECUTE 'SELECT * FROM ' || vtq._per_queue_function(queue, 'send_keyed') || '($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)'
        INTO msg_id, outcome
        USING message, headers, delay, visible_at, priority, max_attempts, policy, expires_at, unique_key, unique_until, unique_for,
            on_conflict, group_key, exclusive_key;
        IF msg_id IS NOT NULL THEN
            RETURN;
        END IF;
    END IF;
    SELECT s.msg_id, s.outcome INTO msg_id, outcome
    FROM vtq.send_batch_report(
        queue, ARRAY[message], ARRAY[headers], delay, visible_at, priority, max_attempts, policy, expires_at, retry_until,
        ARRAY[unique_key], unique_until, unique_for, on_conflict, max_wait, ARRAY[group_key], ARRAY[exclusive_key], unique_scope
    ) AS s;
END;
$$;

COMMENT ON FUNCTION vtq.send_report(
    text, jsonb, jsonb, interval, timestamptz, integer, integer, jsonb, timestamptz, timestamptz, text, text, interval, text,
    interval, text, text, text
)
    IS 'Like vtq.send, but also returns the outcome: sent, superseded, skipped or replaced.';

-- vtq._may_send_keyed: whether a single send with these arguments can try sql/per_queue/send_keyed.sql.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._may_send_keyed(queue text, retry_until timestamptz, max_wait interval)
RETURNS boolean LANGUAGE sql STABLE PARALLEL SAFE
AS $$
    SELECT retry_until IS NULL AND max_wait IS NULL AND to_regclass('vtq._shard') IS NULL
        AND to_regproc(vtq._per_queue_function(queue, 'send_keyed')) IS NOT NULL
$$;

-- vtq._check_send: validates the options of a send, and computes the messages' position in the queue.
--   queue .. expires_at   as given to vtq.send
--   returns  enqueued_at: now · ready_at: when they are due · level: their priority
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq._check_send(
    queue text,
    delay interval,
    visible_at timestamptz,
    priority integer,
    max_attempts integer,
    policy jsonb,
    expires_at timestamptz,
    OUT enqueued_at timestamptz,
    OUT ready_at timestamptz,
    OUT level smallint
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    priorities smallint[];
    backoff jsonb;
BEGIN
    SELECT q.priorities, q.backoff INTO priorities, backoff FROM vtq._queue AS q WHERE q.queue = _check_send.queue;
    IF NOT FOUND THEN
        PERFORM vtq._no_queue(queue);
    END IF;

    enqueued_at := clock_timestamp();
    ready_at := enqueued_at;
    IF num_nonnulls(delay, visible_at, expires_at) > 0 THEN
        ready_at := vtq._check_due(enqueued_at, delay, visible_at, expires_at);
    END IF;

    IF priority <> ALL (priorities) THEN
        PERFORM vtq._reject_priority(queue, priority, priorities);
    END IF;
    level := coalesce(priority, vtq._default_priority(priorities));

    IF max_attempts NOT BETWEEN 1 AND 32767 THEN
        RAISE EXCEPTION 'max_attempts % is not allowed: it must be from 1 to 32767, including the first attempt', max_attempts
            USING ERRCODE = '22023';
    END IF;
    IF policy IS NOT NULL THEN
        PERFORM vtq._check_policy(backoff, policy);
    END IF;
END;
$$;

-- vtq._check_due: validates the times of a send.
--   enqueued_at   the time of the send
--   delay .. expires_at   as given to vtq.send
--   returns  when the messages are due
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_due(
    enqueued_at timestamptz,
    delay interval,
    visible_at timestamptz,
    expires_at timestamptz,
    OUT ready_at timestamptz
)
RETURNS timestamptz
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    ready_at := enqueued_at;
    IF delay IS NOT NULL THEN
        IF visible_at IS NOT NULL THEN
            RAISE EXCEPTION 'delay % and visible_at % are mutually exclusive: specify only one', delay, visible_at
                USING ERRCODE = '22023';
        END IF;
        ready_at := enqueued_at + vtq._check_duration('delay', delay, interval '0', interval '36500 days');
    ELSIF visible_at IS NOT NULL THEN
        PERFORM vtq._check_instant('visible_at', visible_at);
        -- A time in the past means now, so that a message cannot overtake earlier ones.
        ready_at := greatest(enqueued_at, visible_at);
    END IF;
    IF expires_at IS NOT NULL THEN
        PERFORM vtq._check_instant('expires_at', expires_at);
        IF expires_at <= ready_at THEN
            RAISE EXCEPTION 'expires_at % is not after %, when the message is due: it could never run', expires_at, ready_at
                USING ERRCODE = '22023';
        END IF;
    END IF;
END;
$$;

-- vtq._check_batch: rejects an invalid batch of messages.
--   messages, headers   as given to vtq.send_batch
--   raises   22023 with the message's position, starting at 1
CREATE OR REPLACE FUNCTION vtq._check_batch(messages jsonb[], headers jsonb[])
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    missing bigint;
BEGIN
    IF messages IS NULL THEN
        RAISE EXCEPTION 'messages is null, but must be an array' USING ERRCODE = '22023';
    END IF;
    IF array_ndims(messages) > 1 THEN
        RAISE EXCEPTION 'messages has % dimensions, but must be a one-dimensional array', array_ndims(messages)
            USING ERRCODE = '22023';
    END IF;
    -- An array need not begin at 1.
    missing := array_position(messages, NULL) - array_lower(messages, 1) + 1;
    IF missing IS NOT NULL THEN
        RAISE EXCEPTION 'message % is SQL NULL: to send a JSON null, pass ''null''', missing
            USING ERRCODE = '22023', COLUMN = format('messages[%s]', missing);
    END IF;
    IF headers IS NOT NULL THEN
        IF cardinality(headers) <> cardinality(messages) THEN
            RAISE EXCEPTION 'headers has % elements, but must have one for each of the % messages',
                cardinality(headers), cardinality(messages) USING ERRCODE = '22023';
        END IF;
        -- vtq._check_headers raises the error. Calling it for every message would cost more than the insert, so the
        -- WHERE clause selects only the headers that it would reject.
        PERFORM vtq._check_headers(h.headers, h.position)
        FROM unnest(headers) WITH ORDINALITY AS h (headers, position)
        WHERE NOT vtq._are_valid_headers(h.headers);
    END IF;
END;
$$;

-- vtq._default_priority: the priority of a message that is sent without one: 0 if the queue has it, else its last.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._default_priority(priorities smallint[])
RETURNS smallint LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT CASE WHEN 0 = ANY (priorities) THEN 0::smallint ELSE priorities[cardinality(priorities)] END $$;
