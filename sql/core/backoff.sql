-- Backoff policies: validating them, computing retry delays, and simulating their effect.

-- vtq.backoff: the delay before the retry that follows a failed attempt.
--   policy         {"kind", "base", "max", "jitter", "delays", "on_deadline"}, durations in seconds; omitted keys take
--                  their defaults
--   attempt        the attempt that failed, 1 for the first
--   jitter_source  the position in the jitter's range, 0 to 1; null: random
--   returns  the delay. Before jitter: exponential min(max, base * 2^(attempt-1)) · linear min(max, base * attempt) ·
--            fixed base · list delays[attempt], or the last entry for later attempts.
--            Jitter: a fraction f spreads over ±f · equal over half..full · full over 0..full · none disables it.
--            No delay exceeds "max", including jitter. Near "max" the jitter only spreads downwards, because clamping
--            would make half of all delays exactly "max". Fixed and list have no "max"
--   raises   22023
-- Terms "equal" and "full" jitter: https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/
CREATE OR REPLACE FUNCTION vtq.backoff(
    policy jsonb,
    attempt integer,
    jitter_source double precision DEFAULT NULL
)
RETURNS interval
LANGUAGE plpgsql
VOLATILE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    resolved jsonb := vtq._check_backoff(vtq._default_options() -> 'backoff', policy);
    source double precision := coalesce(jitter_source, random());
BEGIN
    IF attempt IS NULL OR attempt < 1 THEN
        RAISE EXCEPTION 'attempt % is not allowed: the first attempt is 1', coalesce(attempt::text, 'null')
            USING ERRCODE = '22023';
    END IF;
    IF source NOT BETWEEN 0 AND 1 THEN
        RAISE EXCEPTION 'jitter_source % is not allowed: it must be from 0 to 1', source USING ERRCODE = '22023';
    END IF;
    RETURN vtq._backoff_delay(resolved, attempt, source);
END;
$$;

COMMENT ON FUNCTION vtq.backoff(jsonb, integer, double precision)
    IS 'Returns the delay before the retry that follows a failed attempt. Durations in the policy are in seconds: vtq.backoff(''{"base": 1}'', 3).';

