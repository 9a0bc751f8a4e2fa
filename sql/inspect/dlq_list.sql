-- Listing, showing and counting dead letters.

-- vtq.dlq_list: lists one page of dead letters, newest first.
--   queue    queue name
--   qty      the page size, 1 to 10000
--   before_dead_lettered_at, before_msg_id
--            the last row of the previous page; null for the first page
--   returns  one row per dead letter; reason .. error_message come from its block
--   index    _<queue>_dlq_age
--   raises   VT001, 22023, VT004; 55P03 where another session has locked the table for over a second
CREATE OR REPLACE FUNCTION vtq.dlq_list(
    queue text,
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
AS $$
BEGIN
    RETURN QUERY SELECT f.* FROM vtq.dlq_find(queue, '{}', qty, before_dead_lettered_at, before_msg_id) AS f;
END;
$$;

COMMENT ON FUNCTION vtq.dlq_list(text, integer, timestamptz, bigint)
    IS 'Lists one page of dead letters, newest first.';

-- vtq.dlq_show: one dead letter, with its headers and payload.
--   queue    queue name
--   msg_id   the dead letter
--   returns  one row, or none when there is no such dead letter
--   index    primary key
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.dlq_show(queue text, msg_id bigint)
RETURNS TABLE (
    dead_lettered_at timestamptz,
    enqueued_at timestamptz,
    read_ct integer,
    headers jsonb,
    message jsonb
)
LANGUAGE plpgsql
STABLE
-- With the default estimate, a join with vtq.dlq_find has a million rows, and PostgreSQL compiles the query.
ROWS 1
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_dlq(queue);
    RETURN QUERY EXECUTE format(
        'SELECT d.dead_lettered_at, d.enqueued_at, d.read_ct, d.headers, d.message FROM vtq.%I AS d WHERE d.msg_id = $1',
        queue || '_dlq'
    ) USING msg_id;
END;
$$;

COMMENT ON FUNCTION vtq.dlq_show(text, bigint) IS 'Returns one dead letter with its payload and headers. The header vtq_dead_letter has the reason.';

-- vtq._count_dead: counts a queue's dead letters.
--   queue      queue name
--   is_exact   count every row, however many
--   returns  dead · oldest: the earliest dead_lettered_at · is_estimated: above 5000, dead is the planner's estimate
--   index    _<queue>_dlq_age
--   raises   VT004
CREATE OR REPLACE FUNCTION vtq._count_dead(
    queue text,
    is_exact boolean,
    OUT dead bigint,
    OUT oldest timestamptz,
    OUT is_estimated boolean
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    counted_to CONSTANT integer := 5000;
    tuples double precision;
BEGIN
    PERFORM vtq._check_dlq(queue);
    EXECUTE format(
        'SELECT count(*), min(d.dead_lettered_at) FROM'
        ' (SELECT c.dead_lettered_at FROM vtq.%I AS c ORDER BY c.dead_lettered_at, c.msg_id LIMIT $1) AS d',
        queue || '_dlq'
    ) INTO dead, oldest USING CASE WHEN is_exact THEN NULL ELSE counted_to + 1 END;
    is_estimated := NOT is_exact AND dead > counted_to;
    IF is_estimated THEN
        SELECT c.reltuples INTO tuples FROM pg_catalog.pg_class AS c
        WHERE c.oid = format('vtq.%I', queue || '_dlq')::regclass;
        dead := greatest(dead, tuples::bigint);
    END IF;
END;
$$;
