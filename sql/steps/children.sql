-- Child jobs. They are the members of a batch, whose finisher writes their results into a step of the parent.
--
-- Until then, each child has a row of the kind child in vtq._step. It collects the result, follows the child to other queues,
-- and does not expire.

-- vtq.step_start: sends child jobs for a leased message, at most once for each name.
--   queue, msg_id, read_ct   the lease
--   name      the step, 1 to 200 characters. Its value becomes the array of the children's results
--   children  up to 10000 descriptions as in vtq.enqueue, without unique_key and batch_id. The group of the parent or
--             of another ancestor is not allowed
--   holder    as in vtq.ack
--   returns  saved, duplicate or stale, as in vtq.step_save
--   writes   vtq._step, and as vtq.fan_out
--   raises   as vtq.enqueue; 42501 without the grants batch and send_unique on the children's queues
CREATE OR REPLACE FUNCTION vtq.step_start(
    queue text,
    msg_id bigint,
    read_ct integer,
    name text,
    children jsonb,
    holder integer DEFAULT NULL
)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    run bigint;
    batch_id bigint;
    queues text[];
    ids bigint[];
    ending_acts bigint[];
BEGIN
    queue := vtq._current_name(queue);
    run := vtq._lock_for_step(queue, msg_id, read_ct, holder);
    IF run IS NULL THEN
        RETURN 'stale';
    END IF;
    LOOP
        IF vtq._check_step(queue, msg_id, run, name, 'children', 0) IS NOT NULL THEN
            RETURN 'duplicate';
        END IF;
        INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state) VALUES (queue, msg_id, run, name, 'children', 'open')
        ON CONFLICT DO NOTHING;
        EXIT WHEN FOUND;
    END LOOP;
    PERFORM vtq._check_children(queue, msg_id, children);
    IF children = '[]' THEN
        UPDATE vtq._writable_step AS s SET state = 'done', value = '[]', ended_at = clock_timestamp()
        WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name;
        RETURN 'saved';
    END IF;

    -- With this lock, an operation that ends an ancestor's run either sees the new children, or is seen here.
    EXECUTE format($sql$
        SELECT b.ending_acts FROM vtq._batch AS b
        WHERE b.batch_id = (SELECT m.batch_id FROM vtq.%I AS m WHERE m.msg_id = $1) AND EXISTS (
            SELECT FROM vtq._readable_step AS s WHERE s.queue = $2 AND s.msg_id = $1 AND s.run = 0 AND s.name = ''
        )
        FOR SHARE
    $sql$, queue) INTO ending_acts USING msg_id, queue;
    -- The name of a step is as confidential as a payload, but a batch's name is not.
    batch_id := vtq.batch_create(format('children of %s/%s', queue, msg_id));
    -- The result is requested only so that the child's worker reports it.
    SELECT array_agg(c.child ->> 'queue'), jsonb_agg(c.child || jsonb_build_object(
        'batch_id', batch_id, 'keep_result', coalesce(nullif(nullif(c.child -> 'keep_result', 'null'), 'false'), '1')
    ))
    INTO queues, children
    FROM jsonb_array_elements(children) AS c (child);
    ids := ARRAY(SELECT e.msg_id FROM vtq.enqueue(children) AS e);
    PERFORM vtq._vacate_ids(c.queue, array_agg(c.msg_id)) FROM unnest(queues, ids) AS c (queue, msg_id) GROUP BY c.queue;
    INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state, batch_id, place)
    SELECT c.queue, c.msg_id, 0, '', 'child', 'open', batch_id, c.place FROM unnest(queues, ids) WITH ORDINALITY AS c (queue, msg_id, place);
    UPDATE vtq._writable_step AS s SET batch_id = batch_id, place = 0, child_ct = cardinality(ids)
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name;
    -- The workers of the children may have no privileges on this queue. Its own workers then finish the batch.
    PERFORM vtq._mark_pending(batch_id, queue) WHERE queue <> ALL (queues);
    PERFORM vtq.batch_seal(batch_id);
    PERFORM vtq._mark_orphans(ARRAY[batch_id], a.act) FROM unnest(ending_acts) AS a (act);
    RETURN 'saved';
END;
$$;

COMMENT ON FUNCTION vtq.step_start(text, bigint, integer, text, jsonb, integer)
    IS 'Sends child jobs for a leased message, at most once for each name. Returns `saved`, `duplicate` or `stale`.';

-- vtq._check_children: rejects descriptions that cannot be children of a message. vtq.enqueue checks the rest.
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_children(queue text, msg_id bigint, children jsonb)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    group_key text;
    problem text;
    ancestor record;
