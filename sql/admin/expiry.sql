-- The maintenance steps that delete the leftovers of keys and workers. sql/core/shared_tables.sql states each table's lifetime.

-- vtq._expire_buckets: deletes the token buckets of keys that have been full for a minute.
--   setting  the queue's catalog row
--   relation vtq._rate or vtq._durable_rate
--   writes   that table, up to 100000 rows
--   index    its primary key, for all keys of the queue
-- An index on the time would prevent in-place updates. So a large table is searched at most once a minute.
CREATE OR REPLACE FUNCTION vtq._expire_buckets(setting vtq._queue, relation regclass)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    size CONSTANT bigint := pg_relation_size(relation);
BEGIN
    IF size = 0 OR NOT has_table_privilege(relation, 'DELETE')
        OR size > 8 * 1024 * 1024 AND setting.maintained_at >= date_trunc('minute', at)
    THEN
        RETURN;
    END IF;
    EXECUTE format($sql$
        DELETE FROM %1$s AS r
        WHERE r.ctid = ANY (ARRAY(
            SELECT o.ctid FROM %1$s AS o WHERE o.queue = $1 AND o.lane > '' AND o.used_until < $2
            LIMIT 100000
            FOR UPDATE SKIP LOCKED
        ))
    $sql$, relation) USING setting.queue, at - interval '1 min';
END;
$$;

-- vtq._expire_sleepers: deletes the requests for notifications that killed workers have left behind.
--   writes   vtq._sleeper
CREATE OR REPLACE FUNCTION vtq._expire_sleepers(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    ended_before CONSTANT timestamptz := clock_timestamp() - interval '1 hour';
BEGIN
    IF has_table_privilege('vtq._sleeper', 'DELETE') THEN
        DELETE FROM vtq._sleeper AS s
        WHERE s.ctid = ANY (ARRAY(
            SELECT o.ctid FROM vtq._sleeper AS o WHERE o.queue = $1 AND o.until < ended_before FOR UPDATE SKIP LOCKED
        ));
    END IF;
END;
$$;
