-- Listing the keys in use, with their holders and backlogs.

-- vtq.keys: the keys in use in a queue, with the message that holds each and the number waiting, longest backlog first.
--   queue    queue name
--   one_key  only this key, of any kind; null: all keys, up to qty
--   qty      the maximum number of keys, 1 to 1000
--   returns  kind: group, exclusive or unique · key · msg_id: the first message that holds it; null: the next read assigns
--            it · holder_ct: the messages that hold it, which can be several for an exclusive key · state: that message's
--            state, as in vtq.find; dead: a dead letter that pauses its group; done: it succeeded and keeps its unique key ·
--            since: when it was last delivered, otherwise when it was due; null for dead and done · waiting: the waiting
--            messages, up to 10000. Messages never wait for a unique key: see vtq.send
--   index    _<queue>_lanes, _<queue>_arriving, _<queue>_held, _taken_pk
--   raises   VT001, 22023
-- In a large queue, a sample identifies the keys with the longest backlogs, and only those are counted. So a million
-- messages cost no more than a few thousand.
CREATE OR REPLACE FUNCTION vtq.keys(queue text, one_key text DEFAULT NULL, qty integer DEFAULT 50)
RETURNS TABLE (
    kind text,
    key text,
    msg_id bigint,
    holder_ct bigint,
    state text,
    since timestamptz,
    waiting bigint
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
-- An inspection gives up after a second instead of waiting for a lock.
SET lock_timeout = '1s'
AS $$
DECLARE
    setting vtq._queue := vtq._setting(queue);
    started timestamptz := clock_timestamp();
    lanes text[];
BEGIN
    PERFORM vtq._check_range('qty', qty, 1, 1000);
    lanes := CASE WHEN one_key IS NULL THEN vtq._busy_lanes(queue, 2 * qty + 50) ELSE ARRAY['g:' || one_key, 'x:' || one_key] END;
    RETURN QUERY EXECUTE format($sql$
        WITH lane AS (
            SELECT l.lane, h.msg_id, h.holder_ct, h.state, h.since, least(10000, w.admitted - coalesce(h.holder_ct, 0) + w.arriving) AS waiting
            FROM unnest($1) AS l (lane)
            CROSS JOIN LATERAL (
                SELECT (SELECT count(*) FROM (
                        SELECT FROM vtq.%1$I AS m WHERE m.lane = l.lane AND vtq._is_admitted(m) LIMIT 20000
                    ) AS c) AS admitted,
                    (SELECT count(*) FROM (
                        SELECT FROM vtq.%1$I AS m WHERE m.lane = l.lane AND m.arrives_at <= $3 LIMIT 10000
                    ) AS c) AS arriving
            ) AS w
            -- The messages that hold the key are the first ones in its lane.
            LEFT JOIN LATERAL (
                SELECT (array_agg(f.msg_id))[1] AS msg_id, count(*) AS holder_ct, (array_agg(f.state))[1] AS state,
                    (array_agg(f.since))[1] AS since
                FROM (
                    SELECT m.msg_id, vtq._is_head(m) AS is_head, %2$s AS state,
                        CASE WHEN vtq._is_leased(m) THEN m.last_read_at ELSE m.ready_at END AS since
                    FROM vtq.%1$I AS m
                    WHERE m.lane = l.lane AND vtq._is_admitted(m)
                    ORDER BY vtq._lane_position(m), m.msg_id
                    LIMIT $2 + 10
                ) AS f
                WHERE f.is_head
            ) AS h ON h.holder_ct > 0
            WHERE w.admitted + w.arriving > 0
        ),
        kept AS (
            SELECT CASE WHEN vtq._is_group(l.lane) THEN 'group' ELSE 'exclusive' END AS kind, substr(l.lane, 3) AS key,
                coalesce(l.msg_id, d.msg_id) AS msg_id, coalesce(l.holder_ct, (d.msg_id IS NOT NULL)::integer) AS holder_ct,
                coalesce(l.state, CASE WHEN d.msg_id IS NOT NULL THEN 'dead' END) AS state, l.since, l.waiting
            FROM lane AS l
            LEFT JOIN vtq._paused_groups($6, $1) AS d ON d.lane = l.lane AND l.msg_id IS NULL
            UNION ALL
            (
                SELECT 'unique', m.unique_key, m.msg_id, 1, %2$s,
                    CASE WHEN vtq._is_leased(m) THEN m.last_read_at WHEN NOT vtq._awaits_turn(m) THEN m.ready_at END, 0
                FROM vtq.%1$I AS m
                WHERE vtq._holds_key(m) AND (m.unique_key = $5 OR $5 IS NULL)
                ORDER BY m.unique_key
                LIMIT $4
            )
            UNION ALL
            (
                SELECT 'unique', t.unique_key, t.msg_id, 1, 'done', NULL, 0
                FROM vtq._taken AS t
                WHERE t.queue = $6 AND t.until > $3 AND (t.unique_key = $5 OR $5 IS NULL)
                ORDER BY t.unique_key
                LIMIT $4
            )
        )
        SELECT k.kind, k.key, k.msg_id, k.holder_ct::bigint, k.state, k.since, k.waiting::bigint
        FROM kept AS k
        ORDER BY k.waiting DESC, k.kind, k.key, k.msg_id
        LIMIT $4
    $sql$, queue, 'vtq._state(m, $6, $7, $3, $8)')
    USING lanes, setting.exclusive_limit, started, qty, one_key, queue, setting.max_attempts::integer,
        vtq._next_ids(queue, lanes || (vtq._lanes_with_arrivals(queue, qty, started)).lanes, started);
END;
$$;

COMMENT ON FUNCTION vtq.keys(text, text, integer)
    IS 'Lists the keys in use in a queue, with the message that holds each and the number waiting, longest backlog first: SELECT * FROM vtq.keys(''orders'').';

-- vtq._busy_lanes: the lanes of a queue with the most messages, estimated from a sample.
--   queue    queue name, checked
--   qty      the maximum number of lanes
--   returns  the lanes, largest first
-- Up to 2048 pages (16 MB) are read, which covers all of a small queue.
CREATE OR REPLACE FUNCTION vtq._busy_lanes(queue text, qty integer)
RETURNS text[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    pages CONSTANT bigint := pg_relation_size(format('vtq.%I', queue)::regclass) / current_setting('block_size')::integer;
    lanes text[];
BEGIN
    EXECUTE format($sql$
        SELECT ARRAY(
            SELECT m.lane FROM vtq.%I AS m TABLESAMPLE SYSTEM ($2) REPEATABLE (0)
            WHERE m.lane IS NOT NULL
            GROUP BY m.lane
            ORDER BY count(*) DESC, m.lane
            LIMIT $1
        )
    $sql$, queue) INTO lanes USING qty, least(100, 100.0 * 2048 / greatest(pages, 1))::real;
    RETURN lanes;
END;
$$;
