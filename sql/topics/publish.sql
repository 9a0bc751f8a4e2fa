-- Publishing messages to topics. Each copy is an ordinary send. publishers.sql decides whose privileges it uses.

-- vtq.publish: sends a copy of a message to each queue that subscribes to its topic, in the caller's transaction.
--   topic     words between dots, up to 255 characters. Each copy has it in the header vtq_topic
--   message .. unique_for   as in vtq.send. A unique key applies to each copy separately
--   returns  one row per copy, in order of queue; none if the topic has no subscriber. A skipped copy has the earlier ID
--   writes   vtq.<queue> of each subscriber
--   raises   VT004, VT008, 22023, 40001, 42501; no copy is sent then
CREATE OR REPLACE FUNCTION vtq.publish(
    topic text,
    message jsonb,
    headers jsonb DEFAULT NULL,
    delay interval DEFAULT NULL,
    visible_at timestamptz DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    group_key text DEFAULT NULL,
    unique_key text DEFAULT NULL,
    unique_for interval DEFAULT NULL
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
    SELECT p.* FROM vtq.publish_batch(
        topic, ARRAY[message], ARRAY[headers], delay, visible_at, expires_at, ARRAY[group_key],
        CASE WHEN unique_key IS NOT NULL THEN ARRAY[unique_key] END, unique_for
    ) AS p;
END;
$$;

COMMENT ON FUNCTION vtq.publish(text, jsonb, jsonb, interval, timestamptz, timestamptz, text, text, interval)
    IS 'Sends a copy of a message to each queue that subscribes to its topic: vtq.publish(''order.paid'', ''{"id": 1}''). Returns one row per copy.';

-- vtq.publish_batch: publishes several messages to one topic, atomically.
--   topic     as in vtq.publish
--   messages .. unique_for   as in vtq.send_batch
--   returns  one row per copy, in order of queue, kind and message
--   writes, raises   as vtq.publish
CREATE OR REPLACE FUNCTION vtq.publish_batch(
    topic text,
    messages jsonb[],
    headers jsonb[] DEFAULT NULL,
    delay interval DEFAULT NULL,
    visible_at timestamptz DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    group_keys text[] DEFAULT NULL,
    unique_keys text[] DEFAULT NULL,
    unique_for interval DEFAULT NULL
)
RETURNS TABLE (queue text, msg_id bigint)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    subscribers jsonb;
    own jsonb;
    own_queues text[];
BEGIN
    PERFORM vtq._check_publish(topic, messages, headers, delay, visible_at, expires_at, group_keys, unique_keys, unique_for);
    PERFORM vtq._check_publisher(current_user, topic);
    -- A send without keys needs fewer privileges, and is faster.
    group_keys := CASE WHEN num_nonnulls(VARIADIC group_keys) > 0 THEN group_keys END;
    unique_keys := CASE WHEN num_nonnulls(VARIADIC unique_keys) > 0 THEN unique_keys END;
    subscribers := vtq._lock_subscribers(topic, NULL);
    own := subscribers;
    IF NOT has_table_privilege('vtq._role_grant', 'INSERT') THEN
        SELECT coalesce(jsonb_agg(s.subscriber), '[]'), array_agg(s.subscriber ->> 'queue') INTO own, own_queues
        FROM jsonb_array_elements(subscribers) AS s (subscriber)
        WHERE vtq._may_send_copies(current_user, s.subscriber ->> 'queue', group_keys IS NOT NULL OR unique_keys IS NOT NULL);
    END IF;
    RETURN QUERY
    SELECT c.name, c.id
    FROM (
        SELECT * FROM vtq._send_copies(
            own, topic, messages, headers, delay, visible_at, expires_at, group_keys, unique_keys, unique_for
        ) WITH ORDINALITY
        UNION ALL
        SELECT * FROM vtq._publish_as_owner(
            topic, own_queues, messages, headers, delay, visible_at, expires_at, group_keys, unique_keys, unique_for
        ) WITH ORDINALITY
        WHERE own <> subscribers
    ) AS c (name, id, place)
    ORDER BY c.name COLLATE "C", c.place;
END;
$$;

COMMENT ON FUNCTION vtq.publish_batch(text, jsonb[], jsonb[], interval, timestamptz, timestamptz, text[], text[], interval)
    IS 'Publishes several messages to one topic atomically. Returns one row per copy, in order of queue and message.';

-- vtq._publish: sends messages to the subscribers of a topic with the caller's privileges, as PGMQ's topics do.
--   topic       checked
--   only_queue  sends only to this queue; null: to all
--   messages .. group_keys   as in vtq.publish_batch
--   returns, writes, raises   as vtq.publish_batch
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
BEGIN
    PERFORM vtq._check_batch(messages, headers), vtq._check_due(clock_timestamp(), delay, visible_at, expires_at);
    RETURN QUERY
    SELECT c.* FROM vtq._send_copies(
        vtq._lock_subscribers(topic, only_queue), topic, messages, headers, delay, visible_at, expires_at,
        CASE WHEN num_nonnulls(VARIADIC group_keys) > 0 THEN group_keys END, NULL, NULL
    ) AS c;
END;
$$;

-- vtq._check_publish: rejects invalid arguments of vtq.publish_batch, even if the topic has no subscriber yet.
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_publish(
    topic text,
    messages jsonb[],
    headers jsonb[],
    delay interval,
    visible_at timestamptz,
    expires_at timestamptz,
    group_keys text[],
    unique_keys text[],
    unique_for interval
)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._check_topic('topic', topic);
    IF vtq._requested_batch_ids(headers) IS NOT NULL THEN
        RAISE EXCEPTION 'header "vtq_batch_id" is not allowed: a published message cannot join a batch' USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_batch(messages, headers), vtq._check_due(clock_timestamp(), delay, visible_at, expires_at);
    IF num_nonnulls(group_keys, unique_keys, unique_for) > 0 THEN
        PERFORM vtq._check_keys(cardinality(messages), NULL, NULL, unique_keys, NULL, unique_for, NULL, NULL, delay, group_keys, NULL);
    END IF;
END;
$$;

-- vtq._lock_subscribers: finds the subscriptions that get a copy, and locks the tables that the role may use.
--   topic, only_queue   as in vtq._publish
--   returns  an array of rows of vtq._subscription
-- A queue gets one copy for each kind, with the options of the oldest subscription that matches.
CREATE OR REPLACE FUNCTION vtq._lock_subscribers(topic text, only_queue text)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    subscribers jsonb;
    queues text[];
    locked text[] := '{}';
BEGIN
    -- A subscriber may be renamed or dropped until its table is locked.
    LOOP
        SELECT coalesce(jsonb_agg(f), '[]'), coalesce(array_agg(DISTINCT f.queue), '{}') INTO subscribers, queues
        FROM (
            SELECT DISTINCT ON (s.queue COLLATE "C", s.kind COLLATE "C") s.queue, s.kind, s.priority, s.max_attempts, s.policy
            FROM vtq._subscription AS s
            JOIN vtq._queue AS q ON q.queue = s.queue
            WHERE vtq._matches_topic(s, topic) AND (only_queue IS NULL OR s.queue = only_queue)
            ORDER BY s.queue COLLATE "C", s.kind COLLATE "C", s.subscribed_at, s.pattern
        ) AS f;
        EXIT WHEN queues <@ locked;
        PERFORM vtq._lock_tables(queues);
        locked := queues;
    END LOOP;
    RETURN subscribers;
END;
$$;

-- vtq._send_copies: sends the messages once for each subscription.
--   subscribers   from vtq._lock_subscribers
--   the rest, returns, writes, raises   as in vtq.publish_batch
CREATE OR REPLACE FUNCTION vtq._send_copies(
    subscribers jsonb,
    topic text,
    messages jsonb[],
    headers jsonb[],
    delay interval,
    visible_at timestamptz,
    expires_at timestamptz,
    group_keys text[],
    unique_keys text[],
    unique_for interval
)
RETURNS TABLE (queue text, msg_id bigint)
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    subscriber record;
    added jsonb;
    own_keys text[];
BEGIN
    FOR subscriber IN
        SELECT s.*, count(*) OVER (PARTITION BY s.queue) AS copy_ct
        FROM jsonb_to_recordset(subscribers) AS s (queue text, kind text, priority integer, max_attempts integer, policy jsonb)
        ORDER BY s.queue COLLATE "C", s.kind COLLATE "C"
    LOOP
        CONTINUE WHEN NOT vtq._outlives_snapshot(subscriber.queue);
        IF subscriber.priority IS NOT NULL THEN
            -- The queue may have dropped the priority since.
            subscriber.priority := vtq._fit_priority(subscriber.priority::smallint, (vtq._setting(subscriber.queue)).priorities);
        END IF;
        added := jsonb_strip_nulls(jsonb_build_object('vtq_topic', topic, 'vtq_kind', nullif(subscriber.kind, '')));
        own_keys := unique_keys;
        IF unique_keys IS NOT NULL AND subscriber.kind = '' AND subscriber.copy_ct > 1 THEN
            -- This copy's key would make the queue skip its other copies. The tag keeps the key on its shard.
            own_keys := ARRAY(SELECT CASE WHEN k.key ~ '[{][^}]+[}]' THEN k.key ELSE '{' || k.key || '}' END || ':*' FROM unnest(unique_keys) AS k (key));
        END IF;
        RETURN QUERY
        SELECT subscriber.queue, s.id
        FROM vtq.send_batch(
            subscriber.queue, messages, ARRAY(SELECT coalesce(m.header, '{}') || added FROM unnest(messages, headers) AS m (message, header)),
            delay, visible_at, subscriber.priority, subscriber.max_attempts, subscriber.policy, expires_at,
            unique_keys => own_keys, unique_for => unique_for, group_keys => group_keys
        ) AS s (id);
    END LOOP;
END;
$$;
