-- Logical subscribers. A row that vtq inserts there can conflict with the publisher's, which stops the subscription for
-- all of its tables. So maintenance and repairs leave the rows to the publisher.

-- vtq._subscriptions: the logical subscriptions that copy a queue's messages, or shared rows that can conflict.
--   queue    queue name; null checks only the shared tables
CREATE OR REPLACE FUNCTION vtq._subscriptions(queue text)
RETURNS TABLE (name name, is_enabled boolean)
LANGUAGE plpgsql
STABLE
ROWS 1
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_subscription_rel) THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT DISTINCT s.subname, s.subenabled
    FROM (
        SELECT t.name FROM vtq._shared_tables() AS t WHERE t.on_subscriber = 'read'
        UNION ALL
        SELECT unnest(ARRAY[queue, queue || '_dlq'])
    ) AS t (name)
    JOIN pg_catalog.pg_subscription_rel AS r ON r.srrelid = to_regclass('vtq.' || quote_ident(t.name))
    JOIN pg_catalog.pg_subscription AS s ON s.oid = r.srsubid;
END;
$$;

-- vtq._is_subscriber: whether vtq._subscriptions has a row. A disabled subscription counts, because it can continue.
CREATE OR REPLACE FUNCTION vtq._is_subscriber(queue text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM vtq._subscriptions(queue));
END;
$$;
