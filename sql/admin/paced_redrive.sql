-- Paced redrives: retrying dead letters as a trial or at a limited rate. A redrive is a row of vtq._paced_redrive, which
-- any session can advance, stop or continue.

-- vtq.redrive_start: starts a paced redrive of the dead letters that match now. It moves nothing: vtq.redrive_step does.
--   queue    queue name
--   filter   as in vtq.redrive_all
--   trial    retry this many, 0 to 100, one at a time. The redrive stops at the first failure, and otherwise waits for
--            vtq.redrive_continue. Null: no trial
--   rate, per   at most rate messages per this duration; a null rate is unlimited
--   max_failures   stop when this many of 50 consecutively retried messages are dead letters again, 1 to 50. At most 200
--            then wait for their first attempt to end; see sql/admin/redrive_outcomes.sql. Null: outcomes are ignored
--   max_messages   retry at most this many, including the trial; null: all
--   patch, message, to_queue, delay, act   as in vtq.redrive_with. to_queue excludes trial and max_failures
--   can_undo   false keeps no copies for vtq.undo, except of changed payloads
--   started_by   a name to show; default: the current role
--   returns  the number of dead letters to retry
--   writes   vtq._paced_redrive
--   raises   VT001, 22023, VT004, VT007 as vtq.redrive_with; VT005 while another redrive of the queue is in progress
-- A redrive that no session has advanced for 30 seconds is replaced, so a command that was killed does not block the next.
CREATE OR REPLACE FUNCTION vtq.redrive_start(
    queue text,
    filter jsonb DEFAULT '{}',
    trial integer DEFAULT NULL,
    rate bigint DEFAULT NULL,
    per interval DEFAULT '1 second',
    max_failures integer DEFAULT NULL,
    max_messages bigint DEFAULT NULL,
    patch jsonb DEFAULT NULL,
    message jsonb DEFAULT NULL,
    to_queue text DEFAULT NULL,
    delay interval DEFAULT NULL,
    act bigint DEFAULT 0,
    can_undo boolean DEFAULT true,
    started_by text DEFAULT NULL
)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
DECLARE
    now timestamptz := clock_timestamp();
    largest record;
    cause jsonb;
    total_ct bigint;
    other record;
BEGIN
    PERFORM vtq._lock_paced_redrive(queue);
    filter := filter || jsonb_build_object('dead_before', least((vtq._dlq_filter(filter)).dead_before, now));
    per := vtq._check_pace(rate, per, max_failures, to_queue);
    PERFORM vtq._check_range('trial', coalesce(trial, 0), 0, 100);
    PERFORM vtq._check_range('max_messages', coalesce(max_messages, 0), 0, 9223372036854775807);
    IF trial IS NOT NULL AND to_queue IS NOT NULL THEN
        RAISE EXCEPTION 'give trial or to_queue, not both: a trial follows messages in their own queue' USING ERRCODE = '22023';
    END IF;
    -- This call matches no dead letter. It validates the remaining arguments.
    PERFORM vtq.redrive_with(queue, filter || '{"dead_before": "-infinity"}', patch, message, to_queue, delay, 1, act);

    SELECT s.started_by, s.started_at INTO other FROM vtq.redrive_status(queue) AS s WHERE s.is_advancing;
    IF FOUND THEN
        RAISE EXCEPTION 'queue "%" already has a redrive in progress, which % started at %', queue, other.started_by,
            date_trunc('second', other.started_at)
            USING ERRCODE = 'VT005', HINT = format('Wait for it, or stop it: SELECT vtq.redrive_stop(%L);', queue);
    END IF;

    IF filter ? 'cause' THEN
        SELECT c.* INTO largest FROM vtq.dlq_causes(queue, filter, 1) AS c;
        total_ct := coalesce(largest.letter_ct, 0);
        IF FOUND THEN
            -- The error text is omitted, because roles of other queues can read the row.
            cause := to_jsonb(largest) - 'error_message';
            -- Each step would otherwise scan all older dead letters.
            filter := filter || jsonb_build_object('dead_after', largest.first_dead_at - interval '1 microsecond');
        END IF;
    ELSE
        total_ct := vtq.dlq_count(queue, filter);
    END IF;
    total_ct := least(total_ct, max_messages);

    DELETE FROM vtq._paced_redrive AS r WHERE r.queue = queue;
    INSERT INTO vtq._paced_redrive (
        queue, act, state, filter, patch, message, to_queue, delay, can_undo, cause, trial, rate, per, max_failures, total_ct,
        started_by, started_at, starts_at, changed_at, stepped_at
    )
    VALUES (
        queue, coalesce(nullif(act, 0), vtq._new_operation_id()), CASE WHEN trial IS NULL THEN 'running' ELSE 'trial' END,
        filter, patch, message, to_queue, delay, can_undo IS NOT FALSE AND act IS NOT NULL, cause,
        CASE WHEN trial IS NOT NULL THEN least(trial, total_ct) END, rate, per, max_failures, total_ct,
        coalesce(started_by, current_user), now, now, now, clock_timestamp()
    )
    -- If a snapshot hides another redrive's row, this raises 40001 instead of a unique violation.
    ON CONFLICT DO NOTHING;
    RETURN total_ct;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_start(text, jsonb, integer, bigint, interval, integer, bigint, jsonb, jsonb, text, interval, bigint, boolean, text)
    IS 'Starts retrying dead letters as a trial or at a limited rate, and returns how many match. Call vtq.redrive_step to advance it.';

