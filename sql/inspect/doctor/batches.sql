-- Doctor findings about batches, and the problems that a worker logs about them.

-- vtq._doctor_batches: reports batches that stay open, and batches that should have ended.
--   queues   names of queues; batches that use only other queues are ignored
--   returns  as vtq._diagnose; one row per problem, however many batches have it
--   index    _batch_states, _batch_count_pending
CREATE OR REPLACE FUNCTION vtq._doctor_batches(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    drained_ids bigint[];
BEGIN
    IF has_table_privilege(to_regclass('vtq._batch'), 'SELECT') IS NOT TRUE THEN
        RETURN;
    END IF;
    drained_ids := vtq._drained_batches(ARRAY(SELECT DISTINCT c.batch_id FROM vtq._batch_count AS c WHERE c.is_pending LIMIT 10000));
    RETURN QUERY
    SELECT DISTINCT ON (t.code) t.code, t.severity,
        format('batch %s', b.batch_id) || coalesce(' and ' || nullif(count(*) OVER (PARTITION BY t.code) - 1, 0) || ' more', ''), t.says, t.remedy
    FROM (
        (SELECT * FROM vtq._batch AS o WHERE o.state = 'open' ORDER BY o.batch_id LIMIT 1000)
        UNION ALL
        SELECT * FROM vtq._batch AS d WHERE d.batch_id = ANY (drained_ids)
    ) AS b
    CROSS JOIN LATERAL (
        SELECT vtq._batch_queues(b.batch_id) AS queues,
            greatest(b.created_at, b.sealed_at, (SELECT max(c.counted_at) FROM vtq._batch_count AS c WHERE c.batch_id = b.batch_id)) AS changed_at
    ) AS u
    CROSS JOIN LATERAL (VALUES
        (
            b.state = 'open' AND u.changed_at < at - interval '1 hour', 'batch.open', 'warning',
            format('it has not been sealed, and has had no new members for %s. It sends no follow-up while it is open', vtq._span(at - u.changed_at)),
            format('SELECT vtq.batch_seal(%s);', b.batch_id)
        ),
        (
            b.state <> 'open' AND b.error IS NOT NULL, 'batch.follow_up_failed', 'error',
            format('its follow-up cannot be sent: %s', b.error),
            'Create the missing queue, or grant the purpose batch on it to the workers. Then run: SELECT vtq.batch_finish();'
        ),
        (
            b.state <> 'open' AND b.error IS NULL AND u.changed_at < at - interval '5 min', 'batch.not_finished', 'warning',
            'no member is queued, but it has not been finished. Its queues have no worker, or the workers lack the purpose batch on one of them',
            'SELECT vtq.batch_finish();'
        )
    ) AS t (is_found, code, severity, says, remedy)
    WHERE t.is_found AND (u.queues = '{}' OR u.queues && _doctor_batches.queues)
    ORDER BY t.code, b.batch_id;
END;
$$;

-- vtq._batch_obstacle: why the caller's vtq.batch_finish cannot end one of these batches, whatever its members do.
--   returns  at most one row. batch_id · error: a missing grant, or the error of a follow-up
--   index    primary key of vtq._batch
-- The finisher raises no error in these cases, because reads call it too. So a worker asks here, and logs the result.
CREATE OR REPLACE FUNCTION vtq._batch_obstacle(batch_ids bigint[])
RETURNS TABLE (batch_id bigint, error text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    lacks CONSTANT text := 'role "%1$s" lacks the purpose batch. Run: vtq grant %1$s --to batch --queue %2$s';
BEGIN
    IF NOT (
        has_table_privilege('vtq._batch_count', 'DELETE') AND has_table_privilege('vtq._batch', 'UPDATE')
        AND has_table_privilege('vtq._follow_up', 'UPDATE')
    ) THEN
        RETURN QUERY SELECT batch_ids[1], format(lacks, current_user, 'QUEUE');
        RETURN;
    END IF;
    RETURN QUERY
    SELECT b.batch_id, coalesce('its follow-up cannot be sent: ' || b.error, format(lacks, current_user, h.queue))
    FROM vtq._batch AS b
    LEFT JOIN LATERAL (
        SELECT q.queue FROM unnest(vtq._batch_queues(b.batch_id)) AS q (queue)
        WHERE NOT has_table_privilege(to_regclass(format('vtq.%I', q.queue)), 'SELECT')
        LIMIT 1
    ) AS h ON true
    WHERE b.batch_id = ANY (batch_ids) AND (b.error IS NOT NULL OR h.queue IS NOT NULL)
    LIMIT 1;
END;
$$;
