-- Retrying dead letters.

-- vtq.redrive: retries one dead letter. It keeps its id, its attempts are reset, its block is removed, and its header
-- vtq_redrives is incremented.
--   queue    queue name
--   msg_id   the dead letter
--   delay    due this long from now, 0 to 36500 days; default now
--   returns  true when it was moved, false when there is no such dead letter
--   writes   vtq.<queue>_dlq, vtq.<queue>
--   index    primary keys
--   raises   VT001, 22023, VT004; VT007 if another message has its unique_key, or its id after a sequence reset
CREATE OR REPLACE FUNCTION vtq.redrive(queue text, msg_id bigint, delay interval DEFAULT NULL)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    due timestamptz;
    ids bigint[];
BEGIN
    PERFORM vtq._check_dlq(queue);
    due := vtq._redrive_due(delay);
    EXECUTE format('SELECT ARRAY(SELECT d.msg_id FROM vtq.%I AS d WHERE d.msg_id = $1 FOR UPDATE)', queue || '_dlq') INTO ids USING msg_id;
    LOOP
        PERFORM vtq._check_untaken(queue, queue, msg_id);
        BEGIN
            RETURN vtq._redrive(queue, queue, ids, due) <> '{}';
        EXCEPTION WHEN unique_violation THEN
            -- A sender took the key meanwhile, and has committed.
            PERFORM vtq._require_new_snapshot(queue);
        END;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.redrive(text, bigint, interval)
    IS 'Retries one dead letter. It keeps its msg_id, its attempts are reset, and its header vtq_redrives is incremented.';

-- vtq.redrive_all: retries dead letters as vtq.redrive does, oldest first.
--   queue    queue name
--   qty      the limit for this call, 1 to 10000. Call again until it returns 0. Batches keep transactions short, and
--            an interrupted caller can continue later
--   filter   any of {"reason", "error_class", "error_code", "cause", "msg_id", "headers", "message", "dead_before",
--            "dead_after", "min_attempts", "batch_id", "unique_key", "group_key", "exclusive_key"}. cause comes from vtq.dlq_causes.
--            msg_id is a number or an array. headers and message match by containment. dead_before and dead_after are
--            timestamps. In a loop, set dead_before to its start time, so that it finishes even if messages fail again
--            The key error_contains matches text in the last error's message, in any case, and search a value as in vtq.search
--   returns  how many were moved. vtq.redrive_taken counts the dead letters that are skipped, and the last call reports
--            that count in a NOTICE
--   writes   vtq.<queue>_dlq, vtq.<queue>
--   index    _<queue>_dlq_age
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.redrive_all(queue text, qty integer DEFAULT 1000, filter jsonb DEFAULT '{}')
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    moved_ct bigint;
    taken_ct bigint;
BEGIN
    SELECT count(*) INTO moved_ct FROM vtq.redrive_batch(queue, qty, filter);
    IF moved_ct < qty THEN
        taken_ct := vtq.redrive_taken(queue, filter);
        IF taken_ct > 0 THEN
            RAISE NOTICE '% dead letters of queue "%" were not retried: they have expired, or another message has or has completed their unique_key',
                taken_ct, queue USING HINT = 'A retry by ID runs a dead letter unless its unique_key is in use.';
        END IF;
    END IF;
    RETURN moved_ct;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_all(text, integer, jsonb)
    IS 'Retries up to qty dead letters, oldest first. Call it until it returns 0, with a fixed dead_before in the filter.';

-- vtq.redrive_batch: as vtq.redrive_all, but returns the ids, which the caller can follow with vtq.outcomes.
--   queue, qty, filter   as in vtq.redrive_all
--   returns  the msg_id of each that was moved, in ascending order
--   writes   vtq.<queue>_dlq, vtq.<queue>
--   index    _<queue>_dlq_age
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.redrive_batch(queue text, qty integer DEFAULT 1000, filter jsonb DEFAULT '{}')
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT i.msg_id FROM unnest(vtq._redrive_some(queue, queue, qty, filter)) AS i (msg_id) ORDER BY i.msg_id;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_batch(text, integer, jsonb)
    IS 'Retries up to qty dead letters, oldest first, and returns their IDs. Pass these to vtq.outcomes to follow the results.';

