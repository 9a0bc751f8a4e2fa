-- Parsing the filters of messages and dead letters.

-- vtq._filter: parses a message filter.
--   queue    queue name
--   filter   as given to vtq.find
--   is_exhaustive   whether the caller visits all matching messages, and not only a page
--   returns  is_live, is_archived: which tables may contain matches · states: null for any · at: the current time ·
--            max_attempts: the queue's · few: see vtq._candidate_ids · sent_after, sent_before: null for any ·
--            next_ids: for vtq._next_ids_sql; null if it is cheaper to check each row
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq._filter(
    queue text,
    filter jsonb,
    is_exhaustive boolean DEFAULT false,
    OUT is_live boolean,
    OUT is_archived boolean,
    OUT states text[],
    OUT at timestamptz,
    OUT max_attempts integer,
    OUT few bigint[],
    OUT sent_after timestamptz,
    OUT sent_before timestamptz,
    OUT next_ids bigint[]
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    live CONSTANT text[] := '{ready,in_flight,delayed,retrying,waiting,exhausted,expired}';
    arrivals record;
    archived CONSTANT text[] := '{done,superseded}';
    keys CONSTANT text[] := '{state,msg_id,batch_id,is_due,min_attempts,sent_before,sent_after,unique_key,group_key,exclusive_key,
        error_class,error_code,error_contains,headers,message,wait_reason,step,search}';
BEGIN
    max_attempts := (vtq._setting(queue)).max_attempts;
    IF filter IS NULL OR jsonb_typeof(filter) <> 'object' THEN
        RAISE EXCEPTION 'filter % is not allowed: it must be an object such as {"state": "retrying"}',
            coalesce(left(filter::text, 80), 'null') USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_filter(filter, keys, live || archived);
    at := clock_timestamp();
    states := CASE jsonb_typeof(filter -> 'state')
        WHEN 'string' THEN ARRAY[filter ->> 'state']
        WHEN 'array' THEN ARRAY(SELECT jsonb_array_elements_text(filter -> 'state'))
    END;
    is_live := states IS NULL OR states && live OR 'superseded' = ANY (states);
    is_archived := coalesce(states && archived, false);
    sent_after := vtq._filter_instant(filter, 'sent_after', NULL);
    sent_before := vtq._filter_instant(filter, 'sent_before', NULL);
    few := vtq._candidate_ids(queue, filter, states, at);
    next_ids := '{}';
    IF states && '{ready,waiting,exhausted,expired,superseded}'
        OR filter ->> 'wait_reason' NOT IN ('suspended', 'delayed', 'retrying')
    THEN
        IF filter ?| '{group_key,exclusive_key}' THEN
            next_ids := vtq._next_ids(queue, ARRAY[vtq._lane(filter ->> 'group_key', filter ->> 'exclusive_key')], at);
        ELSIF filter ?| '{msg_id,unique_key}' THEN
            next_ids := NULL;
        ELSE
            arrivals := vtq._lanes_with_arrivals(queue, CASE WHEN NOT is_exhaustive THEN 1000 END, at);
            next_ids := CASE WHEN NOT arrivals.is_partial THEN vtq._next_ids(queue, arrivals.lanes, at) END;
        END IF;
    END IF;
END;
$$;

