-- Members that were deleted, or lost with a table or with its data in a restore.
--
-- vtq records every acknowledgement of a member. When a batch ends, a member that is in no table and has no recorded success
-- counts as dropped. After a restore or a TRUNCATE, the records may be missing instead. So vtq also records the files that
-- members enter, and once those were replaced, the operator decides.

-- vtq._member_storage: identifies the files that store a queue's messages and dead letters.
-- Two servers can assign the same numbers to their files. Some providers restrict pg_control_system.
CREATE OR REPLACE FUNCTION vtq._member_storage(queue text)
RETURNS text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    server bigint;
BEGIN
    IF has_function_privilege('public', 'pg_catalog.pg_control_system()'::regprocedure, 'EXECUTE') THEN
        server := (pg_control_system()).system_identifier;
    END IF;
    RETURN concat_ws(
        ' ', server, pg_relation_filenode(to_regclass('vtq.' || quote_ident(nullif(queue, '')))),
        pg_relation_filenode(to_regclass('vtq.' || quote_ident(queue || '_dlq')))
    );
END;
$$;

-- vtq._merged_storage: the storage of a row that replaces several rows of vtq._batch_count.
--   lowest, highest   the extremes of their storage
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._merged_storage(lowest text, highest text)
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT CASE WHEN lowest <> highest THEN 'replaced' ELSE lowest END $$;

