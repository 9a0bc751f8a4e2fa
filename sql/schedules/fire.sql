-- Sending scheduled messages.

-- vtq._due_for: the schedules that a worker must check next.
--   queues   the queues that it processes
--   qty      the row limit
--   returns  as vtq._due_in. Covers all queues if the role has the grant `fire` on any queue, otherwise only the
--            worker's queues
--   raises   as vtq._due_as_owner
CREATE OR REPLACE FUNCTION vtq._due_for(queues text[], qty integer)
RETURNS TABLE (
    at timestamptz,
    due_in interval,
    name text,
    revision bigint,
    cron text,
    timezone text,
    missed text,
    missed_cap integer,
    grace interval,
    next_at timestamptz
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF has_table_privilege('vtq._schedule', 'SELECT') AND has_table_privilege('vtq._tick', 'INSERT') THEN
        RETURN QUERY SELECT d.* FROM vtq._due_in(NULL, qty, NULL) AS d;
    ELSE
        RETURN QUERY SELECT d.* FROM vtq._due_as_owner(queues, qty) AS d;
    END IF;
END;
$$;

-- vtq._due_in: the schedules of some queues, earliest due first.
--   queues     names of queues; null: all, including schedules whose queue was dropped
--   qty        the row limit
--   only_name  returns only this schedule, due or not; null: all
--   returns  at: the database's clock · due_in: the time until it is due, 0 or less if it is · its definition ·
--            next_at: null if no worker has computed it yet
--   index    _schedule_due
-- The first half is reserved for runs that can be sent now, so that new schedules and locked queues do not hold them back.
CREATE OR REPLACE FUNCTION vtq._due_in(queues text[], qty integer, only_name text)
RETURNS TABLE (
    at timestamptz,
    due_in interval,
    name text,
    revision bigint,
    cron text,
    timezone text,
    missed text,
    missed_cap integer,
    grace interval,
    next_at timestamptz
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_column
DECLARE
    started timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    -- This is only computed if a run is late.
    WITH silence AS MATERIALIZED (SELECT g.* FROM vtq._silences(queues, started) AS g),
    selected AS NOT MATERIALIZED (
        SELECT s.name, s.queue, s.due_at FROM vtq._schedule AS s
        WHERE s.due_at < 'infinity' AND (only_name IS NULL OR s.name = only_name) AND (queues IS NULL OR s.queue = ANY (queues))
    ),
    picked AS MATERIALIZED (
        SELECT u.name, row_number() OVER (ORDER BY bool_or(u.can_send) DESC, u.due_at, u.name) AS place
        FROM (
            (
                SELECT c.name, c.due_at, true AS can_send FROM selected AS c
                WHERE c.due_at > '-infinity' AND c.due_at <= started AND c.queue <> ALL ((SELECT vtq._locked_queues())::text[])
                ORDER BY c.due_at, c.name
                LIMIT qty / 2
            )
            UNION ALL
            (SELECT c.name, c.due_at, false FROM selected AS c ORDER BY c.due_at, c.name LIMIT qty)
        ) AS u
        GROUP BY u.name, u.due_at
        ORDER BY 2
        LIMIT qty
    )
    -- For a backlog entry the clock stops at the change, so the caller computes the runs that were due then.
    SELECT least(started, (vtq._backlog_head(s.stored) ->> 'replaced_at')::timestamptz, s.pause_end),
        CASE WHEN isfinite(e.due_at) THEN e.due_at - started ELSE interval '0' END, e.name, e.revision,
        -- Every worker can parse this stand-in for an interval. vtq._fire replaces the runs that it computes.
        CASE WHEN vtq._interval_seconds(e.cron) IS NULL THEN e.cron ELSE '@yearly' END,
        e.timezone,
        CASE
            WHEN s.pause_end IS NOT NULL THEN 'skip'
            -- It is due without a run, as at the end of a pause. Under `once`, a worker of 0.7.0 would crash.
            WHEN e.due_at <= started AND e.next_at > started THEN 'skip'
            WHEN e.missed <> 'skip' OR NOT isfinite(e.next_at) OR e.next_at >= started - e.grace THEN e.missed
            -- It has failed, or it was paused.
            WHEN e.due_at <> e.next_at OR greatest(e.resumed_at, e.paused_until) >= e.next_at THEN e.missed
            WHEN EXISTS (SELECT FROM silence AS g WHERE g.ended - greatest(g.began, e.next_at) > e.grace) THEN e.missed
            -- The run has only waited for other schedules.
            ELSE 'once'
        END,
        e.missed_cap, CASE WHEN s.pause_end IS NULL THEN e.grace ELSE interval '0' END,
        CASE WHEN isfinite(e.next_at) THEN e.next_at END
    FROM picked AS p
    CROSS JOIN LATERAL (
        SELECT r AS stored, vtq._unhandled_pause_end(r, started) AS pause_end FROM vtq._schedule AS r WHERE r.name = p.name OFFSET 0
    ) AS s
    CROSS JOIN LATERAL vtq._effective_schedule(s.stored) AS e
    ORDER BY p.place;
END;
$$;

-- vtq._due_as_owner: the schedules that a worker must check next, for a role that may not read them.
--   queues   the queues that it processes
--   qty      the row limit
--   returns  as vtq._due_in, for the queues on which the role has the grant `work`; never a schedule's message
--   raises   42501 if there are schedules, and the role has that grant on none of their queues
CREATE OR REPLACE FUNCTION vtq._due_as_owner(queues text[], qty integer)
RETURNS TABLE (
    at timestamptz,
    due_in interval,
    name text,
    revision bigint,
    cron text,
    timezone text,
    missed text,
    missed_cap integer,
    grace interval,
    next_at timestamptz
)
LANGUAGE plpgsql
STABLE
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller text := vtq._caller();
    scheduled text[] := ARRAY(SELECT DISTINCT s.queue FROM vtq._schedule AS s WHERE s.queue = ANY (queues));
    served text[] := ARRAY(SELECT q FROM unnest(scheduled) AS q WHERE vtq._missing_grants(q, caller, 'work'::text) IS NULL);
BEGIN
    IF cardinality(scheduled) > 0 AND cardinality(served) = 0 THEN
        PERFORM vtq._check_worker(scheduled[1], caller);
    END IF;
    RETURN QUERY SELECT d.* FROM vtq._due_in(served, qty, NULL::text) AS d;
END;
$$;

-- vtq._fire: sends runs of a schedule and advances it, in one transaction.
--   name, revision, seen_next_at   the schedule as the caller read it; seen_next_at null: not computed yet
--   ticks       the times of the runs to send, in order
--   next_at     the first run after the sent and skipped ones; null if there is none
--   skipped_ct  how many runs are skipped. For an interval, the database computes these three arguments. Any tick
--               then only means that the caller has not found the run missed
--   returns  the runs that this call sent, with their msg_ids. No rows if another worker was first, or if the schedule
--            has changed meanwhile. A run that the unique key skips has no row, and is counted in overlap_ct.
--            Nor has a run that was sent under another name: see vtq._share_run
--   writes   vtq.<queue>, vtq._tick, vtq._schedule, vtq._result
--   index    primary keys
--   raises   as vtq.send and vtq._fire_as_owner
-- Only the session that locks the schedule's row fires it, and it updates next_at before it releases the lock. Each run is
-- still checked against vtq._tick, because a clock change or a manual update may have moved next_at back.
-- A role that may write to all of these tables does so itself. For other roles that may work in the queue,
-- vtq._fire_as_owner does it.
CREATE OR REPLACE FUNCTION vtq._fire(
    name text,
    revision bigint,
    seen_next_at timestamptz,
    ticks timestamptz[],
    next_at timestamptz,
    skipped_ct bigint
)
RETURNS TABLE (tick_at timestamptz, msg_id bigint)
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_column
DECLARE
    started timestamptz := clock_timestamp();
    stored vtq._schedule;
    schedule vtq._schedule;
    is_planner boolean := has_table_privilege('vtq._schedule', 'UPDATE');
    needs_owner boolean := NOT is_planner;
    sent integer := 0;
    overlapped timestamptz[] := '{}';
    pause_end timestamptz;
    tick timestamptz;
    run record;
BEGIN
    IF is_planner THEN
        SELECT s.* INTO stored
        FROM vtq._schedule AS s
        WHERE s.name = _fire.name
            AND s.revision = _fire.revision
            AND s.held_since IS NULL
            AND vtq._first_run(s.next_at, s.backlog) = coalesce(seen_next_at, '-infinity')
            AND (s.paused_until IS NULL OR s.paused_until <= started OR seen_next_at IS NULL)
        FOR UPDATE SKIP LOCKED;
        IF NOT FOUND THEN
            RETURN;
        END IF;
        schedule := vtq._effective_schedule(stored);
    END IF;
    IF vtq._interval_seconds(schedule.cron) IS NOT NULL THEN
        pause_end := vtq._unhandled_pause_end(stored, started);
        IF pause_end IS NOT NULL THEN
            schedule.grace := interval '0';
            schedule.missed := 'skip';
        ELSIF schedule.missed = 'skip' AND cardinality(ticks) > 0 THEN
            schedule.missed := 'once';
        END IF;
        SELECT r.ticks, r.next_at, r.skipped_ct INTO ticks, next_at, skipped_ct
        FROM vtq._interval_runs(schedule, least(started, (vtq._backlog_head(stored) ->> 'replaced_at')::timestamptz, pause_end)) AS r;
    END IF;
    IF is_planner AND skipped_ct > 0 AND NOT has_table_privilege('vtq._tick', 'INSERT') THEN
        needs_owner := vtq._missing_grants(stored.queue, current_user::text, 'work'::text) IS NULL;
    END IF;
    IF needs_owner OR cardinality(ticks) > 0 AND NOT (
        has_table_privilege('vtq._tick', 'INSERT')
        AND coalesce(CASE
            WHEN vtq._has_keys(schedule) THEN has_table_privilege(to_regclass(format('vtq.%I', schedule.queue)), 'INSERT')
            ELSE has_any_column_privilege(to_regclass(format('vtq.%I', schedule.queue)), 'INSERT')
        END, true)
    ) THEN
        RETURN QUERY
        SELECT f.* FROM vtq._fire_as_owner(name, revision, seen_next_at, ticks, _fire.next_at, CASE
            WHEN vtq._interval_seconds(schedule.cron) IS NULL THEN skipped_ct ELSE 0
        END) AS f;
        RETURN;
    END IF;
    IF skipped_ct > 0 AND seen_next_at IS NOT NULL THEN
        PERFORM vtq._record_gap(schedule, skipped_ct);
    END IF;
    FOREACH tick IN ARRAY ticks LOOP
        -- After the clock was set back, a run that counted as missed is due again.
        DELETE FROM vtq._tick AS t WHERE t.name = schedule.name AND t.tick_at = tick AND t.msg_id IS NULL;
        CONTINUE WHEN EXISTS (SELECT FROM vtq._tick AS t WHERE t.name = schedule.name AND t.tick_at = tick);
        CONTINUE WHEN schedule.code IS NOT NULL AND vtq._share_run(schedule, tick);
        run := vtq._send_run(schedule, tick);
        INSERT INTO vtq._tick (name, tick_at, queue, msg_id, sent_at, reason, is_tracked)
        VALUES (
            schedule.name, tick, schedule.queue, run.msg_id, started, CASE WHEN run.is_skipped THEN 'overlap' ELSE 'sent' END,
            CASE WHEN run.is_skipped THEN false ELSE vtq._track_run(schedule.queue, run.msg_id) END
        );
        IF run.is_skipped THEN
            overlapped := overlapped || tick;
            -- sql/README.md defines the fields. The worker logs the notice.
            RAISE NOTICE 'schedule "%" skipped its run at %: its unique key is taken by message %', schedule.name, tick, run.msg_id
                USING SCHEMA = 'vtq', TABLE = schedule.queue, CONSTRAINT = 'schedule_overlap', DETAIL = format('%s %s %s', vtq._iso(tick), run.msg_id, schedule.name);
            CONTINUE;
        END IF;
        sent := sent + 1;
        tick_at := tick;
        msg_id := run.msg_id;
        RETURN NEXT;
    END LOOP;
    stored := vtq._advance_schedule(stored, coalesce(_fire.next_at, 'infinity'));
    UPDATE vtq._schedule AS s
    SET next_at = stored.next_at,
        backlog = stored.backlog,
        due_at = CASE
            WHEN s.paused_until > started THEN s.paused_until
            ELSE vtq._first_run(stored.next_at, stored.backlog)
        END,
        last_tick_at = coalesce(_fire.tick_at, s.last_tick_at),
        last_sent_at = CASE WHEN sent > 0 THEN started ELSE s.last_sent_at END,
        last_msg_id = coalesce(_fire.msg_id, s.last_msg_id),
        sent_ct = s.sent_ct + sent,
        skipped_ct = s.skipped_ct + _fire.skipped_ct,
        overlap_ct = s.overlap_ct + cardinality(overlapped),
        last_overlap_at = coalesce(overlapped[cardinality(overlapped)], s.last_overlap_at),
        error = NULL, error_at = NULL
    WHERE s.name = schedule.name;
    PERFORM vtq._prune_runs(schedule.name, schedule.queue);
END;
$$;

-- vtq._fire_as_owner: runs vtq._fire for a role that has the grant `work` on the schedule's queue, but not `fire`.
--   name .. skipped_ct   as in vtq._fire
--   returns, writes   as vtq._fire
--   raises   as vtq._check_worker and vtq._lock_as_owner; 22023 for invalid run times
-- The database cannot parse cron, so it cannot verify the run times. It checks that they are whole seconds in the past,
-- that next_at never moves back, and that no run precedes the old next_at. A worker can therefore make a schedule send at
-- most once per second.
CREATE OR REPLACE FUNCTION vtq._fire_as_owner(
    name text,
    revision bigint,
    seen_next_at timestamptz,
    ticks timestamptz[],
    next_at timestamptz,
    skipped_ct bigint
)
RETURNS TABLE (tick_at timestamptz, msg_id bigint)
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    stored vtq._schedule;
    later timestamptz := coalesce(next_at, 'infinity');
    added_at timestamptz;
    receiver text;
    has_keys boolean;
BEGIN
    -- The lock keeps the schedule's queue from changing. Only the worker that gets it pays for the checks, whose errors release it.
    SELECT s.* INTO stored
    FROM vtq._schedule AS s
    WHERE s.name = _fire_as_owner.name AND vtq._first_run(s.next_at, s.backlog) <= coalesce(seen_next_at, '-infinity')
    FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    PERFORM vtq._check_worker(stored.queue, vtq._caller());
    PERFORM vtq._lock_as_owner(stored.queue);
    SELECT e.added_at, e.queue, vtq._has_keys(e) INTO added_at, receiver, has_keys FROM vtq._effective_schedule(stored) AS e;
    -- Runs that were due before a change go to the queue that the schedule had then.
    IF receiver <> stored.queue THEN
        PERFORM vtq._lock_as_owner(receiver);
    END IF;
    -- A message with keys is inserted by a per-queue function, which must be the owner's and ignore temporary types.
    IF has_keys AND NOT EXISTS (
        SELECT FROM pg_catalog.pg_proc AS p
        WHERE p.oid = to_regproc(vtq._per_queue_function(receiver, 'enqueue_v2')) AND pg_get_userbyid(p.proowner) = current_user
            AND 'search_path=pg_catalog, pg_temp' = ANY (p.proconfig)
    ) THEN
        RAISE EXCEPTION 'only the owner of queue "%" can send schedule "%": it has keys, and the functions of the queue are outdated or belong to another role',
            receiver, name USING ERRCODE = '42501', HINT = 'Run vtq migrate as the owner of the queue.';
    END IF;
    IF later < greatest(seen_next_at, added_at) OR skipped_ct NOT BETWEEN 0 AND 1000000 OR EXISTS (
        SELECT FROM unnest(ticks) AS t (at)
        WHERE (t.at >= seen_next_at AND t.at < later AND t.at <= clock_timestamp() AND t.at = date_trunc('second', t.at))
            IS NOT TRUE
    ) THEN
        RAISE EXCEPTION 'the run times of schedule "%" are not allowed: they must be whole seconds from % to now, and before the next run at %',
            name, coalesce(seen_next_at, added_at), later USING ERRCODE = '22023';
    END IF;
    RETURN QUERY SELECT f.* FROM vtq._fire(name, revision, seen_next_at, ticks, next_at, skipped_ct) AS f;
END;
$$;

-- vtq._failed_as_owner: runs vtq._schedule_failed for a role that has the grant `work` on the schedule's queue.
--   name .. retry_in   as in vtq._schedule_failed; retry_in is limited to one hour
--   writes   vtq._schedule
--   raises   as vtq._check_worker and vtq._lock_as_owner
CREATE OR REPLACE FUNCTION vtq._failed_as_owner(name text, revision bigint, error text, retry_in interval)
RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    target text := (
        SELECT s.queue FROM vtq._schedule AS s
        WHERE s.name = _failed_as_owner.name AND s.revision = _failed_as_owner.revision
    );
BEGIN
    IF target IS NOT NULL THEN
        PERFORM vtq._check_worker(target, vtq._caller());
        PERFORM vtq._lock_as_owner(target);
        PERFORM vtq._schedule_failed(name, revision, error, least(retry_in, interval '1 hour'));
    END IF;
END;
$$;

-- vtq._send_run: sends the message of a schedule, with the header vtq_schedule.
--   schedule  its row
--   tick_at   the scheduled time; null for a manual run
--   returns  msg_id · is_skipped: nothing was sent, because message msg_id has the unique key
--   writes   vtq.<queue>
--   raises   as vtq.send
-- It does not call vtq.send, which rejects headers that begin with vtq_. Handlers rely on these headers.
-- Schedules run on the first shard, whatever their keys hash to, so the keys are local to it.
CREATE OR REPLACE FUNCTION vtq._send_run(schedule vtq._schedule, tick_at timestamptz, OUT msg_id bigint, OUT is_skipped boolean)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    due record := vtq._check_send(
        schedule.queue, schedule.delay, NULL, schedule.priority, schedule.max_attempts, schedule.policy, NULL
    );
    m vtq._message;
    kind text;
BEGIN
    m.enqueued_at := due.enqueued_at;
    m.ready_at := due.ready_at;
    m.priority := due.level;
    m.max_attempts := schedule.max_attempts;
    m.policy := schedule.policy;
    m.expires_at := due.enqueued_at + schedule.expires_in;
    m.headers := coalesce(schedule.headers, '{}') || jsonb_build_object('vtq_schedule', CASE
        WHEN tick_at IS NULL THEN jsonb_build_object('name', schedule.name, 'by_hand', true)
        ELSE jsonb_build_object('name', schedule.name, 'tick', vtq._iso(tick_at))
    END);
    m.message := schedule.message;
    m.unique_key := vtq._local_key(schedule.unique_key);
    m.unique_until := CASE WHEN m.unique_key IS NOT NULL THEN 'done' END;
    m.group_key := vtq._local_key(schedule.group_key);
    m.exclusive_key := vtq._local_key(schedule.exclusive_key);
    IF m.unique_key IS NOT NULL THEN
        kind := CASE WHEN vtq._kindless_index(schedule.queue) IS NULL THEN m.headers ->> 'vtq_kind' END;
    END IF;
    LOOP
        msg_id := (vtq._enqueue(
            schedule.queue, ARRAY[m], CASE WHEN vtq._has_keys(schedule) THEN 'new' ELSE 'scheduled' END, kinds => ARRAY[kind]
        ))[1];
        is_skipped := msg_id IS NULL;
        EXIT WHEN NOT is_skipped;
        -- A holder that has expired or must yield releases the key here. A read discards the copy that has yielded.
        SELECT t.msg_id INTO msg_id
        FROM vtq._take_unique(schedule.queue, m.unique_key, 'skip'::text, NULL::jsonb, NULL::jsonb, NULL::interval, NULL::interval, kind) AS t
        WHERE t.outcome = 'skipped';
        EXIT WHEN FOUND;
    END LOOP;
END;
$$;

-- vtq._has_keys: whether the messages of a schedule have a key.
CREATE OR REPLACE FUNCTION vtq._has_keys(schedule vtq._schedule)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$ SELECT num_nonnulls(schedule.unique_key, schedule.group_key, schedule.exclusive_key) > 0 $$;

-- vtq._schedule_failed: records why a schedule cannot send, and when to try again.
--   name, revision  the schedule as the caller read it; a changed schedule is not updated
--   error           the error message
--   retry_in        the delay before a worker tries again
--   writes   vtq._schedule
CREATE OR REPLACE FUNCTION vtq._schedule_failed(name text, revision bigint, error text, retry_in interval)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    started timestamptz := clock_timestamp();
BEGIN
    IF NOT has_table_privilege('vtq._schedule', 'UPDATE') THEN
        PERFORM vtq._failed_as_owner(name, revision, error, retry_in);
        RETURN;
    END IF;
    UPDATE vtq._schedule AS s
    SET error = left(_schedule_failed.error, 1000),
        error_at = CASE WHEN s.error IS NULL THEN started ELSE s.error_at END,
        due_at = started + retry_in
    WHERE s.name = _schedule_failed.name
        AND s.revision = _schedule_failed.revision
        AND s.due_at <= started;
END;
$$;
