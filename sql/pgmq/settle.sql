-- PGMQ's delete, archive, set_vt and purge_queue. They need only a msg_id, and check no lease.

-- pgmq.delete: deletes a message.
--   returns  whether it existed
--   raises   42P01
CREATE OR REPLACE FUNCTION pgmq.delete(queue_name text, msg_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pgmq._remove(pgmq._table(queue_name), queue_name, ARRAY[msg_id], 'remove'));
END;
$$;

COMMENT ON FUNCTION pgmq.delete(text, bigint) IS 'Deletes a message. Returns false if it does not exist.';

-- pgmq.delete: deletes messages.
--   returns  the deleted msg_ids, in order
CREATE OR REPLACE FUNCTION pgmq.delete(queue_name text, msg_ids bigint[])
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._remove(pgmq._table(queue_name), queue_name, msg_ids, 'remove');
END;
$$;

COMMENT ON FUNCTION pgmq.delete(text, bigint[]) IS 'Deletes messages, and returns the IDs that were deleted.';

-- pgmq.archive: moves a message to pgmq.a_<queue>.
--   returns  whether it existed
--   raises   42P01
CREATE OR REPLACE FUNCTION pgmq.archive(queue_name text, msg_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM pgmq._remove(pgmq._table(queue_name), queue_name, ARRAY[msg_id], 'archive'));
END;
$$;

COMMENT ON FUNCTION pgmq.archive(text, bigint) IS 'Moves a message to the PGMQ archive. Returns false if it does not exist.';

-- pgmq.archive: moves messages to pgmq.a_<queue>.
--   returns  the archived msg_ids, in order
CREATE OR REPLACE FUNCTION pgmq.archive(queue_name text, msg_ids bigint[])
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._remove(pgmq._table(queue_name), queue_name, msg_ids, 'archive');
END;
$$;

COMMENT ON FUNCTION pgmq.archive(text, bigint[]) IS 'Moves messages to the PGMQ archive, and returns the IDs that were moved.';

-- pgmq.set_vt: makes a message visible vt seconds from now.
--   vt       seconds
--   returns  the updated message; no row if it does not exist
--   writes   vtq.<queue>; wakes sleeping workers
--   raises   42P01
-- For an unread message, this changes when it is due.
CREATE OR REPLACE FUNCTION pgmq.set_vt(queue_name text, msg_id bigint, vt integer)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._hide(queue_name, ARRAY[msg_id], clock_timestamp() + make_interval(secs => vt));
END;
$$;

COMMENT ON FUNCTION pgmq.set_vt(text, bigint, integer) IS 'Makes a message visible vt seconds from now, and returns it.';

-- pgmq.set_vt: makes a message visible at a given time.
CREATE OR REPLACE FUNCTION pgmq.set_vt(queue_name text, msg_id bigint, vt timestamptz)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._hide(queue_name, ARRAY[msg_id], vt);
END;
$$;

COMMENT ON FUNCTION pgmq.set_vt(text, bigint, timestamptz) IS 'Makes a message visible at a given time, and returns it.';

-- pgmq.set_vt: makes messages visible vt seconds from now.
CREATE OR REPLACE FUNCTION pgmq.set_vt(queue_name text, msg_ids bigint[], vt integer)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._hide(queue_name, msg_ids, clock_timestamp() + make_interval(secs => vt));
END;
$$;

COMMENT ON FUNCTION pgmq.set_vt(text, bigint[], integer) IS 'Makes messages visible vt seconds from now, and returns them.';

-- pgmq.set_vt: makes messages visible at a given time.
CREATE OR REPLACE FUNCTION pgmq.set_vt(queue_name text, msg_ids bigint[], vt timestamptz)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT * FROM pgmq._hide(queue_name, msg_ids, vt);
END;
$$;

COMMENT ON FUNCTION pgmq.set_vt(text, bigint[], timestamptz) IS 'Makes messages visible at a given time, and returns them.';

