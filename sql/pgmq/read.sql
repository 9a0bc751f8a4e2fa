-- PGMQ's read, read_with_poll and pop.

-- pgmq.read: hides up to qty messages for some seconds, and returns them.
--   vt           seconds; 0 and less count the read and hide nothing
--   qty          the maximum number of messages; null: all
--   conditional  only messages that contain this JSON
--   returns  the messages, the one that has been ready longest first
--   writes   as vtq.read and pgmq._record_read
--   raises   42P01
-- A call within the limits of vtq.read goes to the queue's own read, which a session plans once and which costs no more
-- for a batch. Any other call picks the messages and then leases them.
CREATE OR REPLACE FUNCTION pgmq.read(queue_name text, vt integer, qty integer, conditional jsonb DEFAULT '{}')
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass := pgmq._table(queue_name);
    found_ct integer;
BEGIN
    IF vt BETWEEN 1 AND 43200 AND qty BETWEEN 1 AND 10000 AND conditional = '{}' AND NOT pgmq._is_bound(relation) THEN
        RETURN QUERY EXECUTE 'SELECT * FROM ' || pgmq._per_queue_function(pgmq._queue(queue_name), 'read') || '($1, $2)'
        USING make_interval(secs => vt), qty;
    ELSE
        RETURN QUERY SELECT * FROM pgmq._lease(
            relation, queue_name, pgmq._pick(relation, queue_name, qty, nullif(conditional, '{}')), vt
        );
    END IF;
    IF NOT pgmq._is_recorded(queue_name) THEN
        GET DIAGNOSTICS found_ct = ROW_COUNT;
        PERFORM pgmq._record_read(queue_name, found_ct);
    END IF;
END;
$$;

COMMENT ON FUNCTION pgmq.read(text, integer, integer, jsonb)
    IS 'Hides up to qty messages for vt seconds, and returns them: SELECT * FROM pgmq.read(''orders'', 30, 10).';

-- pgmq.read_with_poll: the same, and waits for messages where there are none.
--   max_poll_seconds   how long to wait
--   poll_interval_ms   the interval between polls
CREATE OR REPLACE FUNCTION pgmq.read_with_poll(
    queue_name text,
    vt integer,
    qty integer,
    max_poll_seconds integer DEFAULT 5,
    poll_interval_ms integer DEFAULT 100,
    conditional jsonb DEFAULT '{}'
)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    until timestamptz := clock_timestamp() + make_interval(secs => max_poll_seconds);
BEGIN
    LOOP
        RETURN QUERY SELECT * FROM pgmq.read(queue_name, vt, qty, conditional);
        EXIT WHEN FOUND OR NOT pgmq._waits(until, poll_interval_ms);
    END LOOP;
END;
$$;

COMMENT ON FUNCTION pgmq.read_with_poll(text, integer, integer, integer, integer, jsonb)
    IS 'Like pgmq.read, but waits up to max_poll_seconds for messages.';

-- pgmq.pop: deletes up to qty messages, and returns them.
--   returns  the messages as they were; read_ct does not count this
CREATE OR REPLACE FUNCTION pgmq.pop(queue_name text, qty integer DEFAULT 1)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass := pgmq._table(queue_name);
    ids bigint[] := pgmq._pick(relation, queue_name, qty, NULL);
BEGIN
    -- The queue may have been recreated during a wait.
    relation := pgmq._table(queue_name);
    RETURN QUERY EXECUTE format(
        'SELECT m.msg_id, m.read_ct, m.enqueued_at, m.last_read_at, m.vt, m.message, m.headers'
        ' FROM %s AS m WHERE m.msg_id = ANY ($1) ORDER BY m.msg_id', pgmq._readable_table(relation, queue_name)
    ) USING ids;
    PERFORM pgmq._remove(relation, queue_name, ids, 'remove');
    IF NOT pgmq._is_recorded(queue_name) THEN
        PERFORM pgmq._record_read(queue_name, 0);
    END IF;
END;
$$;

COMMENT ON FUNCTION pgmq.pop(text, integer) IS 'Deletes up to qty messages, and returns them.';

-- pgmq._readable_table: the name of the table in which the caller reads a queue's messages.
--   relation, queue_name   as in pgmq._pick
-- vtq's grants cover only the table in schema vtq.
CREATE OR REPLACE FUNCTION pgmq._readable_table(relation regclass, queue_name text)
RETURNS text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN CASE WHEN pgmq._is_bound(relation) THEN relation::text ELSE format('vtq.%I', pgmq._queue(queue_name)) END;
END;
$$;

