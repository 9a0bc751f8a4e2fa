-- The tree of a job's parents and children. sql/steps/children.sql describes how they are stored.

-- vtq.family: the family of a job as a tree, from its topmost ancestor down.
--   queue, msg_id   any job of the family
--   returns  up to 200 jobs, each before its children; no rows for a job without a family. depth: 0 for the topmost ·
--            queue_name, job_id · parent_queue, parent_job_id · location: live, dead_letter, done, cancelled, gone ·
--            wait_reason, step, step_kind: as in vtq.wait_reasons · child_ct: its children, of which the first 20
--            are listed, unfinished ones first · is_blocker: this is the descendant that the given job waits for.
--            That is its deepest dead or cancelled job, or else its deepest queued job · is_awaited: whether its
--            parent has not gone on without it
--   index    _step_pk, _step_children, primary keys
--   raises   VT001
-- The given job and its blocker are always listed. Children are forgotten when all those of their step have succeeded.
-- The search for the blocker ends after 20000 jobs. Jobs in queues that the role may not read are omitted.
CREATE OR REPLACE FUNCTION vtq.family(queue text, msg_id bigint)
RETURNS TABLE (
    depth integer,
    queue_name text,
    job_id bigint,
    parent_queue text,
    parent_job_id bigint,
    kind text,
    location text,
    wait_reason text,
    step text,
    step_kind text,
    child_ct bigint,
    is_blocker boolean,
    is_awaited boolean
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
#variable_conflict use_variable
DECLARE
    lineage jsonb;
    generation jsonb;
    jobs jsonb := '[]';
BEGIN
    PERFORM vtq._setting(queue);
    SELECT jsonb_agg(jsonb_build_object('queue', a.queue, 'msg_id', a.msg_id) ORDER BY a.height DESC) INTO lineage
    FROM vtq._lineage(queue, msg_id) AS a;
    generation := jsonb_build_array(lineage -> 0 || '{"path": []}');
    WHILE generation IS NOT NULL LOOP
        SELECT jsonb_agg(j) INTO generation FROM (
            SELECT g ->> 'queue' AS queue, jsonb_agg(g) AS jobs FROM jsonb_array_elements(generation) AS g GROUP BY 1
        ) AS q
        CROSS JOIN LATERAL vtq._locate_jobs(q.queue, q.jobs) AS j;
        jobs := jobs || generation;
        -- path has each job's rank among its siblings. is_needed: the given job waits for it, through open steps.
        SELECT jsonb_agg(jsonb_build_object(
            'queue', c.queue, 'msg_id', c.msg_id, 'state', c.state, 'path', p.path || c.rank::integer,
            'parent_queue', p.queue, 'parent_msg_id', p.msg_id, 'is_awaited', c.is_open,
            'is_needed', c.is_open AND (p.is_needed OR (p.queue, p.msg_id) = (queue, msg_id))
        )) INTO generation
        FROM jsonb_to_recordset(generation) AS p (
            queue text, msg_id bigint, run bigint, path integer[], is_needed boolean
        )
        CROSS JOIN LATERAL (
            SELECT k.queue, k.msg_id, k.state, s.state = 'open' AS is_open,
                row_number() OVER (ORDER BY k.state <> 'dead', k.state = 'done', s.created_at, k.place) AS rank
            FROM vtq._readable_step AS s
            CROSS JOIN LATERAL (
                SELECT k.* FROM vtq._readable_step AS k WHERE k.batch_id = s.batch_id AND k.place > 0 OFFSET 0
            ) AS k
            WHERE s.queue = p.queue AND s.msg_id = p.msg_id AND s.run = p.run AND s.kind = 'children' AND k.name = ''
        ) AS c
        WHERE p.run IS NOT NULL AND (
            jsonb_array_length(jobs) < 20000
            OR lineage @> jsonb_build_array(jsonb_build_object('queue', p.queue, 'msg_id', p.msg_id))
        );
    END LOOP;
    IF jsonb_array_length(jobs) = 1 THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH job AS MATERIALIZED (
        SELECT j.* FROM jsonb_to_recordset(jobs) AS j (
            queue text, msg_id bigint, parent_queue text, parent_msg_id bigint, kind text, location text,
            path integer[], is_needed boolean, is_awaited boolean
        )
    ),
    blocker AS (
        SELECT j.path FROM job AS j WHERE j.is_needed AND j.location IN ('live', 'dead_letter', 'cancelled')
        ORDER BY j.location = 'live', cardinality(j.path) DESC, j.path
        LIMIT 1
    ),
    -- If it were inlined, it would scan all jobs once for each job.
    marked AS MATERIALIZED (
        SELECT b.path FROM blocker AS b
        UNION ALL
        SELECT j.path FROM job AS j WHERE (j.queue, j.msg_id) = (queue, msg_id)
    ),
    ranked AS (
        SELECT j.*, EXISTS (SELECT FROM marked AS m WHERE m.path[:cardinality(j.path)] = j.path) AS is_marked
        FROM job AS j
    ),
    shown AS (
        SELECT r.* FROM ranked AS r
        WHERE r.is_marked OR 20 >= ALL (r.path) OR r.path[cardinality(r.path)] <= 20
            AND (r.parent_queue, r.parent_msg_id) = (queue, msg_id)
        ORDER BY NOT r.is_marked, cardinality(r.path), r.path
        LIMIT greatest(200, (SELECT count(*) FROM ranked AS r WHERE r.is_marked))
    )
    SELECT cardinality(s.path), s.queue, s.msg_id, s.parent_queue, s.parent_msg_id, s.kind, s.location,
        w.wait_reason, w.step, w.step_kind, coalesce(c.ct, 0), (s.path = (SELECT b.path FROM blocker AS b)) IS TRUE,
        s.is_awaited IS TRUE
    FROM shown AS s
    LEFT JOIN (
        SELECT j.parent_queue, j.parent_msg_id, count(*) AS ct FROM job AS j GROUP BY 1, 2
    ) AS c ON (c.parent_queue, c.parent_msg_id) = (s.queue, s.msg_id)
    LEFT JOIN (
        SELECT q.queue, r.*
        FROM (SELECT s.queue, array_agg(s.msg_id) AS ids FROM shown AS s GROUP BY s.queue) AS q
        CROSS JOIN LATERAL vtq.wait_reasons(q.queue, q.ids) AS r
    ) AS w ON (w.queue, w.msg_id) = (s.queue, s.msg_id)
    ORDER BY s.path;
END;
$$;

COMMENT ON FUNCTION vtq.family(text, bigint)
    IS 'Returns the tree of a job''s parents and children, and marks the descendant that it waits for.';

-- vtq._error_of_job: the last error of a job in vtq.family.
--   location   as in vtq.family
--   returns  an object with error_class, error_code and error_message, and reason for a dead letter; empty without an error
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._error_of_job(queue text, msg_id bigint, location text)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    error jsonb;
BEGIN
    IF location = 'dead_letter' THEN
        EXECUTE format($sql$
            -- After a worker crash, the error in the block belongs to an earlier attempt.
            SELECT CASE WHEN e.reason IN ('worker_died', 'never_started') THEN jsonb_build_object('reason', e.reason) ELSE to_jsonb(e) END
            FROM vtq.%I AS d
            CROSS JOIN LATERAL jsonb_to_record(d.headers -> 'vtq_dead_letter')
                AS e (reason text, error_class text, error_code text, error_message text)
            WHERE d.msg_id = $1
        $sql$, queue || '_dlq') INTO error USING msg_id;
    ELSIF location = 'live' AND has_table_privilege(to_regclass(format('vtq.%I', queue || '_attempts')), 'SELECT') THEN
        EXECUTE format('SELECT to_jsonb(e) FROM (SELECT $1 AS msg_id) AS m CROSS JOIN LATERAL %s AS e', vtq._last_error(queue))
        INTO error USING msg_id;
    END IF;
    RETURN coalesce(error, '{}');
END;
$$;

-- vtq._lineage: a job and its ancestors, as far as they are queued or dead and still in the run that started the child.
--   returns  height: 0 for the job, 1 for its parent · is_dead: whether it is a dead letter · is_waiting: whether it
--            and each job below it waits for the next one in an open step
--   index    _step_pk, _step_children, primary keys
CREATE OR REPLACE FUNCTION vtq._lineage(job_queue text, job_id bigint)
RETURNS TABLE (height integer, queue text, msg_id bigint, is_dead boolean, is_waiting boolean)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    job jsonb;
    run bigint;
BEGIN
    SELECT job_queue, job_id, true INTO queue, msg_id, is_waiting;
    FOR generation IN 0..1000 LOOP
        job := vtq._locate_jobs(queue, jsonb_build_array(jsonb_build_object('msg_id', msg_id)));
        EXIT WHEN generation > 0 AND (job -> 'run') IS DISTINCT FROM to_jsonb(run);
        height := generation;
        is_dead := job ->> 'location' = 'dead_letter';
        RETURN NEXT;
        SELECT p.queue, p.msg_id, p.run, is_waiting AND p.state = 'open' INTO queue, msg_id, run, is_waiting
        FROM vtq._readable_step AS c
        CROSS JOIN LATERAL (
            SELECT s.* FROM vtq._readable_step AS s WHERE s.batch_id = c.batch_id AND s.place = 0 OFFSET 0
        ) AS p
        WHERE c.queue = queue AND c.msg_id = msg_id AND c.run = 0 AND c.name = '';
        EXIT WHEN NOT FOUND;
    END LOOP;
END;
$$;

-- vtq._locate_jobs: adds the keys location, run and kind to jobs of one queue.
--   jobs     an array of objects with msg_id, and optionally the state of the job's row of the kind child
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._locate_jobs(queue text, jobs jsonb)
RETURNS SETOF jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    RETURN QUERY EXECUTE format($sql$
        SELECT j || jsonb_build_object('run', f.run, 'kind', f.kind, 'location', coalesce(
            f.location, CASE WHEN j ->> 'state' IN ('done', 'cancelled') THEN j ->> 'state' ELSE 'gone' END
        ))
        FROM jsonb_array_elements($1) AS j
        LEFT JOIN LATERAL (
            SELECT 'live', vtq._step_run(m), m.headers ->> 'vtq_kind' FROM vtq.%I AS m
            WHERE m.msg_id = (j -> 'msg_id')::bigint
            UNION ALL
            SELECT 'dead_letter', vtq._step_run(d), d.headers ->> 'vtq_kind' FROM vtq.%I AS d
            WHERE d.msg_id = (j -> 'msg_id')::bigint
            LIMIT 1
        ) AS f (location, run, kind) ON true
    $sql$, queue, queue || '_dlq') USING jobs;
END;
$$;
