-- The steps whose errors have ended a message's latest delivery.
--
-- Such a failure is not saved, because a retry must run the step again. Operators still need its name, so it gets a
-- row of the kind unsaved. Its run is the negative of the message's, so no handler loads it, and it is deleted with
-- the other steps.

-- vtq._note_unsaved_failures: records the steps whose errors are about to fail a leased message.
--   names    as in vtq._reopen_steps
--   error    as in vtq.fail
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._note_unsaved_failures(
    queue text,
    msg_id bigint,
    read_ct integer,
    holder integer,
    names text[],
    error jsonb
)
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
    IF run IS NULL THEN
        RETURN;
    END IF;
    DELETE FROM vtq._writable_step AS s WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = -run;
    INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state, error)
    SELECT queue, msg_id, -run, n.name, 'unsaved', 'failed', vtq._failure_summary(error)
    FROM unnest(names[:50]) AS n (name)
    WHERE length(n.name) BETWEEN 1 AND 200 AND NOT vtq._has_step(queue, msg_id, run, n.name)
    ON CONFLICT DO NOTHING;
END;
$$;

-- vtq._unsaved_failures: those steps of a queued message or a dead letter.
--   returns  objects like the elements of the key steps of vtq.explain, with the further key is_unsaved
--   index    _step_pk, primary keys
--   raises   VT001, VT004
CREATE OR REPLACE FUNCTION vtq._unsaved_failures(queue text, msg_id bigint)
RETURNS SETOF jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    PERFORM vtq._check_dlq(queue);
    RETURN QUERY EXECUTE format($sql$
        SELECT jsonb_build_object(
            'name', s.name, 'kind', 'checkpoint', 'state', s.state, 'error', s.error, 'created_at', vtq._iso(s.created_at),
            'ended_at', vtq._iso(s.created_at), 'is_unsaved', true
        )
        FROM (
            SELECT vtq._step_run(q), q.last_read_at FROM vtq.%I AS q WHERE q.msg_id = $2
            UNION ALL
            SELECT vtq._step_run(d), d.last_read_at FROM vtq.%I AS d WHERE d.msg_id = $2
            LIMIT 1
        ) AS m (run, last_read_at)
        JOIN vtq._readable_step AS s ON s.queue = $1 AND s.msg_id = $2 AND s.run = -m.run
        WHERE s.created_at >= m.last_read_at
        ORDER BY s.name
    $sql$, queue, queue || '_dlq') USING queue, msg_id;
END;
$$;