-- vtq._count_successes: records the members among acknowledged messages.
--   batch_ids  the batch_id of each member
--   writes   vtq._batch_success
-- A role whose privileges were granted by hand may lack this one. That must not make its acknowledgement fail.
CREATE OR REPLACE FUNCTION vtq._count_successes(batch_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF has_table_privilege(to_regclass('vtq._batch_success'), 'INSERT') THEN
        INSERT INTO vtq._batch_success (batch_id, member_ct)
        SELECT s.batch_id, count(*) FROM unnest(batch_ids) AS s (batch_id) GROUP BY s.batch_id;
    END IF;
END;
$$;

-- vtq._recorded_successes: how many members of a batch are known to have succeeded.
--   index    _batch_success_pk
CREATE OR REPLACE FUNCTION vtq._recorded_successes(batch_id bigint)
RETURNS bigint
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT coalesce(sum(s.member_ct), 0)::bigint FROM vtq._batch_success AS s WHERE s.batch_id = $1
$$;

-- vtq._forget_successes: deletes the records of a batch that has succeeded or expired. It skips locked rows.
--   writes   vtq._batch_success, if the role may
--   index    _batch_success_pk
CREATE OR REPLACE FUNCTION vtq._forget_successes(batch_id bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    IF has_table_privilege(to_regclass('vtq._batch_success'), 'DELETE') THEN
        DELETE FROM vtq._batch_success AS s WHERE s.ctid = ANY (ARRAY(
            SELECT o.ctid FROM vtq._batch_success AS o WHERE o.batch_id = _forget_successes.batch_id FOR UPDATE SKIP LOCKED
        ));
    END IF;
END;
$$;

-- vtq._has_replaced_storage: whether a table that the members of a batch have entered has new files since then.
--   index    _batch_count_pk
CREATE OR REPLACE FUNCTION vtq._has_replaced_storage(batch_id bigint)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM (
            SELECT DISTINCT c.queue, c.storage FROM vtq._batch_count AS c
            WHERE c.batch_id = _has_replaced_storage.batch_id AND c.storage IS NOT NULL
            OFFSET 0
        ) AS s
        WHERE s.storage <> vtq._member_storage(s.queue)
    );
END;
$$;

-- vtq._missing_members: how many members of a batch may have been lost in a restore or a TRUNCATE.
--   batch_id  a batch that has not succeeded. The caller has called vtq._lock_batch_queues
--   raises   42P01 if a table is missing
-- It is STABLE, so all its statements share one snapshot.
CREATE OR REPLACE FUNCTION vtq._missing_members(batch_id bigint)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT vtq._has_replaced_storage(batch_id) THEN
        RETURN 0;
    END IF;
    RETURN greatest((vtq._count_members(batch_id)).succeeded - vtq._recorded_successes(batch_id), 0);
END;
$$;

-- vtq._explain_missing_members: the reason why a batch with missing members does not end.
CREATE OR REPLACE FUNCTION vtq._explain_missing_members(missing_ct bigint)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT format(
        'the outcome of %s is unknown: no acknowledgement is on record, and a table was restored, truncated or rewritten',
        vtq._number($1, 'member')
    )
$$;

-- vtq._resolve_missing_members: records an outcome for the missing members of a batch.
--   batch_id  the caller has locked its row and its queues
--   outcome   succeeded or dropped
--   returns  how many were missing
--   writes   vtq._batch_success or vtq._batch_count
CREATE OR REPLACE FUNCTION vtq._resolve_missing_members(batch_id bigint, outcome text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    missing_ct CONSTANT bigint := vtq._missing_members(batch_id);
BEGIN
    IF missing_ct > 0 AND outcome = 'succeeded' THEN
        INSERT INTO vtq._batch_success (batch_id, member_ct) VALUES (batch_id, missing_ct);
    ELSIF missing_ct > 0 THEN
        INSERT INTO vtq._batch_count (batch_id, queue, dropped_ct, is_pending) VALUES (batch_id, '', missing_ct, false);
    END IF;
    RETURN missing_ct;
END;
$$;

-- vtq._drop_deleted_members: counts the members that were removed with DELETE as dropped.
--   batch_id  a batch that has not succeeded. The caller has locked its row and its queues
--   writes   vtq._batch_count
--   index    _step_children
-- For a child job, either record of a success is enough. vtq.batch_resolve writes only vtq._batch_success, and a role whose
-- privileges were granted by hand may write only the child's row. Releases before 0.3.0 wrote neither.
CREATE OR REPLACE FUNCTION vtq._drop_deleted_members(batch_id bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    deleted_ct bigint;
BEGIN
    IF NOT has_table_privilege('vtq._batch_success', 'SELECT') OR vtq._has_old_members(batch_id) THEN
        RETURN;
    END IF;
    -- One statement takes all counts, so a member that is retried concurrently is counted once.
    SELECT c.succeeded - greatest(vtq._recorded_successes(batch_id), vtq._done_children(batch_id)) INTO deleted_ct
    FROM vtq._count_members(batch_id) AS c
    WHERE c.queued = 0;
    IF deleted_ct > 0 THEN
        INSERT INTO vtq._batch_count (batch_id, queue, dropped_ct, is_pending) VALUES (batch_id, '', deleted_ct, false);
    END IF;
END;
$$;

-- vtq._done_children: how many members of a batch are child jobs whose own rows record a success.
--   index    _step_children
CREATE OR REPLACE FUNCTION vtq._done_children(batch_id bigint)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN 0;
    END IF;
    RETURN (SELECT count(*) FROM vtq._readable_step AS s WHERE s.batch_id = batch_id AND s.place > 0 AND s.state = 'done');
END;
$$;

-- vtq._drop_lost_members: counts the members that a queue has lost with a dropped table as dropped.
--   queue     queue name. The caller has established that its missing tables will not return
--   batch_id  the batch to check; null: all
--   returns  the batches that were affected
--   writes   vtq._batch_count, vtq._batch_success
--   raises   40001; 42501 if the role may not read the tables of an affected batch
CREATE OR REPLACE FUNCTION vtq._drop_lost_members(queue text, batch_id bigint DEFAULT NULL)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
DECLARE
    live CONSTANT regclass := to_regclass(format('vtq.%I', queue));
    letters CONSTANT regclass := to_regclass(format('vtq.%I', queue || '_dlq'));
    ids bigint[];
    lost_ct bigint;
BEGIN
    IF num_nulls(live, letters) = 0 OR has_table_privilege(to_regclass('vtq._batch_count'), 'DELETE') IS NOT TRUE
        OR vtq._is_subscriber(queue)
    THEN
        RETURN '{}';
    END IF;
    PERFORM vtq._require_visible_rows(queue, '{_batch_count}');
    ids := ARRAY(
        SELECT c.batch_id FROM vtq._batch_count AS c
        WHERE letters IS NULL AND c.queue = queue AND (batch_id IS NULL OR c.batch_id = batch_id)
        UNION
        SELECT c.batch_id FROM vtq._batch_count AS c
        WHERE live IS NULL AND c.is_pending AND c.queue = queue AND (batch_id IS NULL OR c.batch_id = batch_id)
    );
    IF ids = '{}' THEN
        RETURN '{}';
    END IF;
    ids := ARRAY(SELECT b.batch_id FROM vtq._batch AS b WHERE b.batch_id = ANY (ids) ORDER BY b.batch_id FOR UPDATE);
    PERFORM vtq._lock_batch_queues(i.id) FROM unnest(ids) AS i (id);
    PERFORM vtq._record_archived_successes(ids);

    WITH lost AS (
        INSERT INTO vtq._batch_count AS c (batch_id, queue, dropped_ct, is_pending)
        SELECT m.batch_id, '', m.missing_ct, false FROM vtq._count_lost_members(ids) AS m WHERE m.missing_ct > 0
        RETURNING c.dropped_ct
    )
    SELECT sum(l.dropped_ct) INTO lost_ct FROM lost AS l;
    IF live IS NULL THEN
        -- Without pending rows, the queue is not checked again. The sweeps of any queue now finish the batches.
        WITH removed AS (
            DELETE FROM vtq._batch_count AS c WHERE c.batch_id = ANY (ids) AND c.queue = queue RETURNING c.*
        )
        INSERT INTO vtq._batch_count (batch_id, queue, added_ct, dropped_ct, is_pending, storage)
        SELECT r.batch_id, CASE WHEN vtq._is_gone(queue) THEN '' ELSE queue END, sum(r.added_ct), sum(r.dropped_ct),
            false, 'replaced'
        FROM removed AS r GROUP BY r.batch_id
        UNION ALL
        SELECT DISTINCT r.batch_id, '', 0, 0, true, NULL FROM removed AS r WHERE r.is_pending;
    END IF;
    IF lost_ct > 0 THEN
        RAISE WARNING 'queue "%" has lost its data, so batches count % as dropped', queue, vtq._number(lost_ct, 'member');
    END IF;
    RETURN ids;
END;
$$;

-- vtq._count_lost_members: counts the members that are not queued, dead, dropped or known to have succeeded.
--   returns  a row for each of these batches that has not succeeded. Missing tables count as empty
-- It is STABLE, so all its statements share one snapshot.
CREATE OR REPLACE FUNCTION vtq._count_lost_members(batch_ids bigint[])
RETURNS TABLE (batch_id bigint, missing_ct bigint)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT b.batch_id, (
        SELECT coalesce(sum(c.added_ct - c.dropped_ct), 0)::bigint FROM vtq._batch_count AS c WHERE c.batch_id = b.batch_id
    ) - s.queued - s.dead - vtq._recorded_successes(b.batch_id)
    FROM vtq._batch AS b
    CROSS JOIN LATERAL vtq._count_stored_members(b.batch_id) AS s
    WHERE b.batch_id = ANY ($1) AND b.state <> 'succeeded'
$$;

-- vtq._count_stored_members: the queued and the dead members of a batch, in the tables that exist.
-- A message that the batch waits for counts as queued, because vtq._count_members decides its outcome.
CREATE OR REPLACE FUNCTION vtq._count_stored_members(batch_id bigint, OUT queued bigint, OUT dead bigint)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    stored record;
    member_ct bigint;
BEGIN
    queued := 0;
    dead := 0;
    IF vtq._may_have_batch_waits() THEN
        queued := (SELECT count(*) FROM vtq._batch_wait AS w WHERE w.batch_id = $1 AND NOT vtq._is_gone(w.queue));
    END IF;
    FOR stored IN
        SELECT s.suffix, to_regclass(format('vtq.%I', q.name || s.suffix)) AS relation
        FROM unnest(vtq._batch_queues(batch_id)) AS q (name) CROSS JOIN unnest('{"",_dlq}'::text[]) AS s (suffix)
    LOOP
        CONTINUE WHEN stored.relation IS NULL;
        EXECUTE format('SELECT count(*) FROM %s AS m WHERE m.batch_id = $1', stored.relation)
        INTO member_ct USING batch_id;
        queued := queued + CASE stored.suffix WHEN '' THEN member_ct ELSE 0 END;
        dead := dead + CASE stored.suffix WHEN '' THEN 0 ELSE member_ct END;
    END LOOP;
END;
$$;

-- vtq._is_gone: whether a queue's name is all that is left of it.
-- A queue in the catalog that lacks its tables does not count, because they may return.
CREATE OR REPLACE FUNCTION vtq._is_gone(queue text)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN coalesce(to_regclass(format('vtq.%I', queue)), to_regclass(format('vtq.%I', queue || '_dlq'))) IS NULL
        AND NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = _is_gone.queue);
END;
$$;
