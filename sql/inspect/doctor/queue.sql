-- Doctor findings about the messages of a queue.

-- Finding queue.handler_unavailable: A worker cannot start or reach its handler.
-- Finding queue.unknown_kind: No worker has had a handler for the kind of some jobs.
-- Finding queue.outcomes_not_recorded: A worker cannot record outcomes, so finished jobs stay in flight.
-- Finding queue.suspects_waiting: Crashes have left more jobs waiting for an extra process than the workers can hold.
-- Finding queue.key_starved: Due messages have waited behind one key for 15 minutes.
-- Finding queue.paused: Reads are paused.
-- Finding queue.left_by_benchmark: `vtq bench` has left a queue with messages.
-- Finding queue.no_worker: Messages are due, and no worker is running.
-- Finding queue.breaker_open: The circuit breaker is open in a worker.
-- Finding queue.failing: Most attempts of the queue, or of one kind, fail.
-- Finding queue.in_flight_limited: A backlog waits for `max_in_flight`.
-- Finding queue.rate_limited: A backlog waits in a queue that has a `rate`.
-- Finding queue.falling_behind: A backlog waits, because workers are too few or stuck.
-- Finding queue.expiring: Messages expire before a worker completes them.
-- Finding queue.not_swept: Nothing dead-letters the messages that have expired or have no attempts left.
-- Finding queue.dead_letters: The queue has new dead letters.
-- Finding message.interrupted: A message was released five times, which `max_attempts` does not limit.
-- Finding message.deferred: A message was deferred 20 times, which `max_attempts` does not limit.

