-- Running jobs in the caller's transaction, for the test helpers of the language packages.
--
-- These functions take the engine's place in docs/internals/protocol.md, and exchange its frames. The conformance suite
-- checks that both give the same outcomes.

-- vtq.inline_read: leases the next job of an application for 12 hours.
--   queues       the queues of a manifest: an array of objects with a name, which may be a pattern, and kinds
--   skip_delays  if no job is ready, makes the earliest delayed or retrying job due, unless it waits for a step
--   returns  an array of frames, empty if nothing can run: an outcome frame for each message that was dead-lettered
--            without running, and then at most one job frame. Both have the key payload, and a job also has timeout
--   writes   as vtq.read, vtq.sweep, vtq.defer and vtq.run_now
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq.inline_read(queues jsonb, skip_delays boolean DEFAULT false)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    started timestamptz := clock_timestamp();
    read_at timestamptz;
    served record;
    job jsonb;
    delayed record;
    queued_ids bigint[];
    previous_ids bigint[];
    earlier jsonb[];
    frames jsonb := '[]';
BEGIN
    IF jsonb_typeof(queues) IS DISTINCT FROM 'array' THEN
        RAISE EXCEPTION 'queues must be an array, such as [{"name": "orders", "kinds": ["charge"]}]' USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._no_queue(q.queue) FROM vtq._inline_queues(queues) AS q WHERE q.queue NOT IN (SELECT known.queue FROM vtq._queue AS known);
    -- PGlite follows a test's fake clock, so the time alone does not show which dead letters are new.
    earlier := ARRAY(
        SELECT jsonb_array_elements(vtq._inline_dead_letters(q.queue, q.kinds, started)) FROM vtq._inline_queues(queues) AS q
    );
    LOOP
        read_at := clock_timestamp();
        FOR served IN SELECT * FROM vtq._inline_queues(queues) LOOP
            job := vtq._inline_job(served.queue, served.kinds);
            EXIT WHEN job IS NOT NULL;
        END LOOP;
        EXIT WHEN job IS NOT NULL;
        PERFORM vtq.sweep(q.queue) FROM vtq._inline_queues(queues) AS q;
        PERFORM vtq.batch_finish();
        IF NOT vtq._sees_all() AND vtq._may_have_steps() AND EXISTS (
            SELECT FROM vtq._readable_step AS s
            WHERE s.kind = 'children' AND s.state = 'open' AND s.queue IN (SELECT (vtq._inline_queues(queues)).queue)
                AND vtq._drained_batches(ARRAY[s.batch_id]) <> '{}'
        ) THEN
            RAISE EXCEPTION 'a job cannot get the results of its children under the isolation level %',
                upper(current_setting('transaction_isolation'))
                USING ERRCODE = '22023', HINT = 'Run the test under READ COMMITTED.';
        END IF;
        -- An empty read or a sweep can send a follow-up or a notice, or end the message that blocks a group.
        previous_ids := queued_ids;
        queued_ids := ARRAY(SELECT vtq._inline_ids(q.queue) FROM vtq._inline_queues(queues) AS q);
        CONTINUE WHEN queued_ids IS DISTINCT FROM previous_ids;
        EXIT WHEN skip_delays IS NOT TRUE;
        SELECT q.queue, d.msg_id INTO delayed
        FROM vtq._inline_queues(queues) AS q CROSS JOIN LATERAL vtq._inline_delayed(q.queue, q.kinds, read_at) AS d
        WHERE d.msg_id IS NOT NULL
        ORDER BY d.due_at
        LIMIT 1;
        EXIT WHEN NOT FOUND;
        PERFORM vtq.run_now(delayed.queue, delayed.msg_id);
    END LOOP;
    FOR served IN SELECT * FROM vtq._inline_queues(queues) LOOP
        frames := frames || to_jsonb(ARRAY(
            SELECT d.frame FROM jsonb_array_elements(vtq._inline_dead_letters(served.queue, served.kinds, started)) AS d (frame)
            WHERE d.frame <> ALL (earlier)
        ));
    END LOOP;
    RETURN frames || coalesce(job, '[]');
END;
$$;

COMMENT ON FUNCTION vtq.inline_read(jsonb, boolean)
    IS 'Leases the next job for a test helper that runs jobs in its own transaction. Returns frames of the worker protocol.';

