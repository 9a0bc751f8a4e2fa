-- vtq."_QUEUE.read": per_queue/claim.sql, as programs up to release 0.6.0 call it.
CREATE FUNCTION vtq."_QUEUE.read"(
    visibility_timeout interval, qty integer, after_ready_at timestamptz[], after_msg_id bigint[], holder integer
)
RETURNS TABLE (
    msg_id bigint, read_ct integer, attempt integer, ready_at timestamptz, enqueued_at timestamptz, last_read_at timestamptz,
    vt timestamptz, headers jsonb, message jsonb, priority smallint, timeout interval, is_suspect boolean, has_lane boolean,
    max_attempts integer
)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
AS $body$
BEGIN
    RETURN QUERY
    SELECT c.msg_id, c.read_ct, c.attempt, c.ready_at, c.enqueued_at, c.last_read_at, c.vt, c.headers, c.message, c.priority,
        c.timeout, c.is_suspect, c.has_lane, c.max_attempts
    FROM vtq."_QUEUE.claim"(
        visibility_timeout, qty, after_ready_at, after_msg_id, holder, NULL, NULL, NULL,
        vtq._skipped_isolations(), vtq._has_extra_processes()
    ) AS c;
END;
$body$;