BEGIN
    IF jsonb_typeof(children) IS DISTINCT FROM 'array' THEN
        RAISE EXCEPTION 'children is %, but must be an array of descriptions', coalesce('a JSON ' || jsonb_typeof(children), 'null')
            USING ERRCODE = '22023';
    ELSIF jsonb_array_length(children) > 10000 THEN
        RAISE EXCEPTION 'children has % elements, but the limit is 10000', jsonb_array_length(children)
            USING ERRCODE = '22023', HINT = 'Use a batch with a follow-up.';
    END IF;
    EXECUTE format('SELECT m.group_key FROM vtq.%I AS m WHERE m.msg_id = $1', queue) INTO group_key USING msg_id;
    SELECT format('child %s %s', c.place, p.problem) INTO problem
    FROM jsonb_array_elements(children) WITH ORDINALITY AS c (child, place)
    CROSS JOIN LATERAL (
        SELECT CASE
            WHEN jsonb_typeof(c.child) <> 'object' THEN 'is not an object with a queue and a payload'
            WHEN c.child ->> 'unique_key' IS NOT NULL THEN 'cannot have a unique_key: a skipped child would have no result'
            WHEN coalesce(c.child ->> 'batch_id', c.child #>> '{headers,vtq_batch_id}') IS NOT NULL
                THEN 'cannot have a batch_id: the children of a step form their own batch'
            WHEN c.child ->> 'queue' = queue AND c.child ->> 'group_key' = group_key
                THEN format('cannot have the group_key "%s" of its parent: each would wait for the other', group_key)
        END
    ) AS p (problem)
    WHERE p.problem IS NOT NULL
    LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION '%', problem USING ERRCODE = '22023';
    ELSIF NOT jsonb_path_exists(children, '$[*].group_key ? (@ != null)') THEN
        RETURN;
    END IF;
    FOR generation IN 1..1000 LOOP
        EXECUTE format($sql$
            SELECT m.group_key, p.queue, p.msg_id FROM vtq.%I AS m
            LEFT JOIN vtq._readable_step AS p ON p.batch_id = m.batch_id AND p.place = 0
            WHERE m.msg_id = $1
        $sql$, queue) INTO ancestor USING msg_id;
        IF ancestor.group_key IS NOT NULL
            AND children @> jsonb_build_array(jsonb_build_object('queue', queue, 'group_key', ancestor.group_key))
        THEN
            RAISE EXCEPTION 'a child cannot have the group_key "%" of its ancestor %/%: each would wait for the other',
                ancestor.group_key, queue, msg_id USING ERRCODE = '22023';
        END IF;
        EXIT WHEN ancestor.queue IS NULL;
        queue := ancestor.queue;
        msg_id := ancestor.msg_id;
    END LOOP;
END;
$$;

-- vtq._derive_children: fails the open steps of a message whose children have ended without all their results.
--   writes   vtq._step
--   index    _step_pk, primary keys
-- The finisher ends a step only while its message is queued. A message that is retried or restored learns it here.
CREATE OR REPLACE FUNCTION vtq._derive_children(queue text, msg_id bigint, run bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF NOT has_table_privilege('vtq._batch', 'SELECT') OR NOT has_table_privilege('vtq._batch_count', 'SELECT') THEN
        RETURN;
    END IF;
    UPDATE vtq._writable_step AS s
    SET state = 'failed', ended_at = clock_timestamp(),
        error = format('its children in batch %s have ended, but it does not have all their results', s.batch_id)
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.kind = 'children' AND s.state = 'open'
        AND s.batch_id IS NOT NULL
        AND NOT EXISTS (SELECT FROM vtq._batch AS b WHERE b.batch_id = s.batch_id AND b.state IN ('open', 'sealed'))
        AND NOT EXISTS (SELECT FROM vtq._batch_count AS c WHERE c.batch_id = s.batch_id AND c.is_pending);
END;
$$;

-- vtq._outcomes_of_children: what vtq.step_load adds to a step whose children have failed.
--   results  the value of the step, which it has if all children have succeeded since
--   final    the failures that the handler has gone past, which later retries of the children do not change
--   returns  an object. results: an element for each child, null unless it has succeeded. All are null beyond the limit
--            for steps · failures: the index from 0, the queue, the msg_id as text and the error of each of the others ·
--            is_too_large: true beyond that limit, and otherwise missing
--   index    _step_children
CREATE OR REPLACE FUNCTION vtq._outcomes_of_children(batch_id bigint, child_ct integer, results jsonb, final text[])
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    WITH child AS (
        SELECT p.place, c.value, sum(c.bytes) OVER () AS bytes,
            (c.state = 'done' AND c.error IS NULL) IS TRUE AS has_succeeded,
            CASE WHEN c.name = '' THEN c.queue END AS queue, CASE WHEN c.name = '' THEN c.msg_id END AS msg_id,
            coalesce(c.error, 'no outcome is recorded') AS error
        FROM generate_series(1, coalesce($2, jsonb_array_length($3))) AS p (place)
        LEFT JOIN LATERAL (
            SELECT s.* FROM vtq._readable_step AS s WHERE s.batch_id = $1 AND s.place = p.place OFFSET 0
        ) AS c ON true
    )
    SELECT jsonb_build_object(
        'results', coalesce(jsonb_agg(CASE
            WHEN f.place IS NOT NULL THEN NULL
            WHEN $3 IS NOT NULL THEN $3 -> c.place - 1
            WHEN c.bytes <= vtq._max_step_bytes() THEN c.value
        END ORDER BY c.place), '[]'),
        'failures', coalesce(to_jsonb($4::jsonb[]), jsonb_agg(
            jsonb_build_object('index', c.place - 1, 'queue', c.queue, 'msg_id', c.msg_id::text, 'error', c.error)
            ORDER BY c.place
        ) FILTER (WHERE NOT c.has_succeeded AND $3 IS NULL), '[]')
    ) || CASE WHEN $3 IS NULL AND max(c.bytes) > vtq._max_step_bytes() THEN '{"is_too_large": true}' ELSE '{}' END::jsonb
    FROM child AS c
    LEFT JOIN (SELECT DISTINCT (e::jsonb ->> 'index')::integer + 1 FROM unnest($4) AS e) AS f (place) USING (place)
$$;

-- vtq._keep_child_results: stores the outcomes of the children that have ended in a queue under their parents.
--   queue    it is about to be dropped
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._keep_child_results(queue text)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE vtq._writable_step AS c SET queue = p.queue, msg_id = p.msg_id, name = c.batch_id || '/' || c.place
    FROM vtq._writable_step AS p
    WHERE c.queue = $1 AND c.kind = 'child' AND p.batch_id = c.batch_id AND p.place = 0 AND p.queue <> $1
$$;
