-- The retention of attempts. Those of a queued message or of a dead letter are kept, because they explain its state.

-- vtq._remove_attempts: removes attempts that are past their retention.
--   queue      queue name
--   retention  how long an attempt is kept
--   returns  how many were removed, at most 10000
--   writes   vtq.<queue>_attempts, vtq._cursor
--   index    _<queue>_attempts_age
-- Each attempt is checked when it expires. Those that had to be kept are checked again in pages, which continues only
-- while it removes many. So old dead letters do not make it slower.
CREATE OR REPLACE FUNCTION vtq._remove_attempts(queue text, retention interval)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    batch_size CONSTANT bigint := 10000;
    -- All times are in the form of vtq._position_at, as cursors store them.
    expired_until CONSTANT bigint := vtq._position_at(clock_timestamp() - retention);
    checked_until bigint;
    place bigint;
    page_end bigint;
    page record;
    removed_ct bigint;
BEGIN
    IF vtq._attempts_page_end(queue, 0::bigint, expired_until) IS NOT NULL THEN
        checked_until := vtq._take_cursor(queue, 'expired attempts'::text);
        place := vtq._take_cursor(queue, 'kept attempts'::text);
    END IF;
    page := vtq._remove_attempts_between(queue, coalesce(checked_until, 0), expired_until, batch_size);
    removed_ct := page.removed_ct;
    IF checked_until IS NULL OR place IS NULL THEN
        RETURN removed_ct;
    END IF;
    PERFORM vtq._move_cursor(queue, 'expired attempts'::text, page.reached);

    -- The retention may have been raised.
    checked_until := least(checked_until, expired_until);
    WHILE removed_ct < batch_size LOOP
        page_end := coalesce(vtq._attempts_page_end(queue, place, checked_until), checked_until);
        page := vtq._remove_attempts_between(queue, place, page_end, batch_size - removed_ct);
        removed_ct := removed_ct + page.removed_ct;
        place := CASE WHEN page.reached < checked_until THEN page.reached ELSE 0 END;
        EXIT WHEN page.removed_ct < 100;
    END LOOP;
    PERFORM vtq._move_cursor(queue, 'kept attempts'::text, place);
    RETURN removed_ct;
END;
$$;

-- vtq._attempts_page_end: when the 1000th attempt of a period ended; null if it has fewer.
--   after, until   the period. It excludes the first time, unless that is 0
--   index    _<queue>_attempts_age
CREATE OR REPLACE FUNCTION vtq._attempts_page_end(queue text, after bigint, until bigint)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    ended_at timestamptz;
BEGIN
    EXECUTE format(
        'SELECT a.ended_at FROM vtq.%I AS a WHERE a.ended_at > $1 AND a.ended_at <= $2 ORDER BY a.ended_at OFFSET 999 LIMIT 1',
        queue || '_attempts'
    ) INTO ended_at USING vtq._cursor_time(after), vtq._cursor_time(until);
    RETURN CASE WHEN ended_at IS NOT NULL THEN vtq._position_at(ended_at) END;
END;
$$;

-- vtq._remove_attempts_between: removes up to qty attempts of a period whose messages are gone.
--   after, until   as in vtq._attempts_page_end
--   returns  removed_ct · reached: the time up to which none is left
--   writes   vtq.<queue>_attempts
--   index    _<queue>_attempts_age, primary keys
CREATE OR REPLACE FUNCTION vtq._remove_attempts_between(
    queue text, after bigint, until bigint, qty bigint, OUT removed_ct bigint, OUT reached bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    last_at timestamptz;
BEGIN
    -- OFFSET keeps the planner from scanning the other tables.
    EXECUTE format($sql$
        WITH removed AS (
            DELETE FROM vtq.%1$I AS a
            WHERE a.ctid = ANY (ARRAY(
                SELECT p.ctid
                FROM vtq.%1$I AS p
                WHERE p.ended_at > $1 AND p.ended_at <= $2
                    AND NOT EXISTS (SELECT FROM vtq.%3$I AS d WHERE d.msg_id = p.msg_id OFFSET 0)
                    AND NOT EXISTS (SELECT FROM vtq.%2$I AS m WHERE m.msg_id = p.msg_id OFFSET 0)
                ORDER BY p.ended_at
                LIMIT $3
            ))
            RETURNING a.ended_at
        )
        SELECT count(*), max(r.ended_at) FROM removed AS r
    $sql$, queue || '_attempts', queue, queue || '_dlq')
    INTO removed_ct, last_at USING vtq._cursor_time(after), vtq._cursor_time(until), qty;
    reached := CASE WHEN removed_ct = qty THEN vtq._position_at(last_at) - 1 ELSE until END;
END;
$$;
