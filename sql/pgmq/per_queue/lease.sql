-- pgmq."QUEUE.lease": delivers each of these messages that is ready, as vtq.read would.
CREATE FUNCTION pgmq."QUEUE.lease"(msg_ids bigint[], visibility_timeout interval)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
#variable_conflict use_column
DECLARE
    started timestamptz := clock_timestamp();
    setting record;
BEGIN
    SELECT q.max_attempts::integer AS max_attempts, q.paused_until INTO setting FROM vtq._queue AS q WHERE q.queue = 'QUEUE';
    IF setting.paused_until > started THEN
        RETURN;
    END IF;
    PERFORM vtq._record_lapses('QUEUE', array_agg(m.msg_id), array_agg(started))
    FROM vtq."QUEUE" AS m
    WHERE m.msg_id = ANY (msg_ids) AND vtq._is_leased(m) AND vtq._is_deliverable(m, 'QUEUE', setting.max_attempts, started)
    HAVING count(*) > 0;
    RETURN QUERY
    -- sql/per_queue/read.sql writes the same columns, and explains them. A PGMQ client is not a worker.
    UPDATE vtq."QUEUE" AS m
    SET vt = started + visibility_timeout,
        read_ct = m.read_ct + 1,
        last_read_at = started,
        holder = NULL,
        started_read_ct = m.read_ct + 1,
        refunded_ct = m.refunded_ct + vtq._is_unstarted(m)::integer,
        unstarted_ct = m.unstarted_ct + vtq._is_unstarted(m)::integer,
        is_suspect = m.is_suspect OR vtq._may_have_crashed_worker(m),
        is_key_free = m.is_key_free OR m.unique_until IS NOT DISTINCT FROM 'started'
    WHERE m.msg_id = ANY (msg_ids) AND NOT vtq._awaits_turn(m) AND vtq._is_deliverable(m, 'QUEUE', setting.max_attempts, started)
    RETURNING m.msg_id, m.read_ct, m.enqueued_at, m.last_read_at, m.vt, m.message, m.headers;
END;
$body$;
