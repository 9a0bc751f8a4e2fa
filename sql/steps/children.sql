-- Child jobs. They are the members of a batch, whose finisher writes their results into a step of the parent.
--
-- Until then, each child has a row of the kind child in vtq._step. It collects the result, follows the child to other queues,
-- and does not expire.

-- vtq.step_start: sends child jobs for a leased message, at most once for each name.
--   queue, msg_id, read_ct   the lease
--   name      the step, 1 to 200 characters. Its value becomes the array of the children's results
--   children  up to 10000 descriptions as in vtq.enqueue, without unique_key and batch_id. The parent's group is not allowed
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

    -- The name of a step is as confidential as a payload, but a batch's name is not.
    batch_id := vtq.batch_create(format('children of %s/%s', queue, msg_id));
    -- The result is requested only so that the child's worker reports it.
    SELECT array_agg(c.child ->> 'queue'), jsonb_agg(c.child || jsonb_build_object(
        'batch_id', batch_id, 'keep_result', coalesce(nullif(nullif(c.child -> 'keep_result', 'null'), 'false'), '1')
    ))
    INTO queues, children
    FROM jsonb_array_elements(children) AS c (child);
    ids := ARRAY(SELECT e.msg_id FROM vtq.enqueue(children) AS e);
    -- An earlier message may have had the same ID.
    DELETE FROM vtq._writable_step AS s WHERE s.queue = ANY (ARRAY(SELECT DISTINCT unnest(queues))) AND s.msg_id = ANY (ids) AND s.run = 0
        AND (s.queue, s.msg_id) IN (SELECT * FROM unnest(queues, ids));
    INSERT INTO vtq._insertable_step (queue, msg_id, run, name, kind, state, batch_id, place)
    SELECT c.queue, c.msg_id, 0, '', 'child', 'open', batch_id, c.place FROM unnest(queues, ids) WITH ORDINALITY AS c (queue, msg_id, place);
    UPDATE vtq._writable_step AS s SET batch_id = batch_id, place = 0, child_ct = cardinality(ids)
    WHERE s.queue = queue AND s.msg_id = msg_id AND s.run = run AND s.name = name;
    -- The workers of the children may have no privileges on this queue. Its own workers then finish the batch.
    PERFORM vtq._mark_pending(batch_id, queue) WHERE queue <> ALL (queues);
    PERFORM vtq.batch_seal(batch_id);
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
    END IF;
END;
$$;

-- vtq._cancel_children: cancels the unfinished children of messages that this transaction has cancelled.
--   act      as in vtq.cancel_all
--   writes   as vtq.batch_cancel
--   raises   40001
CREATE OR REPLACE FUNCTION vtq._cancel_children(queue text, msg_ids bigint[], act bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    id bigint;
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN;
    END IF;
    IF vtq._may_hide_rows('vtq._step', format('vtq._readable_step WHERE queue = %L AND msg_id = ANY ($1)', queue), msg_ids) THEN
        RAISE EXCEPTION 'messages of queue "%" may have started children since this transaction began', queue
            USING ERRCODE = '40001', HINT = 'Use READ COMMITTED, or retry the transaction.';
    END IF;
    FOR id IN
        SELECT s.batch_id FROM vtq._readable_step AS s WHERE s.queue = queue AND s.msg_id = ANY (msg_ids) AND s.kind = 'children' AND s.value IS NULL
        ORDER BY 1
    LOOP
        PERFORM vtq.batch_cancel(b.batch_id, NULL, act) FROM vtq._batch AS b WHERE b.batch_id = id;
    END LOOP;
END;
$$;
