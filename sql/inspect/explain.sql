-- Explaining why a message is not running, and its history.

-- vtq.explain: explains why a message is not running, and returns its history.
--   queue    queue name
--   msg_id   the message
--   returns  one object. where: live (queued) · dead_letter · archive · gone. For a queued message: state ·
--            wait_reason: as in vtq.wait_reasons · why: a
--            sentence · next_at: when the state changes without intervention · ahead: the messages before a ready one,
--            up to 1000 · holder: the lease, its worker, and its state as in vtq.running ·
--            attempt, max_attempts, read_ct · policy: each option with
--            its source (message, queue or default) · circuit_breaker, while it is open · progress: as vtq.progress.
--            For a queued message or a dead letter with steps, steps: as vtq.steps, without their values · waits_for: the
--            step on which it is suspended.
--            For all messages, kind: the job kind, if any · attempts: the unsuccessful deliveries · batch_id and batch: for a
--            member, its batch and what that is waiting for. For a stored message: its keys, priority, deadlines and counts.
--            For a completed one: started_at and worker. For one that is gone but can be restored, operation: act, `verb`,
--            role, began_at, kept_until · is_alone: it has removed no other message · sent_to: the new queue and msg_id
--   index    primary keys, _<queue>_line, _step_pk
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq.explain(queue text, msg_id bigint)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    RETURN (SELECT e.explanation FROM vtq._explain_many(queue, ARRAY[msg_id]) AS e);
END;
$$;

COMMENT ON FUNCTION vtq.explain(text, bigint)
    IS 'Explains why a message is not running, and returns its history: SELECT jsonb_pretty(vtq.explain(''orders'', 7)).';

-- vtq._explain_many: vtq.explain for several messages. Planning is most of its cost, so they share the largest statements.
--   returns  one row for each element of msg_ids, in no order
--   index, raises   as vtq.explain
CREATE OR REPLACE FUNCTION vtq._explain_many(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, explanation jsonb)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    setting CONSTANT vtq._queue := vtq._setting(queue);
    reasons jsonb;
    m record;
BEGIN
    FOR m IN EXECUTE format($sql$
        SELECT i.wanted_id, q.*
        FROM unnest($1) AS i (wanted_id)
        LEFT JOIN LATERAL (
            SELECT r.*, vtq._deadline(r) AS deadline, vtq._attempt(r) AS attempt, vtq._is_leased(r) AS is_leased,
                vtq._has_no_delivery_left(r, %1$L, $2) AS is_exhausted, vtq._awaits_turn(r) AS awaits_turn, vtq._due_at(r) AS due_at,
                CASE WHEN vtq._awaits_turn(r) THEN r.vt ELSE greatest(r.ready_at, r.vt) END AS visible_at,
                greatest(r.ready_at, nullif(r.vt, 'infinity')) AS next_at,
                vtq._delivery_state(r) AS delivery_state, vtq._worker_no(r) AS worker_no, vtq._is_interrupted(r) AS is_interrupted,
                vtq._is_cancelled(r) AS is_cancelled,
                CASE WHEN vtq._follows_copy(r) THEN vtq._unfinished_copy(%1$L, r.msg_id) END AS older_copy,
                vtq._explain_steps(%1$L, r.msg_id, vtq._step_run(r), CASE WHEN vtq._is_suspended(r, %1$L, $3) THEN r.read_ct END) AS steps,
                vtq._state(r, %1$L, $2, $3, CASE WHEN vtq._awaits_turn(r) THEN vtq._next_ids(%1$L, ARRAY[r.lane], $3) END) AS state
            FROM vtq.%1$I AS r
            WHERE r.msg_id = i.wanted_id
            OFFSET 0
        ) AS q ON true
    $sql$, queue) USING msg_ids, setting.max_attempts::integer, at LOOP
        IF reasons IS NULL AND m.msg_id IS NOT NULL THEN
            SELECT jsonb_object_agg(w.msg_id, w.wait_reason) INTO reasons FROM vtq._wait_reasons(setting, msg_ids, at) AS w;
        END IF;
        msg_id := m.wanted_id;
        explanation := vtq._explain_found(setting, m, reasons ->> msg_id::text, at);
        RETURN NEXT;
    END LOOP;
END;
$$;

