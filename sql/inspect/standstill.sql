-- Work that stands still although nothing fails and no message is ready. vtq.health and vtq.doctor report it.

-- vtq._waiting_keys: the keys whose due messages have waited over 15 minutes.
--   setting  the queue's catalogue row
--   at       the current time
--   returns  lane · ct: a lower bound of its waiting messages · since: when the oldest became due
--   index    _<queue>_line, _<queue>_arrivals, _<queue>_lanes
-- The time that key_rate still needs for a backlog counts too, but only for messages that were sent 15 minutes ago.
-- Only the first messages of each index are checked, so the cost does not depend on the size of the queue.
CREATE OR REPLACE FUNCTION vtq._waiting_keys(setting vtq._queue, at timestamptz)
RETURNS TABLE (lane text, ct bigint, since timestamptz)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    patience CONSTANT interval := '15 min';
    spacing CONSTANT interval := setting.key_rate_interval / setting.key_rate_limit;
    has_lanes boolean;
BEGIN
    EXECUTE format($sql$
        SELECT coalesce(
            (SELECT m.lane FROM vtq.%1$I AS m WHERE m.lane > '' AND vtq._is_admitted(m) ORDER BY m.lane LIMIT 1),
            (SELECT m.lane FROM vtq.%1$I AS m WHERE m.lane > '' AND vtq._is_arriving(m) ORDER BY m.lane LIMIT 1)
        ) IS NOT NULL
    $sql$, setting.queue) INTO has_lanes;
    IF NOT has_lanes THEN
        RETURN;
    END IF;
    RETURN QUERY EXECUTE format($sql$
        WITH RECURSIVE front AS (
            SELECT f.* FROM unnest($1) AS p (priority) CROSS JOIN LATERAL (
                (
                    SELECT %2$s FROM vtq.%1$I AS m WHERE m.priority = p.priority AND vtq._awaits_turn(m)
                    ORDER BY m.msg_id LIMIT 1000
                )
                UNION ALL
                (
                    -- A head that key_rate holds back is not due by its ready_at.
                    SELECT %2$s FROM vtq.%1$I AS m WHERE $4 IS NOT NULL AND m.priority = p.priority AND m.ready_at > $2
                    ORDER BY m.ready_at, m.msg_id LIMIT 1000
                )
            ) AS f
            UNION
            (SELECT %2$s FROM vtq.%1$I AS m WHERE m.arrives_at <= $2 ORDER BY m.arrives_at, m.msg_id LIMIT 1000)
            UNION
            (
                SELECT %2$s FROM vtq.%1$I AS m WHERE m.lane > '' AND vtq._is_admitted(m)
                ORDER BY m.lane, vtq._lane_position(m), m.msg_id LIMIT 1000
            )
        ),
        -- The old backlog of one key can fill those rows, and must not hide a key that stands still.
        lanes (lane) AS (
            SELECT '' WHERE (SELECT count(*) >= 1000 AND min(f.since) < $2 - $3 FROM front AS f)
            UNION ALL
            SELECT (SELECT m.lane FROM vtq.%1$I AS m WHERE m.lane > l.lane AND vtq._is_admitted(m) ORDER BY m.lane LIMIT 1)
            FROM lanes AS l WHERE l.lane IS NOT NULL
        ),
        checked AS (
            SELECT f.* FROM front AS f
            UNION
            SELECT f.* FROM (SELECT * FROM lanes LIMIT 200) AS l CROSS JOIN LATERAL (
                SELECT %2$s FROM vtq.%1$I AS m WHERE m.lane = l.lane AND vtq._is_waiting(m)
                ORDER BY vtq._lane_position(m), m.msg_id LIMIT 1
            ) AS f
        )
        SELECT c.lane, count(*) AS ct, min(c.since) AS since
        FROM checked AS c
        WHERE c.lane IS NOT NULL AND c.is_held AND c.since <= $2 AND isfinite(c.since) AND c.enqueued_at < $2 - $3
        GROUP BY c.lane
        HAVING min(c.since) < $2 - $3 + coalesce((count(*) - 1) * $4, '0')
    $sql$,
        setting.queue,
        'm.msg_id, m.lane, m.enqueued_at, vtq._due_since(m) AS since,
            vtq._awaits_turn(m) OR $4 IS NOT NULL AND m.ready_at > $2 AS is_held'
    ) USING setting.priorities, at, patience, spacing;
