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
    query text;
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
            WHERE m.msg_id = ANY ($9)
        )$sql$, queue);
    END IF;
    IF criteria.is_archived THEN
        branches := branches || format($sql$(
            SELECT m.msg_id, CASE WHEN m.superseded_by IS NULL THEN 'done' ELSE 'superseded' END AS state, m.enqueued_at,
                NULL::timestamptz AS vt, m.archived_at, vtq._attempt(m) AS attempts, m.read_ct, m.priority,
                m.unique_key, m.group_key, m.exclusive_key, m.headers, m.message, NULL::text AS lane
            FROM vtq.%1$I AS m
            WHERE %2$s AND m.msg_id < $8
            ORDER BY m.msg_id DESC
            LIMIT %3$s
        )$sql$, queue || '_archive', vtq._archived_condition(queue), qty);
    END IF;
    query := format($sql$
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
        LIMIT %4$s
    $sql$, array_to_string(branches, ' UNION ALL '), vtq._last_error(queue), queue, qty);
    RETURN QUERY
    SELECT r.* FROM vtq._query_filtered(query, filter, criteria, coalesce(before_msg_id, 9223372036854775807), live_ids) AS r (
        msg_id bigint, state text, enqueued_at timestamptz, vt timestamptz, archived_at timestamptz, attempts integer,
        read_ct integer, priority smallint, unique_key text, group_key text, exclusive_key text, error_class text,
        error_code text, error_message text, headers jsonb, message jsonb
    );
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
    query text;
BEGIN
    IF criteria.is_live THEN
        query := format('SELECT count(*) FROM vtq.%I AS m WHERE %s', queue, vtq._queued_condition(queue, filter, criteria.next_ids));
        SELECT r.ct INTO live_ct FROM vtq._query_filtered(query, filter, criteria) AS r (ct bigint);
    END IF;
    IF criteria.is_archived THEN
        query := format('SELECT count(*) FROM vtq.%I AS m WHERE %s', queue || '_archive', vtq._archived_condition(queue));
        SELECT r.ct INTO archived_ct FROM vtq._query_filtered(query, filter, criteria) AS r (ct bigint);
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
    narrowed record := criteria;
    query text;
    ids bigint[];
BEGIN
    IF method = 'newest' AND suspended_sql IS NOT NULL THEN
        -- Suspended jobs are often the oldest messages, so the page starts at the newest of them.
        EXECUTE format('SELECT coalesce(max(s.msg_id) + 1, 0) FROM (%s) AS s WHERE s.msg_id < $1', suspended_sql)
        INTO before_msg_id USING before_msg_id;
    END IF;
    LOOP
        query := vtq._page_sql(method, queue, 'm', '{msg_id}', 'm.msg_id < $8', vtq._queued_condition(queue, filter, next_ids), qty);
        SELECT r.ids INTO ids FROM vtq._query_filtered(query, filter, criteria, before_msg_id) AS r (ids bigint[]);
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
            narrowed.states := NULL;
            query := vtq._page_sql('scan', queue, 'm', '{msg_id}', 'm.msg_id < $8', vtq._live_condition(queue, '{}'), max_candidates);
            SELECT r.ids INTO candidates FROM vtq._query_filtered(query, filter, narrowed, before_msg_id) AS r (ids bigint[]);
            PERFORM set_config('enable_seqscan', 'off', true);
            narrowed.states := criteria.states;
            narrowed.few := candidates;
            query := vtq._page_sql('index', queue, 'm', '{msg_id}', 'm.msg_id < $8', vtq._queued_condition(queue, filter, next_ids), qty);
            SELECT r.ids INTO ids FROM vtq._query_filtered(query, filter, narrowed, before_msg_id) AS r (ids bigint[]);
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