-- vtq._doctor_health: reports the state that vtq.health decides for a queue, with a fix.
--   queue    queue name
--   returns  as vtq._diagnose
--   raises   the error that makes the queue unreadable; vtq._doctor_check chooses the fix by its SQLSTATE
CREATE OR REPLACE FUNCTION vtq._doctor_health(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text, error_message text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    setting vtq._queue := vtq._setting(queue);
    health record := vtq._assess_health(queue);
    counts record;
    failing_kind text;
    dead_ct bigint;
    limited record;
    remaining interval;
    since text := coalesce(' since ' || vtq._minute(health.since), '');
    error_class text := coalesce('. Error class: ' || health.last_error_class, '');
    -- The database does not know whether the workers of a queue use a library or run a command.
    start_worker text := format(
        'Start the worker of your application. For a command as the handler: vtq start --queues %s --exec COMMAND',
        queue
    );
    add_capacity text := format(
        'If `vtq messages %1$s --running` shows jobs that never end, fix the handler. One for --pipe must flush each reply. '
        'Otherwise start more workers, or give them more slots. For a command as the handler: '
        'vtq start --queues "%1$s: 20" --exec COMMAND', queue
    );
    -- vtq bench puts this comment on its queues. It drops them unless it is killed.
    is_benchmark boolean := coalesce(obj_description(to_regclass(format('vtq.%I', queue)), 'pg_class') LIKE 'Made by vtq bench%', false);
BEGIN
    RETURN QUERY
    SELECT 'queue.handler_unavailable', CASE WHEN health.state IN ('failing', 'breaker_open') THEN 'error' ELSE 'warning' END,
        format('queue %s', queue), u.says || ' since ' || vtq._minute(u.since),
        format('Fix the handler. The log of worker %s has the details', u.worker_id), u.error
    FROM vtq._unavailable_handlers(queue, at) AS u;
    IF FOUND AND health.last_error_class = vtq._unavailable_class() THEN
        RETURN;
    END IF;
    IF health.state = 'healthy' AND vtq._is_plainly_empty(queue) THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT 'queue.unknown_kind', CASE WHEN k.is_lasting THEN 'warning' ELSE 'note' END, format('queue %s', queue),
        k.says || '. Such jobs begin to fail after about an hour',
        format('Deploy the handler, or cancel or move the jobs. List them: vtq messages %s --wait-reason unknown_kind', queue), NULL
    FROM vtq._unknown_kinds(queue, at) AS k;
    -- A healthy queue has a detail if a backlog advances at its limit.
    IF health.state = 'healthy' AND health.detail IS NULL THEN
        RETURN;
    END IF;
    SELECT m.* INTO counts FROM vtq.metrics(queue) AS m;
    object := format('queue %s', queue);
    severity := 'warning';
    IF health.state = 'failing' AND EXISTS (SELECT FROM vtq._outcome_errors(queue, at)) THEN
        RETURN QUERY SELECT 'queue.outcomes_not_recorded', 'error', object,
            format('%s%s. Finished jobs stay in flight, and run again if their worker stops', health.detail, since),
            'Fix the cause, which the log of the worker describes. The worker then records the outcomes', NULL;
        RETURN;
    END IF;
    IF health.state = 'failing' AND EXISTS (SELECT FROM vtq._postponed_suspects(queue, at)) THEN
        RETURN QUERY SELECT 'queue.suspects_waiting', 'warning', object, health.detail,
            'After a lost machine, this ends by itself. Otherwise fix the cause of the crashes, which the log of the worker shows. '
            || 'If the jobs only run out of memory together, '
            || 'lower the concurrency. More workers can run more of these jobs at a time', NULL;
        RETURN;
    END IF;
    -- Failures do not hide this finding, because the head of the key may be what fails.
    IF health.state NOT IN ('paused', 'no_worker') THEN
        RETURN QUERY
        SELECT 'queue.key_starved', CASE WHEN starved.is_in_time THEN 'note' ELSE 'warning' END, object, starved.says,
            CASE starved.cause
                WHEN 'key_rate' THEN format(
                    'If the handlers can take more load, raise or remove the limit: vtq queue set %s -o key_rate=null',
                    queue
                )
                WHEN 'exclusive_limit' THEN format(
                    'If the handlers can take more load, raise the limit: vtq queue set %s -o exclusive_limit=%s',
                    queue, 2 * setting.exclusive_limit::bigint
                )
                WHEN 'dead' THEN format('Retry or purge it: vtq dlq retry %s/%s', queue, starved.blocker_id)
                ELSE format('Check what the first message does: vtq explain %s/%s', queue, starved.blocker_id)
            END,
            substr(starved.lane, 3)
        FROM vtq._key_backlogs(setting, at, 5) AS starved;
        IF health.state IN ('healthy', 'falling_behind') AND health.expired_ct = 0
            AND (counts.oldest_ready_age > interval '5 min') IS NOT TRUE
        THEN
            RETURN;
        END IF;
    END IF;
    CASE health.state
        WHEN 'paused' THEN
            code := 'queue.paused';
            severity := CASE WHEN counts.ready > 0 THEN 'warning' ELSE 'note' END;
            says := format(
                'paused%s%s%s. It has %s ready', since,
                CASE WHEN isfinite(setting.paused_until) THEN ' until ' || vtq._minute(setting.paused_until) END,
                ' with the reason ' || quote_literal(health.detail), vtq._number(counts.ready, 'message')
            );
            remedy := format('SELECT vtq.resume(%L);', queue);
        WHEN 'no_worker' THEN
            code := CASE WHEN is_benchmark THEN 'queue.left_by_benchmark' ELSE 'queue.no_worker' END;
            severity := CASE WHEN health.since > at - interval '1 min' THEN 'warning' ELSE 'error' END;
            says := format('no worker is running, and it has %s', health.detail)
                || CASE WHEN is_benchmark THEN '. An interrupted run of vtq bench left this queue behind' ELSE '' END;
            remedy := CASE WHEN is_benchmark THEN format('SELECT vtq.drop_queue(%L);', queue) ELSE start_worker END;
        WHEN 'breaker_open' THEN
            code := 'queue.breaker_open';
            severity := 'error';
            EXECUTE format(
                'SELECT count(*) FROM (SELECT FROM vtq.%I AS d WHERE d.dead_lettered_at >= $1 LIMIT 1000) AS l', queue || '_dlq'
            ) INTO dead_ct USING health.since;
            says := format('%s%s. %s%s', health.detail, since, CASE
                WHEN dead_ct = 0 THEN 'Messages are delayed, and those that use up their attempts will be dead-lettered'
                ELSE format('Messages are being dead-lettered: %s%s so far', CASE WHEN dead_ct = 1000 THEN 'at least ' END, dead_ct)
            END, error_class);
            error_message := health.last_error;
            remedy := format(
                'Fix the cause, and the breaker closes by itself. To prevent dead letters until then, run `vtq pause %1$s`, or raise '
                'max_attempts. %2$s', queue, vtq._failure_listing(queue, NULL, health.since, counts.retrying)
            );
        WHEN 'failing' THEN
            code := 'queue.failing';
            says := format('failing%s: %s%s', since, health.detail, error_class);
            error_message := health.last_error;
            SELECT k.kind INTO failing_kind FROM vtq.failing_kinds(queue) AS k LIMIT 1;
            remedy := CASE
                -- A command with a control character cannot be copied from a terminal.
                WHEN failing_kind IS NULL OR failing_kind ~ '[[:cntrl:]]' THEN
                    'Fix the cause. ' || vtq._failure_listing(queue, NULL, health.since, counts.retrying)
                ELSE 'Fix the cause, or cancel or move the jobs of this kind. '
                    || vtq._failure_listing(queue, failing_kind, health.since, counts.retrying)
            END;
        WHEN 'falling_behind', 'healthy' THEN
            limited := vtq._queue_pace(setting, at);
            remaining := vtq._drain_time(counts.ready, limited.pace);
            says := format('falling behind%s: it has %s. ', since, health.detail);
            IF health.expired_ct = 0 AND vtq._drains_in_time(counts.oldest_ready_age, remaining) THEN
                severity := 'note';
                says := format('it has %s ready (the oldest for %s). ', vtq._number(counts.ready, 'message'), vtq._span(counts.oldest_ready_age));
            ELSIF health.state = 'healthy' THEN
                -- The queue has changed since its health was decided.
                RETURN;
            END IF;
            IF coalesce(limited.option = 'max_in_flight', counts.in_flight >= setting.max_in_flight) THEN
                code := 'queue.in_flight_limited';
                says := says || format('Its limit of %s in flight is reached', setting.max_in_flight);
                remedy := format(
                    'If the handlers can take more load, raise the limit: vtq queue set %s -o max_in_flight=%s',
                    queue, 2 * setting.max_in_flight::bigint
                );
            ELSIF setting.rate_limit IS NOT NULL THEN
                code := 'queue.rate_limited';
                says := says || format(
                    CASE limited.option
                        WHEN 'rate' THEN 'It advances at its rate limit of %s per %s'
                        ELSE 'Either its rate limit of %s per %s is too low, or it has too few workers'
                    END,
                    setting.rate_limit, vtq._span(setting.rate_interval)
                );
                remedy := format('If the handlers can take more load, raise or remove the limit: vtq queue set %s -o rate=null', queue);
            ELSIF health.expired_ct = 0 OR health.since < at - interval '5 min' THEN
                code := 'queue.falling_behind';
                says := says || 'There are too few workers, or their handlers are stuck';
                remedy := add_capacity;
            END IF;
            says := says || vtq._remaining_clause(remaining);
    END CASE;
    -- If expired messages are the only sign of falling behind, the finding below covers it.
    IF code IS NOT NULL THEN
        RETURN NEXT;
    END IF;

    RETURN QUERY
    SELECT 'queue.expiring', 'warning', object,
        format(
            'messages are expiring: %s expired before a worker completed %s', vtq._number(health.expired_ct, 'message'),
            CASE health.expired_ct WHEN 1 THEN 'it' ELSE 'them' END
        ),
        CASE
            WHEN health.state = 'paused' THEN format('SELECT vtq.resume(%L);', queue)
            ELSE 'This clears 5 minutes after the last expiry. '
                || 'Send messages with a later expiry, or process them sooner. ' || start_worker
        END,
        NULL
    WHERE health.expired_ct > 0;
    RETURN QUERY
    SELECT 'queue.not_swept', 'warning', object,
        format(
            'no worker is dead-lettering its messages that have expired or have no attempts left (%s)',
            counts.exhausted + counts.expired
        ),
        format('SELECT dead FROM vtq.sweep(%L, 10000);', queue), NULL
    WHERE counts.exhausted + counts.expired > 0 AND health.state IN ('paused', 'no_worker');
END;
$$;

-- vtq._failure_listing: a sentence that ends with the command that lists a queue's failed messages.
--   kind         the failing job kind; null for the whole queue
--   since        when the failures began
--   retrying_ct  the queue's messages that wait for a retry
--   index        _<queue>_dlq_age
-- `vtq messages` lists no dead letters, and all failed messages may be dead.
CREATE OR REPLACE FUNCTION vtq._failure_listing(queue text, kind text, since timestamptz, retrying_ct bigint)
RETURNS text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    -- The failures that open a breaker precede it.
    from_at CONSTANT timestamptz := since - interval '5 min';
    kind_filter CONSTANT text := ' --kind=''' || replace(kind, $q$'$q$, $q$'\''$q$) || '''';
    list_queued CONSTANT text := 'vtq messages ' || queue || coalesce(kind_filter, ' --min-attempts 1');
    list_dead CONSTANT text := 'vtq dlq causes ' || queue || coalesce(kind_filter, '');
    has_dead boolean;
BEGIN
    EXECUTE format($sql$
        SELECT bool_or($2 IS NULL OR d.headers ->> 'vtq_kind' = $2)
        FROM (
            SELECT l.headers FROM vtq.%I AS l
            WHERE l.dead_lettered_at >= $1
            ORDER BY l.dead_lettered_at DESC, l.msg_id DESC
            LIMIT 1000
        ) AS d
    $sql$, queue || '_dlq') INTO has_dead USING from_at, kind;
    RETURN CASE
        WHEN has_dead IS NOT TRUE THEN 'List the failed messages: ' || list_queued
        WHEN retrying_ct = 0 THEN 'List the causes of the dead letters: ' || list_dead
        ELSE format('`%s` lists the messages that will be retried. List the causes of the dead letters: %s', list_queued, list_dead)
    END;
END;
$$;

-- vtq._is_too_many_requests: whether an error reports the HTTP status 429.
--   error_class, error_code, error_message   of a dead letter's block
-- In a text, the number counts only in the phrases with which HTTP clients report a status. It may also be an order's.
CREATE OR REPLACE FUNCTION vtq._is_too_many_requests(error_class text, error_code text, error_message text)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE
        -- `vtq start --url` records the status as the class. The text is then the receiver's own.
        WHEN error_class ~ '^HTTP [0-9]{3}$' THEN error_class = 'HTTP 429'
        WHEN error_code IN ('429', 'http-429') OR error_class ~ 'TooManyRequests|RateLimitError' THEN true
        -- Most errors lack the number, and this test is much faster than the patterns.
        WHEN strpos(error_message, '429') > 0 THEN
            error_message ~* '(status|status.?code|(error|response) code|"code"|http|http/[0-9.]+|(http|returned) error)[ :="'']{1,4}429[[:>:]]'
            OR error_message ~* '[[:<:]]429[ :(-]{1,3}(too many requests|client error)'
        ELSE false
    END
$$;

-- vtq._lower_rate: a value for `vtq queue set --rate`: half of the queue's rate, or an example if it has none.
--   setting  the queue's catalogue row
CREATE OR REPLACE FUNCTION vtq._lower_rate(setting vtq._queue)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE
        WHEN setting.rate_limit IS NULL THEN '10/s'
        WHEN setting.rate_limit > 1 THEN format('%s/%ss', setting.rate_limit / 2, trim_scale(extract(epoch FROM setting.rate_interval)))
        ELSE format('1/%ss', trim_scale(extract(epoch FROM least(2 * setting.rate_interval, interval '365 days'))))
    END
$$;

-- vtq._doctor_dead_letters: reports the messages that were dead-lettered in the last hour.
--   queue    queue name
--   returns  as vtq._diagnose
--   index    _<queue>_dlq_age
CREATE OR REPLACE FUNCTION vtq._doctor_dead_letters(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    recent record;
    advice text := format('Fix the causes that `vtq dlq causes %1$s` lists, then retry the messages: vtq dlq retry-all %1$s', queue);
BEGIN
    EXECUTE format($sql$
        SELECT count(*) AS ct, mode() WITHIN GROUP (ORDER BY coalesce(d.block ->> 'error_class', d.block ->> 'reason')) AS cause,
            count(*) FILTER (
                WHERE vtq._is_too_many_requests(d.block ->> 'error_class', d.block ->> 'error_code', d.block ->> 'error_message')
            ) AS throttled_ct
        FROM (
            SELECT l.headers -> 'vtq_dead_letter' AS block
            FROM vtq.%I AS l
            WHERE l.dead_lettered_at > $1
            ORDER BY l.dead_lettered_at DESC, l.msg_id DESC
            LIMIT 1000
        ) AS d
    $sql$, queue || '_dlq') INTO recent USING clock_timestamp() - interval '1 hour';
    IF recent.ct = 0 THEN
        RETURN;
    END IF;
    -- A few such errors among many others do not call for a limit.
    IF 4 * recent.throttled_ct >= recent.ct THEN
        advice := format(
            'A service has rejected requests with status 429 (Too Many Requests): see `vtq dlq causes %1$s`. '
            'Before you run `vtq dlq retry-all %1$s`, keep the queue''s rate below that service''s limit. '
            'For example: vtq queue set %1$s --rate %2$s', queue, vtq._lower_rate(vtq._setting(queue))
        );
    END IF;
    RETURN QUERY
    SELECT 'queue.dead_letters', CASE WHEN recent.ct >= 10 THEN 'warning' ELSE 'note' END, format('queue %s', queue),
        format(
            '%s%s dead-lettered in the last hour, %s in total. The most common cause is %s',
            CASE WHEN recent.ct >= 1000 THEN 'at least ' END, vtq._number(recent.ct, 'message'),
            -- Above 5000, vtq._count_dead has only the count of the last ANALYZE. The statistics may be newer.
            greatest((vtq._count_dead(queue, false)).dead, pg_stat_get_live_tuples(to_regclass(format('vtq.%I', queue || '_dlq')))),
            coalesce(recent.cause, 'unknown')
        ),
        advice;
END;
$$;

-- vtq._doctor_unfinished: reports messages that are released or deferred again and again.
--   queue    queue name
--   returns  as vtq._diagnose; one row for released messages and one for deferred messages
--   index    _<queue>_line, _<queue>_attempts_age, primary keys
-- Neither outcome counts as an attempt, so max_attempts never stops such a message. To avoid a table scan, only two groups
-- are checked: the front of the queue, where a released message stays, and the messages with recent deliveries.
-- A suspension is recorded as a deferral, but is not counted here: every step has a timeout.
CREATE OR REPLACE FUNCTION vtq._doctor_unfinished(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    many_releases CONSTANT integer := 5;
    many_deferrals CONSTANT integer := 20;
    worst record;
BEGIN
    FOR worst IN EXECUTE format($sql$
        WITH suspected AS MATERIALIZED (
            SELECT m.msg_id, vtq._step_run(m) AS run, vtq._is_suspended(m, %1$L, $2) AS is_suspended
            FROM vtq.%1$I AS m
            WHERE m.refunded_ct >= $3 AND m.msg_id = ANY (ARRAY(
                (SELECT a.msg_id FROM vtq.%2$I AS a ORDER BY a.ended_at DESC LIMIT 2000)
                UNION
                SELECT f.msg_id
                FROM unnest($1) AS p (priority)
                CROSS JOIN LATERAL (
                    SELECT l.msg_id FROM vtq.%1$I AS l WHERE l.priority = p.priority AND l.ready_at <= $2
                    ORDER BY l.ready_at, l.msg_id LIMIT 1000
                ) AS f
            ))
            ORDER BY m.refunded_ct DESC, m.msg_id
            LIMIT 100
        ),
        counted AS (
            SELECT s.msg_id, d.outcome, count(*) AS delivery_ct, min(d.ended_at) AS first_at
            FROM suspected AS s
            CROSS JOIN LATERAL (
                SELECT array_agg(p.parked_ct) AS read_cts FROM vtq._readable_step AS p WHERE p.queue = %1$L AND p.msg_id = s.msg_id AND p.run = s.run
            ) AS parked
            CROSS JOIN LATERAL (
                -- A delivery without vt dead-lettered the message. Earlier ones belong to the time before its redrive.
                SELECT a.read_ct, a.outcome, a.reason, a.ended_at, a.lacked_handler,
                    bool_or(a.vt IS NULL AND a.outcome !~ '^late_') OVER (ORDER BY a.read_ct DESC) AS is_before_redrive
                FROM (
                    SELECT r.*, vtq._lacked_handler(r) AS lacked_handler FROM vtq.%2$I AS r
                    WHERE r.msg_id = s.msg_id ORDER BY r.read_ct DESC LIMIT 1000
                ) AS a
            ) AS d
            WHERE NOT d.is_before_redrive AND NOT s.is_suspended AND (d.read_ct = ANY (parked.read_cts)) IS NOT TRUE
                AND d.reason IS DISTINCT FROM vtq._postponement_reason() AND NOT d.lacked_handler
            GROUP BY s.msg_id, d.outcome
            HAVING count(*) >= CASE d.outcome WHEN 'released' THEN $3 WHEN 'deferred' THEN $4 END
        )
        SELECT DISTINCT ON (c.outcome) c.*, count(*) OVER (PARTITION BY c.outcome) - 1 AS other_ct
        FROM counted AS c
        ORDER BY c.outcome DESC, c.delivery_ct DESC, c.msg_id
    $sql$, queue, queue || '_attempts') USING (vtq._setting(queue)).priorities, at, many_releases, many_deferrals LOOP
        object := format('message %s/%s', queue, worst.msg_id)
            || CASE WHEN worst.other_ct > 0 THEN format(' and %s more', worst.other_ct) ELSE '' END;
        says := format(
            '%s%s times since %s. This does not count toward max_attempts, so it can repeat indefinitely',
            CASE WHEN worst.delivery_ct >= 1000 THEN 'at least ' END, worst.delivery_ct, vtq._minute(worst.first_at)
        );
        IF has_table_privilege('vtq._worker', 'SELECT') THEN
            -- The finding queue.handler_unavailable names the cause.
            EXIT WHEN EXISTS (SELECT FROM vtq._unavailable_handlers(queue, at));
        END IF;
        IF worst.outcome = 'released' THEN
            code := 'message.interrupted';
            severity := 'warning';
            says := 'it was interrupted and released ' || says || '. The usual cause is a job that outlasts the drain timeout of each deployment';
            remedy := format(
                'Raise the drain timeout of its worker, so that the job can finish. For a command as the handler: '
                'vtq start --queues %s --drain-timeout 1h --exec COMMAND', queue
            );
        ELSE
            code := 'message.deferred';
            -- Polling by deferral is a normal pattern, so it takes a day or a very high count to become a warning.
            severity := CASE WHEN worst.first_at < at - interval '1 day' OR worst.delivery_ct >= 1000 THEN 'warning' ELSE 'note' END;
            says := 'it was deferred ' || says;
            remedy := format('Check the reasons with `vtq attempts %1$s/%2$s`. If it can never succeed, cancel it: vtq cancel %1$s/%2$s', queue, worst.msg_id);
        END IF;
        RETURN NEXT;
    END LOOP;
END;
$$;
