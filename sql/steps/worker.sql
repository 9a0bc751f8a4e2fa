-- What a worker calls for the steps of its handlers. It groups the requests of many handlers into one statement.

-- vtq._answer_steps: loads or saves steps, or starts children, for several leased messages.
--   queue, msg_ids, read_cts, holder   the leases
--   types    for each lease: a type of request from docs/internals/protocol.md
--   names, contents   for each lease: the step, and the text of its value or its children. Children with a digest are
--            an object with those two keys
--   returns  for each lease, the key steps of a reply frame as text; null if the lease is stale. After 1 MiB of loaded
--            steps, further loads get the empty string, and the worker repeats them
--   writes   as vtq.step_load, vtq.step_save and vtq.step_start
--   raises   their errors; the worker then repeats each request alone
-- Loads and saves do not lock their messages. A message can be moved only after its lease has expired, and its handler may
-- then be repeated in any case.
CREATE OR REPLACE FUNCTION vtq._answer_steps(
    queue text,
    msg_ids bigint[],
    read_cts integer[],
    holder integer,
    types text[],
    names text[],
    contents text[]
)
RETURNS text[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    replies text[] := array_fill(NULL::text, ARRAY[cardinality(msg_ids)]);
    lease record;
    i integer;
    value jsonb;
    steps jsonb;
    reply text;
    has_failed_children boolean;
    loaded_bytes bigint := 0;
BEGIN
    queue := vtq._current_name(queue);
    PERFORM vtq._setting(queue);
    FOR lease IN EXECUTE format($sql$
        SELECT l.place, m.run FROM unnest($1, $2) WITH ORDINALITY AS l (msg_id, read_ct, place)
        CROSS JOIN LATERAL (
            SELECT vtq._step_run(q) FROM vtq.%I AS q WHERE q.msg_id = l.msg_id AND q.read_ct = l.read_ct AND vtq._is_leased_to(q, $3) OFFSET 0
        ) AS m (run)
    $sql$, queue) USING msg_ids, read_cts, holder LOOP
        i := lease.place;
        IF types[i] = 'save' THEN
            value := contents[i];
            value := coalesce(vtq._save_step(queue, msg_ids[i], lease.run, names[i], value), value);
            replies[i] := jsonb_build_object(names[i], vtq._step_json('checkpoint', 'done', to_jsonb(value::text), NULL));
            CONTINUE;
        ELSIF types[i] IN ('fail', 'check', 'committed', 'cancel', 'discard') THEN
            CASE types[i]
                WHEN 'fail' THEN
                    PERFORM vtq._save_failure(queue, msg_ids[i], lease.run, names[i], contents[i]::jsonb);
                WHEN 'check' THEN
                    PERFORM vtq._check_step(queue, msg_ids[i], lease.run, names[i], contents[i], 0);
                WHEN 'committed' THEN
                    PERFORM vtq._check_committed(names[i], contents[i]::jsonb);
                WHEN 'cancel' THEN
                    PERFORM vtq._cancel_late_children(queue, msg_ids[i], lease.run, names[i]);
                ELSE
                    DELETE FROM vtq._writable_step AS s
                    WHERE s.queue = queue AND s.msg_id = msg_ids[i] AND s.run = lease.run AND s.name = names[i]
                        AND s.kind = 'checkpoint';
            END CASE;
            steps := '{}';
        ELSIF types[i] = 'verify' THEN
            steps := vtq._verify_checkpoints(queue, msg_ids[i], lease.run, contents[i]::jsonb);
        ELSIF types[i] = 'try' THEN
            steps := vtq._begin_try(queue, msg_ids[i], lease.run, names[i], contents[i]::jsonb);
        ELSIF types[i] = 'tried' THEN
            steps := vtq._end_try(queue, msg_ids[i], read_cts[i], lease.run, names[i], contents[i]::jsonb);
        ELSIF types[i] = 'start' THEN
            value := contents[i];
            CONTINUE WHEN vtq.step_start(queue, msg_ids[i], read_cts[i], names[i], coalesce(value -> 'children', value), holder) = 'stale';
            UPDATE vtq._writable_step AS s SET digest = value ->> 'digest'
            WHERE s.queue = queue AND s.msg_id = msg_ids[i] AND s.run = lease.run AND s.name = names[i]
                AND s.digest IS NULL AND value ->> 'digest' IS NOT NULL;
            SELECT jsonb_object_agg(s.name, vtq._step_json(s.kind, s.state, s.value, s.error)) INTO steps FROM vtq._readable_step AS s
            WHERE s.queue = queue AND s.msg_id = msg_ids[i] AND s.run = lease.run AND s.name = names[i];
        ELSIF types[i] = 'pair' THEN
            value := vtq._load_steps(queue, msg_ids[i], lease.run) -> names[i];
            steps := CASE WHEN value IS NULL THEN '{}' ELSE jsonb_build_object(names[i], vtq._pair_children(names[i], value, contents[i])) END;
        ELSIF loaded_bytes > 1048576 THEN
            replies[i] := '';
            CONTINUE;
        ELSE
            -- This is what the general form below returns. Building it as jsonb first would cost three times as much.
            PERFORM vtq._end_due_steps(queue, msg_ids[i], lease.run);
            SELECT coalesce(json_object_agg(s.name, r.*)::text, '{}'), bool_or(s.kind = 'children' AND s.state = 'failed')
            INTO reply, has_failed_children
            FROM vtq._readable_step AS s CROSS JOIN LATERAL (
                SELECT s.kind, s.state, s.error, vtq._position_at(s.ended_at) AS ended_at, s.digest,
                    coalesce(vtq._loaded_value(s.kind, s.state, s.value)::text, 'null') AS value
            ) AS r
            WHERE s.queue = queue AND s.msg_id = msg_ids[i] AND s.run = lease.run AND NOT vtq._awaits_try(s);
            IF has_failed_children IS NOT TRUE THEN
                replies[i] := reply;
                loaded_bytes := loaded_bytes + octet_length(reply);
                CONTINUE;
            END IF;
            steps := vtq._load_steps(queue, msg_ids[i], lease.run);
            loaded_bytes := loaded_bytes + pg_column_size(steps);
        END IF;
        -- As text, a value keeps its digits in every JSON parser.
        replies[i] := CASE steps WHEN '{}' THEN steps ELSE (
            SELECT jsonb_object_agg(s.key, (s.value - 'results') || jsonb_build_object(
                'value', coalesce(s.value -> 'results', s.value -> 'value')::text
            ))
            FROM jsonb_each(steps) AS s
        ) END;
    END LOOP;
    RETURN replies;
END;
$$;

-- vtq._suspend_many: vtq._fail_many for deliveries that end because of a step.
--   deliveries   up to 32, as in vtq._fail_many, each with the key step. For the `verb` suspend, the keys kind, timeout (in
--                seconds) and among are as in vtq.suspend. For dead_letter, the step is reopened as in
--                vtq.step_give_up.
--                The kind release only defers the message, between two steps. The kind failure waits for the next try
--                of a step with attempts.
--                A suspension can have failures, an object with the JSON text for vtq._save_failure under each name.
--                The other deliveries can have reopen, the names for vtq._reopen_steps
--   queue, holder, returns, raises   as in vtq._fail_many
-- The handler has already returned and cannot receive an error, so an invalid suspension dead-letters its message.
CREATE OR REPLACE FUNCTION vtq._suspend_many(queue text, deliveries jsonb, holder integer)
RETURNS TABLE (place bigint, outcome text, vt timestamptz, refusal_code text, refusal text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    d record;
    run bigint;
    parked record;
    change jsonb;
    prepared jsonb[];
BEGIN
    queue := vtq._current_name(queue);
    FOR d IN
        SELECT e.delivery, e.n, r.* FROM jsonb_array_elements(deliveries) WITH ORDINALITY AS e (delivery, n)
        CROSS JOIN LATERAL jsonb_to_record(e.delivery) AS r (
            msg_id bigint, read_ct integer, verb text, step text, kind text, timeout numeric, among text[],
            failures jsonb, reopen text[]
        )
        ORDER BY r.msg_id
    LOOP
        change := '{}';
        IF d.verb = 'suspend' THEN
            BEGIN
                IF d.failures <> '{}' THEN
                    run := vtq._lock_for_outcome(queue, d.msg_id, d.read_ct, holder);
                    PERFORM vtq._save_failure(queue, d.msg_id, run, f.key, f.value::jsonb)
                    FROM jsonb_each_text(d.failures) AS f WHERE run IS NOT NULL;
                END IF;
                IF d.kind = 'release' THEN
                    change := jsonb_build_object(
                        'verb', 'defer', 'wait', 0,
                        'reason', format('the worker stopped before step "%s"', d.step)
                    );
                    prepared[d.n] := d.delivery || change;
                    CONTINUE;
                END IF;
                parked := vtq._begin_wait(
                    queue, d.msg_id, d.read_ct, holder, d.step, d.kind, vtq._bounded_wait(d.timeout), d.among
                );
                change := jsonb_build_object('wait', extract(epoch FROM parked.wait), 'reason', parked.reason);
                IF d.kind = 'failure' THEN
                    change := change || coalesce((
                        SELECT jsonb_build_object('reason', t.reason, 'error', t.error)
                        FROM vtq._last_failed_try(queue, d.msg_id) AS t WHERE t.read_ct = d.read_ct
                    ), '{}');
                END IF;
            EXCEPTION WHEN data_exception THEN
                change := jsonb_build_object(
                    'verb', 'dead_letter', 'reason', 'permanent_failure', 'error', jsonb_build_object('class', 'InvalidStep', 'message', SQLERRM)
                );
            END;
        ELSE
            PERFORM vtq._reopen_step(queue, d.msg_id, d.read_ct, holder, d.step) WHERE d.step IS NOT NULL;
            PERFORM vtq._reopen_steps(queue, d.msg_id, d.read_ct, holder, d.reopen, d.verb = 'dead_letter');
            PERFORM vtq._note_unsaved_failures(queue, d.msg_id, d.read_ct, holder, d.reopen, d.delivery -> 'error')
            WHERE d.reopen <> '{}' AND d.verb <> 'defer';
        END IF;
        prepared[d.n] := d.delivery || change;
    END LOOP;
    RETURN QUERY SELECT * FROM vtq._fail_many(queue, to_jsonb(prepared), false, holder);
END;
$$;

-- vtq._last_suspension: the read_ct of the last delivery that has suspended a message; null if none has.
--   index    _step_pk
-- A worker that lacks the message's kind counts only the later deferrals against its limit.
CREATE OR REPLACE FUNCTION vtq._last_suspension(queue text, msg_id bigint)
RETURNS integer
LANGUAGE sql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT max(s.parked_ct) FROM vtq._readable_step AS s WHERE s.queue = $1 AND s.msg_id = $2
$$;