-- vtq.redrive_taken: counts the dead letters that a bulk retry skips: see vtq._taken_condition and vtq._outdated_condition.
--   queue    queue name
--   filter   as in vtq.redrive_all
--   returns  how many
--   index    _<queue>_dlq_age, _<queue>_held
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.redrive_taken(queue text, filter jsonb DEFAULT '{}')
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN vtq._taken_ct(queue, queue, filter);
END;
$$;

COMMENT ON FUNCTION vtq.redrive_taken(text, jsonb)
    IS 'Counts the dead letters that a bulk retry skips: those that have expired, whose unique_key or ID is in use, or whose newer copy has succeeded.';

-- vtq._redrive_some: moves dead letters back into their queue, or into another one, the oldest first.
--   queue      the source queue
--   to_queue   the target queue; it exists
--   qty, filter   as in vtq.redrive_all
--   change     {"patch": a JSON merge patch} or {"message": a replacement payload}; null keeps the payloads. The key
--              restart has a new vtq._step_run. With the key from_step, only dead letters with that step are moved.
--              The key reopen has the pattern of vtq.redrive_reopening
--   act, delay   as in vtq._save_for_undo and vtq.redrive
--   returns  the original ids of those moved, in no order
--   writes   vtq.<queue>_dlq, vtq.<to_queue>; vtq._<queue>_removed if act is given
--   index    _<queue>_dlq_age
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq._redrive_some(
    queue text,
    to_queue text,
    qty integer,
    filter jsonb,
    change jsonb DEFAULT NULL,
    act bigint DEFAULT NULL,
    delay interval DEFAULT NULL
)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    wanted record := vtq._dlq_filter(filter);
    due timestamptz;
    ids bigint[];
    moved_ids bigint[];
    empty_ct integer := 0;
BEGIN
    PERFORM vtq._check_dlq(queue);
    PERFORM vtq._check_qty(qty);
    due := vtq._redrive_due(delay);
    -- A sender may take a unique key at any moment. The next pass then selects another dead letter, because callers
    -- stop when nothing has moved.
    LOOP
        EXECUTE format($sql$
            SELECT ARRAY(
                SELECT d.msg_id FROM vtq.%1$I AS d
                WHERE %2$s AND NOT %3$s AND NOT %4$s
                    AND ($5 IS NULL OR vtq._has_step($6, d.msg_id, vtq._step_run(d), $5))
                    AND ($7 IS NULL OR vtq._has_reopenable_step($6, d.msg_id, vtq._step_run(d), $7))
                ORDER BY d.dead_lettered_at, d.msg_id
                LIMIT $4
                FOR UPDATE SKIP LOCKED
            )
        $sql$, queue || '_dlq', vtq._dlq_condition(), vtq._taken_condition(queue, to_queue), vtq._outdated_condition(queue, filter, delay))
        INTO ids USING wanted.dead_before, wanted.dead_after, wanted.rest, qty, change ->> 'from_step', queue, change ->> 'reopen';
        BEGIN
            moved_ids := vtq._redrive(queue, to_queue, vtq._untaken(queue, to_queue, ids), due, change, act, filter);
            -- A user's trigger can discard every row, so the passes are limited.
            empty_ct := empty_ct + 1;
            IF moved_ids <> '{}' OR ids = '{}' OR empty_ct = 10 THEN
                RETURN moved_ids;
            END IF;
        EXCEPTION WHEN unique_violation THEN
            PERFORM vtq._require_new_snapshot(to_queue);
        END;
    END LOOP;