-- vtq._explain_found: the result of vtq.explain for one message.
--   setting  the queue's catalogue row
--   m        its row in vtq._explain_many, which has only wanted_id if the message is not queued
--   at       the current time
CREATE OR REPLACE FUNCTION vtq._explain_found(setting vtq._queue, m record, wait_reason text, at timestamptz)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    queue CONSTANT text := setting.queue;
    msg_id CONSTANT bigint := m.wanted_id;
    breaker record := vtq._explain_breaker(queue);
    waits_for_dlq boolean;
    limited_by text;
    isolation text;
    next_token timestamptz;
    result jsonb := jsonb_build_object('queue', queue, 'msg_id', msg_id);
    history jsonb;
BEGIN
    SELECT coalesce(jsonb_agg(jsonb_strip_nulls(to_jsonb(a)) ORDER BY a.read_ct), '[]') INTO history
    FROM vtq.attempts(queue, msg_id) AS a;
    IF m.msg_id IS NULL THEN
        RETURN jsonb_strip_nulls(result || vtq._explain_settled(queue, msg_id)) || jsonb_build_object('attempts', history);
    END IF;
    -- vtq._postpone_without_dlq has hidden the message, though no reader holds it.
    waits_for_dlq := to_regclass(format('vtq.%I', queue || '_dlq')) IS NULL AND m.vt > at
        AND (NOT m.is_leased OR history @> jsonb_build_array(jsonb_build_object('read_ct', m.read_ct)))
        AND (coalesce(m.deadline <= at, false) OR m.is_exhausted) AND NOT m.awaits_turn;
    waits_for_dlq := waits_for_dlq AND NOT m.is_interrupted;
    IF m.state = 'ready' THEN
        SELECT h.says, h.next_at INTO limited_by, next_token FROM vtq._queue_hold(setting, at) AS h;
        IF wait_reason = 'worker' AND (m.is_suspect OR m.is_leased) THEN
            SELECT s.isolation INTO isolation FROM vtq._describe_suspects(queue, ARRAY[m.msg_id], true, true) AS s;
        END IF;
    ELSIF wait_reason = 'key_rate' THEN
        next_token := vtq._held_by_key_rate(setting, m.lane, m.awaits_turn, m.due_at, at);
        limited_by := format(
            '%s "%s" is limited to %s per %s (key_rate); its next delivery is allowed at ',
            CASE WHEN vtq._is_group(m.lane) THEN 'group' ELSE 'exclusive_key' END, substr(m.lane, 3), setting.key_rate_limit,
            vtq._span(setting.key_rate_interval)
        ) || vtq._iso(next_token) || ', in ' || vtq._span(next_token - at);
    END IF;
    result := result || m.steps || vtq._explain_membership(m.batch_id) || jsonb_build_object(
        'where', 'live',
        'kind', m.headers ->> 'vtq_kind',
        'circuit_breaker', breaker.state,
        'state', m.state,
        'wait_reason', wait_reason,
        'why', CASE
            WHEN m.is_cancelled THEN 'cancelled; it keeps its group or exclusive key until its handler has stopped, or its lease expires'
            WHEN limited_by IS NOT NULL THEN limited_by
            WHEN isolation = 'only_suspect' THEN 'two leases in a row have expired, so it waits for a worker without another suspect'
            WHEN isolation = 'worker' THEN 'its last lease expired, and it may have crashed a worker, so it waits for one that can run it alone'
            WHEN m.steps ? 'waits_for' THEN vtq._explain_wait(m.steps -> 'waits_for', m.due_at, m.deadline, at)
            WHEN wait_reason = 'unknown_kind' THEN format(
                'its last worker had no handler for the kind; the next delivery is due at %s, in %s',
                vtq._iso(m.due_at), vtq._span(m.due_at - at)
            )
            WHEN m.state = 'waiting' AND m.older_copy IS NOT NULL
                THEN format('waits for message %s, which has the same unique key and has not ended', m.older_copy)
            WHEN m.state = 'waiting' AND NOT m.awaits_turn
                THEN format('has waited for a message with the same unique key, and is due at %s', vtq._iso(m.due_at))
            WHEN m.state = 'waiting' THEN vtq._waits_for(queue, setting, msg_id, m.lane, m.due_at, at)
            WHEN m.state = 'superseded'
                THEN format('superseded by message %s; the next sweep will archive it', vtq._superseder(queue, msg_id, m.unique_key))
            WHEN waits_for_dlq THEN format(
                'cannot be dead-lettered because table %s is missing; recreate it with SELECT vtq.create_queue(%L)',
                format('vtq.%I', queue || '_dlq'), queue
            )
            WHEN m.state = 'in_flight' AND m.is_interrupted
                THEN 'interrupted; it runs again when its worker has stopped the handler, or when its lease expires'
            ELSE vtq._explain_state(setting, m.state, m.next_at, m.vt, m.deadline, m.is_leased AND NOT m.is_interrupted, at)
        END || CASE
            WHEN m.state = 'ready' AND m.awaits_turn THEN vtq._explain_isolation()
            WHEN m.state = 'in_flight' AND m.is_suspect AND m.holder > 0 AND NOT waits_for_dlq THEN
                '; its previous delivery recorded no outcome, so it may have crashed a worker'
            WHEN m.state IN ('delayed', 'retrying', 'waiting') AND history -> -1 ->> 'reason' = vtq._postponement_reason() THEN
                '; it must run in an extra process after a crash, and too many other jobs wait for that'
            WHEN m.due_at > at AND m.vt < m.due_at THEN
                format('. Setting the column vt does not make a message due. To run it now: vtq retry %s/%s', queue, msg_id)
            ELSE ''
        END,
        'next_at', vtq._iso(CASE m.state
            WHEN 'in_flight' THEN m.vt
            WHEN 'delayed' THEN m.next_at
            WHEN 'retrying' THEN m.next_at
            WHEN 'waiting' THEN CASE WHEN m.due_at > at THEN m.due_at ELSE next_token END
            WHEN 'ready' THEN next_token
        END),
        'attempt', m.attempt,
        'read_ct', m.read_ct,
        'enqueued_at', vtq._iso(m.enqueued_at),
        'ready_at', CASE WHEN isfinite(m.ready_at) THEN vtq._iso(m.ready_at) END,
        'vt', CASE WHEN isfinite(m.visible_at) THEN vtq._iso(m.visible_at) END,
        'group_key', m.group_key,
        'exclusive_key', m.exclusive_key,
        'unique_key', m.unique_key,
        'expires_at', vtq._iso(m.expires_at),
        'retry_until', vtq._iso(m.retry_until),
        'priority', m.priority,
        'policy', vtq._option_layers(setting, m.max_attempts, m.policy)
    );
    IF m.state = 'in_flight' AND NOT waits_for_dlq THEN
        result := result || jsonb_build_object(
            'holder', vtq._holder(m.worker_no, m.last_read_at, m.vt, at) || jsonb_build_object('state', m.delivery_state)
        );
        result := result || jsonb_build_object('progress', (
            SELECT jsonb_build_object('percent', p.percent, 'note', p.note, 'reported_at', vtq._iso(p.reported_at))
            FROM vtq.progress(queue, ARRAY[msg_id]) AS p
        ));
    ELSIF m.state = 'ready' THEN
        result := result || jsonb_build_object('ahead', vtq._count_ahead(queue, m.priority, least(m.ready_at, at), msg_id, at));
    END IF;
    RETURN jsonb_strip_nulls(result) || jsonb_build_object('attempts', history);
