-- Undo. Messages that an operator cancels, purges, moves or retries by filter are kept for 24 hours.

-- vtq.acts: lists a queue's operations from the last 24 hours that can be undone, newest first.
--   queue    queue name
--   returns  one row per operation. act: its ID for vtq.undo, which is its start time in microseconds since 1970 · `verb`:
--            cancel or move for queued messages; purge or redrive for dead letters; patch for dead letters that were
--            retried with a changed payload · role: who ran it · began_at · kept_until · message_ct: the messages that
--            have not been restored · filter: the filter that selected them
--   index    primary key of vtq._<queue>_removed
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.acts(queue text)
RETURNS TABLE (
    act bigint,
    verb text,
    role text,
    began_at timestamptz,
    kept_until timestamptz,
    message_ct bigint,
    filter jsonb
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
BEGIN
    PERFORM vtq._check_undo_table(queue);
    RETURN QUERY EXECUTE format($sql$
        -- Skips through the index from one operation to the next, without reading all messages of each.
        WITH RECURSIVE acts AS (
            SELECT max(r.act) AS act FROM vtq.%1$I AS r
            UNION ALL
            SELECT (SELECT max(r.act) FROM vtq.%1$I AS r WHERE r.act < a.act) FROM acts AS a WHERE a.act IS NOT NULL
        )
        SELECT a.act, o.verb, o.role, i.began_at, i.began_at + interval '24 hours',
            (SELECT count(*) FROM vtq.%1$I AS r WHERE r.act = a.act), o.filter
        FROM acts AS a
        CROSS JOIN LATERAL (SELECT r.verb, r.role, r.filter FROM vtq.%1$I AS r WHERE r.act = a.act ORDER BY r.msg_id LIMIT 1) AS o
        CROSS JOIN LATERAL (SELECT 'epoch'::timestamptz + a.act * interval '1 microsecond' AS began_at) AS i
        WHERE i.began_at > $1 - interval '24 hours'
        ORDER BY a.act DESC
    $sql$, '_' || queue || '_removed') USING clock_timestamp();
END;
$$;

COMMENT ON FUNCTION vtq.acts(text)
    IS 'Lists a queue''s operations from the last 24 hours that can be undone, with their role, time, filter and message count. The `act` column is the operation ID.';

-- vtq.undo: undoes an operation. Messages are restored to the queue, and dead letters to the dead-letter queue.
--   queue    queue name
--   act      an operation ID from vtq.acts
--   qty      the maximum number of messages in this call, 1 to 10000; repeat the call until it restores 0.
--            The child jobs that were cancelled with a message return in addition, in all queues
--   returns  restored: the count. Each message keeps its msg_id and its position in the queue, and a cancelled delivery
--            does not count as an attempt · taken: messages that were not restored because another message has their
--            unique_key or id, or because a newer copy exists or has succeeded. After a retry or a move, also those that are
--            running, completed or changed. Only the last call, which restores fewer than qty, counts these
--   writes   vtq._<queue>_removed and vtq.<queue> or vtq.<queue>_dlq; vtq._paced_redrive, to stop a redrive that is undone
--   index    primary keys
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.undo(queue text, act bigint, qty integer DEFAULT 1000, OUT restored bigint, OUT taken bigint)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_sort = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    store CONSTANT text := '_' || queue || '_removed';
    verb text;
    ids bigint[];
BEGIN
    PERFORM vtq._check_undo_table(queue);
    PERFORM vtq._check_qty(qty);
    restored := 0;
    taken := 0;
    PERFORM vtq._stop_undone_redrive(queue, act);
    EXECUTE format('SELECT r.verb FROM vtq.%I AS r WHERE r.act = $1 LIMIT 1', store) INTO verb USING act;
    IF verb IS NULL THEN
        RETURN;
    END IF;
    LOOP
        BEGIN
            IF verb NOT IN ('cancel', 'purge') THEN
                restored := vtq._undo_move(queue, act, qty, verb);
                EXIT;
            END IF;
            EXECUTE format($sql$
                SELECT ARRAY(
                    SELECT r.msg_id FROM vtq.%1$I AS r
                    WHERE r.act = $1 AND NOT EXISTS (SELECT FROM vtq.%2$I AS m WHERE m.msg_id = r.msg_id AND %3$s)
                        AND CASE
                            WHEN r.verb <> $3 THEN false
                            WHEN $3 = 'cancel' AND %4$s THEN vtq._is_restorable($4, $1, r.msg_id, r.content)
                            ELSE true
                        END
                    ORDER BY r.msg_id
                    LIMIT $2
                    FOR UPDATE SKIP LOCKED
                )
            $sql$, store, vtq._saved_from(queue, verb), CASE verb WHEN 'cancel' THEN 'NOT vtq._is_cancelled(m)' ELSE 'true' END,
                vtq._may_conflict_sql(queue, $sql$(r.content ->> 'unique_key')$sql$, 'r.msg_id'))
            INTO ids USING act, vtq._undo_window(verb, qty), verb, queue;
            restored := CASE verb WHEN 'cancel' THEN vtq._undo_cancel(queue, act, ids, qty) ELSE vtq._undo_purge(queue, act, ids) END;
            IF vtq._may_have_steps() THEN
                EXECUTE format($sql$
                    SELECT ARRAY(
                        SELECT unnest($2)
                        EXCEPT SELECT r.msg_id FROM vtq.%I AS r WHERE r.act = $1 AND r.msg_id = ANY ($2)
                    )
                $sql$, store) INTO ids USING act, ids;
                restored := restored + vtq._restore_descendants(queue, ids, act);
            END IF;
            EXIT;
        EXCEPTION WHEN unique_violation THEN
            -- A sender took a unique key meanwhile, and has committed. The next pass leaves out the message with that
            -- key.
            PERFORM vtq._require_new_snapshot(queue);
        END;
    END LOOP;
    -- Undoing a retry may have removed the last queued member of a batch.
    PERFORM vtq._sweep_batches(queue) WHERE verb IN ('redrive', 'patch');
    IF restored < qty THEN
        EXECUTE format('SELECT count(*) FROM vtq.%I AS r WHERE r.act = $1', store) INTO taken USING act;
    END IF;
END;
$$;

COMMENT ON FUNCTION vtq.undo(text, bigint, integer)
    IS 'Undoes an operation listed by vtq.acts, restoring up to qty messages. Repeat the call until it restores 0.';

-- vtq.kept: the messages that vtq.undo would restore for an operation, as they were before it.
--   queue    queue name
--   act      an operation ID from vtq.acts
--   qty      the maximum number of messages, 1 to 10000
--   after_msg_id
--            the last row of the previous page; null: the first page
--   returns  msg_id, headers, message, in ascending order
--   index    primary key of vtq._<queue>_removed
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.kept(queue text, act bigint, qty integer DEFAULT 1000, after_msg_id bigint DEFAULT NULL)
RETURNS TABLE (msg_id bigint, headers jsonb, message jsonb)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    PERFORM vtq._check_undo_table(queue);
    PERFORM vtq._check_qty(qty);
    RETURN QUERY EXECUTE format($sql$
        SELECT r.msg_id, nullif(r.content -> 'headers', 'null'), r.content -> 'message'
        FROM vtq.%I AS r
        WHERE r.act = $1 AND r.msg_id > $2
        ORDER BY r.msg_id
        LIMIT $3
    $sql$, '_' || queue || '_removed') USING act, coalesce(after_msg_id, -9223372036854775808), qty;
END;
$$;

COMMENT ON FUNCTION vtq.kept(text, bigint, integer, bigint)
    IS 'Returns the messages that vtq.undo would restore for an operation, as they were before it.';

-- vtq._undo_cancel: restores saved messages to their queue.
--   queue, act, qty   as in vtq.undo
--   msg_ids   the candidates: see vtq._undo_window
--   returns  how many were restored
--   writes   vtq._<queue>_removed, vtq.<queue>
--   raises   as vtq._enqueue
CREATE OR REPLACE FUNCTION vtq._undo_cancel(queue text, act bigint, msg_ids bigint[], qty integer)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET intervalstyle = 'postgres'
AS $$
DECLARE
    store CONSTANT text := '_' || queue || '_removed';
    ids bigint[];
    leases jsonb;
BEGIN
    EXECUTE format($sql$
        SELECT ARRAY(
            SELECT s.msg_id
            FROM (
                SELECT r.msg_id, vtq._position(m) AS lane_place,
                    m.unique_key IS NULL OR vtq._has_left_key(m)
                        OR r.msg_id = max(r.msg_id) OVER (PARTITION BY m.unique_key, r.content ->> 'unique_kind') AS is_newest,
                    -- This is the order of msg_id, except that no message goes before an earlier one of its group.
                    CASE
                        WHEN m.group_key IS NULL THEN r.msg_id
                        ELSE max(r.msg_id) OVER (PARTITION BY m.group_key ORDER BY vtq._position(m), r.msg_id)
                    END AS turn
                FROM vtq.%I AS r
                CROSS JOIN LATERAL jsonb_populate_record(NULL::vtq._message, r.content - '{headers,message}'::text[]) AS m
                WHERE r.act = $1 AND r.msg_id = ANY ($2)
            ) AS s
            WHERE s.is_newest
            ORDER BY s.turn, s.lane_place, s.msg_id
            LIMIT $3
        )
    $sql$, store) INTO ids USING act, msg_ids, qty;
    leases := vtq._remove_slot_rows(queue, ids);
    ids := (vtq._enqueue_stored(
        queue, format('SELECT vtq._before_interruption(r.content) FROM vtq.%I AS r WHERE r.act = %s AND r.msg_id = i.msg_id', store, act),
        ids, 'restored'
    )).old_ids;
    PERFORM vtq._return_slots(queue, leases) WHERE leases IS NOT NULL;
    EXECUTE format('DELETE FROM vtq.%I AS r WHERE r.act = $1 AND r.msg_id = ANY ($2)', store) USING act, ids;
    PERFORM vtq._resume_all(queue, ids);
    RETURN cardinality(ids);
END;
$$;

-- vtq._undo_window: how many saved messages a call of vtq.undo considers, in order of msg_id.
--   `verb`, qty   as in vtq.acts and vtq.undo
-- The order of a group can differ from the order of msg_id. With some more candidates than qty, each group is restored from
-- its start, so that a worker that reads between two calls does not get a later message first.
CREATE OR REPLACE FUNCTION vtq._undo_window(verb text, qty integer)
RETURNS integer
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE WHEN verb IN ('cancel', 'move') THEN qty + 200 ELSE qty END
$$;

-- vtq._is_restorable: whether the unique key of a saved message allows it to return to its queue.
--   queue, act, msg_id, content   its row in the undo table
--   index    _taken_pk, primary key of the undo table
-- An older copy never runs after a newer one, so of several copies that one operation has saved, only the newest returns.
-- A job that is half done always returns: see vtq._has_left_key.
CREATE OR REPLACE FUNCTION vtq._is_restorable(queue text, act bigint, msg_id bigint, content jsonb)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    key text := content ->> 'unique_key';
    kind text := content ->> 'unique_kind';
    newer_ids bigint[];
    has_newer boolean := false;
BEGIN
    IF key IS NULL OR content ->> 'unique_until' = 'released' THEN
        RETURN true;
    END IF;
    SELECT array_agg(t.msg_id) INTO newer_ids FROM vtq._taken AS t
    WHERE t.queue = _is_restorable.queue AND t.unique_key = key AND t.msg_id > _is_restorable.msg_id AND t.saved_until IS NOT NULL
        AND vtq._kinds_conflict(t.unique_kind, kind);
    IF newer_ids IS NOT NULL THEN
        EXECUTE format('SELECT EXISTS (SELECT FROM vtq.%I AS r WHERE r.act = $1 AND r.msg_id = ANY ($2))', '_' || queue || '_removed')
        INTO has_newer USING act, newer_ids;
    END IF;
    RETURN NOT has_newer AND vtq._key_conflict(queue, key, 'restored', msg_id, kind) IS NULL;
END;
$$;

-- vtq._undo_purge: restores purged dead letters to the dead-letter queue.
--   queue, act, msg_ids   as in vtq.undo
--   returns  how many were restored
--   writes   vtq._<queue>_removed, vtq.<queue>_dlq
CREATE OR REPLACE FUNCTION vtq._undo_purge(queue text, act bigint, msg_ids bigint[])
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET intervalstyle = 'postgres'
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    letters jsonb[];
BEGIN
    EXECUTE format($sql$
        WITH back AS (
            DELETE FROM vtq.%I AS r WHERE r.act = $1 AND r.msg_id = ANY ($2) RETURNING r.content
        )
        SELECT ARRAY(SELECT b.content FROM back AS b)
    $sql$, '_' || queue || '_removed')
    INTO letters USING act, msg_ids;
    PERFORM vtq._count_dropped(queue, ARRAY(SELECT (unnest(letters) ->> 'batch_id')::bigint), -1);
    RETURN vtq._insert_dead_letters(queue, letters);
END;
$$;

-- vtq._insert_dead_letters: inserts rows that were saved as JSON into a queue's dead letters, unchanged.
--   queue    queue name
--   `letters`  their rows, as JSON; no other dead letter has their ids
--   returns  how many were inserted
--   writes   vtq.<queue>_dlq
CREATE OR REPLACE FUNCTION vtq._insert_dead_letters(queue text, letters jsonb[])
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET intervalstyle = 'postgres'
SET jit = off
AS $$
DECLARE
    put_ct bigint;
    awaited_ids bigint[] := ARRAY(SELECT (l.letter ->> 'msg_id')::bigint FROM unnest(letters) AS l (letter) WHERE l.letter -> 'is_awaited' = 'true');
BEGIN
    EXECUTE format($sql$
        INSERT INTO vtq.%1$I (
            msg_id, dead_lettered_at, enqueued_at, last_read_at, expires_at, read_ct, refunded_ct, max_attempts, priority,
            unique_key, unique_until, unique_for, group_key, exclusive_key, retry_until, policy, headers, message, batch_id, is_awaited,
            unique_kind
        )
        SELECT d.msg_id, d.dead_lettered_at, d.enqueued_at, d.last_read_at, d.expires_at, d.read_ct, d.refunded_ct,
            d.max_attempts, d.priority, d.unique_key, d.unique_until, d.unique_for, d.group_key, d.exclusive_key,
            -- jsonb_populate_record would turn a body that is JSON null into SQL null.
            d.retry_until, d.policy, d.headers, l.letter -> 'message', d.batch_id, d.is_awaited, d.unique_kind
        FROM unnest($1) AS l (letter)
        CROSS JOIN LATERAL jsonb_populate_record(NULL::vtq.%1$I, l.letter) AS d
    $sql$, queue || '_dlq')
    USING letters;
    GET DIAGNOSTICS put_ct = ROW_COUNT;
    PERFORM vtq._count_dead_members(queue, ARRAY(SELECT (unnest(letters) ->> 'batch_id')::bigint), 1);
    IF awaited_ids <> '{}' THEN
        PERFORM vtq._end_results(queue, awaited_ids, 'dead_lettered');
    END IF;
    RETURN put_ct;
END;
$$;

-- vtq._save_for_undo: copies messages that are about to be removed, so that vtq.undo can restore them.
--   queue    queue name
--   `verb`   as in vtq.acts
--   msg_ids  the messages, locked by the caller
--   act      as in vtq.cancel_all
--   filter   the filter that selected them
--   to_queue, new_ids   where they have already been enqueued, and their IDs there, paired with msg_ids
--   writes   vtq._<queue>_removed, vtq._taken
--   raises   22023 for an operation ID that is more than 24 hours from now; VT004
CREATE OR REPLACE FUNCTION vtq._save_for_undo(
    queue text,
    verb text,
    msg_ids bigint[],
    act bigint,
    filter jsonb,
    to_queue text DEFAULT NULL,
    new_ids bigint[] DEFAULT NULL
)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET intervalstyle = 'postgres'
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    day CONSTANT bigint := 86400000000;
    now CONSTANT bigint := vtq._new_operation_id();
BEGIN
    IF act IS NULL THEN
        RETURN;
    ELSIF act = 0 THEN
        act := now;
    ELSIF act NOT BETWEEN now - day AND now + day THEN
        RAISE EXCEPTION 'act % is not allowed: it must be the operation''s start time, within 24 hours of now, in microseconds since 1970', act
            USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_undo_table(queue);
    EXECUTE format($sql$
        INSERT INTO vtq.%1$I AS r (act, msg_id, verb, role, filter, content)
        SELECT $1, m.msg_id, $2, current_user, $3, to_jsonb(m) || jsonb_strip_nulls(jsonb_build_object(
            'version', (SELECT vtq._version(n) FROM vtq.%3$I AS n WHERE n.msg_id = i.new_id),
            'sent_to', CASE WHEN $6 THEN jsonb_build_object('queue', %3$L, 'msg_id', i.new_id) END
        ))
        FROM unnest($4, $5) AS i (msg_id, new_id)
        JOIN vtq.%2$I AS m ON m.msg_id = i.msg_id
        %4$s
    $sql$, '_' || queue || '_removed', vtq._saved_from(queue, verb), coalesce(to_queue, queue),
        -- If a message is dead-lettered again and the same operation redrives it again, its first copy is kept.
        CASE WHEN verb IN ('patch', 'redrive') THEN $sql$
            ON CONFLICT (act, msg_id) DO UPDATE SET content = r.content || jsonb_build_object('version', excluded.content -> 'version')
        $sql$ END
    ) USING act, verb, filter, msg_ids, new_ids, to_queue <> queue;
    -- While a saved message has a row in vtq._taken, the success of a newer copy is recorded there too. The row outlasts the
    -- undo data. A role whose privileges were granted by hand may not be able to write it.
    IF verb IN ('cancel', 'move') AND has_table_privilege('vtq._taken', 'INSERT') AND has_table_privilege('vtq._taken', 'UPDATE') THEN
        EXECUTE format($sql$
            INSERT INTO vtq._taken AS t (queue, unique_key, unique_kind, msg_id, until, is_final, saved_until)
            SELECT %1$L, m.unique_key, m.unique_kind, m.msg_id, 'epoch', false, $2
            FROM vtq.%1$I AS m WHERE m.msg_id = ANY ($1) AND m.unique_key IS NOT NULL
            ON CONFLICT ON CONSTRAINT _taken_pk DO UPDATE SET saved_until = excluded.saved_until
        $sql$, queue) USING msg_ids, greatest(clock_timestamp(), 'epoch'::timestamptz + act * interval '1 microsecond') + interval '25 hours';
    END IF;
END;
$$;

-- vtq._saved_from: the table that an operation removed its messages from, and that undo restores them to.
--   queue, `verb`   as in vtq.acts
CREATE OR REPLACE FUNCTION vtq._saved_from(queue text, verb text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN verb IN ('cancel', 'move') THEN queue ELSE queue || '_dlq' END
$$;

-- vtq._new_operation_id: the ID of an operation that starts now.
CREATE OR REPLACE FUNCTION vtq._new_operation_id()
RETURNS bigint
LANGUAGE sql
VOLATILE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint
$$;

-- vtq._expire_undo: removes undo data that is older than 24 hours.
--   queue    queue name
--   writes   vtq._<queue>_removed, up to 50000 rows; no other session needs these rows
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._expire_undo(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    IF to_regclass(format('vtq.%I', '_' || queue || '_removed')) IS NOT NULL THEN
        EXECUTE format(
            'DELETE FROM vtq.%1$I AS r WHERE r.ctid = ANY (ARRAY(
                SELECT p.ctid FROM vtq.%1$I AS p WHERE p.act < $1 ORDER BY p.act, p.msg_id LIMIT 50000
            ))', '_' || queue || '_removed'
        ) USING (extract(epoch FROM clock_timestamp() - interval '24 hours') * 1000000)::bigint;
    END IF;
END;
$$;

-- vtq._check_undo_table: raises an error if a queue or its undo table does not exist.
--   queue    queue name
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq._check_undo_table(queue text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._setting(queue);
    IF to_regclass(format('vtq.%I', '_' || queue || '_removed')) IS NULL THEN
        RAISE EXCEPTION 'queue "%" has no table %, which is required to undo operations', queue,
            format('vtq.%I', '_' || queue || '_removed')
            USING ERRCODE = 'VT004', SCHEMA = 'vtq', TABLE = queue,
                HINT = format('Recreate it: SELECT vtq.create_queue(%L);', queue);
    END IF;
END;
$$;

-- vtq._create_undo_table: builds a queue's undo table, unless it exists.
--   queue    queue name, checked
--   writes   the table vtq._<queue>_removed
-- Every role that may delete dead letters gets the privileges to read and write this table.
CREATE OR REPLACE FUNCTION vtq._create_undo_table(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    store CONSTANT text := format('vtq.%I', '_' || queue || '_removed');
    letters CONSTANT regclass := to_regclass(format('vtq.%I', queue || '_dlq'));
    owner_name CONSTANT name := (SELECT pg_get_userbyid(c.relowner) FROM pg_catalog.pg_class AS c WHERE c.oid = letters);
    operator text;
BEGIN
    IF to_regclass(store) IS NOT NULL THEN
        RETURN;
    END IF;
    EXECUTE format($sql$
        CREATE TABLE %1$s (
            act bigint NOT NULL,
            msg_id bigint NOT NULL,
            verb text NOT NULL,
            role text NOT NULL,
            filter jsonb,
            content jsonb NOT NULL,
            CONSTRAINT %2$I PRIMARY KEY (act, msg_id)
        );
        COMMENT ON TABLE %1$s IS 'Messages that operators removed in the last 24 hours. vtq.undo restores them.';
        COMMENT ON COLUMN %1$s.act IS 'The operation ID: its start time, in microseconds since 1970.';
        COMMENT ON COLUMN %1$s.content IS 'The row as it was before the operation.'
    $sql$, store, '_' || queue || '.removed_pkey');
    -- The role that builds it need not own the queue's tables.
    IF owner_name <> current_user THEN
        EXECUTE format('ALTER TABLE %s OWNER TO %I', store, owner_name);
    END IF;
    FOR operator IN
        SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(a.grantee)) END
        FROM pg_catalog.pg_class AS c
        CROSS JOIN LATERAL aclexplode(c.relacl) AS a
        WHERE c.oid = letters AND a.privilege_type = 'DELETE' AND a.grantee <> c.relowner
        ORDER BY 1
    LOOP
        EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %s', store, operator);
    END LOOP;
END;
$$;
