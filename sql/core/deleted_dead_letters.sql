-- Dead members of a batch that were removed with DELETE.
--
-- Until its batch ends, a member that is in no table counts as succeeded, and it may become a dead letter after that end. So vtq
-- records how many dead letters each batch should have, and counts the absent ones as dropped.

-- vtq._count_dead_members: records members that have entered or left the dead-letter table.
--   queue      queue name
--   batch_ids  the batch_id of each message, or null
--   sign       1 if they have entered, -1 if they have left
--   writes   vtq._batch_count
-- A role whose privileges were granted by hand may lack this one. That must not keep a message in the queue.
CREATE OR REPLACE FUNCTION vtq._count_dead_members(queue text, batch_ids bigint[], sign integer)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF num_nonnulls(VARIADIC batch_ids) > 0 AND has_table_privilege(to_regclass('vtq._batch_count'), 'INSERT') THEN
        INSERT INTO vtq._batch_count (batch_id, queue, dead_ct, is_pending)
        SELECT d.batch_id, _count_dead_members.queue, sign * count(*), false
        FROM unnest(batch_ids) AS d (batch_id)
        WHERE d.batch_id IS NOT NULL
        GROUP BY d.batch_id;
    END IF;
END;
$$;

-- vtq._deleted_dead_members: how many of a batch's dead letters were removed with DELETE.
--   absent_ct   the recorded dead letters that are in no table
--   gone_ct     all members that are in no table, and are not counted as dropped
-- A recorded success always counts, because a call that began before an upgrade may not have recorded its retry. After a
-- restore or a TRUNCATE, the operator decides: see sql/core/lost_members.sql.
CREATE OR REPLACE FUNCTION vtq._deleted_dead_members(batch_id bigint, absent_ct bigint, gone_ct bigint)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT has_table_privilege('vtq._batch_success', 'SELECT') OR vtq._has_replaced_storage(batch_id)
        OR EXISTS (SELECT FROM vtq._batch AS b WHERE b.batch_id = $1 AND b.state = 'succeeded')
    THEN
        RETURN 0;
    END IF;
    RETURN greatest(least(absent_ct, gone_ct - vtq._recorded_successes(batch_id)), 0);
END;
$$;
