-- The invariants of the stored state, in the views of combined/harness.sql. Only tests install this file.

-- model.violations: lists the violated invariants. It changes nothing, so it sees the state before any repair.
--   superseded     the messages that the model considers to have a newer copy, such as 'q/7'
--   needs_repair   the queues in which transactions have overlapped since the last short read or sweep
--   old_limit      the highest exclusive_limit that a transaction may have used while it overlapped a change; 0: none
--   inspected      the queues in which to compare the inspection functions with a read, which is rolled back
CREATE FUNCTION model.violations(superseded text[], needs_repair text[], old_limit integer, inspected text[])
RETURNS SETOF text
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan
AS $$
DECLARE
    at timestamptz := model.last_time();
BEGIN
    RETURN QUERY
    SELECT format('message %s is stored in several places: %s', p.n, string_agg(p.place, ', '))
    FROM (
        SELECT m.message -> 'n' AS n, m.queue AS place FROM model.queued AS m
        UNION ALL
        SELECT d.message -> 'n', d.queue || '_dlq' FROM model.dead AS d
        UNION ALL
        SELECT a.message -> 'n', a.queue || '_archive' FROM model.archived AS a
    ) AS p
    GROUP BY p.n
    HAVING count(*) > 1;

    RETURN QUERY
    SELECT format('%s/%s: %s', m.queue, m.msg_id, v.violation)
    FROM model.queued AS m
    JOIN vtq._queue AS q ON q.queue = m.queue
    CROSS JOIN LATERAL (
        SELECT CASE
            WHEN m.refunded_ct > m.read_ct THEN 'more deliveries were refunded than made'
            WHEN m.lane IS DISTINCT FROM coalesce('g:' || m.group_key, 'x:' || m.exclusive_key) THEN 'the lane does not match the keys'
            WHEN m.lane IS NULL AND (m.arrives_at IS NOT NULL OR m.ready_at = 'infinity') THEN 'it waits, but has no lane'
            WHEN m.arrives_at IS NOT NULL AND m.ready_at < 'infinity' THEN 'it is both an arrival and a head'
            WHEN m.lane IS NOT NULL AND vtq._is_leased(m) AND NOT vtq._is_head(m) THEN 'it is leased, but is not a head'
            WHEN m.unique_key IS NOT NULL AND vtq._is_superseded(m, m.queue) <> (m.queue || '/' || m.msg_id = ANY (superseded))
                THEN 'vtq and the model disagree on whether a newer copy supersedes it'
            WHEN m.ready_at > at OR m.vt > at THEN NULL
            WHEN vtq._is_plainly_ready(m, q.max_attempts, at) AND vtq._state(m, m.queue, q.max_attempts, at) <> 'ready'
                THEN 'the short readiness test accepts it, but it is not ready'
        END
    ) AS v (violation)
    WHERE v.violation IS NOT NULL;

    RETURN QUERY
    SELECT format('lane %s of %s: %s', l.lane, l.queue, v.violation)
    FROM (
        SELECT m.queue, m.lane, m.group_key,
            count(*) FILTER (WHERE vtq._is_head(m)) AS head_ct,
            count(*) FILTER (WHERE vtq._is_leased(m)) AS leased_ct,
            min(vtq._lane_position(m)) FILTER (WHERE vtq._is_waiting(m)) AS first_waiting,
            min(vtq._lane_position(m)) FILTER (WHERE vtq._is_arriving(m)) AS first_arriving,
            coalesce(bool_or(m.arrives_at <= at), false) AS has_due_arrival
        FROM model.queued AS m
        WHERE m.lane IS NOT NULL
        GROUP BY m.queue, m.lane, m.group_key
    ) AS l
    JOIN vtq._queue AS q ON q.queue = l.queue
    CROSS JOIN LATERAL (
        SELECT CASE
            WHEN l.group_key IS NOT NULL AND l.head_ct > 1 THEN 'the group has several heads'
            WHEN l.group_key IS NULL AND l.head_ct > greatest(q.exclusive_limit, old_limit, l.leased_ct)
                THEN 'the key has more heads than slots'
            WHEN l.first_waiting IS NULL OR l.has_due_arrival OR l.queue = ANY (needs_repair) THEN NULL
            WHEN l.group_key IS NULL THEN CASE WHEN l.head_ct < q.exclusive_limit THEN 'a slot is free while messages wait' END
            WHEN l.head_ct > 0 OR l.first_arriving <= l.first_waiting THEN NULL
            WHEN q.group_on_dead = 'pause'
                AND EXISTS (SELECT FROM model.dead AS d WHERE d.queue = l.queue AND d.group_key = l.group_key) THEN NULL
            ELSE 'messages wait without a head, an arrival or a dead letter that pauses the group'
        END
    ) AS v (violation)
    WHERE v.violation IS NOT NULL;

    RETURN QUERY
    SELECT format('%s/%s lies before %s', m.queue, m.msg_id, CASE WHEN vtq._is_arriving(m) THEN 'the arrival floor' ELSE 'the floor of its lane' END)
    FROM (SELECT DISTINCT w.queue FROM vtq._low_water AS w) AS w
    CROSS JOIN vtq._low_water_mark(w.queue) AS mark
    CROSS JOIN vtq._exact_arrival_floor(w.queue) AS arrivals
    JOIN model.queued AS m ON m.queue = w.queue
    CROSS JOIN vtq._lane_floor_of(m.queue, mark.floor_series, m.lane) AS lane
    WHERE CASE
        WHEN vtq._is_arriving(m) THEN (m.arrives_at, m.msg_id) < (arrivals.arrives_at, arrivals.msg_id)
        ELSE mark.settled_at > '-infinity' AND (vtq._lane_position(m), m.msg_id) <= (lane.after_place, lane.after_id)
    END;

    RETURN QUERY
    SELECT format('%s/%s is leased, but does not count toward max_in_flight', m.queue, m.msg_id)
    FROM vtq._rate AS r
    JOIN model.queued AS m ON m.queue = r.queue
    WHERE r.searched_at IS NOT NULL AND vtq._is_leased(m) AND m.msg_id <> ALL (r.leased_ids);

    RETURN QUERY
    SELECT format('%s has rows for the missing queue %s', r.relation, r.queue)
    FROM (
        SELECT 'vtq._batch_count', c.queue FROM vtq._batch_count AS c
        UNION SELECT 'vtq._result', r.queue FROM vtq._result AS r
        UNION SELECT 'vtq._step', s.queue FROM vtq._step AS s
        UNION SELECT 'vtq._forward', unnest(ARRAY[f.queue, f.from_queue]) FROM vtq._forward AS f
        UNION SELECT 'vtq._subscription', s.queue FROM vtq._subscription AS s
        UNION SELECT 'vtq._taken', t.queue FROM vtq._taken AS t
        UNION SELECT 'vtq._paced_redrive', p.queue FROM vtq._paced_redrive AS p
    ) AS r (relation, queue)
    WHERE r.queue <> '' AND r.queue NOT IN (SELECT q.queue FROM vtq._queue AS q);

    IF inspected <> '{}' THEN
        RETURN QUERY
        SELECT d FROM (SELECT DISTINCT m.queue FROM model.queued AS m WHERE m.queue = ANY (inspected)) AS q
        CROSS JOIN model.disagreements(q.queue, q.queue = ANY (needs_repair)) AS d;
    END IF;
