-- PGMQ's clients are notified of new messages: on the channel pgmq.q_<queue>.INSERT, without a payload.

-- pgmq.enable_notify_insert: enables notifications of a queue's new messages.
--   throttle_interval_ms   the minimum interval between notifications; 0: one for each transaction
--   writes   pgmq.notify_insert_throttle; the trigger pgmq_notify on vtq.<queue>
--   raises   P0001
-- Clients call it at each start, so a repeated call does not lock the queue.
CREATE OR REPLACE FUNCTION pgmq.enable_notify_insert(queue_name text, throttle_interval_ms integer DEFAULT 250)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq._check_known(queue_name), pgmq._check_throttle(throttle_interval_ms);
    IF EXISTS (
        SELECT FROM pg_catalog.pg_trigger AS t
        WHERE t.tgrelid = pgmq._live_table(pgmq._table(queue_name)) AND t.tgname = 'pgmq_notify' AND t.tgenabled <> 'D'
    ) AND EXISTS (SELECT FROM pgmq.notify_insert_throttle AS t WHERE t.queue_name = enable_notify_insert.queue_name) THEN
        -- A sender's open transaction may have locked the row, so an equal interval is not written.
        UPDATE pgmq.notify_insert_throttle AS t SET throttle_interval_ms = enable_notify_insert.throttle_interval_ms
        WHERE t.queue_name = enable_notify_insert.queue_name AND t.throttle_interval_ms <> enable_notify_insert.throttle_interval_ms;
        RETURN;
    END IF;
    PERFORM pgmq.disable_notify_insert(queue_name);
    INSERT INTO pgmq.notify_insert_throttle (queue_name, throttle_interval_ms)
    VALUES (enable_notify_insert.queue_name, enable_notify_insert.throttle_interval_ms);
    EXECUTE format(
        'CREATE TRIGGER pgmq_notify AFTER INSERT ON vtq.%I FOR EACH STATEMENT EXECUTE FUNCTION pgmq.notify_queue_listeners(%L)',
        pgmq._queue(queue_name), queue_name
    );
END;
$$;

COMMENT ON FUNCTION pgmq.enable_notify_insert(text, integer)
    IS 'Enables notifications of new messages on the channel pgmq.q_<queue>.INSERT.';

-- pgmq.disable_notify_insert: disables them. It is not an error if they are disabled or the queue does not exist.
CREATE OR REPLACE FUNCTION pgmq.disable_notify_insert(queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
BEGIN
    EXECUTE format('DROP TRIGGER IF EXISTS pgmq_notify ON vtq.%I', pgmq._queue(queue_name));
    DELETE FROM pgmq.notify_insert_throttle AS t WHERE lower(t.queue_name) = lower(disable_notify_insert.queue_name);
END;
$$;

COMMENT ON FUNCTION pgmq.disable_notify_insert(text) IS 'Disables a queue''s notifications.';

-- pgmq.update_notify_insert: changes the minimum interval between a queue's notifications.
--   raises   P0001, also for a queue that does not notify
CREATE OR REPLACE FUNCTION pgmq.update_notify_insert(queue_name text, throttle_interval_ms integer)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq._check_throttle(throttle_interval_ms), pgmq._check_known(queue_name);
    UPDATE pgmq.notify_insert_throttle AS t
    SET throttle_interval_ms = update_notify_insert.throttle_interval_ms, last_notified_at = 'epoch'
    WHERE lower(t.queue_name) = lower(update_notify_insert.queue_name);
    IF NOT FOUND THEN
        RAISE EXCEPTION 'Queue "%" does not have notify_insert enabled. Enable it first using pgmq.enable_notify_insert()',
            queue_name;
    END IF;
END;
$$;

COMMENT ON FUNCTION pgmq.update_notify_insert(text, integer) IS 'Changes the minimum interval between a queue''s notifications.';

-- pgmq.list_notify_insert_throttles: the queues that notify, in order of name.
CREATE OR REPLACE FUNCTION pgmq.list_notify_insert_throttles()
RETURNS TABLE (queue_name text, throttle_interval_ms integer, last_notified_at timestamptz)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY
    SELECT t.queue_name::text, t.throttle_interval_ms, t.last_notified_at
    FROM pgmq.notify_insert_throttle AS t
    ORDER BY t.queue_name;
END;
$$;

COMMENT ON FUNCTION pgmq.list_notify_insert_throttles() IS 'Lists the queues that have notifications enabled, with their throttle intervals.';

-- pgmq.notify_queue_listeners: the trigger pgmq_notify: notifies PGMQ's clients of new messages.
--   TG_ARGV[0]   the queue's name as given
--   writes   pgmq.notify_insert_throttle.last_notified_at, where the queue has an interval
-- Senders do not wait for each other: a session that finds the row locked leaves the notification to the session that
-- holds the lock. A role that sends with vtq.send may have no privileges in schema pgmq, and then notifies each time.
CREATE OR REPLACE FUNCTION pgmq.notify_queue_listeners()
RETURNS trigger
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    pgmq_name text := TG_ARGV[0];
    may_throttle boolean := CASE
        WHEN has_schema_privilege('pgmq', 'USAGE')
            THEN has_table_privilege('pgmq.notify_insert_throttle', 'SELECT')
                AND has_table_privilege('pgmq.notify_insert_throttle', 'UPDATE')
    END;
    is_due boolean := true;
BEGIN
    -- Two IFs, not one AND: a role without the privileges must not even plan a statement that names the table.
    IF may_throttle THEN
        IF EXISTS (SELECT FROM pgmq.notify_insert_throttle AS t WHERE t.queue_name = pgmq_name AND t.throttle_interval_ms > 0) THEN
            UPDATE pgmq.notify_insert_throttle AS t
            SET last_notified_at = clock_timestamp()
            WHERE t.ctid = (
                SELECT l.ctid FROM pgmq.notify_insert_throttle AS l
                WHERE l.queue_name = pgmq_name
                    AND l.last_notified_at <= clock_timestamp() - l.throttle_interval_ms * interval '1 ms'
                FOR UPDATE SKIP LOCKED
            );
            is_due := FOUND;
        END IF;
    END IF;
    IF is_due THEN
        -- PGMQ has used both spellings. PostgreSQL merges the notifications if they are the same.
        PERFORM pg_notify('pgmq.q_' || lower(pgmq_name) || '.INSERT', ''), pg_notify('pgmq.q_' || pgmq_name || '.INSERT', '');
    END IF;
    RETURN NULL;
END;
$$;

COMMENT ON FUNCTION pgmq.notify_queue_listeners() IS 'Trigger function that notifies PGMQ clients of new messages.';

-- pgmq._check_throttle: rejects a null or negative throttle interval.
--   raises   P0001
CREATE OR REPLACE FUNCTION pgmq._check_throttle(throttle_interval_ms integer)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF throttle_interval_ms >= 0 IS NOT TRUE THEN
        RAISE EXCEPTION 'throttle_interval_ms must be non-negative, got: %', coalesce(throttle_interval_ms::text, 'null');
    END IF;
END;
$$;