-- pgmq._pick: locks the next deliverable messages.
--   relation     the queue's table in schema pgmq
--   queue_name   the name as given
--   qty          the maximum number of messages; null: all
--   filter       only messages that contain this JSON; null: any
--   returns  their msg_ids
-- For a role that has to go through the table (see pgmq._is_bound), only vt counts: vtq's limits, pause and expiry do
-- not apply.
CREATE OR REPLACE FUNCTION pgmq._pick(relation regclass, queue_name text, qty integer, filter jsonb)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    ids bigint[];
BEGIN
    IF pgmq._is_bound(relation) THEN
        EXECUTE format(
            'SELECT array_agg(p.msg_id) FROM (SELECT m.msg_id FROM %s AS m WHERE m.vt <= $1 AND ($2 IS NULL OR m.message @> $2)'
            ' AND NOT pgmq._is_cancelled(m.headers) ORDER BY m.msg_id LIMIT greatest($3, 0) FOR UPDATE SKIP LOCKED) AS p', relation
        ) INTO ids USING clock_timestamp(), filter, qty;
    ELSE
        EXECUTE 'SELECT ' || pgmq._per_queue_function(pgmq._queue(queue_name), 'pick') || '($1, $2)' INTO ids USING qty, filter;
    END IF;
    IF ids = '{}' THEN
        PERFORM pgmq._after_empty_read(relation, queue_name);
    END IF;
    RETURN ids;
END;
$$;

-- pgmq._is_cancelled: as vtq._is_cancelled, for a row of a queue's table in schema pgmq, which lacks vtq's columns.
-- A plain SQL expression without SET, so that the planner inlines it. The planner expects @> to match few rows. It would expect
-- a test for null to match nearly all, and sort the whole queue for a read.
CREATE OR REPLACE FUNCTION pgmq._is_cancelled(headers jsonb)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
AS $$
    SELECT (headers @> '{"vtq_cancelled": true}') IS TRUE
$$;

-- pgmq._after_empty_read: frees the keys of a queue and finishes its batches, as an empty vtq.read does.
--   relation, queue_name   as in pgmq._pick
CREATE OR REPLACE FUNCTION pgmq._after_empty_read(relation regclass, queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    queue text;
    setting record;
    after_ready_at timestamptz[];
    after_msg_id bigint[];
BEGIN
    IF pgmq._is_bound(relation) THEN
        RETURN;
    END IF;
    queue := pgmq._queue(queue_name);
    IF pg_relation_size(to_regclass(format('vtq.%I', '_' || queue || '_lanes')), 'main') = vtq._empty_index_size() THEN
        PERFORM vtq._sweep_batches(queue) WHERE pg_relation_size(to_regclass('vtq._batch_count'), 'main') > 0;
        RETURN;
    END IF;
    setting := vtq._setting(queue);
    IF vtq._may_have_mark(queue) THEN
        SELECT s.* INTO after_ready_at, after_msg_id FROM vtq._low_water_start(queue, setting.priorities) AS s;
    END IF;
    -- A filter or a group may have left a backlog, as skipped suspects do.
    EXECUTE format(
        'SELECT %s($1, $2, $3, $4, $5, has_mark => $3 IS NOT NULL, leased_ct => 0, is_full => false, skips_suspects => true)',
        vtq._per_queue_function(queue, 'tidy_v2')
    ) USING setting.priorities, setting.max_attempts::integer, after_ready_at, after_msg_id, clock_timestamp();
END;
$$;

-- pgmq._lease: delivers messages.
--   relation, queue_name   as in pgmq._pick
--   msg_ids   picked by the caller; those that another reader has taken since are skipped
--   vt        for how many seconds they are hidden
CREATE OR REPLACE FUNCTION pgmq._lease(relation regclass, queue_name text, msg_ids bigint[], vt integer)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    started timestamptz := clock_timestamp();
BEGIN
    IF pgmq._is_bound(relation) THEN
        RETURN QUERY EXECUTE format(
            'UPDATE %s AS m SET vt = $2 + $3, read_ct = m.read_ct + 1, last_read_at = $2 WHERE m.msg_id = ANY ($1) AND m.vt <= $2'
            ' AND NOT pgmq._is_cancelled(m.headers)'
            ' RETURNING m.msg_id, m.read_ct, m.enqueued_at, m.last_read_at, m.vt, m.message, m.headers', pgmq._table(queue_name)
        ) USING msg_ids, started, make_interval(secs => vt);
    ELSE
        RETURN QUERY EXECUTE 'SELECT * FROM ' || pgmq._per_queue_function(pgmq._queue(queue_name), 'lease') || '($1, $2)'
        USING msg_ids, make_interval(secs => vt);
    END IF;
END;
$$;

-- pgmq._waits: sleeps for one poll interval.
--   until            the deadline
--   interval_ms      the poll interval
--   returns  false, without sleeping, if the deadline has passed
CREATE OR REPLACE FUNCTION pgmq._waits(until timestamptz, interval_ms integer)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF clock_timestamp() < until THEN
        PERFORM pg_sleep(interval_ms / 1000.0);
        RETURN true;
    END IF;
    RETURN false;
END;
$$;
