-- Creating and managing schedules.

-- vtq.schedule_add_v2: creates or replaces a schedule, which sends a message at every occurrence of a cron expression.
--   name          name of the schedule: 1 to 100 bytes
--   cron          "minute hour day month weekday", with an optional leading field for seconds; a nickname such as @daily;
--                 or an interval such as @every 90m
--   queue         queue name
--   message       any JSON but SQL null
--   timezone      the IANA time zone of the expression; default UTC
--   missed        the policy for runs that were not sent in time: skip; once, one message for all of them;
--                 or all, one message each. The default is once
--   missed_cap    how many of the newest missed runs `all` sends: 1 to 1000, default 100
--   grace         how late a run can be before it counts as missed: 1 s to 36500 days, default 1 min
--   headers .. policy   as in vtq.send
--   expires_in    a message expires this long after it is sent
--   unique_key    a run is skipped while a queued message has this key, such as the previous run
--   group_key, exclusive_key   as in vtq.send: a run waits for the previous one
--   returns  true if it is new. A replaced schedule keeps its pause and its counts. It also keeps its next run if cron
--            and timezone are unchanged. Its hold ends, and it is not held again unless a manifest declares it
--   writes   vtq._schedule; NOTIFY vtq__schedule
--   raises   VT001, 22023
-- If cron or timezone changes while runs are due, the previous definition moves to the column backlog, because only a
-- client can parse cron. The next client that fires the schedule sends those runs first.
CREATE OR REPLACE FUNCTION vtq.schedule_add_v2(
    name text,
    cron text,
    queue text,
    message jsonb,
    timezone text DEFAULT 'UTC',
    missed text DEFAULT 'default',
    missed_cap integer DEFAULT 100,
    grace interval DEFAULT '1 min',
    headers jsonb DEFAULT NULL,
    delay interval DEFAULT NULL,
    priority integer DEFAULT NULL,
    max_attempts integer DEFAULT NULL,
    policy jsonb DEFAULT NULL,
    expires_in interval DEFAULT NULL,
    unique_key text DEFAULT NULL,
    group_key text DEFAULT NULL,
    exclusive_key text DEFAULT NULL
)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    is_new boolean;
    previous vtq._schedule;
    next_tick timestamptz;
    pending jsonb;
    every text;