-- vtq.redrive_step: advances a queue's paced redrive. It records outcomes, and retries up to 1000 dead letters.
--   queue    queue name
--   returns  the state, as in vtq.redrive_status; null if the queue has no redrive. Call it again, in a new transaction
--            and a few times per second, while the state is trial or running
--   writes   vtq._paced_redrive, and as vtq.redrive_with
--   raises   VT001, VT004
-- Messages and counts change in one transaction and under one lock, so concurrent callers share the rate and the limit.
CREATE OR REPLACE FUNCTION vtq.redrive_step(queue text)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    old vtq._paced_redrive := vtq._lock_paced_redrive(queue);
    new vtq._paced_redrive;
    now timestamptz := clock_timestamp();
    judged record;
BEGIN
    IF old.state IS NULL OR (old.state = 'finished' AND old.pending_ids = '{}') THEN
        RETURN old.state;
    END IF;
    judged := vtq._judge_redrive(old, now);
    new := judged.redrive;
    IF new.state IN ('trial', 'running') AND new.starts_at <= now THEN
        BEGIN
            new := vtq._send_redrive_batch_v2(new, now, judged.room, judged.may_end);
        EXCEPTION
            -- Another attempt or another role can succeed after these errors.
            WHEN transaction_rollback OR lock_not_available OR insufficient_privilege OR insufficient_resources THEN
                RAISE;
            WHEN SQLSTATE 'VT007' THEN
                -- The filter names one dead letter, whose key is taken. The error quotes the key.
                new.state := 'finished';
                new.taken_ct := 1;
            WHEN OTHERS THEN
                new.state := 'stopped';
                new.stop_reason := 'error';
                new.error := SQLERRM;
        END;
    END IF;
    IF new IS DISTINCT FROM old THEN
        new.changed_at := clock_timestamp();
    ELSIF old.stepped_at > now - interval '5 seconds' THEN
        RETURN old.state;
    END IF;
    UPDATE vtq._paced_redrive AS r
    SET state = new.state, stop_reason = new.stop_reason, error = new.error, trial_ids = new.trial_ids, sent_ct = new.sent_ct,
        done_ct = new.done_ct, failed_ct = new.failed_ct, taken_ct = new.taken_ct, pending_ids = new.pending_ids,
        recent_failures = new.recent_failures, next_at = new.next_at, changed_at = new.changed_at, stepped_at = clock_timestamp(),
        filter = CASE WHEN new.state <> 'finished' THEN r.filter END, patch = CASE WHEN new.state <> 'finished' THEN r.patch END,
        message = CASE WHEN new.state <> 'finished' THEN r.message END
    WHERE r.queue = old.queue;
    RETURN new.state;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_step(text)
    IS 'Advances the paced redrive of a queue, and returns its state. Call it a few times per second while that is `trial` or `running`.';

