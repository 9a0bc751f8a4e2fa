-- Steps are exported with their message, and deleted after it. sql/core/steps.sql moves them.

-- vtq._exported_steps: the key steps of an exported dead letter, as an object; empty if it has no steps.
CREATE OR REPLACE FUNCTION vtq._exported_steps(queue text, msg_id bigint, run bigint)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN '{}';
    END IF;
    RETURN coalesce((
        SELECT jsonb_build_object('steps', jsonb_agg(vtq._step_json(s.kind, s.state, s.value, s.error) || jsonb_build_object(
            'name', s.name, 'created_at', s.created_at, 'ended_at', s.ended_at, 'due_at', s.due_at, 'among', s.among,
            'has_suspended', s.parked_ct IS NOT NULL
        ) ORDER BY s.created_at, s.name))
        FROM vtq._readable_step AS s WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run
        HAVING count(*) > 0
    ), '{}');
END;
$$;

-- vtq._exported_steps_problem: what is wrong with the key steps of an exported dead letter; null if nothing is.
--   raises   a data exception for a value of the wrong type
CREATE OR REPLACE FUNCTION vtq._exported_steps_problem(steps jsonb)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE
        WHEN bool_or((
            length(s.name) BETWEEN 1 AND 200
            AND s.kind IN ('checkpoint', 'failure', 'sleep', 'signal', 'children', 'any')
            AND (s.kind <> 'failure' OR s.state = 'failed' AND jsonb_typeof(s.value) = 'object' OR s.state = 'open' AND s.value ? 'attempts')
            AND s.state IN ('open', 'done', 'timed_out', 'failed') AND (s.kind <> 'checkpoint' OR s.state = 'done') AND s.created_at IS NOT NULL
        ) IS NOT TRUE) OR count(DISTINCT s.name) < count(*) THEN 'has a step without a distinct name, a valid kind and state, or created_at'
        -- The handler's steps and the signals that it has not awaited can each reach the limits.
        WHEN count(*) > 2000 OR sum(octet_length(s.value::text)) > 2 * vtq._max_step_bytes()
            THEN 'has more than 2000 steps, or more than 16 MiB of them'
    END
    FROM jsonb_populate_recordset(NULL::vtq._step, steps) AS s
$$;

