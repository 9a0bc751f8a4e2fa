-- vtq."_QUEUE.end": the work of vtq._end_deliveries.
--   arguments, returns   as in vtq._end_deliveries, but the outcome is null if the lease is not held
CREATE FUNCTION vtq."_QUEUE.end"(
    msg_ids bigint[],
    read_cts integer[],
    actions text[],
    errors jsonb[],
    waits interval[],
    reasons text[],
    holder integer,
    OUT outcomes text[],
    OUT vts timestamptz[]
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
#variable_conflict use_variable
DECLARE
    at timestamptz;
    setting record;
    lease record;
    last_id bigint;
    last_policy jsonb;
    last_attempt integer;
    backoff jsonb;
    shortest interval;
    spread interval;
    i integer;
    due timestamptz;
    deadline timestamptz;
    dead_reason text;
    -- These arrays are paired by position with the arguments. The elements of a stale lease stay null.
    size integer[] := ARRAY[coalesce(cardinality(msg_ids), 0)];
    started_ats timestamptz[] := array_fill(NULL::timestamptz, size);
    ended_ats timestamptz[] := started_ats;
    attempts integer[] := array_fill(NULL::integer, size);
    attempt_outcomes text[] := array_fill(NULL::text, size);
    attempt_reasons text[] := attempt_outcomes;
    -- The messages that stay in the queue, in order of msg_id.
    kept_ids bigint[];
    kept_dues timestamptz[];
    kept_actions text[];
    kept record;
    exclusive_ids bigint[];
    key_free_ids bigint[];
    superseded_id bigint;
    dead_ids bigint[];
    dead_reasons text[];
    dead_sources text[];
BEGIN
    SELECT q.max_attempts::integer AS max_attempts, q.backoff INTO setting FROM vtq._queue AS q WHERE q.queue = 'QUEUE';
    IF NOT FOUND THEN
        PERFORM vtq._no_queue('QUEUE');
    END IF;
    backoff := setting.backoff;
    outcomes := attempt_outcomes;
    vts := started_ats;

    -- 1. Lock the messages whose lease is held, and decide the outcome of each.
    FOR lease IN
        SELECT l.place, l.action, h.*, r.outcome AS reason_outcome, r.source AS reason_source
        FROM (
            SELECT u.* FROM unnest(msg_ids, read_cts, actions, reasons) WITH ORDINALITY AS u (msg_id, read_ct, action, reason, place)
            ORDER BY u.msg_id, u.place
        ) AS l
        CROSS JOIN LATERAL (
            SELECT m.msg_id, vtq._attempt(m) AS attempt, coalesce(m.max_attempts, setting.max_attempts) AS max_attempts, m.policy,
                m.expires_at, m.retry_until, m.enqueued_at, m.last_read_at, m.is_key_free, m.exclusive_key IS NOT NULL AS is_exclusive
            FROM vtq."QUEUE" AS m
            WHERE m.msg_id = l.msg_id AND m.read_ct = l.read_ct AND vtq._is_leased_to(m, holder)
            FOR UPDATE
        ) AS h
        LEFT JOIN LATERAL (
            SELECT k.outcome, k.source FROM vtq._reasons() AS k WHERE l.action IN ('dead_letter', 'exhaust') AND k.reason = l.reason OFFSET 0
        ) AS r ON true
    LOOP
        -- A second entry for a lease is a repeated call.
        CONTINUE WHEN lease.msg_id = last_id;
        last_id := lease.msg_id;
        at := clock_timestamp();
        i := lease.place;
        due := at + waits[i];
        dead_reason := NULL;
        IF lease.action IN ('fail', 'back_off', 'throttle') THEN
            deadline := least(lease.expires_at, lease.retry_until);
            -- An explicit wait is never shortened.
            IF due IS NULL OR lease.action <> 'fail' THEN
                IF lease.policy IS DISTINCT FROM last_policy OR lease.attempt IS DISTINCT FROM last_attempt THEN
                    IF lease.policy IS DISTINCT FROM last_policy THEN
                        backoff := vtq._effective_backoff(setting.backoff, lease.policy);
                    END IF;
                    last_policy := lease.policy;
                    last_attempt := lease.attempt;
                    -- Every kind of jitter is uniform, so its bounds serve all messages with this policy and attempt.
                    shortest := vtq._backoff_delay(backoff, greatest(lease.attempt, 1), 0);
                    spread := vtq._backoff_delay(backoff, greatest(lease.attempt, 1), 1) - shortest;
                END IF;
                IF lease.action = 'throttle' THEN
                    -- The attempt number does not grow, and the queue's backoff may be too short for unlimited retries.
                    due := at + vtq.backoff(NULL, read_cts[i]);
                    waits[i] := greatest(waits[i], interval '1 s');
                ELSE
                    due := at + shortest + spread * random();
                END IF;
                IF lease.action <> 'fail' THEN
                    -- The wait alone may meet the deadline, so the backoff must leave most of the time for the attempts.
                    due := greatest(at + waits[i], least(due, at + (nullif(deadline, 'infinity') - at) / 10));
                ELSIF due >= deadline AND backoff ->> 'on_deadline' = 'clamp' THEN
                    due := coalesce(vtq._last_attempt_at(deadline, lease.enqueued_at, at), due);
                END IF;
            END IF;
            dead_reason := CASE
                WHEN lease.attempt >= lease.max_attempts AND lease.action <> 'throttle' THEN 'attempts_exhausted'
                WHEN due >= deadline THEN 'expired'
            END;
            attempt_outcomes[i] := CASE
                WHEN lease.action = 'throttle' THEN coalesce(dead_reason, 'deferred')
                ELSE vtq._failure_outcome(errors[i])
            END;
        ELSIF lease.action IN ('defer', 'suspend') THEN
            deadline := least(lease.expires_at, CASE WHEN lease.attempt > 1 THEN lease.retry_until END);
            IF lease.action = 'suspend' AND at < deadline THEN
                -- The awaited step may still end before the deadline.
                due := least(due, deadline);
            ELSIF due >= deadline THEN
                dead_reason := 'expired';
            END IF;
            attempt_outcomes[i] := coalesce(dead_reason, 'deferred');
            attempt_reasons[i] := reasons[i];
        ELSIF lease.action = 'dead_letter' THEN
            IF lease.reason_outcome IS NULL THEN
                PERFORM vtq._check_reason(reasons[i]);
            END IF;
            dead_reason := reasons[i];
            attempt_outcomes[i] := lease.reason_outcome;
        ELSE
            attempt_outcomes[i] := coalesce(lease.reason_outcome, vtq._failure_outcome(errors[i]));
            attempt_reasons[i] := reasons[i];
        END IF;
        attempts[i] := lease.attempt;
        started_ats[i] := lease.last_read_at;
        ended_ats[i] := at;
        IF dead_reason IS NOT NULL THEN
            outcomes[i] := 'dead';
            dead_ids := dead_ids || lease.msg_id;
            dead_reasons := dead_reasons || dead_reason;
            dead_sources := dead_sources || coalesce(lease.reason_source, 'worker');
            CONTINUE;
        END IF;
        outcomes[i] := CASE WHEN lease.action IN ('defer', 'suspend') THEN 'deferred' ELSE 'retry' END;
        kept_ids := kept_ids || lease.msg_id;
        kept_dues := kept_dues || due;
        kept_actions := kept_actions || lease.action;
        vts[i] := CASE WHEN lease.action <> 'exhaust' THEN due END;
        IF lease.is_exclusive THEN
            exclusive_ids := exclusive_ids || lease.msg_id;
        END IF;
        IF lease.is_key_free THEN
            key_free_ids := key_free_ids || lease.msg_id;
        END IF;
    END LOOP;
    IF last_id IS NULL THEN
        RETURN;
    END IF;

    -- 2. Record the deliveries.
    PERFORM vtq._record_attempts('QUEUE', msg_ids, read_cts, attempts, attempt_outcomes, started_ats, ended_ats, vts, attempt_reasons, errors);

    -- 3. End the leases of the messages that stay in the queue.
    IF kept_ids IS NOT NULL THEN
        -- A join could be planned with the table on the outside. vtq._is_among_leases explains width_bucket, and ack.sql the record.
        SELECT kept_ids AS ids, kept_dues AS dues INTO kept;
        UPDATE vtq."QUEUE" AS m
        SET ready_at = kept.dues[width_bucket(m.msg_id, kept.ids)],
            vt = kept.dues[width_bucket(m.msg_id, kept.ids)],
            refunded_ct = m.refunded_ct + (kept_actions[width_bucket(m.msg_id, kept.ids)] IN ('defer', 'suspend', 'throttle'))::integer,
            is_suspect = false,
            -- vtq._state must see such a message as exhausted, while its attempt count stays correct. Of the columns that
            -- vtq._state adds up, only unstarted_ct can do that.
            unstarted_ct = CASE kept_actions[width_bucket(m.msg_id, kept.ids)]
                WHEN 'exhaust' THEN least(coalesce(m.max_attempts, setting.max_attempts), 32767)
                ELSE 0
            END
        WHERE m.msg_id = ANY (kept.ids);
        IF exclusive_ids IS NOT NULL THEN
            PERFORM vtq."_QUEUE.postpone"(exclusive_ids);
        END IF;
        -- A sleeping worker has already set its timer, and must learn of an earlier due time.
        PERFORM vtq._notify('QUEUE');
        IF key_free_ids IS NOT NULL THEN
            FOREACH superseded_id IN ARRAY vtq._retake_keys('QUEUE', key_free_ids) LOOP
                FOREACH i IN ARRAY array_positions(msg_ids, superseded_id) LOOP
                    outcomes[i] := CASE WHEN outcomes[i] IS NOT NULL THEN 'superseded' END;
                    vts[i] := NULL;
                END LOOP;
            END LOOP;
        END IF;
    END IF;

    -- 4. Dead-letter the others.
    IF dead_ids IS NOT NULL THEN
        PERFORM vtq._move_to_dlq('QUEUE', array_agg(d.msg_id), array_agg(d.reason), d.source)
        FROM unnest(dead_ids, dead_reasons, dead_sources) AS d (msg_id, reason, source)
        GROUP BY d.source;
    END IF;
END;
$body$;
