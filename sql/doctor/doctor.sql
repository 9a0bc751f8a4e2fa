-- What is wrong with the server, the roles and the sessions.

-- vtq.doctor: what is wrong with the server, the workers and the queues, why it matters, and what mends it.
--   queues   names of queues; default: all
--   returns  severity: error, messages are lost or do not run; warning, it needs a hand; note, good to know · object:
--            what it is about · says: what is wrong, and what comes of it · remedy: the statement or command that mends
--            it. The worst first; no row when all is well
--   raises   VT001, 22023
-- It changes nothing, ends no session, never scans a table, and waits 100 ms for a lock at the most. If the caller may
-- not see all of a queue, a note says so; if it may not see which queues there are, a warning does. Each
-- vtq._doctor_<part> looks at one thing.
CREATE OR REPLACE FUNCTION vtq.doctor(queues text[] DEFAULT NULL)
RETURNS TABLE (severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET lock_timeout = '100ms'
SET jit = off
AS $$
DECLARE
    known text[] := '{}';
BEGIN
    BEGIN
        known := vtq._these_queues(queues);
        known := coalesce(queues, known);
    EXCEPTION WHEN insufficient_privilege THEN
        RETURN QUERY SELECT 'warning', format('role %s', current_user),
            format('it may not see which queues there are: %s. Their owner can grant that, for each', SQLERRM),
            format('SELECT vtq.grant(''QUEUE'', %L, ''read'');', current_user);
    -- vtq._doctor_locks reports the session that holds the lock.
    WHEN lock_not_available THEN
        RETURN QUERY SELECT 'error', 'table vtq._queue',
            'another session holds an exclusive lock on it: no queue can be used, and none could be looked at', NULL;
    END;
    RETURN QUERY
    SELECT f.severity, f.object, f.says, f.remedy
    FROM (
        SELECT 0 AS place, p.place AS part_place, p.part, NULL AS queue
        FROM unnest('{server,changes,isolation,locks,vacuum,workers,schedules,grants}'::text[]) WITH ORDINALITY AS p (part, place)
        UNION ALL
        SELECT q.place, p.place, p.part, q.queue
        FROM unnest(known) WITH ORDINALITY AS q (queue, place)
        CROSS JOIN unnest('{tables,ids,messages,storage,settings}'::text[]) WITH ORDINALITY AS p (part, place)
    ) AS s
    CROSS JOIN LATERAL vtq._doctor_look(s.part, known, s.queue) WITH ORDINALITY AS f (severity, object, says, remedy, place)
    ORDER BY array_position('{error,warning,note}', f.severity), s.place, s.part_place, f.place;
END;
$$;

COMMENT ON FUNCTION vtq.doctor(text[])
    IS 'What is wrong with the server, the workers and the queues, and the statement that mends it; no row when all is well. Start here when something is odd: SELECT * FROM vtq.doctor().';

-- vtq._doctor_look: runs one vtq._doctor_<part>, and turns an error of it into a finding.
--   part     server · changes · isolation · locks · vacuum · workers · schedules · grants, which look at all queues;
--            tables · ids · messages · storage · settings, which look at one
--   queues   names of queues
--   queue    the one to look at; null for the parts that look at all
--   returns  as vtq.doctor
CREATE OR REPLACE FUNCTION vtq._doctor_look(part text, queues text[], queue text)
RETURNS TABLE (severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    argument text := CASE WHEN queue IS NOT NULL THEN '$2' WHEN part = 'server' THEN '' ELSE '$1' END;
    subject text := coalesce('queue ' || queue, part);
    found jsonb;
BEGIN
    EXECUTE format('SELECT jsonb_agg(f) FROM vtq.%I(%s) AS f', '_doctor_' || part, argument) INTO found USING queues, queue;
    -- The error rolls back this block, which releases its locks: those of hundreds of queues would fill the server's
    -- lock table.
    RAISE EXCEPTION USING ERRCODE = 'VT000';
EXCEPTION
    WHEN SQLSTATE 'VT000' THEN
        RETURN QUERY
        SELECT f ->> 'severity', f ->> 'object', f ->> 'says', f ->> 'remedy'
        FROM jsonb_array_elements(found) WITH ORDINALITY AS a (f, place)
        ORDER BY a.place;
    -- The part that looks for missing tables has reported this already.
    WHEN undefined_table OR SQLSTATE 'VT004' THEN
        RETURN;
    -- The part ids fails on the same locks and missing rights as the part messages, which alone reports them.
    WHEN lock_not_available THEN
        RETURN QUERY SELECT 'warning', subject, 'another session holds an exclusive lock on it, so it could not be looked at', NULL
        WHERE part <> 'ids';
    WHEN insufficient_privilege THEN
        RETURN QUERY SELECT 'note', subject,
            format('role %s may not look at all of it: %s. Its owner can grant that', current_user, SQLERRM),
            format('SELECT vtq.grant(%L, %L, ''read'');', coalesce(queue, queues[1], 'QUEUE'), current_user)
        WHERE part <> 'ids';
    WHEN OTHERS THEN
        RETURN QUERY SELECT 'warning', subject, format('it could not be looked at: %s', SQLERRM), NULL;
END;
$$;

-- vtq._doctor_server: what is wrong with the server for queues: a standby, settings, connections, wraparound.
--   returns  as vtq.doctor
-- A setting is judged by what a new session gets, not by what this one has set for itself.
CREATE OR REPLACE FUNCTION vtq._doctor_server()
RETURNS TABLE (severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    may_set boolean := (SELECT r.rolsuper FROM pg_catalog.pg_roles AS r WHERE r.rolname = current_user);
    connections bigint := (SELECT sum(d.numbackends) FROM pg_catalog.pg_stat_database AS d);
    -- reserved_connections is new in PostgreSQL 16.
    most integer := current_setting('max_connections')::integer - current_setting('superuser_reserved_connections')::integer
        - coalesce(current_setting('reserved_connections', true)::integer, 0);
BEGIN
    RETURN QUERY
    SELECT 'error', 'server',
        'it is a standby: queues can be looked at here, and nothing can be sent or read',
        'Connect to the primary: name all servers in the URL, and add target_session_attrs=read-write'
    WHERE pg_is_in_recovery();

    RETURN QUERY
    SELECT s.severity, 'setting ' || s.name, s.says, CASE p.source
        WHEN 'database' THEN format('ALTER DATABASE %I RESET %s;', current_database(), s.name)
        WHEN 'user' THEN format('ALTER ROLE %I RESET %s;', session_user, s.name)
        WHEN 'database user' THEN format('ALTER ROLE %I IN DATABASE %I RESET %s;', session_user, current_database(), s.name)
        WHEN 'client' THEN format('Take %s out of the URL, or out of PGOPTIONS', s.name)
        WHEN 'command line' THEN format('Start the server without -c %s=%s', s.name, s.bad)
        ELSE CASE
            WHEN may_set THEN format('ALTER SYSTEM SET %s = %s; SELECT pg_reload_conf();', s.name, s.better)
            ELSE format('Whoever runs the server has to set %s = %s', s.name, s.better)
        END
    END
    FROM (VALUES
        ('default_transaction_read_only', 'on', 'off', 'error',
            'it is on, so sessions that do not ask for READ WRITE can neither send nor read; some hosts turn it on when the disk is full: make room first'),
        -- Some hosted servers have storage that is safe without fsync and full_page_writes.
        ('fsync', 'off', 'on', CASE WHEN may_set THEN 'error' ELSE 'warning' END,
            'it is off: unless the host keeps what is written by other means, a crash of the machine may lose any message, and leave a database that does not start'),
        ('full_page_writes', 'off', 'on', 'warning',
            'it is off: unless the file system never leaves a page half written, as ZFS does not, a crash of the machine may damage any table'),
        ('synchronous_commit', 'off', 'on', 'warning',
            'it is off: a crash of the server loses messages that were sent in the last moments, and repeats settled ones'),
        ('autovacuum', 'off', 'on', 'error',
            'it is off: nobody removes the dead rows that each message leaves, so queues grow and get slow'),
        ('track_counts', 'off', 'on', 'error',
            'it is off, and autovacuum with it: nobody removes the dead rows that each message leaves')
    ) AS s (name, bad, better, severity, says)
    JOIN pg_catalog.pg_settings AS p ON p.name = s.name AND p.reset_val = s.bad;

    RETURN QUERY
    SELECT CASE WHEN connections >= most THEN 'error' ELSE 'warning' END, 'server',
        format('%s of %s connections are in use: soon no worker and no sender gets in', connections, most),
        'SELECT usename, application_name, state, count(*) FROM pg_stat_activity GROUP BY 1, 2, 3 ORDER BY 4 DESC;'
    WHERE connections >= most * 0.9;

    -- A role that may not see the state of standbys sees none, so this is not checked for it.
    RETURN QUERY
    SELECT 'error', 'setting synchronous_standby_names',
        format('it is %L, and no such standby is connected: every send and every ack waits until one is', p.reset_val),
        'Connect the standby again; only if it is gone for good, and no failover will go to it: ' || CASE
            WHEN may_set THEN 'ALTER SYSTEM SET synchronous_standby_names = ''''; SELECT pg_reload_conf();'
            ELSE 'whoever runs the server has to empty the setting'
        END
    FROM pg_catalog.pg_settings AS p
    WHERE p.name = 'synchronous_standby_names' AND p.reset_val <> '' AND pg_has_role('pg_read_all_stats', 'USAGE')
        AND NOT pg_is_in_recovery()
        AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_replication AS r WHERE r.sync_state IN ('sync', 'quorum'));

    -- PostgreSQL refuses writes 3 million transactions before the end, in all databases.
    RETURN QUERY
    SELECT CASE WHEN d.age >= 1800000000 THEN 'error' ELSE 'warning' END, format('database %s', d.datname),
        format('its oldest row is %s million transactions old: at 2144 million the whole server takes no more writes. End what holds back vacuum, then run this in that database', d.age / 1000000),
        'VACUUM (FREEZE);'
    FROM (
        SELECT b.datname, greatest(age(b.datfrozenxid), mxid_age(b.datminmxid)) AS age FROM pg_catalog.pg_database AS b
    ) AS d
    WHERE d.age >= 1000000000
    ORDER BY d.age DESC;
END;
$$;

-- vtq._doctor_isolation: an isolation level that keeps messages with a group_key or an exclusive_key waiting.
--   queues   names of queues
--   returns  as vtq.doctor
--   index    _<queue>_arrivals
-- Workers choose their isolation level themselves, so this concerns readers with SQL only. What they cannot do is to
-- admit messages to lanes: see vtq._sees_all.
CREATE OR REPLACE FUNCTION vtq._doctor_isolation(queues text[])
RETURNS TABLE (severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    queue text;
    waiting text;
BEGIN
    IF NOT EXISTS (SELECT FROM vtq._isolation()) THEN
        RETURN;
    END IF;
    FOREACH queue IN ARRAY queues LOOP
        CONTINUE WHEN to_regclass(format('vtq.%I', queue)) IS NULL;
        EXECUTE format(
            'SELECT $2 FROM vtq.%I AS m WHERE m.arrives_at IS NOT NULL AND m.arrives_at < $1 LIMIT 1', queue
        ) INTO waiting USING clock_timestamp() - interval '10 s', queue;
        EXIT WHEN waiting IS NOT NULL;
    END LOOP;
    RETURN QUERY
    SELECT CASE WHEN waiting IS NULL THEN 'note' ELSE 'warning' END, i.object,
        format(
            'its transactions are %s unless they say otherwise. A reader with SQL is then given messages with a group_key or an exclusive_key only while nobody else commits, and an ack is refused with 40001 when the next one came meanwhile',
            upper(i.level)
        ) || coalesce(format('; in queue %s such messages are waiting', waiting), ''),
        i.remedy
    FROM vtq._isolation() AS i
    ORDER BY i.object;
END;
$$;

-- vtq._doctor_grants: roles that have some of the rights of a purpose of vtq.grant in a queue, and lack others.
--   queues   names of queues
--   returns  as vtq.doctor; one row for each such role, and one for each queue where it lacks more
-- This happens after a table was built anew, or when an upgrade has brought functions that no role was granted. The
-- purpose of a role is told from its rights on the table of live messages. If these fit several purposes, the one that
-- lacks least is taken.
CREATE OR REPLACE FUNCTION vtq._doctor_grants(queues text[])
RETURNS TABLE (severity text, object text, says text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    WITH part AS MATERIALIZED (
        SELECT r.place, r.queue, r.role, may.sends, may.settles
        FROM (
            SELECT DISTINCT n.place, n.queue, pg_get_userbyid(a.grantee) AS role, c.oid AS live
            FROM unnest($1) WITH ORDINALITY AS n (queue, place)
            JOIN pg_catalog.pg_class AS c ON c.oid = to_regclass(format('vtq.%I', n.queue))
            CROSS JOIN LATERAL (
                SELECT e.grantee FROM aclexplode(c.relacl) AS e
                UNION ALL
                SELECT e.grantee FROM pg_catalog.pg_attribute AS f CROSS JOIN LATERAL aclexplode(f.attacl) AS e
                WHERE f.attrelid = c.oid
            ) AS a
            WHERE a.grantee NOT IN (0, c.relowner)
        ) AS r
        CROSS JOIN LATERAL (
            SELECT has_any_column_privilege(r.role, r.live, 'INSERT') AS sends, has_table_privilege(r.role, r.live, 'DELETE') AS settles
        ) AS may
        -- A role that was given only single columns to read is left out: it is meant to see no more.
        WHERE may.sends OR may.settles OR has_table_privilege(r.role, r.live, 'SELECT')
    ),
    -- The rights that all queues share are checked once for each role, not for each queue: the check reads the rights
    -- on every function, and each queue has functions of its own.
    common AS (
        SELECT p.role, p.does_more, string_agg(g.statement, ' ') AS remedy
        FROM (SELECT k.role, bool_or(k.sends OR k.settles) AS does_more FROM part AS k GROUP BY k.role) AS p
        CROSS JOIN LATERAL vtq._grants(NULL, p.role, NULL) AS g
        WHERE NOT g.is_there AND NOT g.is_for_later
        GROUP BY p.role, p.does_more
    )
    SELECT CASE WHEN c.does_more THEN 'warning' ELSE 'note' END, format('role %s', c.role),
        'it has a part in queues, and lacks rights that all of them need, so some of its calls are refused', c.remedy
    FROM common AS c
    UNION ALL
    (
        SELECT CASE lacks.purpose WHEN 'read' THEN 'note' ELSE 'warning' END, format('role %s', p.role),
            format('it may %s queue %s, and lacks rights that go with it, so some of its calls are refused', CASE lacks.purpose
                WHEN 'send' THEN 'send to' WHEN 'send_unique' THEN 'send to' WHEN 'read' THEN 'look into'
                WHEN 'work' THEN 'read and settle in' ELSE 'operate'
            END, p.queue),
            lacks.remedy
        FROM part AS p
        CROSS JOIN LATERAL (
            SELECT u.purpose, string_agg(g.statement, ' ') FILTER (WHERE NOT g.is_there) AS remedy
            FROM unnest(CASE
                WHEN p.sends AND p.settles THEN '{work,operate,send_unique}'::text[]
                WHEN p.settles THEN '{work}'
                WHEN p.sends THEN '{send}'
                ELSE '{read}'
            END) WITH ORDINALITY AS u (purpose, place)
            CROSS JOIN LATERAL vtq._grants(p.queue, p.role, u.purpose) AS g
            GROUP BY u.purpose, u.place
            ORDER BY count(*) FILTER (WHERE NOT g.is_there), u.place
            LIMIT 1
        ) AS lacks
        WHERE lacks.remedy IS NOT NULL
        ORDER BY p.place, p.role
    )
$$;

-- vtq._doctor_locks: sessions that block others on the tables of queues and of the catalogue.
--   queues   names of queues
--   returns  as vtq.doctor; one row for each session that blocks others, or that shuts all others out
-- It reads pg_locks alone, and so waits for no lock. If a session that blocks others waits itself, the session that it
-- waits for is reported instead. A session that sends a message and then waits for a row of the application's own
-- tables is no matter of the queue's.
CREATE OR REPLACE FUNCTION vtq._doctor_locks(queues text[])
RETURNS TABLE (severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    WITH watched AS MATERIALIZED (
        SELECT to_regclass(format('vtq.%I', n.name)) AS relation
        FROM (
            SELECT q.queue || s.suffix
            FROM unnest(queues) AS q (queue) CROSS JOIN unnest('{"",_dlq,_attempts,_archive}'::text[]) AS s (suffix)
            UNION ALL
            SELECT unnest('{_queue,_default,_former,_worker,_sleeper,_rate,_taken,_figure,_schedule,_tick}'::text[])
        ) AS n (name)
    ),
    held AS MATERIALIZED (
        SELECT l.pid, l.locktype, l.relation::regclass AS relation, l.mode, l.granted, l.waitstart, w.relation IS NOT NULL AS is_ours
        FROM pg_catalog.pg_locks AS l
        LEFT JOIN watched AS w ON w.relation = l.relation AND l.database = (
            SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = current_database()
        )
        WHERE w.relation IS NOT NULL OR NOT l.granted OR l.locktype = 'tuple'
    ),
    -- Sessions that work on one of the tables and wait, be it there or elsewhere. A session that waits for a
    -- transaction to end, because of a row, has a lock on that row, which tells its table. If it waits because another
    -- session inserts the same key, no lock tells the table.
    waiting AS MATERIALIZED (
        SELECT h.pid, h.waitstart AS since, pg_blocking_pids(h.pid) AS blockers, o.relation,
            CASE WHEN h.relation IS NOT NULL THEN h.is_ours ELSE (
                SELECT bool_or(t.is_ours) FROM held AS t WHERE t.pid = h.pid AND t.locktype = 'tuple' AND t.granted
            ) END AS is_there
        FROM held AS h
        CROSS JOIN LATERAL (
            SELECT k.relation FROM held AS k WHERE k.pid = h.pid AND k.is_ours
            ORDER BY k.granted, k.relation::text ~ '^vtq[.]_', k.relation LIMIT 1
        ) AS o
        WHERE NOT h.granted AND h.waitstart < at - interval '1 s'
    ),
    blocking AS (
        SELECT b.pid, count(DISTINCT w.pid) AS waiters, min(w.since) AS since, string_agg(DISTINCT w.relation::text, ', ') AS relations
        FROM waiting AS w CROSS JOIN LATERAL unnest(w.blockers) AS b (pid)
        WHERE NOT EXISTS (SELECT FROM held AS h WHERE h.pid = b.pid AND NOT h.granted)
            AND (
                w.is_there
                OR w.is_there IS NULL AND EXISTS (
                    SELECT FROM held AS h
                    WHERE h.pid IS NOT DISTINCT FROM nullif(b.pid, 0) AND h.relation = w.relation AND h.mode <> 'AccessShareLock'
                )
                -- The session waits elsewhere, and others wait for it at the tables.
                OR EXISTS (SELECT FROM waiting AS o WHERE o.is_there AND w.pid = ANY (o.blockers))
            )
        GROUP BY b.pid
    ),
    -- Locks of these modes shut out all sessions that send, read or settle.
    shutting AS (
        SELECT h.pid, string_agg(DISTINCT h.relation::text, ', ') AS relations, min(h.mode) AS mode
        FROM held AS h
        WHERE h.granted AND h.is_ours AND h.locktype = 'relation' AND h.pid <> pg_backend_pid()
            AND h.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
        GROUP BY h.pid
    )
    SELECT CASE WHEN b.pid IS NULL THEN 'warning' ELSE 'error' END,
        CASE WHEN p.pid = 0 THEN 'prepared transaction' ELSE format('session %s', p.pid) END,
        concat_ws(': ',
            nullif(concat_ws(', ',
                'role ' || a.usename, 'application ' || quote_literal(nullif(a.application_name, '')), a.state,
                'in a transaction for ' || vtq._span(at - a.xact_start)
            ), ''),
            concat_ws('; ',
                'it holds ' || s.mode || ' on ' || s.relations || ', and nobody else can write there',
                'it keeps ' || vtq._number(b.waiters, 'session') || ' waiting at ' || b.relations || ', the first for '
                    || vtq._span(at - b.since)
            )
        ),
        CASE
            -- Only the coordinator of a prepared transaction knows whether to commit it or to roll it back.
            WHEN p.pid = 0 THEN 'SELECT gid, prepared, owner FROM pg_prepared_xacts WHERE database = current_database();'
            ELSE format('SELECT pg_terminate_backend(%s);', p.pid)
        END
    FROM (SELECT k.pid FROM blocking AS k UNION SELECT h.pid FROM shutting AS h) AS p
    LEFT JOIN blocking AS b ON b.pid = p.pid
    LEFT JOIN shutting AS s ON s.pid = p.pid
    LEFT JOIN pg_catalog.pg_stat_activity AS a ON a.pid = p.pid
    -- A short transaction may have ended since its locks were read: it has no xact_start then.
    WHERE b.pid IS NOT NULL OR a.xact_start < at - interval '2 s'
    ORDER BY b.waiters DESC NULLS LAST, p.pid
    LIMIT 5;
END;
$$;
