-- vtq."_QUEUE.enqueue_v2": inserts the rows that vtq._enqueue has prepared.
--   messages   the rows, in order
--   keys       the unique_key of each
--   kinds, is_replacement   as in vtq._enqueue
--   keeps_ids  whether they keep their msg_id. A conflict then raises unique_violation
--   returns  the msg_id of each; null if its unique key is taken
--   index    _QUEUE_held, _QUEUE_freed, _taken_pk
-- If an open transaction has sent the same key, the insert waits for it: the key is taken only if that transaction commits.
CREATE FUNCTION vtq."_QUEUE.enqueue_v2"(messages vtq._message[], keys text[], kinds text[], keeps_ids boolean, is_replacement boolean)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
DECLARE
    at timestamptz := clock_timestamp();
    ids bigint[];
    -- The indexes of the messages whose key is free.
    candidates integer[];
    inserted_ids bigint[];
    inserted_keys text[];
    inserted_kinds text[];
    candidate_kinds text[] := kinds;
    following bigint[];
    reserved bigint[] := '{}';
    may_miss_copy boolean := false;
    i integer;
    next integer := 1;
BEGIN
    IF keeps_ids THEN
        WITH inserted AS (
            INSERT INTO vtq."QUEUE" AS m (
                msg_id, ready_at, enqueued_at, priority, unstarted_ct, refunded_ct, started_read_ct, is_key_free, vt, last_read_at,
                read_ct, expires_at, max_attempts, unique_key, unique_until, unique_for, debounce_until, group_key,
                exclusive_key, lane, lane_place, arrives_at, retry_until, policy, headers, message, batch_id, is_awaited, unique_kind
            )
            OVERRIDING SYSTEM VALUE SELECT n.* FROM unnest(messages, kinds) AS n
            RETURNING m.msg_id
        )
        SELECT array_agg(r.msg_id) INTO ids FROM inserted AS r;
        RETURN ids;
    END IF;

    -- 1. Leave out the messages whose key is known to be taken, so that they draw no msg_id.
    IF num_nonnulls(VARIADIC keys) > 0 THEN
        SELECT coalesce(array_agg(k.i ORDER BY k.i), '{}') INTO candidates
        FROM (
            SELECT u.key, u.kind, u.i, row_number() OVER same_key AS nth, first_value(u.kind) OVER same_key AS first_kind
            FROM unnest(keys, kinds) WITH ORDINALITY AS u (key, kind, i)
            WINDOW same_key AS (PARTITION BY u.key ORDER BY u.i ROWS UNBOUNDED PRECEDING)
        ) AS k
        WHERE k.key IS NULL OR (k.nth = 1 OR NOT vtq._kinds_conflict(k.kind, k.first_kind))
            AND NOT EXISTS (
                SELECT FROM vtq."QUEUE" AS m WHERE m.unique_key = k.key AND vtq._holds_key(m) AND vtq._kinds_conflict(m.unique_kind, k.kind)
                OFFSET 0
            )
            AND NOT EXISTS (
                SELECT FROM vtq._taken AS t WHERE vtq._reserves_key(t, 'QUEUE', k.key, at) AND vtq._kinds_conflict(t.unique_kind, k.kind)
                OFFSET 0
            );
        ids := array_fill(NULL::bigint, ARRAY[cardinality(keys)]);
        IF candidates = '{}' THEN
            RETURN ids;
        ELSIF cardinality(candidates) < cardinality(keys) THEN
            messages := ARRAY(SELECT messages[c.i] FROM unnest(candidates) AS c (i));
            candidate_kinds := ARRAY(SELECT kinds[c.i] FROM unnest(candidates) AS c (i));
        END IF;
    END IF;

    -- 2. Insert the others.
    WITH inserted AS (
        INSERT INTO vtq."QUEUE" AS m (
            msg_id, ready_at, enqueued_at, priority, unstarted_ct, refunded_ct, started_read_ct, is_key_free, vt, last_read_at,
            read_ct, expires_at, max_attempts, unique_key, unique_until, unique_for, debounce_until, group_key,
            exclusive_key, lane, lane_place, arrives_at, retry_until, policy, headers, message, batch_id, is_awaited, unique_kind
        )
        OVERRIDING USER VALUE SELECT n.* FROM unnest(messages, candidate_kinds) AS n
        ON CONFLICT (unique_key, coalesce(unique_kind, '')) WHERE unique_key IS NOT NULL AND NOT is_key_free DO NOTHING
        RETURNING m.msg_id, m.unique_key, m.unique_kind
    )
    SELECT array_agg(r.msg_id), array_agg(r.unique_key), array_agg(r.unique_kind)
    INTO inserted_ids, inserted_keys, inserted_kinds FROM inserted AS r;
    IF candidates IS NULL THEN
        RETURN inserted_ids;
    END IF;

    -- 3. The message that had a key may have succeeded during the insert, and left the key reserved. Or a copy with a
    -- higher ID was sent and started meanwhile. The holder must be the newest copy, so the caller then draws a new ID.
    -- Also find the replacements that may have to wait for an older copy. An old snapshot may not show that copy.
    IF is_replacement THEN
        may_miss_copy := NOT vtq._sees_all();
    END IF;
    IF may_miss_copy
        OR vtq._may_have_former_holders(pg_relation_size('vtq._taken', 'main'), pg_relation_size(to_regclass('vtq."_QUEUE_freed"'), 'main'))
    THEN
        SELECT coalesce(array_agg(n.msg_id) FILTER (WHERE f.has_newer OR EXISTS (
                SELECT FROM vtq._taken AS t WHERE vtq._reserves_key(t, 'QUEUE', n.key, at) AND vtq._kinds_conflict(t.unique_kind, n.kind)
                OFFSET 0
            )), '{}'),
            array_agg(n.msg_id) FILTER (WHERE is_replacement AND (may_miss_copy OR f.has_newer IS NOT NULL))
        INTO reserved, following
        FROM unnest(inserted_ids, inserted_keys, inserted_kinds) AS n (msg_id, key, kind)
        CROSS JOIN LATERAL (
            SELECT bool_or(m.msg_id > n.msg_id AND vtq._kinds_conflict(m.unique_kind, n.kind)) FROM vtq."QUEUE" AS m
            WHERE m.unique_key = n.key AND m.is_key_free AND m.msg_id > CASE WHEN is_replacement THEN 0 ELSE n.msg_id END
        ) AS f (has_newer)
        WHERE n.key IS NOT NULL;
    END IF;
    IF reserved <> '{}' THEN
        DELETE FROM vtq."QUEUE" AS m WHERE m.msg_id = ANY (reserved);
    END IF;
    IF following <> '{}' THEN
        UPDATE vtq."QUEUE" AS m SET started_read_ct = -1 WHERE m.msg_id = ANY (following);
    END IF;

    FOREACH i IN ARRAY candidates LOOP
        CONTINUE WHEN keys[i] IS DISTINCT FROM inserted_keys[next] OR kinds[i] IS DISTINCT FROM inserted_kinds[next];
        ids[i] := CASE WHEN inserted_ids[next] <> ALL (reserved) THEN inserted_ids[next] END;
        next := next + 1;
    END LOOP;
    RETURN ids;
END;
$body$;
