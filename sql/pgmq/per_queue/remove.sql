-- pgmq."QUEUE.remove": deletes messages, leased or not, and returns their msg_ids. They count as completed.
-- PGMQ has no leases, so any caller may remove a message. A vtq worker that has leased it then finds its lease stale.
-- The row of a cancelled message is deleted too, which frees its key, but it is not returned.
CREATE FUNCTION pgmq."QUEUE.remove"(msg_ids bigint[])
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
DECLARE
    done record;
BEGIN
    WITH removed AS (
        DELETE FROM vtq."QUEUE" AS m
        WHERE m.msg_id = ANY (msg_ids)
        RETURNING m.msg_id, vtq._removal_of(m) AS removal, vtq._is_cancelled(m) AS is_cancelled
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
