-- Runs that were due when a schedule's expression or time zone changed.
--
-- vtq._schedule.backlog is an array of the replaced definitions, oldest first. Each entry has the columns that it
-- overrides, and replaced_at. The entries are fired before the current definition, each with its own `missed` policy.

-- vtq._backlog_entries: the entry to add to the backlog when a schedule's definition is replaced.
--   schedule      the row before the change
--   replaced_at   the time of the change
--   returns  an array with one entry; an empty array if no run was due
CREATE OR REPLACE FUNCTION vtq._backlog_entries(schedule vtq._schedule, replaced_at timestamptz)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
SET IntervalStyle = iso_8601
AS $$
    SELECT coalesce(jsonb_agg(jsonb_build_object(
        'replaced_at', replaced_at, 'next_at', schedule.next_at, 'cron', schedule.cron, 'timezone', schedule.timezone,
        'missed_cap', schedule.missed_cap,
        -- Every run during a pause is missed, however recent it is, and only the policy `all` sends it.
        'missed', CASE WHEN schedule.paused_until > replaced_at AND schedule.missed <> 'all' THEN 'skip' ELSE schedule.missed END,
        'grace', CASE WHEN schedule.paused_until > replaced_at THEN interval '0' ELSE schedule.grace END,
        'send', jsonb_build_object(
            'queue', schedule.queue, 'message', schedule.message, 'headers', schedule.headers, 'delay', schedule.delay,
            'priority', schedule.priority, 'max_attempts', schedule.max_attempts, 'policy', schedule.policy,
            'expires_in', schedule.expires_in, 'unique_key', schedule.unique_key, 'group_key', schedule.group_key,
            'exclusive_key', schedule.exclusive_key
        )
    )), '[]')
    WHERE isfinite(schedule.next_at) AND schedule.next_at <= replaced_at
$$;

-- vtq._backlog_head: the backlog entry to fire next.
--   returns  null if there is none, or if the first run of the current definition has to be computed first
CREATE OR REPLACE FUNCTION vtq._backlog_head(schedule vtq._schedule)
RETURNS jsonb
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN schedule.next_at > '-infinity' THEN schedule.backlog -> 0 END
$$;

-- vtq._first_run: the earliest run of a schedule that was neither sent nor skipped, including its backlog.
CREATE OR REPLACE FUNCTION vtq._first_run(next_at timestamptz, backlog jsonb)
RETURNS timestamptz
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT least(next_at, (backlog -> 0 ->> 'next_at')::timestamptz)
$$;

-- vtq._effective_schedule: the definition to fire next: the head of the backlog, or else the row itself.
-- If the previous queue or priority level no longer exists, the due runs send the current message. Otherwise they would
-- fail indefinitely and block the current definition.
CREATE OR REPLACE FUNCTION vtq._effective_schedule(schedule vtq._schedule)
RETURNS vtq._schedule
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    head jsonb := vtq._backlog_head(schedule);
    previous vtq._schedule;
BEGIN
    IF head IS NULL THEN
        RETURN schedule;
    END IF;
    schedule := jsonb_populate_record(schedule, head);
    previous := jsonb_populate_record(schedule, head -> 'send');
    -- jsonb_populate_record turns the JSON null into SQL NULL.
    previous.message := head -> 'send' -> 'message';
    IF EXISTS (
        SELECT FROM vtq._queue AS q
        WHERE q.queue = previous.queue AND (previous.priority IS NULL OR previous.priority = ANY (q.priorities))
    ) THEN
        RETURN previous;
    END IF;
    RETURN schedule;
END;
$$;

-- vtq._advance_schedule: a schedule's row after the runs of its effective definition before next_at were handled.
--   returns  the row with its new next_at and backlog; the caller stores them
CREATE OR REPLACE FUNCTION vtq._advance_schedule(schedule vtq._schedule, next_at timestamptz)
RETURNS vtq._schedule
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    head jsonb := vtq._backlog_head(schedule);
BEGIN
    IF head IS NULL THEN
        schedule.next_at := next_at;
    ELSIF next_at > (head ->> 'replaced_at')::timestamptz THEN
        schedule.backlog := schedule.backlog - 0;
    ELSE
        schedule.backlog := jsonb_set(schedule.backlog, '{0,next_at}', to_jsonb(next_at));
    END IF;
    RETURN schedule;
END;
$$;