-- vtq.inline_settle: records the outcome of a job that vtq.inline_read has returned.
--   job      its frame, or at least its keys queue, msg_id, read_ct, wants_result and timeout
--   result   a result frame. With "timed_out": true, the attempt has exceeded its timeout, and overrides_timeout
--            decides as it does in a worker. Sleeps, and the backoffs of steps, are skipped
--   returns  {"outcome", "error"}, as in an outcome frame
--   writes   as vtq.ack, vtq.fail, vtq.defer, vtq.suspend and vtq.dead_letter
--   raises   VT001, VT004, 22023
CREATE OR REPLACE FUNCTION vtq.inline_settle(job jsonb, result jsonb)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    queue text := job ->> 'queue';
    id bigint := job ->> 'msg_id';
    lease integer := job ->> 'read_ct';
    requested text := result ->> 'outcome';
    error jsonb := nullif(result -> 'error', 'null');
    wait interval := vtq._interval(coalesce(result ->> 'retry_after', result ->> 'delay')::numeric);
    is_timed_out boolean := result @> '{"timed_out": true}'
        AND NOT (result @> '{"overrides_timeout": true}' AND requested IN ('done', 'defer', 'suspend'));
    outcome text;
BEGIN
    IF wait > interval '36500 days' THEN
        wait := interval '36500 days';
    END IF;
    IF is_timed_out THEN
        requested := 'retry';
        wait := NULL;
        error := jsonb_build_object(
            'outcome', 'timed_out', 'class', 'timed_out', 'detail', error ->> 'message',
            'message', 'the attempt exceeded its timeout of ' || vtq._span(vtq._interval((job ->> 'timeout')::numeric))
        );
    END IF;
    IF requested IN ('retry', 'defer', 'permanent') AND jsonb_typeof(result -> 'reopen') = 'array' AND NOT is_timed_out THEN
        PERFORM vtq._reopen_steps(
            vtq._current_name(queue), id, lease, NULL, ARRAY(SELECT jsonb_array_elements_text(result -> 'reopen')),
            requested = 'permanent'
        );
    END IF;
    CASE requested
        WHEN 'done' THEN
            outcome := CASE WHEN id = ANY (vtq._ack_results(
                queue, ARRAY[id], ARRAY[lease], NULL,
                ARRAY[CASE WHEN job -> 'wants_result' = 'true' AND result ->> 'result_error' IS NULL
                    THEN (result -> 'result')::text END],
                ARRAY[result ->> 'result_error']
            )) THEN 'done' ELSE 'stale' END;
        WHEN 'retry' THEN
            outcome := (vtq.fail(queue, id, lease, error, wait)).outcome;
        WHEN 'defer' THEN
            outcome := (vtq.defer(queue, id, lease, coalesce(wait, interval '30 seconds'), result ->> 'reason')).outcome;
            error := CASE WHEN outcome = 'dead' THEN '{"class": "expired", "message": "the job was deferred past its deadline"}' END;
        WHEN 'suspend' THEN
            PERFORM vtq._end_backoffs(vtq._current_name(queue), ARRAY[id], false);
            result := result || jsonb_build_object('verb', 'suspend', 'msg_id', id, 'read_ct', lease)
                || CASE WHEN result ->> 'kind' = 'sleep' THEN '{"timeout": 0}' ELSE '{}' END::jsonb;
            SELECT s.outcome INTO outcome FROM vtq._suspend_many(queue, jsonb_build_array(result), NULL) AS s;
            IF outcome = 'dead' THEN
                SELECT jsonb_build_object('class', coalesce(a.error_class, 'expired'), 'message', coalesce(a.error_message, 'the job has passed its deadline'))
                INTO error FROM vtq.attempts(vtq._current_name(queue), id) AS a WHERE a.read_ct = lease;
            END IF;
        WHEN 'permanent', 'undecodable' THEN
            PERFORM vtq._reopen_step(vtq._current_name(queue), id, lease, NULL, result ->> 'step') WHERE result ? 'step';
            outcome := vtq.dead_letter(queue, id, lease, CASE requested WHEN 'permanent' THEN 'permanent_failure' ELSE requested END, error);
        ELSE
            RAISE EXCEPTION 'outcome % is not known: it must be done, retry, defer, suspend, permanent or undecodable', coalesce(result -> 'outcome', 'null')
                USING ERRCODE = '22023';
    END CASE;
    IF outcome = 'stale' THEN
        -- The handler may have recorded the outcome itself.
        outcome := coalesce((SELECT e.ending FROM vtq._endings(queue, ARRAY[id], ARRAY[lease]) AS e), 'lease_lost');
    END IF;
    RETURN jsonb_build_object(
        'outcome', CASE outcome WHEN 'deferred' THEN 'released' ELSE outcome END,
        'error', CASE WHEN outcome <> 'done' AND error IS NOT NULL THEN
            jsonb_build_object('class', coalesce(error ->> 'class', 'failed'), 'message', coalesce(error ->> 'message', ''))
        END
    );
