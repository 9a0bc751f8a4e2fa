-- Members that were lost with a table, or with its data in a restore.
--
-- A member that is in no table counts as succeeded. After a loss that no longer follows, so only the archives show a success.

-- vtq._drop_lost_members: counts the members that a queue has lost as dropped.
--   queue     queue name. The caller has established that its missing tables will not return
--   batch_id  the batch to check; null: all
--   returns  the batches that were affected
--   writes   vtq._batch_count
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
    is_gone CONSTANT boolean := num_nonnulls(live, letters) = 0 AND NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = queue);
    ids bigint[];
    last_dead_at timestamptz;
    lost_ct bigint;
BEGIN
    IF has_table_privilege(to_regclass('vtq._batch_count'), 'DELETE') IS NOT TRUE THEN
        RETURN '{}';
    ELSIF num_nulls(live, letters) > 0 THEN
        PERFORM vtq._require_visible_rows(queue, '{_batch_count}');
    END IF;
    last_dead_at := vtq._last_lost_dead_letter(queue);
    IF letters IS NULL OR last_dead_at IS NOT NULL THEN
        -- Maintenance rounds the times of dead letters down to minutes.
        ids := ARRAY(
            SELECT c.batch_id FROM vtq._batch_count AS c JOIN vtq._batch AS b ON b.batch_id = c.batch_id
            WHERE c.queue = queue AND (batch_id IS NULL OR c.batch_id = batch_id)
                AND (letters IS NULL OR last_dead_at >= b.created_at OR last_dead_at = date_bin('1 min', b.created_at, 'epoch'))
        );
    END IF;
    -- The rows are read before the size. Otherwise a concurrent first message would look like a loss.
    SELECT ids || array_agg(c.batch_id) INTO ids
    FROM vtq._batch_count AS c
    WHERE c.is_pending AND c.queue = queue AND (batch_id IS NULL OR c.batch_id = batch_id)
        AND (SELECT live IS NULL OR vtq._has_never_had_rows(live));
    IF coalesce(ids, '{}') = '{}' THEN
        RETURN '{}';
    END IF;
    ids := ARRAY(SELECT b.batch_id FROM vtq._batch AS b WHERE b.batch_id = ANY (ids) ORDER BY b.batch_id FOR UPDATE);
    PERFORM vtq._lock_batch_queues(i.id) FROM unnest(ids) AS i (id);

    WITH lost AS (
        INSERT INTO vtq._batch_count AS c (batch_id, queue, dropped_ct, is_pending)
        SELECT m.batch_id, '', m.missing_ct, false FROM vtq._count_missing_members(ids) AS m WHERE m.missing_ct > 0
        RETURNING c.dropped_ct
    )
    SELECT sum(l.dropped_ct) INTO lost_ct FROM lost AS l;
    IF live IS NULL OR vtq._has_never_had_rows(live) THEN
        -- Without pending rows, the queue is not checked again. The sweeps of any queue now finish the batches.
        WITH removed AS (
            DELETE FROM vtq._batch_count AS c WHERE c.batch_id = ANY (ids) AND c.queue = queue RETURNING c.*
        )
        INSERT INTO vtq._batch_count (batch_id, queue, added_ct, dropped_ct, is_pending)
        SELECT r.batch_id, CASE WHEN is_gone THEN '' ELSE queue END, sum(r.added_ct), sum(r.dropped_ct), false FROM removed AS r GROUP BY r.batch_id
        UNION ALL
        SELECT DISTINCT r.batch_id, '', 0, 0, true FROM removed AS r WHERE r.is_pending;
    END IF;
    IF lost_ct > 0 THEN
        RAISE WARNING 'queue "%" has lost its data, so batches count % as dropped', queue, vtq._number(lost_ct, 'member');
    END IF;
    RETURN ids;
END;
$$;

-- vtq._has_never_had_rows: whether a table is as it was created.
-- Vacuum does not shrink the tables of a queue. TRUNCATE and VACUUM FULL do, but they give the table a new file.
-- A subscriber's table does not count: it is empty because the publisher's is, and its batches belong to the publisher.
CREATE OR REPLACE FUNCTION vtq._has_never_had_rows(relation regclass)
RETURNS boolean
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE
        WHEN pg_relation_filenode($1) = $1::oid AND pg_relation_size($1) = 0
            THEN NOT EXISTS (SELECT FROM pg_catalog.pg_subscription_rel AS s WHERE s.srrelid = $1)
        ELSE false
    END
