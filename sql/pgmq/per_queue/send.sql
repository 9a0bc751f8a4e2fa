-- pgmq."QUEUE.send": sends a message, after the check of the queue's copies.
CREATE FUNCTION pgmq."QUEUE.send"(message jsonb, headers jsonb, delay interval, visible_at timestamptz)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $body$
BEGIN
    -- The condition is copied from check.sql, because a call would add 3% to each send.
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        PERFORM pgmq."QUEUE.check"(true);
    ELSIF pgmq._had_outdated_copies('pgmq."q_QUEUE"'::regclass) THEN
        PERFORM pgmq."QUEUE.check"(true);
    END IF;
    RETURN vtq."_QUEUE.send"(message, headers, delay, visible_at, NULL, NULL, NULL, NULL);
END;
$body$;
