-- Recording the runs of schedules. sql/schedules/outcomes.sql reads the records.
--
-- vtq._tick has a row for each run, or for each gap of runs that were not sent. A tracked run also has a row in
-- vtq._result: see vtq._end_tracked_runs. A role that may not write these records still sends the run.

-- vtq._may_track_runs: whether the current role may create and delete the results of a queue's runs.
CREATE OR REPLACE FUNCTION vtq._may_track_runs(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    role CONSTANT text := current_user;
    written CONSTANT regclass[] := '{vtq._result,vtq._insertable_result,vtq._writable_result}';
BEGIN
    IF NOT (
        vtq._has_rights(role, to_regclass(format('vtq.%I', queue))::oid, false, '{SELECT,UPDATE}'::text[])
        AND vtq._has_rights(role, 'vtq._writable_result'::regclass::oid, false, '{SELECT,UPDATE,DELETE}'::text[])
        AND has_table_privilege('vtq._insertable_result', 'INSERT')
    ) THEN
        RETURN false;
    ELSIF role = coalesce(nullif(current_setting('role'), 'none'), session_user) THEN
        RETURN true;
    END IF;
    -- This runs on behalf of another role, whose triggers must not get the owner's privileges.
    LOCK TABLE vtq._insertable_result, vtq._writable_result IN ROW EXCLUSIVE MODE;
    RETURN NOT EXISTS (SELECT FROM vtq._foreign_code(current_user, written, written));
END;
$$;

-- vtq._track_run: makes a message that a schedule has just sent record how it ends.
--   returns  false if the role may not
--   writes   vtq.<queue>, vtq._result
--   index    primary keys
-- The result is deleted with its run. It expires only if the role that deleted the run could not do that.
CREATE OR REPLACE FUNCTION vtq._track_run(queue text, msg_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    IF NOT vtq._may_track_runs(queue) THEN
        RETURN false;
    END IF;
    EXECUTE format('UPDATE vtq.%I AS m SET is_awaited = false WHERE m.msg_id = $1 AND NOT vtq._records_outcome(m.is_awaited)', queue) USING msg_id;
    INSERT INTO vtq._insertable_result (queue, msg_id, keep, expires_at)
    VALUES (queue, msg_id, interval '0', clock_timestamp() + interval '2 years')
    ON CONFLICT DO NOTHING;
    RETURN true;
END;
$$;

-- vtq._record_gap: records consecutive runs that were not sent. A gap that continues the previous one shares its row.
--   schedule  the effective definition, whose next_at is the first of the runs
--   writes   vtq._tick
--   index    _tick_pk
CREATE OR REPLACE FUNCTION vtq._record_gap(schedule vtq._schedule, skipped_ct bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    why CONSTANT text := CASE
        WHEN schedule.next_at <= greatest(schedule.paused_until, schedule.resumed_at) THEN 'paused'
        ELSE 'missed'
    END;
    previous vtq._tick;
BEGIN
    IF why = 'missed' THEN
        -- sql/README.md defines the fields. The worker logs the notice.
        RAISE NOTICE 'schedule "%" missed % of its runs, beginning at %', schedule.name, skipped_ct, schedule.next_at
            USING SCHEMA = 'vtq', TABLE = schedule.queue, CONSTRAINT = 'schedule_missed',
                DETAIL = format('%s %s %s', vtq._iso(schedule.next_at), skipped_ct, schedule.name);
    END IF;
    IF NOT has_table_privilege('vtq._tick', 'INSERT') THEN
        RETURN;
    END IF;
    -- No grant includes UPDATE on this table.
    DELETE FROM vtq._tick AS t
    WHERE t.name = schedule.name AND t.reason = why AND t.tick_at < schedule.next_at
        AND t.tick_at = (SELECT max(l.tick_at) FROM vtq._tick AS l WHERE l.name = schedule.name)
    RETURNING t.* INTO previous;
    INSERT INTO vtq._tick (name, tick_at, queue, sent_at, reason, run_ct)
    VALUES (
        schedule.name, coalesce(previous.tick_at, schedule.next_at), schedule.queue, clock_timestamp(), why,
        coalesce(previous.run_ct, 0) + skipped_ct
    )
    ON CONFLICT DO NOTHING;
END;
$$;

-- vtq._record_manual_run: records the message that vtq.schedule_run has just sent, and stored in the schedule's row.
--   writes   vtq._tick, and as vtq._track_run and vtq._prune_runs
CREATE OR REPLACE FUNCTION vtq._record_manual_run(schedule vtq._schedule)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    is_tracked boolean;
BEGIN
    is_tracked := vtq._track_run(schedule.queue, schedule.last_msg_id);
    IF has_table_privilege('vtq._tick', 'INSERT') THEN
        PERFORM vtq._insert_manual_run(schedule.name, is_tracked);
    ELSE
        PERFORM vtq._manual_run_as_owner(schedule.name, is_tracked);
    END IF;
    PERFORM vtq._prune_runs(schedule.name, schedule.queue);
EXCEPTION WHEN insufficient_privilege THEN
    -- The run is sent without a record.
    RETURN;
END;
$$;

-- vtq._insert_manual_run: adds a schedule's last message to its history.
--   writes   vtq._tick
-- Scheduled runs are whole seconds. A manual run with such a time would suppress one.
CREATE OR REPLACE FUNCTION vtq._insert_manual_run(name text, is_tracked boolean)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO vtq._tick (name, tick_at, queue, msg_id, sent_at, reason, is_tracked)
    SELECT s.name, greatest(s.last_sent_at, date_trunc('second', s.last_sent_at) + interval '1 microsecond'), s.queue,
        s.last_msg_id, s.last_sent_at, 'manual', $2
    FROM vtq._schedule AS s
    WHERE s.name = $1 AND s.last_sent_at IS NOT NULL
    ON CONFLICT DO NOTHING
$$;

-- vtq._manual_run_as_owner: runs vtq._insert_manual_run for a role with the grant `plan`.
--   raises   42501 for any other role, under a snapshot that may hide a trigger, and as vtq._check_no_foreign_code
CREATE OR REPLACE FUNCTION vtq._manual_run_as_owner(name text, is_tracked boolean)
RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT has_table_privilege(vtq._caller(), 'vtq._schedule', 'UPDATE')
        OR current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
    THEN
        RAISE EXCEPTION 'permission denied: recording a run of schedule "%" needs the grant plan, and READ COMMITTED', name
            USING ERRCODE = '42501';
    END IF;
    LOCK TABLE vtq._schedule, vtq._tick IN ROW EXCLUSIVE MODE;
    PERFORM vtq._check_no_foreign_code(name, '{vtq._schedule,vtq._tick}'::regclass[], '{vtq._tick}'::regclass[]);
    PERFORM vtq._insert_manual_run(name, is_tracked);
END;
$$;

-- vtq._prune_runs: reduces a schedule's history to a day, but at least 20 rows, and saves the time of its last success.
--   writes   vtq._tick, vtq._result, vtq._schedule
--   index    primary keys
-- A role that may not delete results leaves the tracked runs to one that may. It adds none, so their number is bounded.
CREATE OR REPLACE FUNCTION vtq._prune_runs(name text, queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    may_track CONSTANT boolean := vtq._may_track_runs(queue);
    kept_from timestamptz := clock_timestamp() - interval '24 hours';
    succeeded_at timestamptz;
    run vtq._tick;
BEGIN
    IF may_track THEN
        SELECT r.ended_at INTO succeeded_at
        FROM (SELECT l.* FROM vtq._tick AS l WHERE l.name = name ORDER BY l.tick_at DESC LIMIT 100) AS t
        CROSS JOIN LATERAL (SELECT w.* FROM vtq._writable_result AS w WHERE w.queue = t.queue AND w.msg_id = t.msg_id OFFSET 0) AS r
        WHERE t.is_tracked AND r.state = 'done'
        LIMIT 1;
    END IF;
    kept_from := (SELECT least(t.tick_at, kept_from) FROM vtq._tick AS t WHERE t.name = name ORDER BY t.tick_at DESC OFFSET 19 LIMIT 1);
    FOR run IN
        DELETE FROM vtq._tick AS t WHERE t.name = name AND t.tick_at < kept_from AND (may_track OR NOT t.is_tracked) RETURNING t.*
    LOOP
        succeeded_at := greatest(succeeded_at, vtq._untrack_run(run));
    END LOOP;
    UPDATE vtq._schedule AS s SET last_success_at = succeeded_at
    WHERE s.name = name AND succeeded_at > coalesce(s.last_success_at, '-infinity');
END;
$$;

-- vtq._untrack_run: deletes the result of a run, unless a sender has requested it or a transaction has locked it.
--   returns  when the run succeeded; otherwise null
--   writes   vtq._result
--   index    _result_pk
CREATE OR REPLACE FUNCTION vtq._untrack_run(run vtq._tick)
RETURNS timestamptz
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    succeeded_at timestamptz;
BEGIN
    -- If the queue was dropped since, the ID may belong to another run.
    IF NOT run.is_tracked OR NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = run.queue AND q.created_at <= run.sent_at) THEN
        RETURN NULL;
    END IF;
    SELECT CASE WHEN r.state = 'done' THEN r.ended_at END INTO succeeded_at
    FROM vtq._writable_result AS r
    WHERE r.queue = run.queue AND r.msg_id = run.msg_id AND NOT vtq._is_requested(r.keep)
    FOR UPDATE SKIP LOCKED;
    IF FOUND THEN
        DELETE FROM vtq._writable_result AS r WHERE r.queue = run.queue AND r.msg_id = run.msg_id;
    END IF;
    RETURN succeeded_at;
END;
$$;
