-- Maintenance, which keeps a queue's tables small.

-- vtq.maintain: applies a queue's retention, creates its archive partitions, and compacts its table.
--   queue    queue name
--   returns  {"ran", "partitions_dropped", "attempts_removed", "dead_removed", "compacted", "compaction"}; ran is false
--            when another session is maintaining the queue
--   writes   the tables of the queue, vtq._queue, vtq._taken, vtq._figure
--   raises   VT001; 42501 for a role that neither owns the queue nor may work in it
-- Every worker calls this periodically; an advisory lock lets one session at a time run it. Rows are deleted in batches
-- of 10000, so that no call holds its locks for long: call it again while attempts_removed or dead_removed is 10000.
CREATE OR REPLACE FUNCTION vtq.maintain(queue text)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    setting vtq._queue;
    dead_ct bigint := 0;
    report jsonb;
    is_owner boolean;
BEGIN
    setting := vtq._setting(queue);
    is_owner := coalesce((
        SELECT pg_has_role(c.relowner, 'USAGE') FROM pg_catalog.pg_class AS c WHERE c.oid = to_regclass(format('vtq.%I', queue))
    ), true);
    IF NOT is_owner THEN
        PERFORM vtq._check_worker(queue, current_user);
    END IF;
    IF NOT pg_try_advisory_xact_lock(hashtextextended('vtq.maintain.' || queue, 0)) THEN
        RETURN jsonb_build_object('ran', false);
    END IF;

    -- Runs with the caller's rights. With the owner's, a role that may write dead letters could insert a huge msg_id
    -- and so exhaust the sequence.
    PERFORM vtq._advance_ids(queue);
    PERFORM vtq._archive_ahead(queue);
    -- A queue whose table of dead letters is missing is maintained all the same.
    IF setting.dlq_retention IS NOT NULL AND to_regclass(format('vtq.%I', queue || '_dlq')) IS NOT NULL THEN
        dead_ct := vtq.dlq_purge(queue, older_than => setting.dlq_retention);
    END IF;
    PERFORM vtq._fix_priority(queue);
    -- Last, because compaction locks the queue until the transaction ends.
    report := CASE WHEN is_owner THEN vtq._maintain_tables(queue) ELSE vtq._maintain_tables_as_owner(queue) END;
    RETURN report || jsonb_build_object('ran', true, 'dead_removed', dead_ct);
END;
$$;

COMMENT ON FUNCTION vtq.maintain(text) IS 'Retention, archive partitions and compaction of a queue. Workers call it; so may you.';

-- vtq._maintain_tables: the part of vtq.maintain that needs the rights of the queue's owner.
--   queue    queue name; the retentions are those of its row in the catalogue, whichever role asks
--   returns  {"partitions_dropped", "attempts_removed", "compacted", "compaction"}, as in vtq.maintain
--   writes   vtq.<queue>, its attempts, its archive and vtq._<queue>_removed; vtq._queue, vtq._taken, vtq._figure
-- Its only inputs are the queue's name and vtq._queue, so a caller cannot choose what is removed.
CREATE OR REPLACE FUNCTION vtq._maintain_tables(queue text)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    setting vtq._queue;
    dropped_ct bigint;
    attempts_ct bigint := 0;
    compaction text;
BEGIN
    SELECT q.* INTO setting FROM vtq._queue AS q WHERE q.queue = _maintain_tables.queue;
    dropped_ct := vtq._drop_archive(queue, setting.archive_retention);
    -- Without the table of dead letters it is not known whether the message of an attempt is dead or gone.
    IF setting.attempts_retention IS NOT NULL AND to_regclass(format('vtq.%I', queue || '_dlq')) IS NOT NULL THEN
        attempts_ct := vtq._remove_attempts(queue, setting.attempts_retention);
    END IF;
    PERFORM vtq._remove_taken(queue);
    PERFORM vtq._remove_figures(queue);
    PERFORM vtq._forget_removed(queue);
    compaction := vtq._compact(queue);
    UPDATE vtq._queue AS q SET maintained_at = clock_timestamp() WHERE q.queue = _maintain_tables.queue;
    RETURN jsonb_build_object(
        'partitions_dropped', dropped_ct,
        'attempts_removed', attempts_ct,
        'compacted', compaction = 'done',
        'compaction', compaction
    );
END;
$$;

