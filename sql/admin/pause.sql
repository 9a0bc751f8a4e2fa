-- Pausing and resuming queues.

-- vtq.pause: makes reads of a queue return nothing, in all workers, until it is resumed.
--   queue    queue name
--   reason   shown with the queue's status
--   until    when the queue resumes automatically; default: never
--   returns  true if the queue was running, false if it was already paused (reason and until are replaced)
--   writes   vtq._queue. Outcomes of messages in flight are still recorded
--   raises   VT001; 42501 without the grant operate on this queue; 22023 if until is in the past
CREATE OR REPLACE FUNCTION vtq.pause(
    queue text,
    reason text DEFAULT NULL,
    until timestamptz DEFAULT 'infinity'
)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    started timestamptz := clock_timestamp();
    was_running boolean;
BEGIN
    IF until IS NULL OR until <= started THEN
        RAISE EXCEPTION 'until % is not allowed: it must be in the future', coalesce(until::text, 'null')
            USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_operator(queue, current_user);
    IF NOT has_column_privilege('vtq._queue', 'paused_until', 'UPDATE') THEN
        RETURN vtq._pause_as_owner(queue, reason, until);
    END IF;
    SELECT q.paused_until IS NULL OR q.paused_until <= started INTO was_running
    FROM vtq._queue AS q WHERE q.queue = pause.queue FOR UPDATE;
    IF NOT FOUND THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    UPDATE vtq._queue AS q
    SET paused_at = CASE WHEN was_running THEN started ELSE q.paused_at END,
        paused_until = pause.until,
        pause_reason = pause.reason
    WHERE q.queue = pause.queue;
    IF NOT was_running AND isfinite(until) THEN
        -- Workers have set their timers to the previous end of the pause.
        PERFORM vtq._notify(queue);
    END IF;
    RETURN was_running;
END;
$$;

COMMENT ON FUNCTION vtq.pause(text, text, timestamptz)
    IS 'Pauses a queue. Reads return no messages until vtq.resume is called or the given time is reached.';

-- vtq.resume: resumes a paused queue.
--   queue    queue name
--   returns  true when it was paused, false when it was running
--   writes   vtq._queue; wakes sleeping workers
--   raises   VT001; 42501 without the grant operate on this queue
CREATE OR REPLACE FUNCTION vtq.resume(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    was_paused boolean;
BEGIN
    PERFORM vtq._check_operator(queue, current_user);
    IF NOT has_column_privilege('vtq._queue', 'paused_until', 'UPDATE') THEN
        RETURN vtq._pause_as_owner(queue, NULL, NULL);
    END IF;
    SELECT coalesce(q.paused_until > clock_timestamp(), false) INTO was_paused
    FROM vtq._queue AS q WHERE q.queue = resume.queue FOR UPDATE;
    IF NOT FOUND THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    UPDATE vtq._queue AS q
    SET paused_at = NULL, paused_until = NULL, pause_reason = NULL
    WHERE q.queue = resume.queue;
    PERFORM vtq._notify(queue);
    RETURN was_paused;
END;
$$;

COMMENT ON FUNCTION vtq.resume(text) IS 'Resumes a paused queue.';

-- vtq._may_pause: whether a role has the grant operate on a queue, or may drop queues.
-- No other purpose may write the queue's undo data.
CREATE OR REPLACE FUNCTION vtq._may_pause(queue text, role name)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT has_table_privilege($2, 'vtq._queue', 'DELETE')
        OR has_table_privilege($2, to_regclass(format('vtq.%I', '_' || $1 || '_removed')), 'INSERT') IS TRUE
$$;

-- vtq._check_operator: rejects a role that may not pause a queue.
--   raises   VT001, 22023, 42501
CREATE OR REPLACE FUNCTION vtq._check_operator(queue text, role name)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT vtq._may_pause(queue, role) THEN
        PERFORM vtq._setting(queue);
        RAISE EXCEPTION 'permission denied: role "%" lacks the grant operate on queue "%"', role, queue
            USING ERRCODE = '42501', HINT = format('Grant it: SELECT vtq.grant(%L, %L, ''operate'');', queue, role);
    END IF;
END;
$$;

-- vtq._pause_as_owner: runs vtq.pause for an operator, who may not change the table of all queues.
--   until    null: runs vtq.resume
--   raises   as vtq._check_operator and vtq._check_no_foreign_code; 25001
-- It locks none of the queue's tables, so that a blocked queue can be paused.
CREATE OR REPLACE FUNCTION vtq._pause_as_owner(queue text, reason text, until timestamptz)
RETURNS boolean
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._check_operator(queue, vtq._caller()), vtq._check_current_snapshot(queue);
    LOCK TABLE vtq._queue IN ROW EXCLUSIVE MODE;
    PERFORM vtq._check_no_foreign_code(queue, '{vtq._queue}'::regclass[], '{vtq._queue}'::regclass[]);
    IF until IS NULL THEN
        RETURN vtq.resume(queue);
    END IF;
    RETURN vtq.pause(queue, reason, until);
END;
$$;

-- vtq._refuse_sends: the trigger on a queue that `vtq import pgmq` has paused and begun to fill: see sql/pgmq/import/queue.sql.
--   raises   VT005, while the queue is paused for the reason that is the trigger's argument
-- The import ends by deleting every message that PGMQ does not have, so one that was sent here would be lost.
CREATE OR REPLACE FUNCTION vtq._refuse_sends()
RETURNS trigger
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = TG_TABLE_NAME AND q.pause_reason = TG_ARGV[0]) THEN
        RAISE EXCEPTION 'queue "%" does not accept messages yet: %', TG_TABLE_NAME, TG_ARGV[0]
            USING ERRCODE = 'VT005', HINT = 'Use pgmq.send until the import has finished. If it was interrupted, run: vtq import pgmq';
    END IF;
    RETURN NULL;
END;
$$;
