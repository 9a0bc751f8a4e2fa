-- Converting what earlier releases have stored. Unless a function names a release, it serves those before 0.3.0.
--
-- Calls that began before an upgrade still write the old form, and a subscriber keeps it until its cutover. So every
-- `vtq migrate` runs these functions, and not a migration.

-- vtq._move_old_rows: moves released names, PGMQ's readers, cursors and earlier IDs to their own tables.
--   writes   vtq._taken, vtq._sleeper, vtq._step, and the four new tables
CREATE OR REPLACE FUNCTION vtq._move_old_rows()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    IF vtq._is_subscriber(NULL) THEN
        RETURN;
    END IF;
    WITH moved AS (DELETE FROM vtq._taken AS t WHERE t.queue = '' RETURNING t.*)
    INSERT INTO vtq._released_name AS r (name, last_id, last_awaited_id, kept_until)
    SELECT m.unique_key, max(m.msg_id), max(m.msg_id) FILTER (WHERE m.is_final), max(m.saved_until)
    FROM moved AS m GROUP BY m.unique_key
    ON CONFLICT (name) DO UPDATE
    SET last_id = greatest(r.last_id, excluded.last_id), kept_until = greatest(r.kept_until, excluded.kept_until),
        last_awaited_id = greatest(r.last_awaited_id, excluded.last_awaited_id);

    WITH moved AS (DELETE FROM vtq._sleeper AS s WHERE s.queue = '_pgmq' RETURNING s.*)
    INSERT INTO vtq._pgmq_reader (queue, until) SELECT m.worker_id, m.until FROM moved AS m ON CONFLICT DO NOTHING;

    WITH moved AS (
        DELETE FROM vtq._step AS s
        WHERE s.queue = ANY (ARRAY(SELECT q.queue FROM vtq._queue AS q)) AND s.msg_id = 0
        RETURNING s.*
    )
    INSERT INTO vtq._step_cursor (queue, after_id) SELECT m.queue, m.value::bigint FROM moved AS m
    ON CONFLICT DO NOTHING;

    WITH moved AS (
        UPDATE vtq._step AS s SET moved_from = NULL FROM vtq._step AS o
        WHERE o.moved_from IS NOT NULL AND (s.queue, s.msg_id, s.run, s.name) = (o.queue, o.msg_id, o.run, o.name)
        RETURNING string_to_array(o.moved_from, '/') AS origin, s.queue, s.msg_id
    )
    INSERT INTO vtq._forward (from_queue, from_id, queue, msg_id, check_at)
    SELECT m.origin[1], m.origin[2]::bigint, m.queue, m.msg_id, clock_timestamp() FROM moved AS m
    WHERE m.origin <> ARRAY[m.queue, m.msg_id::text]
    ON CONFLICT DO NOTHING;
END;
$$;

-- vtq._convert_old_batches: records the successes and the storage of unfinished batches that have no such records.
--   writes   vtq._batch_success, vtq._batch_count
-- Members that are in no table have succeeded, unless the database may be an incomplete restore. Then only the archives
-- show a success, and the batch counts the others as missing.
CREATE OR REPLACE FUNCTION vtq._convert_old_batches()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    batch vtq._batch;
    queues text[];
    is_doubtful boolean;
    unrecorded_ct bigint;
    doubtful_ids bigint[] := '{}';
BEGIN
    IF vtq._is_subscriber(NULL) THEN
        RETURN;
    END IF;
    FOR batch IN
        SELECT * FROM vtq._batch AS b
        WHERE b.state IN ('open', 'sealed', 'ended') AND vtq._has_old_members(b.batch_id)
    LOOP
        SELECT u.* INTO unrecorded_ct, queues, is_doubtful FROM vtq._count_unrecorded_successes(batch) AS u;
        CONTINUE WHEN is_doubtful IS NULL;
        IF is_doubtful THEN
            doubtful_ids := doubtful_ids || batch.batch_id;
        ELSIF unrecorded_ct > 0 THEN
            INSERT INTO vtq._batch_success (batch_id, member_ct) VALUES (batch.batch_id, unrecorded_ct);
        END IF;
        INSERT INTO vtq._batch_count (batch_id, queue, is_pending, counted_at, storage)
        SELECT batch.batch_id, q.name, false, batch.created_at,
            CASE WHEN is_doubtful THEN 'replaced' ELSE vtq._member_storage(q.name) END
        FROM unnest(queues) AS q (name)
        WHERE is_doubtful OR NOT EXISTS (
            SELECT FROM vtq._batch_count AS c
            WHERE c.batch_id = batch.batch_id AND c.queue = q.name AND c.storage IS NOT NULL
        );
    END LOOP;
    PERFORM vtq._record_archived_successes(doubtful_ids);
