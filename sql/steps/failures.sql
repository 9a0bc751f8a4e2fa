-- Steps that have not succeeded. A branch that the handler has taken stays taken.
--
-- A library reports each error that a step has raised, before the handler reaches a new step or a suspension. The
-- functions here decide what that makes final, and what a retry reopens.

-- vtq._save_failure: records that the handler has continued after a step raised an error.
--   failure  an object with the keys class, message and code. The library can add what it needs to rebuild the error.
--            For child jobs it has the key failures, as the handler has loaded it. The column among keeps that list.
--            For a step with attempts, whose failure is already saved, it has only the key is_passed
--   writes   vtq._step
--   raises   22023
-- The row has its own kind, because a library of release 0.2.0 would take any checkpoint for a success.
CREATE OR REPLACE FUNCTION vtq._save_failure(queue text, msg_id bigint, run bigint, name text, failure jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    size CONSTANT integer := octet_length(failure::text);
    summary CONSTANT text := vtq._failure_summary(failure);
BEGIN
    IF jsonb_typeof(failure) IS DISTINCT FROM 'object' THEN
        RAISE EXCEPTION 'the failure of step "%" must be a JSON object', name USING ERRCODE = '22023';
    END IF;
    IF failure ? 'is_passed' THEN
        UPDATE vtq._writable_step AS s SET value = s.value || '{"is_passed": true}'
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name AND s.kind = 'failure' AND s.state = 'failed';
        RETURN;
    END IF;
    IF jsonb_typeof(failure -> 'failures') = 'array' THEN
        UPDATE vtq._writable_step AS s
        SET among = vtq._failures_as_sent(failure -> 'failures'), state = 'failed',
            error = coalesce(s.error, 'some of its children had failed when the job continued')
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name AND s.kind = 'children'
            AND s.state IN ('failed', 'done') AND coalesce(s.among, '{}') = '{}';
    END IF;
    -- A wait already has its outcome. If it did not suspend the job, due_at now shows that the handler has reached it.
    UPDATE vtq._writable_step AS s SET due_at = coalesce(s.due_at, s.ended_at)
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name
        AND s.kind NOT IN ('checkpoint', 'failure');
    IF FOUND OR vtq._check_step(queue, msg_id, run, name, 'checkpoint', size) = 'done' THEN
        RETURN;
    END IF;
    UPDATE vtq._writable_step AS s
    SET state = 'failed', value = failure, bytes = size, error = summary, ended_at = clock_timestamp(), due_at = NULL
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name AND s.kind = 'failure';
    IF NOT FOUND THEN
        INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state, value, bytes, error, ended_at)
        VALUES (queue, msg_id, run, name, 'failure', 'failed', failure, size, summary, clock_timestamp())
        ON CONFLICT DO NOTHING;
    END IF;
END;
$$;

-- vtq._failure_summary: the class and the beginning of the message of a failure.
CREATE OR REPLACE FUNCTION vtq._failure_summary(failure jsonb)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT left(concat_ws(': ', failure ->> 'class', nullif(failure ->> 'message', '')), 1000)
$$;

-- vtq._reopen_steps: prepares the steps of a leased message for a retry, because their errors have ended its attempt.
--   names    the steps
--   is_permanent   whether the handler has asked for a dead letter
--   writes   vtq._step
-- An ordinary failure asks for a retry, so a failed function runs again. A permanent one leaves that failure saved.
-- The final failure of a step with attempts stays too, which matters if the handler has lost that option in a rollback.
-- A signal is named if its value cannot be decoded. It keeps the value, because the handler may be at fault.
CREATE OR REPLACE FUNCTION vtq._reopen_steps(
    queue text,
    msg_id bigint,
    read_ct integer,
    holder integer,
    names text[],
    is_permanent boolean
)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    run bigint;
BEGIN
    IF (cardinality(names) > 0) IS NOT TRUE THEN
        RETURN;
    END IF;
    run := vtq._lock_for_outcome(queue, msg_id, read_ct, holder);
    DELETE FROM vtq._writable_step AS s
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = ANY (names)
        AND s.kind = 'failure' AND NOT s.value ? 'attempts' AND NOT is_permanent;
    UPDATE vtq._writable_step AS s SET error = 'its value cannot be decoded', ended_at = clock_timestamp()
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = ANY (names)
        AND s.kind = 'signal' AND s.state = 'done' AND is_permanent
        AND NOT (s.due_at IS NOT NULL AND vtq._has_gone_on(queue, msg_id, run, s.name));
END;
$$;

