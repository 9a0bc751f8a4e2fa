-- Replacing many messages in one statement. vtq._take_unique has the general rules, and plans two statements for each message.

-- vtq._replace_untouched: gives the holders of keys their new payloads, if all of them are only waiting for their first delivery.
--   keys, kinds, msg_ids, messages, headers   of the new messages, paired by position. One that was inserted has a msg_id
--   delay .. retry_until   as in vtq.send
--   returns  for each message, the holder that it has replaced. Null if vtq._take_unique must handle them all
--   writes   vtq.<queue>, vtq._result
--   index    _<queue>_held, primary key
-- Replacing only some holders first would lock them out of order, and could deadlock with another send of sorted keys.
CREATE OR REPLACE FUNCTION vtq._replace_untouched(
    queue text,
    keys text[],
    kinds text[],
    msg_ids bigint[],
    messages jsonb[],
    headers jsonb[],
    delay interval,
    visible_at timestamptz,
    max_wait interval,
    expires_at timestamptz,
    retry_until timestamptz
)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    -- Each key has its own time, so that delayed messages become due in the order of the send.
    search CONSTANT text := $sql$
        SELECT array_agg(h.msg_id) AS ids, array_agg(h.due) AS dues, bool_or(h.due < h.ready_at) AS is_earlier,
            array_agg(h.msg_id) FILTER (WHERE vtq._wants_result(h.is_awaited)) AS awaited_ids,
            bool_and(k.msg_id IS NOT NULL OR h.msg_id IS NOT NULL) AS is_complete
        FROM (SELECT u.*, clock_timestamp() AS at FROM unnest($1, $2, $3) AS u (key, kind, msg_id) OFFSET 0) AS k
        LEFT JOIN LATERAL (
            SELECT m.msg_id, m.ready_at, m.is_awaited,
                vtq._replacement_due(coalesce(k.at + $4, $5), coalesce(m.debounce_until, m.enqueued_at + $6), m.ready_at, k.at) AS due
            FROM vtq.%I AS m
            WHERE k.msg_id IS NULL AND m.unique_key = k.key AND vtq._holds_key(m) AND m.unique_kind IS NOT DISTINCT FROM k.kind
                AND m.lane IS NULL AND NOT vtq._was_delivered(m) AND vtq._is_held_back(m) IS NOT TRUE
                AND (vtq._deadline(m) <= k.at) IS NOT TRUE AND vtq._step_run(m) = vtq._position_at(m.enqueued_at)
            LIMIT 1 %s
        ) AS h ON true
    $sql$;
    locking text;
    holders record;
BEGIN
    IF (SELECT count(DISTINCT k.key) < count(k.key) FROM unnest(keys) AS k (key)) THEN
        RETURN NULL;
    END IF;
    -- The second search may wait for its locks, so a third one takes the times again.
    FOREACH locking IN ARRAY ARRAY['', 'FOR NO KEY UPDATE', 'FOR NO KEY UPDATE'] LOOP
        EXECUTE format(search, queue, locking) INTO holders USING keys, kinds, msg_ids, delay, visible_at, max_wait;
        IF NOT holders.is_complete THEN
            RETURN NULL;
        END IF;
    END LOOP;
    IF vtq._may_have_steps() THEN
        IF EXISTS (SELECT FROM vtq._readable_step AS s WHERE s.queue = queue AND s.msg_id = ANY (holders.ids)) THEN
            RETURN NULL;
        END IF;
    END IF;
    EXECUTE format($sql$
        UPDATE vtq.%1$I AS m
        SET message = r.message, headers = vtq._member_headers(vtq._awaited_headers(r.headers, m.is_awaited), m.batch_id),
            ready_at = coalesce(r.due, m.ready_at), vt = coalesce(r.due, m.vt),
            debounce_until = coalesce(m.debounce_until, m.enqueued_at + $5),
            expires_at = coalesce($6, m.expires_at), retry_until = coalesce($7, m.retry_until),
            started_read_ct = -(EXISTS (SELECT FROM vtq.%1$I AS o WHERE o.unique_key = m.unique_key AND o.is_key_free OFFSET 0))::integer
        FROM unnest($1, $2, $3, $4) AS r (msg_id, due, message, headers)
        WHERE m.msg_id = r.msg_id
    $sql$, queue) USING holders.ids, holders.dues, messages, headers, max_wait, expires_at, retry_until;
    PERFORM vtq._forget_other_sender(queue, a.msg_id) FROM unnest(holders.awaited_ids) AS a (msg_id);
    IF holders.is_earlier THEN
        -- Workers have set their timers to the later time.
        PERFORM vtq._notify(queue);
    END IF;
    RETURN holders.ids;
END;
$$;