END;
$$;

-- vtq._record_upgrade_successes: records the acknowledgements that a queue's old functions made during an upgrade.
--   writes   vtq._batch_success
-- The new shared functions have recorded the storage of those members. While it is unchanged, none of them is lost.
CREATE OR REPLACE FUNCTION vtq._record_upgrade_successes()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET jit = off
AS $$
BEGIN
    IF vtq._is_subscriber(NULL) THEN
        RETURN;
    END IF;
    WITH unfinished AS MATERIALIZED (
        SELECT b AS batch FROM vtq._batch AS b
        WHERE b.state IN ('open', 'sealed', 'ended') AND NOT vtq._has_old_members(b.batch_id)
    )
    INSERT INTO vtq._batch_success (batch_id, member_ct)
    SELECT (f.batch).batch_id, u.ct
    FROM unfinished AS f CROSS JOIN LATERAL vtq._count_unrecorded_successes(f.batch) AS u
    WHERE u.ct > 0;
END;
$$;

-- vtq._count_unrecorded_successes: counts the members of a batch that are in no table, and have no record of a success.
--   returns  ct · queues: its members' queues · is_doubtful: whether the database may be an incomplete restore. The count
--            and is_doubtful are null if a table is missing, replaced or not readable
CREATE OR REPLACE FUNCTION vtq._count_unrecorded_successes(batch vtq._batch, OUT ct bigint, OUT queues text[], OUT is_doubtful boolean)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    queues := vtq._lock_batch_queues(batch.batch_id);
    IF vtq._missing_member_table(queues) IS NULL AND NOT vtq._has_replaced_storage(batch.batch_id) THEN
        SELECT c.succeeded - vtq._recorded_successes(batch.batch_id) INTO ct FROM vtq._count_members(batch.batch_id) AS c;
        is_doubtful := ct > 0 AND EXISTS (SELECT FROM unnest(queues) AS q (name) WHERE vtq._may_lack_restored_rows(q.name, batch));
    END IF;
    -- Rolling back the block releases the locks of these queues, which would otherwise add up.
    RAISE EXCEPTION USING ERRCODE = 'VT999';
EXCEPTION WHEN SQLSTATE 'VT999' OR insufficient_privilege THEN
    RETURN;
END;
$$;

-- vtq._may_lack_restored_rows: whether a batch has used a table of a queue that has never had a row in this database.
--   index    _batch_count_pk, _dead_letter_count_pk
CREATE OR REPLACE FUNCTION vtq._may_lack_restored_rows(queue text, batch vtq._batch)
RETURNS boolean
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    SELECT vtq._has_never_had_rows(format('vtq.%I', $1)::regclass) AND EXISTS (
            SELECT FROM vtq._batch_count AS c WHERE c.batch_id = ($2).batch_id AND c.queue = $1 AND c.is_pending
        )
        -- Maintenance rounds the times of dead letters down to minutes.
        OR vtq._has_never_had_rows(format('vtq.%I', $1 || '_dlq')::regclass) AND EXISTS (
            SELECT FROM vtq._dead_letter_count AS d
            WHERE d.queue = $1 AND d.counted_at >= date_bin('1 min', ($2).created_at, 'epoch')
        )
$$;

-- vtq._has_never_had_rows: whether a table is as it was created.
-- Vacuum does not shrink the tables of a queue. TRUNCATE and VACUUM FULL do, but they give the table a new file.
CREATE OR REPLACE FUNCTION vtq._has_never_had_rows(relation regclass)
RETURNS boolean
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT pg_relation_filenode($1) = $1::oid AND pg_relation_size($1) = 0
$$;

