-- PGMQ's send functions. Each overload delegates to pgmq._send or pgmq._send_batch.

-- pgmq.send: sends a message, and returns its msg_id.
--   msg      any JSON, or SQL NULL
--   raises   42P01 where there is no such queue; 22023
CREATE OR REPLACE FUNCTION pgmq.send(queue_name text, msg jsonb)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN NEXT pgmq._send(queue_name, msg, NULL, NULL, NULL);
END;
$$;

COMMENT ON FUNCTION pgmq.send(text, jsonb) IS 'Sends a message, and returns its msg_id.';

-- pgmq.send: the same with a delay in seconds.
CREATE OR REPLACE FUNCTION pgmq.send(queue_name text, msg jsonb, delay integer)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN NEXT pgmq._send(queue_name, msg, NULL, pgmq._length(delay), NULL);
END;
$$;

COMMENT ON FUNCTION pgmq.send(text, jsonb, integer) IS 'Sends a message with a delay in seconds.';

-- pgmq.send: the same with a time at which it becomes visible.
CREATE OR REPLACE FUNCTION pgmq.send(queue_name text, msg jsonb, delay timestamptz)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN NEXT pgmq._send(queue_name, msg, NULL, NULL, delay);
END;
$$;

COMMENT ON FUNCTION pgmq.send(text, jsonb, timestamptz) IS 'Sends a message that becomes visible at a given time.';

-- pgmq.send: the same with headers.
CREATE OR REPLACE FUNCTION pgmq.send(queue_name text, msg jsonb, headers jsonb)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN NEXT pgmq._send(queue_name, msg, headers, NULL, NULL);
END;
$$;

COMMENT ON FUNCTION pgmq.send(text, jsonb, jsonb) IS 'Sends a message with headers.';

-- pgmq.send: the same with headers and a delay in seconds.
CREATE OR REPLACE FUNCTION pgmq.send(queue_name text, msg jsonb, headers jsonb, delay integer)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN NEXT pgmq._send(queue_name, msg, headers, pgmq._length(delay), NULL);
END;
$$;

COMMENT ON FUNCTION pgmq.send(text, jsonb, jsonb, integer) IS 'Sends a message with headers and a delay in seconds.';

-- pgmq.send: the same with headers and a time at which it becomes visible.
CREATE OR REPLACE FUNCTION pgmq.send(queue_name text, msg jsonb, headers jsonb, delay timestamptz)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN NEXT pgmq._send(queue_name, msg, headers, NULL, delay);
END;
$$;

COMMENT ON FUNCTION pgmq.send(text, jsonb, jsonb, timestamptz) IS 'Sends a message with headers that becomes visible at a given time.';

-- pgmq.send_batch: sends messages atomically, and returns their msg_ids in input order.
--   raises   P0001 for an empty batch, or if the arrays differ in length; 42P01; 22023
CREATE OR REPLACE FUNCTION pgmq.send_batch(queue_name text, msgs jsonb[])
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._send_batch(queue_name, msgs, NULL, NULL, NULL);
END;
$$;

COMMENT ON FUNCTION pgmq.send_batch(text, jsonb[]) IS 'Sends messages atomically, and returns their IDs in input order.';

-- pgmq.send_batch: the same with a delay in seconds.
CREATE OR REPLACE FUNCTION pgmq.send_batch(queue_name text, msgs jsonb[], delay integer)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._send_batch(queue_name, msgs, NULL, pgmq._length(delay), NULL);
END;
$$;

COMMENT ON FUNCTION pgmq.send_batch(text, jsonb[], integer) IS 'Sends messages with a delay in seconds.';

-- pgmq.send_batch: the same with a time at which they become visible.
CREATE OR REPLACE FUNCTION pgmq.send_batch(queue_name text, msgs jsonb[], delay timestamptz)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._send_batch(queue_name, msgs, NULL, NULL, delay);
END;
$$;

