-- Retrying a dead letter from one of its steps, or from the start.
--
-- The message gets a new vtq._step_run, which is the time of the retry. The steps that it keeps move to that run. The
-- others stay behind, so that an undo can return to them.

-- vtq._restart: begins the new runs of dead letters that this transaction has copied to a queue.
--   old_ids, new_ids   their IDs as dead letters of `queue`, and in to_queue, paired by position
--   run      the new vtq._step_run
--   from_step   the first step to discard; null discards all
--   returns  the batches of the discarded children that are unfinished
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._restart(
    queue text,
    old_ids bigint[],
    to_queue text,
    new_ids bigint[],
    run bigint,
    from_step text
)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    letter record;
    discarded text[];
    batch_ids bigint[] := '{}';
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN batch_ids;
    END IF;
    FOR letter IN EXECUTE format($sql$
        SELECT i.new_id, (SELECT vtq._step_run(d) FROM vtq.%I AS d WHERE d.msg_id = i.old_id) AS run
        FROM unnest($1, $2) AS i (old_id, new_id)
    $sql$, queue || '_dlq') USING old_ids, new_ids LOOP
        IF from_step IS NOT NULL THEN
            discarded := vtq._steps_from(to_queue, letter.new_id, letter.run, from_step);
            UPDATE vtq._writable_step AS s SET run = run
            WHERE s.queue = to_queue AND s.msg_id = letter.new_id AND s.run = letter.run AND s.name <> ALL (discarded);
        END IF;
        batch_ids := batch_ids || ARRAY(
            SELECT s.batch_id FROM vtq._readable_step AS s
            WHERE s.queue = to_queue AND s.msg_id = letter.new_id AND s.run = letter.run
                AND s.kind = 'children' AND s.value IS NULL AND s.batch_id IS NOT NULL
        );
    END LOOP;
    RETURN batch_ids;
END;
$$;

-- vtq._steps_from: the names of the steps that a retry from a step discards.
--   index    _step_pk
-- A handler takes a signal or a choice when it ends, and any other step when it is added. A signal that arrived before
-- any wait has no known place among the other steps, so it is discarded alone.
CREATE OR REPLACE FUNCTION vtq._steps_from(queue text, msg_id bigint, run bigint, from_step text)
RETURNS text[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    since timestamptz;
BEGIN
    SELECT CASE
        WHEN s.kind <> 'signal' THEN s.created_at
        WHEN s.parked_ct IS NOT NULL THEN s.ended_at
    END
    INTO since FROM vtq._readable_step AS s
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = from_step;
    RETURN ARRAY(
        SELECT s.name FROM vtq._readable_step AS s
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND (
            s.name = from_step
            OR s.kind = 'any' AND s.value = to_jsonb(from_step)
            OR CASE WHEN s.kind IN ('signal', 'any') THEN coalesce(s.ended_at, s.created_at) ELSE s.created_at END >= since
        )
    );
END;
$$;

-- vtq._undo_restart: returns dead letters that this transaction has restored to their earlier runs.
--   writes   vtq._step; as vtq._cancel_descendants for the children that the later runs have started
CREATE OR REPLACE FUNCTION vtq._undo_restart(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    letter record;
    batch_ids bigint[] := '{}';
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN;
    END IF;
    FOR letter IN EXECUTE format($sql$
        SELECT d.msg_id, vtq._step_run(d) AS run FROM vtq.%I AS d WHERE d.msg_id = ANY ($1)
    $sql$, queue || '_dlq') USING msg_ids LOOP
        PERFORM vtq._undo_reopened_children(queue, letter.msg_id, letter.run);
        -- A step that is older than its run was kept by the retry.
        UPDATE vtq._writable_step AS s SET run = letter.run
        WHERE s.queue = queue AND s.msg_id = letter.msg_id AND s.run > letter.run
            AND vtq._position_at(s.created_at) < s.run
            AND NOT EXISTS (
                SELECT FROM vtq._readable_step AS o
                WHERE o.queue = queue AND o.msg_id = letter.msg_id AND o.run = letter.run AND o.name = s.name
            );
        batch_ids := batch_ids || ARRAY(
            SELECT s.batch_id FROM vtq._readable_step AS s
            WHERE s.queue = queue AND s.msg_id = letter.msg_id AND s.run > letter.run
                AND s.kind = 'children' AND s.value IS NULL AND s.batch_id IS NOT NULL
        );
    END LOOP;
    PERFORM vtq._end_runs(batch_ids, NULL);
END;
$$;

-- vtq._has_step: whether a run of a message has a step of this name.
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._has_step(queue text, msg_id bigint, run bigint, name text)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT EXISTS (
        SELECT FROM vtq._readable_step AS s WHERE s.queue = $1 AND s.msg_id = $2 AND s.run = $3 AND s.name = $4
    )
$$;

-- vtq.redrive_with_ancestors: retries a dead child job, and each of its dead ancestors that waits for it.
--   queue, msg_id   the dead letter
--   returns  the retried jobs, the child first; no rows if it is not a dead letter
--   writes   as vtq.redrive
--   raises   as vtq.redrive
-- An ancestor that has gone on after the failure does not wait for the child. It and those above it are not retried.
CREATE OR REPLACE FUNCTION vtq.redrive_with_ancestors(queue text, msg_id bigint)
RETURNS TABLE (queue_name text, job_id bigint)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    job record;
BEGIN
    PERFORM vtq._check_dlq(queue);
    FOR job IN SELECT l.* FROM vtq._lineage(queue, msg_id) AS l WHERE l.is_waiting ORDER BY l.height LOOP
        IF job.is_dead AND vtq.redrive(job.queue, job.msg_id) THEN
            RETURN QUERY SELECT job.queue, job.msg_id;
        ELSIF job.height = 0 THEN
            RETURN;
        END IF;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_with_ancestors(text, bigint)
    IS 'Retries a dead child job and its dead ancestors that wait for it, and returns them.';