-- vtq._import_steps: replaces the steps of dead letters that this transaction has imported.
--   `letters`  their exported form
--   writes   vtq._step
-- Children are not exported. Their unfinished step fails, because starting them again could repeat their work.
CREATE OR REPLACE FUNCTION vtq._import_steps(queue text, letters jsonb[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    letter jsonb;
    m vtq._message;
BEGIN
    FOREACH letter IN ARRAY letters LOOP
        CONTINUE WHEN NOT letter ? 'steps';
        m := jsonb_populate_record(NULL::vtq._message, letter - '{message,history,steps}'::text[]);
        PERFORM vtq._vacate_ids(queue, ARRAY[m.msg_id]);
        INSERT INTO vtq._insertable_step (
            queue, msg_id, run, name, kind, state, value, bytes, error, created_at, ended_at, due_at, among, parked_ct
        )
        SELECT queue, m.msg_id, vtq._step_run(m), s.name, s.kind, CASE WHEN l.is_lost THEN 'failed' ELSE s.state END,
            l.value, coalesce(octet_length(l.value::text), 0),
            CASE WHEN l.is_lost THEN 'the job was imported without its children' ELSE s.error END, s.created_at,
            coalesce(s.ended_at, CASE WHEN l.is_lost THEN clock_timestamp() END), s.due_at, s.among,
            CASE WHEN e.step -> 'has_suspended' = 'true' THEN -1 END
        FROM jsonb_array_elements(letter -> 'steps') AS e (step)
        CROSS JOIN LATERAL jsonb_populate_record(NULL::vtq._step, e.step) AS s
        CROSS JOIN LATERAL (
            SELECT s.kind = 'children' AND s.state IN ('open', 'failed'),
                CASE WHEN s.state = 'done' OR s.kind = 'failure' THEN coalesce(s.value, 'null') END
        ) AS l (is_lost, value);
    END LOOP;
END;
$$;

-- vtq._drop_steps: deletes the steps of messages that a worker has acknowledged. vtq._expire_steps deletes those that it misses.
--   writes   vtq._step
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._drop_steps(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    queue := vtq._current_name(queue);
    EXECUTE format(
        'SELECT ARRAY(SELECT unnest($1) EXCEPT SELECT m.msg_id FROM vtq.%I AS m WHERE m.msg_id = ANY ($1)'
        ' EXCEPT SELECT d.msg_id FROM vtq.%I AS d WHERE d.msg_id = ANY ($1))', queue, queue || '_dlq'
    ) INTO msg_ids USING msg_ids;
    -- vtq._vacate_ids explains the range.
    DELETE FROM vtq._writable_step AS s
    WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND s.run <> 0
        AND s.msg_id BETWEEN (SELECT min(i) FROM unnest(msg_ids) AS i) AND (SELECT max(i) FROM unnest(msg_ids) AS i);
END;
$$;

-- vtq._expire_steps: deletes the steps of messages that are not queued, dead or restorable, and unneeded results of children.
--   returns  how many were deleted
--   writes   vtq._step, vtq._step_cursor; it needs the owner's privileges
--   index    _step_pk, _step_children, primary keys
-- It checks the steps of 2000 messages, and continues only while that deletes many. So waiting jobs do not make it slower.
CREATE OR REPLACE FUNCTION vtq._expire_steps(queue text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_hashagg = off
SET jit = off
AS $$
DECLARE
    tables CONSTANT text[] := ARRAY[queue, queue || '_dlq', '_' || queue || '_removed'];
    page_size CONSTANT integer := 2000;
    after_id bigint;
    ids bigint[];
    page_ct bigint;
    removed_ct bigint := 0;
BEGIN
    IF NOT EXISTS (SELECT FROM vtq._step AS s WHERE s.queue = _expire_steps.queue)
        OR EXISTS (SELECT FROM unnest(tables) AS t (name) WHERE to_regclass(format('vtq.%I', t.name)) IS NULL)
    THEN
        RETURN 0;
    END IF;
    -- A table that is compacted after the snapshot would look empty.
    PERFORM vtq._lock_tables(tables);
    IF NOT vtq._sees_all() THEN
        RETURN 0;
    END IF;
    DELETE FROM vtq._step_cursor AS c WHERE c.queue = _expire_steps.queue RETURNING c.after_id INTO after_id;
    LOOP
        ids := ARRAY(
            SELECT DISTINCT s.msg_id FROM vtq._step AS s WHERE s.queue = _expire_steps.queue AND s.msg_id > coalesce(after_id, 0)
            ORDER BY 1 LIMIT page_size
        );
        EXECUTE format($sql$
            WITH gone AS MATERIALIZED (
                SELECT o.msg_id FROM unnest($2) AS o (msg_id)
                WHERE (SELECT true FROM vtq.%I AS m WHERE m.msg_id = o.msg_id) IS NULL AND (SELECT true FROM vtq.%I AS d WHERE d.msg_id = o.msg_id) IS NULL
            ),
            -- No index of the undo table begins with msg_id, so this skips from one operation to the next.
            acts AS MATERIALIZED (
                WITH RECURSIVE a (act) AS (
                    SELECT min(r.act) FROM vtq.%3$I AS r
                    UNION ALL
                    SELECT (SELECT min(r.act) FROM vtq.%3$I AS r WHERE r.act > a.act) FROM a WHERE a.act IS NOT NULL
                )
                SELECT a.act FROM a
            ),
            unneeded AS MATERIALIZED (
                SELECT g.msg_id FROM gone AS g
                EXCEPT
                SELECT k.msg_id FROM acts AS a CROSS JOIN LATERAL (
                    SELECT r.msg_id FROM vtq.%3$I AS r
                    WHERE r.act = a.act AND r.msg_id BETWEEN $2[1] AND $2[cardinality($2)] AND r.verb IN ('cancel', 'purge') OFFSET 0
                ) AS k
                WHERE EXISTS (SELECT FROM gone)
            )
            DELETE FROM vtq._step AS t WHERE t.ctid = ANY (ARRAY(
                SELECT e.ctid FROM unneeded AS g CROSS JOIN LATERAL (
                    SELECT s.ctid FROM vtq._step AS s
                    WHERE s.queue = $1 AND s.msg_id = g.msg_id AND (
                        s.kind <> 'child' OR (SELECT true FROM vtq._step AS p WHERE p.batch_id = s.batch_id AND p.place = 0 AND p.value IS NULL) IS NULL
                    )
                    FOR UPDATE SKIP LOCKED
                ) AS e
            ))
        $sql$, VARIADIC tables) USING queue, ids;
        GET DIAGNOSTICS page_ct = ROW_COUNT;
        removed_ct := removed_ct + page_ct;
        after_id := ids[page_size];
        EXIT WHEN after_id IS NULL OR page_ct < page_size / 10 OR removed_ct >= 500000;
    END LOOP;
    IF after_id IS NOT NULL THEN
        INSERT INTO vtq._step_cursor (queue, after_id) VALUES (queue, after_id);
    END IF;
    RETURN removed_ct;
END;
$$;