-- vtq.simulate_backoff: simulates a backoff policy for many messages that fail at the same time and keep failing.
--   policy    as in vtq.backoff
--   failures  how many failures in a row, 1 to 1000
--   runs      how many messages to simulate, 1 to 1000000; failures * runs at most 10000000
--   messages  how many fail together, for the peaks; default as many as runs
--   returns   one row per failure: the delay after it (minimum, 1st, 50th and 99th percentile, maximum), the time from
--             the first failure until the retry is due (the same percentiles), and the peak number of `messages` that
--             become due within 1 s and within 100 ms
--   raises    22023
-- The simulation assumes that an attempt fails as soon as the message is due. That is the worst case for a peak.
CREATE OR REPLACE FUNCTION vtq.simulate_backoff(
    policy jsonb,
    failures integer DEFAULT 6,
    runs integer DEFAULT 10000,
    messages bigint DEFAULT NULL
)
RETURNS TABLE (
    failure integer,
    wait_least interval,
    wait_p1 interval,
    wait_p50 interval,
    wait_p99 interval,
    wait_most interval,
    since_p1 interval,
    since_p50 interval,
    since_p99 interval,
    peak_1s bigint,
    peak_100ms bigint
)
LANGUAGE plpgsql
VOLATILE
SET search_path = pg_catalog
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    PERFORM vtq._check_range('failures', failures, 1, 1000);
    PERFORM vtq._check_range('runs', runs, 1, 1000000);
    IF failures::bigint * runs > 10000000 THEN
        RAISE EXCEPTION 'failures % and runs % are not allowed together: their product must be at most 10000000', failures, runs
            USING ERRCODE = '22023';
    END IF;
    messages := coalesce(messages, runs);
    PERFORM vtq._check_range('messages', messages, 1, 1000000000);
    RETURN QUERY
    -- Every kind of jitter is uniform between a lower and an upper bound, so two calls give the whole distribution.
    WITH bound AS MATERIALIZED (
        SELECT f.f, extract(epoch FROM vtq.backoff(policy, f.f, 0))::double precision AS min_wait,
            extract(epoch FROM vtq.backoff(policy, f.f, 1))::double precision AS max_wait
        FROM generate_series(1, failures) AS f (f)
    ),
    waited AS MATERIALIZED (
        SELECT n.n, b.f, b.min_wait + random() * (b.max_wait - b.min_wait) AS wait
        FROM generate_series(1, runs) AS n (n)
        CROSS JOIN bound AS b
    ),
    run AS MATERIALIZED (
        SELECT w.f, w.wait, sum(w.wait) OVER (PARTITION BY w.n ORDER BY w.f) AS since FROM waited AS w
    ),
    spread AS (
        SELECT r.f, min(r.wait) AS min_wait, max(r.wait) AS max_wait,
            percentile_cont(ARRAY[0.01, 0.5, 0.99]) WITHIN GROUP (ORDER BY r.wait) AS waits,
            percentile_cont(ARRAY[0.01, 0.5, 0.99]) WITHIN GROUP (ORDER BY r.since) AS sinces
        FROM run AS r
        GROUP BY r.f
    ),
    line AS MATERIALIZED (
        SELECT r.f, array_agg(r.since ORDER BY r.since) AS due FROM run AS r GROUP BY r.f
    ),
    -- The number due within a second after each message: all that are due by then, minus the earlier ones.
    peak AS (
        SELECT l.f, max(width_bucket(d.at + 1, l.due) - d.position + 1) AS second,
            max(width_bucket(d.at + 0.1, l.due) - d.position + 1) AS tenth
        FROM line AS l
        CROSS JOIN LATERAL unnest(l.due) WITH ORDINALITY AS d (at, position)
        GROUP BY l.f
    )
    SELECT s.f, make_interval(secs => s.min_wait), make_interval(secs => s.waits[1]), make_interval(secs => s.waits[2]),
        make_interval(secs => s.waits[3]), make_interval(secs => s.max_wait), make_interval(secs => s.sinces[1]),
        make_interval(secs => s.sinces[2]), make_interval(secs => s.sinces[3]),
        ceil(p.second * messages::numeric / runs)::bigint, ceil(p.tenth * messages::numeric / runs)::bigint
    FROM spread AS s
    JOIN peak AS p ON p.f = s.f
    ORDER BY s.f;
END;
$$;

COMMENT ON FUNCTION vtq.simulate_backoff(jsonb, integer, integer, bigint)
    IS 'Simulates a backoff policy for messages that fail together, and returns delay percentiles and peak retry rates: SELECT * FROM vtq.simulate_backoff(''{"base": 1}'').';