BEGIN
    PERFORM vtq._check_schedule(name);
    every := vtq._check_interval(cron, timezone);
    IF every IS NULL THEN
        PERFORM vtq._check_cron(cron, timezone);
    ELSE
        cron := every;
        timezone := 'UTC';
    END IF;
    IF missed = 'default' THEN
        missed := vtq._default_missed();
    END IF;
    IF missed IS NULL OR missed NOT IN ('skip', 'once', 'all') THEN
        RAISE EXCEPTION 'missed % is not allowed: it must be skip, once or all', coalesce('"' || left(missed, 80) || '"', 'null')
            USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_range('missed_cap', missed_cap, 1, 1000);
    IF grace IS NULL THEN
        RAISE EXCEPTION 'grace null is not allowed: it must be from 1 s to 36500 days' USING ERRCODE = '22023';
    END IF;
    grace := vtq._check_duration('grace', grace, interval '1 s', interval '36500 days');
    delay := vtq._check_duration('delay', delay, interval '0', interval '36500 days');
    expires_in := vtq._check_duration('expires_in', expires_in, interval '1 ms', interval '36500 days');
    IF expires_in <= delay THEN
        RAISE EXCEPTION 'expires_in % must be longer than delay %: the messages would expire before they run', expires_in, delay
            USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_send(queue, delay, NULL, priority, max_attempts, policy, NULL);
    PERFORM vtq._check_headers(headers);
    PERFORM vtq._check_keys(1, NULL, NULL, ARRAY[unique_key], NULL, NULL, NULL, NULL, delay, ARRAY[group_key], ARRAY[exclusive_key]);
    IF message IS NULL THEN
        RAISE EXCEPTION 'message is null: to send a JSON null, pass ''null''' USING ERRCODE = '22023';
    END IF;

    IF vtq._is_declared('vtq._schedule', queue, jsonb_build_object(
        'name', name, 'cron', cron, 'timezone', timezone, 'message', message, 'headers', headers, 'delay', delay,
        'priority', priority, 'max_attempts', max_attempts, 'policy', policy, 'expires_in', expires_in, 'missed', missed,
        'missed_cap', missed_cap, 'grace', grace, 'unique_key', unique_key, 'group_key', group_key, 'exclusive_key', exclusive_key
    )) THEN
        RETURN false;
    ELSIF vtq._plans_as_owner('vtq._schedule', 'INSERT') THEN
        RETURN vtq._schedule_add_as_owner(
            name, cron, queue, message, timezone, missed, missed_cap, grace, headers, delay, priority, max_attempts, policy,
            expires_in, unique_key, group_key, exclusive_key
        );
    END IF;

    -- If another session is adding a schedule of the same name, the insert waits for its transaction.
    INSERT INTO vtq._schedule AS s (
        name, cron, timezone, queue, message, headers, delay, priority, max_attempts, policy, expires_in,
        missed, missed_cap, grace, unique_key, group_key, exclusive_key
    )
    VALUES (
        name, cron, timezone, queue, message, headers, delay, priority, max_attempts, policy, expires_in,
        missed, missed_cap, grace, unique_key, group_key, exclusive_key
    )
    ON CONFLICT ON CONSTRAINT _schedule_pk DO NOTHING;
    is_new := FOUND;
    IF NOT is_new THEN
        -- next_at is kept if cron and timezone are unchanged, so adding the schedule at each start misses no run.
        SELECT o.* INTO previous FROM vtq._schedule AS o WHERE o.name = schedule_add_v2.name FOR UPDATE;
        next_tick := previous.next_at;
        pending := previous.backlog;
        IF previous.cron <> cron OR previous.timezone <> timezone THEN
            next_tick := '-infinity';
            pending := pending || vtq._backlog_entries(previous, clock_timestamp());
        END IF;
        UPDATE vtq._schedule AS s
        SET revision = DEFAULT,
            cron = schedule_add_v2.cron, timezone = schedule_add_v2.timezone, queue = schedule_add_v2.queue,
            message = schedule_add_v2.message, headers = schedule_add_v2.headers, delay = schedule_add_v2.delay,
            priority = schedule_add_v2.priority, max_attempts = schedule_add_v2.max_attempts,
            policy = schedule_add_v2.policy, expires_in = schedule_add_v2.expires_in, missed = schedule_add_v2.missed,
            missed_cap = schedule_add_v2.missed_cap, grace = schedule_add_v2.grace, next_at = next_tick, backlog = pending,
            unique_key = schedule_add_v2.unique_key, group_key = schedule_add_v2.group_key,
            exclusive_key = schedule_add_v2.exclusive_key,
            due_at = CASE WHEN s.paused_until > clock_timestamp() THEN s.paused_until ELSE vtq._first_run(next_tick, pending) END,
            error = NULL, error_at = NULL, code = NULL, held_since = NULL
        WHERE s.name = schedule_add_v2.name;
    END IF;
    PERFORM pg_notify('vtq__schedule', '');
    RETURN is_new;
END;
$$;

COMMENT ON FUNCTION vtq.schedule_add_v2(
    text, text, text, jsonb, text, text, integer, interval, jsonb, interval, integer, integer, jsonb, interval, text, text, text
) IS 'Like vtq.schedule_add, with keys that keep runs from overlapping. With unique_key a run is skipped, and with group_key or exclusive_key it waits.';

-- vtq.schedule_add: vtq.schedule_add_v2 without keys.
CREATE OR REPLACE FUNCTION vtq.schedule_add(
    name text,
    cron text,
    queue text,
    message jsonb,
    timezone text DEFAULT 'UTC',
    missed text DEFAULT 'default',
    missed_cap integer DEFAULT 100,
    grace interval DEFAULT '1 min',
    headers jsonb DEFAULT NULL,
    delay interval DEFAULT NULL,
    priority integer DEFAULT NULL,
    max_attempts integer DEFAULT NULL,
    policy jsonb DEFAULT NULL,
    expires_in interval DEFAULT NULL
)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN vtq.schedule_add_v2(
        name, cron, queue, message, timezone, missed, missed_cap, grace, headers, delay, priority, max_attempts, policy, expires_in
    );
END;
$$;

COMMENT ON FUNCTION vtq.schedule_add(
    text, text, text, jsonb, text, text, integer, interval, jsonb, interval, integer, integer, jsonb, interval
) IS 'Creates or replaces a cron schedule: vtq.schedule_add(''nightly'', ''0 3 * * *'', ''reports'', ''{}'', timezone => ''Europe/Berlin''). Returns true if it is new.';

