-- Up to 0.7.0, an Idempotency-Key of the HTTP API was the unique key of its messages.

-- vtq._repeat_old_request: repeats a request that such a server has received first.
--   messages, defaults, key, digest   as in vtq._enqueue_idempotently
--   returns  as vtq._enqueue_once; no rows if there was no such request
CREATE OR REPLACE FUNCTION vtq._repeat_old_request(messages jsonb, defaults jsonb, key text, digest text)
RETURNS TABLE (place bigint, msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
DECLARE
    name CONSTANT text := vtq._current_name(defaults ->> 'queue');
    is_bulk boolean;
BEGIN
    SELECT k.unique_key <> key INTO is_bulk FROM vtq._idempotency_key AS k
    WHERE k.queue = name AND k.unique_key IN (key, format('{%s}:0', key)) AND k.digest = digest;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    SELECT jsonb_agg(
        m.message || jsonb_build_object('unique_key', CASE WHEN is_bulk THEN format('{%s}:%s', key, m.n - 1) ELSE key END) ORDER BY m.n
    ) INTO messages
    FROM jsonb_array_elements(messages) WITH ORDINALITY AS m (message, n);
    RETURN QUERY SELECT * FROM vtq._enqueue_once(messages, '{"unique_for": "24 hours"}' || defaults, digest);
END;
$$;

-- vtq._enqueue_once: vtq.enqueue, unless another request has the unique keys.
--   messages  an array of descriptions, each with a unique_key
--   defaults  as in vtq.enqueue, with the queue
--   digest    identifies the request
--   returns  as vtq.enqueue. No rows, and nothing is sent, if a message would be skipped in favor of another request's
--   writes   as vtq.enqueue; vtq._idempotency_key
--   raises   as vtq.enqueue
CREATE OR REPLACE FUNCTION vtq._enqueue_once(messages jsonb, defaults jsonb, digest text)
RETURNS TABLE (place bigint, msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
DECLARE
    name text;
    key CONSTANT text := messages -> 0 ->> 'unique_key';
    earlier text;
    sent record;
BEGIN
    -- The key identifies a request, whatever kinds it sends.
    defaults := defaults || '{"unique_scope": "queue"}';
    -- A role that has the purpose serve only on the first shard can still send.
    IF NOT has_table_privilege('vtq._idempotency_key', 'INSERT') THEN
        RETURN QUERY SELECT * FROM vtq.enqueue(messages, defaults);
        RETURN;
    END IF;
    BEGIN
        -- The send comes first, because a rename locks the queue before it changes the row below.
        SELECT array_agg(e.msg_id ORDER BY e.place) AS ids, array_agg(e.outcome ORDER BY e.place) AS outcomes INTO sent
        FROM vtq.enqueue(messages, defaults) AS e;
        name := vtq._current_name(defaults ->> 'queue');
        -- An empty digest stands for an unknown request.
        INSERT INTO vtq._idempotency_key AS k (queue, unique_key, digest, check_at)
        VALUES (name, key, '', clock_timestamp() + interval '2 days')
        ON CONFLICT ON CONSTRAINT _idempotency_key_pk DO UPDATE SET check_at = excluded.check_at
        RETURNING k.digest INTO earlier;
        IF earlier NOT IN ('', digest) AND 'skipped' = ANY (sent.outcomes) THEN
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        END IF;
    EXCEPTION WHEN SQLSTATE 'VT999' THEN
        RETURN;
    END;
    -- If every message was skipped, the keys belong to an earlier request or to another sender.
    IF earlier <> digest AND 'skipped' <> ANY (sent.outcomes) THEN
        UPDATE vtq._idempotency_key AS k SET digest = digest WHERE k.queue = name AND k.unique_key = key;
    END IF;
    -- Each request adds at most one row.
    PERFORM vtq._expire_idempotency_keys(name, 5);
    RETURN QUERY SELECT s.n, s.id, s.word FROM unnest(sent.ids, sent.outcomes) WITH ORDINALITY AS s (id, word, n);
END;
$$;