END;
$$;

-- vtq._explain_state: a sentence that explains why a queued message is not running.
--   setting            the queue's catalogue row
--   state .. is_leased   the message's values
--   at                 the current time
CREATE OR REPLACE FUNCTION vtq._explain_state(
    setting vtq._queue,
    state text,
    ready_at timestamptz,
    vt timestamptz,
    expires_at timestamptz,
    is_leased boolean,
    at timestamptz
)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE
        WHEN state = 'delayed' THEN format('delayed until %s, in %s', vtq._iso(ready_at), vtq._span(ready_at - at))
        WHEN state = 'retrying' THEN format(
            'the last attempt failed; the next is due at %s, in %s', vtq._iso(ready_at), vtq._span(ready_at - at)
        )
        WHEN state = 'in_flight' THEN format(
            'leased to a worker; unless extended, the lease expires at %s, in %s', vtq._iso(vt), vtq._span(vt - at)
        )
        WHEN state = 'exhausted' AND is_leased THEN
            'the last delivery recorded no outcome and no attempts are left; the next sweep will dead-letter it'
        WHEN state = 'exhausted' THEN 'no attempts are left; the next sweep will dead-letter it'
        WHEN state = 'expired' THEN format(
            'expired at %s; the next sweep will dead-letter it', vtq._iso(expires_at)
        )
        WHEN (setting).paused_until > at THEN 'its queue is paused' || coalesce(': ' || (setting).pause_reason, '')
        WHEN is_leased THEN 'the last lease expired without an outcome; the next read will deliver it again'
        ELSE 'ready; the next read that reaches it will deliver it'
    END
