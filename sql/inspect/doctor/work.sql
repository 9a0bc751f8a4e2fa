-- Doctor findings about workers and the schedules that they send.

-- Finding worker.lost: A worker's heartbeat has stopped, and no other worker has replaced it.
-- Finding worker.stalled: An idle worker does not read.
-- Finding worker.busy: All slots of a worker are busy with long jobs.
-- Finding worker.no_notifications: A worker receives no notifications, and polls.
-- Finding worker.outdated: A worker's version differs from the schema's.
-- Finding worker.stuck_handler: A handler ignores its timeout.
-- Finding schedule.queue_missing: The schedule's queue does not exist.
-- Finding schedule.failing: The schedule cannot send its message.
-- Finding schedule.refused: A run is overdue, because another role's code could run as the owner.
-- Finding schedule.worker_lacks_grants: A run is overdue, although its queue has a worker.
-- Finding schedule.no_fire_grant: A run is overdue, and only other queues have workers.
-- Finding schedule.no_worker: A run is overdue, and no vtq worker is running.
-- Finding schedule.blocked: Runs are skipped, because a job has the schedule's unique key.

-- vtq._doctor_workers: reports workers that are lost, stalled, not receiving notifications or outdated, and stuck handlers.
--   queues   names of queues; workers of other queues are ignored
--   returns  as vtq._diagnose; one row per problem, however many workers have it, and one per worker with stuck handlers
CREATE OR REPLACE FUNCTION vtq._doctor_workers(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    installed text := (SELECT m.vtq_version FROM vtq._migration AS m WHERE m.version = 0);
BEGIN
    RETURN QUERY
    SELECT t.code, t.severity,
        format('worker %s', min(w.worker_id)) || CASE WHEN count(DISTINCT w.worker_id) > 1 THEN format(' and %s more', count(DISTINCT w.worker_id) - 1) ELSE '' END,
        format(
            t.says, vtq._span(min(at - CASE WHEN w.is_alive THEN coalesce(w.last_claim_at, w.started_at) ELSE w.heartbeat_at END)),
            min(w.version), installed
        ),
        format(t.remedy, string_agg(DISTINCT q.queue, ','), min(q.queue))
    FROM (
        SELECT k.*, k.heartbeat_at > at - vtq._worker_silence(k.worker_id) AS is_alive,
            -- The last claim is compared with the heartbeat that reported it. An idle worker claims every 40 s, unless
            -- its poll interval is longer.
            coalesce(k.last_claim_at, k.started_at) < k.heartbeat_at - vtq._worker_silence(k.worker_id) AS is_quiet,
            string_to_array(substring(k.version, '^[0-9.]+'), '.')::integer[]
                < string_to_array(substring(installed, '^[0-9.]+'), '.')::integer[] AS is_old
        FROM vtq._worker AS k
    ) AS w
    JOIN unnest(_doctor_workers.queues) AS q (queue) ON q.queue = ANY (w.queues)
    CROSS JOIN LATERAL (VALUES
        (
            -- As in the metric vtq_workers_lost, a worker that was already running counts as a replacement after 15 minutes.
            NOT w.is_alive AND NOT EXISTS (
                SELECT FROM vtq._worker AS o
                WHERE q.queue = ANY (o.queues) AND o.heartbeat_at > at - vtq._worker_silence(o.worker_id)
                    AND (o.started_at >= w.heartbeat_at OR w.heartbeat_at < at - interval '15 min')
            ),
            'worker.lost', 'warning',
            'no heartbeat for %s, and no other worker has replaced it. It was killed, ran out of memory or lost its connection. Its messages are redelivered after their visibility timeout',
            'Check its log, then start a replacement. For a command as the handler: '
            'vtq start --queues %s --exec COMMAND'
        ),
        (
            w.is_alive AND w.in_flight = 0 AND w.is_quiet, 'worker.stalled', 'warning',
            'it is idle and has not fetched messages for %s. It appears to be stuck',
            'Restart it'
        ),
        (
            w.is_alive AND w.in_flight > 0 AND w.is_quiet, 'worker.busy', 'note',
            'it has not fetched messages for %s. All its slots are busy with long jobs',
            'If its jobs never end, fix the handler. One for --pipe must flush each reply. '
            'Otherwise set a shorter timeout, or restart it with more slots. For a command as the handler: '
            'vtq start --queues "%2$s: 20" --exec COMMAND'
        ),
        (
            w.is_alive AND w.wake_up = 'deaf', 'worker.no_notifications', 'warning',
            'it is not receiving notifications, so it polls once per second. '
            'Its log names the cause, such as a connection limit or a transaction pooler',
            'At a connection limit, raise the limit. Behind a pooler, restart it with --no-listen, or with a direct '
            'connection to the server. For a command as the handler: '
            'vtq start --queues %s --listen-url DIRECT_URL --exec COMMAND'
        ),
        (
            w.is_alive AND w.is_old, 'worker.outdated', 'warning',
            'runs vtq %2$s, and the database has vtq %3$s',
            'Restart it with the new version'
        )
    ) AS t (applies, code, severity, says, remedy)
    WHERE t.applies
    GROUP BY t.code, t.severity, t.says, t.remedy
    ORDER BY t.code;

    RETURN QUERY
    SELECT 'worker.stuck_handler', 'warning', format('worker %s', s.worker_id),
        format(
            'the handler of %s/%s%s ignores its timeout, and has run for %s%s', s.queue, s.msg_id, ' (' || s.kind || ')',
            vtq._span(at - s.started_at), CASE WHEN s.stuck_ct > 1 THEN format('. In all, %s handlers are stuck', s.stuck_ct) END
        ),
        'Restart the worker, and make the handler stop when it is cancelled. In a worker command, --processes 2 or '
        'Python''s --preload shortens the pause of other jobs'
    FROM (
        SELECT DISTINCT ON (h.worker_id) h.*, count(*) OVER (PARTITION BY h.worker_id) AS stuck_ct
        FROM vtq.stuck_handlers() AS h
        WHERE h.queue = ANY (queues)
        ORDER BY h.worker_id, h.started_at
    ) AS s
    ORDER BY s.started_at
    LIMIT 20;
END;
$$;

-- vtq._doctor_schedules: reports schedules that cannot send, or that no worker sends.
--   queues   names of queues; schedules of other queues are ignored, unless their queue does not exist
--   returns  as vtq._diagnose, in order of name
-- SQL workers never send schedules, so the fix for an overdue schedule depends on which vtq workers are running.
CREATE OR REPLACE FUNCTION vtq._doctor_schedules(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    with_vtq_worker text[] := ARRAY(
        SELECT DISTINCT unnest(w.queues) FROM vtq._worker AS w WHERE w.heartbeat_at > at - vtq._worker_silence(w.worker_id) AND w.version <> 'SQL'
    );
BEGIN
    RETURN QUERY
    SELECT f.code, 'warning', format('schedule %s', s.name), f.says, f.remedy
    FROM (
        SELECT s.name, s.queue, s.next_at, s.due_at, s.added_at, s.error, s.error_at
        FROM vtq._schedule AS s
        LEFT JOIN vtq._queue AS q ON q.queue = s.queue
        WHERE coalesce(s.paused_until, '-infinity') <= at
            AND (
                q.queue IS NULL
                OR s.queue = ANY (queues)
                AND (s.error IS NOT NULL OR greatest(s.due_at, s.added_at) < at - interval '5 min')
            )
        ORDER BY s.name COLLATE "C"
        LIMIT 20
    ) AS s
    LEFT JOIN vtq._queue AS q ON q.queue = s.queue
    CROSS JOIN LATERAL (
        SELECT CASE
            WHEN isfinite(s.next_at) THEN 'it has been overdue since ' || vtq._minute(s.next_at)
            ELSE 'no worker has picked it up since ' || vtq._minute(s.added_at)
        END AS overdue
    ) AS o
    LEFT JOIN LATERAL (SELECT * FROM vtq._refusals(s.queue, NULL) LIMIT 1) AS r ON true
    CROSS JOIN LATERAL (
        SELECT c.*
        FROM (VALUES
            (
                1, q.queue IS NULL, 'schedule.queue_missing',
                format('it sends to queue "%s", which does not exist', s.queue),
                format('SELECT vtq.create_queue(%L);', s.queue)
            ),
            (
                -- Workers retry a failing schedule at due_at. If that is long past, no worker is trying.
                2, s.error IS NOT NULL AND s.due_at >= at - interval '5 min', 'schedule.failing',
                format('it cannot send since %s: %s', vtq._minute(s.error_at), s.error),
                'Fix the cause of the error. Workers retry the schedule within 5 minutes'
            ),
            (
                3, s.queue = ANY (with_vtq_worker) AND r.description IS NOT NULL, 'schedule.refused',
                format(
                    '%s. Workers with only the grant work may not send it: %s, so another role''s code could run as the owner',
                    o.overdue, r.description
                ),
                r.remedy
            ),
            (
                4, s.queue = ANY (with_vtq_worker), 'schedule.worker_lacks_grants',
                o.overdue || '. A worker of its queue is running, but its role probably lacks privileges',
                format('Grant them to the role of the worker, and restart it: vtq grant ROLE --to work --queue %s', s.queue)
            ),
            (
                5, cardinality(with_vtq_worker) > 0, 'schedule.no_fire_grant',
                o.overdue || '. Its queue has no vtq worker, and SQL workers do not send schedules',
                format('Start the worker of queue %1$s. If it is a SQL worker, allow the role of a worker of another queue to send the schedule, and restart that worker: vtq grant ROLE --to fire --queue %1$s', s.queue)
            ),
            (
                6, true, 'schedule.no_worker',
                o.overdue || '. No vtq worker is running, and SQL workers do not send schedules',
                format('Start the worker of queue %s. If it is a SQL worker, also start a vtq worker as the owner of the queues. An empty queue is enough: vtq queue create scheduler && vtq start --queues scheduler --exec true', s.queue)
            )
        ) AS c (position, applies, code, says, remedy)
        WHERE c.applies
        ORDER BY c.position
        LIMIT 1
    ) AS f
    ORDER BY s.name COLLATE "C";
END;
$$;

-- vtq._doctor_overlaps: reports the schedules of a queue that keep skipping runs, because a job has their unique key.
--   queue    queue name
--   returns  as vtq._diagnose
--   index    _<queue>_held, _tick_pk
-- A few skipped runs are what the key is for. It takes 10 in a row, or a job that was over an hour old at the last one.
CREATE OR REPLACE FUNCTION vtq._doctor_overlaps(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    schedule record;
    holder record;
    skipped_ct bigint;
BEGIN
    -- vtq._doctor_schedules fails for such a role, which doctor reports once for all queues.
    IF NOT has_column_privilege('vtq._schedule', 'queue', 'SELECT') THEN
        RETURN;
    END IF;
    IF NOT EXISTS (SELECT FROM vtq._schedule AS s WHERE s.queue = _doctor_overlaps.queue) THEN
        RETURN;
    END IF;
    FOR schedule IN
        SELECT s.name, s.unique_key, s.headers ->> 'vtq_kind' AS kind, s.last_overlap_at, s.skipped_cts
        FROM (SELECT (v.schedule).*, v.skipped_cts FROM vtq._visible_schedules(_doctor_overlaps.queue) AS v) AS s
        WHERE s.last_overlap_at > coalesce(s.last_tick_at, '-infinity')
            AND (s.paused_until > at) IS NOT TRUE
        -- The schedules that have sent nothing for longest are the likeliest to be blocked.
        ORDER BY s.last_overlap_at - coalesce(s.last_tick_at, s.added_at) DESC, s.name COLLATE "C"
        LIMIT 20
    LOOP
        EXECUTE format(
            'SELECT m.msg_id, m.enqueued_at FROM vtq.%I AS m WHERE m.unique_key = $1 AND vtq._holds_key(m)'
            ' AND vtq._kinds_conflict(m.unique_kind, $2)', queue
        ) INTO holder USING schedule.unique_key, schedule.kind;
        CONTINUE WHEN holder.msg_id IS NULL;
        skipped_ct := schedule.skipped_cts ->> holder.msg_id::text;
        CONTINUE WHEN coalesce(skipped_ct, 0) < 10 AND holder.enqueued_at >= schedule.last_overlap_at - interval '1 h';
        RETURN QUERY
        SELECT 'schedule.blocked', 'warning', format('schedule %s', schedule.name),
            format(
                'it %s, because %s/%s has its unique key. That job was sent %s ago, and is %s',
                CASE
                    WHEN skipped_ct > 1 THEN format('has skipped %s runs in a row', skipped_ct)
                    ELSE 'skips its runs'
                END,
                queue, holder.msg_id, vtq._span(at - holder.enqueued_at), CASE
                    WHEN w.wait_reason IS NULL THEN 'running'
                    WHEN w.wait_reason IN ('suspended', 'delayed', 'retrying') THEN w.wait_reason
                    WHEN w.wait_reason = 'unknown_kind' THEN 'waiting for a handler'
                    ELSE 'waiting to run'
                END
            ),
            format(
                'Check it with `vtq explain %1$s/%2$s`. If it cannot finish, cancel it: vtq cancel %1$s/%2$s',
                queue, holder.msg_id
            )
        FROM vtq._wait_reasons(vtq._setting(queue), ARRAY[holder.msg_id], at) AS w;
    END LOOP;
END;
$$;
