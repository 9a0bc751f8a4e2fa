-- Message descriptions: a message and its options as one JSON object. This file defines the keys and their types. The
-- functions that send check the ranges of the values, and how they combine.

-- vtq.enqueue: sends the messages that JSON objects describe, atomically.
--   messages  one description, or an array of them, with the keys of vtq._description_keys. queue and payload are required.
--             A duration is a number of seconds or text such as "5m". A time is ISO 8601 text with an offset. A JSON null
--             selects the default, except as the payload
--   defaults  the keys for each description that lacks them
--   returns  one row per message, in input order, as in vtq.send_batch_report
--   writes   as vtq.send_batch_report; vtq._result for keep_result
--   raises   VT001, VT004, VT005, VT007, VT008, VT009, 22023; nothing is sent then
CREATE OR REPLACE FUNCTION vtq.enqueue(messages jsonb, defaults jsonb DEFAULT NULL)
RETURNS TABLE (place bigint, msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    description jsonb := CASE WHEN messages -> 1 IS NULL THEN coalesce(messages -> 0, messages) END;
    fields jsonb;
    headers jsonb;
    send regproc;
    o record;
    sent record;
BEGIN
    IF jsonb_typeof(defaults) NOT IN ('object', 'null') THEN
        RAISE EXCEPTION 'defaults is a JSON %, but must be an object', jsonb_typeof(defaults) USING ERRCODE = '22023';
    END IF;
    IF (jsonb_typeof(description) = 'object' AND description ? 'payload') IS NOT TRUE THEN
        RETURN QUERY SELECT * FROM vtq._enqueue_descriptions(messages, coalesce(nullif(defaults, 'null'), '{}'));
        RETURN;
    END IF;

    -- One message takes the fast paths of single sends. The payload is kept apart, because || would rebuild it.
    fields := description - 'payload';
    IF defaults <> 'null' THEN
        fields := defaults - 'payload' || fields;
    END IF;
    place := 1;
    outcome := 'sent';
    -- The server prepares each expression again in every transaction, so a job without options passes very few.
    IF fields - '{queue,kind}'::text[] = ANY (ARRAY['{}', '{"headers": {}}']::jsonb[]) THEN
        send := to_regproc(vtq._per_queue_function(fields ->> 'queue', 'send'));
        IF send IS NOT NULL AND jsonb_typeof(fields -> 'queue') = 'string' AND vtq._is_kind(fields -> 'kind') THEN
            EXECUTE 'SELECT ' || send || '($1, $2, NULL, NULL, NULL, NULL, NULL, NULL)' INTO msg_id
            USING description -> 'payload', jsonb_build_object('vtq_kind', fields -> 'kind');
            RETURN NEXT;
            RETURN;
        END IF;
    END IF;
    headers := vtq._described_headers(fields, 'the message');
    IF fields - '{queue,kind,headers,unique_key}'::text[] = '{}' AND jsonb_typeof(fields -> 'queue') = 'string' THEN
        IF fields ? 'unique_key' AND fields -> 'unique_key' <> 'null' THEN
            sent := vtq.send_report(fields ->> 'queue', description -> 'payload', headers, unique_key => vtq._described_text(fields, 'unique_key', 'the message'));
            msg_id := sent.msg_id;
            outcome := sent.outcome;
        ELSE
            msg_id := vtq.send(fields ->> 'queue', description -> 'payload', headers);
        END IF;
        RETURN NEXT;
        RETURN;
    END IF;
    o := vtq._described_options(fields, 'the message');
    IF coalesce(fields ->> 'unique_key', fields ->> 'group_key', fields ->> 'exclusive_key') IS NULL THEN
        msg_id := vtq.send(
            o.queue, description -> 'payload', headers, o.delay, o.visible_at, o.priority, o.max_attempts, o.policy, o.expires_at,
            o.retry_until, NULL, o.unique_until, o.unique_for, o.on_conflict, o.max_wait,
            unique_scope => vtq._described_text(fields, 'unique_scope', 'the message')
        );
    ELSE
        sent := vtq.send_report(
            o.queue, description -> 'payload', headers, o.delay, o.visible_at, o.priority, o.max_attempts, o.policy, o.expires_at,
            o.retry_until, vtq._described_text(fields, 'unique_key', 'the message'), o.unique_until, o.unique_for, o.on_conflict,
            o.max_wait, vtq._described_text(fields, 'group_key', 'the message'), vtq._described_text(fields, 'exclusive_key', 'the message'),
            vtq._described_text(fields, 'unique_scope', 'the message')
        );
        msg_id := sent.msg_id;
        outcome := sent.outcome;
    END IF;
    IF o.keep_result IS NOT NULL THEN
        PERFORM vtq._request_results(o.queue, ARRAY[msg_id], o.keep_result);
    END IF;
    RETURN NEXT;
END;
$$;

COMMENT ON FUNCTION vtq.enqueue(jsonb, jsonb)
    IS 'Sends the messages that JSON objects describe, and returns their IDs and outcomes in input order: SELECT * FROM vtq.enqueue(''{"queue": "orders", "payload": {"id": 1}, "delay": "5m"}'').';

-- vtq._description_keys: the keys of a description.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._description_keys()
RETURNS text[] LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT '{queue,payload,kind,headers,delay,visible_at,priority,max_attempts,backoff,timeout,expires_at,retry_until,unique_key,unique_scope,unique_until,unique_for,on_conflict,max_wait,group_key,exclusive_key,batch_id,keep_result}'::text[]
$$;

-- vtq._enqueue_descriptions: vtq.enqueue for any number of messages. Consecutive ones with the same options form one send.
--   messages, returns, raises   as in vtq.enqueue
--   defaults  an object
-- If the first sends are short, the options probably differ throughout, and vtq._enqueue_plain may send the rest.
CREATE OR REPLACE FUNCTION vtq._enqueue_descriptions(messages jsonb, defaults jsonb)
RETURNS TABLE (place bigint, msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    -- The keys whose values can differ within one send.
    own_keys CONSTANT text[] := '{payload,kind,headers,unique_key,group_key,exclusive_key}';
    -- As in vtq.send_batch, these are an error only if no message of the call has a unique key.
    unique_options CONSTANT text[] := '{unique_scope,unique_until,unique_for,on_conflict,max_wait}';
    has_unique_key boolean;
    description jsonb;
    position_ct bigint := 0;
    own jsonb;
    -- Text, because jsonb's equality ignores the digits of a number: 1.0 = 1.
    previous text;
    fields jsonb;
    payload jsonb;
    header jsonb;
    -- The send that is being collected.
    options jsonb;
    first_place bigint := 1;
    send_ct integer := 0;
    payloads jsonb[] := '{}';
    headers jsonb[] := '{}';
    unique_keys text[] := '{}';
    group_keys text[] := '{}';
    exclusive_keys text[] := '{}';
BEGIN
    IF jsonb_typeof(messages) = 'object' THEN
        messages := jsonb_build_array(messages);
    ELSIF jsonb_typeof(messages) IS DISTINCT FROM 'array' THEN
        RAISE EXCEPTION 'messages is %, but must be an object or an array of objects', coalesce('a JSON ' || jsonb_typeof(messages), 'null')
            USING ERRCODE = '22023', HINT = 'If your driver encodes a jsonb parameter itself, pass the text as $1::text::jsonb.';
    END IF;
    FOR description IN SELECT jsonb_array_elements(messages) LOOP
        position_ct := position_ct + 1;
        IF jsonb_typeof(description) <> 'object' THEN
            RAISE EXCEPTION 'message % is a JSON %, but must be an object with a queue and a payload', position_ct, jsonb_typeof(description)
                USING ERRCODE = '22023';
        END IF;
        own := description - '{payload,unique_key,group_key,exclusive_key}'::text[];
        payload := coalesce(description -> 'payload', defaults -> 'payload');
        IF payload IS NULL THEN
            -- A misspelled key is the more helpful error.
            PERFORM vtq._check_description_keys(own, vtq._description_keys(), 'message ' || position_ct);
            RAISE EXCEPTION 'message % has no key "payload": for a job without arguments, pass {}', position_ct USING ERRCODE = '22023';
        END IF;
        IF own::text IS DISTINCT FROM previous THEN
            previous := own::text;
            fields := defaults || own;
            IF fields - own_keys <> options THEN
                IF has_unique_key IS NULL AND (options || fields) ?| unique_options THEN
                    has_unique_key := EXISTS (
                        SELECT FROM jsonb_array_elements(messages) AS m (description)
                        WHERE coalesce(m.description -> 'unique_key', defaults -> 'unique_key') <> 'null'
                    );
                END IF;
                IF has_unique_key AND num_nonnulls(VARIADIC unique_keys) = 0 THEN
                    options := options - unique_options;
                END IF;
                RETURN QUERY SELECT * FROM vtq._send_described(options, first_place, payloads, headers, unique_keys, group_keys, exclusive_keys);
                send_ct := send_ct + 1;
                IF send_ct = 4 AND position_ct <= 40 THEN
                    IF vtq._are_plain_descriptions(messages, defaults, position_ct) THEN
                        RETURN QUERY SELECT * FROM vtq._enqueue_plain(messages, defaults, position_ct);
                        RETURN;
                    END IF;
                END IF;
                first_place := position_ct;
                options := NULL;
                payloads := '{}';
                headers := '{}';
                unique_keys := '{}';
                group_keys := '{}';
                exclusive_keys := '{}';
            END IF;
            IF options IS NULL THEN
                options := fields - own_keys;
            END IF;
            header := vtq._described_headers(fields, 'message ' || position_ct);
            -- The send would report a position within its own messages.
            IF first_place > 1 AND NOT vtq._are_valid_headers(header - 'vtq_batch_id') THEN
                PERFORM vtq._check_headers(header - 'vtq_batch_id', position_ct);
            END IF;
        END IF;
        payloads := array_append(payloads, payload);
        headers := array_append(headers, header);
        unique_keys := array_append(unique_keys, vtq._described_key(description, defaults, 'unique_key', position_ct));
        group_keys := array_append(group_keys, vtq._described_key(description, defaults, 'group_key', position_ct));
        exclusive_keys := array_append(exclusive_keys, vtq._described_key(description, defaults, 'exclusive_key', position_ct));
    END LOOP;
    IF has_unique_key AND num_nonnulls(VARIADIC unique_keys) = 0 THEN
        options := options - unique_options;
    END IF;
    -- An empty send still checks its queue and its options.
    IF position_ct > 0 OR defaults ? 'queue' THEN
        RETURN QUERY
        SELECT * FROM vtq._send_described(coalesce(options, defaults), first_place, payloads, headers, unique_keys, group_keys, exclusive_keys);
    END IF;
END;
$$;

-- vtq._send_described: sends consecutive messages of vtq.enqueue that have the same options.
--   options      the keys that their descriptions share
--   first_place  the position of the first one in the call
--   payloads .. exclusive_keys   one element for each message
--   returns, raises   as in vtq.enqueue
CREATE OR REPLACE FUNCTION vtq._send_described(
    options jsonb,
    first_place bigint,
    payloads jsonb[],
    headers jsonb[],
    unique_keys text[],
    group_keys text[],
    exclusive_keys text[]
)
RETURNS TABLE (place bigint, msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    o record := vtq._described_options(options, 'message ' || first_place);
    unique_scope text := vtq._described_text(options, 'unique_scope', 'message ' || first_place);
    ids bigint[];
    outcomes text[];
    taken integer;
BEGIN
    unique_keys := CASE WHEN num_nonnulls(VARIADIC unique_keys) > 0 THEN unique_keys END;
    group_keys := CASE WHEN num_nonnulls(VARIADIC group_keys) > 0 THEN group_keys END;
    exclusive_keys := CASE WHEN num_nonnulls(VARIADIC exclusive_keys) > 0 THEN exclusive_keys END;
    IF num_nonnulls(unique_keys, group_keys, exclusive_keys) = 0 THEN
        -- Without keys, the send takes its fast path, and needs only the grant send.
        ids := ARRAY(SELECT vtq.send_batch(
            o.queue, payloads, headers, o.delay, o.visible_at, o.priority, o.max_attempts, o.policy, o.expires_at, o.retry_until,
            NULL, o.unique_until, o.unique_for, o.on_conflict, o.max_wait, unique_scope => unique_scope
        ));
    ELSE
        -- With on_conflict error, the send would report a position within its own messages.
        SELECT array_agg(s.msg_id), array_agg(s.outcome) INTO ids, outcomes
        FROM vtq.send_batch_report(
            o.queue, payloads, headers, o.delay, o.visible_at, o.priority, o.max_attempts, o.policy, o.expires_at, o.retry_until,
            unique_keys, o.unique_until, o.unique_for, CASE o.on_conflict WHEN 'error' THEN 'skip' ELSE o.on_conflict END, o.max_wait,
            group_keys, exclusive_keys, unique_scope
        ) AS s;
        taken := array_position(outcomes, 'skipped');
        IF o.on_conflict = 'error' AND taken IS NOT NULL THEN
            PERFORM vtq._key_taken(o.queue, unique_keys[taken], ids[taken], first_place + taken - 1, true);
        END IF;
    END IF;
    IF o.keep_result IS NOT NULL THEN
        PERFORM vtq._request_results(o.queue, ids, o.keep_result) WHERE ids <> '{}';
    END IF;
    RETURN QUERY
    SELECT first_place + s.n - 1, s.id, coalesce(s.result, 'sent') FROM unnest(ids, outcomes) WITH ORDINALITY AS s (id, result, n);
END;
$$;

-- vtq._described_options: checks the keys of a description, and converts its options to the arguments of vtq.send.
--   fields   a description, with or without its payload
--   subject  what an error calls it, such as "message 3"
--   returns  queue .. max_wait   as in vtq.send · keep_result: how long the result is kept; null: no result
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._described_options(
    fields jsonb,
    subject text,
    OUT queue text,
    OUT delay interval,
    OUT visible_at timestamptz,
    OUT priority integer,
    OUT max_attempts integer,
    OUT policy jsonb,
    OUT expires_at timestamptz,
    OUT retry_until timestamptz,
    OUT unique_until text,
    OUT unique_for interval,
    OUT on_conflict text,
    OUT max_wait interval,
    OUT keep_result interval
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF fields - vtq._description_keys() <> '{}' THEN
        PERFORM vtq._check_description_keys(fields, vtq._description_keys(), subject);
    END IF;
    queue := vtq._described_text(fields, 'queue', subject);
    -- The server prepares each expression again in every transaction, so absent keys are skipped.
    IF fields ? 'delay' THEN
        delay := vtq._described_duration(fields, 'delay', subject);
    END IF;
    IF fields ? 'max_attempts' THEN
        max_attempts := vtq._described_integer(fields, 'max_attempts', subject);
    END IF;
    IF fields ->> 'backoff' IS NOT NULL THEN
        policy := jsonb_build_object('backoff', fields -> 'backoff');
    END IF;
    IF fields ->> 'timeout' IS NOT NULL THEN
        policy := coalesce(policy, '{}') || jsonb_build_object('timeout', nullif(fields -> 'timeout', '"none"'));
    END IF;
    IF fields ?| '{priority,batch_id,keep_result}' THEN
        priority := vtq._described_integer(fields, 'priority', subject);
        IF fields ->> 'batch_id' IS NOT NULL AND NOT vtq._is_batch_id(fields -> 'batch_id') THEN
            PERFORM vtq._reject_value('batch_id', fields -> 'batch_id', subject, 'the ID of a batch');
        END IF;
        IF fields -> 'keep_result' = 'true' THEN
            keep_result := vtq._default_keep();
        ELSIF fields -> 'keep_result' <> 'false' THEN
            keep_result := vtq._described_duration(fields, 'keep_result', subject);
        END IF;
    END IF;
    IF fields ?| '{visible_at,expires_at,retry_until}' THEN
        visible_at := CASE WHEN fields ->> 'visible_at' IS NOT NULL THEN vtq._described_time(fields, 'visible_at', subject) END;
        expires_at := CASE WHEN fields ->> 'expires_at' IS NOT NULL THEN vtq._described_time(fields, 'expires_at', subject) END;
        retry_until := CASE WHEN fields ->> 'retry_until' IS NOT NULL THEN vtq._described_time(fields, 'retry_until', subject) END;
    END IF;
    IF fields ?| '{unique_until,unique_for,on_conflict,max_wait}' THEN
        unique_until := vtq._described_text(fields, 'unique_until', subject);
        unique_for := vtq._described_duration(fields, 'unique_for', subject);
        on_conflict := vtq._described_text(fields, 'on_conflict', subject);
        max_wait := vtq._described_duration(fields, 'max_wait', subject);
    END IF;
    IF queue IS NULL THEN
        RAISE EXCEPTION '% has no key "queue"', subject USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._check_description_keys: rejects a description that has a key which is not in a list.
--   subject  as in vtq._described_options
--   raises   22023 with the list
CREATE OR REPLACE FUNCTION vtq._check_description_keys(fields jsonb, keys text[], subject text)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
DECLARE
    key text := (SELECT k FROM jsonb_object_keys(fields - keys) AS k LIMIT 1);
BEGIN
    IF key IS NOT NULL THEN
        RAISE EXCEPTION 'key "%" of % is not known: the valid keys are %', left(key, 80), subject, array_to_string(keys, ', ')
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._described_headers: the headers of a description, with its kind and its batch_id.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._described_headers(fields jsonb, subject text)
RETURNS jsonb LANGUAGE sql STABLE
AS $$
    SELECT CASE
        WHEN jsonb_typeof(fields -> 'headers') NOT IN ('object', 'null') THEN vtq._reject_value('headers', fields -> 'headers', subject, 'an object')
        WHEN NOT vtq._is_kind(nullif(fields -> 'kind', 'null')) THEN vtq._reject_value('kind', fields -> 'kind', subject, 'a string of 1 to 200 characters')
        WHEN coalesce(fields ->> 'kind', fields ->> 'batch_id') IS NULL THEN nullif(fields -> 'headers', 'null')
        ELSE coalesce(nullif(fields -> 'headers', 'null'), '{}')
            || jsonb_strip_nulls(jsonb_build_object('vtq_kind', fields -> 'kind', 'vtq_batch_id', fields ->> 'batch_id'))
    END
$$;

-- vtq._described_text: the value of a key that must be a string; null if the description lacks it.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._described_text(fields jsonb, key text, subject text)
RETURNS text LANGUAGE sql STABLE
AS $$
    SELECT CASE
        WHEN jsonb_typeof(fields -> key) NOT IN ('string', 'null') THEN vtq._reject_value(key, fields -> key, subject, 'a string')::text
        ELSE fields ->> key
    END
$$;

-- vtq._described_key: vtq._described_text of the message at a position, or else of the defaults.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._described_key(description jsonb, defaults jsonb, key text, place bigint)
RETURNS text LANGUAGE sql STABLE
AS $$
    SELECT CASE
        WHEN description ? key THEN vtq._described_text(description, key, 'message ' || place)
        WHEN defaults ? key THEN vtq._described_text(defaults, key, 'message ' || place)
    END
$$;

-- vtq._described_integer: the value of a key that must be an integer; null if the description lacks it.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._described_integer(fields jsonb, key text, subject text)
RETURNS integer LANGUAGE sql STABLE
AS $$
    SELECT CASE
        WHEN fields -> key @@ 'strict $.floor() == $ && $.abs() < 2147483648' THEN (fields -> key)::integer
        WHEN fields ->> key IS NOT NULL THEN vtq._reject_value(key, fields -> key, subject, 'an integer')::integer
    END
$$;

-- vtq._described_duration: the value of a key that must be a duration; null if the description lacks it.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._described_duration(fields jsonb, key text, subject text)
RETURNS interval LANGUAGE sql STABLE
AS $$
    SELECT CASE
        WHEN jsonb_typeof(fields -> key) = 'number' THEN vtq._interval((fields -> key)::numeric)
        WHEN fields ->> key IS NOT NULL THEN vtq._described_length(fields, key, subject)
    END
$$;

-- vtq._described_length: parses the value of a key that must be a duration, and is not a number.
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._described_length(fields jsonb, key text, subject text)
RETURNS interval
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    seconds numeric := vtq._length(fields ->> key);
BEGIN
    IF seconds IS NULL THEN
        PERFORM vtq._reject_value(key, fields -> key, subject, 'a number of seconds, or a duration such as "5 min"');
    END IF;
    RETURN vtq._interval(seconds);
END;
$$;

-- vtq._described_time: converts the value of a key that must be a time.
--   raises   22023
-- Without an offset, the time would depend on the session's time zone.
CREATE OR REPLACE FUNCTION vtq._described_time(fields jsonb, key text, subject text)
RETURNS timestamptz
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF (fields ->> key) COLLATE "C" ~* '^[0-9]{4}-[0-9]{2}-[0-9]{2}[T ][0-9]{2}:[0-9]{2}(:[0-9]{2}([.][0-9]+)?)? ?(Z|[+-][0-9]{2}(:?[0-9]{2}){0,2})$' THEN
        BEGIN
            RETURN (fields ->> key)::timestamptz;
        EXCEPTION WHEN data_exception THEN
            NULL;
        END;
    END IF;
    RETURN vtq._reject_value(key, fields -> key, subject, 'a time from the year 1 to 9999 with an offset, such as "2030-01-31T09:00:00Z"');
END;
$$;

-- vtq._reject_value: raises the error for an invalid value in a description.
--   subject  as in vtq._described_options
--   rule     what the value must be
--   returns  never. The type lets an expression call it
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._reject_value(key text, value jsonb, subject text, rule text)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RAISE EXCEPTION 'key "%" of % is %, but must be %', key, subject, left(value::text, 80), rule USING ERRCODE = '22023';
END;
$$;
