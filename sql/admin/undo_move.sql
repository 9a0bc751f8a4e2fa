-- Undoing a redrive or a move, which removes the messages from the target queue again.

-- vtq._undo_move: removes an operation's messages from the target queue, and restores them as they were.
--   queue, act, qty   as in vtq.undo
--   `verb`   move: they were queued messages · redrive, patch: they were dead letters
--   returns  how many were restored
--   writes   vtq._<queue>_removed, vtq.<queue> or vtq.<queue>_dlq, and the target queue with its dead letters
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._undo_move(queue text, act bigint, qty integer, verb text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    store CONSTANT text := '_' || queue || '_removed';
    batch record := vtq._lock_moved(queue, act, vtq._undo_window(verb, qty), verb);
    gone bigint[] := batch.new_ids;
    restored_ids bigint[] := batch.msg_ids;
BEGIN
    IF gone IS NULL THEN
        RETURN 0;
    END IF;
    IF batch.target = queue THEN
        -- The restored dead letter keeps the highest read_ct that the message has reached, so that the lease of a
        -- worker that held it meanwhile stays stale. refunded_ct rises by as much, so the attempts stay as they were.
        EXECUTE format($sql$
            UPDATE vtq.%I AS r
            SET content = r.content || jsonb_build_object(
                'read_ct', $3[array_position($2, r.msg_id)],
                'refunded_ct', $3[array_position($2, r.msg_id)] - (r.content -> 'read_ct')::integer + (r.content -> 'refunded_ct')::integer
            )
            WHERE r.act = $1 AND r.msg_id = ANY ($2) AND (r.content -> 'read_ct')::integer <> $3[array_position($2, r.msg_id)]
        $sql$, store) USING act, gone, batch.read_cts;
        -- The dead letters return before the queued copies leave, so that their groups are paused again by then.
        PERFORM vtq._remove_dead_letters(queue, gone, 'purged');
        PERFORM vtq._undo_purge(queue, act, gone);
        PERFORM vtq._cancel(queue, gone);
        PERFORM vtq._resume_all(queue, gone);
        PERFORM vtq._undo_restart(queue, gone);
        PERFORM vtq._restore_descendants(queue, gone, act);
        RETURN cardinality(gone);
    END IF;
    IF verb <> 'move' THEN
        PERFORM vtq._undo_purge(queue, act, batch.msg_ids);
    ELSIF vtq._undo_cancel(queue, act, batch.msg_ids, qty) < cardinality(gone) THEN
        -- The candidates that were not restored stay in the target queue.
        EXECUTE format($sql$
            SELECT coalesce(array_agg(b.msg_id), '{}'), coalesce(array_agg(b.new_id), '{}') FROM unnest($2, $3) AS b (msg_id, new_id)
            WHERE NOT EXISTS (SELECT FROM vtq.%I AS r WHERE r.act = $1 AND r.msg_id = b.msg_id)
        $sql$, store) INTO restored_ids, gone USING act, batch.msg_ids, batch.new_ids;
    END IF;
    PERFORM vtq._move_steps(batch.target, gone, queue, restored_ids);
    PERFORM vtq._move_batch_waits(batch.target, gone, queue, restored_ids);
    PERFORM vtq._forward_ids(batch.target, gone, queue, restored_ids, NULL);
    PERFORM vtq._cancel(batch.target, gone);
    PERFORM vtq._remove_dead_letters(batch.target, gone, 'purged');
    IF verb <> 'move' THEN
        PERFORM vtq._undo_restart(queue, restored_ids);
        PERFORM vtq._restore_descendants(queue, restored_ids, act);
    END IF;
    RETURN cardinality(gone);
END;
$$;

-- vtq._lock_moved: locks an operation's next restorable messages, which are waiting or dead-lettered in the target queue.
--   queue .. `verb`   as in vtq._undo_move
--   returns  target: the target queue's current name · msg_ids: the old ids · new_ids, read_cts: the current values,
--            paired by position. The arrays are null if there are no such messages
--   index    primary keys
-- Running and completed messages are not restored, because they would run a second time.
-- Queued messages are restored in ascending order of msg_id. Dead letters are
-- restored in descending order. The first ones were redriven first and may be completed, so only the last batch has to
-- read past them.
CREATE OR REPLACE FUNCTION vtq._lock_moved(
    queue text,
    act bigint,
    qty integer,
    verb text,
    OUT target text,
    OUT msg_ids bigint[],
    OUT new_ids bigint[],
    OUT read_cts integer[]
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_sort = off
SET jit = off
AS $$
DECLARE
    store CONSTANT text := '_' || queue || '_removed';
    -- The ID alone does not prove that it is the same message. A queue that was dropped and recreated issues the same IDs,
    -- and a send with on_conflict replace changes the row. Operations from before migration 9 have saved no version.
    is_same CONSTANT text := $sql$m.msg_id = coalesce((r.content #>> '{sent_to,msg_id}')::bigint, r.msg_id)
        AND m.enqueued_at = (r.content ->> 'enqueued_at')::timestamptz AND CASE
            WHEN r.content ? 'version' THEN r.content ->> 'version' = vtq._version(m)
            WHEN r.verb = 'patch' THEN m.headers ? 'vtq_patched'
            ELSE m.headers ?| '{vtq_redrives,vtq_moved_from}' AND m.message = r.content -> 'message'
        END$sql$;
    sent_to text;
    target_names text[];
BEGIN
    SELECT t.sent_to, t.target INTO sent_to, target FROM vtq._undo_target(queue, act) AS t;
    -- The target queue may have been dropped with its messages, and this queue may even have taken its name.
    IF to_regclass(format('vtq.%I', target)) IS NULL OR to_regclass(format('vtq.%I', target || '_dlq')) IS NULL
        OR sent_to IS NOT NULL AND target = queue
    THEN
        RETURN;
    END IF;
    -- The target may have been renamed between two calls of the operation.
    IF sent_to IS NOT NULL THEN
        target_names := target || ARRAY(
            SELECT f.name FROM vtq._former AS f WHERE f.queue = target AND NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = f.name)
        );
    END IF;
    EXECUTE format($sql$
        SELECT array_agg(f.msg_id), array_agg(f.new_id), array_agg(f.read_ct)
        FROM (
            SELECT r.msg_id, coalesce(live.msg_id, dead.msg_id) AS new_id, coalesce(live.read_ct, dead.read_ct) AS read_ct
            FROM vtq.%1$I AS r
            LEFT JOIN LATERAL (
                SELECT m.msg_id, m.read_ct FROM vtq.%2$I AS m WHERE %4$s AND NOT vtq._is_leased(m) FOR UPDATE SKIP LOCKED
            ) AS live ON true
            LEFT JOIN LATERAL (SELECT m.msg_id, m.read_ct FROM vtq.%3$I AS m WHERE %4$s FOR UPDATE SKIP LOCKED) AS dead ON true
            WHERE r.act = $1 AND r.verb = $3
                AND coalesce(r.content #>> '{sent_to,queue}' = ANY ($4), $4 IS NULL AND r.content #>> '{sent_to,queue}' IS NULL)
                AND CASE
                    WHEN live.msg_id IS NULL AND dead.msg_id IS NULL THEN false
                    -- After ids have restarted, a queued message and a dead letter may have the same id.
                    WHEN (SELECT true FROM vtq.%2$I AS m WHERE m.msg_id = dead.msg_id)
                        OR (SELECT true FROM vtq.%3$I AS m WHERE m.msg_id = live.msg_id) THEN false
                    WHEN $4 IS NULL THEN true
                    WHEN (SELECT true FROM vtq.%5$I AS m WHERE m.msg_id = r.msg_id) THEN false
                    WHEN $3 = 'move' THEN vtq._is_restorable($5, $1, r.msg_id, r.content)
                    ELSE true
                END
            ORDER BY r.msg_id %6$s
            LIMIT $2
        ) AS f
    $sql$, store, target, target || '_dlq', is_same,
        vtq._saved_from(queue, verb), CASE verb WHEN 'move' THEN 'ASC' ELSE 'DESC' END)
    INTO msg_ids, new_ids, read_cts USING act, qty, verb, target_names, queue;
END;
$$;

-- vtq._version: a digest of what a queued message or a dead letter m contains.
-- It changes when a send replaces the message or an operator patches it. Deliveries, dead-lettering and further redrives
-- do not change it.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._version(m anyelement)
RETURNS text LANGUAGE sql STABLE
AS $$
    SELECT encode(sha256(convert_to(jsonb_build_array(
        m.message, m.headers ?| '{vtq_redrives,vtq_moved_from}',
        CASE WHEN jsonb_typeof(m.headers) = 'object' THEN m.headers - '{vtq_dead_letter,vtq_redrives}'::text[] END
    )::text, getdatabaseencoding())), 'base64')
$$;

-- vtq._undo_target: the queue from which the undo of an operation removes messages.
--   queue, act   as in vtq.undo
--   returns  sent_to: the name under which the operation sent to another queue, or null · target: the current name of that
--            queue, or else this queue
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq._undo_target(queue text, act bigint, OUT sent_to text, OUT target text)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_undo_table(queue);
    EXECUTE format($sql$SELECT r.content #>> '{sent_to,queue}' FROM vtq.%I AS r WHERE r.act = $1 LIMIT 1$sql$, '_' || queue || '_removed')
    INTO sent_to USING act;
    target := coalesce(sent_to, queue);
    IF NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = target) THEN
        target := coalesce((SELECT f.queue FROM vtq._former AS f WHERE f.name = target), target);
    END IF;
END;
$$;
