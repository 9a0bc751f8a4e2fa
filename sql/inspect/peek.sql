-- Previewing a read.

-- vtq.peek: returns the messages that a read would deliver now, without leasing them.
--   queue    queue name
--   qty      the maximum number of messages, 1 to 10000
--   returns  the columns of vtq.read, in delivery order. read_ct, attempt and vt have their current values, before the read
--   index    _<queue>_line; see vtq._next_in_lanes
--   raises   VT001, 22023
-- A pause is ignored: the messages of a paused queue are shown too.
CREATE OR REPLACE FUNCTION vtq.peek(queue text, qty integer DEFAULT 1)
RETURNS TABLE (
    msg_id bigint,
    read_ct integer,
    attempt integer,
    ready_at timestamptz,
    enqueued_at timestamptz,
    last_read_at timestamptz,
    vt timestamptz,
    headers jsonb,
    message jsonb,
    priority smallint,
    timeout interval,
    is_suspect boolean
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    setting vtq._queue := vtq._setting(queue);
    at timestamptz := clock_timestamp();
    arrivals record;
BEGIN
    PERFORM vtq._check_qty(qty);
    -- The lanes of the oldest arrivals are enough, unless many of them are blocked.
    arrivals := vtq._lanes_with_arrivals(queue, qty + 40, at);
    IF arrivals.is_partial AND cardinality(vtq._next_ids(queue, arrivals.lanes, at)) < qty THEN
        arrivals := vtq._lanes_with_arrivals(queue, qty + 5000, at);
    END IF;
    RETURN QUERY EXECUTE format($sql$
        WITH ready AS (
            SELECT r.msg_id, r.ready_at, r.ready_at AS turn, r.priority
            FROM unnest($1) AS p (priority)
            CROSS JOIN LATERAL (
                SELECT m.msg_id, m.ready_at, m.priority FROM vtq.%1$I AS m
                WHERE m.priority = p.priority AND m.ready_at BETWEEN vtq._low_water_at(%1$L, p.priority) AND $2
                    AND vtq._state(m, %1$L, $3, $2) = 'ready'
                ORDER BY m.ready_at, m.msg_id
                LIMIT $4
            ) AS r
            UNION ALL
            -- A read puts the messages that it promotes behind all others.
            SELECT n.msg_id, n.due_at, $2, (SELECT m.priority FROM vtq.%1$I AS m WHERE m.msg_id = n.msg_id)
            FROM vtq._next_in_lanes(%1$L, $6, $7, $2) AS n
            WHERE n.state = 'ready'
        ),
        -- The order of most reads. The others begin with the aged messages.
        next AS (
            SELECT r.msg_id, r.ready_at, row_number() OVER (ORDER BY array_position($1, r.priority), r.turn, r.msg_id) AS n
            FROM ready AS r
            ORDER BY n
            LIMIT $4
        )
        SELECT m.msg_id, m.read_ct, vtq._attempt(m), n.ready_at, m.enqueued_at, m.last_read_at,
            CASE WHEN vtq._awaits_turn(m) THEN n.ready_at ELSE m.vt END, m.headers, coalesce(m.message, 'null'), m.priority,
            CASE WHEN m.policy IS NULL THEN $5 ELSE vtq._effective_timeout(m.policy, $5) END, m.is_suspect
        FROM next AS n
        JOIN vtq.%1$I AS m ON m.msg_id = n.msg_id
        ORDER BY n.n
    $sql$, queue)
    USING setting.priorities, at, setting.max_attempts::integer, qty, setting.timeout, setting, arrivals.lanes;
END;
$$;

COMMENT ON FUNCTION vtq.peek(text, integer) IS 'Returns the messages that a read would deliver now, without leasing them.';
