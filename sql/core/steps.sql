-- What the core does for steps: it identifies a message's steps, moves them with it, and resumes it when its children end.
-- sql/steps/ has the functions for handlers and senders, and describes the design.

-- vtq._step_run: the value of vtq._step.run for a queued message or a dead letter m.
-- An ID is issued again after a TRUNCATE or a restore, and a new message must not inherit steps. A retry from the start sets
-- the header, so that undoing the retry restores the earlier steps.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._step_run(m anyelement)
RETURNS bigint LANGUAGE sql STABLE PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN m.headers ->> 'vtq_restarted' ~ '^[1-9][0-9]{0,17}$' THEN (m.headers ->> 'vtq_restarted')::bigint
        ELSE vtq._position_at(m.enqueued_at)
    END
$$;

-- vtq._may_have_steps: whether an operation on messages has to look for their steps.
-- A role whose privileges were granted by hand may lack the views. It keeps working in a database that has never had a step.
CREATE OR REPLACE FUNCTION vtq._may_have_steps()
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (pg_relation_size(to_regclass('vtq._step')) > 0) IS TRUE;
END;
$$;

-- vtq._has_any_step: whether a message has a step. A signal can arrive before any handler has run.
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._has_any_step(queue text, msg_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN false;
    END IF;
    RETURN EXISTS (SELECT FROM vtq._readable_step AS s WHERE s.queue = queue AND s.msg_id = msg_id);
END;
$$;

-- vtq._is_unawaited: whether a step s is a signal that arrived early, and that no wait is known to have reached.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_unawaited(s anyelement)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT s.kind = 'signal' AND s.parked_ct IS NULL AND s.due_at IS NULL $$;

-- vtq._has_gone_on: whether the handler has added a step, or has suspended its job, after a step ended.
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._has_gone_on(queue text, msg_id bigint, run bigint, name text)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT EXISTS (
        SELECT FROM vtq._readable_step AS s, vtq._readable_step AS later
        WHERE s.queue = $1 AND s.msg_id = $2 AND s.run = $3 AND s.name = $4
            AND later.queue = $1 AND later.msg_id = $2 AND later.run = $3 AND later.name <> $4
            AND NOT vtq._is_unawaited(later) AND (later.created_at > s.ended_at OR later.parked_ct > s.parked_ct)
    )
$$;

-- vtq._max_step_bytes: the limit for the values of one message's steps.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._max_step_bytes()
RETURNS integer LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 8 * 1024 * 1024 $$;

-- vtq._is_suspended: whether a queued message m waits for a step. Its state is then delayed or retrying.
--   at       the current time
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_suspended(m anyelement, queue text, at timestamptz)
RETURNS boolean LANGUAGE sql STABLE
AS $$
    SELECT CASE WHEN m.read_ct > 0 AND vtq._due_at(m) > at THEN (vtq._last_parked_ct(queue, m.msg_id, vtq._step_run(m)) = m.read_ct) IS TRUE ELSE false END
$$;

-- vtq._last_parked_ct: the last delivery that has suspended a message, as in vtq._step.parked_ct; null if none has.
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._last_parked_ct(queue text, msg_id bigint, run bigint)
RETURNS integer
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT max(s.parked_ct) FROM vtq._readable_step AS s WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run);
END;
$$;

-- vtq._lock_step_owner: keeps a queued message or a dead letter from being suspended or moved until the transaction ends.
--   returns  its vtq._step_run; null if it does not exist
--   raises   VT004, 40001
CREATE OR REPLACE FUNCTION vtq._lock_step_owner(queue text, msg_id bigint)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    locking CONSTANT text := 'SELECT vtq._step_run(m) FROM vtq.%I AS m WHERE m.msg_id = $1 AND %s FOR KEY SHARE';
    run bigint;
    is_present boolean := true;
