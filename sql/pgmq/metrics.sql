-- Queue metrics for PGMQ clients. All counts are exact; vtq.metrics has more metrics, and estimates large counts.

-- pgmq.metrics: a queue's message counts and ages.
--   returns  queue_length: messages, visible or not · queue_visible_length: those that are · newest_msg_age_sec,
--            oldest_msg_age_sec: since they were sent; null in an empty queue · total_messages: ever sent ·
--            default_partition_length: null
--   raises   42P01
CREATE OR REPLACE FUNCTION pgmq.metrics(queue_name text)
RETURNS pgmq.metrics_result
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass := pgmq._table(queue_name);
    messages text := relation;
    ids text := format('pgmq.%I', pgmq.format_table_name(queue_name, 'q') || '_msg_id_seq');
    result pgmq.metrics_result;
BEGIN
    -- The grant read covers only the objects in schema vtq.
    IF NOT (pgmq._is_bound(relation) OR has_column_privilege(relation, 'vt', 'SELECT') AND has_table_privilege(ids, 'SELECT')) THEN
        messages := format('vtq.%I', pgmq._queue(queue_name));
        ids := format('vtq.%I', '_' || pgmq._queue(queue_name) || '_seq');
    END IF;
    EXECUTE format(
        $sql$
            SELECT $1, count(*), extract(epoch FROM $2 - max(m.enqueued_at))::integer,
                extract(epoch FROM $2 - min(m.enqueued_at))::integer,
                (SELECT CASE WHEN s.is_called THEN s.last_value ELSE 0 END FROM %2$s AS s),
                $2, count(*) FILTER (WHERE m.vt <= $2), NULL::bigint
            FROM %1$s AS m
        $sql$, messages, ids
    ) INTO result USING queue_name, clock_timestamp();
    -- A due message with a key has no vt until a read admits it. A caller that is limited to pgmq's table cannot admit it.
    IF NOT pgmq._is_bound(relation) AND result.queue_visible_length < result.queue_length THEN
        result.queue_visible_length := result.queue_visible_length + pgmq._count_keyed(pgmq._queue(queue_name));
    END IF;
    RETURN result;
END;
$$;

COMMENT ON FUNCTION pgmq.metrics(text) IS 'Returns a queue''s message counts and ages.';

-- pgmq._count_keyed: counts the due messages with a key that the next reads would deliver.
--   queue    the queue's name in vtq
--   returns  0 for a role that may not read the queue's tables in schema vtq
CREATE OR REPLACE FUNCTION pgmq._count_keyed(queue text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN (vtq._count_next_in_lanes(queue, vtq._setting(queue), true, clock_timestamp())).ready;
EXCEPTION WHEN insufficient_privilege THEN
    RETURN 0;
END;
$$;

-- pgmq.metrics_all: the metrics of all queues that PGMQ clients see, in the order of pgmq.list_queues.
CREATE OR REPLACE FUNCTION pgmq.metrics_all()
RETURNS SETOF pgmq.metrics_result
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    name text;
BEGIN
    FOR name IN SELECT m.queue_name FROM pgmq.meta AS m ORDER BY m.created_at, m.queue_name LOOP
        BEGIN
            RETURN QUERY SELECT a.* FROM pgmq.metrics(name) AS a;
            -- Rolling back the block releases this queue's locks, which would otherwise add up.
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        EXCEPTION WHEN SQLSTATE 'VT999' THEN
        END;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION pgmq.metrics_all() IS 'Returns the message counts and ages of every queue.';
