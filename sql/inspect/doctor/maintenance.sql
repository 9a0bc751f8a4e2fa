-- Doctor findings about maintenance and table growth.

-- Finding table.no_retention: A large table has no retention.
-- Finding table.mostly_empty: Most of a table is unused space.
-- Finding table.not_vacuumed: A table has many dead rows.
-- Finding maintenance.step_failed: A step of maintenance has failed.
-- Finding maintenance.subscribed: A logical subscription keeps retention from being applied.
-- Finding maintenance.overdue: Maintenance does not run, so retention is not applied.
-- Finding maintenance.ddl_pending: Automatic DDL is suspended, and the archive has no overflow partition yet.
-- Finding maintenance.ddl_suspended: Automatic DDL is suspended, so the archive grows.
-- Finding maintenance.compaction_skipped: Compaction is enabled, but cannot run.
-- Finding setting.lock_table: `max_locks_per_transaction` is too low for the number of queues.
-- Finding vacuum.blocked: A transaction, a replication slot or a standby keeps vacuum from removing rows.
-- Finding vacuum.cause_not_visible: The role may not see what blocks vacuum.

-- vtq._doctor_storage: tables of a queue that grow: no retention, no maintenance, no vacuum.
--   queue    queue name
--   returns  as vtq._diagnose
-- Rows are not counted: their numbers come from PostgreSQL's statistics.
CREATE OR REPLACE FUNCTION vtq._doctor_storage(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    row_threshold CONSTANT integer := 10000;
    large CONSTANT bigint := 1024 * 1024 * 1024;
    setting vtq._queue;
    live regclass := to_regclass(format('vtq.%I', queue));
    live_ct bigint := pg_stat_get_live_tuples(live);
    dead_ct bigint := pg_stat_get_dead_tuples(live);
    vacuumed_at timestamptz := greatest(pg_stat_get_last_vacuum_time(live), pg_stat_get_last_autovacuum_time(live));
BEGIN
    SELECT q.* INTO setting FROM vtq._queue AS q WHERE q.queue = _doctor_storage.queue;
    -- Dead letters are kept indefinitely by default. The archive and the attempts have a retention unless it was
    -- turned off.
    RETURN QUERY
    SELECT 'table.no_retention', t.severity, format('table vtq.%I', queue || t.suffix),
        format('it has %s rows in %s and keeps them indefinitely, because %s is none. Set a retention to delete older rows', s.row_ct, pg_size_pretty(s.bytes), t.option),
        format('SELECT vtq.set_queue(%L, ''{"%s": "90 days"}'');', queue, t.option)
    FROM (VALUES
        ('_dlq', 'dlq_retention', setting.dlq_retention, 'warning'),
        ('_attempts', 'attempts_retention', setting.attempts_retention, 'note'),
        ('_archive', 'archive_retention', setting.archive_retention, 'note')
    ) AS t (suffix, option, keeps, severity)
    CROSS JOIN LATERAL (
        SELECT sum(greatest(pg_stat_get_live_tuples(c.oid), c.reltuples::bigint)) AS row_ct, sum(pg_total_relation_size(c.oid)) AS bytes
        FROM (
            SELECT to_regclass(format('vtq.%I', queue || t.suffix)) AS relation
            UNION
            SELECT p.relid FROM pg_partition_tree(to_regclass(format('vtq.%I', queue || t.suffix))) AS p
        ) AS r
        JOIN pg_catalog.pg_class AS c ON c.oid = r.relation AND c.relkind = 'r'
    ) AS s
    WHERE t.keeps IS NULL AND (s.row_ct >= row_threshold OR s.bytes >= large);

    RETURN QUERY SELECT f.* FROM vtq._doctor_maintenance(queue) AS f;

    RETURN QUERY
    SELECT f.*
    FROM unnest(ARRAY[queue, queue || '_dlq', queue || '_attempts', '_' || queue || '_removed']) AS t (name)
    CROSS JOIN LATERAL vtq._unvacuumed(to_regclass(format('vtq.%I', t.name)), setting.created_at) AS f;

    -- Every row is on one page, so a table with twice as many pages as rows is at least half empty.
    RETURN QUERY
    SELECT 'table.mostly_empty', 'note', format('table %s', live),
        format(
            'it occupies %s for about %s. New messages reuse the empty space. VACUUM FULL returns it to the operating system, but blocks the queue while it runs and can cancel queries on a standby',
            pg_size_pretty(pg_total_relation_size(live)), vtq._number(live_ct, 'message')
        ),
        format('VACUUM FULL %s;', live)
    FROM pg_catalog.pg_class AS c
    WHERE c.oid = live AND vacuumed_at IS NOT NULL AND c.relpages >= 64 * 1024 * 1024 / current_setting('block_size')::integer
        AND c.relpages > 2 * (greatest(live_ct, c.reltuples) + dead_ct);
END;
$$;

-- vtq._doctor_shared_storage: the shared tables that grow because they are not vacuumed.
--   returns  as vtq._diagnose
CREATE OR REPLACE FUNCTION vtq._doctor_shared_storage()
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT f.*
    FROM vtq._shared_tables() AS t
    CROSS JOIN LATERAL vtq._unvacuumed(to_regclass('vtq.' || t.name), (SELECT min(q.created_at) FROM vtq._queue AS q)) AS f
$$;

-- vtq._unvacuumed: the finding for a table that has many dead rows, and has not been vacuumed recently.
--   used_since  when the table was first used
--   returns  as vtq._diagnose; at most one row
-- A busy table has many dead rows between vacuums, which run once per minute.
CREATE OR REPLACE FUNCTION vtq._unvacuumed(relation regclass, used_since timestamptz)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
ROWS 1
SET search_path = pg_catalog
AS $$
DECLARE
    live_ct CONSTANT bigint := pg_stat_get_live_tuples(relation);
    dead_ct CONSTANT bigint := pg_stat_get_dead_tuples(relation);
    unvacuumed_for CONSTANT interval := clock_timestamp() - coalesce(
        greatest(pg_stat_get_last_vacuum_time(relation), pg_stat_get_last_autovacuum_time(relation)), used_since
    );
BEGIN
    IF dead_ct >= 50000 AND dead_ct > 10 * live_ct AND unvacuumed_for > interval '10 min' THEN
        RETURN QUERY
        SELECT 'table.not_vacuumed', 'warning', format('table %s', relation),
            format(
                'it has %s dead rows and %s live rows in %s, and has not been vacuumed for %s. This slows down reads',
                dead_ct, live_ct, pg_size_pretty(pg_relation_size(relation)), vtq._span(unvacuumed_for)
            ),
            format('VACUUM %s;', relation);
    END IF;
END;
$$;

-- vtq._doctor_maintenance: maintenance of a queue that does not run, fails or is suspended.
--   queue    queue name
--   returns  as vtq._diagnose
CREATE OR REPLACE FUNCTION vtq._doctor_maintenance(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    setting vtq._queue := vtq._setting(queue);
    live regclass := to_regclass(format('vtq.%I', queue));
    maintained_at timestamptz := coalesce(setting.maintained_at, setting.created_at);
    maintain text := format('SELECT vtq.maintain(%L);', queue);
    subscription CONSTANT text := (SELECT min(quote_ident(s.name)) FROM vtq._subscriptions(queue) AS s);
    obstacle text := CASE WHEN setting.compaction THEN vtq._compaction_obstacle(live) END;
    is_overdue boolean := maintained_at < at - interval '1 day' AND pg_relation_size(live) > 0;
BEGIN
    -- Workers maintain a queue every few minutes. If they may not act as the owner, they cannot record the error either.
    IF NOT is_overdue AND maintained_at < at - interval '2 hours' AND has_table_privilege('vtq._worker', 'SELECT') THEN
        is_overdue := EXISTS (
            SELECT FROM vtq._worker AS w
            WHERE queue = ANY (w.queues) AND w.started_at < at - interval '2 hours' AND w.heartbeat_at > at - vtq._silence()
        );
    END IF;
    RETURN QUERY
    SELECT 'maintenance.step_failed', 'warning', format('queue %s', queue),
        format('maintenance step %s failed %s ago: %s. Fix the cause, then run maintenance again', e.key, vtq._span(at - maintained_at), e.value),
        maintain
    FROM jsonb_each_text(setting.maintenance_errors) AS e;
    RETURN QUERY
    SELECT f.code, f.severity, format('queue %s', queue), f.says, f.remedy
    FROM (VALUES
        (
            is_overdue AND subscription IS NOT NULL, 'maintenance.subscribed', 'warning',
            format(
                'retention has not been applied for %s. Maintenance leaves that to the publisher while the subscription %s exists',
                vtq._span(at - maintained_at), subscription
            ),
            format('Check the publisher. If this database has replaced it: DROP SUBSCRIPTION %s;', subscription)
        ),
        (
            is_overdue AND subscription IS NULL, 'maintenance.overdue', 'warning',
            format(
                'maintenance has not run for %s, so retention is not applied. If the queue has workers, their log has the reason. Otherwise run maintenance every minute as the owner',
                vtq._span(at - maintained_at)
            ),
            maintain
        ),
        (
            NOT setting.auto_ddl AND vtq._needs_ddl(queue), 'maintenance.ddl_pending', 'warning',
            'automatic DDL is suspended, but the archive has no overflow partition yet. The next maintenance runs DDL to create it',
            maintain
        ),
        (
            NOT setting.auto_ddl, 'maintenance.ddl_suspended', 'note',
            'automatic DDL is suspended (auto_ddl is false), so archive_retention is not applied and the archive grows',
            CASE
                WHEN setting.options ? 'auto_ddl' THEN format('SELECT vtq.set_queue(%L, ''{"auto_ddl": true}'');', queue)
                ELSE 'SELECT vtq.set_defaults(''{"auto_ddl": true}'');'
            END
        ),
        (
            obstacle IS NOT NULL, 'maintenance.compaction_skipped', 'note',
            format('compaction is enabled, but is skipped because of %s', obstacle),
            format('SELECT vtq.set_queue(%L, ''{"compaction": false}'');', queue)
        )
    ) AS f (applies, code, severity, says, remedy)
    WHERE f.applies;
END;
$$;

-- vtq._doctor_lock_table: reports a database whose dump nearly fills the server's lock table.
--   returns  as vtq._diagnose
-- pg_dump locks every table and sequence. The thresholds are multiples of the lock table's nominal size. Before
-- PostgreSQL 19, the table can grow into spare shared memory, by a third or more. Since then, its size is fixed.
CREATE OR REPLACE FUNCTION vtq._doctor_lock_table()
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT 'setting.lock_table', CASE WHEN d.lock_ct > v.warning_above * t.size THEN 'warning' ELSE 'note' END,
        'setting max_locks_per_transaction',
        format(
            'pg_dump needs %s locks in this database, and the server''s lock table is sized for %s. When %s, the dump fails with "out of shared memory"',
            d.lock_ct, t.size, v.failure
        ),
        format(
            CASE
                WHEN current_setting('is_superuser')::boolean THEN 'Run this and restart the server: ALTER SYSTEM SET max_locks_per_transaction = %s;'
                ELSE 'Ask the administrator of the server to set max_locks_per_transaction = %s'
            END,
            -- Twice the need leaves room for new partitions.
            64 * ceil(2.0 * d.lock_ct / p.process_ct / 64)
        )
    FROM (
        SELECT count(*) AS lock_ct FROM pg_catalog.pg_class AS c
        WHERE c.relkind IN ('r', 'p', 'S') AND c.relpersistence <> 't'
            AND c.relnamespace NOT IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)
    ) AS d
    CROSS JOIN (
        SELECT sum(current_setting(s.name)::integer) + coalesce(
            -- autovacuum_worker_slots is new in PostgreSQL 18.
            current_setting('autovacuum_worker_slots', true), current_setting('autovacuum_max_workers')
        )::integer AS process_ct
        FROM unnest('{max_connections,max_prepared_transactions,max_worker_processes,max_wal_senders}'::text[]) AS s (name)
    ) AS p
    CROSS JOIN LATERAL (SELECT current_setting('max_locks_per_transaction')::integer * p.process_ct AS size) AS t
    JOIN (VALUES
        (false, 1.0, 1.25, 'the table and the spare shared memory are full'),
        (true, 0.75, 0.9, 'the table is full')
    ) AS v (is_fixed, note_above, warning_above, failure)
        ON v.is_fixed = (current_setting('server_version_num')::integer >= 190000)
    WHERE d.lock_ct > v.note_above * t.size
$$;

-- vtq._doctor_vacuum: the tables that grow because vacuum cannot remove their dead rows, and the cause.
--   queues   names of queues
--   returns  as vtq._diagnose; the oldest cause first
CREATE OR REPLACE FUNCTION vtq._doctor_vacuum(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    -- Twice the number of dead rows that triggers autovacuum for a queue.
    row_threshold CONSTANT integer := 10000;
    bloated text;
BEGIN
    SELECT string_agg(format('vtq.%I has %s dead rows in %s', q.name, q.dead, pg_size_pretty(pg_total_relation_size(q.live))), ', ')
    INTO bloated
    FROM (
        SELECT n.name, r.live, d.dead
        FROM (
            SELECT format(p.pattern, u.queue)
            FROM unnest(queues) AS u (queue) CROSS JOIN unnest('{%s,%s_dlq,%s_attempts,_%s_removed}'::text[]) AS p (pattern)
            UNION ALL
            SELECT t.name FROM vtq._shared_tables() AS t
        ) AS n (name)
        CROSS JOIN LATERAL to_regclass(format('vtq.%I', n.name)) AS r (live)
        CROSS JOIN LATERAL pg_stat_get_dead_tuples(r.live) AS d (dead)
        WHERE CASE
            WHEN d.dead >= row_threshold THEN true
            -- With large messages, a few dead rows already occupy much space.
            WHEN d.dead >= row_threshold / 10 AND d.dead > pg_stat_get_live_tuples(r.live)
                THEN pg_total_relation_size(r.live) >= 64 * 1024 * 1024
        END
        ORDER BY d.dead DESC
        LIMIT 3
    ) AS q;
    RETURN QUERY
    SELECT 'vacuum.blocked', CASE WHEN bloated IS NOT NULL AND l.is_long THEN 'warning' ELSE 'note' END,
        h.object,
        format(
            '%s, and vacuum cannot remove rows that it may still see: %s', h.description,
            coalesce(bloated || '. The growth continues until the cause is removed', 'no queue is affected yet')
        ),
        h.remedy
    FROM vtq._horizon_holders() AS h
    CROSS JOIN LATERAL (
        -- A short statement can inherit an old horizon from another transaction, and is not the cause.
        SELECT h.is_abandoned OR h.since < at - interval '1 min' OR h.xids > 100000 AND (h.since > at - interval '1 s') IS NOT TRUE AS is_long,
            coalesce(h.since < at - interval '5 min', h.xids > 1000000) AS is_very_long
    ) AS l
    WHERE CASE
        WHEN bloated IS NULL THEN l.is_very_long AND h.kind <> 'other database'
        ELSE l.is_long OR h.kind = 'transaction' AND h.since < at - interval '1 s' OR h.kind = 'standby' AND h.xids > 0
    END
    ORDER BY h.xids DESC, h.since
    LIMIT 5;
    RETURN QUERY
    SELECT 'vacuum.cause_not_visible', 'note', format('role %s', current_user),
        format('%s. The cause may be missing here, because this role cannot see how long the transactions of other roles have been open', bloated),
        format('GRANT pg_read_all_stats TO %I;', current_user)
    WHERE bloated IS NOT NULL AND NOT pg_has_role('pg_read_all_stats', 'USAGE');
END;
$$;

-- vtq._horizon_holders: the sessions, prepared transactions, standbys and slots for which vacuum keeps dead rows.
--   returns  kind: transaction, other database or standby · object, description, remedy: for vtq.doctor · since: null if
--            it is not known · xids: the age of its horizon, in transactions · is_abandoned: it cannot advance by itself
-- A transaction in another database counts if it has written, because every new snapshot in the cluster includes it.
CREATE OR REPLACE FUNCTION vtq._horizon_holders()
RETURNS TABLE (kind text, object text, description text, remedy text, since timestamptz, xids integer, is_abandoned boolean)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE a.datname WHEN current_database() THEN 'transaction' ELSE 'other database' END, format('session %s', a.pid),
        format(
            'role %s%s%s%s, has a transaction open for %s', a.usename, ', database ' || nullif(a.datname, current_database()),
            ', application ' || quote_literal(nullif(a.application_name, '')), ', ' || a.state,
            coalesce(vtq._span(clock_timestamp() - a.xact_start), vtq._number(x.xids, 'transaction'))
        ),
        format('SELECT pg_terminate_backend(%s);', a.pid), a.xact_start, x.xids, false
    FROM pg_catalog.pg_stat_activity AS a
    CROSS JOIN LATERAL (
        SELECT greatest(CASE a.datname WHEN current_database() THEN age(a.backend_xmin) END, age(a.backend_xid)) AS xids
    ) AS x
    WHERE a.datname IS NOT NULL AND a.pid <> pg_backend_pid() AND x.xids IS NOT NULL
        -- A running VACUUM does not keep dead rows from being removed. Not every role may see backend_type.
        AND a.backend_type IS DISTINCT FROM 'autovacuum worker'
        AND a.pid NOT IN (SELECT v.pid FROM pg_catalog.pg_stat_progress_vacuum AS v)
        -- vtq._doctor_replication reports the cause of this wait.
        AND a.wait_event IS DISTINCT FROM 'SyncRep'
    UNION ALL
    SELECT CASE p.database WHEN current_database() THEN 'transaction' ELSE 'other database' END, format('prepared transaction %s', p.gid),
        format('role %s prepared it in database %s %s ago', p.owner, p.database, vtq._span(clock_timestamp() - p.prepared)),
        format('Ask its coordinator for the decision, then run in that database: COMMIT PREPARED %1$L; or ROLLBACK PREPARED %1$L;', p.gid),
        p.prepared, age(p.transaction), false
    FROM pg_catalog.pg_prepared_xacts AS p
    UNION ALL
    SELECT 'standby', coalesce('replication slot ' || s.slot, concat('standby ', s.name)),
        CASE
            WHEN s.is_connected THEN format('standby %L reports a snapshot that is %s old', s.name, vtq._number(s.xids, 'transaction'))
            ELSE format('its standby has been disconnected for %s', vtq._number(s.xids, 'transaction'))
        END,
        CASE
            WHEN s.is_connected THEN 'Stop the long query on the standby, or set hot_standby_feedback = off there'
            ELSE format('Reconnect the standby. If it has been removed permanently: SELECT pg_drop_replication_slot(%L);', s.slot)
        END,
        NULL, s.xids, NOT s.is_connected
    FROM vtq._standbys() AS s
$$;
