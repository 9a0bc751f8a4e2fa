-- Retrying all dead letters of a family of jobs.

-- vtq.redrive_family: retries the dead letters among a job, the ancestors that wait for it, and all that these wait for.
--   queue, msg_id   any job of the family
--   returns  the retried jobs, each before its parent; no rows if none is a dead letter
--   writes   as vtq.redrive, in each of their queues; vtq._step
--   raises   as vtq.redrive. No job is retried then
-- A parent that has gone on without a child may have compensated for it, so the family ends between the two. It also
-- ends at a queue that the role may not read.
CREATE OR REPLACE FUNCTION vtq.redrive_family(queue text, msg_id bigint)
RETURNS TABLE (queue_name text, job_id bigint)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    part record;
    ids bigint[];
    retried_ids bigint[];
BEGIN
    FOR part IN
        SELECT j.queue, array_agg(j.msg_id) AS msg_ids
        FROM (
            SELECT f.*, row_number() OVER (PARTITION BY f.depth, f.queue ORDER BY f.msg_id) / 1000 AS page
            FROM vtq._awaited_family(queue, msg_id) AS f WHERE f.is_dead
        ) AS j
        GROUP BY j.depth, j.queue, j.page
        ORDER BY j.depth DESC, j.queue, j.page
    LOOP
        -- vtq.redrive_batch would skip a locked dead letter, and its parent would fail again.
        EXECUTE format(
            'SELECT ARRAY(SELECT d.msg_id FROM vtq.%I AS d WHERE d.msg_id = ANY ($1) ORDER BY d.msg_id FOR UPDATE)',
            part.queue || '_dlq'
        ) INTO ids USING part.msg_ids;
        CONTINUE WHEN ids = '{}';
        PERFORM vtq._reopen_awaited_children(part.queue, ids);
        retried_ids := ARRAY(SELECT vtq.redrive_batch(part.queue, 1000, jsonb_build_object('msg_id', ids)));
        -- vtq.redrive raises the error for a dead letter that was skipped because its key or ID is taken.
        PERFORM vtq.redrive(part.queue, s.id) FROM (SELECT unnest(ids) EXCEPT SELECT unnest(retried_ids)) AS s (id);
        RETURN QUERY SELECT part.queue, unnest(ids);
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_family(text, bigint)
    IS 'Retries all dead letters of a job''s family that wait for each other, and returns them.';

-- vtq._awaited_family: the queued and dead jobs of the family that vtq.redrive_family retries.
--   returns  each job before its children. depth: 0 for the topmost
--   index    _step_pk, _step_children, primary keys
--   raises   VT001, VT004
CREATE OR REPLACE FUNCTION vtq._awaited_family(job_queue text, job_id bigint)
RETURNS TABLE (depth integer, queue text, msg_id bigint, is_dead boolean)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    ancestor record;
    generation jsonb;
BEGIN
    PERFORM vtq._check_dlq(job_queue);
    FOR ancestor IN SELECT l.queue, l.msg_id FROM vtq._lineage(job_queue, job_id) AS l ORDER BY l.height LOOP
        generation := jsonb_build_array(ancestor);
        EXIT WHEN NOT EXISTS (
            SELECT FROM vtq._readable_step AS c
            CROSS JOIN LATERAL (
                SELECT s.* FROM vtq._readable_step AS s WHERE s.batch_id = c.batch_id AND s.place = 0 OFFSET 0
            ) AS p
            CROSS JOIN LATERAL vtq._awaited_children(p.queue, p.msg_id, p.run) AS a
            WHERE c.queue = ancestor.queue AND c.msg_id = ancestor.msg_id AND c.run = 0 AND c.name = '' AND a.name = p.name
        );
    END LOOP;
    depth := 0;
    WHILE generation IS NOT NULL LOOP
        SELECT jsonb_agg(j) INTO generation FROM (
            SELECT g ->> 'queue' AS queue, jsonb_agg(g) AS jobs FROM jsonb_array_elements(generation) AS g GROUP BY 1
        ) AS q
        CROSS JOIN LATERAL vtq._locate_jobs(q.queue, q.jobs) AS j
        WHERE j ->> 'run' IS NOT NULL;
        RETURN QUERY SELECT depth, j.queue, j.msg_id, j.location = 'dead_letter'
        FROM jsonb_to_recordset(generation) AS j (queue text, msg_id bigint, location text)
        ORDER BY j.queue, j.msg_id;
        SELECT jsonb_agg(c) INTO generation
        FROM jsonb_to_recordset(generation) AS p (queue text, msg_id bigint, run bigint)
        CROSS JOIN LATERAL vtq._awaited_children(p.queue, p.msg_id, p.run) AS a
        CROSS JOIN LATERAL (
            SELECT k.queue, k.msg_id FROM vtq._readable_step AS k
            WHERE k.batch_id = a.batch_id AND k.place > 0 AND k.name = '' AND k.state <> 'done'
            OFFSET 0
        ) AS c;
        depth := depth + 1;
    END LOOP;
END;
$$;

-- vtq._awaited_children: the steps with children whose results a run of a job still needs.
--   index    _step_pk
-- While a job waits for the children of one step, another step's children can fail without the handler seeing it.
CREATE OR REPLACE FUNCTION vtq._awaited_children(queue text, msg_id bigint, run bigint)
RETURNS TABLE (name text, state text, batch_id bigint)
LANGUAGE sql
STABLE
ROWS 1
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT c.name, c.state, c.batch_id
    FROM (
        SELECT s.*, bool_or(s.state = 'open') OVER () AS is_job_waiting FROM vtq._readable_step AS s
        WHERE s.queue = $1 AND s.msg_id = $2 AND s.run = $3 AND s.kind = 'children'
    ) AS c
    WHERE c.state = 'open'
        OR c.state = 'failed' AND c.is_job_waiting AND c.batch_id IS NOT NULL AND coalesce(c.among, '{}') = '{}'
            AND NOT (c.due_at IS NOT NULL AND vtq._has_gone_on($1, $2, $3, c.name))
$$;

-- vtq._reopen_awaited_children: makes locked dead letters wait again for the failed steps of vtq._awaited_children.
--   writes   vtq._step
CREATE OR REPLACE FUNCTION vtq._reopen_awaited_children(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    EXECUTE format($sql$
        SELECT vtq._reopen_wait($1, d.msg_id, vtq._step_run(d), a.name)
        FROM vtq.%I AS d
        CROSS JOIN LATERAL vtq._awaited_children($1, d.msg_id, vtq._step_run(d)) AS a
        WHERE d.msg_id = ANY ($2) AND a.state = 'failed'
    $sql$, queue || '_dlq') USING queue, msg_ids;
END;
$$;
