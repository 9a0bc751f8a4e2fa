-- What a retry of dead letters would repeat.

-- vtq._redrive_preview: the dry run of vtq._redrive_changed.
--   queue, filter, restart   as in vtq._redrive_changed
--   qty      only this many of the oldest dead letters count; null: all
--   returns  an object. dead_letters: how many are selected · steps: the saved steps that they would lose, oldest first,
--            each with name, kind, state, and the number of dead_letters that have it
--   index    _<queue>_dlq_age, _step_pk
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq._redrive_preview(queue text, filter jsonb, restart jsonb, qty bigint)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    wanted record := vtq._dlq_filter(filter);
    preview jsonb;
BEGIN
    PERFORM vtq._check_dlq(queue);
    PERFORM vtq._check_step('', 0, 0, r.value, 'checkpoint', 0) FROM jsonb_each_text(restart) AS r;
    EXECUTE format($sql$
        WITH selected AS MATERIALIZED (
            SELECT d.msg_id, vtq._step_run(d) AS run,
                CASE WHEN $5 IS NOT NULL THEN vtq._steps_from($4, d.msg_id, vtq._step_run(d), $5) END AS names
            FROM vtq.%I AS d
            WHERE %s
                AND ($5 IS NULL OR vtq._has_step($4, d.msg_id, vtq._step_run(d), $5))
                AND ($6 IS NULL OR vtq._has_reopenable_step($4, d.msg_id, vtq._step_run(d), $6))
            ORDER BY d.dead_lettered_at, d.msg_id
            LIMIT $7
        )
        SELECT jsonb_build_object('dead_letters', (SELECT count(*) FROM selected), 'steps', ARRAY(
            SELECT jsonb_build_object('name', s.name, 'kind', s.kind, 'state', s.state, 'dead_letters', count(*))
            FROM selected AS l
            CROSS JOIN LATERAL (
                SELECT t.* FROM vtq._readable_step AS t
                WHERE t.queue = $4 AND t.msg_id = l.msg_id AND t.run = l.run AND ($6 IS NULL OR vtq._is_reopenable(t, $6))
                OFFSET 0
            ) AS s
            WHERE $8 AND ($5 IS NULL OR s.name = ANY (l.names))
            GROUP BY s.name, s.kind, s.state
            ORDER BY min(s.created_at), s.name
        ))
    $sql$, queue || '_dlq', vtq._dlq_condition()) INTO preview
    USING wanted.dead_before, wanted.dead_after, wanted.rest, queue, restart ->> 'from_step', restart ->> 'reopen', qty,
        restart IS NOT NULL;
    RETURN preview;
END;
$$;
