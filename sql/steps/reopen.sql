-- Retrying a dead letter without some of its failures.
--
-- As in restart.sql, the message gets a new vtq._step_run. The failures stay in the earlier run, for an undo.

-- vtq.redrive_reopening: like vtq.redrive_with, but the matching saved failures run again, and failed waits wait again.
--   pattern  the name of a step, in which * matches any text. Dead letters without such a failure are not retried
--   queue, filter, patch, message, to_queue, delay, qty, act, returns, writes, index   as in vtq.redrive_with
--   raises   as vtq.redrive_with; 22023 if the filter names one dead letter, which has no such failure
-- Every successful step stays, also one that has compensated for a failure.
CREATE OR REPLACE FUNCTION vtq.redrive_reopening(
    queue text,
    filter jsonb,
    pattern text,
    patch jsonb DEFAULT NULL,
    message jsonb DEFAULT NULL,
    to_queue text DEFAULT NULL,
    delay interval DEFAULT NULL,
    qty integer DEFAULT 1000,
    act bigint DEFAULT 0,
    OUT msg_ids bigint[],
    OUT taken bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    named_ids CONSTANT bigint[] := vtq._filter_ids(filter -> 'msg_id');
    has_failure boolean;
BEGIN
    PERFORM vtq._check_dlq(queue), vtq._check_step('', 0, 0, pattern, 'checkpoint', 0);
    IF cardinality(named_ids) = 1 THEN
        EXECUTE format(
            'SELECT vtq._has_reopenable_step($1, $2, vtq._step_run(d), $3) FROM vtq.%I AS d WHERE d.msg_id = $2', queue || '_dlq'
        ) INTO has_failure USING queue, named_ids[1], pattern;
        IF NOT has_failure THEN
            RAISE EXCEPTION 'dead letter %/% has no saved failure or failed wait that matches "%"', queue, named_ids[1], pattern
                USING ERRCODE = '22023',
                HINT = 'vtq.steps lists its steps. A step that has failed without being saved runs again in any retry.';
        END IF;
    END IF;
    SELECT r.msg_ids, r.taken INTO msg_ids, taken FROM vtq._redrive_changed(
        queue, filter, patch, message, to_queue, delay, qty, act, jsonb_build_object('reopen', pattern)
    ) AS r;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_reopening(text, jsonb, text, jsonb, jsonb, text, interval, integer, bigint)
    IS 'Like vtq.redrive_with, but reopens the saved failures and failed waits that match a pattern. Successful steps stay.';

-- vtq._is_reopenable: whether a step s has failed, and matches a pattern. Imported children cannot be awaited again.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_reopenable(s anyelement, pattern text)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT s.state IN ('failed', 'timed_out') AND (s.kind <> 'children' OR s.batch_id IS NOT NULL)
        AND s.name LIKE replace(replace(replace(replace(pattern, '#', '##'), '%', '#%'), '_', '#_'), '*', '%') ESCAPE '#'
$$;

-- vtq._has_reopenable_step: whether vtq._is_reopenable is true for a step in a run of a message.
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._has_reopenable_step(queue text, msg_id bigint, run bigint, pattern text)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT EXISTS (
        SELECT FROM vtq._readable_step AS s WHERE s.queue = $1 AND s.msg_id = $2 AND s.run = $3 AND vtq._is_reopenable(s, $4)
    )
$$;

-- vtq._pass_on_reopened: moves the steps of a message to a new run, except for the failures that match a pattern.
--   writes   vtq._step
-- A step with children must keep its batch, so it moves too. A copy without the batch records how it had ended.
CREATE OR REPLACE FUNCTION vtq._pass_on_reopened(queue text, msg_id bigint, old_run bigint, run bigint, pattern text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    UPDATE vtq._writable_step AS s SET run = run
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = old_run AND (s.kind = 'children' OR NOT vtq._is_reopenable(s, pattern));

    INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state, error, created_at, ended_at, due_at, among)
    SELECT queue, msg_id, old_run, s.name, s.kind, s.state, s.error, s.created_at, s.ended_at, s.due_at, s.among
    FROM vtq._readable_step AS s
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND vtq._is_reopenable(s, pattern);

    -- A compensation is now only replayed. If the step fails again, a plain retry must still keep that failure.
    INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state, due_at, value)
    SELECT queue, msg_id, run, s.name, 'failure', 'open', clock_timestamp(),
        jsonb_build_object('attempts', s.value -> 'attempts', 'failed_tries', 0, 'is_passed', true)
    FROM vtq._readable_step AS s
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = old_run AND s.kind = 'failure' AND s.value ? 'is_passed';

    PERFORM vtq._reopen_wait(queue, msg_id, run, s.name) FROM vtq._readable_step AS s
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND vtq._is_reopenable(s, pattern);
END;
$$;

-- vtq._undo_reopened_children: ends the steps with children again that vtq._pass_on_reopened has moved out of a run.
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._undo_reopened_children(queue text, msg_id bigint, old_run bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    WITH ended AS (
        UPDATE vtq._writable_step AS s
        SET state = c.state, error = c.error, ended_at = c.ended_at, due_at = c.due_at, among = c.among
        FROM vtq._readable_step AS c
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run > old_run AND s.place = 0
            AND c.queue = queue AND c.msg_id = msg_id AND c.run = old_run AND c.name = s.name AND c.created_at = s.created_at
        RETURNING s.name
    )
    DELETE FROM vtq._writable_step AS c
    WHERE c.queue = queue AND c.msg_id = msg_id AND c.run = old_run AND c.name IN (SELECT e.name FROM ended AS e);
END;
$$;
