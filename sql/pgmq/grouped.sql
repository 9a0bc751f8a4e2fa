-- PGMQ's grouped reads. Messages with the same header x-pgmq-group are read in order, and all without it form one group.
--
-- A group waits while its first message is hidden or another transaction is reading it. vtq's native groups (group_key)
-- are separate. They apply to every reader, and need no scan of the queue.

-- pgmq._read_grouped: reads messages in groups.
--   queue_name, vt   as in pgmq.read
--   qty        the maximum number of messages
--   strategy   group: all of the first group, then the next · round: the first message of each group, then the second ·
--              head: only the first message of each group
--   returns  the messages in that order
-- The lock on a group's first message locks the entire group, because other readers skip that row.
CREATE OR REPLACE FUNCTION pgmq._read_grouped(queue_name text, vt integer, qty integer, strategy text)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass := pgmq._table(queue_name);
    started timestamptz := clock_timestamp();
    heads bigint[];
    ids bigint[];
    found_ct integer;
BEGIN
    EXECUTE format(
        $sql$
            SELECT array_agg(h.msg_id)
            FROM (
                SELECT m.msg_id
                FROM %1$s AS m
                WHERE m.vt <= $1 AND m.msg_id IN (
                    SELECT min(g.msg_id) FROM %1$s AS g WHERE NOT pgmq._is_cancelled(g.headers)
                    GROUP BY coalesce(g.headers ->> 'x-pgmq-group', '')
                )
                ORDER BY m.msg_id
                LIMIT greatest($2, 0)
                FOR UPDATE SKIP LOCKED
            ) AS h
        $sql$, pgmq._readable_table(relation, queue_name)
    ) INTO heads USING started, qty;
    ids := heads;
    IF strategy <> 'head' THEN
        EXECUTE format(
            $sql$
                SELECT array_agg(p.msg_id ORDER BY p.position)
                FROM (
                    SELECT g.msg_id, row_number() OVER (ORDER BY CASE WHEN $4 = 'round' THEN g.position END, g.head, g.msg_id) AS position
                    FROM (
                        SELECT m.msg_id, h.msg_id AS head,
                            row_number() OVER in_order AS position, bool_and(m.vt <= $1) OVER in_order AS is_next
                        FROM %1$s AS h
                        JOIN %1$s AS m
                            ON coalesce(m.headers ->> 'x-pgmq-group', '') = coalesce(h.headers ->> 'x-pgmq-group', '')
                        WHERE h.msg_id = ANY ($3) AND NOT pgmq._is_cancelled(m.headers)
                        WINDOW in_order AS (PARTITION BY h.msg_id ORDER BY m.msg_id)
                    ) AS g
                    WHERE g.is_next
                    ORDER BY position
                    LIMIT $2
                ) AS p
            $sql$, pgmq._readable_table(pgmq._table(queue_name), queue_name)
        ) INTO ids USING started, qty, heads, strategy;
    END IF;
    RETURN QUERY SELECT l.* FROM pgmq._lease(relation, queue_name, ids, vt) AS l ORDER BY array_position(ids, l.msg_id);
    GET DIAGNOSTICS found_ct = ROW_COUNT;
    IF found_ct = 0 THEN
        PERFORM pgmq._after_empty_read(relation, queue_name);
    END IF;
    IF NOT pgmq._is_recorded(queue_name) THEN
        PERFORM pgmq._record_read(queue_name, found_ct);
    END IF;
END;
$$;

-- pgmq._poll_grouped: the same, and waits as pgmq.read_with_poll does.
CREATE OR REPLACE FUNCTION pgmq._poll_grouped(
    queue_name text,
    vt integer,
    qty integer,
    strategy text,
    max_poll_seconds integer,
    poll_interval_ms integer
)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    until timestamptz := clock_timestamp() + make_interval(secs => max_poll_seconds);
BEGIN
    LOOP
        RETURN QUERY SELECT * FROM pgmq._read_grouped(queue_name, vt, qty, strategy);
        EXIT WHEN FOUND OR NOT pgmq._waits(until, poll_interval_ms);
    END LOOP;
END;
$$;

-- pgmq.read_grouped: reads as many messages as possible from the first group, then from the next.
--   queue_name, vt, qty   as in pgmq.read
CREATE OR REPLACE FUNCTION pgmq.read_grouped(queue_name text, vt integer, qty integer)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._read_grouped(queue_name, vt, qty, 'group');
END;
$$;

