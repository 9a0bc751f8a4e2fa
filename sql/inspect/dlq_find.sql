-- Finding dead letters by filter, and grouping them by cause.

-- vtq.dlq_causes: groups a queue's dead letters by cause, most frequent first.
--   queue    queue name
--   filter   as in vtq.redrive_all
--   qty      the maximum number of causes, 1 to 10000
--   returns  one row per cause. cause: eight hex digits, for use in a filter · letter_ct: how many · first_dead_at,
--            last_dead_at · msg_id: an example · reason .. error_message: from that example
--   raises   VT001, 22023, VT004; 55P03 where another session has locked the table for over a second
CREATE OR REPLACE FUNCTION vtq.dlq_causes(queue text, filter jsonb DEFAULT '{}', qty integer DEFAULT 20)
RETURNS TABLE (
    cause text,
    letter_ct bigint,
    first_dead_at timestamptz,
    last_dead_at timestamptz,
    msg_id bigint,
    reason text,
    error_class text,
    error_code text,
    error_message text
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    criteria record := vtq._dlq_filter(filter);
BEGIN
    PERFORM vtq._check_dlq(queue);
    PERFORM vtq._check_qty(qty);
    RETURN QUERY EXECUTE format($sql$
        SELECT c.cause, c.letter_ct, c.first_dead_at, c.last_dead_at, c.msg_id,
            b.block ->> 'reason', b.block ->> 'error_class', b.block ->> 'error_code', b.block ->> 'error_message'
        FROM (
            SELECT l.cause, count(*) AS letter_ct, min(l.dead_lettered_at) AS first_dead_at,
                max(l.dead_lettered_at) AS last_dead_at, max(l.msg_id) AS msg_id
            -- Without OFFSET the planner expects as many causes as there are different headers, and sorts all rows.
            -- A plain OFFSET 0 needs a cast, which keeps the counting on one core.
            FROM (SELECT %2$s AS cause, d.dead_lettered_at, d.msg_id FROM vtq.%1$I AS d WHERE %3$s OFFSET bigint '0') AS l
            GROUP BY 1
            ORDER BY 2 DESC, 4 DESC, 1
            LIMIT $4
        ) AS c
        CROSS JOIN LATERAL (
            -- After a worker crash, the error in the block belongs to an earlier attempt.
            SELECT CASE
                WHEN l.block ->> 'reason' IN ('worker_died', 'never_started') THEN l.block - '{error_class,error_code,error_message}'::text[]
                ELSE l.block
            END AS block
            FROM (SELECT d.headers -> 'vtq_dead_letter' AS block FROM vtq.%1$I AS d WHERE d.msg_id = c.msg_id) AS l
        ) AS b
        ORDER BY 2 DESC, 4 DESC, 1
    $sql$, queue || '_dlq', vtq._cause_of(), vtq._dlq_condition())
    USING criteria.dead_before, criteria.dead_after, criteria.rest, qty;
END;
$$;

COMMENT ON FUNCTION vtq.dlq_causes(text, jsonb, integer)
    IS 'Groups a queue''s dead letters by cause, most frequent first: SELECT * FROM vtq.dlq_causes(''orders'').';

-- vtq.dlq_find: lists one page of the dead letters that match a filter, newest first.
--   queue    queue name
--   filter   as in vtq.redrive_all
--   qty      the page size, 1 to 10000
--   before_dead_lettered_at, before_msg_id
--            the last row of the previous page; null for the first page
--   returns  one row per dead letter; reason .. error_message come from its block
--   index    _<queue>_dlq_age, as in vtq._page_sql
--   raises   VT001, 22023, VT004; 55P03 where another session has locked the table for over a second
CREATE OR REPLACE FUNCTION vtq.dlq_find(
    queue text,
    filter jsonb,
    qty integer DEFAULT 50,
    before_dead_lettered_at timestamptz DEFAULT NULL,
    before_msg_id bigint DEFAULT NULL
)
RETURNS TABLE (
    msg_id bigint,
    dead_lettered_at timestamptz,
    enqueued_at timestamptz,
    attempts integer,
    read_ct integer,
    redrives integer,
    reason text,
    error_class text,
    error_message text
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
SET parallel_setup_cost = 1000
-- An inspection gives up after a second instead of waiting for a lock.
SET lock_timeout = '1s'
AS $$
DECLARE
    criteria record := vtq._dlq_filter(filter);
    -- These keys have an index, which the planner uses if it is cheaper.
    method text := CASE WHEN filter ?| '{msg_id,group_key}' OR criteria.rest = '{"block": {}}' THEN 'index' ELSE 'newest' END;
    ids bigint[];
BEGIN
    PERFORM vtq._check_dlq(queue);
    PERFORM vtq._check_qty(qty);
    LOOP
        EXECUTE vtq._page_sql(
            method, queue || '_dlq', 'd', '{dead_lettered_at,msg_id}',
            '(d.dead_lettered_at, d.msg_id) < ($4, $5) AND d.dead_lettered_at < $1 AND d.dead_lettered_at > $2', vtq._dlq_condition(), qty
        ) INTO ids
        USING criteria.dead_before, criteria.dead_after, criteria.rest,
            coalesce(before_dead_lettered_at, 'infinity'), coalesce(before_msg_id, 9223372036854775807);
        EXIT WHEN method <> 'newest' OR cardinality(ids) = qty;
        method := CASE WHEN cardinality(ids) > qty / 10 THEN 'index' ELSE 'scan' END;
        -- The planner underestimates the cost of testing the headers, and would scan on one core.
        PERFORM set_config('enable_seqscan', 'on', true), set_config('parallel_setup_cost', '0', true) WHERE method = 'scan';
    END LOOP;
    PERFORM set_config('enable_seqscan', 'off', true), set_config('parallel_setup_cost', '1000', true);
    RETURN QUERY EXECUTE format($sql$
        SELECT d.msg_id, d.dead_lettered_at, d.enqueued_at,
            -- The block has the exact count: unlike the columns, it leaves out a last delivery that never started.
            CASE jsonb_typeof(b.block -> 'attempts')
                WHEN 'number' THEN (b.block ->> 'attempts')::integer ELSE vtq._attempt(d)
            END, d.read_ct,
            vtq._redrive_ct(d.headers), b.block ->> 'reason', b.block ->> 'error_class',
            b.block ->> 'error_message'
        FROM vtq.%1$I AS d
        CROSS JOIN LATERAL (SELECT d.headers -> 'vtq_dead_letter' AS block) AS b
        WHERE d.msg_id = ANY ($1)
        ORDER BY d.dead_lettered_at DESC, d.msg_id DESC
    $sql$, queue || '_dlq') USING ids;
END;
$$;

COMMENT ON FUNCTION vtq.dlq_find(text, jsonb, integer, timestamptz, bigint)
    IS 'Lists the dead letters that match a filter, newest first: SELECT * FROM vtq.dlq_find(''orders'', ''{"reason": "worker_died"}'').';

-- vtq.dlq_count: counts the dead letters that match a filter.
--   queue    queue name
--   filter   as in vtq.redrive_all
--   returns  the exact count
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.dlq_count(queue text, filter jsonb DEFAULT '{}')
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    criteria record := vtq._dlq_filter(filter);
    dead_ct bigint;
BEGIN
    PERFORM vtq._check_dlq(queue);
    EXECUTE format('SELECT count(*) FROM vtq.%I AS d WHERE %s', queue || '_dlq', vtq._dlq_condition())
    INTO dead_ct USING criteria.dead_before, criteria.dead_after, criteria.rest;
    RETURN dead_ct;
END;
$$;

COMMENT ON FUNCTION vtq.dlq_count(text, jsonb) IS 'Counts the dead letters that match a filter.';

-- vtq._cause_of: the cause of a dead letter.
--   returns  SQL about a row d: the cause stored in its block, or computed if an older vtq dead-lettered it
CREATE OR REPLACE FUNCTION vtq._cause_of()
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT $sql$coalesce(d.headers #>> '{vtq_dead_letter,cause}', vtq._cause(
                    d.headers #>> '{vtq_dead_letter,reason}', d.headers #>> '{vtq_dead_letter,error_class}',
                    d.headers #>> '{vtq_dead_letter,error_code}', d.headers #>> '{vtq_dead_letter,error_message}'
                ))$sql$
$$;