END;
$$;

-- vtq._untaken: selects the dead letters whose unique key and id are free in the target queue.
--   queue     the source queue
--   to_queue  the target queue; in another queue they get new ids
--   msg_ids   the dead letters
--   returns   their msg_ids in order; only the first of several copies
--   index     primary keys, _<to_queue>_held, _taken_pk
CREATE OR REPLACE FUNCTION vtq._untaken(queue text, to_queue text, msg_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    ids bigint[];
BEGIN
    EXECUTE format($sql$
        SELECT array_agg(d.msg_id ORDER BY d.msg_id)
        FROM (
            SELECT l.msg_id, l.unique_key, l.unique_kind, row_number() OVER (PARTITION BY l.unique_key ORDER BY l.msg_id) AS nth,
                row_number() OVER (PARTITION BY l.unique_key, l.unique_kind ORDER BY l.msg_id) AS nth_of_kind,
                first_value(l.unique_kind) OVER (PARTITION BY l.unique_key ORDER BY l.msg_id) AS first_kind
            FROM vtq.%1$I AS l
            WHERE l.msg_id = ANY ($1)
        ) AS d
        WHERE (d.unique_key IS NULL OR d.nth = 1 OR d.nth_of_kind = 1 AND NOT vtq._kinds_conflict(d.unique_kind, d.first_kind))
            AND NOT %2$s
    $sql$, queue || '_dlq', vtq._taken_condition(queue, to_queue)) INTO ids USING msg_ids;
    RETURN ids;
END;
$$;

-- vtq._taken_ct: counts the dead letters that a bulk retry skips.
--   queue, to_queue, filter, delay   as in vtq._redrive_some
--   index    _<queue>_dlq_age, _<to_queue>_held
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq._taken_ct(queue text, to_queue text, filter jsonb, delay interval DEFAULT NULL)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    wanted record := vtq._dlq_filter(filter);
    taken_ct bigint;
BEGIN
    PERFORM vtq._check_dlq(queue);
    EXECUTE format(
        'SELECT count(*) FROM vtq.%I AS d WHERE %s AND (%s OR %s)', queue || '_dlq', vtq._dlq_condition(),
        vtq._taken_condition(queue, to_queue), vtq._outdated_condition(queue, filter, delay)
    ) INTO taken_ct USING wanted.dead_before, wanted.dead_after, wanted.rest;
    RETURN taken_ct;
END;
$$;

-- vtq._has_untaken: whether a dead letter matches a filter and could be moved, even if another transaction has locked it.
--   queue, to_queue, filter, delay   as in vtq._redrive_some
--   index    _<queue>_dlq_age, _<to_queue>_held
CREATE OR REPLACE FUNCTION vtq._has_untaken(queue text, to_queue text, filter jsonb, delay interval DEFAULT NULL)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    wanted record := vtq._dlq_filter(filter);
    has_one boolean;
BEGIN
    EXECUTE format(
        'SELECT EXISTS (SELECT FROM vtq.%I AS d WHERE %s AND NOT %s AND NOT %s)', queue || '_dlq', vtq._dlq_condition(),
        vtq._taken_condition(queue, to_queue), vtq._outdated_condition(queue, filter, delay)
    ) INTO has_one USING wanted.dead_before, wanted.dead_after, wanted.rest;
    RETURN has_one;
END;
$$;

-- vtq._taken_condition: the condition by which a dead letter cannot be moved: another message has its unique_key or id.
--   queue, to_queue   as in vtq._redrive_some
--   returns  SQL about a row d. In another queue the message gets a new id, so only the key counts
-- Without OFFSET, the planner would hash the whole queue for each batch.
CREATE OR REPLACE FUNCTION vtq._taken_condition(queue text, to_queue text)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT format(
        '(CASE WHEN d.unique_key IS NULL THEN false WHEN %s THEN vtq._key_conflict(%L, d.unique_key, %L, NULL, d.unique_kind) IS NOT NULL ELSE false END',
        vtq._may_conflict_sql(to_queue, 'd.unique_key'), to_queue, vtq._redrive_origin(queue, to_queue)
    ) || CASE WHEN queue = to_queue THEN format(' OR EXISTS (SELECT FROM vtq.%I AS m WHERE m.msg_id = d.msg_id OFFSET 0)', queue) ELSE '' END
        || ')'
$$;

-- vtq._outdated_condition: the condition by which a retry skips a dead letter, unless its filter names IDs.
--   queue, filter, delay   as in vtq._redrive_some
--   returns  SQL about a row d: it would run after its expires_at, or its unique_until is started and a newer copy has
--            succeeded. A filter that selects the expired dead letters by their reason or their cause also retries them
CREATE OR REPLACE FUNCTION vtq._outdated_condition(queue text, filter jsonb, delay interval)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE WHEN filter ? 'msg_id' THEN 'false' ELSE format($sql$(
        (d.expires_at <= %L) IS TRUE AND NOT (%L AND d.headers @> '{"vtq_dead_letter": {"reason": "expired"}}')
        OR CASE WHEN d.unique_until <> 'done' THEN EXISTS (
            SELECT FROM vtq._taken AS t
            WHERE t.queue = %L AND t.unique_key = d.unique_key AND t.msg_id > d.msg_id AND t.is_final
                AND vtq._kinds_conflict(t.unique_kind, d.unique_kind)
            OFFSET 0
        ) ELSE false END
    )$sql$, vtq._iso(clock_timestamp() + coalesce(delay, '0')), (filter ?| '{reason,cause}') IS TRUE, queue) END
$$;

-- vtq._check_untaken: rejects a dead letter whose unique_key or id belongs to another message.
--   queue, to_queue   as in vtq._redrive_some
--   msg_id   the dead letter; no error if it does not exist
--   raises   VT007
CREATE OR REPLACE FUNCTION vtq._check_untaken(queue text, to_queue text, msg_id bigint)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    unique_key text;
    unique_kind text;
    is_taken boolean;
    holder bigint;
BEGIN
    EXECUTE format(
        'SELECT d.unique_key, d.unique_kind, EXISTS (SELECT FROM vtq.%I AS m WHERE m.msg_id = d.msg_id) FROM vtq.%I AS d WHERE d.msg_id = $1',
        queue, queue || '_dlq'
    ) INTO unique_key, unique_kind, is_taken USING msg_id;
    IF is_taken AND to_queue = queue THEN
        RAISE EXCEPTION 'the ID of dead letter %/% is taken by a queued message', queue, msg_id
            USING ERRCODE = 'VT007', HINT = 'Retry it after that message has completed.';
    END IF;
    IF unique_key IS NOT NULL THEN
        holder := vtq._key_conflict(to_queue, unique_key, vtq._redrive_origin(queue, to_queue), NULL, unique_kind);
        IF holder IS NOT NULL THEN
            RAISE EXCEPTION 'unique_key "%" of dead letter %/% is taken by message %', unique_key, queue, msg_id,
                CASE WHEN to_queue = queue THEN holder::text ELSE to_queue || '/' || holder END
                USING ERRCODE = 'VT007',
                HINT = 'Retry it after that message has completed, or purge it if that message replaces it.';
        END IF;
    END IF;
END;
$$;

-- vtq._redrive: moves these dead letters into a queue.
--   queue, to_queue, change, act, filter   as in vtq._redrive_some
--   msg_ids  the dead letters, locked by the caller, in the order in which they enter
--   due      when they are due
--   returns  the IDs of those that were moved
--   writes   vtq.<queue>_dlq, vtq.<to_queue>; vtq._<queue>_removed if act is given
--   raises   as vtq._enqueue
CREATE OR REPLACE FUNCTION vtq._redrive(
    queue text,
    to_queue text,
    msg_ids bigint[],
    due timestamptz,
    change jsonb DEFAULT NULL,
    act bigint DEFAULT NULL,
    filter jsonb DEFAULT NULL
)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    is_patch boolean := change ?| '{patch,message}';
    moved record := vtq._enqueue_stored(to_queue, format($sql$
        SELECT CASE WHEN $2 IS NULL THEN to_jsonb(d) ELSE to_jsonb(d) || jsonb_build_object(
            'message', CASE WHEN $2 ? 'patch' THEN vtq._merge_patch(d.message, $2 -> 'patch') ELSE coalesce($2 -> 'message', d.message) END,
            'headers', d.headers || jsonb_strip_nulls(jsonb_build_object('vtq_patched', %L, 'vtq_restarted', $2 -> 'restart'))
        ) END
        FROM vtq.%I AS d WHERE d.msg_id = i.msg_id
    $sql$, CASE WHEN is_patch THEN queue || '/' || act END, queue || '_dlq'), msg_ids, vtq._redrive_origin(queue, to_queue), queue, due, change);
    discarded_ids bigint[] := '{}';
BEGIN
    IF change ? 'reopen' THEN
        EXECUTE format($sql$
            SELECT vtq._pass_on_reopened($1, i.new_id, (SELECT vtq._step_run(d) FROM vtq.%I AS d WHERE d.msg_id = i.old_id), $2, $3)
            FROM unnest($4, $5) AS i (old_id, new_id)
        $sql$, queue || '_dlq') USING to_queue, (change ->> 'restart')::bigint, change ->> 'reopen', moved.old_ids, moved.new_ids;
    ELSIF change ? 'restart' THEN
        discarded_ids := vtq._restart(
            queue, moved.old_ids, to_queue, moved.new_ids, (change ->> 'restart')::bigint, change ->> 'from_step'
        );
    END IF;
    PERFORM vtq._reset_tries(to_queue, moved.new_ids);
    PERFORM vtq._save_for_undo(
        queue, CASE WHEN is_patch THEN 'patch' ELSE 'redrive' END, moved.old_ids, act, filter, to_queue, moved.new_ids
    );
    PERFORM vtq._send_redrive_notices_v2(queue, moved.old_ids, to_queue, moved.new_ids, vtq._redrive_details(change));
    PERFORM vtq._remove_dead_letters(queue, moved.old_ids, 'redriven');
    -- Without the privileges to cancel the old children, this fails. They would run beside the new ones.
    PERFORM vtq._cancel_descendants(discarded_ids, act + 1);
    RETURN moved.old_ids;
END;
$$;

-- vtq._redrive_details: the keys with which a notice describes a retry.
--   change   as in vtq._redrive_some
CREATE OR REPLACE FUNCTION vtq._redrive_details(change jsonb)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT jsonb_strip_nulls(jsonb_build_object(
        'retry', CASE
            WHEN change ? 'reopen' THEN 'reopen'
            WHEN change ->> 'from_step' IS NOT NULL THEN 'from_step'
            WHEN change ? 'restart' THEN 'from_start'
            ELSE 'plain'
        END,
        'step', coalesce(change ->> 'reopen', change ->> 'from_step'),
        'patched', coalesce(change ?| '{patch,message}', false)
    ))
$$;

-- vtq._redrive_origin: the origin, as in vtq._enqueue, of dead letters that move from queue to to_queue.
CREATE OR REPLACE FUNCTION vtq._redrive_origin(queue text, to_queue text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE WHEN queue = to_queue THEN 'redriven' ELSE 'redirected' END
$$;

-- vtq._redrive_due: when dead letters that are retried with this delay are due.
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._redrive_due(delay interval)
RETURNS timestamptz
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    SELECT clock_timestamp() + coalesce(vtq._check_duration('delay', delay, interval '0', interval '36500 days'), '0')
$$;