-- vtq._maintain_tables_as_owner: runs vtq._maintain_tables for a role that may work in the queue but does not own it.
--   queue    queue name
--   returns, writes   as vtq._maintain_tables
--   raises   as vtq._check_worker and vtq._lock_own; 55P03 when another session is maintaining the queue
CREATE OR REPLACE FUNCTION vtq._maintain_tables_as_owner(queue text)
RETURNS jsonb
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET client_min_messages = warning
AS $$
BEGIN
    PERFORM vtq._check_worker(queue, vtq._caller());
    PERFORM vtq._lock_own(queue);
    -- vtq.maintain holds this lock already. A caller that comes here directly may not hold it.
    IF NOT pg_try_advisory_xact_lock(hashtextextended('vtq.maintain.' || queue, 0)) THEN
        RAISE EXCEPTION 'another session is maintaining queue "%"', queue USING ERRCODE = '55P03';
    END IF;
    RETURN vtq._maintain_tables(queue);
END;
$$;

-- vtq._compact: gives back the space of dead rows that vacuum cannot remove.
--   queue    queue name
--   returns  'done', or why not: 'small' · 'old snapshot' · 'recent' · 'many live rows' · 'busy'
--   writes   vtq.<queue>: its live rows are copied aside, the table truncated, the rows put back; vtq._queue
-- Vacuum keeps rows that an old snapshot may still see; TRUNCATE does not. So a transaction left open somewhere in the
-- cluster bloats a busy queue without bound, unless the table is truncated. If that transaction reads the queue
-- afterwards, it sees an empty table (https://www.postgresql.org/docs/current/mvcc-caveats.html). A running backup
-- holds a lock on the table, and this function then gives up.
CREATE OR REPLACE FUNCTION vtq._compact(queue text)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '100ms'
AS $$
DECLARE
    live regclass := format('vtq.%I', queue)::regclass;
    -- Moving a row costs about what sending it cost; 2000 of them take some tens of milliseconds.
    most_rows CONSTANT integer := 2000;
    least_bytes CONSTANT bigint := 16 * 1024 * 1024;
    rows_found integer;
    bytes_live bigint;
BEGIN
    IF pg_relation_size(live) < least_bytes THEN
        RETURN 'small';
    END IF;
    -- The copy would miss what was sent since the transaction's snapshot, and bring back what was settled since.
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RETURN 'old snapshot';
    END IF;
    IF EXISTS (
        SELECT FROM vtq._queue AS q
        WHERE q.queue = _compact.queue AND q.compacted_at > clock_timestamp() - interval '10 s'
    ) THEN
        RETURN 'recent';
    END IF;
    -- Counted before the lock is asked for, and again under it.
    EXECUTE format('SELECT count(*) FROM (SELECT FROM %s LIMIT %s) AS m', live, most_rows + 1) INTO rows_found;
    IF rows_found > most_rows THEN
        RETURN 'many live rows';
    END IF;
    BEGIN
        EXECUTE format('LOCK TABLE %s IN ACCESS EXCLUSIVE MODE', live);
    EXCEPTION WHEN lock_not_available THEN
        RETURN 'busy';
    END;
    EXECUTE format('CREATE TEMPORARY TABLE _vtq_aside ON COMMIT DROP AS SELECT * FROM %s LIMIT %s', live, most_rows + 1);
    SELECT count(*), coalesce(sum(pg_column_size(a.message)), 0) INTO rows_found, bytes_live
    FROM pg_temp._vtq_aside AS a;
    IF rows_found > most_rows OR bytes_live * 4 > pg_total_relation_size(live) THEN
        DROP TABLE pg_temp._vtq_aside;
        RETURN 'many live rows';
    END IF;
    EXECUTE format('TRUNCATE %s', live);
    EXECUTE format('INSERT INTO %s OVERRIDING SYSTEM VALUE SELECT * FROM pg_temp._vtq_aside', live);
    DROP TABLE pg_temp._vtq_aside;
    UPDATE vtq._queue AS q
    SET compacted_at = clock_timestamp(), compaction_ct = q.compaction_ct + 1
    WHERE q.queue = _compact.queue;
    RETURN 'done';
END;
$$;

-- vtq._drop_archive: drops the archive's daily partitions that are past their retention.
--   queue      queue name
--   retention  how long a settled message is kept; null: for ever
--   returns  how many partitions were dropped
--   writes   vtq.<queue>_archive
-- DROP needs a brief exclusive lock on the archive. Without that lock within 100 ms, the partition stays until next time.
CREATE OR REPLACE FUNCTION vtq._drop_archive(queue text, retention interval)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '100ms'
SET timezone = 'UTC'
AS $$
DECLARE
    partition regclass;
    dropped_ct bigint := 0;
BEGIN
    FOR partition IN
        SELECT p.oid::regclass
        FROM (
            SELECT c.oid, c.relname
            FROM pg_catalog.pg_inherits AS i
            JOIN pg_catalog.pg_class AS c ON c.oid = i.inhrelid
            WHERE i.inhparent = to_regclass(format('vtq.%I', queue || '_archive'))
            -- Keeps the names of all other tables away from the cast below, whatever the plan.
            OFFSET 0
        ) AS p
        -- The name's last eight digits are the partition's day, and retention counts from the end of that day.
        -- Partitions that a user has attached under other names are left alone.
        WHERE CASE WHEN p.relname ~ '[.][0-9]{8}$'
            THEN right(p.relname, 8)::date + 1 <= (clock_timestamp() - retention)::timestamp END
        ORDER BY p.relname
    LOOP
        BEGIN
            EXECUTE format('DROP TABLE %s', partition);
            dropped_ct := dropped_ct + 1;
        EXCEPTION WHEN lock_not_available THEN
            RETURN dropped_ct;
        END;
    END LOOP;
    RETURN dropped_ct;
END;
$$;

-- vtq._remove_attempts: removes attempts that are past their retention.
--   queue      queue name
--   retention  how long an attempt is kept
--   returns  how many were removed, at most 10000
--   writes   vtq.<queue>_attempts
--   index    _<queue>_attempts_age
-- The attempts of a live message or of a dead letter are kept, because they explain its state.
CREATE OR REPLACE FUNCTION vtq._remove_attempts(queue text, retention interval)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    removed_ct bigint;
BEGIN
    EXECUTE format($sql$
        DELETE FROM vtq.%1$I AS a
        WHERE a.ctid = ANY (ARRAY(
            SELECT p.ctid
            FROM vtq.%1$I AS p
            WHERE p.ended_at < $1
                AND NOT EXISTS (SELECT FROM vtq.%2$I AS m WHERE m.msg_id = p.msg_id)
                AND NOT EXISTS (SELECT FROM vtq.%3$I AS d WHERE d.msg_id = p.msg_id)
            ORDER BY p.ended_at
            LIMIT 10000
        ))
    $sql$, queue || '_attempts', queue, queue || '_dlq')
    USING clock_timestamp() - retention;
    GET DIAGNOSTICS removed_ct = ROW_COUNT;
    RETURN removed_ct;
END;
$$;

-- vtq._remove_taken: removes unique keys of messages that succeeded, once they no longer matter to other messages.
--   queue    queue name
--   writes   vtq._taken, up to 10000 rows
--   index    _taken_until, _<queue>_freed
-- A row can go when its key is no longer taken and no older copy of the message is left for it to supersede.
CREATE OR REPLACE FUNCTION vtq._remove_taken(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    EXECUTE format($sql$
        DELETE FROM vtq._taken AS t
        WHERE t.ctid = ANY (ARRAY(
            SELECT p.ctid
            FROM vtq._taken AS p
            WHERE p.queue = $1 AND p.until <= $2
                AND NOT EXISTS (
                    SELECT FROM vtq.%1$I AS o
                    WHERE o.unique_key = p.unique_key AND o.is_key_free AND o.msg_id < p.msg_id
                )
            LIMIT 10000
            FOR UPDATE SKIP LOCKED
        ))
    $sql$, queue) USING queue, clock_timestamp();
END;
$$;

-- vtq._fix_priority: moves messages whose priority is not a level of the queue to the last level, where readers find them.
--   queue    queue name
--   returns  how many were changed
--   writes   vtq.<queue>
--   index    _<queue>_line: one probe above, below and between the levels
-- Such messages come from a plain INSERT, or from a send that raced with vtq.set_queue.
CREATE OR REPLACE FUNCTION vtq._fix_priority(queue text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    changed_ct bigint;
BEGIN
    EXECUTE format($sql$
        UPDATE vtq.%1$I AS m
        SET priority = (SELECT q.priorities[array_upper(q.priorities, 1)] FROM vtq._queue AS q WHERE q.queue = $1)
        WHERE m.ctid = ANY (ARRAY(
            SELECT s.ctid
            FROM (
                SELECT lag(l.level) OVER (ORDER BY l.level) AS below, l.level AS above
                FROM (
                    SELECT unnest(q.priorities)::integer AS level FROM vtq._queue AS q WHERE q.queue = $1
                    UNION ALL
                    SELECT 32768
                ) AS l
            ) AS gap
            CROSS JOIN LATERAL (
                SELECT r.ctid
                FROM vtq.%1$I AS r
                WHERE r.priority > coalesce(gap.below, -32769) AND r.priority < gap.above
                LIMIT 1000
                FOR UPDATE SKIP LOCKED
            ) AS s
        ))
    $sql$, queue) USING queue;
    GET DIAGNOSTICS changed_ct = ROW_COUNT;
    RETURN changed_ct;
END;
$$;
