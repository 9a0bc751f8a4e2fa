-- Reading and saving steps. A step is a named value that belongs to a message, and is written once.
--
--   kind        written by                       value
--   checkpoint  the handler                      what it has saved
--   failure     the handler                      the error of a checkpoint's function; see failures.sql and tries.sql
--   sleep       the database clock               null
--   signal      any transaction                  what it has sent
--   children    the finisher of their batch      their results, in order
--   any         the next load after one ends     the name of the first of several steps to end
--
-- Only the lease decides what runs. Sends, reads and acknowledgements never touch a step.

-- vtq.steps: the steps of a queued message or a dead letter, oldest first.
--   queue, msg_id   the message
--   returns  kind: checkpoint, failure, sleep, signal, children or any · state: open, done, timed_out or failed ·
--            error: why it has timed out or failed, or why a signal can be sent again ·
--            due_at: its timeout, the end of a sleep, or its next try · is_waiting: whether the message is suspended
--            until this step ends · batch_id: of its children
--   index    primary keys
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq.steps(queue text, msg_id bigint)
RETURNS TABLE (
    name text,
    kind text,
    state text,
    value jsonb,
    error text,
    created_at timestamptz,
    ended_at timestamptz,
    due_at timestamptz,
    is_waiting boolean,
    batch_id bigint
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    PERFORM vtq._check_dlq(queue);
    RETURN QUERY EXECUTE format($sql$
        SELECT s.name, s.kind, s.state, CASE WHEN s.state = 'done' THEN s.value END, s.error, s.created_at, s.ended_at, s.due_at,
            (s.state = 'open' AND s.parked_ct = m.suspended_ct) IS TRUE, s.batch_id
        FROM (
            SELECT vtq._step_run(q), CASE WHEN NOT vtq._is_leased(q) THEN q.read_ct END FROM vtq.%I AS q WHERE q.msg_id = $2
            UNION ALL
            SELECT vtq._step_run(d), NULL FROM vtq.%I AS d WHERE d.msg_id = $2
            LIMIT 1
        ) AS m (run, suspended_ct)
        JOIN vtq._readable_step AS s ON s.queue = $1 AND s.msg_id = $2 AND s.run = m.run
        ORDER BY s.created_at, s.name
    $sql$, queue, queue || '_dlq') USING queue, msg_id;
END;
$$;

COMMENT ON FUNCTION vtq.steps(text, bigint) IS 'Lists the steps of a queued message or a dead letter, oldest first.';

-- vtq.step_load: ends the steps of a leased message that are due, and returns all its steps.
--   queue, msg_id, read_ct   the lease
--   holder   as in vtq.ack
--   returns  an object with a key for each step, and its kind, state, value and error as in vtq.steps; null if the
--            lease is stale. The value of a failure is its error. Failed children have the keys results and failures
--   writes   vtq._step
--   index    primary keys
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq.step_load(queue text, msg_id bigint, read_ct integer, holder integer DEFAULT NULL)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    run bigint;
BEGIN
    queue := vtq._current_name(queue);
    run := vtq._lock_for_step(queue, msg_id, read_ct, holder);
    IF run IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT coalesce(jsonb_object_agg(s.key, s.value - '{ended_at,digest}'::text[]), '{}')
        FROM jsonb_each(vtq._load_steps(queue, msg_id, run)) AS s
    );
END;
$$;

COMMENT ON FUNCTION vtq.step_load(text, bigint, integer, integer)
    IS 'Returns the steps of a leased message as a JSON object, after ending those that are due. Returns null if the lease is stale.';

