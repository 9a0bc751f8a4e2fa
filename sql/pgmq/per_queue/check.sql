-- pgmq."QUEUE.check": pgmq._require_copies, which runs no query while the queue's table is unchanged.
--   returns  true
CREATE FUNCTION pgmq."QUEUE.check"(may_copy boolean)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $body$
DECLARE
    setting_name CONSTANT text := 'pgmq.checked_' || left(md5('QUEUE'), 16);
BEGIN
    IF current_setting('transaction_isolation') = 'read committed' THEN
        IF NOT pgmq._had_outdated_copies('pgmq."q_QUEUE"'::regclass) THEN
            RETURN true;
        END IF;
    -- An older snapshot may have hidden a change when this was planned, so the check is repeated in each period.
    ELSIF NOT pgmq._had_outdated_copies('pgmq."q_QUEUE"'::regclass) AND current_setting(setting_name, true) = pgmq._period() THEN
        RETURN true;
    END IF;
    PERFORM pgmq._require_copies('pgmq."q_QUEUE"'::regclass, may_copy), set_config(setting_name, pgmq._period(), false);
    RETURN true;
END;
$body$;