BEGIN
    -- The message can change tables between two statements.
    WHILE is_present LOOP
        EXECUTE format(locking, queue, 'NOT vtq._is_cancelled(m)') INTO run USING msg_id;
        EXIT WHEN run IS NOT NULL;
        PERFORM vtq._check_dlq(queue);
        EXECUTE format(locking, queue || '_dlq', 'true') INTO run USING msg_id;
        EXIT WHEN run IS NOT NULL;
        EXECUTE format(
            'SELECT EXISTS (SELECT FROM vtq.%I AS m WHERE m.msg_id = $1 AND NOT vtq._is_cancelled(m)'
            ' UNION ALL SELECT FROM vtq.%I AS d WHERE d.msg_id = $1)', queue, queue || '_dlq'
        ) INTO is_present USING msg_id;
    END LOOP;
    -- A truncated table looks empty to an earlier snapshot, which may not show where the message had gone by then.
    IF run IS NULL AND EXISTS (
        SELECT FROM pg_catalog.pg_class AS c
        WHERE c.oid IN (to_regclass(format('vtq.%I', queue)), to_regclass(format('vtq.%I', queue || '_dlq')))
            AND c.relfilenode <> pg_relation_filenode(c.oid)
    ) THEN
        RAISE EXCEPTION 'queue "%" was purged or compacted after this transaction began', queue
            USING ERRCODE = '40001', HINT = 'Retry the transaction.';
    END IF;
    RETURN run;
END;
$$;

-- vtq._resume: makes a message due now if it is suspended on a step that has just ended.
--   parked_ct  of that step. The caller has called vtq._lock_step_owner
--   writes   vtq.<queue>; wakes sleeping workers, which may have skipped the locked message
CREATE OR REPLACE FUNCTION vtq._resume(queue text, msg_id bigint, parked_ct integer)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    ids bigint[];
BEGIN
    EXECUTE format('SELECT ARRAY(SELECT m.msg_id FROM vtq.%I AS m WHERE m.msg_id = $1 AND m.read_ct = $2)', queue) INTO ids USING msg_id, parked_ct;
    IF ids = '{}' OR vtq._run_now(queue, ids) = 0 THEN
        PERFORM vtq._notify(queue);
    END IF;
END;
$$;