-- vtq.redrive_stop: stops a queue's paced redrive. Messages that it has retried stay in the queue.
--   queue    queue name
--   returns  whether it was in progress. If nothing was retried since a successful trial, the state is tried again
--   writes   vtq._paced_redrive
--   raises   VT001, VT004
CREATE OR REPLACE FUNCTION vtq.redrive_stop(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    old vtq._paced_redrive := vtq._lock_paced_redrive(queue);
    is_tried boolean := old.state = 'running' AND old.sent_ct = old.trial AND old.done_ct = old.trial;
BEGIN
    UPDATE vtq._paced_redrive AS r
    SET state = CASE WHEN is_tried THEN 'tried' ELSE 'stopped' END, stop_reason = CASE WHEN is_tried IS NOT TRUE THEN 'requested' END,
        changed_at = clock_timestamp()
    WHERE r.queue = old.queue AND r.state IN ('trial', 'running');
    RETURN FOUND;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_stop(text) IS 'Stops the paced redrive of a queue. Returns false if none is in progress.';

-- vtq.redrive_continue: retries the rest after a trial or a stop, or changes the pace of a running redrive.
--   queue    queue name
--   rate, per, max_failures   as in vtq.redrive_start; a null rate or max_failures keeps the current value
--   start_in   wait this long first, up to a day, so that there is time to stop it; ignored if it is running
--   returns  false if the redrive has finished
--   writes   vtq._paced_redrive
--   raises   VT001, 22023, VT004; VT005 if the queue has no redrive, or its trial is running or has failed
CREATE OR REPLACE FUNCTION vtq.redrive_continue(
    queue text,
    rate bigint DEFAULT NULL,
    per interval DEFAULT '1 second',
    max_failures integer DEFAULT NULL,
    start_in interval DEFAULT NULL
)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
DECLARE
    old vtq._paced_redrive := vtq._lock_paced_redrive(queue);
    now timestamptz := clock_timestamp();
    obstacle text := CASE
        WHEN old.state IS NULL THEN 'none has been started'
        WHEN old.state = 'trial' THEN 'its trial is still running'
        WHEN old.stop_reason = 'trial_failed' THEN 'its trial failed, so fix the cause and start a new one'
    END;
BEGIN
    per := vtq._check_pace(rate, per, max_failures, old.to_queue);
    start_in := coalesce(vtq._check_duration('start_in', start_in, interval '0', interval '1 day'), '0');
    IF obstacle IS NOT NULL THEN
        RAISE EXCEPTION 'the redrive of queue "%" cannot be continued: %', queue, obstacle USING ERRCODE = 'VT005';
    END IF;
    UPDATE vtq._paced_redrive AS r
    SET state = 'running', stop_reason = NULL, error = NULL, changed_at = now, stepped_at = now,
        rate = coalesce(rate, r.rate), per = CASE WHEN rate IS NULL THEN r.per ELSE per END,
        max_failures = coalesce(max_failures, r.max_failures),
        starts_at = CASE r.state WHEN 'running' THEN r.starts_at ELSE now + start_in END,
        recent_failures = CASE r.state WHEN 'running' THEN r.recent_failures ELSE '{}' END,
        -- A stop earns no burst, and a higher rate applies immediately.
        next_at = CASE WHEN r.next_at > now THEN least(r.next_at, now + per / rate) END
    WHERE r.queue = queue AND r.state <> 'finished';
    RETURN FOUND;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_continue(text, bigint, interval, integer, interval)
    IS 'Continues a paced redrive after its trial or a stop, or changes its rate. Call vtq.redrive_step to advance it.';

-- vtq.redrive_status: the latest paced redrive of a queue, or of each queue.
--   queue    queue name; null: all queues
--   returns  a row per redrive, by queue name. act: its operation in vtq.acts · state: trial, tried (the trial succeeded),
--            running, stopped or finished · stop_reason: requested, trial_failed, too_many_failures, or error with its text
--            in error · cause: the row of vtq.dlq_causes at the start, without error_message, if the filter names a
--            cause · total_ct: how many it is to retry · sent_ct: how many it has retried, including trial_ids · done_ct,
--            failed_ct, pending_ct: their final outcomes, in a trial or with max_failures · taken_ct: how many it skipped, as in
--            vtq.redrive_taken · starts_at: when it starts or continues · changed_at: its last progress ·
--            is_advancing: it is in progress, and a session has advanced it within 30 seconds
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq.redrive_status(queue text DEFAULT NULL)
RETURNS TABLE (
    queue_name text,
    act bigint,
    state text,
    stop_reason text,
    error text,
    cause jsonb,
    trial integer,
    rate bigint,
    per interval,
    max_failures integer,
    to_queue text,
    total_ct bigint,
    trial_ids bigint[],
    sent_ct bigint,
    done_ct bigint,
    failed_ct bigint,
    pending_ct bigint,
    taken_ct bigint,
    started_by text,
    started_at timestamptz,
    starts_at timestamptz,
    changed_at timestamptz,
    is_advancing boolean
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF queue IS NOT NULL THEN
        PERFORM vtq._setting(queue);
    END IF;
    RETURN QUERY
    SELECT r.queue, r.act, r.state, r.stop_reason, r.error, r.cause, r.trial, r.rate, r.per, r.max_failures, r.to_queue, r.total_ct,
        r.trial_ids, r.sent_ct, r.done_ct, r.failed_ct, cardinality(r.pending_ids)::bigint, r.taken_ct, r.started_by, r.started_at,
        r.starts_at, r.changed_at, r.state IN ('trial', 'running') AND r.stepped_at > clock_timestamp() - interval '30 seconds'
    FROM vtq._paced_redrive AS r
    WHERE redrive_status.queue IS NULL OR r.queue = redrive_status.queue
    ORDER BY r.queue COLLATE "C";
END;
$$;

COMMENT ON FUNCTION vtq.redrive_status(text) IS 'Returns the state and the progress of the latest paced redrive of a queue, or of each queue.';

-- vtq._lock_paced_redrive: serializes the changes to a queue's paced redrive until the transaction ends.
--   returns  its row; all fields are null if there is none
--   raises   VT001, 22023, VT004
-- The tables of the queue and of to_queue are locked before the row, as in vtq.rename_queue and vtq.drop_queue. The advisory
-- lock covers a missing row.
CREATE OR REPLACE FUNCTION vtq._lock_paced_redrive(queue text)
RETURNS vtq._paced_redrive
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    locked vtq._paced_redrive;
BEGIN
    PERFORM vtq._check_dlq(queue);
    EXECUTE format('LOCK TABLE vtq.%I IN ROW EXCLUSIVE MODE', queue);
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.redrive.' || queue, 0));
    PERFORM vtq._lock_tables(ARRAY[r.to_queue]) FROM vtq._paced_redrive AS r WHERE r.queue = _lock_paced_redrive.queue AND r.to_queue IS NOT NULL;
    SELECT r.* INTO locked FROM vtq._paced_redrive AS r WHERE r.queue = _lock_paced_redrive.queue FOR UPDATE;
    RETURN locked;
END;
$$;

-- vtq._redrive_operation: the operation under which a paced redrive saves dead letters at a given time.
--   act      the redrive's first operation
--   at       the time, as an operation ID
-- An operation accepts messages for 24 hours, so a longer redrive becomes several.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._redrive_operation(act bigint, at bigint)
RETURNS bigint LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT act + (at - act) / 82800000000 * 82800000000 $$;

-- vtq._stop_undone_redrive: stops a queue's paced redrive if this operation belongs to it.
--   queue, act   as in vtq.undo
--   writes   vtq._paced_redrive
-- Otherwise its next step would retry the restored dead letters again. It no longer awaits outcomes, because a restored dead
-- letter would count as a failure.
CREATE OR REPLACE FUNCTION vtq._stop_undone_redrive(queue text, act bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
BEGIN
    -- A role whose privileges were granted by hand may lack this one.
    IF NOT has_table_privilege('vtq._paced_redrive', 'UPDATE') THEN
        RETURN;
    ELSIF NOT EXISTS (
        SELECT FROM vtq._paced_redrive AS r WHERE r.queue = queue AND r.state <> 'finished' AND act >= r.act AND vtq._redrive_operation(r.act, act) = act
    ) THEN
        RETURN;
    -- Another redrive may have replaced it during the wait for the lock.
    ELSIF (vtq._redrive_operation((vtq._lock_paced_redrive(queue)).act, act) = act) IS NOT TRUE THEN
        RETURN;
    END IF;
    PERFORM vtq.redrive_stop(queue);
    UPDATE vtq._paced_redrive AS r SET pending_ids = '{}' WHERE r.queue = queue;
END;
$$;

-- vtq._check_pace: validates the arguments that set the pace of a redrive.
--   returns  per, in seconds
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_pace(rate bigint, per interval, max_failures integer, to_queue text)
RETURNS interval
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_range('rate', coalesce(rate, 1), 1, 4294967295);
    PERFORM vtq._check_range('max_failures', coalesce(max_failures, 1), 1, 50);
    IF max_failures IS NOT NULL AND to_queue IS NOT NULL THEN
        RAISE EXCEPTION 'give max_failures or to_queue, not both: failures are counted in the queue of the dead letters'
            USING ERRCODE = '22023';
    END IF;
    RETURN vtq._check_duration('per', coalesce(per, '1 second'), interval '1 microsecond', interval '36500 days');
END;
$$;

-- vtq._send_redrive_batch_v2: retries as many dead letters as the trial, the rate and the limits of a redrive allow now.
--   room, may_end   from vtq._judge_redrive
--   returns  the changed row
--   writes, raises   as vtq.redrive_with
-- The rate is a token bucket that starts with one message and has room for one second's worth.
CREATE OR REPLACE FUNCTION vtq._send_redrive_batch_v2(redrive vtq._paced_redrive, now timestamptz, room integer, may_end boolean)
RETURNS vtq._paced_redrive
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    is_trial CONSTANT boolean := redrive.state = 'trial';
    left_ct CONSTANT bigint := CASE WHEN is_trial THEN redrive.trial ELSE redrive.total_ct END - redrive.sent_ct;
    spacing CONSTANT numeric := CASE WHEN NOT is_trial THEN extract(epoch FROM redrive.per) / redrive.rate END;
    next_at CONSTANT timestamptz := greatest(coalesce(redrive.next_at, now), now - make_interval(secs => greatest(1 - spacing, 0)));
    qty CONSTANT bigint := least(left_ct, 1000, room, floor(extract(epoch FROM now - next_at) / spacing) + 1);
    act CONSTANT bigint := vtq._redrive_operation(redrive.act, vtq._new_operation_id());
    batch record;
    is_exhausted boolean := left_ct <= 0;
BEGIN
    IF qty > 0 THEN
        batch := vtq.redrive_with(
            redrive.queue, redrive.filter, redrive.patch, redrive.message, redrive.to_queue, redrive.delay, qty::integer,
            CASE WHEN redrive.can_undo OR coalesce(redrive.patch, redrive.message) IS NOT NULL THEN act END
        );
        is_exhausted := batch.msg_ids = '{}'
            AND NOT vtq._has_untaken(redrive.queue, coalesce(redrive.to_queue, redrive.queue), redrive.filter, redrive.delay);
        redrive.sent_ct := redrive.sent_ct + cardinality(batch.msg_ids);
        redrive.taken_ct := batch.taken;
        IF batch.msg_ids <> '{}' THEN
            redrive.next_at := next_at + make_interval(secs => cardinality(batch.msg_ids) * spacing);
        END IF;
        IF is_trial THEN
            redrive.trial_ids := redrive.trial_ids || batch.msg_ids;
        END IF;
        IF room IS NOT NULL THEN
            redrive.pending_ids := redrive.pending_ids || batch.msg_ids;
            redrive.recent_failures := redrive.recent_failures || array_fill(NULL::boolean, ARRAY[cardinality(batch.msg_ids)]);
        END IF;
    END IF;
    IF is_exhausted AND may_end THEN
        redrive.state := CASE WHEN is_trial AND left_ct = 0 AND redrive.sent_ct < redrive.total_ct THEN 'tried' ELSE 'finished' END;
    END IF;
    RETURN redrive;
END;
$$;