$$;

-- vtq._explain_steps: the keys steps and waits_for of vtq.explain, as an object; empty if the message has no steps.
--   run           its vtq._step_run
--   suspended_ct  its read_ct if it is suspended, otherwise null
--   index    _step_pk
CREATE OR REPLACE FUNCTION vtq._explain_steps(queue text, msg_id bigint, run bigint, suspended_ct integer)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT jsonb_strip_nulls(jsonb_build_object(
        'steps', jsonb_agg(j.step ORDER BY s.created_at, s.name),
        -- A step of the kind any stands for all the steps that it waits for.
        'waits_for', (array_agg(j.step ORDER BY s.kind <> 'any') FILTER (WHERE w.is_waiting))[1]
    ))
    FROM vtq._readable_step AS s
    CROSS JOIN LATERAL (SELECT (s.state = 'open' AND s.parked_ct = $4) IS TRUE) AS w (is_waiting)
    CROSS JOIN LATERAL (
        SELECT jsonb_build_object(
            'name', s.name, 'kind', s.kind, 'state', s.state, 'error', s.error, 'created_at', vtq._iso(s.created_at),
            'ended_at', vtq._iso(s.ended_at), 'due_at', vtq._iso(s.due_at), 'is_waiting', w.is_waiting, 'batch_id', s.batch_id,
            'failed_tries', CASE WHEN s.kind = 'failure' THEN s.value -> 'failed_tries' END,
            'attempts', CASE WHEN s.kind = 'failure' THEN s.value -> 'attempts' END,
            'stays_after_retry', CASE WHEN s.kind = 'failure' AND s.state = 'failed' THEN NOT vtq._is_reset_by_retry(s.value) END
        )
    ) AS j (step)
    WHERE s.queue = $1 AND s.msg_id = $2 AND s.run = $3
$$;

-- vtq._explain_wait: a sentence that says what a suspended message waits for, and until when.
--   step     the key waits_for of vtq.explain
--   due_at, deadline   the message's values
--   at       the current time
CREATE OR REPLACE FUNCTION vtq._explain_wait(step jsonb, due_at timestamptz, deadline timestamptz, at timestamptz)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT format(CASE step ->> 'kind'
            WHEN 'sleep' THEN 'sleeping in step "%s"'
            WHEN 'failure' THEN 'waiting to try step "%s" again'
            WHEN 'signal' THEN 'waiting for the signal "%s"'
            WHEN 'children' THEN 'waiting for the child jobs of step "%s"'
            ELSE 'waiting in step "%s" for the first of several steps to end'
        END, step ->> 'name')
        || format('; %s at %s, in %s', CASE
            WHEN due_at >= deadline THEN 'the message expires'
            WHEN step ->> 'kind' = 'sleep' THEN 'the sleep ends'
            WHEN step ->> 'kind' = 'failure' THEN 'the next try is due'
            ELSE 'the wait times out'
        END, vtq._iso(due_at), vtq._span(due_at - at))
$$;

-- vtq._waits_for: a sentence that explains why a message is waiting in its lane.
--   queue        queue name
--   setting      the queue's catalogue row
--   msg_id, lane, due_at   the message's values
--   at           the current time
--   index        _<queue>_lanes
CREATE OR REPLACE FUNCTION vtq._waits_for(
    queue text,
    setting vtq._queue,
    msg_id bigint,
    lane text,
    due_at timestamptz,
    at timestamptz
)
RETURNS text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    key text := substr(lane, 3);
    heads record;
    dead bigint;
    next_ids bigint[];
    has_arrivals boolean;
    resume_hint CONSTANT text := 'the next sweep, or the next read that finds no other message, will resume it';