-- vtq._check_filter: rejects a message or dead-letter filter that has an unknown key or an invalid value.
--   filter   an object
--   keys     the valid keys
--   states   the valid values of the key state
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_filter(filter jsonb, keys text[], states text[] DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    texts CONSTANT text[] := '{unique_key,group_key,exclusive_key,error_class,error_code,error_contains,step,search}';
    refused record;
BEGIN
    SELECT f.key, left(f.value::text, 80) AS value, r.rule INTO refused
    FROM jsonb_each(filter) AS f
    CROSS JOIN LATERAL (
        SELECT CASE
            WHEN f.key <> ALL (keys) THEN 'unknown'
            WHEN f.key = ANY (texts) AND jsonb_typeof(f.value) <> 'string' THEN 'a string'
            WHEN f.key = 'error_contains' AND f.value = '""' THEN 'at least one character'
            WHEN f.key = 'search' AND length(btrim(f.value #>> '{}')) NOT BETWEEN 1 AND 1000 THEN '1 to 1000 characters'
            WHEN f.key = 'msg_id' AND vtq._filter_ids(f.value) IS NULL THEN 'a message ID, or an array of them'
            WHEN f.key = 'batch_id' AND NOT vtq._is_integer(f.value, 1, 1e16) THEN 'the ID of a batch'
            WHEN f.key = 'headers' AND jsonb_typeof(f.value) <> 'object' THEN 'an object such as {"tenant": "acme"}'
            WHEN f.key = 'is_due' AND jsonb_typeof(f.value) <> 'boolean' THEN 'true or false'
            WHEN f.key = 'wait_reason' AND (f.value #>> '{}' = ANY (vtq._wait_reason_names())) IS NOT TRUE
                THEN 'one of ' || array_to_string(vtq._wait_reason_names(), ', ')
            WHEN f.key = 'min_attempts' THEN vtq._number_violation(f.value, 0, 2147483647)
            WHEN f.key = 'state' AND (f.value IN ('[]', '{}') OR NOT to_jsonb(states) @> f.value)
                THEN format('one of %s, or an array of them; for dead letters, use vtq.dlq_find', array_to_string(states, ', '))
        END AS rule
    ) AS r
    WHERE r.rule IS NOT NULL
    LIMIT 1;
    IF refused.rule = 'unknown' THEN
        RAISE EXCEPTION 'filter key "%" is not known: the valid keys are %', refused.key, array_to_string(keys, ', ')
            USING ERRCODE = '22023';
    ELSIF refused.rule IS NOT NULL THEN
        RAISE EXCEPTION 'filter key "%" is %, but must be %', refused.key, refused.value, refused.rule
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._candidate_ids: narrows a selective filter down to a short list of candidate ids, mostly by an index.
--   queue    queue name
--   filter   as given to vtq.find, checked
--   states, at   of vtq._filter
--   returns  ids that include all matching queued messages; null if the filter is not selective enough
--   index    _<queue>_held, _<queue>_freed, _<queue>_lanes, _<queue>_arriving, _<queue>_line
-- This quickly finds five retrying messages among a million ready ones. Without candidates the table is read in the
-- order of msg_id, and that scan ends early only if many messages match.
CREATE OR REPLACE FUNCTION vtq._candidate_ids(queue text, filter jsonb, states text[], at timestamptz)
RETURNS bigint[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    max_ids CONSTANT integer := 5000;
    lane text := vtq._lane(filter ->> 'group_key', filter ->> 'exclusive_key');
    suspended_sql CONSTANT text := vtq._suspended_ids_sql(queue, filter);
    found text;
    ids bigint[];
BEGIN
    IF filter ? 'msg_id' THEN
        RETURN vtq._filter_ids(filter -> 'msg_id');
    ELSIF states && '{done,superseded}' THEN
        RETURN NULL;
    ELSIF filter ? 'unique_key' THEN
        found := 'SELECT m.msg_id FROM vtq.%1$I AS m WHERE m.unique_key = $1 AND vtq._holds_key(m)
            UNION ALL SELECT m.msg_id FROM vtq.%1$I AS m WHERE m.unique_key = $1 AND m.is_key_free';
    ELSIF lane IS NOT NULL THEN
        found := 'SELECT m.msg_id FROM vtq.%1$I AS m WHERE m.lane = $2 AND vtq._is_admitted(m)
            UNION ALL SELECT m.msg_id FROM vtq.%1$I AS m WHERE m.lane = $2 AND vtq._is_arriving(m)';
    ELSIF suspended_sql IS NOT NULL THEN
        found := replace(suspended_sql, '%', '%%');
    ELSIF states <@ '{delayed,retrying,waiting}' OR filter -> 'is_due' = 'false'
        OR filter ->> 'wait_reason' IN ('delayed', 'retrying', 'key_rate')
    THEN
        found := 'SELECT l.msg_id FROM vtq._queue AS q CROSS JOIN unnest(q.priorities) AS p (level) CROSS JOIN LATERAL (
            SELECT m.msg_id FROM vtq.%1$I AS m WHERE m.priority = p.level AND m.ready_at > $3 ORDER BY m.ready_at LIMIT $4
        ) AS l WHERE q.queue = $5';
    ELSIF filter ?| '{error_class,error_code,error_contains}'
        AND pg_relation_size(format('vtq.%I', queue || '_attempts')::regclass) <= pg_relation_size(format('vtq.%I', queue)::regclass)
    THEN
        -- No index covers errors, but one scan of the attempts is cheaper than a lookup for each message.
        found := 'SELECT a.msg_id FROM vtq.%2$I AS a WHERE ($6 IS NULL OR a.error_class = $6) AND ($7 IS NULL OR a.error_code = $7)
            AND ($8 IS NULL OR vtq._contains_text(a.error_message, $8))';
    ELSE
        RETURN NULL;
    END IF;
    EXECUTE format('SELECT ARRAY(SELECT f.msg_id FROM (' || found || ') AS f LIMIT $4)', queue, queue || '_attempts')
    INTO ids
    USING filter ->> 'unique_key', lane, at, max_ids + 1, queue, filter ->> 'error_class', filter ->> 'error_code',
        filter ->> 'error_contains';
    RETURN CASE WHEN cardinality(ids) <= max_ids THEN ids END;
END;
$$;

-- vtq._filter_ids: reads the msg_id of a filter.
--   value    a number, or an array of numbers
--   returns  the ids; null for any other value
-- It is PARALLEL SAFE because vtq._dlq_condition names it. A statement that names any other kind of function runs on
-- one core, even if it never calls it.
CREATE OR REPLACE FUNCTION vtq._filter_ids(value jsonb)
RETURNS bigint[]
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
    -- The aggregates run before the CASE, so the FILTER must keep invalid ids from the cast.
    SELECT CASE WHEN bool_and(w.is_id) THEN array_agg((n #>> '{}')::numeric::bigint) FILTER (WHERE w.is_id) END
    FROM jsonb_array_elements(CASE jsonb_typeof(value) WHEN 'array' THEN value ELSE jsonb_build_array(value) END) AS n
    CROSS JOIN LATERAL vtq._is_integer(n, 1, 9223372036854775807) AS w (is_id)
$$;

-- vtq._filter_instant: reads a timestamp from a filter.
--   filter     an object
--   key        the key to read
--   otherwise  the value if the key is absent
--   raises   22023 for a value that is not a timestamp
CREATE OR REPLACE FUNCTION vtq._filter_instant(filter jsonb, key text, otherwise timestamptz)
RETURNS timestamptz
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN coalesce((filter ->> key)::timestamptz, otherwise);
EXCEPTION WHEN datetime_field_overflow OR invalid_datetime_format THEN
    RAISE EXCEPTION 'filter key "%" is %, which is not a timestamp', key, left((filter -> key)::text, 80)
        USING ERRCODE = '22023';
END;
$$;

-- vtq._dlq_filter: validates and splits a dead-letter filter.
--   filter   as given to vtq.redrive_all
--   returns  dead_before, dead_after: timestamps, infinite if not given · rest: the other keys as given, and under block
--            the values that the header vtq_dead_letter must contain
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._dlq_filter(
    filter jsonb,
    OUT dead_before timestamptz,
    OUT dead_after timestamptz,
    OUT rest jsonb
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    keys CONSTANT text[] := '{reason,error_class,error_code,error_contains,cause,msg_id,batch_id,headers,message,dead_before,dead_after,min_attempts,
        unique_key,group_key,exclusive_key,search}';
    block_keys CONSTANT text[] := '{reason,error_class,error_code}';
BEGIN
    IF filter IS NULL OR jsonb_typeof(filter) <> 'object' THEN
        RAISE EXCEPTION 'filter % is not allowed: give an object such as {"reason": "worker_died"}',
            coalesce(left(filter::text, 80), 'null') USING ERRCODE = '22023';
    END IF;
    dead_before := vtq._filter_instant(filter, 'dead_before', 'infinity');
    dead_after := vtq._filter_instant(filter, 'dead_after', '-infinity');
    PERFORM vtq._check_filter(filter - block_keys, keys);
    IF filter ? 'cause' AND (filter ->> 'cause' ~ '^[0-9a-f]{8}$') IS NOT TRUE THEN
        RAISE EXCEPTION 'filter key "cause" is %, but must be a cause that vtq.dlq_causes returns, such as "3fa9c21b"',
            left((filter -> 'cause')::text, 80) USING ERRCODE = '22023';
    END IF;
    rest := (filter - block_keys - '{dead_before,dead_after}'::text[]) || jsonb_build_object(
        'block', (SELECT coalesce(jsonb_object_agg(f.key, f.value), '{}') FROM jsonb_each(filter) AS f WHERE f.key = ANY (block_keys))
    );
END;
$$;
