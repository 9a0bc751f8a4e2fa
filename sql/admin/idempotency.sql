-- The Idempotency-Key of the HTTP API. A key records its request and the IDs that it has sent.

-- vtq._enqueue_idempotently: vtq._enqueue_as, unless this sender has used the key before.
--   messages, defaults   as in vtq.enqueue: an array, and an object with the queue
--   sender     the name of the token
--   key        the Idempotency-Key, which has no line feed
--   digest     identifies the request
--   shard_key  the key that has selected this shard
--   returns  as vtq.enqueue. For a repetition, the first IDs with the outcome skipped. No rows, and nothing is sent, if
--            the key is in use for another request
--   writes   as vtq.enqueue; vtq._idempotency_key
--   raises   as vtq.enqueue
CREATE OR REPLACE FUNCTION vtq._enqueue_idempotently(
    messages jsonb,
    defaults jsonb,
    sender text,
    key text,
    digest text,
    shard_key text
)
RETURNS TABLE (place bigint, msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
DECLARE
    own_key CONSTANT text := sender || chr(10) || key;
    name text;
    earlier vtq._idempotency_key;
    sent record;
BEGIN
    -- A row lock would come before the queue's lock, and a rename takes them in the other order.
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.idempotency.' || own_key, 0));
    name := vtq._current_name(defaults ->> 'queue');
    SELECT * INTO earlier FROM vtq._idempotency_key AS k WHERE k.queue = name AND k.unique_key = own_key;
    IF FOUND AND NOT (earlier.has_ended AND earlier.check_at <= clock_timestamp()) THEN
        RETURN QUERY SELECT e.n, e.id, 'skipped' FROM unnest(earlier.msg_ids) WITH ORDINALITY AS e (id, n) WHERE earlier.digest = digest;
        RETURN;
    END IF;
    RETURN QUERY SELECT * FROM vtq._repeat_old_request(messages, defaults, key, digest);
    IF FOUND THEN
        RETURN;
    END IF;
    SELECT array_agg(e.msg_id ORDER BY e.place) AS ids, array_agg(e.outcome ORDER BY e.place) AS outcomes INTO sent
    FROM vtq._enqueue_as(messages, defaults, sender) AS e;
    name := vtq._current_name(name);
    DELETE FROM vtq._idempotency_key AS k WHERE k.queue = name AND k.unique_key = own_key AND earlier.has_ended;
    INSERT INTO vtq._idempotency_key (queue, unique_key, digest, msg_ids, shard_key, sent_at, check_at)
    VALUES (name, own_key, digest, sent.ids, shard_key, clock_timestamp(), clock_timestamp() + interval '1 min');
    -- Each request adds one row, which usually needs two checks.
    PERFORM vtq._expire_idempotency_keys(name, 5);
    RETURN QUERY SELECT s.n, s.id, s.word FROM unnest(sent.ids, sent.outcomes) WITH ORDINALITY AS s (id, word, n);
END;
$$;

-- vtq._expire_idempotency_keys: checks up to qty of a queue's keys, and deletes those whose messages ended 24 hours ago.
--   writes   vtq._idempotency_key
--   index    _idempotency_key_check_at
-- Acknowledgements do not pay for keys: the 24 hours begin at the first check that finds no queued message. The checks of
-- a key become rarer as it ages.
CREATE OR REPLACE FUNCTION vtq._expire_idempotency_keys(queue text, qty integer)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    due vtq._idempotency_key;
    is_queued boolean;
BEGIN
    FOR due IN
        SELECT * FROM vtq._idempotency_key AS k
        WHERE k.queue = queue AND k.check_at <= at
        ORDER BY k.check_at
        LIMIT qty
        FOR UPDATE SKIP LOCKED
    LOOP
        IF due.msg_ids IS NULL THEN
            -- The row belongs to vtq._enqueue_once.
            due.check_at := CASE WHEN vtq._key_conflict(queue, due.unique_key, 'new', NULL) IS NOT NULL THEN at + interval '2 days' END;
        ELSIF due.has_ended THEN
            due.check_at := NULL;
        ELSE
            EXECUTE format('SELECT EXISTS (SELECT FROM vtq.%I AS m WHERE m.msg_id = ANY ($1))', queue) INTO is_queued USING due.msg_ids;
            due.has_ended := NOT is_queued;
            due.check_at := at + CASE WHEN is_queued THEN greatest((at - due.sent_at) / 10, '1 min') ELSE '24 hours' END;
        END IF;
        IF due.check_at IS NULL THEN
            DELETE FROM vtq._idempotency_key AS k WHERE k.queue = queue AND k.unique_key = due.unique_key;
        ELSE
            UPDATE vtq._idempotency_key AS k SET check_at = due.check_at, has_ended = due.has_ended
            WHERE k.queue = queue AND k.unique_key = due.unique_key;
        END IF;
    END LOOP;
END;
$$;
