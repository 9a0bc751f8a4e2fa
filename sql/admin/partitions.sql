-- The partitions of the archive: preparing them, dropping them, and resuming after suspended DDL.
-- vtq._archive_ahead creates them.

-- vtq._prepare_archive: creates the archive partitions that a queue is expected to need.
--   queue    queue name
--   writes   as vtq._archive_ahead; it takes no lock if nothing is missing
-- A queue with on_ack = delete gets no partitions in advance.
CREATE OR REPLACE FUNCTION vtq._prepare_archive(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET timezone = 'GMT'
AS $$
DECLARE
    setting vtq._queue := vtq._setting(queue);
    at timestamptz := clock_timestamp();
    is_needed boolean;
BEGIN
    is_needed := CASE
        WHEN to_regclass(vtq._partition_name(queue, 'infinity')) IS NULL THEN true
        WHEN NOT vtq._may_run_ddl(setting) THEN setting.archive_until <> 'infinity'
        WHEN vtq._is_overflow_in_use(queue) THEN setting.archive_until <= at
        WHEN setting.on_ack = 'delete'
            THEN setting.archive_until > at AND vtq._partition_end(queue, at::date) IS NULL
        WHEN setting.archive_until < at::date + 2 OR NOT isfinite(setting.archive_until) THEN true
        ELSE num_nulls(
            vtq._partition_end(queue, at::date), vtq._partition_end(queue, at::date + 1),
            vtq._partition_end(queue, setting.archive_until::date - 1)
        ) > 0
    END;
    IF is_needed THEN
        PERFORM vtq._archive_ahead(queue);
    END IF;
END;
$$;

-- vtq._prepare_suspension: runs the last DDL for queues whose automatic DDL has just been suspended.
--   queues   queue names; queues with auto_ddl = true are ignored
--   writes   as vtq._archive_ahead
-- Each new partition holds several locks until the transaction ends, and the server's lock table is limited. So
-- maintenance prepares the queues beyond the first 200.
CREATE OR REPLACE FUNCTION vtq._prepare_suspension(queues text[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    max_queues CONSTANT integer := 200;
    unprepared text[] := ARRAY(
        SELECT q.queue
        FROM vtq._queue AS q
        WHERE q.queue = ANY (queues) AND NOT q.auto_ddl AND vtq._needs_ddl(q.queue)
            AND to_regclass(format('vtq.%I', q.queue || '_archive')) IS NOT NULL
        ORDER BY q.queue
    );
BEGIN
    PERFORM vtq._archive_ahead(u.queue) FROM unnest(unprepared[:max_queues]) AS u (queue);
    IF cardinality(unprepared) > max_queues THEN
        RAISE WARNING '% queues still need one CREATE TABLE statement each before their DDL stops', cardinality(unprepared) - max_queues
            USING HINT = 'Run "vtq maintain" once.';
    END IF;
END;
$$;

-- vtq._needs_ddl: whether an archive cannot take the rows of all future days as it is.
CREATE OR REPLACE FUNCTION vtq._needs_ddl(queue text)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT to_regclass(vtq._partition_name($1, 'infinity')) IS NULL OR vtq._overflow_limit($1) IS NOT NULL
$$;

-- vtq._expire_archive: applies the archive's retention, by dropping partitions where that is possible.
--   setting, is_delegated   as in vtq._trim_archive
--   returns  the step's part of the result of vtq.maintain
-- A subscriber that may run no DDL receives the publisher's deletions.
CREATE OR REPLACE FUNCTION vtq._expire_archive(setting vtq._queue, is_delegated boolean)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    may_run_ddl CONSTANT boolean := vtq._may_run_ddl(setting);
    report jsonb := '{}';
BEGIN
    IF NOT setting.auto_ddl OR NOT may_run_ddl AND vtq._is_subscriber(setting.queue) THEN
        RETURN report;
    END IF;
    IF NOT may_run_ddl OR vtq._is_overflow_in_use(setting.queue) THEN
        -- Messages do not end in the order of their IDs, so a batch is rarely expired in full.
        IF vtq._delete_archived(setting, is_delegated) >= 1000 THEN
            report := '{"has_more": true}';
        END IF;
    END IF;
    IF may_run_ddl THEN
        report := report || jsonb_build_object('partitions_dropped', vtq._drop_archive(setting.queue, setting.archive_retention));
    END IF;
    RETURN report;
END;
$$;

-- vtq._delete_archived: deletes the expired messages among the 10000 lowest IDs of the archive.
--   setting, is_delegated, writes, raises   as in vtq._trim_archive
--   returns  how many were deleted
--   index    the primary key: the oldest rows have nearly the lowest IDs
CREATE OR REPLACE FUNCTION vtq._delete_archived(setting vtq._queue, is_delegated boolean)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    archive CONSTANT regclass := format('vtq.%I', setting.queue || '_archive');
    tables regclass[];
    deleted_ct bigint;
BEGIN
    IF setting.archive_retention IS NULL THEN
        RETURN 0;
    END IF;
    IF is_delegated THEN
        EXECUTE format('LOCK TABLE %s IN ROW EXCLUSIVE MODE', archive);
        tables := ARRAY(SELECT t.relid FROM pg_partition_tree(archive) AS t);
        PERFORM vtq._check_no_foreign_code(setting.queue, tables, tables);
    END IF;
    EXECUTE format($sql$
        DELETE FROM %1$s AS a
        WHERE a.archived_at < $1 AND a.msg_id <= (SELECT max(o.msg_id) FROM (SELECT l.msg_id FROM %1$s AS l ORDER BY l.msg_id LIMIT 10000) AS o)
    $sql$, archive) USING clock_timestamp() - setting.archive_retention;
    GET DIAGNOSTICS deleted_ct = ROW_COUNT;
    RETURN deleted_ct;
END;
$$;

-- vtq._drop_archive: drops the archive's partitions that are past their retention, and retires its overflow partition.
--   queue      queue name; its automatic DDL is not suspended
--   retention  how long an archived message is kept; null: indefinitely
--   returns  how many daily partitions were dropped
--   writes   vtq.<queue>_archive, vtq._queue
-- DROP needs a brief exclusive lock on the archive. Without that lock within 100 ms, the partitions stay until the next
-- call. A concurrent pg_dump would fail, and a standby would cancel its readers, so those postpone it for up to a day.
CREATE OR REPLACE FUNCTION vtq._drop_archive(queue text, retention interval)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '100ms'
SET timezone = 'GMT'
AS $$
DECLARE
    expired text[] := ARRAY(
        -- Retention counts from the end of a partition's day.
        SELECT p.partition::text FROM vtq._daily_partitions(queue) AS p WHERE p.day + 1 <= (clock_timestamp() - retention)::timestamp
    );
    -- A subscriber has no acknowledgements that could remove the constraint of vtq._retire_overflow at midnight.
    has_overflow boolean := vtq._is_overflow_in_use(queue) AND NOT vtq._is_subscriber(queue);
    previous record;
    is_overdue boolean;
BEGIN
    IF expired = '{}' AND NOT has_overflow THEN
        UPDATE vtq._queue AS q SET drop_postponed_at = NULL WHERE q.queue = _drop_archive.queue AND q.drop_postponed_at IS NOT NULL;
        RETURN 0;
    END IF;
    -- The row is locked before the archive, as in vtq._archive_ahead. Every maintenance updates the row, so its xmin is
    -- the transaction of the previous maintenance, or a later one.
    SELECT q.drop_postponed_at AS postponed_at, age(q.xmin) AS xids INTO previous
    FROM vtq._queue AS q
    WHERE q.queue = _drop_archive.queue AND q.auto_ddl
    FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    is_overdue := coalesce(previous.postponed_at < clock_timestamp() - interval '1 day', false);
    -- Feedback arrives with a delay. So a standby is known to be idle only when its horizon has passed the previous
    -- maintenance, which found the partitions expired.
    IF NOT is_overdue AND (
        vtq._is_backup_running()
        OR EXISTS (SELECT FROM vtq._standbys() AS s WHERE s.is_connected AND (previous.postponed_at IS NULL OR s.xids >= previous.xids))
    ) THEN
        UPDATE vtq._queue AS q
        SET drop_postponed_at = coalesce(q.drop_postponed_at, clock_timestamp())
        WHERE q.queue = _drop_archive.queue;
        RETURN 0;
    END IF;
    IF has_overflow THEN
        PERFORM vtq._retire_overflow(queue);
    END IF;
    IF expired <> '{}' THEN
        EXECUTE format('DROP TABLE %s', array_to_string(expired, ', '));
    END IF;
    -- A backup may have started during the wait for the lock.
    IF NOT is_overdue AND vtq._is_backup_running() THEN
        RAISE lock_not_available;
    END IF;
    UPDATE vtq._queue AS q SET drop_postponed_at = NULL WHERE q.queue = _drop_archive.queue;
    RETURN cardinality(expired);
EXCEPTION WHEN lock_not_available THEN
    RETURN 0;
END;
$$;

-- vtq._trim_archive: deletes the expired days of a partition that spans several days.
--   setting       the queue's catalog row
--   is_delegated  whether this runs as the owner on behalf of another role
--   writes   vtq.<queue>_archive
--   raises   as vtq._check_no_foreign_code
-- The DELETE scans the partition. So it runs only in the first maintenance after a day has expired, and a partition larger
-- than 128 MB is kept until its last day expires. The current partition is skipped, because vtq.throughput expects the
-- newest rows on its last pages.
CREATE OR REPLACE FUNCTION vtq._trim_archive(setting vtq._queue, is_delegated boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET timezone = 'GMT'
AS $$
DECLARE
    first_kept date := clock_timestamp() - setting.archive_retention;
    last_day date;
    partition regclass;
BEGIN
    IF first_kept IS NULL OR (setting.maintained_at - setting.archive_retention)::date = first_kept THEN
        RETURN;
    END IF;
    last_day := vtq._partition_end(setting.queue, first_kept - 1);
    IF (last_day >= first_kept AND last_day < clock_timestamp()::date) IS NOT TRUE THEN
        RETURN;
    END IF;
    partition := vtq._partition_name(setting.queue, last_day);
    IF pg_relation_size(partition) > 128 * 1024 * 1024 THEN
        RETURN;
    END IF;
    IF is_delegated THEN
        EXECUTE format('LOCK TABLE %s IN ROW EXCLUSIVE MODE', partition);
        PERFORM vtq._check_no_foreign_code(setting.queue, ARRAY[partition], ARRAY[partition]);
    END IF;
    EXECUTE format('DELETE FROM ONLY %s AS a WHERE a.archived_at < $1', partition) USING first_kept::timestamptz;
END;
$$;

-- vtq._retire_overflow: replaces an overflow partition that is in use with an empty one, and resumes the daily partitions.
--   queue    queue name; the caller has locked its row in vtq._queue
--   writes   vtq.<queue>_archive, vtq._queue.archive_until
-- An overflow partition with rows becomes today's partition, with a range of several days. This takes two calls, so
-- that its rows are not scanned under an exclusive lock. The first call adds a constraint, and the second validates it.
-- If midnight passes in between, vtq._archive_ahead removes the constraint again.
CREATE OR REPLACE FUNCTION vtq._retire_overflow(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET timezone = 'GMT'
SET datestyle = 'ISO'
AS $$
DECLARE
    archive text := format('vtq.%I', queue || '_archive');
    overflow text := vtq._partition_name(queue, 'infinity');
    day_limit CONSTANT text := pg_get_constraintdef(vtq._overflow_limit(queue));
    starts_at timestamptz := coalesce(
        vtq._partition_start(overflow::regclass), (SELECT max(p.day) + 1 FROM vtq._daily_partitions(queue) AS p), '-infinity'
    );
    ends_at timestamptz;
    is_scattered boolean;
    last_day text;
BEGIN
    IF pg_relation_size(overflow) = 0 THEN
        EXECUTE format('LOCK TABLE ONLY %s, %s IN ACCESS EXCLUSIVE MODE', archive, overflow);
    END IF;
    IF pg_relation_size(overflow) = 0 THEN
        EXECUTE format('DROP TABLE %s', overflow);
        ends_at := starts_at;
    ELSIF day_limit IS NULL THEN
        -- No range covers rows on both sides of a daily partition. They stay until they or that partition have expired.
        EXECUTE format('SELECT EXISTS (SELECT FROM %s AS a WHERE a.archived_at < $1)', overflow) INTO is_scattered USING starts_at;
        IF is_scattered OR starts_at > clock_timestamp() AND vtq._partition_end(queue, clock_timestamp()::date) IS NULL THEN
            RETURN;
        END IF;
        EXECUTE format('SELECT greatest(max(a.archived_at), clock_timestamp(), $1)::date + 1 FROM %s AS a', overflow) INTO ends_at USING starts_at;
        EXECUTE format('ALTER TABLE %s ADD CONSTRAINT day CHECK (archived_at >= %L AND archived_at < %L) NOT VALID', overflow, starts_at, ends_at);
    ELSE
        starts_at := split_part(day_limit, chr(39), 2);
        ends_at := split_part(day_limit, chr(39), 4);
        last_day := vtq._partition_name(queue, ends_at::date - 1);
        EXECUTE format(
            'ALTER TABLE %2$s VALIDATE CONSTRAINT day;'
            'ALTER TABLE %1$s DETACH PARTITION %2$s;'
            'ALTER TABLE %2$s RENAME TO %3$I;'
            'ALTER TABLE %1$s ATTACH PARTITION %4$s FOR VALUES FROM (%5$L) TO (%6$L)',
            archive, overflow, (parse_ident(last_day))[2], last_day, starts_at, ends_at
        );
    END IF;
    UPDATE vtq._queue AS q SET archive_until = ends_at WHERE q.queue = _retire_overflow.queue;
    -- A concurrent transaction may have seen the old archive_until, so today must be covered even with on_ack = delete.
    PERFORM vtq._archive_ahead(queue);
END;
$$;

-- vtq._is_backup_running: whether pg_dump is running in this database.
-- pg_dump takes its snapshot before it locks the tables, so a lock on a table does not detect it early enough. It is
-- recognised by its application name, or by its lock on pg_extension, which it reads before it lists the tables.
CREATE OR REPLACE FUNCTION vtq._is_backup_running()
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- pg_stat_activity is otherwise cached until the transaction ends.
    PERFORM pg_stat_clear_snapshot();
    RETURN EXISTS (
        SELECT FROM pg_catalog.pg_stat_activity AS a
        WHERE a.datname = current_database() AND a.pid <> pg_backend_pid()
            AND (
                a.application_name = 'pg_dump'
                OR a.backend_xmin IS NOT NULL AND a.pid IN (
                    SELECT l.pid FROM pg_catalog.pg_locks AS l
                    WHERE l.relation = 'pg_catalog.pg_extension'::regclass AND l.mode = 'AccessShareLock'
                )
            )
    );
END;
$$;

-- vtq._standbys: the standbys whose hot_standby_feedback keeps vacuum from removing rows.
--   returns  name: its application name; null while it is disconnected · slot: its replication slot, if it has one ·
--            is_connected · xids: the age of its horizon, in transactions
CREATE OR REPLACE FUNCTION vtq._standbys()
RETURNS TABLE (name text, slot text, is_connected boolean, xids integer)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT a.application_name, s.slot_name::text, s.active, age(s.xmin)
    FROM pg_catalog.pg_replication_slots AS s
    LEFT JOIN pg_catalog.pg_stat_activity AS a ON a.pid = s.active_pid
    WHERE s.xmin IS NOT NULL
    UNION ALL
    -- Without a slot, the feedback is the xmin of the WAL sender, which is connected to no database. A client that is
    -- still connecting has no database either, and neither has the autovacuum launcher.
    SELECT a.application_name, NULL, true, age(a.backend_xmin)
    FROM pg_catalog.pg_stat_activity AS a
    WHERE a.datid IS NULL AND a.backend_xmin IS NOT NULL AND a.pid IN (SELECT r.pid FROM pg_catalog.pg_stat_replication AS r)
$$;