COMMENT ON FUNCTION pgmq.send_batch(text, jsonb[], timestamptz) IS 'Sends messages that become visible at a given time.';

-- pgmq.send_batch: the same with headers.
CREATE OR REPLACE FUNCTION pgmq.send_batch(queue_name text, msgs jsonb[], headers jsonb[])
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._send_batch(queue_name, msgs, headers, NULL, NULL);
END;
$$;

COMMENT ON FUNCTION pgmq.send_batch(text, jsonb[], jsonb[]) IS 'Sends messages with headers.';

-- pgmq.send_batch: the same with headers and a delay in seconds.
CREATE OR REPLACE FUNCTION pgmq.send_batch(queue_name text, msgs jsonb[], headers jsonb[], delay integer)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._send_batch(queue_name, msgs, headers, pgmq._length(delay), NULL);
END;
$$;

COMMENT ON FUNCTION pgmq.send_batch(text, jsonb[], jsonb[], integer) IS 'Sends messages with headers and a delay in seconds.';

-- pgmq.send_batch: the same with headers and a time at which they become visible.
CREATE OR REPLACE FUNCTION pgmq.send_batch(queue_name text, msgs jsonb[], headers jsonb[], delay timestamptz)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._send_batch(queue_name, msgs, headers, NULL, delay);
END;
$$;

COMMENT ON FUNCTION pgmq.send_batch(text, jsonb[], jsonb[], timestamptz) IS 'Sends messages with headers that become visible at a given time.';

-- pgmq._send: sends a message with the per-queue send function, as vtq.send does.
--   queue_name   the name as given
--   msg, headers
--   delay, visible_at   as in vtq.send; null: visible now
--   returns  the msg_id
-- Some clients give the JSON null where they have no headers.
CREATE OR REPLACE FUNCTION pgmq._send(queue_name text, msg jsonb, headers jsonb, delay interval, visible_at timestamptz)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass := pgmq._table(queue_name);
    id bigint;
BEGIN
    IF pgmq._is_bound_for(relation, true) THEN
        RETURN (SELECT b FROM pgmq._send_bound(relation, queue_name, ARRAY[msg], ARRAY[headers], delay, visible_at) AS b);
    ELSIF msg IS NULL THEN
        PERFORM pgmq._check_copies(queue_name);
        RETURN (SELECT n FROM pgmq._send_nullable(queue_name, ARRAY[msg], ARRAY[headers], delay, visible_at) AS n);
    END IF;
    EXECUTE 'SELECT ' || pgmq._per_queue_function(pgmq._queue(queue_name), 'send') || '($1, $2, $3, $4)'
    INTO id USING msg, nullif(headers, 'null'), delay, visible_at;
    RETURN id;
END;
$$;

