-- Work that stands still although nothing fails and no message is ready. vtq.health and vtq.doctor report it.

-- vtq._starved_keys: the keys whose due messages have waited over 15 minutes, the longest wait first.
--   setting  the queue's catalogue row
--   at       the current time
--   qty      the maximum number of keys
--   returns  lane · since: when its oldest message became due · cause: key_rate, dead or head ·
--            blocker_id: the dead letter or the head · says: a sentence, which does not quote the key
--   index    _<queue>_line, _<queue>_arrivals, _<queue>_lanes
-- The time that key_rate still needs for a backlog counts too, but only for messages that were sent 15 minutes ago.
-- Only the first messages of each index are checked, so the cost does not depend on the size of the queue.
CREATE OR REPLACE FUNCTION vtq._starved_keys(setting vtq._queue, at timestamptz, qty integer)
RETURNS TABLE (lane text, since timestamptz, cause text, blocker_id bigint, says text)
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
    worst record;
    head record;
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
    FOR worst IN EXECUTE format($sql$
        WITH checked AS (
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
        )
        SELECT c.lane, count(*) AS ct, min(c.since) AS since
        FROM checked AS c
        WHERE c.lane IS NOT NULL AND c.is_held AND c.since <= $2 AND isfinite(c.since) AND c.enqueued_at < $2 - $3
        GROUP BY c.lane
        HAVING min(c.since) < $2 - $3 + coalesce((count(*) - 1) * $4, '0')
        ORDER BY min(c.since), c.lane
        LIMIT $5
    $sql$,
        setting.queue,
        'm.msg_id, m.lane, m.enqueued_at, vtq._due_since(m) AS since,
            vtq._awaits_turn(m) OR $4 IS NOT NULL AND m.ready_at > $2 AS is_held'
    ) USING setting.priorities, at, patience, spacing, qty LOOP
        SELECT worst.lane, worst.since INTO lane, since;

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
            ELSE 'head'
        END;
        blocker_id := coalesce(head.dead_id, blocker_id);
        says := format(
            '%s%s of one %s waiting behind %s. The oldest has been due for %s',
            CASE WHEN worst.ct >= 1000 THEN 'at least ' END, vtq._number(worst.ct, 'message'),
            CASE WHEN vtq._is_group(lane) THEN 'group ' ELSE 'exclusive key ' END
                || CASE worst.ct WHEN 1 THEN 'is' ELSE 'are' END,
            CASE cause
                WHEN 'dead' THEN format('dead letter %s/%s, which pauses the group', setting.queue, blocker_id)
                WHEN 'key_rate' THEN format(
                    'the limit of %s per %s (key_rate)', setting.key_rate_limit, vtq._span(setting.key_rate_interval)
                )
                ELSE format('%s/%s, which is %s', setting.queue, blocker_id, CASE
                    WHEN head.wait_reason IS NULL THEN 'running'
                    WHEN head.wait_reason IN ('suspended', 'delayed', 'retrying') THEN head.wait_reason
                    ELSE 'next'
                END)
            END,
            vtq._span(at - since)
        ) || CASE
            WHEN cause = 'key_rate' AND worst.ct > 1
                THEN ', and the last needs another ' || vtq._span(worst.ct * spacing)
            ELSE ''
        END;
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
