-- Maintenance and repair of batches, and the members of a queue that is dropped.

-- vtq._maintain_batches_v2: finishes the batches of a queue, merges their counts, and deletes expired batches.
--   queue    queue name
--   returns  whether more expired batches may be left
--   writes   as vtq.batch_finish; vtq._cursor
-- It runs with the caller's privileges, and does nothing for a role without the grant batch.
-- It checks pages of 100 batches, until ten pages have had none to finish. So waiting parents do not make it slower.
CREATE OR REPLACE FUNCTION vtq._maintain_batches_v2(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    place bigint;
    after_id bigint;
    ids bigint[];
    idle_page_ct integer := 0;
BEGIN
    IF NOT vtq._may_finish() THEN
        RETURN false;
    END IF;
    place := vtq._take_cursor(queue, 'batches');
    after_id := coalesce(place, 0);
    LOOP
        ids := ARRAY(
            SELECT DISTINCT i FROM unnest(vtq._pending_batches(queue, after_id) || vtq._pending_batches('', after_id)) AS i
            ORDER BY i
            LIMIT 100
        );
        after_id := coalesce(ids[100], 0);
        EXIT WHEN ids = '{}';
        PERFORM vtq._cancel_orphans(queue, ids);
        PERFORM vtq.batch_finish(ids);
        idle_page_ct := idle_page_ct + (NOT FOUND)::integer;
        PERFORM vtq._merge_batch_counts(queue, ids);
        PERFORM vtq._merge_successes(ids) WHERE has_table_privilege('vtq._batch_success', 'DELETE');
        -- Without a cursor, only a complete scan reaches every batch.
        EXIT WHEN after_id = 0 OR idle_page_ct = 10 AND place IS NOT NULL;
    END LOOP;
    PERFORM vtq._move_cursor(queue, 'batches', after_id) WHERE after_id <> place;
    -- vtq.maintain reads when a scan in several parts has last reached the end.
    PERFORM vtq._move_cursor(queue, 'batches checked', vtq._position_at(clock_timestamp())) WHERE after_id = 0 AND place > 0;
    RETURN vtq._expire_batches_v2();
END;
$$;

-- vtq._merge_batch_counts: merges the counts that batches have for a queue, where there are more than 100.
--   writes   vtq._batch_count, up to 100000 rows of each batch
CREATE OR REPLACE FUNCTION vtq._merge_batch_counts(queue text, batch_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    -- A concurrent rename would miss the merged rows.
    EXECUTE format('LOCK TABLE vtq.%I IN ACCESS SHARE MODE', queue);
    WITH removed AS (
        DELETE FROM vtq._batch_count AS c
        WHERE c.ctid = ANY (ARRAY(
            SELECT r.ctid FROM unnest(batch_ids) AS b (batch_id) CROSS JOIN LATERAL (
                SELECT l.ctid FROM vtq._batch_count AS l WHERE l.batch_id = b.batch_id AND l.queue = _merge_batch_counts.queue
                OFFSET 100 LIMIT 100000
            ) AS r
        ))
        RETURNING c.*
    )
    INSERT INTO vtq._batch_count (batch_id, queue, added_ct, dropped_ct, dead_ct, is_pending, counted_at, storage)
    SELECT r.batch_id, r.queue, sum(r.added_ct), sum(r.dropped_ct), sum(r.dead_ct), bool_or(r.is_pending), max(r.counted_at),
        vtq._merged_storage(min(r.storage), max(r.storage))
    FROM removed AS r
    GROUP BY r.batch_id, r.queue;
END;
$$;

-- vtq._merge_successes: merges the recorded successes of batches, where there are more than 100 rows.
--   writes   vtq._batch_success, up to 100000 rows of each batch
-- The maintenance of another queue may be merging the same batch, so locked rows are skipped.
CREATE OR REPLACE FUNCTION vtq._merge_successes(batch_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    WITH removed AS (
        DELETE FROM vtq._batch_success AS s
        WHERE s.ctid = ANY (ARRAY(
            SELECT r.ctid FROM unnest(batch_ids) AS b (batch_id) CROSS JOIN LATERAL (
                SELECT l.ctid FROM vtq._batch_success AS l
                WHERE l.batch_id = b.batch_id
                    AND EXISTS (SELECT FROM vtq._batch_success AS o WHERE o.batch_id = b.batch_id OFFSET 100)
                LIMIT 100000
                FOR UPDATE SKIP LOCKED
            ) AS r
        ))
        RETURNING s.*
    )
    INSERT INTO vtq._batch_success (batch_id, member_ct)
    SELECT r.batch_id, sum(r.member_ct) FROM removed AS r GROUP BY r.batch_id;
END;
$$;

-- vtq._expire_batches_v2: deletes batches that have no queued or dead members, and have not changed for 7 days.
--   returns  whether more may be left
--   writes   vtq._batch, vtq._batch_count, vtq._batch_success, vtq._follow_up, for up to 1000 batches
--   index    _batch_expiry
-- A member that can still be restored was dropped within the last day, which counts as a change.
CREATE OR REPLACE FUNCTION vtq._expire_batches_v2()
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    expired_id bigint;
    is_needed boolean;
    checked_ct integer := 0;
BEGIN
    FOR expired_id IN
        SELECT b.batch_id FROM vtq._batch AS b
        WHERE b.kept_until < at AND vtq._may_read_members(vtq._batch_queues(b.batch_id))
        ORDER BY b.kept_until
        LIMIT 1000
        FOR UPDATE SKIP LOCKED
    LOOP
        checked_ct := checked_ct + 1;
        is_needed := vtq._missing_member_table(vtq._lock_batch_queues(expired_id)) IS NOT NULL;
        IF NOT is_needed THEN
            SELECT n.queued + n.dead > 0 OR EXISTS (
                SELECT FROM vtq._batch_count AS c WHERE c.batch_id = expired_id AND (c.is_pending OR c.counted_at > at - vtq._batch_retention())
            )
            INTO is_needed
            FROM vtq._count_members(expired_id) AS n;
        END IF;
        IF is_needed THEN
            UPDATE vtq._batch AS b SET kept_until = at + interval '24 hours' WHERE b.batch_id = expired_id;
        ELSE
            PERFORM vtq._drop_batch_waits(expired_id, NULL);
            DELETE FROM vtq._batch_count AS c WHERE c.batch_id = expired_id;
            PERFORM vtq._forget_successes(expired_id);
            DELETE FROM vtq._follow_up AS f WHERE f.batch_id = expired_id;
            DELETE FROM vtq._batch AS b WHERE b.batch_id = expired_id;
        END IF;
    END LOOP;
    RETURN checked_ct = 1000;
END;
$$;

-- vtq._repair_batches: counts the members of a queue that is gone as dropped.
--   queue    queue name
--   returns  a sentence if a batch was affected
--   writes   vtq._batch_count
--   raises   55P03
-- It changes nothing if the role may not check the queue's batches. The finisher reports those.
CREATE OR REPLACE FUNCTION vtq._repair_batches(queue text)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET lock_timeout = '200ms'
AS $$
DECLARE
    ids bigint[];
BEGIN
    IF NOT vtq._is_gone(queue) THEN
        RETURN;
    END IF;
    ids := vtq._drop_lost_members(queue);
    IF ids <> '{}' THEN
        RETURN NEXT format(
            'queue "%s" no longer exists, so its unfinished members of %s count as dropped',
            queue, CASE cardinality(ids) WHEN 1 THEN 'batch ' || ids[1] ELSE cardinality(ids) || ' batches' END
        );
    END IF;
EXCEPTION WHEN insufficient_privilege THEN
    RETURN;
END;
$$;

-- vtq._detach_batches: counts the members of a queue that is about to be dropped as dropped.
--   queue    queue name
--   returns  the batches that have used the queue and may now be able to end
--   writes   vtq._batch_count
--   raises   40001
CREATE OR REPLACE FUNCTION vtq._detach_batches(queue text)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass;
    batch_ids bigint[];
    member_cts bigint[];
    damaged_ids bigint[];
BEGIN
    FOREACH relation IN ARRAY ARRAY[to_regclass(format('vtq.%I', queue)), to_regclass(format('vtq.%I', queue || '_dlq'))] LOOP
        IF relation IS NOT NULL THEN
            EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', relation);
        END IF;
    END LOOP;
    PERFORM vtq._require_visible_rows(queue, '{_batch_count}');
    IF NOT EXISTS (SELECT FROM vtq._batch_count AS c WHERE c.queue = _detach_batches.queue) THEN
        RETURN '{}';
    END IF;
    PERFORM vtq._drop_batch_waits(NULL, queue);
    damaged_ids := vtq._drop_lost_members(queue);
    FOREACH relation IN ARRAY ARRAY[to_regclass(format('vtq.%I', queue)), to_regclass(format('vtq.%I', queue || '_dlq'))] LOOP
        CONTINUE WHEN relation IS NULL;
        IF NOT vtq._sees_all() THEN
            -- This fails with 40001 for a member that has been acknowledged since the snapshot.
            EXECUTE format('SELECT count(*) FROM (SELECT FROM %s AS m WHERE m.batch_id IS NOT NULL FOR UPDATE) AS l', relation);
        END IF;
        EXECUTE format($sql$
            SELECT array_agg(g.batch_id), array_agg(g.member_ct)
            FROM (SELECT m.batch_id, count(*) AS member_ct FROM %s AS m WHERE m.batch_id IS NOT NULL GROUP BY m.batch_id) AS g
        $sql$, relation) INTO batch_ids, member_cts;
        INSERT INTO vtq._batch_count (batch_id, queue, dropped_ct, dead_ct, is_pending)
        SELECT g.batch_id, '', g.member_ct,
            CASE relation WHEN to_regclass(format('vtq.%I', queue || '_dlq')) THEN -g.member_ct ELSE 0 END, false
        FROM unnest(batch_ids, member_cts) AS g (batch_id, member_ct);
    END LOOP;
    WITH detached AS (
        -- Only the record of a replaced storage stays, because members may be missing from that one.
        UPDATE vtq._batch_count AS c SET queue = '', storage = nullif(c.storage, (SELECT vtq._member_storage(_detach_batches.queue)))
        WHERE c.queue = _detach_batches.queue
        RETURNING c.batch_id, c.is_pending
    )
    SELECT ARRAY(SELECT DISTINCT d.batch_id FROM detached AS d WHERE d.is_pending) INTO batch_ids;
    RETURN batch_ids || damaged_ids;
END;
$$;