-- vtq.time_to_dlq: the time from the first attempt of a message that always fails until it is dead-lettered.
--   queue    queue name
--   returns  waits_least, waits_expected, waits_most: the sum of all backoff delays · worst: waits_most plus the timeout
--            for every attempt; null if the queue has no timeout
--   raises   VT001
-- The time in which a message is ready and no worker is free is not counted. The first 200 waits are summed one by one.
-- Each further wait is taken to be as long as the last one: a growing backoff has usually reached its max by then, and
-- otherwise this is an upper bound.
CREATE OR REPLACE FUNCTION vtq.time_to_dlq(
    queue text,
    OUT waits_least interval,
    OUT waits_expected interval,
    OUT waits_most interval,
    OUT worst interval
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    summed_to CONSTANT integer := 200;
    setting vtq._queue := vtq._setting(queue);
BEGIN
    SELECT coalesce(sum(b.min_wait * w.times), '0'), coalesce(sum(b.middle * w.times), '0'), coalesce(sum(b.max_wait * w.times), '0')
    INTO waits_least, waits_expected, waits_most
    FROM (
        SELECT n AS attempt, 1 AS times FROM generate_series(1, least(setting.max_attempts - 1, summed_to)) AS n
        UNION ALL
        SELECT setting.max_attempts - 1, setting.max_attempts - 1 - summed_to
        WHERE setting.max_attempts - 1 > summed_to
    ) AS w
    -- The jitter is uniform, so its expected value is the middle of its range.
    CROSS JOIN LATERAL (
        SELECT vtq.backoff(setting.backoff, w.attempt, 0) AS min_wait,
            vtq.backoff(setting.backoff, w.attempt, 0.5) AS middle,
            vtq.backoff(setting.backoff, w.attempt, 1) AS max_wait
    ) AS b;
    worst := waits_most + setting.timeout * setting.max_attempts;
END;
$$;

COMMENT ON FUNCTION vtq.time_to_dlq(text)
    IS 'Returns how long a message that always fails takes to be dead-lettered: the total backoff, and the worst case in which every attempt times out.';

-- vtq._backoff_delay: the calculation of vtq.backoff.
--   resolved   a valid policy that has every key
--   attempt, source   as attempt and jitter_source of vtq.backoff; not null
CREATE OR REPLACE FUNCTION vtq._backoff_delay(resolved jsonb, attempt integer, source double precision)
RETURNS interval
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    kind text := resolved ->> 'kind';
    base double precision := (resolved -> 'base')::double precision;
    -- base * 2^62 does not overflow a double for any valid base, and exceeds every valid max.
    doublings integer := greatest(least(attempt, 63), 1) - 1;
    ceiling double precision := CASE
        WHEN kind IN ('fixed', 'list') THEN 'infinity'
        ELSE (resolved -> 'max')::double precision
    END;
    jitter jsonb := resolved -> 'jitter';
    fraction double precision := CASE WHEN jsonb_typeof(jitter) = 'number' THEN jitter::double precision END;
    delay double precision;
BEGIN
    delay := CASE kind
        WHEN 'exponential' THEN base * power(2::double precision, doublings)
        WHEN 'linear' THEN base * attempt
        WHEN 'fixed' THEN base
        WHEN 'list' THEN (resolved #>> ARRAY['delays', (least(attempt, jsonb_array_length(resolved -> 'delays')) - 1)::text])::double precision
    END;
    delay := least(delay, ceiling);
    delay := CASE
        WHEN jitter = '"none"' THEN delay
        WHEN jitter = '"equal"' THEN delay / 2 * (1 + source)
        WHEN jitter = '"full"' THEN delay * source
        ELSE delay * (1 - fraction) + source * (least(ceiling, delay * (1 + fraction)) - delay * (1 - fraction))
    END;
    RETURN make_interval(secs => least(delay, ceiling));
END;
$$;

-- vtq._effective_backoff: a message's backoff, which is its policy merged over the queue's.
--   below    the backoff of the queue
--   policy   the message's policy; may be null
--   returns  the merged policy, or only the queue's if the message's is invalid or conflicts with it
-- vtq.send validates the combination, but a plain INSERT does not, and vtq.set_queue may change the queue's policy
-- later. A failure must still be recorded.
CREATE OR REPLACE FUNCTION vtq._effective_backoff(below jsonb, policy jsonb)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF policy IS NULL OR jsonb_typeof(policy) <> 'object' THEN
        RETURN below;
    END IF;
    RETURN vtq._check_backoff(below, policy -> 'backoff');
EXCEPTION WHEN data_exception THEN
    RETURN below;
END;
$$;

-- vtq._check_backoff: validates a backoff policy and merges it over a base policy.
--   below    the base policy, which supplies omitted keys (the queue's, or the default); null: none
--   policy   any of {"kind", "base", "max", "jitter", "delays", "on_deadline"}; null: returns `below` unchanged
--   returns  the merged policy
--   raises   22023 naming the key, the value and the rule
CREATE OR REPLACE FUNCTION vtq._check_backoff(below jsonb, policy jsonb)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    key text;
    value jsonb;
    resolved jsonb;
    rule text;
BEGIN
    IF policy IS NULL THEN
        RETURN below;
    END IF;
    IF jsonb_typeof(policy) <> 'object' THEN
        RAISE EXCEPTION 'backoff % is not allowed: it must be an object such as {"kind": "exponential", "base": 5, "max": 300, "jitter": 0.15}',
            left(policy::text, 80) USING ERRCODE = '22023';
    END IF;
    FOR key, value IN SELECT p.key, p.value FROM jsonb_each(policy) AS p LOOP
        rule := CASE key
            WHEN 'kind' THEN CASE WHEN value NOT IN ('"exponential"', '"fixed"', '"linear"', '"list"')
                THEN 'one of exponential, fixed, linear, list' END
            WHEN 'base' THEN vtq._number_violation(value, 0.001, 31536000)
            WHEN 'max' THEN vtq._number_violation(value, 0.001, 31536000)
            WHEN 'jitter' THEN CASE WHEN value NOT IN ('"none"', '"equal"', '"full"')
                AND vtq._number_violation(value, 0, 1) IS NOT NULL
                THEN 'a fraction from 0 to 1, or one of none, equal, full' END
            WHEN 'delays' THEN CASE WHEN jsonb_typeof(value) <> 'array'
                OR jsonb_array_length(value) NOT BETWEEN 1 AND 1000
                OR jsonb_path_exists(value, 'strict $[*] ? (@.type() != "number" || @ < 0 || @ > 31536000)')
                THEN '1 to 1000 numbers of seconds, each from 0 to 31536000' END
            WHEN 'on_deadline' THEN CASE WHEN value NOT IN ('"dead"', '"clamp"')
                THEN 'dead or clamp (the action when a retry would be due after the deadline)' END
            ELSE 'absent; the keys of a backoff are kind, base, max, jitter, delays, on_deadline'
        END;
        IF rule IS NOT NULL THEN
            RAISE EXCEPTION 'backoff key "%" is %, but must be %', key, left(value::text, 80), rule
                USING ERRCODE = '22023';
        END IF;
    END LOOP;

    resolved := coalesce(below, '{}') || policy;
    IF resolved ->> 'kind' = 'list' AND NOT resolved ? 'delays' THEN
        RAISE EXCEPTION 'backoff kind "list" requires "delays", the number of seconds before each retry'
            USING ERRCODE = '22023';
    END IF;
    IF resolved ->> 'kind' NOT IN ('fixed', 'list') AND (resolved -> 'base') > (resolved -> 'max') THEN
        RAISE EXCEPTION 'backoff "base" % is greater than "max" %: increase max or decrease base',
            resolved -> 'base', resolved -> 'max' USING ERRCODE = '22023';
    END IF;
    RETURN resolved;
END;
$$;

-- vtq._check_policy: checks a message's own policy.
--   below    the backoff of the queue, which the message's backoff overrides
--   policy   {"backoff": {...}, "timeout": duration or null}, with either key optional; null is valid
--   raises   22023 naming the key, the value and the rule
CREATE OR REPLACE FUNCTION vtq._check_policy(below jsonb, policy jsonb)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    unknown text;
BEGIN
    IF policy IS NULL THEN
        RETURN;
    END IF;
    IF jsonb_typeof(policy) <> 'object' THEN
        RAISE EXCEPTION 'policy % is not allowed: give an object with "backoff", "timeout" or both',
            left(policy::text, 80) USING ERRCODE = '22023';
    END IF;
    SELECT k INTO unknown FROM jsonb_object_keys(policy) AS k WHERE k NOT IN ('backoff', 'timeout') LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'policy key "%" is not known: valid keys are "backoff" and "timeout"', unknown
            USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_backoff(below, policy -> 'backoff');
    PERFORM vtq._seconds('timeout', policy -> 'timeout', interval '1 ms', interval '365 days');
    PERFORM vtq._check_durations(policy);
END;
$$;
