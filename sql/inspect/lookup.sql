-- Finding the message that a unique key names.

-- vtq.lookup_by_key: finds the newest queued message with a unique key, or else the newest dead letter or archived message.
--   queue    queue name
--   unique_key   the key
--   kind     considers only messages of this kind; default all
--   returns  the msg_id; null if there is none
--   index    _<queue>_held, _<queue>_freed. If no queued message has the key, it scans the dead letters and the archive
--   raises   VT001, VT004, 22023; VT005 if no kind is given and several kinds have the key; VT008 if the key belongs to
--            another shard
CREATE OR REPLACE FUNCTION vtq.lookup_by_key(queue text, unique_key text, kind text DEFAULT NULL)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
DECLARE
    found_id bigint;
    kinds text[];
BEGIN
    PERFORM vtq._check_dlq(queue), vtq._check_sought_key(unique_key);
    found_id := vtq._queued_with_key(queue, unique_key, kind);
    IF found_id IS NOT NULL THEN
        RETURN found_id;
    ELSIF NOT vtq._may_select(current_user, vtq._ended_relations(queue)) THEN
        RETURN vtq._lookup_as_owner(queue, unique_key, kind);
    END IF;
    EXECUTE format($sql$
        SELECT max(m.msg_id + 0), array_agg(DISTINCT m.unique_kind)
        FROM (
            SELECT d.msg_id, d.unique_kind FROM vtq.%1$I AS d WHERE d.unique_key = $1 AND vtq._is_of_kind(d, $2)
            UNION ALL
            SELECT a.msg_id, a.unique_kind FROM vtq.%2$I AS a WHERE a.unique_key = $1 AND vtq._is_of_kind(a, $2)
        ) AS m
    $sql$, queue || '_dlq', queue || '_archive') INTO found_id, kinds USING unique_key, kind;
    PERFORM vtq._check_one_kind(queue, unique_key, kinds);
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
SET search_path = pg_catalog, pg_temp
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
--   kind     as in vtq.lookup_by_key; empty: only messages without a kind
--   index    _<queue>_held, _<queue>_freed
--   raises   VT005
CREATE OR REPLACE FUNCTION vtq._queued_with_key(queue text, unique_key text, kind text)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    found_id bigint;
    kinds text[];
BEGIN
    EXECUTE format($sql$
        SELECT (array_agg(m.msg_id ORDER BY m.is_key_free, m.msg_id DESC))[1], array_agg(DISTINCT m.unique_kind)
        FROM (
            SELECT h.msg_id, h.is_key_free, h.unique_kind FROM vtq.%1$I AS h
            WHERE h.unique_key = $1 AND vtq._holds_key(h) AND vtq._is_of_kind(h, $2)
            UNION ALL
            SELECT f.msg_id, f.is_key_free, f.unique_kind FROM vtq.%1$I AS f
            WHERE f.unique_key = $1 AND f.is_key_free AND vtq._is_of_kind(f, $2)
        ) AS m
    $sql$, queue) INTO found_id, kinds USING unique_key, kind;
    PERFORM vtq._check_one_kind(queue, unique_key, kinds);
    RETURN found_id;
END;
$$;

-- vtq._is_of_kind: whether a stored message m has a kind.
--   kind     as in vtq._queued_with_key
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_of_kind(m anyelement, kind text)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT kind IS NULL OR coalesce(m.headers ->> 'vtq_kind', '') = kind $$;

-- vtq._check_one_kind: rejects a unique key that names messages of several kinds.
--   kinds    the distinct values of unique_kind among them
--   raises   VT005
CREATE OR REPLACE FUNCTION vtq._check_one_kind(queue text, unique_key text, kinds text[])
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF num_nonnulls(VARIADIC kinds) > 1 THEN
        RAISE EXCEPTION 'unique_key "%" of queue "%" is ambiguous: the kinds % have it', unique_key, queue, array_to_string(kinds, ', ')
            USING ERRCODE = 'VT005', HINT = 'Specify the kind, or use the message''s ID.';
    END IF;
END;
$$;
