-- Doctor's checks of jobs with steps.

-- Finding step.saved_failure: A job keeps failing with the saved failure of a step.

-- vtq._doctor_steps: reports the queued jobs whose last delivery has got no further than a saved failure.
--   index    _<queue>_attempts_age, _step_pk, primary key
-- It examines the latest 1000 unsuccessful deliveries. The names of steps are confidential, so it names only the job.
CREATE OR REPLACE FUNCTION vtq._doctor_steps(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    stuck record;
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN;
    END IF;
    FOR stuck IN EXECUTE format($sql$
        SELECT min(a.msg_id) AS msg_id, count(*) AS ct
        FROM (SELECT r.* FROM vtq.%2$I AS r ORDER BY r.ended_at DESC LIMIT 1000) AS a
        CROSS JOIN LATERAL (
            SELECT vtq._step_run(q) AS run FROM vtq.%1$I AS q WHERE q.msg_id = a.msg_id AND q.read_ct = a.read_ct OFFSET 0
        ) AS m
        WHERE a.outcome IN ('failed', 'deferred') AND (
            SELECT bool_or(s.kind = 'failure' AND NOT s.value ? 'attempts')
                AND bool_and(s.created_at < a.started_at AND s.parked_ct IS DISTINCT FROM a.read_ct)
            FROM vtq._readable_step AS s WHERE s.queue = $1 AND s.msg_id = a.msg_id AND s.run = m.run
        )
        HAVING count(*) > 0
    $sql$, queue, queue || '_attempts') USING queue LOOP
        object := format('message %s/%s', queue, stuck.msg_id)
            || CASE WHEN stuck.ct > 1 THEN format(' and %s more', stuck.ct - 1) ELSE '' END;
        code := 'step.saved_failure';
        severity := 'note';
        says := 'it has a step with a saved failure, and its last delivery has added no step. The failed function does not run again';
        remedy := format(
            'If the function should run again, deploy the step with the option save_failure set to false. '
            'To see the step: vtq explain %s/%s', queue, stuck.msg_id
        );
        RETURN NEXT;
    END LOOP;
END;
$$;
