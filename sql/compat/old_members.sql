-- The members that releases before 0.3.0 have added to batches. Those releases recorded no successes.

-- vtq._has_old_members: whether a release before 0.3.0 has added members to a batch.
--   index    _batch_count_pk
CREATE OR REPLACE FUNCTION vtq._has_old_members(batch_id bigint)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
    -- The rows of a dropped queue have no storage either.
    SELECT EXISTS (SELECT FROM vtq._batch_count AS c WHERE c.batch_id = $1 AND c.added_ct > 0 AND c.storage IS NULL AND c.queue <> '')
$$;

-- vtq._record_archived_successes: records the successes that only the archives show, as those before release 0.3.0.
--   writes   vtq._batch_success
-- It scans the archives from the start of the oldest batch.
CREATE OR REPLACE FUNCTION vtq._record_archived_successes(batch_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    archived text;
BEGIN
    SELECT string_agg(format($sql$
        SELECT a.headers -> 'vtq_batch_id' FROM %s AS a
        WHERE a.archived_at >= $2 AND a.superseded_by IS NULL AND a.headers -> 'vtq_batch_id' IS NOT NULL
    $sql$, t.relation), ' UNION ALL ') INTO archived
    FROM (SELECT DISTINCT unnest(vtq._batch_queues(i.id)) FROM unnest(batch_ids) AS i (id)) AS q (name)
    CROSS JOIN LATERAL to_regclass(format('vtq.%I', q.name || '_archive')) AS t (relation)
    WHERE t.relation IS NOT NULL;
    IF archived IS NULL THEN
        RETURN;
    END IF;
    EXECUTE format($sql$
        INSERT INTO vtq._batch_success (batch_id, member_ct)
        SELECT b.batch_id, count(*) - vtq._recorded_successes(b.batch_id)
        FROM (%s) AS a (id) JOIN vtq._batch AS b ON to_jsonb(b.batch_id) = a.id
        WHERE b.batch_id = ANY ($1) AND b.state <> 'succeeded'
        GROUP BY b.batch_id
        HAVING count(*) > vtq._recorded_successes(b.batch_id)
    $sql$, archived)
    USING batch_ids, (SELECT min(b.created_at) FROM vtq._batch AS b WHERE b.batch_id = ANY (batch_ids));
END;
$$;