END;
$$;

-- vtq._count_due_in_lanes: counts the due messages that wait for their turn, from a sample in a table of over 500 pages.
--   at       the current time
--   returns  one row per lane, unless the sample has too few of its messages for an estimate
CREATE OR REPLACE FUNCTION vtq._count_due_in_lanes(queue text, at timestamptz)
RETURNS TABLE (lane text, ct bigint, is_estimated boolean)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    page_ct CONSTANT bigint := pg_relation_size(format('vtq.%I', queue)::regclass) / current_setting('block_size')::integer;
    share CONSTANT float8 := CASE WHEN page_ct > 500 THEN 300.0 / page_ct ELSE 1 END;
BEGIN
    RETURN QUERY EXECUTE format($sql$
        SELECT m.lane, round(count(*) / $1)::bigint, $1 < 1
        FROM vtq.%I AS m TABLESAMPLE SYSTEM (100 * $1) REPEATABLE (0)
        WHERE vtq._awaits_turn(m) AND (vtq._due_at(m) > $2) IS NOT TRUE
        GROUP BY m.lane
        HAVING $1 = 1 OR count(*) >= 50
    $sql$, queue) USING share, at;
END;
$$;

-- vtq._key_backlogs: describes the keys of vtq._waiting_keys. The starved ones come first, and then the longest wait.
--   setting, at   as in that function
--   qty      the maximum number of keys
--   returns  lane, since · is_in_time: as vtq._drains_in_time; otherwise the key is starved · cause: key_rate,
--            exclusive_limit, dead or head · blocker_id: the dead letter or the head · says: a sentence, which does not
--            quote the key
--   index    _<queue>_lanes, _<queue>_arriving
CREATE OR REPLACE FUNCTION vtq._key_backlogs(setting vtq._queue, at timestamptz, qty integer)
RETURNS TABLE (lane text, since timestamptz, is_in_time boolean, cause text, blocker_id bigint, says text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    spacing CONSTANT interval := setting.key_rate_interval / setting.key_rate_limit;
    waiting record;
    worst record;
    head record;
BEGIN
    SELECT array_agg(k.lane) AS lanes, array_agg(k.ct) AS cts, array_agg(k.since) AS sinces INTO waiting
    FROM vtq._waiting_keys(setting, at) AS k;
    IF waiting.lanes IS NULL THEN
        RETURN;
    END IF;
    FOR worst IN
        SELECT k.lane, k.since, greatest(k.ct, c.ct) AS ct, coalesce(c.is_estimated, k.ct >= 1000) AS is_estimated, r.remaining,
            vtq._drains_in_time(at - k.since, r.remaining) AS is_in_time
        FROM unnest(waiting.lanes, waiting.cts, waiting.sinces) AS k (lane, ct, since)
        JOIN vtq._key_paces(setting, waiting.lanes, at) AS p ON p.lane = k.lane
        LEFT JOIN vtq._count_due_in_lanes(setting.queue, at) AS c ON c.lane = k.lane
        CROSS JOIN LATERAL (SELECT p.pause + vtq._drain_time(greatest(k.ct, c.ct), p.pace)) AS r (remaining)
        ORDER BY vtq._drains_in_time(at - k.since, r.remaining), k.since, k.lane
        LIMIT qty
    LOOP
        SELECT worst.lane, worst.since, worst.is_in_time INTO lane, since, is_in_time;

        EXECUTE format($sql$
            SELECT coalesce(
                (
                    SELECT m.msg_id FROM vtq.%1$I AS m WHERE m.lane = $1 AND vtq._is_admitted(m)
                    ORDER BY vtq._lane_position(m), m.msg_id LIMIT 1
                ),
                (
                    SELECT m.msg_id FROM vtq.%1$I AS m WHERE m.lane BETWEEN $1 AND $1 AND vtq._is_arriving(m)
                    ORDER BY m.lane, m.arrives_at, m.msg_id LIMIT 1
                )
            )
        $sql$, setting.queue) INTO blocker_id USING lane;
        SELECT w.wait_reason, (SELECT p.msg_id FROM vtq._paused_groups(setting.queue, ARRAY[lane]) AS p) AS dead_id
        INTO head FROM vtq._wait_reasons(setting, ARRAY[blocker_id], at) AS w;
        cause := CASE
            WHEN head.dead_id IS NOT NULL THEN 'dead'
            WHEN head.wait_reason = 'key_rate' THEN 'key_rate'
            -- The head has just got its token, and the next message will wait again.
            WHEN coalesce(head.wait_reason, 'worker') = 'worker' AND spacing IS NOT NULL
                AND vtq._key_token_at(setting, lane, 1, at) > at THEN 'key_rate'
            WHEN worst.remaining IS NOT NULL AND head.wait_reason IS NULL AND NOT vtq._is_group(lane) THEN 'exclusive_limit'
            ELSE 'head'
        END;
        blocker_id := coalesce(head.dead_id, blocker_id);
        says := format(
            '%s%s of one %s waiting behind %s. The oldest has been due for %s',
            CASE WHEN worst.is_estimated THEN 'about ' END, vtq._number(worst.ct, 'message'),
            CASE WHEN vtq._is_group(lane) THEN 'group ' ELSE 'exclusive key ' END
                || CASE worst.ct WHEN 1 THEN 'is' ELSE 'are' END,
            CASE cause
                WHEN 'dead' THEN format('dead letter %s/%s, which pauses the group', setting.queue, blocker_id)
                WHEN 'key_rate' THEN format(
                    'the limit of %s per %s (key_rate)', setting.key_rate_limit, vtq._span(setting.key_rate_interval)
                )
                WHEN 'exclusive_limit' THEN format('the limit of %s at a time (exclusive_limit)', setting.exclusive_limit)
                ELSE format('%s/%s, which is %s', setting.queue, blocker_id, CASE
                    WHEN head.wait_reason IS NULL THEN 'running'
                    WHEN head.wait_reason IN ('suspended', 'delayed', 'retrying') THEN head.wait_reason
                    WHEN head.wait_reason = 'unknown_kind' THEN 'waiting for a handler'
                    ELSE 'next'
                END)
            END,
            vtq._span(at - since)
        ) || vtq._remaining_clause(worst.remaining);
        RETURN NEXT;
    END LOOP;
END;
$$;

-- vtq._outcome_errors: whether running workers report that they cannot record the outcomes of a queue.
--   at       the current time
--   returns  at most one row. since: the first error · says: a sentence with the cause
CREATE OR REPLACE FUNCTION vtq._outcome_errors(queue text, at timestamptz)
RETURNS TABLE (since timestamptz, says text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT min(e.since), format(
        '%s cannot record outcomes, because %s', vtq._number(count(*), 'worker'), CASE min(e.code)
            WHEN '53100' THEN 'the disk of the database is full'
            WHEN '42501' THEN 'a privilege is missing'
            WHEN '55P03' THEN 'a table is locked'
            ELSE coalesce('the database reports SQLSTATE ' || min(e.code), 'the database does not respond in time')
        END
    )
    FROM vtq._worker AS w
    CROSS JOIN LATERAL jsonb_to_record(w.outcome_errors -> $1) AS e (code text, since timestamptz)
    WHERE w.outcome_errors ? $1 AND w.heartbeat_at > $2 - vtq._silence()
    HAVING count(*) > 0
$$;
