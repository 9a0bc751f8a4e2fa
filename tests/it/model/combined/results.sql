-- The steps and the invariants of histories with results. Only tests install this file.

-- model.await: asks for the results of two in three queued messages, watches all, and reports the progress of the leased ones.
CREATE FUNCTION model.await() RETURNS void LANGUAGE plpgsql
AS $$
DECLARE
    m record;
BEGIN
    FOR m IN
        SELECT q.*, vtq._is_leased(q) AND NOT vtq._is_interrupted(q) AS is_leased FROM model.queued AS q
        WHERE NOT vtq._is_cancelled(q) ORDER BY q.queue, q.msg_id
    LOOP
        SET LOCAL ROLE send_unique;
        -- After a move or a redrive, a first request is a change, because of which an undo leaves the message.
        IF m.is_awaited IS NULL AND (m.message ->> 'n')::integer % 3 <> 0 AND (m.headers ?| '{vtq_redrives,vtq_moved_from}') IS NOT TRUE THEN
            PERFORM vtq.request_result(m.queue, m.msg_id, '365 days');
            RESET ROLE;
            INSERT INTO model.request VALUES (m.queue, m.msg_id, m.enqueued_at, model.last_time() + '1 min');
            SET LOCAL ROLE send_unique;
        END IF;
        PERFORM vtq.watch_results(m.queue, ARRAY[m.msg_id], '1 min');
        SET LOCAL ROLE work;
        ASSERT vtq.report_progress(m.queue, m.msg_id, m.read_ct, 50) = m.is_leased, 'progress is accepted only under a lease';
        RESET ROLE;
    END LOOP;
END;
$$;

-- model.result_violations: compares the state of every requested result with the place where its message is.
CREATE FUNCTION model.result_violations() RETURNS SETOF text LANGUAGE sql
AS $$
    SELECT format('%s/%s: its result is %s %s, but %s', s.queue, s.msg_id, r.state, r.result, v.violation)
    FROM (
        SELECT t.queue, t.msg_id FROM vtq._result AS t
        UNION SELECT q.queue, q.msg_id FROM model.queued AS q WHERE q.is_awaited
        UNION SELECT d.queue, d.msg_id FROM model.dead AS d WHERE d.is_awaited
    ) AS s
    CROSS JOIN LATERAL vtq.results(s.queue, ARRAY[s.msg_id]) AS r
    LEFT JOIN model.queued AS m ON (m.queue, m.msg_id) = (s.queue, s.msg_id) AND NOT vtq._is_cancelled(m)
    LEFT JOIN model.dead AS d ON (d.queue, d.msg_id) = (s.queue, s.msg_id)
    LEFT JOIN model.archived AS a ON (a.queue, a.msg_id) = (s.queue, s.msg_id)
    CROSS JOIN LATERAL (
        SELECT CASE
            WHEN m.msg_id IS NOT NULL THEN CASE
                WHEN r.state <> 'pending' THEN 'the message is queued'
                WHEN m.headers -> 'vtq_result' IS NULL THEN 'its worker would not know that'
            END
            -- The result of a child is kept for one second.
            WHEN r.state = 'unknown' AND EXISTS (
                SELECT FROM vtq._batch AS b WHERE b.batch_id = d.batch_id AND starts_with(b.name, 'children of')
            ) THEN NULL
            WHEN r.state IN ('pending', 'unknown') THEN 'the message has ended'
            WHEN d.msg_id IS NOT NULL AND r.state <> 'dead' THEN 'the message is a dead letter'
            WHEN a.superseded_by IS NOT NULL THEN CASE WHEN r.state <> 'superseded' THEN 'the message was superseded' END
            WHEN a.msg_id IS NOT NULL AND r.state <> 'done' THEN 'the message is archived'
            WHEN r.result IS NOT NULL AND (r.state <> 'done' OR r.result <> to_jsonb(s.msg_id)) THEN 'no ack has stored that'
        END
    ) AS v (violation)
    WHERE v.violation IS NOT NULL AND (s.msg_id <= vtq._last_foreign_id(s.queue)) IS NOT TRUE
    UNION ALL
    SELECT format('%s/%s: its sender sees the result of another message', q.queue, q.msg_id)
    FROM model.request AS q
    JOIN model.queued AS m ON (m.queue, m.msg_id) = (q.queue, q.msg_id) AND m.enqueued_at <> q.enqueued_at
    WHERE q.watched_until > model.last_time() AND (SELECT r.state FROM vtq.results(m.queue, ARRAY[q.msg_id]) AS r) <> 'unknown'
$$;
