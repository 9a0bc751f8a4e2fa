-- Suspending a message until one of its steps ends.

-- vtq.suspend: defers a leased message until a step ends. The delivery does not count as an attempt.
--   queue, msg_id, read_ct   the lease
--   name     the step, 1 to 200 characters
--   kind     sleep · signal · children, which vtq.step_start has sent · any, which ends with the first of several steps
--   timeout  the length of the sleep, or the longest wait, 0 to 36500 days; default 7 days. The first call for a step sets it
--   among    for the kind any: the names of the steps. Those that do not exist become signals
--   holder   as in vtq.ack
--   returns  as vtq.defer. If the step has already ended, the message is due now. It is due at its deadline at the latest
--   writes   vtq._step, and as vtq.defer
--   index    primary keys
--   raises   VT001, VT004, 22023
CREATE OR REPLACE FUNCTION vtq.suspend(
    queue text,
    msg_id bigint,
    read_ct integer,
    name text,
    kind text DEFAULT 'signal',
    timeout interval DEFAULT NULL,
    among text[] DEFAULT NULL,
    holder integer DEFAULT NULL,
    OUT outcome text,
    OUT vt timestamptz
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    parked record;
BEGIN
    queue := vtq._current_name(queue);
    parked := vtq._begin_wait(queue, msg_id, read_ct, holder, name, kind, timeout, among);
    SELECT d.outcome, d.vt INTO outcome, vt
    FROM vtq._end_delivery(queue, msg_id, read_ct, 'suspend', NULL, parked.wait, parked.reason, holder) AS d;
END;
$$;

COMMENT ON FUNCTION vtq.suspend(text, bigint, integer, text, text, interval, text[], integer)
    IS 'Defers a leased message until a step ends, without using an attempt: SELECT * FROM vtq.suspend(''orders'', 7, 1, ''approved'', timeout => ''1 day'').';

-- vtq.step_give_up: dead-letters a leased message because a step has timed out or failed, and reopens that step.
--   queue, msg_id, read_ct   the lease
--   name     the step. After a retry, the message waits for it again, with a new timeout. It is not reopened if the
--            handler has continued after it, by adding a later step or by suspending the message
--   error, holder, returns, raises   as in vtq.dead_letter
--   writes   vtq._step, and as vtq.dead_letter
CREATE OR REPLACE FUNCTION vtq.step_give_up(
    queue text,
    msg_id bigint,
    read_ct integer,
    name text,
    error jsonb DEFAULT NULL,
    holder integer DEFAULT NULL
)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    queue := vtq._current_name(queue);
    PERFORM vtq._reopen_step(queue, msg_id, read_ct, holder, name);
    RETURN vtq.dead_letter(queue, msg_id, read_ct, 'permanent_failure', error, holder);
END;
$$;

COMMENT ON FUNCTION vtq.step_give_up(text, bigint, integer, text, jsonb, integer)
    IS 'Dead-letters a leased message because a step has timed out or failed. After a retry, the message waits for that step again.';

-- vtq._begin_wait: locks a leased message, and records the steps that it is about to wait for.
--   arguments, raises   as in vtq.suspend
--   returns  wait, reason: the arguments of vtq._end_delivery
--   writes   vtq._step, vtq.<queue>
CREATE OR REPLACE FUNCTION vtq._begin_wait(
    queue text,
    msg_id bigint,
    read_ct integer,
    holder integer,
    name text,
    kind text,
    timeout interval,
    among text[],
    OUT wait interval,
    OUT reason text
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    m record;
    member text;
    is_new boolean;
    due timestamptz;
BEGIN
    PERFORM vtq._setting(queue), vtq._check_lease(queue, msg_id, read_ct);
    IF kind IN ('sleep', 'signal', 'children', 'any', 'failure') IS NOT TRUE THEN
        RAISE EXCEPTION 'kind % is not known: it must be sleep, signal, children or any', coalesce('"' || left(kind, 80) || '"', 'null')
            USING ERRCODE = '22023';
    ELSIF (kind = 'any') <> (cardinality(among) > 0 IS TRUE) OR name = ANY (among) THEN
        RAISE EXCEPTION 'among % is not allowed: the kind any needs the names of other steps, and the other kinds need none',
            coalesce(left(among::text, 80), 'null') USING ERRCODE = '22023';
    END IF;
    timeout := coalesce(vtq._check_duration('timeout', timeout, interval '0', interval '36500 days'), interval '168 hours');
    wait := '0';
    reason := format('suspended on step "%s"', name);
    EXECUTE format($sql$
        SELECT vtq._step_run(m) AS run, m.is_key_free
        FROM vtq.%I AS m WHERE m.msg_id = $1 AND m.read_ct = $2 AND vtq._is_leased_to(m, $3)
        FOR UPDATE
    $sql$, queue) INTO m USING msg_id, read_ct, holder;
    IF m.run IS NULL THEN
        RETURN;
    END IF;

    is_new := vtq._check_step(queue, msg_id, m.run, name, kind, 0) IS NULL;
    IF is_new AND kind = 'failure' THEN
        RAISE EXCEPTION 'step "%" of message %/% has no failed try to repeat', name, queue, msg_id USING ERRCODE = '22023';
    ELSIF is_new AND kind = 'children' THEN
        RAISE EXCEPTION 'step "%" of message %/% has no children: start them first', name, queue, msg_id USING ERRCODE = '22023';
    END IF;
    INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state) VALUES (queue, msg_id, m.run, name, kind, 'open') ON CONFLICT DO NOTHING;
    PERFORM vtq._derive_children(queue, msg_id, m.run) WHERE kind IN ('children', 'any');
    -- The retry could not decode this signal either, so it waits for a corrected one.
    UPDATE vtq._writable_step AS s
    SET state = 'open', value = NULL, bytes = 0, error = NULL, ended_at = NULL, due_at = NULL
    WHERE kind = 'signal' AND s.queue = queue AND s.msg_id = msg_id AND s.run = m.run AND s.name = name
        AND s.state = 'done' AND s.error IS NOT NULL;
    FOR member IN
        SELECT unnest(among) EXCEPT SELECT s.name FROM vtq._readable_step AS s WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = m.run
    LOOP
        PERFORM vtq._check_step(queue, msg_id, m.run, member, 'signal', 0);
        INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state) VALUES (queue, msg_id, m.run, member, 'signal', 'open')
        ON CONFLICT DO NOTHING;
    END LOOP;
    WITH parked AS (
        UPDATE vtq._writable_step AS s
        SET parked_ct = read_ct,
            among = CASE WHEN s.name = name AND s.state = 'open' THEN among ELSE s.among END,
            due_at = coalesce(s.due_at, CASE WHEN s.name = name AND s.state = 'open' THEN clock_timestamp() + timeout END)
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = m.run AND s.name = ANY (among || name)
        RETURNING s.name, s.state, s.due_at
    )
    SELECT min(CASE WHEN p.state = 'open' THEN p.due_at ELSE clock_timestamp() END) INTO due FROM parked AS p
    WHERE p.name = name OR p.state <> 'timed_out';

    -- The message has released its unique key. Taking it again would let a newer copy supersede a job that is half done.
    IF m.is_key_free THEN
        EXECUTE format($sql$UPDATE vtq.%I AS m SET unique_until = 'released' WHERE m.msg_id = $1$sql$, queue) USING msg_id;
    END IF;
    wait := vtq._bounded_wait(extract(epoch FROM greatest(due - clock_timestamp(), '0')));
END;
$$;

-- vtq._bounded_wait: a library's wait as an interval. A time in the past is now, and an endless wait is the longest one.
CREATE OR REPLACE FUNCTION vtq._bounded_wait(seconds numeric)
RETURNS interval
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF seconds IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN vtq._interval(least(greatest(seconds, 0), 36500::numeric * 86400));
END;
$$;

-- vtq._end_sleeps: ends the sleeps on which messages are suspended. This transaction has made the messages due.
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._end_sleeps(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    IF vtq._may_have_steps() AND has_table_privilege('vtq._writable_step', 'UPDATE') THEN
        EXECUTE format($sql$
            UPDATE vtq._writable_step AS s SET due_at = least(s.due_at, $3)
            WHERE s.queue = $1 AND s.msg_id = ANY ($2) AND s.kind = 'sleep' AND s.state = 'open'
                AND (
                    SELECT m.read_ct = s.parked_ct AND vtq._step_run(m) = s.run
                    FROM vtq.%I AS m WHERE m.msg_id = s.msg_id
                )
        $sql$, queue) USING queue, msg_ids, clock_timestamp();
    END IF;
END;
$$;
