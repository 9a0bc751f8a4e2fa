-- Finding and counting queued and archived messages with a filter.

-- vtq.find: lists one page of the messages that match a filter, newest first.
--   queue    queue name
--   filter   any of these keys; a message must match all of them.
--            state: one state, or an array: ready, in_flight, delayed, retrying, waiting, exhausted, expired for queued
--            messages, done for archived ones, superseded for both; default: all queued messages · msg_id: one, or an array ·
--            batch_id · is_due · min_attempts · sent_before, sent_after: timestamps · unique_key, group_key, exclusive_key ·
--            error_class, error_code: of the last error · error_contains: text in the last error's message, in any case ·
--            headers, message: JSON that they must contain · wait_reason, step: as in vtq.wait_reasons ·
--            search: a value as in vtq.search
--   qty      the maximum number of messages, 1 to 10000
--   before_msg_id
--            the last message of the previous page; null: the first page
--   returns  one row per message. vt: when it becomes visible or due; null while it waits for its turn, and once it is
--            archived · archived_at: null for queued messages · error_class .. error_message: the last error since it was
--            sent or redriven
--   index    primary keys; see vtq._candidate_ids and vtq._find_live_ids
--   raises   VT001, 22023; 55P03 where another session has locked the table for over a second
CREATE OR REPLACE FUNCTION vtq.find(
    queue text,
    filter jsonb DEFAULT '{}',
    qty integer DEFAULT 50,
    before_msg_id bigint DEFAULT NULL
)
RETURNS TABLE (
    msg_id bigint,
    state text,
    enqueued_at timestamptz,
    vt timestamptz,
    archived_at timestamptz,
    attempts integer,
    read_ct integer,
    priority smallint,
    unique_key text,
    group_key text,
    exclusive_key text,
    error_class text,
    error_code text,
    error_message text,
    headers jsonb,
    message jsonb
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
-- An inspection gives up after a second instead of waiting for a lock.
SET lock_timeout = '1s'
AS $$
DECLARE
    criteria record := vtq._filter(queue, filter);
    branches text[];
    live_ids bigint[];
BEGIN
    PERFORM vtq._check_qty(qty);
    IF criteria.is_live THEN
        live_ids := vtq._find_live_ids(queue, filter, qty, coalesce(before_msg_id, 9223372036854775807), criteria);
        branches := branches || format($sql$(
            SELECT m.msg_id, vtq._state(m, %1$L, $3, $2) AS state, m.enqueued_at,
                CASE WHEN NOT vtq._awaits_turn(m) THEN greatest(m.ready_at, m.vt) WHEN vtq._due_at(m) > $2 THEN vtq._due_at(m) END AS vt,
                NULL::timestamptz AS archived_at, vtq._attempt(m) AS attempts, m.read_ct, m.priority, m.unique_key,
                m.group_key, m.exclusive_key, m.headers, coalesce(m.message, 'null') AS message, m.lane
            FROM vtq.%1$I AS m
            WHERE m.msg_id = ANY ($10)
        )$sql$, queue);
    END IF;
    IF criteria.is_archived THEN
        branches := branches || format($sql$(
            SELECT m.msg_id, CASE WHEN m.superseded_by IS NULL THEN 'done' ELSE 'superseded' END AS state, m.enqueued_at,
                NULL::timestamptz AS vt, m.archived_at, vtq._attempt(m) AS attempts, m.read_ct, m.priority,
                m.unique_key, m.group_key, NULL::text AS exclusive_key, m.headers, m.message, NULL::text AS lane
            FROM vtq.%1$I AS m
            WHERE %2$s AND m.msg_id < $8
            ORDER BY m.msg_id DESC
            LIMIT $9
        )$sql$, queue || '_archive', vtq._archived_condition(queue));
    END IF;
    RETURN QUERY EXECUTE format($sql$
        WITH page AS MATERIALIZED (%1$s),
        next AS MATERIALIZED (
            SELECT jsonb_object_agg(n.msg_id, n.state) AS states
            FROM vtq._next_in_lanes(%3$L, vtq._setting(%3$L), ARRAY(SELECT p.lane FROM page AS p WHERE p.state = 'waiting'), $2) AS n
        )
        SELECT m.msg_id, coalesce((SELECT n.states ->> m.msg_id::text FROM next AS n), m.state), m.enqueued_at, m.vt, m.archived_at, m.attempts, m.read_ct, m.priority, m.unique_key,
            m.group_key, m.exclusive_key, e.error_class, e.error_code, e.error_message, m.headers, m.message
        FROM page AS m
        LEFT JOIN LATERAL %2$s AS e ON true
        ORDER BY m.msg_id DESC
        LIMIT $9
    $sql$, array_to_string(branches, ' UNION ALL '), vtq._last_error(queue), queue)
    USING filter, criteria.at, criteria.max_attempts, criteria.states, criteria.few, criteria.sent_after, criteria.sent_before,
        coalesce(before_msg_id, 9223372036854775807), qty, live_ids;
END;
$$;

COMMENT ON FUNCTION vtq.find(text, jsonb, integer, bigint)
    IS 'Lists the messages that match a filter, newest first: SELECT * FROM vtq.find(''orders'', ''{"state": "retrying"}'').';

-- vtq.count: counts the messages that match a filter.
--   queue    queue name
--   filter   as in vtq.find
--   returns  the exact count
--   raises   VT001, 22023; 55P03 where another session has locked the table for over a second
CREATE OR REPLACE FUNCTION vtq.count(queue text, filter jsonb DEFAULT '{}')
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    criteria record := vtq._filter(queue, filter, is_exhaustive => true);
    live_ct bigint := 0;
    archived_ct bigint := 0;
BEGIN
    IF criteria.is_live THEN
        EXECUTE format(
            'SELECT count(*) FROM vtq.%I AS m WHERE %s', queue, vtq._queued_condition(queue, filter, criteria.next_ids)
        )
        INTO live_ct
        USING filter, criteria.at, criteria.max_attempts, criteria.states, criteria.few, criteria.sent_after, criteria.sent_before;
    END IF;
    IF criteria.is_archived THEN
        EXECUTE format('SELECT count(*) FROM vtq.%I AS m WHERE %s', queue || '_archive', vtq._archived_condition(queue))
        INTO archived_ct
        USING filter, criteria.at, criteria.max_attempts, criteria.states, criteria.few, criteria.sent_after, criteria.sent_before;
    END IF;
    RETURN live_ct + archived_ct;
END;
$$;

COMMENT ON FUNCTION vtq.count(text, jsonb) IS 'Counts the messages that match a vtq.find filter.';

-- vtq._find_live_ids: finds one page of the queued messages that match a filter.
--   queue, filter, qty, before_msg_id   as in vtq.find, checked
--   criteria   the result of vtq._filter
--   returns  their IDs
--   index    as in vtq._page_sql
CREATE OR REPLACE FUNCTION vtq._find_live_ids(queue text, filter jsonb, qty integer, before_msg_id bigint, criteria record)
RETURNS bigint[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    next_ids bigint[] := criteria.next_ids;
    method text := CASE WHEN criteria.few IS NULL THEN 'newest' ELSE 'index' END;
    max_candidates CONSTANT integer := 5000;
    suspended_sql CONSTANT text := vtq._suspended_ids_sql(queue, filter);
    candidates bigint[];
    ids bigint[];
BEGIN
    IF method = 'newest' AND suspended_sql IS NOT NULL THEN
        -- Suspended jobs are often the oldest messages, so the page starts at the newest of them.
        EXECUTE format('SELECT coalesce(max(s.msg_id) + 1, 0) FROM (%s) AS s WHERE s.msg_id < $1', suspended_sql)
        INTO before_msg_id USING before_msg_id;
    END IF;
    LOOP
        EXECUTE vtq._page_sql(
            method, queue, 'm', '{msg_id}', 'm.msg_id < $8', vtq._queued_condition(queue, filter, next_ids), qty
        ) INTO ids
        USING filter, criteria.at, criteria.max_attempts, criteria.states, criteria.few, criteria.sent_after, criteria.sent_before,
            before_msg_id;
        EXIT WHEN method <> 'newest' OR cardinality(ids) = qty;
        IF next_ids IS NULL AND (
            criteria.states && '{ready,waiting}' AND filter - 'state' = '{}' OR filter = '{"wait_reason": "key"}'
        ) THEN
            -- Checking each lane once is now cheaper than checking each message.
            next_ids := (vtq._filter(queue, filter, is_exhaustive => true)).next_ids;
        END IF;
        -- Only the index can stop at the end of the page, which matters if each row needs a lookup.
        method := CASE
            WHEN cardinality(ids) > qty / 10 OR filter ?| '{error_class,error_code,error_contains}' THEN 'index'
            WHEN filter ?| '{wait_reason,step}' THEN 'index'
            WHEN next_ids IS NULL AND criteria.states && '{ready,waiting}' AND NOT filter ?| '{headers,message}' THEN 'index'
            ELSE 'scan'
        END;
        IF method = 'scan' AND criteria.states && '{ready,waiting}' AND filter ?| '{headers,message}' THEN
            -- A flood can have a million matches, and these states are costly. So first check only the newest of them.
            PERFORM set_config('enable_seqscan', 'on', true);
            EXECUTE vtq._page_sql('scan', queue, 'm', '{msg_id}', 'm.msg_id < $8', vtq._live_condition(queue, '{}'), max_candidates)
            INTO candidates
            USING filter, criteria.at, criteria.max_attempts, NULL::text[], criteria.few, criteria.sent_after, criteria.sent_before,
                before_msg_id;
            PERFORM set_config('enable_seqscan', 'off', true);
            EXECUTE vtq._page_sql(
                'index', queue, 'm', '{msg_id}', 'm.msg_id < $8', vtq._queued_condition(queue, filter, next_ids), qty
            ) INTO ids
            USING filter, criteria.at, criteria.max_attempts, criteria.states, candidates, criteria.sent_after, criteria.sent_before,
                before_msg_id;
            EXIT WHEN cardinality(ids) = qty OR cardinality(candidates) < max_candidates;
        END IF;
        PERFORM set_config('enable_seqscan', (method = 'scan')::text, true);
    END LOOP;
    RETURN ids;
END;
$$;

-- vtq._page_sql: the statement that finds the IDs of one page of a search.
--   method     index: reads the table in the order of its index until the page is full · newest: the same, but only
--              about 5000 rows · scan: reads all rows in physical order, which needs enable_seqscan
--   relation, alias   the table without its schema, and its name in the SQL of the other arguments
--   keys       the columns of an index. The page is in their descending order
--   bounds     the condition on the keys
--   condition  the other conditions
--   qty        the page size
--   returns  a query for one array of IDs
-- A search tries the newest rows first, and scans the table if they have few matches. A scan can use several cores, and
-- costs a fraction of the index for each row. An index for each filter would slow down sends and failures.
CREATE OR REPLACE FUNCTION vtq._page_sql(method text, relation text, alias text, keys text[], bounds text, condition text, qty integer)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT format(
        CASE method
            -- OFFSET 0 keeps the planner from reordering the join.
            WHEN 'newest' THEN 'SELECT ARRAY(
                SELECT %2$s.msg_id
                FROM (SELECT ctid AS location, %7$s FROM vtq.%1$I AS %2$s WHERE %4$s ORDER BY %3$s LIMIT %6$s + 5000) AS %2$s
                CROSS JOIN LATERAL (SELECT FROM vtq.%1$I AS %2$s WHERE %2$s.ctid = location AND %5$s OFFSET 0) AS matched
                ORDER BY %3$s LIMIT %6$s
            )'
            ELSE 'SELECT ARRAY(SELECT %2$s.msg_id FROM vtq.%1$I AS %2$s WHERE %4$s AND %5$s ORDER BY %3$s LIMIT %6$s)'
        END,
        relation, alias,
        -- An index has nulls first in descending order, so none provides the order of a scan.
        (SELECT string_agg(format('%s.%s DESC %s', alias, k.name, CASE WHEN method = 'scan' THEN 'NULLS LAST' END), ', ' ORDER BY k.position)
        FROM unnest(keys) WITH ORDINALITY AS k (name, position)),
        bounds, condition, qty, array_to_string(keys, ', ')
    )
$$;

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
--   index    _<queue>_unique, _<queue>_freed, _<queue>_lanes, _<queue>_arriving, _<queue>_line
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

-- vtq._queued_condition: vtq._live_condition with the keys wait_reason and step.
CREATE OR REPLACE FUNCTION vtq._queued_condition(queue text, filter jsonb, next_ids bigint[])
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT vtq._live_condition(queue, next_ids) || vtq._wait_condition(queue, filter, next_ids)
$$;

-- vtq._live_condition: the SQL condition that selects the queued messages that match a filter.
--   queue    queue name
--   next_ids   as vtq._filter returns them
--   returns  SQL about a row m of the queue, with $1 for the filter, and $2 to $7 for at, max_attempts, states, few,
--            sent_after and sent_before of vtq._filter
-- A key that the filter does not have costs nothing: the planner knows the parameters, and removes its condition.
CREATE OR REPLACE FUNCTION vtq._live_condition(queue text, next_ids bigint[])
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$%1$s
                AND ($1 -> 'exclusive_key' IS NULL OR m.exclusive_key = $1 ->> 'exclusive_key')
                AND ($1 -> 'batch_id' IS NULL OR m.batch_id = ($1 -> 'batch_id')::bigint)
                AND ($1 -> 'is_due' IS NULL OR ($1 -> 'is_due')::boolean <> coalesce(vtq._due_at(m) > $2, false))
                -- All these states imply a time in the future, which is cheaper to test than the state.
                AND (NOT coalesce($4 <@ '{in_flight,delayed,retrying,waiting}', false) OR m.vt > $2 OR m.ready_at > $2)
                AND ($4 IS DISTINCT FROM '{in_flight}' OR m.ready_at <= $2)
                -- So are the rules of these three, which do not depend on the message's lane.
                AND (
                    NOT coalesce($4 <@ '{exhausted,expired,superseded}', false) OR 'exhausted' = ANY ($4) AND vtq._is_exhausted(m, $3)
                    OR 'expired' = ANY ($4) AND vtq._deadline(m) <= $2 OR 'superseded' = ANY ($4) AND m.is_key_free
                )
                AND ($4 IS NULL OR vtq._state(m, %4$L, $3, $2, %2$s) = ANY ($4))
                AND (NOT $1 ?| '{error_class,error_code,error_contains}' OR m.read_ct > 0 AND %3$s)
                AND ($1 -> 'search' IS NULL OR %5$s)$sql$,
        vtq._common_condition(), vtq._next_ids_sql(queue, next_ids), vtq._error_condition(queue), queue,
        vtq._search_condition(queue, 'live', '$1 ->> ''search'''))
