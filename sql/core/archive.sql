-- Finished messages, in vtq.<queue>_archive, and the partitions that an insert needs.

-- vtq._archive_insert_v2: the statement that puts messages into the archive. Only sql/per_queue/ack.sql has its own.
--   queue           queue name, checked
--   at              the archive time, as an expression
--   headers         their headers, as an expression about a row r
--   superseded_by   the newer copy that superseded them, as an expression; default: they were completed
--   returns  SQL about a CTE removed, which has the columns of vtq.<queue> that the archive has as well
-- It is embedded in other statements as text, so that a single statement both deletes and archives a message.
CREATE OR REPLACE FUNCTION vtq._archive_insert_v2(
    queue text,
    at text,
    headers text DEFAULT 'r.headers',
    superseded_by text DEFAULT 'NULL'
)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT format($sql$INSERT INTO vtq.%1$I (
                            msg_id, archived_at, enqueued_at, last_read_at, read_ct, refunded_ct, priority, unique_key,
                            unique_kind, group_key, exclusive_key, max_attempts, policy, headers, message, superseded_by
                        )
                        SELECT r.msg_id, %2$s, r.enqueued_at, r.last_read_at, r.read_ct, r.refunded_ct, r.priority,
                            r.unique_key, r.unique_kind, r.group_key, r.exclusive_key, r.max_attempts, r.policy, %3$s,
                            coalesce(r.message, 'null'), %4$s
                        FROM removed AS r$sql$, queue || '_archive', at, headers, superseded_by)
$$;

-- vtq._archive_ahead: makes sure that the archive has a partition for the current time.
--   queue    queue name
--   writes   vtq._queue.archive_until; the overflow partition if it is missing; as vtq._create_daily_partitions, unless
--            DDL is not allowed, or the overflow partition is in use
-- SECURITY DEFINER, because an ack may be the first to need today's partition, and the role that acks does not own the
-- tables. The only input is the name of an existing queue. pg_temp is last in the path: otherwise the caller's
-- temporary types would come first, and their checks would run as the owner
-- (https://www.postgresql.org/docs/current/sql-createfunction.html#SQL-CREATEFUNCTION-SECURITY).
CREATE OR REPLACE FUNCTION vtq._archive_ahead(queue text)
RETURNS void
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET client_min_messages = warning
SET timezone = 'GMT'
AS $$
DECLARE
    overflow text := vtq._partition_name(queue, 'infinity');
    setting vtq._queue;
    may_run_ddl boolean;
    end_day date := 'infinity';
BEGIN
    -- The row lock admits one session at a time. The table lock makes the previous session's partitions visible.
    PERFORM FROM vtq._queue AS q WHERE q.queue = _archive_ahead.queue FOR NO KEY UPDATE;
    setting := vtq._setting(queue);
    EXECUTE format('LOCK TABLE ONLY vtq.%I IN SHARE UPDATE EXCLUSIVE MODE', queue || '_archive');
    may_run_ddl := vtq._may_run_ddl(setting);
    PERFORM vtq._create_overflow(queue);
    IF vtq._overflow_limit(queue) IS NOT NULL THEN
        IF may_run_ddl AND setting.archive_until > clock_timestamp() THEN
            RETURN;
        END IF;
        EXECUTE format('ALTER TABLE %s DROP CONSTRAINT day', overflow);
    ELSIF may_run_ddl AND NOT vtq._is_overflow_in_use(queue) THEN
        end_day := vtq._create_daily_partitions(setting);
    END IF;
    -- A running subscriber receives the publisher's value.
    UPDATE vtq._queue AS q SET archive_until = end_day
    WHERE q.queue = _archive_ahead.queue AND q.archive_until <> end_day
        AND NOT EXISTS (SELECT FROM vtq._subscriptions(q.queue) AS s WHERE s.is_enabled);
END;
$$;

-- vtq._create_daily_partitions: creates the partitions for today and, with on_ack = archive, for tomorrow.
--   setting  the queue's catalog row, locked. A new archive gets only today's partition
--   returns  the first day without a partition; infinity if the overflow partition has to take the rows for now
-- ATTACH locks the overflow partition, so it waits for pg_dump, and the archive's readers wait behind it.
CREATE OR REPLACE FUNCTION vtq._create_daily_partitions(setting vtq._queue)
RETURNS date
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '100ms'
SET timezone = 'GMT'
AS $$
DECLARE
    needed_day CONSTANT date := clock_timestamp()::date + (setting.on_ack = 'archive' AND setting.archive_until <> '-infinity')::integer;
    -- The caller may have read the clock just before midnight.
    end_day date := greatest(statement_timestamp(), clock_timestamp() - interval '1 min');
    last_day date;
BEGIN
    -- Partitions that already exist beyond the needed day count too.
    LOOP
        last_day := vtq._partition_end(setting.queue, end_day);
        IF last_day IS NULL THEN
            EXIT WHEN end_day > needed_day;
            -- A partition can span several days only if no later one exists.
            SELECT CASE WHEN count(*) = 0 THEN end_day + vtq._partition_days(setting) - 1 ELSE end_day END INTO last_day
            FROM vtq._daily_partitions(setting.queue) AS p
            WHERE p.day > end_day;
            PERFORM vtq._create_partition(setting.queue, vtq._partition_name(setting.queue, last_day), end_day, last_day + 1);
        END IF;
        end_day := last_day + 1;
    END LOOP;
    RETURN end_day;
-- The constraint fails if a concurrent transaction has put a row of that day into the overflow partition.
EXCEPTION WHEN lock_not_available OR check_violation THEN
    RETURN 'infinity';
END;
$$;

-- vtq._has_many_queues: whether the database has more than 200 queues, so that the server's lock table becomes a limit.
CREATE OR REPLACE FUNCTION vtq._has_many_queues()
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM vtq._queue OFFSET 200);
END;
$$;