END;
$$;

-- model.disagreements: where the inspection functions and a read disagree about the ready messages of a queue.
--   needs_repair   whether a read may restart a stalled lane, and so deliver more than the inspection functions show
CREATE FUNCTION model.disagreements(queue text, needs_repair boolean)
RETURNS SETOF text
LANGUAGE plpgsql
AS $$
DECLARE
    peeked bigint[] := ARRAY(SELECT p.msg_id FROM vtq.peek(queue, 1000) AS p ORDER BY 1);
    found bigint[] := ARRAY(SELECT f.msg_id FROM vtq.find(queue, '{"state": "ready"}', 1000) AS f ORDER BY 1);
    counted bigint := vtq.count(queue, '{"state": "ready"}');
    measured bigint := (SELECT m.ready FROM vtq.metrics(queue) AS m);
    explained record;
    delivered bigint[];
BEGIN
    IF found <> peeked OR counted <> cardinality(peeked) OR measured <> counted THEN
        RETURN NEXT format('ready in %s: peek %s, find %s, count %s, metrics %s', queue, peeked, found, counted, measured);
    END IF;
    -- Explaining a message is slow, so each call picks one.
    SELECT p.msg_id, vtq.explain(queue, p.msg_id) ->> 'state' AS state INTO explained
    FROM (SELECT m.msg_id FROM model.queued AS m WHERE m.queue = disagreements.queue ORDER BY model.random() LIMIT 1) AS p;
    IF (explained.state = 'ready') <> (explained.msg_id = ANY (peeked)) THEN
        RETURN NEXT format('%s/%s: explain reports %s, but peek returns %s', queue, explained.msg_id, explained.state, peeked);
    END IF;
    BEGIN
        delivered := ARRAY(SELECT r.msg_id FROM vtq.read(queue, '1 hour', 1000) AS r ORDER BY 1);
        RAISE EXCEPTION USING ERRCODE = 'VT999';
    EXCEPTION WHEN SQLSTATE 'VT999' THEN
    END;
    IF delivered <> peeked AND NOT needs_repair THEN
        RETURN NEXT format('ready in %s: peek %s, read %s', queue, peeked, delivered);
    END IF;
END;
$$;