-- vtq._count_old_dead_members: records the members that a release before 0.4.0 has dead-lettered.
--   queue    queue name
--   writes   vtq._batch_count
--   index    _<queue>_dlq_members, _batch_count_pk
CREATE OR REPLACE FUNCTION vtq._count_old_dead_members(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF vtq._is_subscriber(queue) OR NOT vtq._may_read_members(ARRAY[queue]) THEN
        RETURN;
    END IF;
    EXECUTE format($sql$
        INSERT INTO vtq._batch_count (batch_id, queue, dead_ct, is_pending, counted_at)
        SELECT s.batch_id, $1, s.dead_ct - r.dead_ct, false, r.counted_at
        FROM (SELECT d.batch_id, count(*) AS dead_ct FROM vtq.%I AS d WHERE d.batch_id IS NOT NULL GROUP BY d.batch_id) AS s
        CROSS JOIN LATERAL (
            SELECT sum(c.dead_ct) AS dead_ct, max(c.counted_at) AS counted_at FROM vtq._batch_count AS c
            WHERE c.batch_id = s.batch_id AND c.queue = $1
        ) AS r
        WHERE s.dead_ct > r.dead_ct
    $sql$, queue || '_dlq') USING queue;
END;
$$;

-- vtq._revoke_retired_privileges: revokes the privileges that only the functions of release 0.1.0 need.
--   writes   the privileges on vtq._writable_result
-- Like a function, a privilege stays for one release, because a call that began before the upgrade may still need it.
CREATE OR REPLACE FUNCTION vtq._revoke_retired_privileges()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    role text;
BEGIN
    FOR role IN
        SELECT DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
        FROM pg_catalog.pg_class AS c CROSS JOIN LATERAL aclexplode(c.relacl) AS a
        WHERE c.oid = to_regclass('vtq._writable_result') AND a.privilege_type = 'INSERT' AND a.grantee <> c.relowner
    LOOP
        EXECUTE format('REVOKE INSERT ON vtq._writable_result FROM %s CASCADE', role);
    END LOOP;
END;
$$;

-- vtq._save_old_buckets: makes the logged copies of the rate buckets that a release before 0.4.0 has used.
--   writes   vtq._durable_rate
CREATE OR REPLACE FUNCTION vtq._save_old_buckets(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF vtq._is_subscriber(NULL) OR has_table_privilege(to_regclass('vtq._durable_rate'), 'INSERT') IS NOT TRUE THEN
        RETURN;
    END IF;
    INSERT INTO vtq._durable_rate (queue, lane, used_until)
    SELECT r.queue, r.lane, r.used_until
    FROM vtq._rate AS r JOIN vtq._queue AS q ON q.queue = r.queue
    WHERE r.queue = $1 AND vtq._is_durable_rate(CASE r.lane WHEN '' THEN q.rate_interval ELSE q.key_rate_interval END)
    ON CONFLICT DO NOTHING;
END;
$$;

-- vtq._record_old_result_errors: gives the results that a release before 0.6.0 has stored the errors of their dead letters.
--   writes   vtq._result
CREATE OR REPLACE FUNCTION vtq._record_old_result_errors(queue text)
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
    IF vtq._is_subscriber(NULL) THEN
        RETURN;
    END IF;
    FOR id IN
        SELECT r.msg_id FROM vtq._writable_result AS r
        WHERE r.queue = queue AND r.state = 'dead' AND r.last_error IS NULL AND vtq._is_requested(r.keep)
        FOR NO KEY UPDATE SKIP LOCKED
    LOOP
        UPDATE vtq._writable_result AS r SET last_error = vtq._dead_letter_error(queue, id) WHERE r.queue = queue AND r.msg_id = id;
    END LOOP;
END;
$$;

-- vtq._apply_default_attempts: gives a queue the current default of max_attempts, unless it sets or declares that option.
--   queue    queue name
--   writes   vtq._queue
-- The catalog stores each effective option, and the built-in default was 5 before 0.8.0.
CREATE OR REPLACE FUNCTION vtq._apply_default_attempts(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF vtq._is_subscriber(queue) OR NOT EXISTS (
        SELECT FROM vtq._queue AS q
        WHERE q.queue = _apply_default_attempts.queue
            AND q.max_attempts <> ((vtq._defaults() || q.options) ->> 'max_attempts')::numeric
    ) THEN
        RETURN;
    END IF;
    -- The lock comes first, so that the next statement sees what a concurrent vtq.set_defaults has committed.
    PERFORM FROM vtq._queue AS q WHERE q.queue = _apply_default_attempts.queue FOR NO KEY UPDATE;
    -- vtq.create_queue stores no option for an existing queue, so an application's value may only be in its declaration.
    UPDATE vtq._queue AS q
    SET options = q.options || d.value
    FROM vtq._declaration AS d
    WHERE q.queue = _apply_default_attempts.queue AND NOT q.options ? 'max_attempts'
        AND (d.queue, d.type, d.name) = (q.queue, 'option', 'max_attempts')
        AND d.value = jsonb_build_object('max_attempts', q.max_attempts);
    UPDATE vtq._queue AS q
    SET max_attempts = ((vtq._defaults() || q.options) ->> 'max_attempts')::numeric
    WHERE q.queue = _apply_default_attempts.queue;
END;
$$;
