-- Rate limits that survive a crash, a failover or a suspension of the server.
--
-- Each of those empties the unlogged table vtq._rate, which refills all buckets. A bucket with a short interval would have
-- refilled in the meantime anyway. The others have a logged copy, which is read only when their row is missing.

-- vtq._is_durable_rate: whether the current role keeps a copy of a bucket with this interval.
-- A role whose privileges were granted by hand may lack them. A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_durable_rate(duration interval)
RETURNS boolean LANGUAGE sql STABLE
AS $$
    SELECT CASE WHEN duration > interval '1 min' THEN
        has_table_privilege('vtq._durable_rate', 'SELECT') AND has_table_privilege('vtq._durable_rate', 'INSERT')
            AND has_table_privilege('vtq._durable_rate', 'UPDATE')
    ELSE false END
$$;

-- vtq._save_bucket: updates the copy of a bucket. The caller has locked the bucket.
--   lane     empty for the queue's own bucket
--   writes   vtq._durable_rate
CREATE OR REPLACE FUNCTION vtq._save_bucket(queue text, lane text, used_until timestamptz)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    INSERT INTO vtq._durable_rate (queue, lane, used_until) VALUES ($1, $2, $3)
    ON CONFLICT ON CONSTRAINT _durable_rate_pk DO UPDATE SET used_until = excluded.used_until;
END;
$$;

-- vtq._restore_bucket: recreates a missing bucket from its copy. The caller holds the bucket's advisory lock.
--   returns  its used_until; null if it has no copy
--   writes   vtq._rate
--   index    _durable_rate_pk
CREATE OR REPLACE FUNCTION vtq._restore_bucket(queue text, lane text)
RETURNS timestamptz
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    restored timestamptz;
BEGIN
    INSERT INTO vtq._rate AS r (queue, lane, used_until)
    SELECT d.queue, d.lane, d.used_until FROM vtq._durable_rate AS d WHERE d.queue = $1 AND d.lane = $2
    ON CONFLICT ON CONSTRAINT _rate_pk DO NOTHING
    RETURNING r.used_until INTO restored;
    RETURN restored;
END;
$$;
