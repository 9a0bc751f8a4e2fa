-- The outcomes of the messages that a paced redrive has retried, and what they mean for the redrive.
--
-- A message of the trial fails with its first failed attempt. Any other message fails only when it is dead-lettered again.
-- That can happen long after its neighbours have completed, so failures are compared in the order of the retries.
-- The column recent_failures has that order, oldest first: true for a failure, and null for an element of pending_ids.
-- The first elements of pending_ids can be too old to have an element there. Their outcomes are only counted.

-- vtq._judge_redrive: counts the outcomes of the pending messages, and stops the redrive if too many have failed.
--   at       the current time
--   returns  redrive: the changed row · room: how many more messages it may retry; null: any number · may_end: whether
--            no outcome is left that it must wait for
-- A message that was cancelled or superseded counts as neither done nor failed.
CREATE OR REPLACE FUNCTION vtq._judge_redrive(
    INOUT redrive vtq._paced_redrive,
    at timestamptz,
    OUT room integer,
    OUT may_end boolean
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    max_in_progress CONSTANT integer := 200;
    -- How many of the latest retried messages are compared, and how many pending ones are followed.
    max_followed CONSTANT integer := 1000;
    -- How long the redrive waits without any outcome for retries that could stop it.
    patience interval := '10 minutes';
    pending_ids CONSTANT bigint[] := redrive.pending_ids;
    places CONSTANT integer[] := array_positions(redrive.recent_failures, NULL);
    unplaced_ct CONSTANT integer := cardinality(pending_ids) - cardinality(places);
    progress_at timestamptz := redrive.changed_at;
    -- The pending messages that have failed an attempt.
    retrying_ids bigint[] := '{}';
    retrying_places integer[] := '{}';
    failed_places integer[];
    one record;
    has_failed boolean;
    is_in_doubt boolean;
BEGIN
    redrive.pending_ids := '{}';
    FOR one IN
        SELECT o.msg_id, o.outcome, places[o.ordinality - unplaced_ct] AS place, o.msg_id = ANY (redrive.trial_ids) AS is_trial
        FROM vtq._retry_outcomes(redrive.queue, pending_ids) WITH ORDINALITY AS o
        WHERE pending_ids <> '{}'
    LOOP
        IF one.outcome IN ('waiting', 'running') THEN
            redrive.pending_ids := redrive.pending_ids || one.msg_id;
            CONTINUE;
        ELSIF one.outcome = 'failed' AND NOT one.is_trial THEN
            redrive.pending_ids := redrive.pending_ids || one.msg_id;
            retrying_ids := retrying_ids || one.msg_id;
            retrying_places := retrying_places || one.place;
            CONTINUE;
        END IF;
        progress_at := at;
        has_failed := one.outcome IN ('failed', 'dead');
        redrive.done_ct := redrive.done_ct + (one.outcome = 'done')::integer;
        redrive.failed_ct := redrive.failed_ct + has_failed::integer;
        IF one.place IS NOT NULL THEN
            redrive.recent_failures[one.place] := has_failed;
        END IF;
        IF has_failed AND one.is_trial THEN
            redrive.state := 'stopped';
            redrive.stop_reason := 'trial_failed';
        END IF;
    END LOOP;

    -- While the messages that are being retried could still stop the redrive, it retries no further dead letters.
    failed_places := array_positions(redrive.recent_failures, true);
    IF array_position(redrive.recent_failures, false) IS NULL THEN
        -- Nothing has completed, so the cause is probably not fixed. An open breaker would delay the outcomes for long.
        patience := '1 minute';
    END IF;
    is_in_doubt := vtq._has_too_many_failures(failed_places || retrying_places, redrive.max_failures);
    IF redrive.state = 'running' AND is_in_doubt
        AND (vtq._has_too_many_failures(failed_places, redrive.max_failures) OR at > progress_at + patience)
    THEN
        redrive.state := 'stopped';
        redrive.stop_reason := 'too_many_failures';
    END IF;
    room := CASE
        WHEN redrive.state = 'trial' THEN 1 - cardinality(redrive.pending_ids)
        WHEN is_in_doubt THEN 0
        WHEN redrive.max_failures IS NOT NULL THEN max_in_progress - cardinality(redrive.pending_ids) + cardinality(retrying_ids)
    END;
    may_end := redrive.pending_ids = retrying_ids AND NOT is_in_doubt;
    IF may_end AND retrying_ids <> '{}' THEN
        may_end := NOT vtq._is_attempt_near(redrive.queue, retrying_ids, at, progress_at + interval '2 minutes');
    END IF;
    redrive.pending_ids := redrive.pending_ids[cardinality(redrive.pending_ids) - max_followed + 1:];
    redrive.recent_failures := redrive.recent_failures[cardinality(redrive.recent_failures) - max_followed + 1:];
END;
$$;

-- vtq._is_attempt_near: whether one of these messages is running, or can be expected to run before a time.
--   at       the current time
--   index    primary key
-- A message that has been due for ten seconds may have no worker.
CREATE OR REPLACE FUNCTION vtq._is_attempt_near(queue text, msg_ids bigint[], at timestamptz, until timestamptz)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    is_near boolean;
BEGIN
    EXECUTE format($sql$
        SELECT $2 < $3 AND EXISTS (
            SELECT FROM vtq.%I AS m
            WHERE m.msg_id = ANY ($1) AND (vtq._is_in_flight(m, $2) OR vtq._due_at(m) BETWEEN $2 - interval '10 s' AND $3)
        )
    $sql$, queue) INTO is_near USING msg_ids, at, until;
    RETURN is_near;
END;
$$;

-- vtq._has_too_many_failures: whether 50 consecutively retried messages include max_failures failures.
--   places   the positions of the failures in the order of the retries; nulls are ignored
CREATE OR REPLACE FUNCTION vtq._has_too_many_failures(places integer[], max_failures integer)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT EXISTS (
        SELECT FROM (SELECT p.place - lag(p.place, max_failures - 1) OVER (ORDER BY p.place) FROM unnest(places) AS p (place)) AS f (span)
        WHERE f.span < 50
    )
$$;

-- vtq._retry_outcomes: vtq.outcomes for retried dead letters.
-- A job that is suspended in its first attempt counts as done: it has got past its failure, and may wait for days. A failed
-- try of a step counts as a failed attempt, and so does a deferral with an error, as after HTTP status 429.
CREATE OR REPLACE FUNCTION vtq._retry_outcomes(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, outcome text, took interval, error_class text, error_message text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY
    SELECT o.msg_id,
        CASE
            WHEN t.error IS NOT NULL OR d.msg_id IS NOT NULL THEN 'failed'
            WHEN o.outcome = 'waiting' AND w.wait_reason = 'suspended' THEN 'done'
            ELSE o.outcome
        END,
        o.took,
        coalesce(t.error ->> 'class', d.error_class, o.error_class),
        coalesce(t.error ->> 'message', d.error_message, o.error_message)
    FROM vtq.outcomes(queue, msg_ids) WITH ORDINALITY AS o
    LEFT JOIN vtq.wait_reasons(queue, msg_ids) AS w ON w.msg_id = o.msg_id
    LEFT JOIN vtq._deferred_with_error(queue, msg_ids) AS d ON d.msg_id = o.msg_id AND o.outcome = 'waiting'
    CROSS JOIN LATERAL (
        SELECT CASE WHEN w.step_kind = 'failure' THEN (SELECT f.error FROM vtq._last_failed_try(queue, o.msg_id) AS f) END
    ) AS t (error)
    ORDER BY o.ordinality;
END;
$$;

-- vtq._deferred_with_error: the messages that wait because their latest delivery was deferred with an error.
--   returns  no row for a role that may not read the attempts
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._deferred_with_error(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, error_class text, error_message text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    IF has_table_privilege(to_regclass(format('vtq.%I', queue || '_attempts')), 'SELECT') IS NOT TRUE THEN
        RETURN;
    END IF;
    RETURN QUERY EXECUTE format($sql$
        SELECT m.msg_id, a.error_class, a.error_message
        FROM vtq.%I AS m
        CROSS JOIN LATERAL (
            SELECT h.error_class, h.error_message FROM vtq.%I AS h
            WHERE (h.msg_id, h.read_ct) = (m.msg_id, m.read_ct) AND h.outcome = 'deferred' AND h.vt = m.vt
                AND h.error_class IS NOT NULL
            LIMIT 1
        ) AS a
        WHERE m.msg_id = ANY ($1)
    $sql$, queue, queue || '_attempts') USING msg_ids;
END;
$$;

-- vtq._redrive_failure: a new failure among the messages of a queue's latest paced redrive.
--   returns  at most one row, as in vtq.outcomes: the latest retried message that is a dead letter again, or else one
--            that waits for another attempt
--   index    _<queue>_dlq_age
-- Only the latest 1000 dead letters are searched.
CREATE OR REPLACE FUNCTION vtq._redrive_failure(queue text)
RETURNS TABLE (msg_id bigint, outcome text, took interval, error_class text, error_message text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    redrive record;
    dead_ids bigint[];
BEGIN
    SELECT r.started_at, r.pending_ids, r.failed_ct INTO redrive FROM vtq._paced_redrive AS r WHERE r.queue = _redrive_failure.queue;
    IF redrive.failed_ct > 0 THEN
        EXECUTE format($sql$
            SELECT ARRAY[latest.msg_id]
            FROM (
                SELECT d.msg_id, d.headers FROM vtq.%I AS d WHERE d.dead_lettered_at > $1 ORDER BY d.dead_lettered_at DESC LIMIT 1000
            ) AS latest
            WHERE vtq._redrive_ct(latest.headers) > 0
            LIMIT 1
        $sql$, queue || '_dlq') INTO dead_ids USING redrive.started_at;
    END IF;
    RETURN QUERY
    SELECT o.* FROM vtq._retry_outcomes(queue, coalesce(dead_ids, redrive.pending_ids, '{}')) AS o WHERE o.outcome IN ('failed', 'dead') LIMIT 1;
END;
$$;