$$;

-- vtq._archived_condition: the SQL condition that selects the archived messages that match a filter.
--   queue    queue name
--   returns  SQL about a row m of the archive, with $1 to $7 as in vtq._live_condition. The archive has no exclusive_key
CREATE OR REPLACE FUNCTION vtq._archived_condition(queue text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$%1$s
                AND NOT $1 ?| '{exclusive_key,wait_reason,step}' AND ($1 -> 'is_due' = 'false') IS NOT TRUE
                AND ($1 -> 'batch_id' IS NULL OR m.headers -> 'vtq_batch_id' = $1 -> 'batch_id')
                AND CASE WHEN m.superseded_by IS NULL THEN 'done' ELSE 'superseded' END = ANY ($4)
                AND (NOT $1 ?| '{error_class,error_code,error_contains}' OR %2$s)
                AND ($1 -> 'search' IS NULL OR %3$s)$sql$,
        vtq._common_condition(), vtq._error_condition(queue), vtq._search_condition(queue, 'archive', '$1 ->> ''search'''))
$$;

-- vtq._common_condition: the part of a filter's condition that is the same for queued and archived messages.
--   returns  SQL about a row m, with $1 and $5 to $7 as in vtq._live_condition
CREATE OR REPLACE FUNCTION vtq._common_condition()
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT $sql$($6 IS NULL OR m.enqueued_at > $6)
                AND ($7 IS NULL OR m.enqueued_at < $7)
                AND ($1 -> 'min_attempts' IS NULL OR vtq._attempt(m) >= ($1 ->> 'min_attempts')::numeric)
                AND ($1 -> 'unique_key' IS NULL OR m.unique_key = $1 ->> 'unique_key')
                AND ($1 -> 'group_key' IS NULL OR m.group_key = $1 ->> 'group_key')
                AND ($1 -> 'headers' IS NULL OR m.headers @> ($1 -> 'headers'))
                AND ($1 -> 'message' IS NULL OR m.message @> ($1 -> 'message'))
                AND ($5 IS NULL OR m.msg_id = ANY ($5))$sql$
