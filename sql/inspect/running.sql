-- Listing the messages that are in flight.

-- vtq.running: lists the messages of a queue that are in flight, the earliest delivery first.
--   queue    queue name
--   qty      the maximum number of messages, 1 to 10000
--   returns  one row per message. state: running · prefetched: its worker has not reported a start, which takes up to 2 s ·
--            stopping: it was interrupted. worker_id: null for a reader that is not a worker, or a worker that has left ·
--            started_at: when it was delivered · percent, note, reported_at: as in vtq.progress
--   index    _<queue>_line
--   raises   VT001, 22023; 55P03 where another session has locked the table for over a second
-- It finds the same messages that count toward max_in_flight: those among the first 10000 of each priority.
CREATE OR REPLACE FUNCTION vtq.running(queue text, qty integer DEFAULT 50)
RETURNS TABLE (
    msg_id bigint,
    read_ct integer,
    state text,
    kind text,
    attempt integer,
    batch_id bigint,
    worker_id text,
    started_at timestamptz,
    run_time interval,
    percent double precision,
    note text,
    reported_at timestamptz
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    leases record := vtq._find_leases(queue, NULL, (vtq._setting(queue)).priorities, at);
BEGIN
    PERFORM vtq._check_qty(qty);
    RETURN QUERY EXECUTE format($sql$
        WITH listed AS MATERIALIZED (
            SELECT m.msg_id, m.read_ct, vtq._delivery_state(m) AS state, m.headers ->> 'vtq_kind' AS kind,
                vtq._attempt(m) + vtq._is_interrupted(m)::integer AS attempt, m.batch_id, vtq._worker_no(m) AS worker_no, m.last_read_at
            FROM vtq.%1$I AS m
            WHERE m.msg_id = ANY ($1) AND vtq._is_in_flight(m, $2)
            ORDER BY m.last_read_at, m.msg_id
            LIMIT $3
        )
        SELECT l.msg_id, l.read_ct, l.state, l.kind, l.attempt, l.batch_id, w.worker_id, l.last_read_at,
            greatest($2 - l.last_read_at, '0'), p.percent, p.note, p.reported_at
        FROM listed AS l
        LEFT JOIN vtq._worker AS w ON w.worker_no = l.worker_no
        LEFT JOIN vtq.progress(%1$L, ARRAY(SELECT i.msg_id FROM listed AS i)) AS p ON p.msg_id = l.msg_id
        ORDER BY l.last_read_at, l.msg_id
    $sql$, queue) USING leases.msg_ids, at, qty;
END;
$$;

COMMENT ON FUNCTION vtq.running(text, integer)
    IS 'Lists the messages in flight with their worker, run time and progress, longest first: SELECT * FROM vtq.running(''orders'').';