-- vtq.schedule_remove: removes a schedule. Messages that it has sent stay.
--   name     name of the schedule
--   returns  false if it did not exist
--   writes   vtq._schedule, vtq._tick, vtq._result
--   raises   22023
CREATE OR REPLACE FUNCTION vtq.schedule_remove(name text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    target text;
BEGIN
    PERFORM vtq._check_schedule(name);
    IF vtq._plans_as_owner('vtq._schedule', 'DELETE') THEN
        RETURN (vtq._schedule_change_as_owner('remove', name)).is_changed;
    END IF;
    DELETE FROM vtq._schedule AS s WHERE s.name = schedule_remove.name RETURNING s.queue INTO target;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    IF vtq._may_track_runs(target) THEN
        PERFORM vtq._untrack_run(t) FROM vtq._tick AS t WHERE t.name = schedule_remove.name;
    END IF;
    DELETE FROM vtq._tick AS t WHERE t.name = schedule_remove.name;
    RETURN true;
END;
$$;

COMMENT ON FUNCTION vtq.schedule_remove(text) IS 'Removes a schedule, but not the messages that it has sent. Returns false if it does not exist.';

-- vtq.schedule_pause: keeps a schedule from sending, until it is resumed.
--   name     name of the schedule
--   reason   shown with the schedule's status
--   until    when the schedule resumes automatically; default: never
--   returns  true if it was running, false if it was already paused (reason and until are replaced)
--   writes   vtq._schedule
--   raises   VT006; 22023 if until is in the past
-- Runs during the pause are skipped, unless the schedule's `missed` policy is all.
CREATE OR REPLACE FUNCTION vtq.schedule_pause(
    name text,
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
    IF vtq._plans_as_owner('vtq._schedule', 'UPDATE') THEN
        RETURN (vtq._schedule_change_as_owner('pause', name, reason, until)).is_changed;
    END IF;
    SELECT s.paused_until IS NULL OR s.paused_until <= started INTO was_running
    FROM vtq._schedule AS s WHERE s.name = schedule_pause.name FOR UPDATE;
    IF NOT FOUND THEN
        PERFORM vtq._no_schedule(name);
    END IF;
    UPDATE vtq._schedule AS s
    SET revision = DEFAULT, paused_until = until, pause_reason = reason,
        due_at = CASE WHEN s.held_since IS NULL THEN until ELSE 'infinity' END
    WHERE s.name = schedule_pause.name;
    RETURN was_running;
END;
$$;

COMMENT ON FUNCTION vtq.schedule_pause(text, text, timestamptz)
    IS 'Pauses a schedule until vtq.schedule_resume is called or the given time is reached.';

-- vtq.schedule_resume: resumes a paused schedule.
--   name     name of the schedule
--   returns  true when it was paused, false when it was running
--   writes   vtq._schedule; NOTIFY vtq__schedule
--   raises   VT006
CREATE OR REPLACE FUNCTION vtq.schedule_resume(name text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    was_paused boolean;
BEGIN
    IF vtq._plans_as_owner('vtq._schedule', 'UPDATE') THEN
        RETURN (vtq._schedule_change_as_owner('resume', name)).is_changed;
    END IF;
    SELECT coalesce(s.paused_until > clock_timestamp(), false) INTO was_paused
    FROM vtq._schedule AS s WHERE s.name = schedule_resume.name FOR UPDATE;
    IF NOT FOUND THEN
        PERFORM vtq._no_schedule(name);
    END IF;
    UPDATE vtq._schedule AS s
    SET revision = DEFAULT, paused_until = NULL, pause_reason = NULL,
        due_at = CASE WHEN s.held_since IS NULL THEN vtq._first_run(s.next_at, s.backlog) ELSE 'infinity' END,
        resumed_at = CASE WHEN was_paused THEN clock_timestamp() ELSE coalesce(s.paused_until, s.resumed_at) END
    WHERE s.name = schedule_resume.name;
    PERFORM pg_notify('vtq__schedule', '');
    RETURN was_paused;
END;
$$;

COMMENT ON FUNCTION vtq.schedule_resume(text) IS 'Resumes a paused schedule. The runs during the pause are skipped, unless its missed policy is all.';

-- vtq.schedule_run: sends a schedule's message now, in addition to its scheduled runs, even if it is paused.
--   name     name of the schedule
--   returns  the msg_id
--   writes   vtq.<queue>, vtq._schedule, vtq._tick, vtq._result
--   raises   VT006; VT001 if its queue does not exist; 22023 if the queue rejects the message; VT007 if a message has
--            its unique key
CREATE OR REPLACE FUNCTION vtq.schedule_run(name text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    schedule vtq._schedule;
    sent record;
BEGIN
    IF vtq._plans_as_owner('vtq._schedule', 'UPDATE') THEN
        RETURN (vtq._schedule_change_as_owner('run', name)).msg_id;
    END IF;
    SELECT s.* INTO schedule FROM vtq._schedule AS s WHERE s.name = schedule_run.name FOR UPDATE;
    IF NOT FOUND THEN
        PERFORM vtq._no_schedule(name);
    END IF;
    sent := vtq._send_run(schedule, NULL);
    IF sent.is_skipped THEN
        RAISE EXCEPTION 'schedule "%" cannot run now: its unique_key "%" is taken by message % of queue "%"',
            name, schedule.unique_key, sent.msg_id, schedule.queue USING ERRCODE = 'VT007';
    END IF;
    UPDATE vtq._schedule AS s
    SET last_msg_id = sent.msg_id, last_sent_at = clock_timestamp(), sent_ct = s.sent_ct + 1
    WHERE s.name = schedule_run.name
    RETURNING s.* INTO schedule;
    PERFORM vtq._record_manual_run(schedule);
    RETURN sent.msg_id;
END;
$$;

COMMENT ON FUNCTION vtq.schedule_run(text) IS 'Sends a schedule''s message now and returns its msg_id. Scheduled runs are not affected.';

-- vtq._default_missed: the policy for missed runs of a schedule that sets none.
CREATE OR REPLACE FUNCTION vtq._default_missed()
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT text 'once'
$$;

-- vtq._check_schedule: rejects an invalid schedule name.
--   name     the name as given
--   raises   22023 with the rule
CREATE OR REPLACE FUNCTION vtq._check_schedule(name text)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF name IS NULL
        OR octet_length(name) NOT BETWEEN 1 AND 100
        OR name ~ '[[:cntrl:]]'
        OR name <> btrim(name)
    THEN
        RAISE EXCEPTION 'schedule name % is not allowed: it must be 1 to 100 bytes, without control characters or leading or trailing spaces',
            coalesce('"' || left(name, 80) || '"', 'null')
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._check_cron: rejects an invalid cron expression or time zone, as far as the database can check them.
--   cron      the expression
--   timezone  the time zone
--   raises    22023
-- Only a worker parses the fields, and an error that it finds shows in vtq.schedule_list. The library and the CLI
-- parse the expression before they call.
CREATE OR REPLACE FUNCTION vtq._check_cron(cron text, timezone text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    -- "5, 10" is one field.
    fields text[] := regexp_split_to_array(btrim(regexp_replace(cron, '[[:space:]]*,[[:space:]]*', ',', 'g')), '[[:space:]]+');
    field_ct integer := array_length(fields, 1);
    is_zone boolean;
BEGIN
    IF cron IS NULL OR octet_length(cron) > 500 OR (field_ct NOT BETWEEN 5 AND 7 AND cron !~ '^@[a-zA-Z]+$') THEN
        RAISE EXCEPTION 'cron % is not allowed: it must have five fields (minute, hour, day, month, day of the week), six with leading seconds, seven with a trailing year, or be a nickname such as @daily',
            -- Only five fields are shown: the rest may be the command of a crontab, with a password in it.
            coalesce('"' || left(array_to_string(fields[1:5], ' '), 80) || CASE WHEN field_ct > 5 THEN ' ...' ELSE '' END || '"', 'null')
            USING ERRCODE = '22023';
    END IF;
    BEGIN
        is_zone := (timestamptz '2000-01-01 00:00:00+00' AT TIME ZONE timezone) IS NOT NULL
            -- PostgreSQL also accepts abbreviations and offsets such as "UTC+2". Workers know only IANA names.
            AND (timezone ~ '/' OR upper(timezone) = 'UTC' OR EXISTS (
                SELECT FROM pg_timezone_names AS z WHERE lower(z.name) = lower(timezone)
            ));
    EXCEPTION WHEN invalid_parameter_value THEN
        is_zone := false;
    END;
    IF NOT is_zone THEN
        RAISE EXCEPTION 'timezone % is not known: give an IANA time zone name, such as Europe/Berlin or UTC',
            coalesce('"' || left(timezone, 80) || '"', 'null')
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._no_schedule: raises the error for a missing schedule or an invalid name.
--   name     the name as given
--   raises   22023 for an invalid name, VT006 if the schedule does not exist
CREATE OR REPLACE FUNCTION vtq._no_schedule(name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._check_schedule(name);
    RAISE EXCEPTION 'schedule "%" does not exist', name USING ERRCODE = 'VT006';
END;
$$;
