-- Sending archived messages again.

-- vtq.resend: sends archived messages to their queue again, as new messages. The archive does not change.
--   queue    queue name
--   msg_ids  IDs in the queue's archive; at most 10000
--   returns  one row per distinct ID, in order of ID. outcome: sent: new_msg_id is the new message · skipped: another
--            message has its unique key · missing: it is not in the archive
--   writes   vtq.<queue>
--   index    the archive's primary key
--   raises   VT001, VT004, VT008, 22023
-- A new message has the payload, headers, priority, keys, max_attempts and policy of the archived one. See vtq._enqueue.
CREATE OR REPLACE FUNCTION vtq.resend(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, new_msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    archived record;
    sent record;
BEGIN
    PERFORM vtq._setting(queue);
    IF msg_ids IS NULL OR num_nulls(VARIADIC msg_ids) > 0 OR cardinality(msg_ids) > 10000 THEN
        RAISE EXCEPTION 'msg_ids % is not allowed: it must be an array of at most 10000 IDs, without nulls',
            coalesce(left(msg_ids::text, 80), 'null') USING ERRCODE = '22023';
    END IF;
    EXECUTE format($sql$
        SELECT coalesce(array_agg(DISTINCT a.msg_id ORDER BY a.msg_id), '{}') AS ids,
            array_agg(a.unique_key) || array_agg(a.group_key) || array_agg(a.exclusive_key) AS keys
        FROM vtq.%I AS a WHERE a.msg_id = ANY ($1)
    $sql$, queue || '_archive') INTO archived USING msg_ids;
    IF to_regclass('vtq._shard') IS NOT NULL THEN
        PERFORM vtq._check_shard_of_keys(archived.keys);
    END IF;
    FOR round IN 1..10 LOOP
        BEGIN
            sent := vtq._enqueue_stored(queue, format($sql$
                SELECT to_jsonb(a) FROM vtq.%I AS a
                WHERE a.msg_id = i.msg_id AND CASE
                    WHEN a.unique_key IS NULL THEN true
                    WHEN %s THEN vtq._key_conflict(%L, a.unique_key, 'resent', NULL, a.unique_kind) IS NULL
                    ELSE true
                END
                ORDER BY a.archived_at DESC
                LIMIT 1
            $sql$, queue || '_archive', vtq._may_conflict_sql(queue, 'a.unique_key'), queue), archived.ids, 'resent');
            EXIT;
        EXCEPTION WHEN unique_violation THEN
            -- Another session has taken a key since the check. The next round skips that message.
            IF round = 10 THEN
                RAISE;
            END IF;
        END;
    END LOOP;
    RETURN QUERY
    SELECT i.id, s.new_id, CASE WHEN s.new_id IS NOT NULL THEN 'sent' WHEN a.id IS NOT NULL THEN 'skipped' ELSE 'missing' END
    FROM (SELECT DISTINCT unnest(msg_ids)) AS i (id)
    LEFT JOIN unnest(archived.ids) AS a (id) ON a.id = i.id
    LEFT JOIN unnest(sent.old_ids, sent.new_ids) AS s (old_id, new_id) ON s.old_id = i.id
    ORDER BY i.id;
END;
$$;

COMMENT ON FUNCTION vtq.resend(text, bigint[])
    IS 'Sends archived messages again as new messages, with the header vtq_resent_from. Returns each outcome: sent, skipped or missing.';
