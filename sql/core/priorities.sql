-- The priority levels of a queue: a short list, or a range of consecutive numbers such as "100..-100".
--
-- Programs always get the levels as a list. A search costs one index lookup per level, so the searches of a range skip the
-- levels that have no message.

-- vtq._listed_priorities: the levels that the option priorities declares.
--   value    the option as JSON: a list, or a range as text
--   returns  a JSON array; null if the value is not valid
CREATE OR REPLACE FUNCTION vtq._listed_priorities(value jsonb)
RETURNS jsonb
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    max_range CONSTANT integer := 256;
    ends integer[];
    consecutive jsonb;
BEGIN
    IF jsonb_typeof(value) = 'string' THEN
        ends := regexp_match(value #>> '{}', '^\s*(-?[0-9]{1,5})\s*\.\.\s*(-?[0-9]{1,5})\s*$');
    ELSIF jsonb_typeof(value) IS DISTINCT FROM 'array' THEN
        RETURN NULL;
    ELSIF (SELECT count(DISTINCT p) = count(*) AND bool_and(vtq._is_integer(p, -32768, 32767)) FROM jsonb_array_elements(value) AS p) IS NOT TRUE THEN
        RETURN NULL;
    ELSIF jsonb_array_length(value) <= vtq._max_listed_priorities() THEN
        RETURN value;
    ELSE
        ends := ARRAY[value -> 0, value -> -1]::numeric[];
    END IF;
    IF (abs(ends[1] - ends[2]) < max_range AND -32768 <= ALL (ends) AND 32767 >= ALL (ends)) IS NOT TRUE THEN
        RETURN NULL;
    END IF;
    consecutive := to_jsonb(ARRAY(SELECT generate_series(ends[1], ends[2], CASE WHEN ends[1] < ends[2] THEN 1 ELSE -1 END)));
    RETURN CASE WHEN jsonb_typeof(value) = 'string' OR value = consecutive THEN consecutive END;
END;
$$;

-- vtq._shown_priorities: the option priorities as it is stored, and as people see it. A long list becomes a range.
--   value    as in vtq._listed_priorities. One that is not valid is returned unchanged
CREATE OR REPLACE FUNCTION vtq._shown_priorities(value jsonb)
RETURNS jsonb
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE
        WHEN jsonb_array_length(l.levels) > vtq._max_listed_priorities() THEN to_jsonb((l.levels ->> 0) || '..' || (l.levels ->> -1))
        ELSE coalesce(l.levels, $1)
    END
    FROM vtq._listed_priorities($1) AS l (levels)
$$;

-- vtq._reject_priority: raises the error for a priority that a queue does not declare.
--   levels   the queue's priorities
--   raises   22023. Its hint adds the priority, and keeps the order of the present levels
CREATE OR REPLACE FUNCTION vtq._reject_priority(queue text, priority integer, levels smallint[])
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    shown jsonb := vtq._shown_priorities(to_jsonb(levels));
    ascending smallint[] := ARRAY(SELECT unnest(levels) ORDER BY 1);
    descending smallint[] := ARRAY(SELECT unnest(levels) ORDER BY 1 DESC);
    lowest integer := least(ascending[1], priority);
    highest integer := greatest(descending[1], priority);
    wider jsonb;
    declared text := CASE jsonb_typeof(shown) WHEN 'string' THEN shown #>> '{}' ELSE levels::text END;
BEGIN
    IF lowest >= -100 AND highest <= 100 THEN
        lowest := -100;
        highest := 100;
    END IF;
    wider := to_jsonb(CASE levels WHEN descending THEN highest || '..' || lowest WHEN ascending THEN lowest || '..' || highest END);
    IF vtq._listed_priorities(wider) IS NULL THEN
        wider := to_jsonb(CASE levels
            WHEN descending THEN ARRAY(SELECT unnest(levels::integer[] || priority) ORDER BY 1 DESC)
            WHEN ascending THEN ARRAY(SELECT unnest(levels::integer[] || priority) ORDER BY 1)
            ELSE levels::integer[] || priority
        END);
    END IF;
    IF vtq._listed_priorities(wider) IS NULL THEN
        RAISE EXCEPTION 'priority % is not a level of queue "%", which has %', priority, queue, declared USING ERRCODE = '22023',
            HINT = 'Use one of these levels, or change the option priorities.';
    END IF;
    RAISE EXCEPTION 'priority % is not a level of queue "%", which has %', priority, queue, declared USING ERRCODE = '22023',
        HINT = format('Declare it, with the most urgent level first: SELECT vtq.set_queue(%L, %L);', queue, jsonb_build_object('priorities', wider));
END;
$$;

-- vtq._levels_in_use: the priorities that a search for ready, leased or delayed messages has to visit, in their order.
--   queue, priorities   the queue's name and levels
CREATE OR REPLACE FUNCTION vtq._levels_in_use(queue text, priorities smallint[])
RETURNS smallint[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    at timestamptz;
    starts timestamptz[];
    levels smallint[];
BEGIN
    IF (cardinality(priorities) > vtq._max_listed_priorities()) IS NOT TRUE OR to_regproc(vtq._per_queue_function(queue, 'levels')) IS NULL THEN
        RETURN priorities;
    ELSIF vtq._may_have_mark(queue) THEN
        at := clock_timestamp();
        SELECT array_agg(vtq._mark_ready_at(mark, l.priority, false) ORDER BY l.n) INTO starts
        FROM vtq._low_water_mark($1) AS mark, unnest($2) WITH ORDINALITY AS l (priority, n)
        WHERE vtq._is_usable_mark(mark, at);
    END IF;
    -- After a mark, the search ends before the dead rows of the messages that have waited in a lane.
    EXECUTE 'SELECT levels FROM ' || vtq._per_queue_function(queue, 'levels') || '($1, $2, NULL, $3)' INTO levels
    USING priorities, starts, CASE WHEN starts IS NULL THEN timestamptz 'infinity' ELSE '294276-12-31 00:00+00' END;
    RETURN levels;
END;
$$;

-- vtq._max_listed_priorities: the most levels that need not be consecutive, and that a search visits one by one.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._max_listed_priorities()
RETURNS integer LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 16 $$;
