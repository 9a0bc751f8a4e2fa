-- Functions that check, parse and format numbers, durations, timestamps and text.

-- vtq._check_qty: rejects a row count that is out of range.
--   qty      as given to a public function
--   raises   22023 with the range
-- It does not call vtq._check_range, because reads would pay for the second call.
CREATE OR REPLACE FUNCTION vtq._check_qty(qty integer)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_range('qty', qty, 1, 10000);
END;
$$;

-- vtq._check_range: rejects an argument that is null or out of range.
--   name             the argument's name, for the error message
--   value            as given
--   lowest, highest  the range that is allowed
--   raises   22023 with the range
CREATE OR REPLACE FUNCTION vtq._check_range(name text, value bigint, lowest bigint, highest bigint)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF value IS NULL OR value NOT BETWEEN lowest AND highest THEN
        RAISE EXCEPTION '% % is not allowed: it must be from % to %', name, coalesce(value::text, 'null'), lowest, highest
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._is_integer: whether a JSON value is a whole number within a range; false for null.
CREATE OR REPLACE FUNCTION vtq._is_integer(value jsonb, lowest numeric, highest numeric)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    -- In an AND, the cast may run before the check. In a CASE it runs after it.
    SELECT CASE WHEN vtq._number_violation(value, lowest, highest) IS NULL THEN (value #>> '{}')::numeric % 1 = 0 ELSE false END
$$;

-- vtq._number_violation: describes the rule that a JSON number violates.
--   value        the JSON value
--   lowest, highest  the range that is allowed
--   returns  the rule as text, or null if the value is valid
CREATE OR REPLACE FUNCTION vtq._number_violation(value jsonb, lowest numeric, highest numeric)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN CASE
        WHEN jsonb_typeof(value) = 'number' AND (value #>> '{}')::numeric BETWEEN lowest AND highest THEN NULL
        ELSE format('a number from %s to %s', lowest, highest)
    END;
END;
$$;

-- vtq._check_duration: validates a duration and converts it to a fixed number of seconds.
--   name              the argument's name, for the error message
--   value             the duration; may be null
--   lowest, highest       the range that is allowed
--   returns  the same duration in seconds, without months and days
--   raises   22023 with the rule
-- In some time zones, a day added to a timestamptz is 23 hours long on some days. In vtq, a day always has 24 hours.
-- Durations are compared as seconds. PostgreSQL compares intervals as if a year had 360 days, and converts them to
-- seconds as if it had 365.25, so "-1 year 360 days" would pass as zero.
CREATE OR REPLACE FUNCTION vtq._check_duration(name text, value interval, lowest interval, highest interval)
RETURNS interval
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    seconds numeric := extract(epoch FROM value);
BEGIN
    IF value IS NULL THEN
        RETURN NULL;
    END IF;
    IF seconds NOT BETWEEN extract(epoch FROM lowest) AND extract(epoch FROM highest) THEN
        RAISE EXCEPTION '% % is not allowed: it must be from % to %', name, value, lowest, highest
            USING ERRCODE = '22023';
    END IF;
    RETURN make_interval(secs => seconds::double precision);
END;
$$;

-- vtq._check_durations: rejects durations whose text is ambiguous.
--   options  a queue's options or a message's policy, already validated in other respects
--   raises   22023 with the option and the accepted forms
-- Only new options and policies are checked here. vtq._seconds also accepts the text that this function rejects,
-- because existing queues may have it stored.
CREATE OR REPLACE FUNCTION vtq._check_durations(options jsonb)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    suspicious record;
BEGIN
    SELECT o.name, o.value INTO suspicious
    FROM (
        SELECT e.key AS name, e.value FROM jsonb_each(options) AS e WHERE e.key ~ '(timeout|retention|aging)$'
        UNION ALL
        SELECT 'interval', options #> ARRAY[r, 'interval'] FROM unnest('{rate,key_rate}'::text[]) AS r
    ) AS o
    WHERE jsonb_typeof(o.value) = 'string'
        AND lower(o.value #>> '{}') <> 'none'
        AND vtq._length(o.value #>> '{}') IS NULL
    LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION '% % is ambiguous: spell out the unit, as in 5 min, 1 month or 00:05:00',
            suspicious.name, left(suspicious.value::text, 80) USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._length: parses a duration in a common, unambiguous notation.
--   given    a number of seconds, or numbers with units: 30s · 5 min · 1h30m · 2 days 03:00:00 · 00:05:00 · PT30S
--   returns  its seconds; null if the text is invalid or ambiguous
-- The CLI parses durations by the same rules, in crates/vtq-cli/src/args/length.rs. PostgreSQL's intervals accept more:
-- "1M" is a minute there, although most people mean a month.
CREATE OR REPLACE FUNCTION vtq._length(given text)
RETURNS numeric
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- No backslash in a pattern: with standard_conforming_strings off it would be lost.
    -- COLLATE "C": in other collations a range such as a-z may include accented characters.
    written text COLLATE "C" := regexp_replace(btrim(given, E' \t\r\n'), '^[+]', '');
    number CONSTANT text := '([0-9]+(?:[.][0-9]+)?|[.][0-9]+)';
    iso text;
    clock text[];
    seconds numeric := 0;
BEGIN
    IF written ~ ('^' || number || '$') THEN
        RETURN written::numeric;
    END IF;
    IF written ~* '^P[0-9.YMWD]*(T[0-9.HMS]+)?$' THEN
        iso := upper(substr(written, 2));
        written := replace(split_part(iso, 'T', 1), 'M', 'mon') || lower(split_part(iso, 'T', 2));
    END IF;
    clock := regexp_match(written, '^(?:(.*) )?([0-9]+):([0-5][0-9]):([0-5][0-9](?:[.][0-9]+)?)$');
    IF clock IS NOT NULL THEN
        seconds := clock[2]::numeric * 3600 + clock[3]::numeric * 60 + clock[4]::numeric;
        written := rtrim(coalesce(clock[1], ''), ' ');
        IF written = '' THEN
            RETURN seconds;
        END IF;
    END IF;
    IF written !~* ('^(' || number || ' *[a-z]+ *)+$')
        -- A capital M may mean minutes or months. Together with hours or seconds it means minutes.
        OR (written ~ '[0-9] *M([^A-Za-z]|$)' AND written !~* '[0-9] *[hs]')
    THEN
        RETURN NULL;
    END IF;
    RETURN seconds + (
        -- One unknown unit makes the entire text invalid.
        SELECT CASE WHEN bool_and(p.factor IS NOT NULL) THEN sum(p.factor * p.ct) END
        FROM (
            SELECT m[1]::numeric AS ct, CASE
                WHEN lower(m[2]) IN ('us', 'usec', 'usecs', 'microsecond', 'microseconds') THEN 0.000001
                WHEN lower(m[2]) IN ('ms', 'msec', 'msecs', 'millisecond', 'milliseconds') THEN 0.001
                WHEN lower(m[2]) IN ('s', 'sec', 'secs', 'second', 'seconds') THEN 1
                WHEN lower(m[2]) IN ('m', 'min', 'mins', 'minute', 'minutes') THEN 60
                WHEN lower(m[2]) IN ('h', 'hr', 'hrs', 'hour', 'hours') THEN 3600
                WHEN lower(m[2]) IN ('d', 'day', 'days') THEN 86400
                WHEN lower(m[2]) IN ('w', 'week', 'weeks') THEN 604800
                -- Months and years vary in length. PostgreSQL uses 30 days for a month and 365.25 for a year.
                WHEN lower(m[2]) IN ('mon', 'mons', 'month', 'months') THEN 2592000
                WHEN lower(m[2]) IN ('y', 'yr', 'yrs', 'year', 'years') THEN 31557600
                WHEN lower(m[2]) IN ('decade', 'decades') THEN 315576000
            END AS factor
            FROM regexp_matches(written, number || ' *([A-Za-z]+)', 'g') AS m
        ) AS p
    );
END;
$$;

-- vtq._seconds: parses the duration in an option, given as a number of seconds or as text.
--   name     the option's name, for the error message
--   value    the option's value; JSON null and "none" return null
--   lowest, highest   the range that is allowed
--   returns  the duration
--   raises   22023 with the rule
-- A text that vtq._length cannot read is read as an interval, so that stored options keep their meaning. New ones are
-- checked by vtq._check_durations.
CREATE OR REPLACE FUNCTION vtq._seconds(name text, value jsonb, lowest interval, highest interval)
RETURNS interval
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    value_text text := value #>> '{}';
    seconds numeric;
    duration interval;
BEGIN
    IF value_text IS NULL OR lower(value_text) = 'none' THEN
        RETURN NULL;
    END IF;
    BEGIN
        IF jsonb_typeof(value) = 'number' THEN
            seconds := value_text::numeric;
        ELSIF jsonb_typeof(value) = 'string' THEN
            seconds := vtq._length(value_text);
            duration := CASE WHEN seconds IS NULL THEN value_text::interval END;
        END IF;
        IF seconds IS NOT NULL THEN
            duration := vtq._interval(seconds);
        END IF;
    EXCEPTION WHEN data_exception THEN
        duration := NULL;
    END;
    IF duration IS NULL THEN
        RAISE EXCEPTION '% % is not a duration: use a number of seconds, or an interval such as "30 s"',
            name, left(value::text, 80)
            USING ERRCODE = '22023';
    END IF;
    RETURN vtq._check_duration(name, duration, lowest, highest);
END;
$$;

-- vtq._interval: converts seconds to an interval, up to about 3000 years.
-- That is beyond every range. PostgreSQL 14 lets a longer interval overflow, and cannot print it then.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._interval(seconds numeric)
RETURNS interval LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT make_interval(secs => CASE WHEN abs(seconds) > 1e11 THEN sign(seconds) * 1e11 ELSE round(seconds, 7) END::double precision) $$;

-- vtq._check_instant: rejects a timestamp outside the years 1 to 9999.
--   name     the argument's name, for the error message
--   value    the timestamp; may be null
--   raises   22023 with the rule, for the infinities and for years past 9999
CREATE OR REPLACE FUNCTION vtq._check_instant(name text, value timestamptz)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF value NOT BETWEEN timestamptz '0001-01-01 00:00:00+00' AND timestamptz '9999-12-31 23:59:59.999999+00' THEN
        RAISE EXCEPTION '% % is not allowed: it must be a finite timestamp from the year 1 to 9999', name, value
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._check_headers: rejects headers that are not an object, have an invalid vtq_kind, or use another reserved key.
--   headers  null or an object
--   which    the message's position in its batch, for the error message; null: a single message
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_headers(headers jsonb, which bigint DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- For a JSON null this is the text 'null', so it is rejected below.
    json_type text := jsonb_typeof(headers);
    location text := coalesce(' of message ' || which, '');
    reserved text;
BEGIN
    IF json_type IS NULL THEN
        RETURN;
    END IF;
    IF json_type <> 'object' THEN
        RAISE EXCEPTION 'headers% are a JSON %, but must be an object', location, json_type USING ERRCODE = '22023';
    END IF;
    IF NOT vtq._is_kind(headers -> 'vtq_kind') THEN
        RAISE EXCEPTION 'header "vtq_kind"% is %, but must be a string of 1 to 200 characters',
            location, left((headers -> 'vtq_kind')::text, 80) USING ERRCODE = '22023';
    END IF;
    IF jsonb_typeof(headers -> 'vtq_topic') <> 'string' THEN
        RAISE EXCEPTION 'header "vtq_topic"% is %, but must be a string', location, left((headers -> 'vtq_topic')::text, 80)
            USING ERRCODE = '22023';
    END IF;
    SELECT k INTO reserved FROM jsonb_object_keys(headers - 'vtq_topic' - 'vtq_kind') AS k WHERE starts_with(k, 'vtq_') LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'header "%"%: keys that begin with vtq_ are reserved', left(reserved, 80), location
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._are_valid_headers: whether vtq._check_headers accepts these headers.
-- The server prepares each operator again for every send, so one JSON path does nearly all the tests.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._are_valid_headers(headers jsonb)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT (
        headers @? 'strict $ ? (@.type() != "object" || exists(@.keyvalue() ? (
            @.key starts with "vtq_" && !(@.value.type() == "string" && (@.key == "vtq_kind" && @.value != "" || @.key == "vtq_topic"))
        )))'
        OR length(headers ->> 'vtq_kind') > 200
    ) IS NOT TRUE
$$;

-- vtq._is_kind: whether a value of the header vtq_kind is valid. Null for SQL null.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_kind(kind jsonb)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT jsonb_typeof(kind) = 'string' AND length(kind #>> '{}') BETWEEN 1 AND 200 $$;

-- vtq._fit_priority: the priority that a message gets when it returns to a queue, or is moved into another one.
--   priority  its previous priority
--   levels    the target queue's priorities
--   returns  the same priority if the queue has that level, otherwise the level that is read last
CREATE OR REPLACE FUNCTION vtq._fit_priority(priority smallint, levels smallint[])
RETURNS smallint
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN priority = ANY (levels) THEN priority ELSE levels[array_upper(levels, 1)] END
$$;

-- vtq._iso: formats a timestamp as ISO 8601 in UTC, to the microsecond.
--   at       the timestamp; may be null
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._iso(at timestamptz)
RETURNS text LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT to_char(at AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"') $$;

-- vtq._span: formats a duration in its two largest units: "2 h 13 min", "1.5 s", "3 days".
--   length   the duration; may be null
CREATE OR REPLACE FUNCTION vtq._span(length interval)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE
        WHEN s.seconds < 0 THEN '-' || vtq._span(-$1)
        WHEN s.seconds < 1 THEN format('%s ms', round(s.seconds * 1000))
        WHEN s.seconds < 10 THEN format('%s s', trim_scale(round(s.seconds, 1)))
        WHEN s.seconds < 60 THEN format('%s s', s.whole_seconds)
        WHEN s.seconds < 3600 THEN concat_ws(' ', s.whole_seconds / 60 || ' min', nullif(s.whole_seconds % 60, 0) || ' s')
        WHEN s.seconds < 86400 THEN concat_ws(' ', s.whole_seconds / 3600 || ' h', nullif(s.whole_seconds % 3600 / 60, 0) || ' min')
        WHEN s.seconds < 172800 THEN concat_ws(' ', '1 day', nullif(s.whole_seconds % 86400 / 3600, 0) || ' h')
        ELSE s.whole_seconds / 86400 || ' days'
    END
    FROM (SELECT extract(epoch FROM $1) AS seconds, floor(extract(epoch FROM $1))::bigint AS whole_seconds) AS s
$$;

-- vtq._minute: formats a timestamp to the minute: "2026-01-31 01:30 UTC".
--   at       the timestamp; may be null
CREATE OR REPLACE FUNCTION vtq._minute(at timestamptz)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT to_char($1 AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI "UTC"')
$$;

-- vtq._number: a number with its noun, such as "1 message" and "3 messages".
--   ct       how many
--   noun     in the singular; its plural ends in s
CREATE OR REPLACE FUNCTION vtq._number(ct bigint, noun text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT format('%s %s%s', $1, $2, CASE WHEN $1 = 1 THEN '' ELSE 's' END)
$$;

-- vtq._cut: truncates text to a number of characters, and marks the truncation.
--   value    the text; may be null
--   most     the maximum number of characters, including the marker
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._cut(value text, most integer)
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT CASE WHEN length(value) <= most THEN value ELSE left(value, most - 1) || '…' END $$;