-- vtq._move_steps: gives the steps of messages to their new IDs, and resumes those that were suspended.
--   old_ids, new_ids   their IDs in from_queue and in queue, paired by position; nulls are ignored
--   only_run  if two messages have the old ID: the vtq._step_run of the one that has moved
--   writes   vtq._step, vtq.<queue>, vtq._batch_count
--   index    _step_pk
-- The new row has another read_ct, which no step names. So the message runs once, and suspends again.
CREATE OR REPLACE FUNCTION vtq._move_steps(from_queue text, old_ids bigint[], queue text, new_ids bigint[], only_run bigint DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    owner_ids bigint[];
    pair record;
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN;
    END IF;
    IF vtq._may_hide_rows('vtq._step', format('vtq._readable_step WHERE queue = %L AND msg_id = ANY ($1)', from_queue), old_ids) THEN
        RAISE EXCEPTION 'messages of queue "%" may have got steps since this transaction began', from_queue
            USING ERRCODE = '40001', HINT = 'Use READ COMMITTED, or retry the transaction.';
    END IF;
    owner_ids := ARRAY(SELECT DISTINCT s.msg_id FROM vtq._readable_step AS s WHERE s.queue = from_queue AND s.msg_id = ANY (old_ids));
    IF owner_ids = '{}' THEN
        RETURN;
    END IF;
    FOR pair IN
        SELECT i.* FROM unnest(old_ids, new_ids) AS i (old_id, new_id) JOIN unnest(owner_ids) AS o (id) ON o.id = i.old_id WHERE i.new_id IS NOT NULL
    LOOP
        PERFORM vtq._vacate_ids(queue, ARRAY[pair.new_id]);
        UPDATE vtq._writable_step AS s
        SET queue = queue, msg_id = pair.new_id, parked_ct = CASE WHEN s.parked_ct IS NOT NULL THEN -1 END
        WHERE s.queue = from_queue AND s.msg_id = pair.old_id AND s.run = coalesce(only_run, s.run);
    END LOOP;
    PERFORM vtq._mark_pending(s.batch_id, queue) FROM vtq._readable_step AS s
    WHERE s.queue = queue AND s.msg_id = ANY (new_ids) AND s.kind = 'children' AND s.batch_id IS NOT NULL AND s.value IS NULL;
    PERFORM vtq._resume_all(queue, new_ids);
END;
$$;

-- vtq._vacate_ids: removes the steps of earlier messages from IDs that other messages have just got.
--   writes   vtq._step
--   index    _step_pk
-- The result of a child belongs to its parent, so it stays. With a name, its row no longer stands for the ID.
CREATE OR REPLACE FUNCTION vtq._vacate_ids(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    -- With stale statistics, the planner may not use the array for the index. The range limits that scan.
    first_id CONSTANT bigint := (SELECT min(i) FROM unnest(msg_ids) AS i);
    last_id CONSTANT bigint := (SELECT max(i) FROM unnest(msg_ids) AS i);
BEGIN
    DELETE FROM vtq._writable_step AS s
    WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND s.msg_id BETWEEN first_id AND last_id AND s.run <> 0;
    UPDATE vtq._writable_step AS s SET name = s.batch_id || '/' || s.place
    WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND s.msg_id BETWEEN first_id AND last_id AND s.run = 0 AND s.name = '';
END;
$$;

-- vtq._resume_all: makes those messages due now that have ever been suspended. A step may have ended while they were away.
--   msg_ids  messages that this transaction has put into the queue or its dead letters
--   writes   vtq.<queue>, vtq.<queue>_dlq
CREATE OR REPLACE FUNCTION vtq._resume_all(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN;
    END IF;
    -- vtq._vacate_ids explains the ranges.
    UPDATE vtq._writable_step AS s SET state = 'open', error = NULL
    WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND s.run = 0 AND s.name = '' AND s.state = 'cancelled'
        AND s.msg_id BETWEEN (SELECT min(i) FROM unnest(msg_ids) AS i) AND (SELECT max(i) FROM unnest(msg_ids) AS i);
    msg_ids := ARRAY(
        SELECT DISTINCT s.msg_id FROM vtq._readable_step AS s
        WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND s.parked_ct IS NOT NULL
            AND s.msg_id BETWEEN (SELECT min(i) FROM unnest(msg_ids) AS i) AND (SELECT max(i) FROM unnest(msg_ids) AS i)
    );
    IF msg_ids = '{}' THEN
        RETURN;
    END IF;
    -- An undo restores the key that a later suspension released. With it, a newer copy could supersede a job that is half done.
    EXECUTE format(
        'UPDATE vtq.%I AS m SET unique_until = ''released'', is_key_free = true'
        ' WHERE m.msg_id = ANY ($1) AND m.unique_until = ''started''', queue
    ) USING msg_ids;
    IF has_table_privilege(to_regclass(format('vtq.%I', queue || '_dlq')), 'UPDATE') THEN
        EXECUTE format(
            'UPDATE vtq.%I AS d SET unique_until = ''released'''
            ' WHERE d.msg_id = ANY ($1) AND d.unique_until = ''started''', queue || '_dlq'
        ) USING msg_ids;
    END IF;
    PERFORM vtq._run_now(queue, msg_ids);
END;
$$;

-- vtq._store_child_result: copies the result of a message that this transaction has acknowledged, if it is a child.
--   arguments   as in vtq._store_result
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._store_child_result(queue text, msg_id bigint, result jsonb, error text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN;
    END IF;
    UPDATE vtq._writable_step AS s SET state = 'done', value = result, error = error, bytes = coalesce(octet_length(result::text), 0)
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = 0 AND s.name = '' AND s.value IS NULL;
END;
$$;

-- vtq._end_child_rows: records how awaited messages have left the queue, if they are children.
--   state, error   as in vtq._result
--   causes   for each that is a dead letter, its own error
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._end_child_rows(queue text, msg_ids bigint[], state text, error text, causes jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF state = 'moved' OR NOT vtq._may_have_steps() OR NOT has_table_privilege('vtq._writable_step', 'UPDATE') THEN
        RETURN;
    END IF;
    UPDATE vtq._writable_step AS s
    SET state = CASE WHEN causes ? s.msg_id::text THEN 'dead' ELSE state END,
        error = left(coalesce(causes ->> s.msg_id::text, error), 500)
    WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND s.run = 0 AND s.name = '' AND s.state <> 'done'
        AND (s.state, state) <> ('dead', 'purged')
        -- The range is for the planner, as in vtq._end_results.
        AND s.msg_id BETWEEN (SELECT min(i.id) FROM unnest(msg_ids) AS i (id))
            AND (SELECT max(i.id) FROM unnest(msg_ids) AS i (id));
END;
$$;

-- vtq._may_end_children: whether the current role may resume the parent of a batch, if it has one.
-- Otherwise the finisher leaves the batch to the parent's workers.
CREATE OR REPLACE FUNCTION vtq._may_end_children(batch_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN true;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM vtq._readable_step AS s CROSS JOIN unnest('{"",_dlq}'::text[]) AS t (suffix)
        WHERE s.batch_id = _may_end_children.batch_id AND s.place = 0 AND s.value IS NULL
            AND NOT has_table_privilege(to_regclass(format('vtq.%I', s.queue || t.suffix)), 'UPDATE')
    );
END;
$$;

-- vtq._end_children: ends the step that waits for a batch without queued members, if there is one.
--   dead_ct, dropped_ct   the members that have not succeeded
--   writes   vtq._step; the parent's queue
--   index    _step_children
-- The results are also stored in a step that has already timed out or failed, for vtq._reopen_step.
CREATE OR REPLACE FUNCTION vtq._end_children(batch_id bigint, dead_ct bigint, dropped_ct bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    parent record;
    locked record;
    is_present boolean;
    children record;
    failure text;
    results jsonb;
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN;
    END IF;
    -- The parent can move until it is locked.
    SELECT NULL::text AS queue, NULL::bigint AS msg_id INTO locked;
    LOOP
        SELECT s.queue, s.msg_id, s.run, s.state, s.parked_ct, s.child_ct INTO parent
        FROM vtq._readable_step AS s WHERE s.batch_id = batch_id AND s.place = 0 AND s.value IS NULL;
        IF NOT FOUND THEN
            RETURN;
        END IF;
        EXIT WHEN (parent.queue, parent.msg_id) = (locked.queue, locked.msg_id);
        SELECT parent.queue AS queue, parent.msg_id AS msg_id INTO locked;
        is_present := vtq._lock_step_owner(parent.queue, parent.msg_id) = parent.run;
    END LOOP;

    IF dead_ct + dropped_ct > 0 THEN
        -- The children may return before the parent does. vtq._derive_children decides then.
        IF is_present THEN
            EXECUTE format('SELECT EXISTS (SELECT FROM vtq.%I AS m WHERE m.msg_id = $1)', parent.queue)
            INTO is_present USING parent.msg_id;
        END IF;
        IF is_present IS NOT TRUE THEN
            RETURN;
        END IF;
        failure := format('of its children in batch %s, %s', batch_id, concat_ws(
            ' and ', nullif(dead_ct, 0) || ' failed', nullif(dropped_ct, 0) || ' did not run to the end because of a cancellation or a purge'
        ));
    ELSE
        SELECT count(*) AS child_ct, sum(s.bytes + 2) AS bytes,
            min('child ' || s.place || ' is done, but ' || s.error) FILTER (WHERE s.state = 'done') AS error
        INTO children
        FROM vtq._readable_step AS s WHERE s.batch_id = batch_id AND s.place BETWEEN 1 AND parent.child_ct;
        children.bytes := children.bytes + (
            SELECT sum(s.bytes) FROM vtq._readable_step AS s WHERE s.queue = parent.queue AND s.msg_id = parent.msg_id AND s.run = parent.run
        );
        failure := CASE
            WHEN children.child_ct < parent.child_ct THEN 'the results of its children were dropped with their queue'
            WHEN children.bytes > vtq._max_step_bytes() THEN format(
                'with the results of its children, the steps would have %s bytes, but the limit is %s', children.bytes, vtq._max_step_bytes()
            )
            ELSE children.error
        END;
    END IF;
    IF failure IS NULL THEN
        SELECT jsonb_agg(s.value ORDER BY s.place) INTO results
        FROM vtq._readable_step AS s WHERE s.batch_id = batch_id AND s.place BETWEEN 1 AND parent.child_ct;
        DELETE FROM vtq._writable_step AS s WHERE s.batch_id = batch_id AND s.place > 0;
    END IF;
    -- The children have been repaired before the handler has seen them fail.
    UPDATE vtq._writable_step AS s SET state = 'done', error = NULL
    WHERE s.batch_id = batch_id AND s.place = 0 AND failure IS NULL AND s.state = 'failed'
        AND coalesce(s.among, '{}') = '{}'
        AND NOT (s.due_at IS NOT NULL AND vtq._has_gone_on(s.queue, s.msg_id, s.run, s.name));
    UPDATE vtq._writable_step AS s
    SET value = results, bytes = coalesce(octet_length(results::text), 0),
        state = CASE WHEN s.state <> 'open' THEN s.state WHEN failure IS NULL THEN 'done' ELSE 'failed' END,
        error = CASE WHEN s.state <> 'open' THEN s.error ELSE failure END,
        ended_at = coalesce(s.ended_at, clock_timestamp())
    WHERE s.batch_id = batch_id AND s.place = 0;
    PERFORM vtq._resume(parent.queue, parent.msg_id, parent.parked_ct) WHERE parent.state = 'open';
END;
$$;