-- pgmq._send_batch: the same for many messages, with the queue's own send_batch.
CREATE OR REPLACE FUNCTION pgmq._send_batch(
    queue_name text,
    msgs jsonb[],
    headers jsonb[],
    delay interval,
    visible_at timestamptz
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass := pgmq._table(queue_name);
BEGIN
    PERFORM pgmq._check_batch(msgs, headers);
    IF pgmq._is_bound_for(relation, true) THEN
        RETURN QUERY SELECT * FROM pgmq._send_bound(relation, queue_name, msgs, headers, delay, visible_at);
        RETURN;
    END IF;
    PERFORM pgmq._check_copies(queue_name);
    IF num_nulls(VARIADIC msgs) > 0 THEN
        RETURN QUERY SELECT * FROM pgmq._send_nullable(queue_name, msgs, headers, delay, visible_at);
        RETURN;
    END IF;
    RETURN QUERY EXECUTE 'SELECT * FROM ' || vtq._per_queue_function(pgmq._queue(queue_name), 'send_batch')
        || '($1, $2, $3, $4, NULL, NULL, NULL, NULL)'
    USING msgs, array_replace(headers, 'null', NULL), delay, visible_at;
END;
$$;

-- pgmq._check_batch: rejects an empty batch, and headers that do not match the messages.
--   raises   P0001, with PGMQ's messages
CREATE OR REPLACE FUNCTION pgmq._check_batch(msgs jsonb[], headers jsonb[])
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF cardinality(msgs) > 0 IS NOT TRUE THEN
        RAISE EXCEPTION 'msgs cannot be NULL or empty';
    ELSIF cardinality(headers) <> cardinality(msgs) THEN
        RAISE EXCEPTION 'headers array length (%) must match msgs array length (%)', cardinality(headers), cardinality(msgs);
    END IF;
END;
$$;

-- pgmq._send_nullable: sends messages of which some are SQL NULL, which the queue's own send functions reject.
--   arguments   as in pgmq._send_batch
CREATE OR REPLACE FUNCTION pgmq._send_nullable(
    queue_name text,
    msgs jsonb[],
    headers jsonb[],
    delay interval,
    visible_at timestamptz
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    vtq_name text := pgmq._queue(queue_name);
    due record := vtq._check_send(vtq_name, delay, visible_at, NULL, NULL, NULL, NULL);
BEGIN
    headers := array_replace(headers, 'null', NULL);
    PERFORM vtq._check_batch(array_replace(msgs, NULL, 'null'), headers);
    RETURN QUERY EXECUTE format(
        'INSERT INTO vtq.%I (enqueued_at, ready_at, vt, priority, headers, message)'
        ' SELECT $1, $2, $2, $3, unnest($4), unnest($5) RETURNING msg_id', vtq_name
    ) USING due.enqueued_at, due.ready_at, due.level, headers, msgs;
END;
$$;

-- pgmq._send_bound: sends messages for a role that has to go through the queue's table: see pgmq._is_bound.
--   relation   that table
--   the rest   as in pgmq._send_batch
--   raises   42501 with the grant that is missing
CREATE OR REPLACE FUNCTION pgmq._send_bound(
    relation regclass,
    queue_name text,
    msgs jsonb[],
    headers jsonb[],
    delay interval,
    visible_at timestamptz
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    error_hint text;
    insertion text := format(
        'INSERT INTO %s (vt, message, headers) SELECT $3, m.message, m.headers'
        ' FROM unnest($1, $2) WITH ORDINALITY AS m (message, headers, place) ORDER BY m.place RETURNING msg_id', relation
    );
    due timestamptz := coalesce(visible_at, clock_timestamp() + coalesce(delay, '0'));
BEGIN
    headers := array_replace(headers, 'null', NULL);
    -- The handler below only adds a hint. It costs a subtransaction, so only the first send of a transaction uses it.
    IF current_setting('vtq.has_sent_through_table', true) = 'on' THEN
        RETURN QUERY EXECUTE insertion USING msgs, headers, due;
        RETURN;
    END IF;
    BEGIN
        RETURN QUERY EXECUTE insertion USING msgs, headers, due;
        PERFORM set_config('vtq.has_sent_through_table', 'on', true);
    EXCEPTION WHEN insufficient_privilege THEN
        GET STACKED DIAGNOSTICS error_hint = PG_EXCEPTION_HINT;
        RAISE EXCEPTION '%', SQLERRM USING ERRCODE = '42501', HINT = coalesce(
            nullif(error_hint, ''),
            format('Grant the privileges to send: SELECT vtq.grant(%L, %L, ''send'');', pgmq._queue(queue_name), current_user)
        );
    END;
END;
$$;

-- pgmq._length: converts a delay in seconds to an interval.
--   returns  null, meaning visible immediately, if seconds is null, zero or negative
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION pgmq._length(seconds integer)
RETURNS interval
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
AS $$
    SELECT CASE WHEN seconds > 0 THEN pg_catalog.make_interval(secs => seconds) END
$$;