BEGIN
    IF due_at > at THEN
        RETURN format('delayed until %s, in %s, and then waits for its turn', vtq._iso(due_at), vtq._span(due_at - at));
    END IF;
    next_ids := vtq._next_ids(queue, ARRAY[lane], at);
    EXECUTE format($sql$
        SELECT count(*) AS ct, min(h.msg_id) AS first, min(h.state) AS state
        FROM (
            (
                SELECT m.msg_id, CASE WHEN vtq._is_suspended(m, %1$L, $3) THEN 'suspended on a step' ELSE vtq._state(m, %1$L, $2, $3) END AS state
                FROM vtq.%1$I AS m
                WHERE m.lane = $1 AND vtq._is_head(m)
                LIMIT $4
            )
            UNION ALL
            SELECT m.msg_id, vtq._state(m, %1$L, $2, $3, $5) FROM vtq.%1$I AS m WHERE m.msg_id = ANY ($5)
        ) AS h
    $sql$, queue) INTO heads USING lane, setting.max_attempts::integer, at, vtq._slot_ct(lane, setting.exclusive_limit), next_ids;
    IF NOT vtq._is_group(lane) AND heads.ct < setting.exclusive_limit THEN
        RETURN format('exclusive_key "%s" is stalled although it has a free slot; %s', key, resume_hint);
    END IF;
    IF NOT vtq._is_group(lane) THEN
        RETURN format(
            'waiting for a slot of exclusive_key "%s" (%s of %s in use)', key, heads.ct, setting.exclusive_limit
        );
    END IF;
    IF heads.ct = 0 THEN
        SELECT p.msg_id INTO dead FROM vtq._paused_groups(queue, ARRAY[lane]) AS p;
        EXECUTE format('SELECT true FROM vtq.%I AS m WHERE m.lane = $1 AND m.arrives_at <= $2 LIMIT 1', queue) INTO has_arrivals USING lane, at;
        IF dead IS NULL AND has_arrivals THEN
            RETURN format('waiting in group "%s" behind a message that is not due yet', key);
        ELSIF dead IS NULL THEN
            RETURN format('its group "%s" is stalled because the previous message no longer exists; %s', key, resume_hint);
        END IF;
        RETURN format('its group "%s" is paused until dead letter %s is retried or purged', key, dead);
    END IF;
    RETURN format(
        'waiting in group "%s" behind message %s, which is %s', key, heads.first,
        replace(heads.state, '_', ' ')
    );
END;
$$;

