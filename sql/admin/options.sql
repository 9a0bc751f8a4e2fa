-- The options of a queue.

-- vtq.queue_options: the effective options of a queue.
--   queue    queue name
--   returns  every option, with its default if the queue does not set it. A range of priorities is a list here
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq.queue_options(queue text)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    options jsonb := vtq._check_options((vtq._setting(queue)).options);
BEGIN
    -- A stored text such as "1M", which vtq._length rejects, is shown with its effective value: one minute.
    RETURN options || coalesce((
        SELECT jsonb_object_agg(o.key, vtq._seconds(o.key, o.value, '0', '36500 days')::text)
        FROM jsonb_each(options) AS o
        WHERE o.key ~ '(timeout|retention|aging)$'
            AND jsonb_typeof(o.value) = 'string'
            AND o.value <> '"none"'
            AND vtq._length(o.value #>> '{}') IS NULL
    ), '{}');
END;
$$;

COMMENT ON FUNCTION vtq.queue_options(text) IS 'Returns a queue''s effective options, including defaults.';

-- vtq.set_queue: changes options of a queue. They apply immediately, also to queued messages.
--   queue    queue name
--   options  the options to change. A JSON null means "none" for timeout, aging and the retentions, and resets any other
--            option. "default" resets any option except on_dead and on_redrive, where it names a queue
--   returns  all effective options
--   writes   vtq._queue; vtq.<queue> if a key_rate changes; an overflow partition when auto_ddl is turned off
--   raises   VT001, 22023; VT005 if queued messages have a priority that would be removed
CREATE OR REPLACE FUNCTION vtq.set_queue(queue text, options jsonb)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    present vtq._queue;
    changed jsonb;
    stray smallint;
BEGIN
    -- The row lock serializes changes to one queue, so none is lost.
    SELECT q.* INTO present FROM vtq._queue AS q WHERE q.queue = set_queue.queue FOR UPDATE;
    IF NOT FOUND THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    changed := vtq._changed_options(present.options, options);
    IF coalesce((changed ->> 'unlogged')::boolean, false) <> present.unlogged THEN
        RAISE EXCEPTION 'option unlogged of queue "%" cannot change: it is fixed when the queue is created', queue
            USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._apply_options(queue, changed);
    IF options ? 'priorities' THEN
        EXECUTE format(
            'SELECT level FROM unnest($1) AS level WHERE level <> ALL ($2)'
            ' AND EXISTS (SELECT FROM vtq.%I AS m WHERE m.priority = level) LIMIT 1', queue
        ) INTO stray
        USING present.priorities, (SELECT q.priorities FROM vtq._queue AS q WHERE q.queue = set_queue.queue);
    END IF;
    IF stray IS NOT NULL THEN
        RAISE EXCEPTION 'option priorities of queue "%" cannot drop level %: queued messages still have that priority', queue, stray
            USING ERRCODE = 'VT005';
    END IF;
    IF options ? 'key_rate' THEN
        PERFORM vtq._shorten_key_waits(queue);
    END IF;
    IF options ? 'auto_ddl' THEN
        PERFORM vtq._prepare_suspension(ARRAY[queue]);
    END IF;
    -- A sleeping worker may wait for a limit that has now been lifted.
    PERFORM vtq._notify(queue);
    RETURN vtq.queue_options(queue);
END;
$$;

COMMENT ON FUNCTION vtq.set_queue(text, jsonb)
    IS 'Changes a queue''s options immediately, also for queued messages: vtq.set_queue(''orders'', ''{"visibility_timeout": "2 min"}'').';

-- vtq._default_options: the built-in options.
--   returns  every option with its value. Durations are intervals as text, except in backoff, where they are seconds
CREATE OR REPLACE FUNCTION vtq._default_options()
RETURNS jsonb
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
AS $$
    SELECT jsonb '{
        "visibility_timeout": "30 s",
        "max_attempts": 10,
        "max_unstarted": 5,
        "backoff": {"kind": "exponential", "base": 5, "max": 300, "jitter": 0.15},
        "timeout": "15 min",
        "on_ack": "archive",
        "archive_retention": "7 days",
        "attempts_retention": "30 days",
        "dlq_retention": null,
        "priorities": [0],
        "exclusive_limit": 1,
        "group_on_dead": "continue",
        "on_dead": null,
        "on_redrive": null,
        "max_in_flight": null,
        "rate": null,
        "key_rate": null,
        "aging": "1 hour",
        "circuit_breaker": true,
        "compaction": false,
        "auto_ddl": true,
        "unlogged": false
    }'
$$;

