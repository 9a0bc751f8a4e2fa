-- Steps with their own attempts. Each call of such a step's function is a try, which uses none of the job's attempts.
--
-- After its first unsuccessful try, the step has a row of the kind failure. The row is open until the failure is final,
-- and due_at is the time of the next try. Its value is the last error, as in vtq._save_failure, with these keys:
--
--   attempts, failed_tries   the limit, and how many tries have failed
--   read_ct       the delivery of the last try
--   is_deferred   whether the last try has asked to run later, which is no failure
--   is_passed     whether a new step or wait has begun after a final failure, also if that failure was reopened since
--   tries         1 for a final failure, which a library of release 0.3.0 then raises again
--
-- A load omits the open rows, so a library without this feature calls the function.

-- vtq._begin_try: checks the options of a step before its function runs.
--   options  an object with the key backoff
--   returns  as vtq._state_of_tries
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._begin_try(queue text, msg_id bigint, run bigint, name text, options jsonb)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_step(queue, msg_id, run, name, 'checkpoint', 0);
    IF options -> 'backoff' <> 'null' THEN
        PERFORM vtq._step_backoff(queue, msg_id, options -> 'backoff');
    END IF;
    RETURN vtq._state_of_tries(queue, msg_id, run, name);
END;
$$;

-- vtq._end_try: records a try that has not succeeded, and decides whether its failure is final.
--   report   an object. number: of the try, from 1 · attempts, backoff: the step's options · outcome: retry, permanent
--            or defer · delay: seconds that replace the backoff · failure: as in vtq._save_failure
--   returns  as vtq._state_of_tries
--   writes   vtq._step
--   raises   22023
-- The number makes it safe to repeat a request whose reply was lost.
CREATE OR REPLACE FUNCTION vtq._end_try(queue text, msg_id bigint, read_ct integer, run bigint, name text, report jsonb)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    number CONSTANT integer := report ->> 'number';
    attempts CONSTANT integer := report ->> 'attempts';
    delay CONSTANT numeric := report ->> 'delay';
    is_deferred CONSTANT boolean := report ->> 'outcome' = 'defer';
    is_final CONSTANT boolean := NOT is_deferred AND (report ->> 'outcome' = 'permanent' OR number >= attempts);
    failure jsonb := report -> 'failure';
    summary text;
    due timestamptz;
BEGIN
    IF (number > 0 AND attempts > 0 AND jsonb_typeof(failure) = 'object' AND is_final IS NOT NULL) IS NOT TRUE THEN
        RAISE EXCEPTION 'a try of step "%" needs a number, attempts, an outcome and a failure', name USING ERRCODE = '22023';
    END IF;
    IF NOT is_deferred THEN
        summary := format('try %s of %s failed: %s', number, attempts, vtq._failure_summary(failure));
    END IF;
    failure := failure || jsonb_build_object(
        'attempts', attempts, 'failed_tries', number - is_deferred::integer, 'read_ct', read_ct,
        'is_deferred', is_deferred, 'tries', is_final::integer
    );
    due := CASE
        WHEN is_final THEN NULL
        WHEN delay IS NOT NULL THEN at + vtq._bounded_wait(delay)
        ELSE at + vtq._backoff_delay(vtq._step_backoff(queue, msg_id, nullif(report -> 'backoff', 'null')), number, random())
    END;
    IF vtq._check_step(queue, msg_id, run, name, 'checkpoint', octet_length(failure::text)) IS NULL THEN
        INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state, value)
        VALUES (queue, msg_id, run, name, 'failure', 'open', '{"failed_tries": 0}')
        ON CONFLICT DO NOTHING;
    END IF;
    UPDATE vtq._writable_step AS s
    SET state = CASE WHEN is_final THEN 'failed' ELSE 'open' END, ended_at = CASE WHEN is_final THEN at END, due_at = due,
        value = failure || jsonb_strip_nulls(jsonb_build_object('is_passed', s.value -> 'is_passed')),
        bytes = octet_length(failure::text), error = coalesce(summary, s.error)
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name AND vtq._awaits_try(s)
        AND s.value -> 'failed_tries' < to_jsonb(number);
    RETURN vtq._state_of_tries(queue, msg_id, run, name);
