-- vtq."_QUEUE.send_batch": the fast path of vtq.send_batch, for messages without keys or retry_until.
--   arguments, returns   as in vtq.send_batch
CREATE FUNCTION vtq."_QUEUE.send_batch"(
    messages jsonb[],
    headers jsonb[],
    delay interval,
    visible_at timestamptz,
    priority integer,
    max_attempts integer,
    policy jsonb,
    expires_at timestamptz
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
AS $body$
#variable_conflict use_variable
DECLARE
    sent_at timestamptz := clock_timestamp();
    due timestamptz := sent_at;
    checked_priority smallint;
BEGIN
    IF num_nonnulls(delay, visible_at, priority, max_attempts, policy, expires_at) > 0 THEN
        SELECT c.enqueued_at, c.ready_at, c.level INTO sent_at, due, checked_priority
        FROM vtq._check_send('QUEUE', delay, visible_at, priority, max_attempts, policy, expires_at) AS c;
    ELSE
        SELECT vtq._default_priority(q.priorities) INTO checked_priority FROM vtq._queue AS q WHERE q.queue = 'QUEUE';
        IF NOT FOUND THEN
            PERFORM vtq._no_queue('QUEUE');
        END IF;
    END IF;
    IF headers IS NOT NULL THEN
        IF EXISTS (SELECT FROM (SELECT unnest(headers) AS given) AS h WHERE NOT vtq._are_valid_headers(h.given)) THEN
            -- The general send accepts the header vtq_batch_id, and reports any other invalid header.
            RETURN QUERY
            SELECT s.msg_id FROM vtq.send_batch_report('QUEUE', messages, headers, delay, visible_at, priority, max_attempts, policy, expires_at) AS s;
            RETURN;
        END IF;
    END IF;
    IF messages IS NULL OR cardinality(headers) <> cardinality(messages) OR array_ndims(messages) > 1 OR array_position(messages, NULL) IS NOT NULL THEN
        PERFORM vtq._check_batch(messages, headers);
    END IF;
    -- In a SELECT list, unnest streams its rows into the INSERT. In FROM, it would copy every message once more. A sort by
    -- position would copy too, and the rows are already in order.
    RETURN QUERY
    INSERT INTO vtq."QUEUE" AS m (enqueued_at, ready_at, vt, priority, max_attempts, policy, expires_at, headers, message)
    SELECT sent_at, due, due, checked_priority, max_attempts, policy, expires_at, b.headers, b.message
    FROM (SELECT unnest(headers) AS headers, unnest(messages) AS message) AS b
    RETURNING m.msg_id;
END;
$body$;
