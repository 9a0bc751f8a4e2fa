-- Finding the message that a unique key names.

-- vtq.lookup_by_key: finds the newest queued message with a unique key, or else the newest dead letter or archived message.
--   queue    queue name
--   unique_key   the key
--   kind     considers only messages of this kind; default all
--   returns  the msg_id; null if there is none
--   index    _<queue>_unique, _<queue>_freed. If no queued message has the key, it scans the dead letters and the archive
--   raises   VT001, VT004, 22023; VT008 if the key belongs to another shard
CREATE OR REPLACE FUNCTION vtq.lookup_by_key(queue text, unique_key text, kind text DEFAULT NULL)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    found_id bigint;
BEGIN
    PERFORM vtq._check_dlq(queue), vtq._check_sought_key(unique_key);
    found_id := vtq._queued_with_key(queue, unique_key, kind);
    IF found_id IS NOT NULL THEN
        RETURN found_id;
    END IF;
    EXECUTE format($sql$
        SELECT max(m.msg_id + 0)
        FROM (
            SELECT d.msg_id, d.unique_key, d.headers FROM vtq.%1$I AS d
            UNION ALL
            SELECT a.msg_id, a.unique_key, a.headers FROM vtq.%2$I AS a
        ) AS m
        WHERE m.unique_key = $1 AND ($2 IS NULL OR m.headers ->> 'vtq_kind' = $2)
    $sql$, queue || '_dlq', queue || '_archive') INTO found_id USING unique_key, kind;
    RETURN found_id;
END;
$$;

COMMENT ON FUNCTION vtq.lookup_by_key(text, text, text)
    IS 'Returns the ID of the newest queued message with a unique key, or else of the newest dead letter or archived message.';

-- vtq._check_sought_key: checks a unique key by which a caller names a message.
--   raises   22023; VT008 if the key belongs to another shard
CREATE OR REPLACE FUNCTION vtq._check_sought_key(unique_key text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF unique_key IS NULL THEN
        RAISE EXCEPTION 'unique_key is null, but must be the unique key of a message' USING ERRCODE = '22023';
    END IF;
    IF to_regclass('vtq._shard') IS NOT NULL THEN
        PERFORM vtq._check_shard_of_keys(ARRAY[unique_key]);
    END IF;
END;
$$;

-- vtq._queued_with_key: the queued message that holds a unique key, or else the newest one that has released it.
--   kind     as in vtq.lookup_by_key
--   index    _<queue>_unique, _<queue>_freed
CREATE OR REPLACE FUNCTION vtq._queued_with_key(queue text, unique_key text, kind text)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    found_id bigint;
BEGIN
    EXECUTE format($sql$
        SELECT m.msg_id
        FROM (
            SELECT h.msg_id, h.is_key_free, h.headers FROM vtq.%1$I AS h WHERE h.unique_key = $1 AND vtq._holds_key(h)
            UNION ALL
            SELECT f.msg_id, f.is_key_free, f.headers FROM vtq.%1$I AS f WHERE f.unique_key = $1 AND f.is_key_free
        ) AS m
        WHERE $2 IS NULL OR m.headers ->> 'vtq_kind' = $2
        ORDER BY m.is_key_free, m.msg_id DESC
        LIMIT 1
    $sql$, queue) INTO found_id USING unique_key, kind;
    RETURN found_id;
END;
$$;