COMMENT ON FUNCTION pgmq.read_grouped(text, integer, integer)
    IS 'Reads as many messages as possible from the first group, then from the next.';

-- pgmq.read_grouped_with_poll: the same, and waits as pgmq.read_with_poll does.
CREATE OR REPLACE FUNCTION pgmq.read_grouped_with_poll(
    queue_name text,
    vt integer,
    qty integer,
    max_poll_seconds integer DEFAULT 5,
    poll_interval_ms integer DEFAULT 100
)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._poll_grouped(queue_name, vt, qty, 'group', max_poll_seconds, poll_interval_ms);
END;
$$;

COMMENT ON FUNCTION pgmq.read_grouped_with_poll(text, integer, integer, integer, integer)
    IS 'Like pgmq.read_grouped, but waits up to max_poll_seconds for messages.';

-- pgmq.read_grouped_rr: reads groups in round-robin order.
--   queue_name, vt, qty   as in pgmq.read
CREATE OR REPLACE FUNCTION pgmq.read_grouped_rr(queue_name text, vt integer, qty integer)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._read_grouped(queue_name, vt, qty, 'round');
END;
$$;

COMMENT ON FUNCTION pgmq.read_grouped_rr(text, integer, integer)
    IS 'Reads groups in round-robin order: the first message of each group, then the second.';

-- pgmq.read_grouped_rr_with_poll: the same, and waits as pgmq.read_with_poll does.
CREATE OR REPLACE FUNCTION pgmq.read_grouped_rr_with_poll(
    queue_name text,
    vt integer,
    qty integer,
    max_poll_seconds integer DEFAULT 5,
    poll_interval_ms integer DEFAULT 100
)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._poll_grouped(queue_name, vt, qty, 'round', max_poll_seconds, poll_interval_ms);
END;
$$;

COMMENT ON FUNCTION pgmq.read_grouped_rr_with_poll(text, integer, integer, integer, integer)
    IS 'Like pgmq.read_grouped_rr, but waits up to max_poll_seconds for messages.';

-- pgmq.read_grouped_head: reads only the first message of each group.
--   queue_name, vt, qty   as in pgmq.read
CREATE OR REPLACE FUNCTION pgmq.read_grouped_head(queue_name text, vt integer, qty integer)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._read_grouped(queue_name, vt, qty, 'head');
END;
$$;

COMMENT ON FUNCTION pgmq.read_grouped_head(text, integer, integer)
    IS 'Reads only the first message of each group.';

-- pgmq.read_grouped_head_with_poll: the same, and waits as pgmq.read_with_poll does.
CREATE OR REPLACE FUNCTION pgmq.read_grouped_head_with_poll(
    queue_name text,
    vt integer,
    qty integer,
    max_poll_seconds integer DEFAULT 5,
    poll_interval_ms integer DEFAULT 100
)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._poll_grouped(queue_name, vt, qty, 'head', max_poll_seconds, poll_interval_ms);
END;
$$;

COMMENT ON FUNCTION pgmq.read_grouped_head_with_poll(text, integer, integer, integer, integer)
    IS 'Like pgmq.read_grouped_head, but waits up to max_poll_seconds for messages.';

-- pgmq.create_fifo_index: creates the index that clients expect before grouped reads.
--   writes   the index pgmq.q_<queue>_fifo_idx. Its table has no rows, so it is unused and costs nothing
CREATE OR REPLACE FUNCTION pgmq.create_fifo_index(queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
BEGIN
    EXECUTE format(
        'CREATE INDEX IF NOT EXISTS %I ON %s USING gin (headers)', pgmq.format_table_name(queue_name, 'q') || '_fifo_idx',
        pgmq._table(queue_name)
    );
END;
$$;

COMMENT ON FUNCTION pgmq.create_fifo_index(text) IS 'Creates the index that clients expect before grouped reads.';

-- pgmq.create_fifo_indexes_all: the same for all queues.
CREATE OR REPLACE FUNCTION pgmq.create_fifo_indexes_all()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM pgmq.create_fifo_index(m.queue_name) FROM pgmq.meta AS m;
END;
$$;

COMMENT ON FUNCTION pgmq.create_fifo_indexes_all() IS 'Calls pgmq.create_fifo_index for every queue.';