-- vtq._limited_by: a sentence about the queue limit that is delaying ready messages.
--   queue    queue name
--   setting  the queue's catalogue row
--   at       the current time
--   returns  says: the sentence; null if no limit applies · next_at: when the rate limit allows the next delivery
CREATE OR REPLACE FUNCTION vtq._limited_by(
    queue text,
    setting vtq._queue,
    at timestamptz,
    OUT says text,
    OUT next_at timestamptz
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF setting.max_in_flight IS NOT NULL AND vtq._count_in_flight(queue, setting, at) >= setting.max_in_flight THEN
        says := format(
            'ready, but its queue has reached its limit of %s in flight (max_in_flight)', setting.max_in_flight
        );
        RETURN;
    END IF;
    -- A role whose grants are older than this function may lack the privilege to read the table.
    IF setting.rate_limit IS NOT NULL AND has_table_privilege('vtq._rate', 'SELECT') THEN
        next_at := vtq._next_token(setting, at);
    END IF;
    IF next_at > at THEN
        says := format(
            'ready, but its queue is limited to %s per %s (rate); the next delivery is allowed at %s, in %s',
            setting.rate_limit, vtq._span(setting.rate_interval), vtq._iso(next_at), vtq._span(next_at - at)
        );
    ELSE
        next_at := NULL;
    END IF;
END;
$$;

-- vtq._held_by_key_rate: until when key_rate holds back a message that is waiting or delayed; null if something else does.
--   setting  the queue's catalogue row, with a key_rate set
--   lane, awaits_turn, due_at   the message's values
--   at       the current time
--   index    _<queue>_lanes
CREATE OR REPLACE FUNCTION vtq._held_by_key_rate(setting vtq._queue, lane text, awaits_turn boolean, due_at timestamptz, at timestamptz)
RETURNS timestamptz
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    slot_ct CONSTANT integer := vtq._slot_ct(lane, setting.exclusive_limit);
    next_ct integer;
    head_ct integer;
BEGIN
    IF NOT awaits_turn THEN
        -- A head has taken its token in advance, and is due when that becomes valid.
        RETURN CASE WHEN vtq._key_token_at(setting, lane, 0, at) >= due_at THEN due_at END;
    ELSIF due_at > at OR EXISTS (SELECT FROM vtq._paused_groups(setting.queue, ARRAY[lane])) THEN
        RETURN NULL;
    END IF;
    next_ct := cardinality(vtq._next_ids(setting.queue, ARRAY[lane], at));
    EXECUTE format('SELECT count(*) FROM (SELECT FROM vtq.%I AS m WHERE m.lane = $1 AND vtq._is_head(m) LIMIT $2) AS h', setting.queue)
    INTO head_ct USING lane, slot_ct;
    RETURN CASE WHEN head_ct + next_ct < slot_ct THEN nullif(vtq._key_token_at(setting, lane, next_ct + 1, at), at) END;
END;
$$;

-- vtq._holder: describes the holder of a message's lease.
--   holder       worker_no in vtq._worker; null: a reader that is not a registered worker
--   since, until the lease
--   at           the current time
--   returns  {"worker_id", "host", "pid", "heartbeat_age_s", "since", "until"}, with null for unknown values
CREATE OR REPLACE FUNCTION vtq._holder(holder integer, since timestamptz, until timestamptz, at timestamptz)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT jsonb_build_object(
        'kind', CASE
            WHEN holder IS NULL THEN 'a reader that is no worker'
            WHEN w.worker_id IS NULL THEN 'a worker that has left'
            ELSE 'a worker'
        END,
        'worker_id', w.worker_id,
        'host', w.host,
        'pid', w.pid,
        'heartbeat_age_s', round(extract(epoch FROM at - w.heartbeat_at)::numeric, 3),
        'since', vtq._iso(since),
        'until', vtq._iso(until)
    )
    FROM (VALUES (holder)) AS h (worker_no)
    LEFT JOIN vtq._worker AS w ON w.worker_no = h.worker_no
$$;

-- vtq._count_ahead: counts up to 1000 messages before a ready one in its priority level, excluding those in flight.
--   queue               queue name
--   priority .. msg_id  the message's position
--   at                  the current time
--   index    _<queue>_line
CREATE OR REPLACE FUNCTION vtq._count_ahead(
    queue text,
    priority smallint,
    ready_at timestamptz,
    msg_id bigint,
    at timestamptz
)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    ahead bigint;
BEGIN
    EXECUTE format($sql$
        SELECT count(*) FROM (
            SELECT FROM vtq.%1$I AS m
            WHERE m.priority = $1 AND m.ready_at <= $2 AND (m.ready_at, m.msg_id) < ($2, $3) AND m.vt <= $4
            LIMIT 1000
        ) AS f
    $sql$, queue) INTO ahead USING priority, ready_at, msg_id, at;
    RETURN ahead;
END;
$$;

-- vtq._option_layers: the options that apply to a message, each with the layer that sets it.
--   setting       the queue's catalogue row
--   max_attempts  the message's value, or null
--   policy        the message's value, or null
--   returns  {"max_attempts": {"value", "from"}, "timeout": ..., "visibility_timeout": ..., "backoff": {"base": ...}}
CREATE OR REPLACE FUNCTION vtq._option_layers(setting vtq._queue, max_attempts smallint, policy jsonb)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    WITH layer (name, position, options) AS (
        VALUES
            ('message', 1, coalesce(policy, '{}') || CASE
                WHEN max_attempts IS NULL THEN '{}'
                ELSE jsonb_build_object('max_attempts', max_attempts)
            END),
            ('queue', 2, (setting).options),
            ('all queues', 3, coalesce((SELECT d.options FROM vtq._default AS d), '{}')),
            ('default', 4, vtq._default_options())
    ),
    plain AS (
        SELECT DISTINCT ON (o.key) o.key, jsonb_build_object('value', o.value, 'from', l.name) AS entry
        FROM layer AS l CROSS JOIN LATERAL jsonb_each(l.options) AS o
        WHERE o.key IN ('max_attempts', 'timeout', 'visibility_timeout')
        ORDER BY o.key, l.position
    ),
    backoff AS (
        SELECT DISTINCT ON (o.key) o.key, jsonb_build_object('value', o.value, 'from', l.name) AS entry
        FROM layer AS l CROSS JOIN LATERAL jsonb_each(l.options -> 'backoff') AS o
        ORDER BY o.key, l.position
    )
    SELECT (SELECT jsonb_object_agg(p.key, p.entry) FROM plain AS p)
        || jsonb_build_object('backoff', (SELECT jsonb_object_agg(b.key, b.entry) FROM backoff AS b))
$$;

-- vtq._explain_settled: the outcome of a message that is no longer queued.
--   queue    queue name
--   msg_id   the message
--   returns  {"where", "why"}, and details from the table that contains it
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._explain_settled(queue text, msg_id bigint)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    result jsonb;
    cancelled_at timestamptz;
    sent_to bigint;
BEGIN
    IF to_regclass(format('vtq.%I', queue || '_dlq')) IS NOT NULL THEN
        EXECUTE format($sql$
            SELECT vtq._explain_row(to_jsonb(d)) || jsonb_build_object(
                'where', 'dead_letter',
                'why', format('dead-lettered at %%s: %%s', vtq._iso(d.dead_lettered_at), d.headers #>> '{vtq_dead_letter,reason}'),
                'dead_letter', d.headers -> 'vtq_dead_letter'
            ) || vtq._explain_membership(d.batch_id) || vtq._explain_steps($2, d.msg_id, vtq._step_run(d), NULL)
            FROM vtq.%1$I AS d WHERE d.msg_id = $1
        $sql$, queue || '_dlq') INTO result USING msg_id, queue;
    END IF;
    IF result IS NULL AND to_regclass(format('vtq.%I', queue || '_archive')) IS NOT NULL THEN
        EXECUTE format($sql$
            SELECT vtq._explain_row(to_jsonb(a)) || jsonb_build_object(
                'where', 'archive',
                'why', CASE
                    WHEN a.superseded_by IS NULL THEN format('completed at %%s', vtq._iso(a.archived_at))
                    ELSE format('superseded by message %%s at %%s', a.superseded_by, vtq._iso(a.archived_at))
                END,
                'superseded_by', a.superseded_by,
                'archived_at', vtq._iso(a.archived_at),
                'started_at', CASE WHEN a.superseded_by IS NULL THEN vtq._iso(a.last_read_at) END,
                'worker', a.worker
            ) || vtq._explain_membership(CASE WHEN vtq._is_integer(a.headers -> 'vtq_batch_id', 1, 1e16) THEN (a.headers -> 'vtq_batch_id')::bigint END)
            FROM vtq.%1$I AS a WHERE a.msg_id = $1 ORDER BY a.archived_at DESC LIMIT 1
        $sql$, queue || '_archive') INTO result USING msg_id;
    END IF;
    result := coalesce(result, vtq._explain_saved(queue, msg_id));
    IF result IS NOT NULL THEN
        RETURN result;
    END IF;
    EXECUTE format('SELECT CASE WHEN is_called THEN last_value ELSE 0 END FROM vtq.%I', '_' || queue || '_seq')
    INTO sent_to;
    EXECUTE format($sql$
        SELECT max(a.ended_at) FROM vtq.%I AS a WHERE a.msg_id = $1 AND a.outcome = 'cancelled'
    $sql$, queue || '_attempts') INTO cancelled_at USING msg_id;
    RETURN jsonb_build_object('where', 'gone', 'why', CASE
        WHEN cancelled_at IS NOT NULL THEN format('cancelled at %s', vtq._iso(cancelled_at))
        WHEN EXISTS (SELECT FROM vtq.shard() AS s WHERE s.shard <> msg_id >> 45 AND s.members[(msg_id >> 45) + 1] IS NOT NULL)
            THEN format('this ID belongs to shard %s; query that shard', msg_id >> 45)
        WHEN msg_id > sent_to OR msg_id < 1 THEN format('no message with this ID was sent; the latest ID is %s', sent_to)
        ELSE 'not found: it was completed and not archived, cancelled, moved, purged, or sent in a transaction that did not commit'
    END);
END;
$$;

-- vtq._explain_saved: the part of vtq.explain about a message that an operation has removed.
--   returns  null unless vtq.undo can restore the message
CREATE OR REPLACE FUNCTION vtq._explain_saved(queue text, msg_id bigint)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT vtq._explain_row(s.content) || vtq._explain_membership((s.content ->> 'batch_id')::bigint) || jsonb_build_object(
        'where', 'gone',
        'why', format(
            '%s at %s; operation %s can be undone until %s',
            CASE s.verb
                WHEN 'cancel' THEN 'cancelled'
                WHEN 'purge' THEN 'purged'
                ELSE format('moved to %s/%s', s.content #>> '{sent_to,queue}', s.content #>> '{sent_to,msg_id}')
            END,
            vtq._iso(s.began_at), s.act, vtq._iso(s.began_at + interval '24 hours')
        ),
        'operation', jsonb_build_object(
            'act', s.act, 'verb', s.verb, 'role', s.role, 'began_at', vtq._iso(s.began_at),
            'kept_until', vtq._iso(s.began_at + interval '24 hours'), 'is_alone', s.is_alone, 'sent_to', s.content -> 'sent_to'
        )
    )
    FROM vtq._saved($1, $2) AS s
$$;

-- vtq._explain_row: the keys that vtq.explain has for a queued message, for one that is stored elsewhere.
--   content  its row, as JSON
CREATE OR REPLACE FUNCTION vtq._explain_row(content jsonb)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT jsonb_build_object(
        'kind', content #>> '{headers,vtq_kind}', 'attempt', vtq._attempt(m), 'read_ct', m.read_ct, 'priority', m.priority,
        'unique_key', m.unique_key, 'group_key', m.group_key, 'exclusive_key', m.exclusive_key,
        'enqueued_at', vtq._iso(m.enqueued_at), 'expires_at', vtq._iso(m.expires_at), 'retry_until', vtq._iso(m.retry_until)
    )
    FROM jsonb_populate_record(NULL::vtq._message, content - '{headers,message}'::text[]) AS m
$$;

-- vtq._isolation: finds the settings that give this database's sessions an isolation level above READ COMMITTED.
--   returns  object: the database, role or server with the setting · role: the affected role; null: all roles · level ·
--            remedy: the statement that fixes it
-- Session-level settings are not visible. Roles that may not read any queue are ignored.
CREATE OR REPLACE FUNCTION vtq._isolation()
RETURNS TABLE (object text, role text, level text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE WHEN r.rolname IS NULL THEN 'database ' || current_database() ELSE 'role ' || r.rolname END,
        r.rolname::text, l.level, CASE
            WHEN r.rolname IS NULL THEN format('ALTER DATABASE %I', current_database())
            WHEN s.setdatabase = 0 THEN format('ALTER ROLE %I', r.rolname)
            ELSE format('ALTER ROLE %I IN DATABASE %I', r.rolname, current_database())
        END || ' SET default_transaction_isolation = ''read committed'';'
    FROM pg_catalog.pg_db_role_setting AS s
    CROSS JOIN LATERAL unnest(s.setconfig) AS c (setting)
    CROSS JOIN LATERAL (SELECT lower(split_part(c.setting, '=', 2)) AS level) AS l
    LEFT JOIN pg_catalog.pg_roles AS r ON r.oid = s.setrole
    WHERE starts_with(c.setting, 'default_transaction_isolation=') AND l.level IN ('repeatable read', 'serializable')
        AND s.setdatabase IN (0, (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = current_database()))
        AND (s.setrole = 0 OR EXISTS (
            SELECT FROM vtq._queue AS q
            WHERE has_table_privilege(s.setrole, to_regclass(format('vtq.%I', q.queue)), 'UPDATE')
        ))
    UNION ALL
    SELECT 'server', NULL, p.reset_val,
        format('ALTER DATABASE %I SET default_transaction_isolation = ''read committed'';', current_database())
    FROM pg_catalog.pg_settings AS p
    WHERE p.name = 'default_transaction_isolation' AND p.reset_val IN ('repeatable read', 'serializable')
        AND p.source NOT IN ('database', 'user', 'database user', 'client', 'session')
$$;

-- vtq._explain_breaker: the part of vtq.explain about an open circuit breaker.
--   queue    queue name
--   returns  state: the columns of vtq._open_breaker · sentence: why a ready message waits. Both are null while the
--            breaker is closed, and for a role that may not list the workers
CREATE OR REPLACE FUNCTION vtq._explain_breaker(queue text, OUT state jsonb, OUT sentence text)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF has_table_privilege('vtq._worker', 'SELECT') THEN
        SELECT jsonb_build_object('workers', b.open_worker_ct, 'opened_at', vtq._iso(b.opened_at), 'last_error', b.last_error),
            format(
                'ready, but the circuit breaker has been open since %s and delays it by up to 10 min',
                vtq._iso(b.opened_at)
            ) || coalesce(' (last error: ' || b.last_error || ')', '')
        INTO state, sentence
        FROM vtq._open_breaker(queue) AS b;
    END IF;
END;
$$;

-- vtq._explain_isolation: a sentence about a default isolation level that delays the admission of keyed messages.
--   returns  the sentence, to be appended to another; an empty string if there is no such default
CREATE OR REPLACE FUNCTION vtq._explain_isolation()
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT coalesce((
        SELECT format(
            '. Under %s, the default for %s, a read can only do this while no other transaction commits. To fix: %s',
            upper(i.level), i.object, i.remedy
        )
        FROM vtq._isolation() AS i
        ORDER BY i.role IS NOT NULL, i.object
        LIMIT 1
    ), '')
$$;
