-- The Idempotency-Key of a publish through the HTTP API. Each subscribed queue records its own copies.

-- vtq._publish_idempotently: vtq.publish_batch, unless this sender has used the key for this topic before.
--   topic .. unique_for   as in vtq.publish_batch
--   sender .. shard_key   as in vtq._enqueue_idempotently
--   returns  one row per copy · outcome: sent; skipped for a repetition, with the first IDs; conflict, and nothing is sent,
--            if the key is in use for another request
--   writes   as vtq.publish_batch; vtq._idempotency_key
--   raises   as vtq.publish_batch
CREATE OR REPLACE FUNCTION vtq._publish_idempotently(
    topic text,
    messages jsonb[],
    headers jsonb[],
    delay interval,
    visible_at timestamptz,
    expires_at timestamptz,
    group_keys text[],
    unique_keys text[],
    unique_for interval,
    sender text,
    key text,
    digest text,
    shard_key text
)
RETURNS TABLE (queue text, msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
DECLARE
    own_key CONSTANT text := sender || chr(10) || key || chr(10) || topic;
    copies record;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.idempotency.' || own_key, 0));
    RETURN QUERY
    SELECT k.queue, e.id, CASE WHEN k.digest = digest THEN 'skipped' ELSE 'conflict' END
    FROM vtq._idempotency_key AS k CROSS JOIN unnest(k.msg_ids) AS e (id)
    WHERE k.queue = ANY (ARRAY(SELECT s.queue FROM vtq.subscriptions(topic) AS s)) AND k.unique_key = own_key
        AND NOT (k.has_ended AND k.check_at <= clock_timestamp())
    ORDER BY k.queue COLLATE "C", e.id;
    IF FOUND THEN
        RETURN;
    END IF;
    FOR copies IN
        SELECT p.queue, array_agg(p.msg_id ORDER BY p.msg_id) AS ids
        FROM vtq.publish_batch(topic, messages, headers, delay, visible_at, expires_at, group_keys, unique_keys, unique_for) AS p
        GROUP BY p.queue
        ORDER BY p.queue COLLATE "C"
    LOOP
        DELETE FROM vtq._idempotency_key AS k WHERE k.queue = copies.queue AND k.unique_key = own_key AND k.has_ended;
        INSERT INTO vtq._idempotency_key (queue, unique_key, digest, msg_ids, shard_key, sent_at, check_at)
        VALUES (copies.queue, own_key, digest, copies.ids, shard_key, clock_timestamp(), clock_timestamp() + interval '1 min');
        -- Otherwise only the queue's maintenance checks its keys.
        IF has_column_privilege(format('vtq.%I', copies.queue), 'msg_id', 'SELECT') THEN
            PERFORM vtq._expire_idempotency_keys(copies.queue, 5);
        END IF;
        RETURN QUERY SELECT copies.queue, e.id, 'sent' FROM unnest(copies.ids) AS e (id);
    END LOOP;
END;
$$;
