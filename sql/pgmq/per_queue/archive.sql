-- pgmq."QUEUE.archive": as remove.sql, and keeps the messages in PGMQ's archive table.
CREATE FUNCTION pgmq."QUEUE.archive"(msg_ids bigint[])
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
DECLARE
    started timestamptz := clock_timestamp();
    done record;
BEGIN
    WITH removed AS (
        DELETE FROM vtq."QUEUE" AS m
        WHERE m.msg_id = ANY (msg_ids)
        RETURNING m.msg_id, vtq._removal_of(m) AS removal, vtq._is_cancelled(m) AS is_cancelled,
            m.read_ct, m.enqueued_at, m.last_read_at, m.vt, m.message, m.headers
    ),
    archived AS (
        INSERT INTO pgmq."a_QUEUE" (msg_id, read_ct, enqueued_at, last_read_at, archived_at, vt, message, headers)
        SELECT r.msg_id, r.read_ct, r.enqueued_at, r.last_read_at, started, CASE WHEN isfinite(r.vt) THEN r.vt ELSE started END,
            r.message, r.headers
        FROM removed AS r
        WHERE NOT r.is_cancelled
    )
    SELECT array_agg(r.msg_id ORDER BY r.msg_id) FILTER (WHERE NOT r.is_cancelled) AS ids,
        array_agg(r.removal) FILTER (WHERE (r.removal).msg_id IS NOT NULL) AS removals
    INTO done
    FROM removed AS r;
    IF done.ids IS NOT NULL OR done.removals IS NOT NULL THEN
        PERFORM vtq._after_removal('QUEUE', done.removals, 'done');
    END IF;
    RETURN QUERY SELECT i FROM unnest(done.ids) AS i;
END;
$body$;
