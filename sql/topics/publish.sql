-- Publishing messages to topics. Each copy is an ordinary send, with the caller's privileges.

-- vtq.publish: sends a copy of a message to each queue that subscribes to its topic, in the caller's transaction.
--   topic     words between dots, up to 255 characters. Each copy has it in the header vtq_topic
--   message .. group_key   as in vtq.send
--   returns  one row per copy, in order of queue; none if the topic has no subscriber
--   writes   vtq.<queue> of each subscriber
--   raises   VT004, VT008, 22023, 40001; no copy is sent then
CREATE OR REPLACE FUNCTION vtq.publish(
    topic text,
    message jsonb,
    headers jsonb DEFAULT NULL,
    delay interval DEFAULT NULL,
    visible_at timestamptz DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    group_key text DEFAULT NULL
)
RETURNS TABLE (queue text, msg_id bigint)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF message IS NULL THEN
        RAISE EXCEPTION 'message is null: to send a JSON null, pass ''null''' USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_headers(headers);
    RETURN QUERY
    SELECT p.* FROM vtq.publish_batch(topic, ARRAY[message], ARRAY[headers], delay, visible_at, expires_at, ARRAY[group_key]) AS p;
END;
$$;

COMMENT ON FUNCTION vtq.publish(text, jsonb, jsonb, interval, timestamptz, timestamptz, text)
    IS 'Sends a copy of a message to each queue that subscribes to its topic: vtq.publish(''order.paid'', ''{"id": 1}''). Returns one row per copy.';

-- vtq.publish_batch: publishes several messages to one topic, atomically.
--   topic     as in vtq.publish
--   messages .. group_keys   as in vtq.send_batch
--   returns  one row per copy, in order of queue, kind and message
--   writes, raises   as vtq.publish
CREATE OR REPLACE FUNCTION vtq.publish_batch(
    topic text,
    messages jsonb[],
    headers jsonb[] DEFAULT NULL,
    delay interval DEFAULT NULL,
    visible_at timestamptz DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    group_keys text[] DEFAULT NULL
)
RETURNS TABLE (queue text, msg_id bigint)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_topic('topic', topic);
    RETURN QUERY SELECT p.* FROM vtq._publish(topic, NULL, messages, headers, delay, visible_at, expires_at, group_keys) AS p;
END;
$$;

COMMENT ON FUNCTION vtq.publish_batch(text, jsonb[], jsonb[], interval, timestamptz, timestamptz, text[])
    IS 'Publishes several messages to one topic atomically. Returns one row per copy, in order of queue and message.';

-- vtq._publish: sends messages to the subscribers of a topic.
--   topic       checked
--   only_queue  sends only to this queue; null: to all
--   messages .. group_keys   as in vtq.publish_batch
--   returns, writes, raises   as vtq.publish_batch
-- A queue gets one copy for each kind, with the options of the oldest subscription that matches.
CREATE OR REPLACE FUNCTION vtq._publish(
    topic text,
    only_queue text,
    messages jsonb[],
    headers jsonb[],
    delay interval,
    visible_at timestamptz,
    expires_at timestamptz,
    group_keys text[]
)
RETURNS TABLE (queue text, msg_id bigint)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    subscribers vtq._subscription[];
    subscriber vtq._subscription;
    queues text[];
    locked text[] := '{}';
    added jsonb;
BEGIN
    -- Invalid arguments are rejected even if the topic has no subscriber yet.
    PERFORM vtq._check_batch(messages, headers), vtq._check_due(clock_timestamp(), delay, visible_at, expires_at);
    IF group_keys IS NOT NULL THEN
        PERFORM vtq._check_keys(cardinality(messages), NULL, NULL, NULL, NULL, NULL, NULL, NULL, delay, group_keys, NULL);
    END IF;
    -- A send without keys needs fewer privileges, and is faster.
    group_keys := CASE WHEN num_nonnulls(VARIADIC group_keys) > 0 THEN group_keys END;
    -- A subscriber may be renamed or dropped until its table is locked.
    LOOP
        SELECT coalesce(array_agg(f.subscriber), '{}'), coalesce(array_agg(DISTINCT f.queue), '{}') INTO subscribers, queues
        FROM (
            SELECT DISTINCT ON (s.queue COLLATE "C", s.kind COLLATE "C") s AS subscriber, s.queue
            FROM vtq._subscription AS s
            JOIN vtq._queue AS q ON q.queue = s.queue
            WHERE vtq._matches_topic(s, topic) AND (only_queue IS NULL OR s.queue = only_queue)
            ORDER BY s.queue COLLATE "C", s.kind COLLATE "C", s.subscribed_at, s.pattern
        ) AS f;
        EXIT WHEN queues <@ locked;
        PERFORM vtq._lock_tables(queues);
        locked := queues;
    END LOOP;
    FOR subscriber IN SELECT s.* FROM unnest(subscribers) AS s ORDER BY s.queue COLLATE "C", s.kind COLLATE "C" LOOP
        CONTINUE WHEN NOT vtq._outlives_snapshot(subscriber.queue);
        IF subscriber.priority IS NOT NULL THEN
            -- The queue may have dropped the priority since.
            subscriber.priority := vtq._fit_priority(subscriber.priority::smallint, (vtq._setting(subscriber.queue)).priorities);
        END IF;
        added := jsonb_strip_nulls(jsonb_build_object('vtq_topic', topic, 'vtq_kind', nullif(subscriber.kind, '')));
        RETURN QUERY
        SELECT subscriber.queue, s.id
        FROM vtq.send_batch(
            subscriber.queue, messages, ARRAY(SELECT coalesce(m.header, '{}') || added FROM unnest(messages, headers) AS m (message, header)),
            delay, visible_at, subscriber.priority, subscriber.max_attempts, subscriber.policy, expires_at, group_keys => group_keys
        ) AS s (id);
    END LOOP;
END;
$$;
