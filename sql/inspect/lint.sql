-- Checks for contradictory or questionable queue options.

-- vtq.lint: reports contradictory or questionable options of a queue.
--   queue     queue name
--   drain     the drain timeout of its workers; null skips that check
--   deadline  how long after it is sent a message is still worth retrying; null skips that check
--   returns   severity: error, which create_queue and set_queue reject; warning, allowed but questionable; note, for
--             information · setting: the option · says: a sentence with both settings and their values. Errors come
--             first. The built-in options produce no rows
--   raises    VT001, 22023
CREATE OR REPLACE FUNCTION vtq.lint(queue text, drain interval DEFAULT NULL, deadline interval DEFAULT NULL)
RETURNS TABLE (severity text, setting text, says text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    q vtq._queue;
    drained interval := vtq._check_duration('drain', drain, '0', '365 days');
    due interval := vtq._check_duration('deadline', deadline, '1 ms', '36500 days');
    waits_least interval;
BEGIN
    q := vtq._setting(queue);
    IF due IS NOT NULL THEN
        waits_least := (vtq.time_to_dlq(queue)).waits_least;
    END IF;
    RETURN QUERY
    SELECT l.severity, l.setting, l.says
    FROM (
        SELECT o.severity, o.setting, o.says FROM vtq._lint_options(q.options) AS o
        UNION ALL
        SELECT 'warning', 'timeout', format(
            'timeout is %s and the drain timeout of the workers is %s: an attempt that outlasts the drain timeout is interrupted at shutdown and retried',
            coalesce(vtq._span(q.timeout), 'none'), vtq._span(drained)
        )
        WHERE q.timeout > drained OR (q.timeout IS NULL AND drained IS NOT NULL)
        UNION ALL
        SELECT 'warning', 'max_attempts', format(
            'max_attempts is %s, whose backoffs take at least %s, and the deadline is %s: not all attempts fit before the deadline, %s',
            q.max_attempts, vtq._span(waits_least), vtq._span(due), CASE q.backoff ->> 'on_deadline'
                WHEN 'clamp' THEN 'so the last retry is moved forward to the deadline (on_deadline clamp)'
                ELSE 'so the message is dead-lettered early as expired (on_deadline dead)'
            END
        )
        WHERE waits_least > due
    ) AS l
    ORDER BY l.severity = 'note', l.severity, l.setting, l.says;
END;
$$;

COMMENT ON FUNCTION vtq.lint(text, interval, interval)
    IS 'Reports contradictory or questionable options of a queue: SELECT * FROM vtq.lint(''orders'').';

-- vtq._lint_options: finds options of a queue that contradict each other, or are questionable together.
--   options  the queue's stored options, as in vtq._queue.options; each is already validated
--   returns  as vtq.lint
CREATE OR REPLACE FUNCTION vtq._lint_options(options jsonb)
RETURNS TABLE (severity text, setting text, says text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    resolved jsonb := vtq._check_options(options);
    runs integer := (resolved ->> 'max_attempts')::numeric::integer;
    backoff jsonb := resolved -> 'backoff';
    delays integer := jsonb_array_length(CASE WHEN backoff ->> 'kind' = 'list' THEN backoff -> 'delays' ELSE '[]' END);
    lease interval := vtq._seconds('visibility_timeout', resolved -> 'visibility_timeout', '0', '36500 days');
    run_limit interval := vtq._seconds('timeout', resolved -> 'timeout', '0', '36500 days');
BEGIN
    RETURN QUERY
    SELECT l.severity, l.setting, l.says
    FROM (VALUES
        (
            delays > runs - 1, 'error', 'backoff',
            format('backoff lists %s delays and max_attempts is %s, which allows only %s retries; shorten the list or raise max_attempts to %s', delays, runs, runs - 1, delays + 1)
        ),
        (
            runs = 1 AND coalesce(options -> 'backoff', 'null') <> 'null', 'warning', 'backoff',
            format('max_attempts is 1 and backoff is %s: the backoff applies only to messages that override max_attempts', options -> 'backoff')
        ),
        (
            runs = 32767, 'note', 'max_attempts',
            'max_attempts is 32767, the maximum, which pgmq.create sets: a message that always fails is retried for months before it is dead-lettered'
        ),
        (
            run_limit IS NULL, 'warning', 'timeout',
            format('timeout is none and visibility_timeout is %s: a worker extends the lease while the handler runs, so a handler that hangs keeps its message indefinitely', vtq._span(lease))
        ),
        (
            lease > greatest(run_limit, '1 min'), 'warning', 'visibility_timeout',
            format('visibility_timeout is %s and timeout is %s: after a worker crashes, its messages wait longer than any attempt may take', vtq._span(lease), vtq._span(run_limit))
        ),
        (
            lease < interval '3 s', 'warning', 'visibility_timeout',
            format('visibility_timeout is %s, so a heartbeat is due every %s: a slow heartbeat loses the lease while the handler keeps running, up to its timeout of %s', vtq._span(lease), vtq._span(lease / 3), coalesce(vtq._span(run_limit), 'none'))
        ),
        (
            runs > 1 AND backoff -> 'jitter' IN ('"none"', '0'), 'warning', 'backoff',
            format('backoff has jitter %s and base %s: messages that fail together are retried together', backoff -> 'jitter', backoff -> 'base')
        ),
        (
            coalesce(options -> 'aging', 'null') <> 'null' AND jsonb_array_length(resolved -> 'priorities') = 1, 'warning', 'aging',
            format('aging is %s and priorities is %s: aging has no effect with a single priority', options ->> 'aging', resolved -> 'priorities')
        )
    ) AS l (applies, severity, setting, says)
    WHERE l.applies;
END;
$$;
