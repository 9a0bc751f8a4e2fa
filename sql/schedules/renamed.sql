-- A schedule that was renamed in the code has two names while both versions run. Each run is still sent once.

-- vtq._other_names: the schedules with which another version of the code sends the same message.
--   index    none: only schedules from manifests are compared
CREATE OR REPLACE FUNCTION vtq._other_names(schedule vtq._schedule)
RETURNS SETOF vtq._schedule
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT o.* FROM vtq._schedule AS o
    WHERE o.queue = schedule.queue AND o.code <> schedule.code AND o.headers = schedule.headers AND o.message = schedule.message
$$;

-- vtq._share_run: records a run as an overlap if it was sent under another name.
--   schedule  the effective definition
--   tick      the time of the run
--   returns  false if the caller must send it. The other names then wait until its transaction ends
--   writes   vtq._tick
--   index    _tick_pk
CREATE OR REPLACE FUNCTION vtq._share_run(schedule vtq._schedule, tick timestamptz)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    sent_id bigint;
BEGIN
    IF NOT EXISTS (SELECT FROM vtq._other_names(schedule)) THEN
        RETURN false;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.runs.' || schedule.queue, 0));
    SELECT t.msg_id INTO sent_id
    FROM vtq._other_names(schedule) AS o
    LEFT JOIN vtq._tick AS t ON t.name = o.name AND t.tick_at = tick
    WHERE t.reason = 'sent'
        -- After a long hold, the policy `all` reaches runs that are older than the other name's history.
        OR (o.cron, o.timezone) = (schedule.cron, schedule.timezone) AND tick > o.added_at
            AND tick < (SELECT min(first.tick_at) FROM vtq._tick AS first WHERE first.name = o.name)
    LIMIT 1;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    INSERT INTO vtq._tick (name, tick_at, queue, msg_id, sent_at, reason, is_tracked)
    VALUES (schedule.name, tick, schedule.queue, sent_id, clock_timestamp(), 'overlap', false);
    RETURN true;
END;
$$;

-- vtq._owes_run: whether a schedule has an unsent run from before its new name was added, which that name will not send.
CREATE OR REPLACE FUNCTION vtq._owes_run(schedule vtq._schedule)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT isfinite(schedule.next_at) AND EXISTS (
        SELECT FROM vtq._other_names(schedule) AS o WHERE o.added_at >= vtq._first_run(schedule.next_at, schedule.backlog)
    )
$$;
