-- vtq."_QUEUE.extend": the work of vtq.extend.
--   arguments, returns   as in vtq.extend
CREATE FUNCTION vtq."_QUEUE.extend"(msg_ids bigint[], read_cts integer[], visibility_timeout interval, started boolean[], holder integer)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
#variable_conflict use_column
DECLARE
    hidden_until timestamptz := clock_timestamp();
    reader integer := holder;
    has_started boolean[] := started;
    lease record;
    held_ids bigint[];
    is_shortened boolean;
BEGIN
    IF cardinality(msg_ids) = cardinality(read_cts) IS NOT TRUE THEN
        PERFORM vtq._check_leases(msg_ids, read_cts);
    END IF;
    SELECT (SELECT q.visibility_timeout FROM vtq._queue AS q WHERE q.queue = 'QUEUE') AS default_duration,
        array_agg(l.msg_id) AS msg_ids, array_agg(l.read_ct) AS read_cts, array_agg(l.started) AS started
    INTO lease
    FROM (SELECT u.* FROM unnest(msg_ids, read_cts, has_started) AS u (msg_id, read_ct, started) WHERE u.msg_id IS NOT NULL ORDER BY 1, 2) AS l;
    IF lease.default_duration IS NULL THEN
        PERFORM vtq._no_queue('QUEUE');
    END IF;
    hidden_until := hidden_until + vtq._lease_duration(visibility_timeout, lease.default_duration);
    -- A handler may have recorded its outcome in a transaction that is still open. Its row is locked until that ends, and
    -- the other leases must not wait for it.
    WITH free AS MATERIALIZED (
        SELECT m.ctid AS tid, m.vt
        FROM vtq."QUEUE" AS m
        WHERE vtq._is_among_leases(m, lease.msg_ids, lease.read_cts, reader)
        FOR NO KEY UPDATE SKIP LOCKED
    ),
    extended AS (
        UPDATE vtq."QUEUE" AS m
        SET vt = hidden_until,
            started_read_ct = CASE WHEN lease.started[width_bucket(m.msg_id, lease.msg_ids)] THEN m.read_ct ELSE m.started_read_ct END
        WHERE m.ctid = ANY (ARRAY(SELECT f.tid FROM free AS f))
        RETURNING m.msg_id
    ),
    locked AS (
        SELECT m.msg_id
        FROM vtq."QUEUE" AS m
        WHERE (SELECT count(*) FROM extended AS e) < cardinality(msg_ids)
            AND vtq._is_among_leases(m, lease.msg_ids, lease.read_cts, reader)
            AND m.msg_id NOT IN (SELECT e.msg_id FROM extended AS e)
            -- If the lease has expired and no handler has started, the row may be locked by another reader.
            AND (m.vt > clock_timestamp() OR lease.started[width_bucket(m.msg_id, lease.msg_ids)] IS NOT FALSE)
    )
    SELECT ARRAY(SELECT e.msg_id FROM extended AS e UNION ALL SELECT l.msg_id FROM locked AS l ORDER BY msg_id),
        EXISTS (SELECT FROM free AS f WHERE f.vt > hidden_until)
    INTO held_ids, is_shortened;
    IF is_shortened THEN
        -- Workers have set their timers to the later time.
        PERFORM vtq._notify('QUEUE');
    END IF;
    RETURN QUERY SELECT unnest(held_ids);
END;
$body$;