-- vtq._reopen_step: reopens a step of a leased message that has timed out or failed, unless the handler has continued.
--   writes   vtq._step
-- Children that have succeeded in the meantime complete the step. Imported children are unknown, so their step stays
-- failed. Children can fail long before the handler waits for them, so later steps count only after such a wait.
CREATE OR REPLACE FUNCTION vtq._reopen_step(queue text, msg_id bigint, read_ct integer, holder integer, name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    run CONSTANT bigint := vtq._lock_for_outcome(queue, msg_id, read_ct, holder);
BEGIN
    PERFORM vtq._reopen_wait(queue, msg_id, run, name) FROM vtq._readable_step AS s
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name
        AND s.state IN ('timed_out', 'failed') AND s.kind <> 'failure'
        AND (s.kind <> 'children' OR s.batch_id IS NOT NULL)
        AND NOT (s.due_at IS NOT NULL AND vtq._has_gone_on(queue, msg_id, run, name));
END;
$$;

-- vtq._reopen_wait: reopens a wait of a locked message, or completes it if its children have succeeded since it ended.
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._reopen_wait(queue text, msg_id bigint, run bigint, name text)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    UPDATE vtq._writable_step AS s
    SET state = CASE WHEN s.value IS NULL THEN 'open' ELSE 'done' END,
        ended_at = CASE WHEN s.value IS NOT NULL THEN s.ended_at END, error = NULL, due_at = NULL,
        among = CASE WHEN s.kind <> 'children' THEN s.among END
    WHERE s.queue = $1 AND s.msg_id = $2 AND s.run = $3 AND s.name = $4
$$;

-- vtq._lock_for_outcome: locks a leased message whose delivery is about to end.
--   returns  its vtq._step_run; null if the lease is stale
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq._lock_for_outcome(queue text, msg_id bigint, read_ct integer, holder integer)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    run bigint;
BEGIN
    PERFORM vtq._setting(queue), vtq._check_lease(queue, msg_id, read_ct);
    EXECUTE format($sql$
        SELECT vtq._step_run(m) FROM vtq.%I AS m WHERE m.msg_id = $1 AND m.read_ct = $2 AND vtq._is_leased_to(m, $3)
        FOR UPDATE
    $sql$, queue) INTO run USING msg_id, read_ct, holder;
    RETURN run;
END;
$$;

-- vtq._check_committed: rejects a suspension inside a transaction that has saved a checkpoint.
--   name     the step that is about to suspend the job
--   transactions   an object with the ID of the transaction of each such checkpoint
--   raises   22023
-- That transaction would roll back, or keep the job locked. A concurrent task of the handler gets 2 s to commit it.
-- A test helper runs the whole job in the current transaction, which does not count.
CREATE OR REPLACE FUNCTION vtq._check_committed(name text, transactions jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    uncommitted text;
BEGIN
    FOR try IN 1..80 LOOP
        SELECT min(t.key) INTO uncommitted FROM jsonb_each_text(transactions) AS t
        WHERE pg_xact_status(t.value::xid8) = 'in progress'
            AND t.value::xid8 IS DISTINCT FROM pg_current_xact_id_if_assigned();
        IF uncommitted IS NULL THEN
            RETURN;
        END IF;
        PERFORM pg_sleep(0.025);
    END LOOP;
    RAISE EXCEPTION 'step "%" cannot suspend the job inside the transaction of step "%": commit it first',
        name, uncommitted USING ERRCODE = '22023';
END;
$$;

-- vtq._verify_checkpoints: the state of the checkpoints whose transactions have ended.
--   transactions   as in vtq._check_committed
--   returns  an object with the state done or rolled_back for each of them
--   index    _step_pk
-- The row decides, because a transaction can commit after a rollback to a savepoint.
CREATE OR REPLACE FUNCTION vtq._verify_checkpoints(queue text, msg_id bigint, run bigint, transactions jsonb)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    -- The next statement has a later snapshot, so it sees what these have committed.
    ended CONSTANT text[] := ARRAY(
        SELECT t.key FROM jsonb_each_text(transactions) AS t
        WHERE pg_xact_status(t.value::xid8) <> 'in progress' OR t.value::xid8 = pg_current_xact_id_if_assigned()
    );
BEGIN
    RETURN (
        SELECT coalesce(jsonb_object_agg(e.name, jsonb_build_object('state', CASE WHEN EXISTS (
            SELECT FROM vtq._readable_step AS s
            WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = e.name AND s.state = 'done'
        ) THEN 'done' ELSE 'rolled_back' END)), '{}')
        FROM unnest(ended) AS e (name)
    );
END;
$$;
