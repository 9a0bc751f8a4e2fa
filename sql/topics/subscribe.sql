-- Subscribing queues to topics.

-- vtq.subscribe: subscribes a queue to the topics that match a pattern.
--   queue     queue name
--   pattern   a topic in which * stands for one word, and # for one or more words
--   kind      the job kind of the queue's copies; default: the kind that was published
--   priority, max_attempts, policy   as in vtq.send, for the queue's copies
--   returns  true if it is new. Otherwise the subscription with this queue, pattern and kind gets the other arguments
--   writes   vtq._subscription
--   raises   VT001, 22023, 40001
CREATE OR REPLACE FUNCTION vtq.subscribe(
    queue text,
    pattern text,
    kind text DEFAULT NULL,
    priority integer DEFAULT NULL,
    max_attempts integer DEFAULT NULL,
    policy jsonb DEFAULT NULL
)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    was_held boolean;
BEGIN
    PERFORM vtq._setting(queue);
    PERFORM vtq._check_topic('pattern', pattern);
    IF NOT vtq._is_kind(to_jsonb(kind)) THEN
        RAISE EXCEPTION 'kind "%" is not allowed: it must have 1 to 200 characters', left(kind, 80) USING ERRCODE = '22023';
    END IF;
    -- Keeps the queue from being dropped or renamed before this transaction ends.
    PERFORM pg_advisory_xact_lock_shared(hashtextextended('vtq.queue.' || queue, 0));
    PERFORM vtq._require_same_queue(queue);
    PERFORM vtq._check_send(queue, NULL, NULL, priority, max_attempts, policy, NULL);
    IF vtq._is_declared('vtq._subscription', queue, jsonb_build_object(
        'pattern', pattern, 'kind', coalesce(kind, ''), 'priority', priority, 'max_attempts', max_attempts, 'policy', policy,
        'pgmq_name', NULL
    )) THEN
        RETURN false;
    ELSIF vtq._plans_as_owner('vtq._subscription', 'INSERT') THEN
        RETURN vtq._subscribe_as_owner(true, queue, pattern, kind, priority, max_attempts, policy);
    END IF;
    -- The loop repeats if another session removes the subscription between the two statements.
    LOOP
        INSERT INTO vtq._subscription (queue, pattern, kind, priority, max_attempts, policy)
        VALUES (queue, pattern, coalesce(kind, ''), priority, max_attempts, policy)
        ON CONFLICT ON CONSTRAINT _subscription_pk DO NOTHING;
        IF FOUND THEN
            RETURN true;
        END IF;
        SELECT s.held_since IS NOT NULL INTO was_held FROM vtq._subscription AS s
        WHERE s.queue = queue AND s.pattern = pattern AND s.kind = coalesce(kind, '');
        UPDATE vtq._subscription AS s
        SET priority = subscribe.priority, max_attempts = subscribe.max_attempts, policy = subscribe.policy, pgmq_name = NULL,
            is_declared = false, held_since = NULL
        WHERE s.queue = queue AND s.pattern = pattern AND s.kind = coalesce(kind, '');
        IF FOUND THEN
            RETURN was_held IS TRUE;
        END IF;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.subscribe(text, text, text, integer, integer, jsonb)
    IS 'Subscribes a queue to the topics that match a pattern: vtq.subscribe(''mail'', ''order.*''). Returns true if the subscription is new.';

-- vtq.unsubscribe: removes a subscription. Messages that it has delivered stay.
--   queue, pattern, kind   as given to vtq.subscribe
--   returns  false if it did not exist
--   writes   vtq._subscription
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq.unsubscribe(queue text, pattern text, kind text DEFAULT NULL)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    was_in_effect boolean;
BEGIN
    PERFORM vtq._setting(queue);
    PERFORM vtq._check_topic('pattern', pattern);
    IF vtq._plans_as_owner('vtq._subscription', 'DELETE') THEN
        RETURN vtq._subscribe_as_owner(false, queue, pattern, kind);
    END IF;
    DELETE FROM vtq._subscription AS s
    WHERE s.queue = unsubscribe.queue AND s.pattern = unsubscribe.pattern AND s.kind = coalesce(unsubscribe.kind, '')
    RETURNING s.held_since IS NULL INTO was_in_effect;
    RETURN was_in_effect IS TRUE;
END;
$$;

COMMENT ON FUNCTION vtq.unsubscribe(text, text, text) IS 'Removes a subscription. Returns false if it does not exist.';

-- vtq.subscriptions: lists subscriptions.
--   topic    only those whose pattern matches this topic; default: all
--   returns  the arguments of vtq.subscribe, in order of queue, pattern and kind
--   raises   22023
CREATE OR REPLACE FUNCTION vtq.subscriptions(topic text DEFAULT NULL)
RETURNS TABLE (
    queue text,
    pattern text,
    kind text,
    priority integer,
    max_attempts integer,
    policy jsonb,
    subscribed_at timestamptz
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF topic IS NOT NULL THEN
        PERFORM vtq._check_topic('topic', topic);
    END IF;
    RETURN QUERY
    SELECT s.queue, s.pattern, nullif(s.kind, ''), s.priority, s.max_attempts, s.policy, s.subscribed_at
    FROM vtq._subscription AS s
    WHERE s.held_since IS NULL AND (topic IS NULL OR vtq._matches_topic(s, topic))
    ORDER BY s.queue COLLATE "C", s.pattern COLLATE "C", s.kind COLLATE "C";
END;
$$;

COMMENT ON FUNCTION vtq.subscriptions(text) IS 'Lists all subscriptions, or those whose pattern matches a topic.';

-- vtq._matches_topic: whether the pattern of a row s of vtq._subscription matches a topic. A held row matches none.
-- A session caches only 32 compiled regular expressions, so the cheap tests come first.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._matches_topic(s anyelement, topic text)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN NOT starts_with(topic, s.prefix) OR s.held_since IS NOT NULL THEN false
        WHEN s.prefix = s.pattern THEN topic = s.pattern
        ELSE topic ~ s.regex
    END
$$;

-- vtq._check_topic: rejects an invalid topic or pattern.
--   argument   topic or pattern
--   raises   22023 with the rule
CREATE OR REPLACE FUNCTION vtq._check_topic(argument text, value text)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    rule text := CASE
        WHEN value IS NULL OR length(value) NOT BETWEEN 1 AND 255 THEN 'it must have 1 to 255 characters'
        WHEN argument = 'topic' AND value ~ '[*#]' THEN 'only the pattern of a subscription can have wildcards'
        WHEN value COLLATE "C" ~ '[^A-Za-z0-9._*#-]' THEN 'its words must consist of a-z, A-Z, 0-9, _ and -'
        WHEN strpos('.' || value || '.', '..') > 0 THEN 'each dot must be between two words'
        WHEN value ~ '[*#][*#]' THEN 'wildcards must not be adjacent. Use * for one word, and # for several'
    END;
BEGIN
    IF rule IS NOT NULL THEN
        RAISE EXCEPTION '% % is not allowed: %', argument, coalesce('"' || left(value, 80) || '"', 'null'), rule USING ERRCODE = '22023';
    END IF;
END;
$$;
