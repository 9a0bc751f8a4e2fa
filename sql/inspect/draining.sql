-- Backlogs that advance at a limit of their queue, and the time that they still need. Such a backlog is healthy.

-- vtq._drains_in_time: whether a backlog that advances at its limit is healthy.
--   waited     the wait of its oldest message
--   remaining  the time that it still needs; null if it does not advance at a limit
CREATE OR REPLACE FUNCTION vtq._drains_in_time(waited interval, remaining interval)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT (waited + remaining <= interval '2 h') IS TRUE
$$;

-- vtq._remaining_clause: the end of a finding about a backlog; empty if its remaining time is unknown.
CREATE OR REPLACE FUNCTION vtq._remaining_clause(remaining interval)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE WHEN remaining IS NULL THEN '' ELSE format(', and the backlog needs about %s more', vtq._span(remaining)) END
$$;

-- vtq._drain_time: the time that messages need at a pace, which is the time from one to the next.
-- The result is at most a century, because an interval can overflow.
CREATE OR REPLACE FUNCTION vtq._drain_time(message_ct bigint, pace interval)
RETURNS interval
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT make_interval(secs => least(t.seconds, 36500 * 86400.0))
    FROM (SELECT message_ct * extract(epoch FROM pace)) AS t (seconds)
    WHERE t.seconds IS NOT NULL
$$;

-- vtq._queue_pace: the limit at which the ready messages of a queue advance.
--   setting  the queue's catalogue row
--   at       the current time
--   returns  option: rate or max_in_flight, whichever is slower · pace: the time per message. Both are null if the
--            queue is below its limits, or stands still
CREATE OR REPLACE FUNCTION vtq._queue_pace(setting vtq._queue, at timestamptz, OUT option text, OUT pace interval)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    -- A role whose privileges were granted by hand may lack this one. vtq._doctor_grants reports that.
    IF has_table_privilege('vtq._rate', 'SELECT') AND NOT vtq._only_defers(setting, at) THEN
        SELECT l.option, l.pace INTO option, pace
        FROM (VALUES ('rate', vtq._rate_pace(setting, at)), ('max_in_flight', vtq._in_flight_pace(setting, at))) AS l (option, pace)
        WHERE l.pace IS NOT NULL
        ORDER BY l.pace DESC
        LIMIT 1;
    END IF;
END;
$$;

-- vtq._only_defers: whether jobs were deferred in the last 5 minutes, while none succeeded or was suspended.
--   index    _<queue>_attempts_age, _figure_pk
-- Such deliveries use up a limit without shortening the backlog.
CREATE OR REPLACE FUNCTION vtq._only_defers(setting vtq._queue, at timestamptz)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    from_at CONSTANT timestamptz := at - interval '5 min';
    has_deferred boolean;
BEGIN
    EXECUTE format($sql$
        SELECT bool_or(l.outcome = 'deferred')
        FROM (SELECT a.outcome FROM vtq.%I AS a WHERE a.ended_at > $1 ORDER BY a.ended_at DESC LIMIT 100) AS l
    $sql$, setting.queue || '_attempts') INTO has_deferred USING from_at;
    RETURN has_deferred IS TRUE
        AND NOT EXISTS (
            SELECT FROM vtq._figure AS f WHERE f.queue = setting.queue AND f.minutes = 1 AND f.began_at > from_at AND f.done_ct > 0
        )
        AND coalesce((vtq._recently_archived(setting.queue, setting, from_at)).done_ct, 0) = 0
        AND NOT EXISTS (SELECT FROM vtq._recent_suspensions(setting.queue, from_at));
END;
$$;

-- vtq._rate_pace: the time per message of a queue that uses up its rate; otherwise null.
--   index    _rate_pk, _figure_pk
-- A short interval refills the bucket during any hiccup, so the deliveries of the last reported minute count too.
CREATE OR REPLACE FUNCTION vtq._rate_pace(setting vtq._queue, at timestamptz)
RETURNS interval
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    spacing CONSTANT interval := setting.rate_interval / setting.rate_limit;
    -- A worker needs a moment to take a new token.
    recently CONSTANT timestamptz := at - least(setting.rate_interval / 2, interval '1 min');
    delivery_ct bigint;
BEGIN
    IF spacing IS NULL OR vtq._next_token(setting, recently) > recently THEN
        RETURN spacing;
    END IF;
    SELECT sum(w.ct) INTO delivery_ct
    FROM vtq._figure AS f CROSS JOIN LATERAL unnest(f.waited) AS w (ct)
    WHERE f.queue = setting.queue AND f.minutes = 1 AND f.began_at = date_bin('1 min', at - interval '65 s', 'epoch');
    RETURN CASE WHEN vtq._drain_time(delivery_ct, spacing) >= 0.8 * interval '1 min' THEN spacing END;
END;
$$;