-- pgmq.purge_queue: deletes all messages of a queue, and cancels the child jobs that they have started.
--   returns  how many there were
--   writes   vtq.<queue>. It is truncated if the role may do that, which waits for transactions that use it
--   raises   42P01, 42501, 40001
-- A deleted member of a batch would count as succeeded, and the waiter of a deleted message would not be notified. So these
-- messages are removed as vtq.cancel_all does. Those that are sent during a purge without TRUNCATE stay in the queue.
CREATE OR REPLACE FUNCTION pgmq.purge_queue(queue_name text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass := pgmq._table(queue_name);
    -- The OID is no longer valid if the queue is recreated while a statement waits.
    table_name text := relation;
    vtq_name text := pgmq._queue(queue_name);
    is_truncated boolean := has_table_privilege(relation, 'TRUNCATE') AND NOT pgmq._is_bound(relation);
    may_cancel boolean := false;
    tracked_ids bigint[];
    tracked_ct bigint := 0;
    purged_ct bigint;
    has_steps boolean := false;
    purged_ids bigint[];
BEGIN
    IF is_truncated THEN
        EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', table_name);
        -- TRUNCATE also removes the rows that a snapshot hides.
        PERFORM vtq._require_visible_rows(
            vtq_name, ARRAY(SELECT t.name FROM vtq._shared_tables() AS t WHERE t.on_purge <> 'keep')
        );
    END IF;
    IF NOT pgmq._is_bound(relation) THEN
        may_cancel := has_table_privilege(to_regclass(format('vtq.%I', vtq_name)), 'DELETE');
    END IF;
    IF may_cancel THEN
        EXECUTE format('SELECT ARRAY(SELECT m.msg_id FROM vtq.%I AS m WHERE m.batch_id IS NOT NULL OR m.is_awaited IS NOT NULL)', vtq_name) INTO tracked_ids;
        IF tracked_ids <> '{}' THEN
            EXECUTE format('SELECT FROM vtq.%I AS m WHERE m.msg_id = ANY ($1) ORDER BY m.msg_id FOR UPDATE', vtq_name) USING tracked_ids;
            tracked_ct := vtq._cancel(vtq_name, tracked_ids, 'purged');
        END IF;
    ELSE
        EXECUTE format($sql$SELECT count(*) FROM %s AS m WHERE m.headers -> 'vtq_batch_id' IS NOT NULL$sql$, table_name) INTO tracked_ct;
        IF tracked_ct > 0 THEN
            RAISE EXCEPTION 'role "%" may not purge queue "%": it contains members of batches, which would count as succeeded',
                current_user, queue_name USING ERRCODE = '42501', HINT = 'Cancel the batches first, or grant the purpose operate.';
        END IF;
    END IF;
    -- A role with only PGMQ's grants may not call vtq's functions.
    IF may_cancel AND has_table_privilege('vtq._readable_step', 'SELECT') THEN
        has_steps := vtq._may_have_steps();
    END IF;
    EXECUTE format('WITH purged AS (%s) SELECT count(*), array_agg(p.msg_id) FILTER (WHERE $1) FROM purged AS p', CASE
        WHEN is_truncated THEN format('SELECT m.msg_id FROM %s AS m', table_name)
        WHEN may_cancel THEN format(
            'DELETE FROM vtq.%I AS m WHERE m.batch_id IS NULL AND m.is_awaited IS NULL RETURNING m.msg_id', vtq_name
        )
        ELSE format(
            $sql$DELETE FROM %s AS m WHERE m.headers -> 'vtq_batch_id' IS NULL RETURNING m.msg_id$sql$, table_name
        )
    END) INTO purged_ct, purged_ids USING has_steps;
    IF is_truncated THEN
        EXECUTE format('TRUNCATE %s', table_name);
    END IF;
    IF has_steps THEN
        PERFORM vtq._end_runs(vtq._batches_of_cancelled(vtq_name, tracked_ids || purged_ids), NULL);
    END IF;
    -- This comes last, because a follow-up may go to this queue.
    IF tracked_ct > 0 THEN
        PERFORM vtq._sweep_batches(vtq_name);
    END IF;
    RETURN tracked_ct + purged_ct;
END;
$$;

COMMENT ON FUNCTION pgmq.purge_queue(text) IS 'Deletes all messages of a queue, and returns their count.';

-- pgmq._remove: takes messages out of their queue.
--   relation     the queue's table in schema pgmq
--   queue_name   the name as given
--   verb         remove: delete permanently · archive: move to pgmq.a_<queue>
--   returns  the removed msg_ids, in order
CREATE OR REPLACE FUNCTION pgmq._remove(relation regclass, queue_name text, msg_ids bigint[], verb text)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF NOT pgmq._is_bound(relation) THEN
        RETURN QUERY EXECUTE 'SELECT * FROM ' || pgmq._per_queue_function(pgmq._queue(queue_name), verb) || '($1)' USING msg_ids;
    ELSIF verb = 'remove' THEN
        RETURN QUERY EXECUTE format(
            'WITH removed AS (DELETE FROM %s AS m WHERE m.msg_id = ANY ($1) RETURNING m.msg_id, m.headers)'
            ' SELECT r.msg_id FROM removed AS r WHERE NOT pgmq._is_cancelled(r.headers)', relation
        ) USING msg_ids;
    ELSE
        RETURN QUERY EXECUTE format(
            'WITH removed AS (DELETE FROM %s AS m WHERE m.msg_id = ANY ($1) RETURNING m.*)'
            ' INSERT INTO pgmq.%I AS a (msg_id, read_ct, enqueued_at, last_read_at, vt, message, headers)'
            ' SELECT r.msg_id, r.read_ct, r.enqueued_at, r.last_read_at, r.vt, r.message, r.headers FROM removed AS r'
            ' WHERE NOT pgmq._is_cancelled(r.headers) RETURNING a.msg_id', relation, pgmq.format_table_name(queue_name, 'a')
        ) USING msg_ids;
    END IF;
END;
$$;

-- pgmq._hide: changes when messages become visible.
-- A cancelled message is not returned. Its lease can only be shortened, which is how its reader frees its key after a failure.
CREATE OR REPLACE FUNCTION pgmq._hide(queue_name text, msg_ids bigint[], until timestamptz)
RETURNS SETOF pgmq.message_record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass := pgmq._table(queue_name);
BEGIN
    until := pgmq._finite(until);
    IF pgmq._is_bound(relation) THEN
        RETURN QUERY EXECUTE format(
            $sql$
                WITH updated AS (
                    UPDATE %s AS m SET vt = $2 WHERE m.msg_id = ANY ($1) AND (NOT pgmq._is_cancelled(m.headers) OR $2 < m.vt)
                    RETURNING m.msg_id, m.read_ct, m.enqueued_at, m.last_read_at, m.vt, m.message, m.headers
                )
                SELECT u.* FROM updated AS u WHERE NOT pgmq._is_cancelled(u.headers)
            $sql$, relation
        ) USING msg_ids, until;
    ELSE
        RETURN QUERY EXECUTE 'SELECT * FROM ' || pgmq._per_queue_function(pgmq._queue(queue_name), 'hide') || '($1, $2)'
        USING msg_ids, until;
    END IF;
    IF current_setting('vtq.worker', true) <> '' THEN
        PERFORM pgmq._heartbeat(queue_name, coalesce(cardinality(msg_ids), 0), false);
    END IF;
END;
$$;