$$;

-- vtq._last_lost_dead_letter: when a queue last had a dead letter, if its table for them has never had a row.
--   returns  null otherwise, and if the role may not read vtq._dead_letter_count
--   index    _dead_letter_count_pk
CREATE OR REPLACE FUNCTION vtq._last_lost_dead_letter(queue text)
RETURNS timestamptz
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz;
BEGIN
    IF has_table_privilege(to_regclass('vtq._dead_letter_count'), 'SELECT') THEN
        SELECT max(d.counted_at) INTO at FROM vtq._dead_letter_count AS d WHERE d.queue = _last_lost_dead_letter.queue;
    END IF;
    -- The rows are read before the size. Otherwise a concurrent first dead letter would look like a loss.
    RETURN CASE WHEN at IS NOT NULL AND vtq._has_never_had_rows(to_regclass(format('vtq.%I', queue || '_dlq'))) THEN at END;
END;
$$;

-- vtq._count_missing_members: counts the members that are not queued, dead, dropped or archived as completed.
--   returns  a row for each of these batches that has not succeeded
-- It scans the archives from the start of the oldest batch. It is STABLE, so all its statements share one snapshot.
CREATE OR REPLACE FUNCTION vtq._count_missing_members(batch_ids bigint[])
RETURNS TABLE (batch_id bigint, missing_ct bigint)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    stored text;
BEGIN
    SELECT string_agg(format(s.search, t.relation), '') INTO stored
    FROM (SELECT DISTINCT unnest(vtq._batch_queues(i.id)) FROM unnest(batch_ids) AS i (id)) AS q (name)
    CROSS JOIN (VALUES
        ('', ' UNION ALL SELECT to_jsonb(m.batch_id), -1 FROM %s AS m WHERE m.batch_id = ANY ($1)'),
        ('_dlq', ' UNION ALL SELECT to_jsonb(d.batch_id), -1 FROM %s AS d WHERE d.batch_id = ANY ($1)'),
        ('_archive', $sql$
            UNION ALL SELECT a.headers -> 'vtq_batch_id', -1 FROM %s AS a
            WHERE a.archived_at >= $2 AND a.superseded_by IS NULL AND a.headers -> 'vtq_batch_id' IS NOT NULL
        $sql$)
    ) AS s (suffix, search)
    CROSS JOIN LATERAL to_regclass(format('vtq.%I', q.name || s.suffix)) AS t (relation)
    WHERE t.relation IS NOT NULL;
    RETURN QUERY EXECUTE format($sql$
        SELECT b.batch_id, sum(n.ct)::bigint
        FROM (SELECT to_jsonb(c.batch_id), c.added_ct - c.dropped_ct FROM vtq._batch_count AS c WHERE c.batch_id = ANY ($1) %s) AS n (id, ct)
        JOIN vtq._batch AS b ON to_jsonb(b.batch_id) = n.id
        WHERE b.batch_id = ANY ($1) AND b.state <> 'succeeded'
        GROUP BY b.batch_id
    $sql$, stored) USING batch_ids, (SELECT min(b.created_at) FROM vtq._batch AS b WHERE b.batch_id = ANY (batch_ids));
END;
$$;

-- vtq._may_have_lost_members: whether a queue's name is all that is left of it, or one of its tables is empty since a restore.
-- A queue in the catalog that lacks a table does not count, because that table may return.
CREATE OR REPLACE FUNCTION vtq._may_have_lost_members(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    live CONSTANT regclass := to_regclass(format('vtq.%I', queue));
    letters CONSTANT regclass := to_regclass(format('vtq.%I', queue || '_dlq'));
BEGIN
    IF num_nonnulls(live, letters) = 0 THEN
        RETURN NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = _may_have_lost_members.queue);
    END IF;
    RETURN num_nonnulls(live, letters) = 2 AND (vtq._has_never_had_rows(live) OR vtq._last_lost_dead_letter(queue) IS NOT NULL);
END;
$$;