-- vtq._in_flight_pace: the time per message of a queue that advances at its max_in_flight; otherwise null.
--   index    _rate_pk, _<queue>_line, primary key
CREATE OR REPLACE FUNCTION vtq._in_flight_pace(setting vtq._queue, at timestamptz)
RETURNS interval
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    leases record;
    held_for interval := '0';
BEGIN
    IF setting.max_in_flight IS NULL THEN
        RETURN NULL;
    END IF;
    leases := vtq._find_leases(setting.queue, NULL, setting.priorities, at);
    IF leases.in_flight_ct >= setting.max_in_flight THEN
        EXECUTE format('SELECT $2 - max(m.last_read_at) FROM vtq.%I AS m WHERE m.msg_id = ANY ($1)', setting.queue)
        INTO held_for USING leases.msg_ids, at;
    -- A slot is free between an outcome and the next read, so it is enough that the last read has reached the limit.
    ELSIF NOT EXISTS (
        SELECT FROM vtq._rate AS r
        WHERE r.queue = setting.queue AND r.lane = '' AND cardinality(r.leased_ids) >= setting.max_in_flight
            AND r.used_until > at - interval '5 min'
    ) THEN
        RETURN NULL;
    END IF;
    RETURN vtq._slot_time(vtq._mean_run_time(setting, at), held_for, '5 min') / setting.max_in_flight;
END;
$$;

-- vtq._slot_time: estimates how long each message of a backlog occupies a slot of its limit.
--   run_time  the mean run time; null if nothing has ended
--   held_for  the time since the last progress in any of the slots
--   patience  how long that may be, unless jobs are usually as slow
--   returns  null if the backlog stands still
-- A job that is slow for under a minute says little about the jobs behind it.
CREATE OR REPLACE FUNCTION vtq._slot_time(run_time interval, held_for interval, patience interval)
RETURNS interval
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE
        WHEN run_time IS NULL THEN NULL
        WHEN held_for <= interval '1 min' THEN run_time
        WHEN held_for <= greatest(patience, 2 * run_time) THEN greatest(run_time, held_for)
    END
$$;

-- vtq._mean_run_time: the mean run time of a queue's latest attempts, within two hours.
--   returns  null if no delivery has ended; zero if the queue's successes leave no record
--   index    _figure_pk, _<queue>_attempts_age, primary key of the archive
-- Without statistics of workers, the time comes from the archive and from the deliveries that were suspended or deferred.
CREATE OR REPLACE FUNCTION vtq._mean_run_time(setting vtq._queue, at timestamptz)
RETURNS interval
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    from_at CONSTANT timestamptz := at - interval '2 h';
    has_archive CONSTANT boolean := setting.on_ack = 'archive'
        AND has_table_privilege(to_regclass(format('vtq.%I', setting.queue || '_archive')), 'SELECT');
    run_time interval;
BEGIN
    SELECT make_interval(secs => sum(l.ran_for) / sum(l.ct)) INTO run_time
    FROM (
        SELECT f.ran_for, f.done_ct + f.failed_ct + f.dead_ct AS ct FROM vtq._figure AS f
        WHERE f.queue = setting.queue AND f.minutes = 1 AND f.began_at > from_at AND f.done_ct > 0
        ORDER BY f.began_at DESC
        LIMIT 15
    ) AS l;
    IF run_time IS NULL AND has_archive THEN
        EXECUTE format($sql$
            SELECT avg(l.archived_at - l.last_read_at)
            FROM (
                -- The condition only selects the partitions, so that the scan ends after 100 rows.
                SELECT a.archived_at, a.last_read_at, a.superseded_by FROM vtq.%I AS a
                WHERE a.archived_at >= date_bin('1 day', $1, 'epoch')
                ORDER BY a.msg_id DESC
                LIMIT 100
            ) AS l
            WHERE l.archived_at > $1 AND l.superseded_by IS NULL
        $sql$, setting.queue || '_archive') INTO run_time USING from_at;
    END IF;
    IF run_time IS NULL THEN
        EXECUTE format($sql$
            SELECT avg(l.ended_at - l.started_at)
            FROM (SELECT a.* FROM vtq.%I AS a WHERE a.ended_at > $1 ORDER BY a.ended_at DESC LIMIT 100) AS l
            WHERE l.outcome = 'deferred'
        $sql$, setting.queue || '_attempts') INTO run_time USING from_at;
    END IF;
    RETURN coalesce(run_time, CASE WHEN NOT has_archive OR vtq._has_pgmq_reader(setting.queue) THEN interval '0' END);
END;
$$;

