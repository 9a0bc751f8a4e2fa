-- Doctor findings about the outcomes of scheduled runs.

-- Finding schedule.run_dead: The latest finished run of a schedule was dead-lettered.
-- Finding schedule.run_missed: The latest run of a schedule was not sent in time, and was skipped.

-- vtq._doctor_runs: reports the schedules whose latest finished run is dead or missed, unless they are paused or held.
--   queues   names of queues; schedules of other queues are ignored
--   returns  as vtq._diagnose, in order of name
CREATE OR REPLACE FUNCTION vtq._doctor_runs(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    names text[];
    run record;
BEGIN
    -- vtq._doctor_schedules fails for such a role, which doctor reports.
    IF NOT has_column_privilege('vtq._schedule', 'queue', 'SELECT') THEN
        RETURN;
    END IF;
    names := ARRAY(
        SELECT s.name FROM vtq._schedule AS s
        WHERE s.queue = ANY (queues) AND (s.paused_until > at) IS NOT TRUE
            -- Not every role may read held_since. A held schedule has a next run, but is never due.
            AND (s.due_at < 'infinity' OR s.next_at = 'infinity')
    );
    IF names = '{}' THEN
        RETURN;
    END IF;
    FOR run IN
        WITH failed AS MATERIALIZED (
            SELECT o.* FROM vtq.schedule_outcomes() AS o WHERE o.outcome IN ('dead', 'missed') AND o.name IN (SELECT unnest(names))
        )
        -- The first names keep their alerts firing, and the latest failures are never hidden by old ones.
        SELECT u.*
        FROM (
            (SELECT f.* FROM failed AS f ORDER BY f.name COLLATE "C" LIMIT 20)
            UNION
            (SELECT f.* FROM failed AS f ORDER BY f.due_at DESC, f.name COLLATE "C" LIMIT 20)
        ) AS u
        ORDER BY u.name COLLATE "C"
    LOOP
        severity := 'warning';
        object := format('schedule %s', run.name);
        IF run.outcome = 'dead' THEN
            code := 'schedule.run_dead';
            says := format('its run of %s was dead-lettered as %s/%s', vtq._minute(run.due_at), run.queue, run.msg_id);
            remedy := format(
                'Fix the cause that `vtq explain %s/%s` shows. Then retry that dead letter. If it was purged, send a new run: SELECT vtq.schedule_run(%L);',
                run.queue, run.msg_id, run.name
            );
        ELSE
            code := 'schedule.run_missed';
            says := format(
                'it missed %s, beginning at %s. With the policy `once` for missed runs, a late run is still sent',
                vtq._number(run.run_ct, 'run'), vtq._minute(run.due_at)
            );
            remedy := format('SELECT vtq.schedule_run(%L);', run.name);
        END IF;
        says := says || coalesce('. Its last success was at ' || vtq._minute(run.last_success_at), '');
        RETURN NEXT;
    END LOOP;
END;
$$;