END;
$$;

COMMENT ON FUNCTION vtq.inline_settle(jsonb, jsonb)
    IS 'Records the outcome of a job that vtq.inline_read has returned, from a result frame of the worker protocol.';

-- vtq.inline_step: answers a request for the steps of a job that vtq.inline_read has returned.
--   job      its frame, or at least its keys queue, msg_id and read_ct
--   request  the frame of a request
--   returns  a reply frame without the key request. An error does not abort the transaction
--   writes   as vtq.step_load, vtq.step_save and vtq.step_start
CREATE OR REPLACE FUNCTION vtq.inline_step(job jsonb, request jsonb)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    content text := coalesce(request ->> 'value', request ->> 'children');
    steps text;
BEGIN
    IF request ? 'digest' THEN
        content := jsonb_build_object('digest', request -> 'digest', 'children', content::jsonb);
    END IF;
    steps := (vtq._answer_steps(
        job ->> 'queue', ARRAY[(job ->> 'msg_id')::bigint], ARRAY[(job ->> 'read_ct')::integer], NULL,
        ARRAY[request ->> 'type'], ARRAY[request ->> 'name'], ARRAY[content]
    ))[1];
    RETURN CASE
        WHEN steps IS NULL THEN '{"type": "reply", "error": {"class": "lease_lost", "message": "this attempt no longer has its lease"}}'
        ELSE jsonb_build_object('type', 'reply', 'steps', steps::jsonb, 'has_tries', true)
    END;
EXCEPTION WHEN OTHERS THEN
    RETURN jsonb_build_object('type', 'reply', 'error', jsonb_build_object(
        'class', CASE WHEN SQLSTATE ~ '^(22|54)' THEN 'rejected' ELSE 'failed' END, 'message', SQLERRM
    ));
END;
$$;

COMMENT ON FUNCTION vtq.inline_step(jsonb, jsonb)
    IS 'Answers a request for the steps of a job that vtq.inline_read has returned, with a reply frame of the worker protocol.';

-- vtq._inline_queues: the queues that have job kinds in a manifest, in the order of the manifest.
--   queues   as in vtq.inline_read
--   returns  queue · kinds: from all entries that match it. A name that is not a pattern is returned even if it does not exist
CREATE OR REPLACE FUNCTION vtq._inline_queues(queues jsonb)
RETURNS TABLE (queue text, kinds text[])
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT coalesce(q.queue, e.entry ->> 'name'), array_agg(DISTINCT k.kind)
    FROM jsonb_array_elements($1) WITH ORDINALITY AS e (entry, place)
    CROSS JOIN LATERAL jsonb_array_elements_text(nullif(e.entry -> 'kinds', 'null')) AS k (kind)
    LEFT JOIN vtq._queue AS q ON q.queue LIKE replace(replace(e.entry ->> 'name', '_', '#_'), '*', '%') ESCAPE '#'
    WHERE q.queue IS NOT NULL OR strpos(e.entry ->> 'name', '*') = 0
    GROUP BY 1
    ORDER BY min(e.place), 1
$$;

-- vtq._inline_kind: the kind whose handler runs a message; null if there is none.
-- A message without a kind goes to the only handler, as in crates/vtq/src/worker/handler/kind.rs.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._inline_kind(headers jsonb, kinds text[])
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN headers ->> 'vtq_kind' = ANY (kinds) THEN headers ->> 'vtq_kind'
        WHEN headers ->> 'vtq_kind' IS NULL AND cardinality(kinds) = 1 THEN kinds[1]
    END
$$;