-- vtq._key_paces: how fast the backlogs of keys advance.
--   setting  the queue's catalogue row
--   at       the current time
--   returns  one row per lane. pace: the time per message; null if the key stands still or lacks workers · pause: the
--            rest of the sleep or the retry delay of a group's head
--   index    _<queue>_lanes, _kind_figure_pk, _step_pk, primary key of the attempts
-- A queue may have no archive, so progress shows only in the heads. Under an exclusive key, each outcome frees the
-- slot. The head of a group keeps it, so only its first delivery and its suspensions are progress.
CREATE OR REPLACE FUNCTION vtq._key_paces(setting vtq._queue, lanes text[], at timestamptz)
RETURNS TABLE (lane text, pace interval, pause interval)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    spacing CONSTANT interval := setting.key_rate_interval / setting.key_rate_limit;
    queue_pace CONSTANT interval := (vtq._queue_pace(setting, at)).pace;
    queue_run_time CONSTANT interval := vtq._mean_run_time(setting, at);
    paused CONSTANT text[] := ARRAY(SELECT p.lane FROM vtq._paused_groups(setting.queue, lanes) AS p);
    only_defers CONSTANT boolean := vtq._only_defers(setting, at);
    kind_run_times jsonb;
    heads record;
    run_time interval;
    slot_time interval;
BEGIN
    IF has_table_privilege('vtq._kind_figure', 'SELECT') THEN
        SELECT jsonb_object_agg(k.kind, k.seconds) INTO kind_run_times
        FROM (
            SELECT f.kind, sum(f.ran_for) / sum(f.done_ct + f.failed_ct + f.dead_ct) AS seconds FROM vtq._kind_figure AS f
            WHERE f.queue = setting.queue AND f.minutes = 1 AND f.began_at > at - interval '15 min' AND f.done_ct > 0
            GROUP BY f.kind
        ) AS k;
    END IF;
    FOR heads IN EXECUTE format($sql$
        SELECT l.lane, h.*
        FROM unnest($1) AS l (lane)
        CROSS JOIN LATERAL (
            SELECT count(*) AS ct, min(f.kind) AS kind, max(f.ready_at) AS due_at, max(f.step_kind) AS step_kind,
                max(f.started_at) AS started_at, max(f.earlier_progress_at) AS earlier_progress_at,
                max(f.started_at - f.ready_at) AS waited
            FROM (
                SELECT vtq._is_head(m) AND isfinite(m.ready_at) AS is_head, m.headers ->> 'vtq_kind' AS kind, m.ready_at,
                    CASE WHEN vtq._is_in_flight(m, $2) THEN m.last_read_at ELSE $2 END AS started_at,
                    CASE WHEN m.read_ct > 0 THEN (SELECT w.kind FROM %3$s AS w) END AS step_kind,
                    CASE WHEN vtq._is_group(m.lane) AND m.read_ct > 0 THEN (
                        SELECT max(a.ended_at) FROM vtq.%2$I AS a
                        WHERE a.msg_id = m.msg_id AND a.read_ct = ANY (1 || ARRAY(
                            SELECT s.parked_ct FROM %4$s AS s
                            WHERE s.queue = %1$L AND s.msg_id = m.msg_id AND s.kind <> 'failure'
                        ))
                    ) END AS earlier_progress_at
                FROM vtq.%1$I AS m
                WHERE m.lane = l.lane AND vtq._is_admitted(m)
                ORDER BY vtq._lane_position(m), m.msg_id
                LIMIT vtq._slot_ct(l.lane, $3)
            ) AS f
            WHERE f.is_head
        ) AS h
    $sql$, setting.queue, setting.queue || '_attempts', vtq._awaited_step_sql(setting.queue), vtq._visible_steps_sql())
    USING lanes, at, setting.exclusive_limit LOOP
        lane := heads.lane;
        run_time := coalesce(make_interval(secs => (kind_run_times ->> heads.kind)::float8), queue_run_time);
        pause := CASE
            -- The due time of any other wait is only its timeout.
            WHEN heads.earlier_progress_at IS NOT NULL AND coalesce(heads.step_kind IN ('sleep', 'failure'), true)
                THEN greatest(heads.due_at - at, '0')
            ELSE '0'
        END;
        slot_time := CASE
            WHEN only_defers OR lane = ANY (paused) THEN NULL
            -- The key lacks workers.
            WHEN heads.waited > interval '1 min' AND queue_pace IS NULL THEN NULL
            -- The next read promotes a message, if key_rate allows it.
            WHEN heads.ct = 0 THEN run_time
            WHEN heads.step_kind = 'sleep' THEN run_time + (heads.due_at - heads.earlier_progress_at)
            WHEN heads.earlier_progress_at IS NULL THEN vtq._slot_time(run_time, at - heads.started_at, '15 min')
            WHEN vtq._slot_time(run_time, at + pause - heads.earlier_progress_at, '15 min') IS NOT NULL THEN run_time
        END;
        -- Each message also waits for a worker. Up to a second of that is noise.
        slot_time := slot_time + greatest(heads.waited - interval '1 s', '0');
        pace := CASE
            WHEN slot_time IS NOT NULL THEN greatest(slot_time / vtq._slot_ct(lane, setting.exclusive_limit), spacing, queue_pace)
        END;
        RETURN NEXT;
    END LOOP;
END;
$$;
