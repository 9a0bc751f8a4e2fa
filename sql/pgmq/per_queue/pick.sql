-- pgmq."QUEUE.pick": locks the next messages that vtq.read would deliver, and returns their msg_ids.
--   qty      the maximum number of messages; null: no limit
--   filter   JSON that their payload must contain; null: any
CREATE FUNCTION pgmq."QUEUE.pick"(qty integer, filter jsonb)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
DECLARE
    started timestamptz := clock_timestamp();
    -- Where the search for arrivals begins: see sql/core/floors.sql.
    floor_at timestamptz;
    floor_id bigint;
    has_arrivals boolean;
    setting record;
    quota record;
    after_ready_at timestamptz[];
    after_msg_id bigint[];
    line regclass := to_regclass('vtq."_QUEUE_line"');
    dead_ct bigint;
    wanted integer := qty;
    ids bigint[] := '{}';
BEGIN
    SELECT q.priorities, q.max_attempts::integer AS max_attempts, q.paused_until,
        num_nonnulls(q.max_in_flight, q.rate_limit) > 0 AS is_limited
    INTO setting
    FROM vtq._queue AS q
    WHERE q.queue = 'QUEUE';
    IF setting.paused_until > started OR wanted <= 0 THEN
        RETURN ids;
    END IF;
    IF vtq._may_have_floors(started) THEN
        SELECT a.* INTO has_arrivals, floor_at, floor_id FROM vtq."_QUEUE.find_arrivals"(started) AS a;
    ELSE
        has_arrivals := EXISTS (SELECT FROM vtq."QUEUE" AS m WHERE vtq._is_arriving(m) AND m.arrives_at <= started);
    END IF;
    IF has_arrivals THEN
        PERFORM vtq."_QUEUE.admit_from"(floor_at, floor_id);
        started := clock_timestamp();
    END IF;
    IF setting.is_limited THEN
        quota := vtq._take_quota('QUEUE', coalesce(wanted, 10000), started);
        wanted := quota.allowed;
    END IF;
    IF vtq._may_have_mark('QUEUE') THEN
        SELECT s.after_ready_at, s.after_msg_id INTO after_ready_at, after_msg_id
        FROM vtq._low_water_start('QUEUE', setting.priorities) AS s;
        started := clock_timestamp();
    END IF;
    dead_ct := vtq._dead_entries_read(line);
    FOR i IN 1..cardinality(setting.priorities) LOOP
        ids := ids || ARRAY(
            SELECT m.msg_id
            FROM vtq."QUEUE" AS m
            WHERE vtq._is_next_in_line(m, setting.priorities[i], started, after_ready_at[i], after_msg_id[i], started)
                AND vtq._is_deliverable(m, 'QUEUE', setting.max_attempts, started)
                AND (filter IS NULL OR m.message @> filter)
            ORDER BY m.ready_at, m.msg_id
            LIMIT wanted - cardinality(ids)
            FOR UPDATE SKIP LOCKED
        );
        EXIT WHEN cardinality(ids) >= wanted;
    END LOOP;
    IF setting.is_limited THEN
        PERFORM vtq._use_quota('QUEUE', ids, quota.leased_ids, quota.searched_at, quota.options_version, started);
    END IF;
    IF vtq._dead_entries_read(line) - dead_ct > vtq._tolerated_dead_rows() THEN
        PERFORM vtq._create_low_water('QUEUE', setting.priorities);
    END IF;
    RETURN ids;
END;
$body$;