-- vtq._inline_job: leases the next message of a queue that has one of these kinds, and defers those before it.
--   returns  a job frame; null if no message is ready
CREATE OR REPLACE FUNCTION vtq._inline_job(queue text, kinds text[])
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    m record;
    max_attempts integer;
BEGIN
    LOOP
        SELECT r.*, vtq._inline_kind(r.headers, kinds) AS kind INTO m FROM vtq.read(queue, interval '12 hours') AS r;
        IF NOT FOUND THEN
            RETURN NULL;
        END IF;
        EXIT WHEN m.kind IS NOT NULL;
        PERFORM vtq.defer(queue, m.msg_id, m.read_ct, interval '1 minute', 'this test has no handler for the kind of the message');
    END LOOP;
    EXECUTE format('SELECT m.max_attempts FROM vtq.%I AS m WHERE m.msg_id = $1', queue) INTO max_attempts USING m.msg_id;
    RETURN jsonb_build_object(
        'type', 'job', 'queue', queue, 'kind', m.kind, 'msg_id', m.msg_id::text, 'read_ct', m.read_ct, 'attempt', m.attempt,
        'max_attempts', coalesce(max_attempts, (vtq._setting(queue)).max_attempts), 'holder', NULL, 'shard', 0,
        'wants_result', m.headers -> 'vtq_result' IS NOT NULL, 'enqueued_at', vtq._iso(m.enqueued_at), 'headers', m.headers::text,
        'payload', coalesce(m.message::text, 'null'), 'timeout', extract(epoch FROM m.timeout)
    );
END;
$$;

-- vtq._inline_ids: the IDs of all messages in a queue, in order.
CREATE OR REPLACE FUNCTION vtq._inline_ids(queue text)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY EXECUTE format('SELECT m.msg_id FROM vtq.%I AS m ORDER BY 1', queue);
END;
$$;

-- vtq._inline_delayed: the delayed or retrying message of a queue that is due first, among those with one of these kinds.
--   read_at  when the last read began. A message that has become due since then still counts, because that read may have missed it
--   returns  msg_id, due_at; null if there is none
CREATE OR REPLACE FUNCTION vtq._inline_delayed(queue text, kinds text[], read_at timestamptz, OUT msg_id bigint, OUT due_at timestamptz)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    EXECUTE format($sql$
        SELECT m.msg_id, vtq._due_at(m) FROM vtq.%I AS m
        WHERE vtq._due_at(m) > $1 AND vtq._inline_kind(m.headers, $2) IS NOT NULL AND CASE
            WHEN vtq._is_suspended(m, $3, $4) THEN (SELECT w.step_kind = 'failure' FROM vtq.wait_reasons($3, ARRAY[m.msg_id]) AS w)
            ELSE true
        END
        ORDER BY 2, 1
        LIMIT 1
    $sql$, queue) INTO msg_id, due_at USING read_at, kinds, queue, clock_timestamp();
END;
$$;

-- vtq._inline_dead_letters: an outcome frame for each message of a queue that was dead-lettered after a time.
--   index    _<queue>_dlq_age
CREATE OR REPLACE FUNCTION vtq._inline_dead_letters(queue text, kinds text[], since timestamptz)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    frames jsonb;
BEGIN
    EXECUTE format($sql$
        SELECT jsonb_agg(jsonb_build_object(
            'type', 'outcome', 'queue', $1, 'kind', coalesce(vtq._inline_kind(d.headers, $2), d.headers ->> 'vtq_kind', ''),
            'msg_id', d.msg_id::text, 'read_ct', d.read_ct, 'attempt', b.block -> 'attempts', 'max_attempts', b.block -> 'max_attempts',
            'holder', NULL, 'shard', 0, 'wants_result', false, 'enqueued_at', vtq._iso(d.enqueued_at), 'headers', d.headers::text,
            'payload', d.message::text, 'job_id', NULL, 'outcome', 'dead',
            'error', jsonb_build_object('class', b.block -> 'reason', 'message', 'the job was dead-lettered with the reason ' || (b.block ->> 'reason'))
        ) ORDER BY d.msg_id)
        FROM vtq.%I AS d CROSS JOIN LATERAL (SELECT d.headers -> 'vtq_dead_letter') AS b (block)
        WHERE d.dead_lettered_at >= $3
    $sql$, queue || '_dlq') INTO frames USING queue, kinds, since;
    RETURN coalesce(frames, '[]');
END;
$$;
