-- vtq."_QUEUE.send": the fast path of vtq.send, for a message without keys or retry_until.
--   arguments, returns   as in vtq.send
CREATE FUNCTION vtq."_QUEUE.send"(
    message jsonb,
    headers jsonb,
    delay interval,
    visible_at timestamptz,
    priority integer,
    max_attempts integer,
    policy jsonb,
    expires_at timestamptz
)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
AS $body$
#variable_conflict use_variable
DECLARE
    sent_at timestamptz := clock_timestamp();
    due timestamptz := sent_at;
    checked_priority smallint;
    id bigint;
BEGIN
    -- The server prepares each expression again in every transaction, so a plain message passes few of them.
    IF num_nonnulls(delay, visible_at, priority, max_attempts, policy, expires_at) > 0 OR message IS NULL THEN
        SELECT c.enqueued_at, c.ready_at, c.level INTO sent_at, due, checked_priority
        FROM vtq._check_send('QUEUE', delay, visible_at, priority, max_attempts, policy, expires_at) AS c;
        IF message IS NULL THEN
            RAISE EXCEPTION 'message is SQL NULL: to send a JSON null, pass ''null''' USING ERRCODE = '22023';
        END IF;
    END IF;
    IF headers IS NOT NULL THEN
        IF NOT vtq._are_valid_headers(headers) THEN
            IF headers -> 'vtq_batch_id' IS NOT NULL THEN
                RETURN (vtq.send_batch_report('QUEUE', ARRAY[message], ARRAY[headers], delay, visible_at, priority, max_attempts, policy, expires_at)).msg_id;
            END IF;
            PERFORM vtq._check_headers(headers);
        END IF;
    END IF;
    INSERT INTO vtq."QUEUE" AS m (enqueued_at, ready_at, vt, priority, max_attempts, policy, expires_at, headers, message)
    SELECT sent_at, due, due, coalesce(checked_priority, vtq._default_priority(q.priorities)), max_attempts, policy, expires_at, headers, message
    FROM vtq._queue AS q
    WHERE q.queue = 'QUEUE'
    RETURNING m.msg_id INTO id;
    IF NOT FOUND THEN
        PERFORM vtq._no_queue('QUEUE');
    END IF;
    RETURN id;
END;
$body$;