-- vtq._partition_days: the number of days that the archive's next partition spans.
--   setting  the queue's catalog row
-- pg_dump locks every partition. So in a database with many queues, an archive smaller than 64 MB gets partitions that
-- span its retention, up to 31 days, and has three of them at most. vtq._trim_archive deletes their expired days.
CREATE OR REPLACE FUNCTION vtq._partition_days(setting vtq._queue)
RETURNS integer
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE
        WHEN NOT vtq._has_many_queues() THEN 1
        -- The sum is null for a new archive, whose volume is unknown.
        WHEN (SELECT sum(pg_total_relation_size(p.partition)) FROM vtq._daily_partitions(setting.queue) AS p) < 64 * 1024 * 1024
            THEN greatest(1, least(31, floor(extract(epoch FROM setting.archive_retention) / 86400)))::integer
        ELSE 1
    END
$$;

-- vtq._create_partition: adds a partition to the archive.
--   queue, name          queue name; the partition's qualified name
--   starts_at, ends_at   its range; both null for the default partition
-- The partition is created as a separate table and then attached, which blocks neither readers nor writers of the
-- archive; CREATE TABLE ... PARTITION OF would (https://www.postgresql.org/docs/current/sql-altertable.html).
CREATE OR REPLACE FUNCTION vtq._create_partition(queue text, name text, starts_at timestamptz, ends_at timestamptz)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    archive regclass := format('vtq.%I', queue || '_archive');
BEGIN
    PERFORM vtq._check_plain(archive);
    EXECUTE format(
        'CREATE TABLE %1$s (LIKE %2$s INCLUDING ALL) WITH (vacuum_truncate = false, toast.vacuum_truncate = false);'
        'ALTER TABLE %2$s ATTACH PARTITION %1$s %3$s',
        name, archive, CASE WHEN starts_at IS NULL THEN 'DEFAULT' ELSE format('FOR VALUES FROM (%L) TO (%L)', starts_at, ends_at) END
    );
END;
$$;

-- vtq._partition_name: the qualified name of the partition that ends with a day (UTC); for 'infinity', the overflow partition.
-- A leading "_" keeps partitions out of \dt vtq.<queue>*, and no queue's name contains a ".".
CREATE OR REPLACE FUNCTION vtq._partition_name(queue text, day date)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT format('vtq.%I', '_' || $1 || '.' || CASE WHEN isfinite($2) THEN to_char($2::timestamp, 'YYYYMMDD') ELSE 'overflow' END)
$$;

-- vtq._partition_end: the last day of the partition that contains a day (UTC).
--   returns  null if there is none. The overflow partition does not count
CREATE OR REPLACE FUNCTION vtq._partition_end(queue text, day date)
RETURNS date
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF to_regclass(vtq._partition_name(queue, day)) IS NOT NULL THEN
        RETURN day;
    END IF;
    RETURN (
        SELECT min(p.day) FROM vtq._daily_partitions(queue) AS p
        WHERE p.day > _partition_end.day AND vtq._partition_start(p.partition) <= _partition_end.day
    );
END;
$$;

-- vtq._partition_start: the first day (UTC) of a partition of an archive; null for the default partition.
CREATE OR REPLACE FUNCTION vtq._partition_start(partition regclass)
RETURNS date
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET timezone = 'GMT'
SET datestyle = 'ISO'
AS $$
BEGIN
    -- With the partition's OID as its second argument, pg_get_expr would wait for a lock on it.
    RETURN (
        SELECT nullif(split_part(pg_get_expr(c.relpartbound, 0), chr(39), 2), '')::timestamptz::date
        FROM pg_catalog.pg_class AS c WHERE c.oid = partition
    );
END;
$$;

-- vtq._partition_for: the partition that contains a day (UTC), or else the overflow partition; null if neither exists.
CREATE OR REPLACE FUNCTION vtq._partition_for(queue text, day date)
RETURNS regclass
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN to_regclass(vtq._partition_name(queue, coalesce(vtq._partition_end(queue, day), 'infinity')));
END;
$$;

-- vtq._daily_partitions: the archive's partitions that are named after a day, each with its last day.
-- Partitions that a user has attached under other names are not listed.
CREATE OR REPLACE FUNCTION vtq._daily_partitions(queue text)
RETURNS TABLE (partition regclass, day date)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT c.oid::regclass, right(c.relname, 8)::date
    FROM pg_catalog.pg_inherits AS i
    JOIN pg_catalog.pg_class AS c ON c.oid = i.inhrelid
    WHERE i.inhparent = to_regclass(format('vtq.%I', $1 || '_archive')) AND c.relname ~ '[.][0-9]{8}$'
$$;

-- vtq._check_plain: raises an error if a table belongs to another role and its definition contains code.
--   relation  the table
--   raises   42501; 25001 unless under READ COMMITTED, since an older snapshot might not show the code
-- PostgreSQL evaluates constant parts of an index predicate while it builds the index, with the privileges of the role that
-- makes the copy. An archive built by vtq.create_queue has no expressions. The lock keeps new ones out until the
-- transaction ends.
CREATE OR REPLACE FUNCTION vtq._check_plain(relation regclass)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    owner_name name := (SELECT pg_get_userbyid(c.relowner) FROM pg_catalog.pg_class AS c WHERE c.oid = relation);
BEGIN
    IF owner_name = current_user THEN
        RETURN;
    END IF;
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'table % belongs to role "%", so this can only be done under READ COMMITTED', relation, owner_name
            USING ERRCODE = '25001';
    END IF;
    EXECUTE format('LOCK TABLE ONLY %s IN SHARE UPDATE EXCLUSIVE MODE', relation);
    IF EXISTS (
        SELECT FROM pg_catalog.pg_index AS i WHERE i.indrelid = relation AND (i.indexprs IS NOT NULL OR i.indpred IS NOT NULL)
        UNION ALL
        SELECT FROM pg_catalog.pg_constraint AS k WHERE k.conrelid = relation AND k.contype = 'c'
        UNION ALL
        SELECT FROM pg_catalog.pg_attrdef AS d WHERE d.adrelid = relation
        UNION ALL
        SELECT FROM pg_catalog.pg_partitioned_table AS p WHERE p.partrelid = relation AND p.partexprs IS NOT NULL
        UNION ALL
        SELECT FROM pg_catalog.pg_attribute AS a JOIN pg_catalog.pg_type AS t ON t.oid = a.atttypid
        WHERE a.attrelid = relation AND t.typnamespace <> 'pg_catalog'::regnamespace
    ) THEN
        RAISE EXCEPTION 'table % belongs to role "%" and has custom expressions or types, which would run as role "%"',
            relation, owner_name, current_user USING ERRCODE = '42501';
    END IF;
END;
$$;