END;
$$;

-- vtq._state_of_tries: one step, in the form of vtq._load_steps.
--   returns  an empty object if the step has no row. While its next try is not due, the step has the key due_at, in
--            microseconds
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._state_of_tries(queue text, msg_id bigint, run bigint, name text)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    RETURN coalesce((
        SELECT jsonb_build_object(name, vtq._step_json(s.kind, s.state, s.value, s.error) || jsonb_build_object(
            'due_at', CASE WHEN s.due_at > clock_timestamp() THEN vtq._position_at(s.due_at) END
        ))
        FROM vtq._readable_step AS s WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name
    ), '{}');
END;
$$;

-- vtq._step_backoff: the backoff of a step, which is its own policy merged over its message's.
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._step_backoff(queue text, msg_id bigint, backoff jsonb)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    policy jsonb;
BEGIN
    EXECUTE format('SELECT m.policy FROM vtq.%I AS m WHERE m.msg_id = $1', queue) INTO policy USING msg_id;
    RETURN vtq._check_backoff(vtq._effective_backoff((vtq._setting(queue)).backoff, policy), backoff);
END;
$$;

-- vtq._awaits_try: whether a step s has had an unsuccessful try, and will get another one.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._awaits_try(s anyelement)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT s.kind = 'failure' AND s.state = 'open' $$;

-- vtq._last_failed_try: the latest failure among the steps of a message that will get another try.
--   returns  at most one row. read_ct: its delivery · reason, error: for the history of the message
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._last_failed_try(queue text, msg_id bigint)
RETURNS TABLE (read_ct integer, reason text, error jsonb)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT (s.value ->> 'read_ct')::integer,
        format('step "%s" failed on try %s of %s', s.name, s.value -> 'failed_tries', s.value -> 'attempts'),
        jsonb_build_object(
            'class', s.value -> 'class', 'code', s.value -> 'code', 'message', s.value -> 'message', 'detail', s.value -> 'detail'
        )
    FROM vtq._readable_step AS s
    WHERE s.queue = $1 AND s.msg_id = $2 AND vtq._awaits_try(s) AND s.value -> 'is_deferred' = 'false'
    ORDER BY s.value -> 'read_ct' DESC, s.due_at
    LIMIT 1
$$;

-- vtq._has_recovered: whether a queued message m is suspended, and has no step whose last try has failed.
--   at       the current time
CREATE OR REPLACE FUNCTION vtq._has_recovered(m anyelement, queue text, at timestamptz)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE WHEN vtq._is_suspended(m, queue, at) THEN NOT EXISTS (SELECT FROM vtq._last_failed_try(queue, m.msg_id)) ELSE false END
$$;

-- vtq._end_backoffs: makes the next tries of the steps of messages due now.
--   includes_deferrals   whether that applies to the tries that have asked to run later
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._end_backoffs(queue text, msg_ids bigint[], includes_deferrals boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF vtq._may_have_steps() AND has_table_privilege('vtq._writable_step', 'UPDATE') THEN
        UPDATE vtq._writable_step AS s SET due_at = least(s.due_at, clock_timestamp())
        WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND vtq._awaits_try(s)
            AND (includes_deferrals OR s.value -> 'is_deferred' = 'false');
    END IF;
END;
$$;

-- vtq._reset_tries: gives new attempts to the unsuccessful steps of dead letters that this transaction has retried.
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._reset_tries(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF vtq._may_have_steps() AND has_table_privilege('vtq._writable_step', 'DELETE') THEN
        DELETE FROM vtq._writable_step AS s
        WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND s.kind = 'failure' AND vtq._is_reset_by_retry(s.value);
    END IF;
END;
$$;

-- vtq._is_reset_by_retry: whether a retry of the dead letter deletes the step of the kind failure with this value.
-- A failure stays if the handler has gone past it, because the handler may have compensated for it.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_reset_by_retry(failure jsonb)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT failure ? 'attempts' AND NOT failure ? 'is_passed' $$;
