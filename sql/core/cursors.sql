-- A bounded scan stores where it has stopped, so that repeated calls reach everything. The place is only a hint.

-- vtq._take_cursor: locks a scan's cursor until the transaction ends. It never waits.
--   queue, scan   the queue's name and the scan's
--   returns  its place; 0 for a new scan. Null if another session has it, or if this one cannot write it
--   index    _cursor_pk
CREATE OR REPLACE FUNCTION vtq._take_cursor(queue text, scan text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
BEGIN
    -- Under a snapshot, the write could fail with 40001.
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
        OR NOT vtq._has_rights(current_user::text, to_regclass('vtq._cursor')::oid, false, '{SELECT,INSERT,UPDATE}'::text[])
        OR NOT pg_try_advisory_xact_lock(hashtextextended('vtq.cursor.' || queue || '.' || scan, 0))
    THEN
        RETURN NULL;
    END IF;
    RETURN coalesce((SELECT c.place FROM vtq._cursor AS c WHERE c.queue = $1 AND c.scan = $2 ORDER BY c.version DESC LIMIT 1), 0);
END;
$$;

-- vtq._move_cursor: stores the place of a cursor that this transaction has taken.
--   writes   vtq._cursor
--   index    _cursor_pk
CREATE OR REPLACE FUNCTION vtq._move_cursor(queue text, scan text, place bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
BEGIN
    UPDATE vtq._cursor AS c
    SET version = c.version + 1, place = $3
    WHERE c.ctid = (SELECT l.ctid FROM vtq._cursor AS l WHERE l.queue = $1 AND l.scan = $2 ORDER BY l.version DESC LIMIT 1);
    IF NOT FOUND THEN
        INSERT INTO vtq._cursor (queue, scan, version, place) VALUES ($1, $2, 1, $3);
    END IF;
END;
$$;

-- vtq._cursor_time: the time of a place that vtq._position_at has returned.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._cursor_time(place bigint)
RETURNS timestamptz LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT CASE place WHEN 0 THEN '-infinity' ELSE to_timestamp(0) + place * interval '1 microsecond' END $$;
