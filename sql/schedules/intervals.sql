-- Schedules with a fixed interval. Their cron is stored as "@every 5400s".
--
-- The runs are the multiples of the interval since the Unix epoch, so a deployment cannot shift them. The database
-- computes them.

-- vtq._check_interval: validates an expression that begins with @every.
--   returns  its stored form; null for any other expression
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_interval(cron text, timezone text)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    given CONSTANT text := (regexp_match(cron, '^[[:space:]]*@every(.*)$', 'i'))[1];
    seconds numeric;
BEGIN
    IF given IS NULL THEN
        RETURN NULL;
    ELSIF octet_length(cron) <= 500 THEN
        seconds := vtq._length(given);
    END IF;
    IF (seconds BETWEEN 1 AND 365 * 86400 AND seconds = trunc(seconds)) IS NOT TRUE THEN
        RAISE EXCEPTION 'cron "%" is not allowed: an interval must be whole seconds from 1 s to 365 days, as in @every 90m',
            left(cron, 80) USING ERRCODE = '22023';
    END IF;
    IF (upper(timezone) IN ('UTC', 'ETC/UTC')) IS NOT TRUE THEN
        RAISE EXCEPTION 'timezone % is not allowed: an interval counts elapsed time, so its zone must be UTC',
            coalesce('"' || left(timezone, 80) || '"', 'null') USING ERRCODE = '22023';
    END IF;
    RETURN format('@every %ss', seconds::bigint);
END;
$$;

-- vtq._interval_seconds: the interval of a stored expression; null for cron.
CREATE OR REPLACE FUNCTION vtq._interval_seconds(cron text)
RETURNS bigint
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT substring(cron, '^@every ([1-9][0-9]*)s$'::text)::bigint
$$;

-- vtq._interval_runs: decides which due runs of an interval are sent, by the rules that workers apply to cron.
--   schedule  the effective definition
--   at        the current time, or when the definition was replaced
--   returns  the arguments of vtq._fire, with at most 1000 ticks
CREATE OR REPLACE FUNCTION vtq._interval_runs(
    schedule vtq._schedule,
    at timestamptz,
    OUT ticks timestamptz[],
    OUT next_at timestamptz,
    OUT skipped_ct bigint
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    seconds CONSTANT bigint := vtq._interval_seconds(schedule.cron);
    -- Run number n is due n intervals after the epoch.
    future_no CONSTANT bigint := floor(extract(epoch FROM at) / seconds) + 1;
    timely_no CONSTANT bigint := ceil(extract(epoch FROM at - schedule.grace) / seconds);
    first_no bigint := future_no;
    next_no bigint;
    missed_ct bigint;
BEGIN
    IF isfinite(schedule.next_at) THEN
        first_no := ceil(extract(epoch FROM schedule.next_at) / seconds);
    END IF;
    missed_ct := greatest(timely_no - first_no, 0);
    skipped_ct := missed_ct - least(missed_ct, CASE schedule.missed
        WHEN 'all' THEN schedule.missed_cap
        -- A run that is sent on time also covers the missed ones.
        WHEN 'once' THEN (timely_no = future_no)::integer
        ELSE 0
    END);
    first_no := first_no + skipped_ct;
    next_no := greatest(first_no, least(future_no, first_no + 1000));
    ticks := ARRAY(SELECT to_timestamp(n * seconds) FROM generate_series(first_no, next_no - 1) AS n);
    next_at := to_timestamp(next_no * seconds);
END;
$$;
