-- The members of a batch: how messages join and leave it, and how they are counted.
--
-- A member has its batch's ID in the column batch_id, and in the header vtq_batch_id for its handler. Queued and dead members
-- are counted in their tables. vtq._batch_count has the number that were added and dropped. All others have succeeded, unless
-- they are lost: see sql/core/lost_members.sql and sql/core/deleted_dead_letters.sql. sql/core/batch_waits.sql adds the
-- messages that had the unique key of a member.

-- vtq._requested_batch_ids: the batches that the messages of a send ask to join.
--   headers  as given to vtq.send_batch
--   returns  a batch_id or null for each message; null if no message has the header vtq_batch_id
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._requested_batch_ids(headers jsonb[])
RETURNS bigint[]
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    ids bigint[];
    invalid record;
BEGIN
    IF NOT EXISTS (SELECT FROM (SELECT unnest(headers) AS headers) AS h WHERE h.headers -> 'vtq_batch_id' IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    SELECT h.position, left((h.headers -> 'vtq_batch_id')::text, 80) AS value INTO invalid
    FROM unnest(headers) WITH ORDINALITY AS h (headers, position)
    WHERE h.headers -> 'vtq_batch_id' IS NOT NULL AND NOT vtq._is_batch_id(h.headers -> 'vtq_batch_id')
    LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'header "vtq_batch_id"% is %, but must be the ID of a batch',
            CASE WHEN cardinality(headers) > 1 THEN ' of message ' || invalid.position ELSE '' END, invalid.value
            USING ERRCODE = '22023';
    END IF;
    ids := ARRAY(SELECT (unnest(headers) ->> 'vtq_batch_id')::bigint);
    RETURN ids;
END;
$$;

-- vtq._is_batch_id: whether a JSON number or string can be the ID of a batch.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_batch_id(value jsonb)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT (value #>> '{}' ~ '^[1-9][0-9]{0,15}$') IS TRUE $$;

-- vtq._member_headers: headers with vtq_batch_id set to batch_id, or without that header if batch_id is null.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._member_headers(headers jsonb, batch_id bigint)
RETURNS jsonb LANGUAGE sql STABLE PARALLEL SAFE
AS $$
    SELECT CASE
        WHEN batch_id IS NOT NULL THEN coalesce(headers, '{}') || jsonb_build_object('vtq_batch_id', batch_id)
        WHEN headers -> 'vtq_batch_id' IS NULL THEN headers
        ELSE nullif(headers - 'vtq_batch_id', '{}')
    END
$$;

-- vtq._members_entered: records the members among messages that have entered a queue.
--   queue, origin   as in vtq._enqueue
--   batch_ids       the batch_id of each message, or null
--   msg_ids         the msg_id of each; null if it was not inserted
--   writes   vtq._batch_count
--   raises   VT009; VT005 for an unlogged queue, or a batch that accepts no members
CREATE OR REPLACE FUNCTION vtq._members_entered(queue text, origin text, batch_ids bigint[], msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    entered record;
BEGIN
    FOR entered IN
        SELECT e.batch_id, count(e.msg_id) AS member_ct
        FROM (SELECT unnest(batch_ids) AS batch_id, unnest(msg_ids) AS msg_id) AS e
        WHERE e.batch_id IS NOT NULL
        GROUP BY e.batch_id
        ORDER BY e.batch_id
    LOOP
        IF (vtq._setting(queue)).unlogged THEN
            RAISE EXCEPTION 'queue "%" cannot contain members of batch %: it is unlogged, so messages lost in a crash would count as succeeded',
                queue, entered.batch_id USING ERRCODE = 'VT005';
        ELSIF origin = 'new' THEN
            PERFORM vtq._lock_for_members(entered.batch_id);
        END IF;
        CONTINUE WHEN entered.member_ct = 0;
        INSERT INTO vtq._batch_count (batch_id, queue, added_ct, dropped_ct, is_pending, storage)
        VALUES (
            entered.batch_id, _members_entered.queue, CASE origin WHEN 'new' THEN entered.member_ct ELSE 0 END,
            CASE origin WHEN 'restored' THEN -entered.member_ct ELSE 0 END, true, vtq._member_storage(queue)
        );
    END LOOP;
END;
$$;

-- vtq._lock_for_members: checks that a batch accepts members, and keeps it from ending until the transaction ends.
--   raises   VT009, VT005
-- Senders share these locks, and they do not conflict with a seal. Only the finisher and a cancel exclude them.
-- The row lock alone is not enough. If it waits for an update that is rolled back, and another session changes the row before
-- it continues, PostgreSQL can grant it on the old version of the row. The advisory lock shows such a sender.
CREATE OR REPLACE FUNCTION vtq._lock_for_members(batch_id bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    batch vtq._batch;
BEGIN
    IF vtq._reserve_batch_lock(batch_id) THEN
        PERFORM pg_advisory_xact_lock_shared(vtq._batch_lock(batch_id));
    END IF;
    SELECT * INTO batch FROM vtq._batch AS b WHERE b.batch_id = _lock_for_members.batch_id FOR KEY SHARE;
    IF NOT FOUND THEN
        PERFORM vtq._no_batch(batch_id);
    ELSIF batch.cancelled_at IS NOT NULL THEN
        RAISE EXCEPTION 'batch % accepts no more members: it was cancelled', batch_id USING ERRCODE = 'VT005';
    ELSIF batch.state IN ('ended', 'succeeded')
        -- A member that was retried after the end may still add members.
        AND NOT EXISTS (SELECT FROM vtq._batch_count AS c WHERE c.batch_id = batch.batch_id AND c.is_pending AND batch.state = 'ended')
    THEN
        RAISE EXCEPTION 'batch % accepts no more members: it has %', batch_id, batch.state
            USING ERRCODE = 'VT005', HINT = 'Add members before the batch is sealed, or from the handler of a member.';
    END IF;
END;
$$;

-- vtq._invalidate_batch_row: makes senders that see an older version of a batch's row read it again, or fail with 40001.
--   batch_id  the caller has locked its row FOR UPDATE, and is ending or cancelling the batch
-- FOR KEY SHARE returns the old version after an update that changed no key. A preceding FOR UPDATE usually makes the update
-- count as a key change, but not if another subtransaction has also locked the row. So this really changes the key.
CREATE OR REPLACE FUNCTION vtq._invalidate_batch_row(batch_id bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE vtq._batch AS b SET batch_id = -b.batch_id WHERE b.batch_id = _invalidate_batch_row.batch_id;
    UPDATE vtq._batch AS b SET batch_id = -b.batch_id WHERE b.batch_id = -_invalidate_batch_row.batch_id;
END;
$$;

-- vtq._batch_lock: the key of a batch's advisory lock.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._batch_lock(batch_id bigint)
RETURNS bigint LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT hashtextextended('vtq.batch.' || batch_id::text, 0) $$;

-- vtq._reserve_batch_lock: whether this transaction may take the advisory lock of a batch.
-- The server's lock table holds only a few thousand locks. So beyond 200 batches, a transaction relies on the row locks.
CREATE OR REPLACE FUNCTION vtq._reserve_batch_lock(batch_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    reserved bigint[] := coalesce(nullif(current_setting('vtq.locked_batches', true), ''), '{}');
BEGIN
    IF batch_id <> ALL (reserved) AND cardinality(reserved) < 200 THEN
        reserved := set_config('vtq.locked_batches', (reserved || batch_id)::text, true);
    END IF;
    RETURN coalesce(batch_id = ANY (reserved), false);
END;
$$;

-- vtq._is_gaining_members: whether another open transaction is adding members to a batch.
--   batch_id  the caller has locked its row, so any later sender waits
CREATE OR REPLACE FUNCTION vtq._is_gaining_members(batch_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF pg_try_advisory_xact_lock(vtq._batch_lock(batch_id)) THEN
        -- Rolling back the block releases the lock.
        RAISE EXCEPTION USING ERRCODE = 'VT999';
    END IF;
    RETURN true;
EXCEPTION WHEN SQLSTATE 'VT999' THEN
    RETURN false;
END;
$$;

-- vtq._count_dropped: counts members that were cancelled, purged or superseded.
--   queue      queue name
--   batch_ids  the batch_id of each message, or null
--   sign       1, or -1 for purged dead letters that were restored
--   writes   vtq._batch_count
CREATE OR REPLACE FUNCTION vtq._count_dropped(queue text, batch_ids bigint[], sign integer)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF num_nonnulls(VARIADIC batch_ids) > 0 THEN
        INSERT INTO vtq._batch_count (batch_id, queue, dropped_ct, is_pending)
        SELECT d.batch_id, _count_dropped.queue, sign * count(*), false
        FROM unnest(batch_ids) AS d (batch_id)
        WHERE d.batch_id IS NOT NULL
        GROUP BY d.batch_id;
    END IF;
END;
$$;

-- vtq._mark_pending: makes sweeps check a batch, although no member has entered a queue.
--   queue    the queue whose sweeps check it; empty: every queue
--   writes   vtq._batch_count
CREATE OR REPLACE FUNCTION vtq._mark_pending(batch_id bigint, queue text)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    INSERT INTO vtq._batch_count (batch_id, queue, is_pending) VALUES ($1, $2, true)
$$;

-- vtq._batch_queues: the queues that the members of a batch have entered, in order.
--   index    _batch_count_pk, one lookup per queue
CREATE OR REPLACE FUNCTION vtq._batch_queues(batch_id bigint)
RETURNS text[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    queues text[] := '{}';
    name text := '';
BEGIN
    LOOP
        SELECT c.queue INTO name FROM vtq._batch_count AS c
        WHERE c.batch_id = _batch_queues.batch_id AND c.queue > name
        ORDER BY c.queue
        LIMIT 1;
        EXIT WHEN NOT FOUND;
        queues := queues || name;
    END LOOP;
    RETURN queues;
END;
$$;

-- vtq._may_read_members: whether the current role may count the members in these queues.
CREATE OR REPLACE FUNCTION vtq._may_read_members(queues text[])
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN NOT EXISTS (
        SELECT FROM unnest(queues) AS q (name) CROSS JOIN unnest('{"",_dlq}'::text[]) AS s (suffix)
        WHERE NOT has_table_privilege(to_regclass(format('vtq.%I', q.name || s.suffix)), 'SELECT')
    );
END;
$$;

-- vtq._lock_batch_queues: keeps the queues of a batch from being compacted, renamed or dropped until the transaction ends.
--   returns  as vtq._batch_queues. A table of theirs may be missing
--   raises   40001
-- Call it before vtq._count_members takes its snapshot. A table that is compacted after a snapshot looks empty to it.
CREATE OR REPLACE FUNCTION vtq._lock_batch_queues(batch_id bigint)
RETURNS text[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    queues text[];
    locked text[] := '{}';
    name text;
BEGIN
    LOOP
        queues := vtq._batch_queues(batch_id);
        EXIT WHEN queues <@ locked;
        PERFORM vtq._lock_tables(ARRAY(SELECT q.name || s.suffix FROM unnest(queues) AS q (name), unnest('{"",_dlq}'::text[]) AS s (suffix)));
        locked := queues;
    END LOOP;
    FOREACH name IN ARRAY queues LOOP
        PERFORM vtq._require_same_queue(name);
    END LOOP;
    RETURN queues;
END;
$$;

-- vtq._missing_member_table: the first table for members that one of these queues lacks; null if there is none.
CREATE OR REPLACE FUNCTION vtq._missing_member_table(queues text[])
RETURNS text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN (
        SELECT min(t.name) FROM unnest(queues) AS q (name) CROSS JOIN unnest('{"",_dlq}'::text[]) AS s (suffix)
        CROSS JOIN LATERAL format('vtq.%I', q.name || s.suffix) AS t (name)
        WHERE to_regclass(t.name) IS NULL
    );
END;
$$;

-- vtq._count_members: the exact counts of a batch.
--   returns  total, queued, succeeded, dead, dropped, queues: as in vtq.batch_status
--   index    _<queue>_members, _<queue>_dlq_members, _batch_count_pk
--   raises   42P01 if a table is missing
-- It is STABLE, so all its statements share the caller's snapshot. A member that moves between tables is counted once.
CREATE OR REPLACE FUNCTION vtq._count_members(
    batch_id bigint,
    OUT total bigint,
    OUT queued bigint,
    OUT succeeded bigint,
    OUT dead bigint,
    OUT dropped bigint,
    OUT queues text[]
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    name text;
    recorded_dead_ct bigint;
    dead_member_ct bigint;
BEGIN
    SELECT coalesce(sum(c.added_ct), 0), coalesce(sum(c.dropped_ct), 0), sum(c.dead_ct) INTO total, dropped, recorded_dead_ct
    FROM vtq._batch_count AS c
    WHERE c.batch_id = _count_members.batch_id;
    queues := vtq._batch_queues(batch_id);
    queued := 0;
    dead := 0;
    FOREACH name IN ARRAY queues LOOP
        EXECUTE format($sql$
            SELECT $2 + (SELECT count(*) FROM vtq.%I AS m WHERE m.batch_id = $1), $3 + (SELECT count(*) FROM vtq.%I AS d WHERE d.batch_id = $1)
        $sql$, name, name || '_dlq') INTO queued, dead USING batch_id, queued, dead;
    END LOOP;
    dead_member_ct := dead;
    IF vtq._may_have_batch_waits() THEN
        SELECT _count_members.queued + coalesce(sum(w.queued), 0), _count_members.dead + coalesce(sum(w.dead), 0),
            _count_members.dropped + coalesce(sum(w.dropped), 0)
        INTO queued, dead, dropped
        FROM unnest(queues) AS q (name) CROSS JOIN LATERAL vtq._count_batch_waits(batch_id, q.name) AS w;
    END IF;
    IF recorded_dead_ct > dead_member_ct THEN
        dropped := dropped + vtq._deleted_dead_members(batch_id, recorded_dead_ct - dead_member_ct, total - queued - dead - dropped);
    END IF;
    succeeded := total - queued - dead - dropped;
END;
$$;

-- vtq._no_batch: raises the error for a batch that does not exist.
--   raises   VT009; 22023 for null
CREATE OR REPLACE FUNCTION vtq._no_batch(batch_id bigint)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF batch_id IS NULL THEN
        RAISE EXCEPTION 'batch_id is null, but must be the ID of a batch' USING ERRCODE = '22023';
    END IF;
    RAISE EXCEPTION 'batch % does not exist', batch_id USING ERRCODE = 'VT009', HINT = CASE
        WHEN to_regclass('vtq._shard') IS NOT NULL THEN format('This ID belongs to shard %s. ', batch_id >> 45) ELSE ''
    END || 'A batch is deleted 7 days after it has ended.';
END;
$$;
