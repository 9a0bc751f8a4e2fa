-- The Idempotency-Key of the HTTP API. Unique keys skip a repeated request. This file detects a different request.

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

-- vtq._expire_idempotency_keys: checks up to qty of a queue's rows, and deletes those whose unique keys are free.
--   writes   vtq._idempotency_key
--   index    _idempotency_key_check_at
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
    key text;
BEGIN
    FOR key IN
        SELECT k.unique_key FROM vtq._idempotency_key AS k
        WHERE k.queue = queue AND k.check_at <= at
        ORDER BY k.check_at
        LIMIT qty
        FOR UPDATE SKIP LOCKED
    LOOP
        IF vtq._key_conflict(queue, key, 'new', NULL) IS NULL THEN
            DELETE FROM vtq._idempotency_key AS k WHERE k.queue = queue AND k.unique_key = key;
        ELSE
            UPDATE vtq._idempotency_key AS k SET check_at = at + interval '2 days' WHERE k.queue = queue AND k.unique_key = key;
        END IF;
    END LOOP;
END;
$$;