$$;

-- vtq._error_condition: whether a message's last error has the class, the code and the text that a filter asks for.
--   queue    queue name
--   returns  SQL about a row m, with $1 for the filter
CREATE OR REPLACE FUNCTION vtq._error_condition(queue text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$EXISTS (
                    SELECT FROM %s AS e
                    WHERE ($1 -> 'error_class' IS NULL OR e.error_class = $1 ->> 'error_class')
                        AND ($1 -> 'error_code' IS NULL OR e.error_code = $1 ->> 'error_code')
                        AND ($1 -> 'error_contains' IS NULL OR vtq._contains_text(e.error_message, $1 ->> 'error_contains'))
                )$sql$, vtq._last_error(queue))
$$;

-- vtq._contains_text: whether a text contains another, ignoring case. No character is a wildcard.
-- It has no settings, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._contains_text(haystack text, needle text)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
AS $$
    SELECT strpos(lower(haystack), lower(needle)) > 0
$$;

-- vtq._last_error: the last error of a message since it was sent or redriven.
--   queue    queue name
--   returns  a subquery about a row m, of one row or none
--   index    primary key of vtq.<queue>_attempts, one lookup per message
-- The delivery after which a message was dead-lettered has no vt in its row. If no error was recorded after that row,
-- all errors date from before the redrive, and none is returned.
CREATE OR REPLACE FUNCTION vtq._last_error(queue text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$(
                    SELECT l.error_class, l.error_code, l.error_message
                    FROM (
                        SELECT a.error_class, a.error_code, a.error_message, d.is_dead_lettered
                        FROM vtq.%1$I AS a
                        CROSS JOIN LATERAL (
                            SELECT a.vt IS NULL AND a.outcome NOT IN ('late_success', 'late_failure') AS is_dead_lettered
                        ) AS d
                        WHERE a.msg_id = m.msg_id
                            AND (d.is_dead_lettered OR coalesce(a.error_class, a.error_code, a.error_message) IS NOT NULL)
                        ORDER BY a.read_ct DESC
                        LIMIT 1
                    ) AS l
                    WHERE NOT l.is_dead_lettered
                )$sql$, queue || '_attempts')
$$;
