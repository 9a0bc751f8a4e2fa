-- PGMQ's functions for topics. A binding is a subscription (sql/topics/), and a routing key is a topic.
-- They use the view pgmq.topic_bindings and check their own arguments, because a role with only PGMQ's grants may call no
-- function of schema vtq, and because clients compare PGMQ's error messages.

-- pgmq.bind_topic: subscribes a queue to the routing keys that match a pattern.
--   pattern   words between dots; * stands for one word, # for any number of characters
--   writes   pgmq.topic_bindings, unless the binding exists
--   raises   P0001
CREATE OR REPLACE FUNCTION pgmq.bind_topic(pattern text, queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq.validate_topic_pattern(pattern), pgmq._check_given('queue_name', queue_name);
    -- Keeps the queue from being dropped before this transaction ends.
    PERFORM pg_advisory_xact_lock_shared(hashtextextended('vtq.queue.' || pgmq._queue(queue_name), 0));
    PERFORM pgmq._check_known(queue_name);
    -- A snapshot may still list a queue that has been dropped.
    PERFORM pgmq._table(queue_name);
    INSERT INTO pgmq.topic_bindings (pattern, queue_name) VALUES (bind_topic.pattern, bind_topic.queue_name);
END;
$$;

COMMENT ON FUNCTION pgmq.bind_topic(text, text)
    IS 'Subscribes a queue to the routing keys that match a pattern: pgmq.bind_topic(''logs.*'', ''logs'').';

-- pgmq.unbind_topic: removes a binding.
--   returns  whether it existed
CREATE OR REPLACE FUNCTION pgmq.unbind_topic(pattern text, queue_name text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq._check_given('pattern', pattern), pgmq._check_given('queue_name', queue_name);
    DELETE FROM pgmq.topic_bindings AS t
    WHERE t.pattern = unbind_topic.pattern AND pgmq._queue(t.queue_name) = pgmq._queue(unbind_topic.queue_name);
    RETURN FOUND;
END;
$$;

COMMENT ON FUNCTION pgmq.unbind_topic(text, text) IS 'Removes a topic binding. Returns false if it does not exist.';

-- pgmq.list_topic_bindings: all bindings, newest first.
CREATE OR REPLACE FUNCTION pgmq.list_topic_bindings()
RETURNS TABLE (pattern text, queue_name text, bound_at timestamptz, compiled_regex text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY
    SELECT t.pattern, t.queue_name, t.bound_at, t.compiled_regex
    FROM pgmq.topic_bindings AS t
    ORDER BY t.bound_at DESC, t.pattern, t.queue_name;
END;
$$;

COMMENT ON FUNCTION pgmq.list_topic_bindings() IS 'Lists all topic bindings, newest first.';

-- pgmq.list_topic_bindings: the same for one queue.
-- An argument and a column have the same name, which PL/pgSQL does not allow.
CREATE OR REPLACE FUNCTION pgmq.list_topic_bindings(queue_name text)
RETURNS TABLE (pattern text, queue_name text, bound_at timestamptz, compiled_regex text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT t.pattern, t.queue_name, t.bound_at, t.compiled_regex
    FROM pgmq.list_topic_bindings() AS t
    WHERE pgmq._queue(t.queue_name) = pgmq._queue($1)
$$;

COMMENT ON FUNCTION pgmq.list_topic_bindings(text) IS 'Lists a queue''s topic bindings.';

-- pgmq.test_routing: the bindings that match a routing key.
--   returns  a row for each pattern that matches
CREATE OR REPLACE FUNCTION pgmq.test_routing(routing_key text)
RETURNS TABLE (pattern text, queue_name text, compiled_regex text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq.validate_routing_key(routing_key);
    RETURN QUERY
    SELECT t.pattern, t.queue_name, t.compiled_regex
    FROM pgmq.topic_bindings AS t
    WHERE routing_key ~ t.compiled_regex
    ORDER BY t.pattern, t.queue_name;
END;
$$;

COMMENT ON FUNCTION pgmq.test_routing(text) IS 'Returns the bindings that match a routing key.';

-- pgmq.validate_routing_key: rejects an invalid routing key.
--   returns  true
--   raises   P0001
CREATE OR REPLACE FUNCTION pgmq.validate_routing_key(routing_key text)
RETURNS boolean
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq._check_topic('routing_key', routing_key, '^[A-Za-z0-9._-]+$', 'hyphens, and underscores');
    RETURN true;
END;
$$;

COMMENT ON FUNCTION pgmq.validate_routing_key(text) IS 'Raises an error if a routing key is invalid.';

-- pgmq.validate_topic_pattern: rejects an invalid topic pattern.
--   returns  true
--   raises   P0001
CREATE OR REPLACE FUNCTION pgmq.validate_topic_pattern(pattern text)
RETURNS boolean
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq._check_topic('pattern', pattern, '^[A-Za-z0-9._*#-]+$', 'hyphens, underscores, *, and #');
    RETURN true;
END;
$$;

COMMENT ON FUNCTION pgmq.validate_topic_pattern(text) IS 'Raises an error if a topic pattern is invalid.';

-- pgmq._check_topic: rejects an invalid routing key or topic pattern.
--   argument     its name in the message
--   characters   a regular expression for the allowed characters · allowed: the end of their list in the message
--   raises   P0001, with PGMQ's messages
CREATE OR REPLACE FUNCTION pgmq._check_topic(argument text, value text, characters text, allowed text)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
DECLARE
    problem text := CASE
        WHEN value !~ characters THEN format('contains invalid characters. Only alphanumeric, dots, %s are allowed', allowed)
        WHEN value LIKE '.%' THEN 'cannot start with a dot'
        WHEN value LIKE '%.' THEN 'cannot end with a dot'
        WHEN value LIKE '%..%' THEN 'cannot contain consecutive dots'
        WHEN value LIKE '%**%' THEN 'cannot contain consecutive stars (**). Use # for multi-segment matching'
        WHEN value LIKE '%##%' THEN 'cannot contain consecutive hashes (##). A single # already matches zero or more segments'
        WHEN value ~ '[*#][*#]' THEN 'cannot contain adjacent wildcards (*# or #*). Separate wildcards with dots'
    END;
BEGIN
    PERFORM pgmq._check_given(argument, value);
    IF length(value) > 255 THEN
        RAISE EXCEPTION '% length cannot exceed 255 characters, got % characters', argument, length(value);
    ELSIF problem IS NOT NULL THEN
        RAISE EXCEPTION '% %. Got: %', argument, problem, value;
    END IF;
END;
$$;

-- pgmq.send_topic: sends a message to each queue that has a pattern for the key.
--   delay     seconds until it is visible
--   returns  how many queues got it
--   raises   P0001
CREATE OR REPLACE FUNCTION pgmq.send_topic(routing_key text, msg jsonb, headers jsonb, delay integer)
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    target record;
    queue_ct integer := 0;
BEGIN
    PERFORM pgmq.validate_routing_key(routing_key);
    -- PGMQ rejects these two here, although pgmq.send accepts them.
    IF msg IS NULL THEN
        RAISE EXCEPTION 'msg cannot be NULL';
    ELSIF delay < 0 THEN
        RAISE EXCEPTION 'delay cannot be negative, got: %', delay;
    END IF;
    FOR target IN SELECT r.* FROM pgmq._recipients(routing_key) AS r LOOP
        IF target.is_plain THEN
            PERFORM pgmq._send(target.queue_name, msg, headers, pgmq._length(delay), NULL);
        ELSE
            PERFORM pgmq._publish(routing_key, target.queue_name, ARRAY[msg], ARRAY[headers], pgmq._length(delay), NULL);
        END IF;
        queue_ct := queue_ct + 1;
    END LOOP;
    RETURN queue_ct;
END;
$$;

COMMENT ON FUNCTION pgmq.send_topic(text, jsonb, jsonb, integer)
    IS 'Sends a message to every queue whose pattern matches the routing key, and returns the number of queues.';

-- pgmq._recipients: the queues that have a pattern for a key, in order.
--   returns  is_plain: true if the queue gets the message as from pgmq.send, false if as from vtq.publish
-- The second applies to the subscriptions of vtq.subscribe. A role that may not read them only sees the queue's name.
CREATE OR REPLACE FUNCTION pgmq._recipients(routing_key text)
RETURNS TABLE (queue_name text, is_plain boolean)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    subscribed text[] := '{}';
    queues text[];
    locked text[] := '{}';
    dropped text[] := '{}';
BEGIN
    IF has_schema_privilege('vtq', 'USAGE') THEN
        IF has_table_privilege('vtq._subscription', 'SELECT') THEN
            -- As in vtq._publish, a recipient may be renamed or dropped until its table is locked.
            LOOP
                queues := ARRAY(SELECT DISTINCT s.queue FROM vtq._subscription AS s WHERE s.held_since IS NULL AND routing_key ~ s.regex);
                EXIT WHEN queues <@ locked;
                PERFORM vtq._lock_tables(queues);
                locked := queues;
            END LOOP;
            dropped := ARRAY(SELECT q.name FROM unnest(queues) AS q (name) WHERE NOT vtq._outlives_snapshot(q.name));
            subscribed := ARRAY(
                SELECT s.queue FROM vtq._subscription AS s WHERE s.pgmq_name IS NULL AND s.held_since IS NULL AND routing_key ~ s.regex
            );
        END IF;
    END IF;
    RETURN QUERY
    SELECT q.name, q.queue <> ALL (subscribed) AND to_regclass('pgmq.' || quote_ident('q_' || lower(q.name))) IS NOT NULL
    FROM (SELECT pgmq._queue(r.queue_name) AS queue, min(r.queue_name) AS name FROM pgmq.test_routing(routing_key) AS r GROUP BY 1) AS q
    WHERE q.queue <> ALL (dropped)
    ORDER BY q.name;
END;
$$;

-- pgmq._publish: sends messages to one queue as vtq.publish_batch does.
--   the rest   as in pgmq._send_batch
CREATE OR REPLACE FUNCTION pgmq._publish(
    routing_key text,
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
BEGIN
    RETURN QUERY
    SELECT p.msg_id
    FROM vtq._publish(
        routing_key, pgmq._queue(queue_name), array_replace(msgs, NULL, 'null'), array_replace(headers, 'null', NULL), delay, visible_at,
        NULL, NULL
    ) AS p;
END;
$$;

-- pgmq.send_topic: the same without headers.
CREATE OR REPLACE FUNCTION pgmq.send_topic(routing_key text, msg jsonb, delay integer)
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN pgmq.send_topic(routing_key, msg, NULL, delay);
END;
$$;

COMMENT ON FUNCTION pgmq.send_topic(text, jsonb, integer) IS 'Sends a message to a topic with a delay in seconds.';

-- pgmq.send_topic: the same without headers and delay.
CREATE OR REPLACE FUNCTION pgmq.send_topic(routing_key text, msg jsonb)
RETURNS integer
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN pgmq.send_topic(routing_key, msg, NULL, 0);
END;
$$;

COMMENT ON FUNCTION pgmq.send_topic(text, jsonb) IS 'Sends a message to a topic.';