-- vtq.step_save: saves a checkpoint of a leased message. The first write wins.
--   queue, msg_id, read_ct   the lease
--   name     1 to 200 characters
--   value    any JSON. A message can have 1000 steps, with 8 MiB of values
--   holder   as in vtq.ack
--   returns  outcome: saved · duplicate, an earlier call has saved this step · stale, the lease is not valid. After duplicate
--            and stale, roll back the writes that belong to the step · stored: the value of the step
--   writes   vtq._step
--   index    primary keys
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq.step_save(
    queue text,
    msg_id bigint,
    read_ct integer,
    name text,
    value jsonb DEFAULT NULL,
    holder integer DEFAULT NULL,
    OUT outcome text,
    OUT stored jsonb
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    run bigint;
BEGIN
    queue := vtq._current_name(queue);
    run := vtq._lock_for_step(queue, msg_id, read_ct, holder);
    IF run IS NULL THEN
        outcome := 'stale';
        RETURN;
    END IF;
    value := coalesce(value, 'null');
    stored := vtq._save_step(queue, msg_id, run, name, value);
    outcome := CASE WHEN stored IS NULL THEN 'saved' ELSE 'duplicate' END;
    stored := coalesce(stored, value);
END;
$$;

COMMENT ON FUNCTION vtq.step_save(text, bigint, integer, text, jsonb, integer)
    IS 'Saves a checkpoint of a leased message. The outcome is `saved`, `duplicate` or `stale`.';

-- vtq._lock_for_step: checks a lease, and keeps the message from being moved until the transaction ends.
--   returns  its vtq._step_run; null if the lease is stale
--   raises   VT001, 22023
-- This lock does not conflict with vtq.extend. After a wait it can return an old version of the row, so the lease is checked again.
CREATE OR REPLACE FUNCTION vtq._lock_for_step(queue text, msg_id bigint, read_ct integer, holder integer)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    leased CONSTANT text := 'SELECT vtq._step_run(m) FROM vtq.%I AS m WHERE m.msg_id = $1 AND m.read_ct = $2 AND vtq._is_leased_to(m, $3)';
    run bigint;
BEGIN
    PERFORM vtq._setting(queue), vtq._check_lease(queue, msg_id, read_ct);
    EXECUTE format(leased || ' FOR KEY SHARE', queue) INTO run USING msg_id, read_ct, holder;
    IF run IS NOT NULL THEN
        EXECUTE format(leased, queue) INTO run USING msg_id, read_ct, holder;
    END IF;
    RETURN run;
END;
$$;

-- vtq._load_steps: the work of vtq.step_load. For the libraries, it adds the keys digest and ended_at, in microseconds.
CREATE OR REPLACE FUNCTION vtq._load_steps(queue text, msg_id bigint, run bigint)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    PERFORM vtq._end_due_steps(queue, msg_id, run);
    RETURN (
        SELECT coalesce(jsonb_object_agg(s.name, vtq._step_json(s.kind, s.state, s.value, s.error) || CASE
                WHEN s.kind = 'children' AND s.state = 'failed'
                    THEN vtq._outcomes_of_children(s.batch_id, s.child_ct, s.value, nullif(s.among, '{}'))
                ELSE '{}'
            END || jsonb_build_object('ended_at', vtq._position_at(s.ended_at), 'digest', s.digest)), '{}')
        FROM vtq._readable_step AS s WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND NOT vtq._awaits_try(s)
    );
END;
$$;

-- vtq._end_due_steps: ends the open steps whose time has come, or whose children or awaited steps have ended.
-- A step that an open transaction is writing does not time out.
CREATE OR REPLACE FUNCTION vtq._end_due_steps(queue text, msg_id bigint, run bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    at timestamptz := clock_timestamp();
    open record;
    winner text;
BEGIN
    IF NOT EXISTS (
        SELECT FROM vtq._readable_step AS s
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.state = 'open'
            AND (s.due_at <= at OR s.kind IN ('any', 'children')) AND NOT vtq._awaits_try(s)
    ) THEN
        RETURN;
    END IF;
    PERFORM vtq._derive_children(queue, msg_id, run);
    FOR open IN
        SELECT s.name, s.kind, s.among, s.due_at FROM vtq._writable_step AS s
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.state = 'open' AND (s.due_at <= at OR s.kind = 'any')
            AND NOT vtq._awaits_try(s)
        ORDER BY s.kind = 'any'
        FOR UPDATE SKIP LOCKED
    LOOP
        SELECT s.name INTO winner FROM vtq._readable_step AS s
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = ANY (open.among)
            AND s.state IN ('done', 'failed')
        ORDER BY s.ended_at, s.name
        LIMIT 1;
        UPDATE vtq._writable_step AS s
        SET ended_at = at, value = to_jsonb(winner),
            state = CASE WHEN winner IS NOT NULL OR open.kind = 'sleep' THEN 'done' ELSE 'timed_out' END,
            error = CASE WHEN winner IS NULL AND open.kind <> 'sleep' THEN 'it timed out' END
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = open.name AND (winner IS NOT NULL OR open.due_at <= at);
    END LOOP;
END;
$$;

-- vtq._step_json: a step as vtq.step_load returns it.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._step_json(kind text, state text, value jsonb, error text)
RETURNS jsonb LANGUAGE sql STABLE PARALLEL SAFE
AS $$
    SELECT jsonb_build_object('kind', kind, 'state', state, 'error', error, 'value', vtq._loaded_value(kind, state, value))
$$;

-- vtq._loaded_value: the value of a step, if a handler gets one.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._loaded_value(kind text, state text, value jsonb)
RETURNS jsonb LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT CASE WHEN state = 'done' OR kind = 'failure' THEN value END $$;

-- vtq._save_step: the work of vtq.step_save.
--   returns  null, or the value that an earlier call has saved
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._save_step(queue text, msg_id bigint, run bigint, name text, value jsonb)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    size integer := octet_length(value::text);
    state text;
BEGIN
    LOOP
        state := vtq._check_step(queue, msg_id, run, name, 'checkpoint', size);
        EXIT WHEN state = 'done';
        IF state IS NULL THEN
            INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state, value, bytes, ended_at)
            VALUES (queue, msg_id, run, name, 'checkpoint', 'done', value, size, clock_timestamp())
            ON CONFLICT DO NOTHING;
        ELSE
            -- The handler has tried a failed step again.
            UPDATE vtq._writable_step AS s
            SET kind = 'checkpoint', state = 'done', value = value, bytes = size, error = NULL,
                ended_at = clock_timestamp(), due_at = NULL
            WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name AND s.kind = 'failure';
        END IF;
        IF FOUND THEN
            RETURN NULL;
        END IF;
    END LOOP;
    RETURN (SELECT s.value FROM vtq._readable_step AS s WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name);
END;
$$;

-- vtq._check_step: checks that a message can have a step, within its limits.
--   bytes    the length of the value that is about to be written
--   returns  the state of the step; null if it does not exist
--   writes   vtq._step: it deletes a signal that has taken the name of the handler's step
--   raises   22023
-- Signals that no wait has reached count only against further such signals, so that they cannot harm the job.
CREATE OR REPLACE FUNCTION vtq._check_step(queue text, msg_id bigint, run bigint, name text, kind text, bytes bigint)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    is_sent CONSTANT boolean := kind = 'signal' AND bytes > 0;
    known record;
BEGIN
    IF length(name) BETWEEN 1 AND 200 IS NOT TRUE THEN
        RAISE EXCEPTION 'the name of a step %, but must have 1 to 200 characters', coalesce('has ' || length(name) || ' characters', 'is null')
            USING ERRCODE = '22023';
    END IF;
    SELECT t.step_ct, t.bytes, s.kind, s.state INTO known
    FROM vtq._step_totals AS t
    LEFT JOIN vtq._readable_step AS s ON s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name
    WHERE t.queue = queue AND t.msg_id = msg_id AND t.run = run;
    known.bytes := coalesce(known.bytes, 0) + bytes;
    -- The totals include every step, so only a message that is at a limit needs the exact ones.
    IF (known.step_ct >= 1000 OR known.bytes > vtq._max_step_bytes()) AND NOT (is_sent AND known.state IS NULL) THEN
        SELECT count(*), coalesce(sum(s.bytes) FILTER (WHERE s.name <> name), 0) + bytes INTO known.step_ct, known.bytes
        FROM vtq._readable_step AS s
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND NOT vtq._is_unawaited(s);
    END IF;
    IF known.kind = 'signal' AND kind <> 'signal' THEN
        DELETE FROM vtq._writable_step AS s
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name AND vtq._is_unawaited(s);
        IF FOUND THEN
            known.kind := NULL;
            known.state := NULL;
        END IF;
    END IF;
    IF known.kind <> kind AND (known.kind, kind) <> ('failure', 'checkpoint') THEN
        RAISE EXCEPTION 'step "%" of message %/% has the kind %, so it cannot be used as the kind %', name, queue, msg_id, known.kind, kind
            USING ERRCODE = '22023', HINT = 'Give each step of a job a different name.';
    ELSIF known.state IS NULL AND known.step_ct >= 1000 THEN
        RAISE EXCEPTION 'step "%" is not allowed: message %/% already has the maximum of 1000 steps', name, queue, msg_id
            USING ERRCODE = '22023', HINT = 'Divide the work among child jobs.';
    ELSIF (coalesce(known.state, 'open') = 'open' OR known.kind = 'failure')
        AND known.bytes > vtq._max_step_bytes()
    THEN
        RAISE EXCEPTION 'step "%" is not allowed: the steps of message %/% would have % bytes, but the limit is %',
            name, queue, msg_id, known.bytes, vtq._max_step_bytes()
            USING ERRCODE = '22023', HINT = 'Store the data elsewhere, and save a reference to it.';
    END IF;
    RETURN known.state;
END;
$$;