-- vtq._apply_options: writes a queue's row in the catalog from its options.
--   queue    queue name, checked
--   options  only the options that are set on the queue
--   writes   vtq._queue
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._apply_options(queue text, options jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
    resolved jsonb := vtq._check_options(options);
    forever CONSTANT interval := interval '36500 days';
    previous vtq._queue := (SELECT q FROM vtq._queue AS q WHERE q.queue = _apply_options.queue);
    contradiction text := (SELECT l.says FROM vtq._lint_options(options) AS l WHERE l.severity = 'error' LIMIT 1);
BEGIN
    IF contradiction IS NOT NULL THEN
        RAISE EXCEPTION 'options of queue "%" contradict each other: %', queue, contradiction USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_notice_queue(queue, n.option, n.to_queue) FROM vtq._notice_queues(options) AS n;
    IF EXISTS (SELECT FROM vtq.shard()) THEN
        PERFORM vtq._reject_limits(queue, resolved);
    END IF;
    INSERT INTO vtq._queue (
        queue, options, visibility_timeout, max_attempts, backoff, timeout, on_ack,
        archive_retention, attempts_retention, dlq_retention, priorities, exclusive_limit, group_on_dead,
        max_in_flight, rate_limit, rate_interval, key_rate_limit, key_rate_interval, aging, unlogged,
        circuit_breaker, compaction, auto_ddl
    )
    VALUES (
        _apply_options.queue,
        vtq._shown_options(_apply_options.options),
        vtq._seconds('visibility_timeout', resolved -> 'visibility_timeout', '0', forever),
        (resolved ->> 'max_attempts')::numeric::smallint,
        resolved -> 'backoff',
        vtq._seconds('timeout', resolved -> 'timeout', '0', forever),
        resolved ->> 'on_ack',
        vtq._seconds('archive_retention', resolved -> 'archive_retention', '0', forever),
        vtq._seconds('attempts_retention', resolved -> 'attempts_retention', '0', forever),
        vtq._seconds('dlq_retention', resolved -> 'dlq_retention', '0', forever),
        ARRAY(
            SELECT priority::numeric::smallint
            FROM jsonb_array_elements_text(resolved -> 'priorities') WITH ORDINALITY AS p (priority, position)
            ORDER BY position
        ),
        (resolved ->> 'exclusive_limit')::numeric::integer,
        resolved ->> 'group_on_dead',
        (resolved ->> 'max_in_flight')::numeric::integer,
        (resolved #>> '{rate,limit}')::numeric::integer,
        vtq._seconds('interval', resolved #> '{rate,interval}', '0', forever),
        (resolved #>> '{key_rate,limit}')::numeric::integer,
        vtq._seconds('interval', resolved #> '{key_rate,interval}', '0', forever),
        vtq._seconds('aging', resolved -> 'aging', '0', forever),
        (resolved ->> 'unlogged')::boolean,
        (resolved ->> 'circuit_breaker')::boolean,
        (resolved ->> 'compaction')::boolean,
        (resolved ->> 'auto_ddl')::boolean
    )
    ON CONFLICT (queue) DO UPDATE
    SET options = excluded.options,
        visibility_timeout = excluded.visibility_timeout,
        max_attempts = excluded.max_attempts,
        backoff = excluded.backoff,
        timeout = excluded.timeout,
        on_ack = excluded.on_ack,
        archive_retention = excluded.archive_retention,
        attempts_retention = excluded.attempts_retention,
        dlq_retention = excluded.dlq_retention,
        priorities = excluded.priorities,
        exclusive_limit = excluded.exclusive_limit,
        group_on_dead = excluded.group_on_dead,
        max_in_flight = excluded.max_in_flight,
        rate_limit = excluded.rate_limit,
        rate_interval = excluded.rate_interval,
        key_rate_limit = excluded.key_rate_limit,
        key_rate_interval = excluded.key_rate_interval,
        aging = excluded.aging,
        unlogged = excluded.unlogged,
        circuit_breaker = excluded.circuit_breaker,
        compaction = excluded.compaction,
        auto_ddl = excluded.auto_ddl;
    IF previous.queue IS NOT NULL THEN
        PERFORM vtq._apply_lane_options(queue, previous);
    END IF;
END;
$$;

-- vtq._check_options: checks the options of a queue.
--   options  as given to create_queue or set_queue
--   returns  every option, with its default if it is not given
--   raises   22023 naming the option, the value and the rule
CREATE OR REPLACE FUNCTION vtq._check_options(options jsonb)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    defaults jsonb := vtq._defaults();
    resolved jsonb;
    unknown text;
    not_boolean text;
    broken text;
BEGIN
    IF options IS NULL OR jsonb_typeof(options) <> 'object' THEN
        RAISE EXCEPTION 'options % are not allowed: give an object such as {"max_attempts": 8}',
            coalesce(left(options::text, 80), 'null') USING ERRCODE = '22023';
    END IF;
    SELECT k INTO unknown FROM jsonb_object_keys(options) AS k WHERE NOT defaults ? k LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'option "%" is not known: valid options are %', unknown,
            (SELECT string_agg(k, ', ' ORDER BY k) FROM jsonb_object_keys(defaults) AS k)
            USING ERRCODE = '22023';
    END IF;

    resolved := defaults || options;
    SELECT d.key INTO not_boolean
    FROM jsonb_each(vtq._default_options()) AS d
    WHERE jsonb_typeof(d.value) = 'boolean' AND jsonb_typeof(resolved -> d.key) <> 'boolean'
    LIMIT 1;
    broken := CASE
        WHEN NOT vtq._is_integer(resolved -> 'max_attempts', 1, 32767)
            THEN format('max_attempts is %s, but must be a whole number from 1 to 32767, including the first attempt', resolved -> 'max_attempts')
        WHEN NOT vtq._is_integer(resolved -> 'max_unstarted', 1, 32767)
            THEN format('max_unstarted is %s, but must be a whole number from 1 to 32767: it limits consecutive deliveries that never started', resolved -> 'max_unstarted')
        WHEN NOT (resolved -> 'on_ack') IN ('"archive"', '"delete"')
            THEN format('on_ack is %s, but must be "archive" or "delete"', resolved -> 'on_ack')
        WHEN NOT vtq._is_integer(resolved -> 'exclusive_limit', 1, 10000)
            THEN format('exclusive_limit is %s, but must be a whole number from 1 to 10000: it limits concurrent messages per exclusive_key', resolved -> 'exclusive_limit')
        WHEN resolved -> 'max_in_flight' <> 'null' AND NOT vtq._is_integer(resolved -> 'max_in_flight', 1, 1000000)
            THEN format('max_in_flight is %s, but must be null or a whole number from 1 to 1000000: it limits concurrent messages across all workers', resolved -> 'max_in_flight')
        WHEN NOT vtq._is_rate(resolved -> 'rate')
            THEN format('rate is %s, but must be null or {"limit": from 1 to 1000000, "interval": a duration from 1 ms to 365 days}', resolved -> 'rate')
        WHEN NOT vtq._is_rate(resolved -> 'key_rate')
            THEN format('key_rate is %s, but must be null or {"limit": from 1 to 1000000, "interval": a duration from 1 ms to 365 days}', resolved -> 'key_rate')
        WHEN NOT (resolved -> 'group_on_dead') IN ('"continue"', '"pause"')
            THEN format('group_on_dead is %s, but must be "continue" or "pause"', resolved -> 'group_on_dead')
        WHEN not_boolean IS NOT NULL
            THEN format('%s is %s, but must be true or false', not_boolean, resolved -> not_boolean)
        WHEN coalesce(lower(resolved ->> 'visibility_timeout'), 'none') = 'none'
            THEN format('visibility_timeout is %s, but must be a duration', resolved -> 'visibility_timeout')
        WHEN vtq._listed_priorities(resolved -> 'priorities') IS NULL
            THEN format('priorities is %s, but must list 1 to 16 different whole numbers from -32768 to 32767, in delivery order, or be a range of up to 256, such as "100..-100"', resolved -> 'priorities')
    END;
    IF broken IS NOT NULL THEN
        RAISE EXCEPTION 'option %', broken USING ERRCODE = '22023';
    END IF;
    -- These calls only validate: each raises an error for an invalid value.
    PERFORM vtq._check_notice_option(o, resolved -> o) FROM unnest(vtq._notice_options()) AS o;
    PERFORM vtq._seconds('visibility_timeout', resolved -> 'visibility_timeout', interval '1 ms', interval '12 hours'),
        vtq._seconds('timeout', resolved -> 'timeout', interval '1 ms', interval '365 days'),
        vtq._seconds('aging', resolved -> 'aging', interval '1 ms', interval '36500 days'),
        vtq._seconds(r, resolved -> r, interval '1 second', interval '36500 days')
    FROM unnest(ARRAY['archive_retention', 'attempts_retention', 'dlq_retention']) AS r;
    RETURN resolved || jsonb_build_object(
        'backoff', vtq._check_backoff(defaults -> 'backoff', resolved -> 'backoff'),
        'priorities', vtq._listed_priorities(resolved -> 'priorities')
    );
END;
$$;

-- vtq._shown_options: options with a long list of priorities as a range.
CREATE OR REPLACE FUNCTION vtq._shown_options(options jsonb)
RETURNS jsonb
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN $1 ? 'priorities' THEN jsonb_set($1, '{priorities}', vtq._shown_priorities($1 -> 'priorities')) ELSE $1 END
$$;

-- vtq._is_rate: whether an option is a rate: null, or {"limit", "interval"}.
--   rate     as given
--   raises   22023 if the interval is not a valid duration
CREATE OR REPLACE FUNCTION vtq._is_rate(rate jsonb)
RETURNS boolean
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF jsonb_typeof(rate) = 'null' THEN
        RETURN true;
    END IF;
    IF jsonb_typeof(rate) <> 'object' OR NOT rate ?& '{limit,interval}' OR rate - '{limit,interval}'::text[] <> '{}' THEN
        RETURN false;
    END IF;
    IF NOT vtq._is_integer(rate -> 'limit', 1, 1000000) THEN
        RETURN false;
    END IF;
    RETURN vtq._seconds('interval', rate -> 'interval', '1 ms', '365 days') IS NOT NULL;
END;
$$;

-- vtq.try_on_dead: sends a test notice to the queue that on_dead names.
--   queue    queue name, with the option on_dead
--   returns  the queue that received the notice
--   writes   that queue
--   raises   VT001; 22023 if on_dead is not set; as vtq.send
CREATE OR REPLACE FUNCTION vtq.try_on_dead(queue text)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    on_dead jsonb := vtq.queue_options(queue) -> 'on_dead';
    to_queue text := vtq._notice_queue(on_dead);
BEGIN
    IF to_queue IS NULL THEN
        RAISE EXCEPTION 'queue "%" has no on_dead option', queue
            USING ERRCODE = '22023', HINT = format('Set it: SELECT vtq.set_queue(%L, ''{"on_dead": "alerts"}'');', queue);
    END IF;
    PERFORM vtq.send(to_queue, vtq._complete_notice(on_dead, vtq._notice(queue, 0, jsonb_build_object(
        'reason', 'by_operator', 'cause', '00000000', 'attempts', 1, 'error_class', 'Trial',
        'error_message', 'this is a test of on_dead; no message was dead-lettered', 'dead_lettered_at', vtq._iso(clock_timestamp())
    ))));
    RETURN to_queue;
END;
$$;

COMMENT ON FUNCTION vtq.try_on_dead(text)
    IS 'Sends a test notice to the queue that the option on_dead names: SELECT vtq.try_on_dead(''orders'').';

-- vtq._notice_sender: the first queue that sends notices to this queue; null if there is none.
--   queue    queue name
CREATE OR REPLACE FUNCTION vtq._notice_sender(queue text)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT q.queue FROM vtq._queue AS q
    WHERE q.options ?| vtq._notice_options() AND $1 IN (SELECT n.to_queue FROM vtq._notice_queues(q.options) AS n)
    ORDER BY q.queue
    LIMIT 1
$$;

-- vtq._check_notice_option: checks the form of on_dead or on_redrive.
--   value    null, the name of a queue, or an object with "queue". Its "every" allows one notice per cause in that
--            interval, and its "chat" adds the text for a chat service
--   raises   22023 with the rule
CREATE OR REPLACE FUNCTION vtq._check_notice_option(option text, value jsonb)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF jsonb_typeof(value) IN ('null', 'string') THEN
        RETURN;
    END IF;
    IF (CASE WHEN jsonb_typeof(value -> 'queue') = 'string' THEN
        value - '{queue,every,chat}'::text[] = '{}' AND jsonb_typeof(coalesce(value -> 'chat', 'false')) = 'boolean'
    END) IS NOT TRUE THEN
        RAISE EXCEPTION 'option % is %, but must be null, the name of a queue, or {"queue": its name, "every": a duration, "chat": true or false}',
            option, value USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._seconds('every', value -> 'every', interval '1 second', interval '365 days');
END;
$$;

-- vtq._check_notice_queue: checks the queue that on_dead or on_redrive names.
--   raises   22023 with the rule; VT001 for a queue that does not exist
-- A queue that receives notices may send none itself, so a dead-lettered notice causes no further notice.
CREATE OR REPLACE FUNCTION vtq._check_notice_queue(queue text, option text, to_queue text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    receiver CONSTANT vtq._queue := vtq._setting(to_queue);
    its_option CONSTANT text := (SELECT min(n.option) FROM vtq._notice_queues(receiver.options) AS n);
    from_queue CONSTANT text := vtq._notice_sender(queue);
BEGIN
    IF to_queue = queue OR from_queue IS NOT NULL OR its_option IS NOT NULL THEN
        RAISE EXCEPTION 'option % of queue "%" cannot be "%": a queue that receives notices must not have % itself%',
            option, queue, to_queue, coalesce(its_option, option),
            CASE WHEN from_queue IS NULL THEN '' ELSE format(', and queue "%s" sends notices to "%s"', from_queue, queue) END USING ERRCODE = '22023';
    END IF;
END;
$$;
