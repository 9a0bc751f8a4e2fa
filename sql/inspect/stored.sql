-- Finding a message by its ID, wherever it is stored.

-- vtq._stored: the keys, headers and payload of messages that are queued, dead-lettered, archived or saved for undo.
--   queue    queue name
--   msg_ids  the messages
--   returns  one row for each message that is found, in order of msg_id
--   index    primary keys
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq._stored(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, unique_key text, group_key text, exclusive_key text, headers jsonb, message jsonb)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    PERFORM vtq._setting(queue);
    RETURN QUERY EXECUTE format($sql$
        SELECT i.msg_id, s.*
        FROM (SELECT DISTINCT unnest($1) ORDER BY 1) AS i (msg_id)
        CROSS JOIN LATERAL (
            SELECT m.unique_key, m.group_key, m.exclusive_key, m.headers, coalesce(m.message, 'null') FROM vtq.%I AS m WHERE m.msg_id = i.msg_id
            UNION ALL
            SELECT d.unique_key, d.group_key, d.exclusive_key, d.headers, d.message FROM vtq.%I AS d WHERE d.msg_id = i.msg_id
            UNION ALL
            (
                SELECT a.unique_key, a.group_key, a.exclusive_key, a.headers, a.message FROM vtq.%I AS a WHERE a.msg_id = i.msg_id
                ORDER BY a.archived_at DESC LIMIT 1
            )
            UNION ALL
            SELECT r.content ->> 'unique_key', r.content ->> 'group_key', r.content ->> 'exclusive_key',
                nullif(r.content -> 'headers', 'null'), r.content -> 'message'
            FROM vtq._saved($2, i.msg_id) AS r
            LIMIT 1
        ) AS s
    $sql$, queue, queue || '_dlq', queue || '_archive') USING msg_ids, queue;
END;
$$;

-- vtq._saved: the copy of a message that an operation has removed from its queue or its dead letters, while undo can restore it.
--   queue    queue name
--   msg_id   the message
--   returns  at most one row, and none for a role that may not read the undo table. `verb`, role: as in vtq.acts ·
--            is_alone: whether the operation has saved no other message · content: the row as it was
--   index    primary key of vtq._<queue>_removed, one lookup per operation
CREATE OR REPLACE FUNCTION vtq._saved(queue text, msg_id bigint)
RETURNS TABLE (act bigint, verb text, role text, began_at timestamptz, is_alone boolean, content jsonb)
LANGUAGE plpgsql
STABLE
ROWS 1
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
BEGIN
    IF has_table_privilege(to_regclass(format('vtq.%I', '_' || queue || '_removed')), 'SELECT') IS NOT TRUE THEN
        RETURN;
    END IF;
    RETURN QUERY EXECUTE format($sql$
        WITH RECURSIVE acts AS (
            SELECT max(r.act) AS act FROM vtq.%1$I AS r
            UNION ALL
            SELECT (SELECT max(r.act) FROM vtq.%1$I AS r WHERE r.act < a.act) FROM acts AS a WHERE a.act IS NOT NULL
        )
        SELECT s.act, s.verb, s.role, i.began_at,
            NOT EXISTS (SELECT FROM vtq.%1$I AS o WHERE o.act = s.act AND o.msg_id <> $1), s.content
        FROM acts AS a
        CROSS JOIN LATERAL (SELECT r.* FROM vtq.%1$I AS r WHERE r.act = a.act AND r.msg_id = $1 OFFSET 0) AS s
        CROSS JOIN LATERAL (SELECT 'epoch'::timestamptz + a.act * interval '1 microsecond' AS began_at) AS i
        -- A retry within the queue keeps the ID, so its copy is not the message's last state.
        WHERE i.began_at > $2 - interval '24 hours' AND (s.verb IN ('cancel', 'purge') OR s.content ? 'sent_to')
        LIMIT 1
    $sql$, '_' || queue || '_removed') USING msg_id, clock_timestamp();
END;
$$;
