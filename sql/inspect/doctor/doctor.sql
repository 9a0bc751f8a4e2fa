-- The doctor, and its findings about the server, roles and sessions.

-- Finding role.cannot_list_queues: The role may not list the queues.
-- Finding catalog.locked: Another session has locked the list of queues.
-- Finding queue.unreadable: The queue's health cannot be checked.
-- Finding check.failed: A check could not run.
-- Finding server.standby: The server is a standby.
-- Finding setting.read_only: Transactions are read-only by default.
-- Finding setting.fsync: `fsync` is off.
-- Finding setting.full_page_writes: `full_page_writes` is off.
-- Finding setting.synchronous_commit: `synchronous_commit` is off.
-- Finding setting.autovacuum: `autovacuum` is off.
-- Finding setting.track_counts: `track_counts` is off, which disables autovacuum.
-- Finding server.connections: At least 90% of the server's connections are in use.
-- Finding database.wraparound: A database approaches transaction ID wraparound.
-- Finding setting.isolation: The default isolation level keeps SQL readers from messages with keys.
-- Finding role.missing_schema_grants: A role lacks privileges that all queues require.
-- Finding role.missing_queue_grants: A role has only a part of a grant on a queue.
-- Finding check.rows_hidden: Row-level security hides rows from the checks.
-- Finding lock.prepared_transaction: A prepared transaction blocks a queue.
-- Finding lock.session: A session blocks a queue.

-- vtq.doctor: lists problems with the server, the workers and the queues, each with its consequence and a fix.
--   queues   names of queues; default: all
--   returns  severity: error, messages are lost or not processed; warning, action is needed; note, for information ·
--            object: the subject · says: the problem and its consequence · remedy: a statement, a command or an
--            instruction. The most severe first. No rows means that every check ran and found nothing
--   raises   VT001, 22023
-- It changes nothing, never scans a table, and waits at most 100 ms for a lock. A check that cannot run is a finding.
CREATE OR REPLACE FUNCTION vtq.doctor(queues text[] DEFAULT NULL)
RETURNS TABLE (severity text, object text, says text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT d.severity, d.object, d.says || coalesce(
        CASE d.code WHEN 'queue.key_starved' THEN '. Key: ' ELSE '. Last error: ' END || d.error_message, ''
    ), d.remedy
    FROM vtq._diagnose(queues) AS d
$$;

COMMENT ON FUNCTION vtq.doctor(text[])
    IS 'Problems with the server, the workers and the queues, each with a fix. No rows means that all is well: SELECT * FROM vtq.doctor().';

-- vtq._diagnose: the findings of vtq.doctor, with two more columns.
--   returns  code: identifies the kind of finding, as "<subject>.<problem>". Every code needs a line "Finding" in its file, and a test ·
--            error_message: a handler's last error, or the key for queue.key_starved. It is separate because it
--            may quote a payload
CREATE OR REPLACE FUNCTION vtq._diagnose(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text, error_message text)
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
        known := vtq._select_queues(queues);
        known := coalesce(queues, known);
    EXCEPTION WHEN insufficient_privilege THEN
        RETURN QUERY SELECT 'role.cannot_list_queues', 'warning', format('role %s', current_user),
            format('it cannot list the queues, so none was checked: %s', SQLERRM),
            format('SELECT vtq.grant(%L, %L, ''read'');', coalesce(queues[1], 'QUEUE'), current_user), NULL;
    WHEN lock_not_available THEN
        RETURN QUERY SELECT 'catalog.locked', 'error', 'table vtq._queue',
            'another session has an exclusive lock on it. No queue can be used, and none was checked',
            (vtq._doctor_failure(SQLSTATE, NULL)).remedy, NULL;
    END;
    RETURN QUERY
    WITH collected AS MATERIALIZED (
        SELECT s.queue, s.position, s.part_position, f.*
        FROM (
            SELECT 0 AS position, p.ordinality AS part_position, p.part, NULL AS queue
            FROM vtq._doctor_parts() WITH ORDINALITY AS p WHERE NOT p.is_per_queue
            UNION ALL
            SELECT q.position, p.ordinality, p.part, q.queue
            FROM unnest(known) WITH ORDINALITY AS q (queue, position)
            CROSS JOIN vtq._doctor_parts() WITH ORDINALITY AS p WHERE p.is_per_queue
        ) AS s
        CROSS JOIN LATERAL vtq._doctor_check(s.part, known, s.queue)
            WITH ORDINALITY AS f (code, severity, object, says, remedy, error_message, row_position)
    ),
    -- One cause makes several checks of a queue fail. Only the finding that is closest to the cause is reported.
    ranked AS (
        SELECT c.*, r.distance, min(r.distance) OVER (PARTITION BY c.queue) AS closest
        FROM collected AS c
        CROSS JOIN LATERAL (
            SELECT CASE
                WHEN c.queue IS NULL THEN NULL
                WHEN c.code IN ('table.missing', 'table.moved', 'queue.incomplete') THEN 1
                WHEN c.code = 'queue.unreadable' THEN 2
                WHEN c.code = 'check.failed' THEN 3
            END AS distance
        ) AS r
    )
    SELECT r.code, r.severity, r.object, r.says, r.remedy, r.error_message
    FROM ranked AS r
    WHERE r.distance IS NULL OR r.distance = r.closest
    ORDER BY array_position('{error,warning,note}', r.severity), r.position, r.part_position, r.row_position;
END;
$$;

-- vtq._doctor_parts: the groups of checks, in the order of their findings.
--   returns  part: its name · call: with $1 for all checked queues, and $2 for one of them
CREATE OR REPLACE FUNCTION vtq._doctor_parts()
RETURNS TABLE (part text, is_per_queue boolean, call text)
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    VALUES
        ('server', false, 'vtq._doctor_server()'),
        ('lock_table', false, 'vtq._doctor_lock_table()'),
        ('replication', false, 'vtq._doctor_replication()'),
        ('sequences', false, 'vtq._doctor_sequences()'),
        ('search_path', false, 'vtq._doctor_search_path()'),
        ('changes', false, 'vtq._doctor_changes($1)'),
        ('isolation', false, 'vtq._doctor_isolation($1)'),
        ('locks', false, 'vtq._doctor_locks($1)'),
        ('vacuum', false, 'vtq._doctor_vacuum($1)'),
        ('shared_storage', false, 'vtq._doctor_shared_storage()'),
        ('workers', false, 'vtq._doctor_workers($1)'),
        ('schedules', false, 'vtq._doctor_schedules($1)'),
        ('runs', false, 'vtq._doctor_runs($1)'),
        ('declarations', false, 'vtq._doctor_declarations($1)'),
        ('holds', false, 'vtq._doctor_holds($1)'),
        ('members', false, 'vtq._doctor_members($1)'),
        ('batches', false, 'vtq._doctor_batches($1)'),
        ('grants', false, 'vtq._doctor_grants($1)'),
        ('refusals', false, 'vtq._doctor_refusals($1)'),
        ('citus', false, 'vtq._doctor_citus($1)'),
        ('tables', true, 'vtq._doctor_tables($2)'),
        ('ids', true, 'vtq._doctor_ids($2)'),
        ('health', true, 'vtq._doctor_health($2)'),
        ('overlaps', true, 'vtq._doctor_overlaps($2)'),
        ('dead_letters', true, 'vtq._doctor_dead_letters($2)'),
        ('unfinished', true, 'vtq._doctor_unfinished($2)'),
        ('steps', true, 'vtq._doctor_steps($2)'),
        ('visibility', true, 'vtq._doctor_visibility($2)'),
        ('storage', true, 'vtq._doctor_storage($2)'),
        ('settings', true, 'vtq._doctor_settings($2)')
$$;

-- vtq._doctor_check: runs one of vtq._doctor_parts, releases its locks, and turns its error into a finding.
--   part     the name of the part
--   queues   names of queues
--   queue    the queue to check; null for a part that checks the server or all queues
--   returns  as vtq._diagnose
CREATE OR REPLACE FUNCTION vtq._doctor_check(part text, queues text[], queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text, error_message text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    call CONSTANT text := (SELECT p.call FROM vtq._doctor_parts() AS p WHERE p.part = _doctor_check.part);
    found jsonb;
BEGIN
    EXECUTE format('SELECT jsonb_agg(f) FROM %s AS f', call) INTO found USING queues, queue;
    -- The error rolls back this block, which releases its locks. With hundreds of queues they would fill the server's
    -- lock table.
    RAISE EXCEPTION USING ERRCODE = 'VT999';
EXCEPTION
    WHEN SQLSTATE 'VT999' THEN
        RETURN QUERY
        SELECT f ->> 'code', f ->> 'severity', f ->> 'object', f ->> 'says', f ->> 'remedy', f ->> 'error_message'
        FROM jsonb_array_elements(found) WITH ORDINALITY AS a (f, position)
        ORDER BY a.position;
    -- The queue has been dropped or renamed since it was listed.
    WHEN SQLSTATE 'VT001' THEN
        RETURN;
    WHEN OTHERS THEN
        RETURN QUERY
        SELECT CASE part WHEN 'health' THEN 'queue.unreadable' ELSE 'check.failed' END,
            'warning',
            coalesce('queue ' || queue, part),
            CASE part
                WHEN 'health' THEN 'it is unreadable, so its health could not be checked: '
                ELSE format('the check "%s" could not be completed: ', replace(part, '_', ' '))
            END || coalesce(f.cause, SQLERRM),
            CASE
                WHEN SQLSTATE <> '42501' OR cardinality(queues) = 0 THEN f.remedy
                WHEN vtq._missing_grants(coalesce(queue, queues[1]), current_user, 'read') IS NOT NULL THEN f.remedy
                WHEN vtq._missing_grants(NULL, current_user, 'read') IS NOT NULL THEN f.remedy
                -- The role already has the grant.
                ELSE 'Fix the cause of the error, or run the check as the owner'
            END,
            NULL
        FROM vtq._doctor_failure(SQLSTATE, coalesce(queue, queues[1], 'QUEUE')) AS f;
END;
$$;

-- vtq._doctor_failure: explains an error that stopped a check.
--   state    its SQLSTATE
--   queue    the queue to name in the fix
--   returns  cause: null if the error's own message is clearer · remedy
CREATE OR REPLACE FUNCTION vtq._doctor_failure(state text, queue text, OUT cause text, OUT remedy text)
RETURNS record
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE state WHEN '55P03' THEN 'another session has an exclusive lock on one of its tables' END,
        CASE
            WHEN state = '55P03' THEN 'Wait for the transaction that has the lock, or terminate its session'
            WHEN state = '42501' THEN format('SELECT vtq.grant(%L, %L, ''read'');', queue, current_user)
            -- A table, a column or a function is missing.
            WHEN state IN ('42P01', '42703', '42883', 'VT004') THEN 'vtq migrate'
            ELSE 'Fix the cause of the error, then run the check again'
        END
$$;

-- vtq._doctor_server: server problems that affect queues: a standby, settings, connections, wraparound.
--   returns  as vtq._diagnose
-- Settings are checked as a new session would get them, ignoring this session's overrides.
CREATE OR REPLACE FUNCTION vtq._doctor_server()
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    may_set boolean := (SELECT r.rolsuper FROM pg_catalog.pg_roles AS r WHERE r.rolname = current_user);
    connections bigint := (SELECT sum(d.numbackends) FROM pg_catalog.pg_stat_database AS d);
    -- reserved_connections is new in PostgreSQL 16.
    connection_limit integer := current_setting('max_connections')::integer - current_setting('superuser_reserved_connections')::integer
        - coalesce(current_setting('reserved_connections', true)::integer, 0);
BEGIN
    RETURN QUERY
    SELECT 'server.standby', 'error', 'server',
        'it is a standby, so queues can be inspected, but messages cannot be sent or read',
        'Connect to the primary: list all servers in the URL, and add target_session_attrs=read-write'
    WHERE pg_is_in_recovery();

    RETURN QUERY
    SELECT s.code, s.severity, 'setting ' || s.name, s.says, CASE
        WHEN p.source = 'client' THEN format('Remove %s from the URL or from PGOPTIONS', s.name)
        -- The setting may be the one that makes transactions read-only.
        WHEN r.target IS NOT NULL THEN format(
            CASE s.name WHEN 'default_transaction_read_only' THEN 'BEGIN READ WRITE; %s COMMIT;' ELSE '%s' END,
            format('ALTER %s RESET %s;', r.target, s.name)
        )
        WHEN p.source = 'command line' THEN format('Start the server without -c %s=%s', s.name, s.bad)
        WHEN may_set THEN format('ALTER SYSTEM SET %s = %s; SELECT pg_reload_conf();', s.name, s.better)
        ELSE format('Ask the administrator of the server to set %s = %s', s.name, s.better)
    END
    FROM (VALUES
        ('setting.read_only', 'default_transaction_read_only', 'on', 'off', 'error',
            'it is on, so sessions that do not request READ WRITE cannot send or read. Some providers turn it on when the disk is full, so check the free space first'),
        -- Some hosted servers have storage that is safe without fsync and full_page_writes.
        ('setting.fsync', 'fsync', 'off', 'on', CASE WHEN may_set THEN 'error' ELSE 'warning' END,
            'it is off. Unless the storage guarantees durability by other means, a machine crash can lose messages and corrupt the database'),
        ('setting.full_page_writes', 'full_page_writes', 'off', 'on', 'warning',
            'it is off. Unless the file system prevents partial page writes, as ZFS does, a machine crash can corrupt any table'),
        ('setting.synchronous_commit', 'synchronous_commit', 'off', 'on', 'warning',
            'it is off, so a server crash loses recently sent messages and redelivers recently completed ones'),
        ('setting.autovacuum', 'autovacuum', 'off', 'on', 'error',
            'it is off, so the dead rows of processed messages are not removed. Queues grow and slow down'),
        ('setting.track_counts', 'track_counts', 'off', 'on', 'error',
            'it is off, which disables autovacuum, so the dead rows of processed messages are not removed')
    ) AS s (code, name, bad, better, severity, says)
    JOIN pg_catalog.pg_settings AS p ON p.name = s.name AND p.reset_val = s.bad
    -- pg_settings.source does not show the origin of a value that the session has overridden, as vtq's sessions do.
    LEFT JOIN LATERAL (
        SELECT CASE
            WHEN o.setrole = 0 AND o.setdatabase = 0 THEN 'ROLE ALL'
            WHEN o.setrole = 0 THEN format('DATABASE %I', current_database())
            WHEN o.setdatabase = 0 THEN format('ROLE %I', session_user)
            ELSE format('ROLE %I IN DATABASE %I', session_user, current_database())
        END AS target
        FROM pg_catalog.pg_db_role_setting AS o
        WHERE o.setrole IN (0, quote_ident(session_user)::regrole)
            AND o.setdatabase IN (0, (SELECT d.oid FROM pg_catalog.pg_database AS d WHERE d.datname = current_database()))
            AND EXISTS (SELECT FROM unnest(o.setconfig) AS c (setting) WHERE starts_with(c.setting, s.name || '='))
        ORDER BY o.setrole = 0, o.setdatabase = 0
        LIMIT 1
    ) AS r ON true;

    RETURN QUERY
    SELECT 'server.connections', CASE WHEN connections >= connection_limit THEN 'error' ELSE 'warning' END, 'server',
        format('%s of %s connections are in use. At the limit, workers and senders cannot connect', connections, connection_limit),
        'Close unused connections, or raise max_connections. List them: SELECT usename, application_name, state, count(*) FROM pg_stat_activity GROUP BY 1, 2, 3 ORDER BY 4 DESC;'
    WHERE connections >= connection_limit * 0.9;

    -- PostgreSQL rejects writes in all databases 3 million transactions before wraparound.
    RETURN QUERY
    SELECT 'database.wraparound', CASE WHEN d.age >= 1800000000 THEN 'error' ELSE 'warning' END, format('database %s', d.datname),
        format('its oldest row is %s million transactions old. At 2144 million the server rejects all writes. Close old transactions before you vacuum', d.age / 1000000),
        CASE
            WHEN d.datname = current_database() THEN ''
            WHEN d.datallowconn THEN format('Connect to database %I and run: ', d.datname)
            ELSE format('Allow connections with ALTER DATABASE %I ALLOW_CONNECTIONS true, connect to it and run: ', d.datname)
        END || 'VACUUM (FREEZE);'
    FROM (
        SELECT b.datname, b.datallowconn, greatest(age(b.datfrozenxid), mxid_age(b.datminmxid)) AS age
        FROM pg_catalog.pg_database AS b
    ) AS d
    WHERE d.age >= 1000000000
    ORDER BY d.age DESC;
END;
$$;

-- vtq._doctor_isolation: an isolation level that keeps messages with a group_key or an exclusive_key waiting.
--   queues   names of queues
--   returns  as vtq._diagnose
--   index    _<queue>_arrivals
-- Workers choose their own isolation level, so this affects only SQL readers. They cannot admit messages to lanes: see
-- vtq._sees_all.
CREATE OR REPLACE FUNCTION vtq._doctor_isolation(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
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
        BEGIN
            EXECUTE format(
                'SELECT $2 FROM vtq.%I AS m WHERE m.arrives_at IS NOT NULL AND m.arrives_at < $1 LIMIT 1', queue
            ) INTO waiting USING clock_timestamp() - interval '10 s', queue;
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        EXCEPTION WHEN SQLSTATE 'VT999' OR lock_not_available OR insufficient_privilege THEN
            -- The rollback has released this queue's locks. vtq._doctor_health reports a queue that is unreadable.
        END;
        EXIT WHEN waiting IS NOT NULL;
    END LOOP;
    RETURN QUERY
    SELECT 'setting.isolation', CASE WHEN waiting IS NULL THEN 'note' ELSE 'warning' END, i.object,
        format(
            'its transactions are %s by default. An SQL reader then receives messages with a group_key or an exclusive_key only while no other session commits, and an ack fails with 40001 if the next message arrived concurrently',
            upper(i.level)
        ) || coalesce(format('; in queue %s such messages are waiting', waiting), ''),
        i.remedy
    FROM vtq._isolation() AS i
    ORDER BY i.object;
END;
$$;

-- vtq._doctor_grants: roles that have only some of the privileges of a vtq.grant purpose on a queue.
--   queues   names of queues
--   returns  as vtq._diagnose; one row for each such role, and one for each queue where it lacks more
-- This happens after a table was recreated, or when an upgrade has added functions that no role was granted. A role's
-- purpose is inferred from its privileges on the queue's main table. If several purposes match, the one with the fewest
-- missing privileges is chosen.
CREATE OR REPLACE FUNCTION vtq._doctor_grants(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    WITH part AS MATERIALIZED (
        SELECT r.position, r.queue, r.role, may.sends, may.settles, has_table_privilege(r.role, r.live, 'UPDATE') AS updates
        FROM (
            SELECT DISTINCT n.position, n.queue, pg_get_userbyid(a.grantee) AS role, c.oid AS live
            FROM unnest($1) WITH ORDINALITY AS n (queue, position)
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
        -- A role that may read only some columns is skipped, because that restriction is intentional.
        -- So is a backup role, which calls no functions. It reads vtq._step itself, which no purpose permits.
        WHERE may.sends OR may.settles OR has_table_privilege(r.role, r.live, 'SELECT') AND (
            has_function_privilege(r.role, 'vtq.health(text)', 'EXECUTE') OR NOT has_table_privilege(r.role, 'vtq._step', 'SELECT')
        )
    ),
    -- The privileges that all queues share are checked once per role, not per queue. The check reads the privileges on
    -- every function, and every queue adds functions.
    common AS (
        SELECT p.role, p.does_more, string_agg(g.statement, ' ') AS remedy
        FROM (SELECT k.role, bool_or(k.sends OR k.settles) AS does_more FROM part AS k GROUP BY k.role) AS p
        CROSS JOIN LATERAL vtq._grants(NULL, p.role, NULL) AS g
        WHERE NOT g.is_there AND NOT g.is_for_later
        GROUP BY p.role, p.does_more
    )
    SELECT 'role.missing_schema_grants', CASE WHEN c.does_more THEN 'warning' ELSE 'note' END, format('role %s', c.role),
        'it has privileges on queues, but lacks some that all queues require, so some of its calls fail', c.remedy
    FROM common AS c
    UNION ALL
    (
        SELECT 'role.missing_queue_grants', CASE lacks.purpose WHEN 'read' THEN 'note' ELSE 'warning' END, format('role %s', p.role),
            format('it may %s queue %s, but lacks related privileges, so some of its calls fail', CASE lacks.purpose
                WHEN 'send' THEN 'send to' WHEN 'send_unique' THEN 'send to' WHEN 'read' THEN 'inspect'
                WHEN 'fire' THEN 'send schedules to'
                WHEN 'work' THEN 'process' ELSE 'operate'
            END, p.queue),
            lacks.remedy
        FROM part AS p
        CROSS JOIN LATERAL (
            SELECT u.purpose, string_agg(g.statement, ' ') FILTER (WHERE NOT g.is_there) AS remedy
            FROM unnest(CASE
                WHEN p.sends AND p.settles THEN '{work,operate,send_unique}'::text[]
                WHEN p.settles THEN '{work}'
                WHEN p.sends THEN '{send,fire}'
                ELSE '{read}'
            END) WITH ORDINALITY AS u (purpose, position)
            CROSS JOIN LATERAL vtq._grants(p.queue, p.role, u.purpose) AS g
            GROUP BY u.purpose, u.position
            ORDER BY count(*) FILTER (WHERE NOT g.is_there), u.position
            LIMIT 1
        ) AS lacks
        -- Up to 0.7.0, the grant signal could update the queue, and work and operate could send to their queues for notices.
        WHERE lacks.remedy IS NOT NULL AND NOT (lacks.purpose = 'read' AND p.updates) AND NOT (lacks.purpose = 'send_unique' AND EXISTS (
            SELECT FROM vtq._queue AS q
            CROSS JOIN LATERAL vtq._notice_queues(q.options) AS n
            WHERE n.to_queue = p.queue AND has_table_privilege(p.role, to_regclass(format('vtq.%I', q.queue || '_dlq')), 'INSERT')
        ))
        ORDER BY p.position, p.role
    )
$$;

-- vtq._doctor_visibility: reports tables of a queue in which a policy may hide rows from the other checks.
--   queue    queue name
--   returns  as vtq._diagnose
CREATE OR REPLACE FUNCTION vtq._doctor_visibility(queue text)
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT 'check.rows_hidden', 'note', format('table %s', t.relation),
        format('row-level security applies to role %s, so only the rows that it can see were checked', current_user),
        'Run the check as a role that bypasses row-level security'
    FROM unnest('{"",_dlq,_attempts}'::text[]) AS s (suffix)
    CROSS JOIN LATERAL (SELECT to_regclass(format('vtq.%I', $1 || s.suffix)) AS relation) AS t
    WHERE row_security_active(t.relation)
$$;

-- vtq._doctor_locks: sessions that block others on the tables of queues and of the catalog.
--   queues   names of queues
--   returns  as vtq._diagnose; one row for each session that blocks others, or holds a lock that excludes all writers
-- It reads only pg_locks, and so waits for no lock. If a blocking session is itself waiting, the session that it waits
-- for is reported instead. A session that sends a message and then waits for a row of an application table is ignored.
CREATE OR REPLACE FUNCTION vtq._doctor_locks(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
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
            SELECT t.name FROM vtq._shared_tables() AS t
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
    -- Sessions that use one of the tables and are waiting, there or elsewhere. A session that waits for a row holds a
    -- tuple lock, which identifies the table. If it waits because another session is inserting the same key, no lock
    -- identifies the table.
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
    -- Locks of these modes block all sessions that send, read or record outcomes.
    shutting AS (
        SELECT h.pid, string_agg(DISTINCT h.relation::text, ', ') AS relations, min(h.mode) AS mode
        FROM held AS h
        WHERE h.granted AND h.is_ours AND h.locktype = 'relation' AND h.pid <> pg_backend_pid()
            AND h.mode IN ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
        GROUP BY h.pid
    )
    SELECT CASE WHEN p.pid = 0 THEN 'lock.prepared_transaction' ELSE 'lock.session' END,
        CASE WHEN b.pid IS NULL THEN 'warning' ELSE 'error' END,
        CASE WHEN p.pid = 0 THEN 'prepared transaction' ELSE format('session %s', p.pid) END,
        concat_ws(': ',
            nullif(concat_ws(', ',
                'role ' || a.usename, 'application ' || quote_literal(nullif(a.application_name, '')), a.state,
                'in a transaction for ' || vtq._span(at - a.xact_start)
            ), ''),
            concat_ws('; ',
                'it holds ' || s.mode || ' on ' || s.relations || ', which blocks all other writers',
                'it blocks ' || vtq._number(b.waiters, 'session') || ' on ' || b.relations || ', the first for '
                    || vtq._span(at - b.since)
            )
        ),
        CASE
            -- Only the coordinator of a prepared transaction knows whether to commit it or to roll it back.
            WHEN p.pid = 0 THEN 'Ask its coordinator for the outcome, then run COMMIT PREPARED or ROLLBACK PREPARED. List the candidates: '
                || 'SELECT gid, prepared, owner FROM pg_prepared_xacts WHERE database = current_database();'
            -- The state of another role's session is null without pg_read_all_stats.
            WHEN a.state IS NULL AND current_setting('synchronous_standby_names') <> ''
                THEN format('It may be waiting for synchronous replication. Check again with this privilege: GRANT pg_read_all_stats TO %I;', current_user)
            ELSE format('SELECT pg_terminate_backend(%s);', p.pid)
        END
    FROM (SELECT k.pid FROM blocking AS k UNION SELECT h.pid FROM shutting AS h) AS p
    LEFT JOIN blocking AS b ON b.pid = p.pid
    LEFT JOIN shutting AS s ON s.pid = p.pid
    LEFT JOIN pg_catalog.pg_stat_activity AS a ON a.pid = p.pid
    -- A short transaction may have ended since its locks were read: it has no xact_start then.
    WHERE (b.pid IS NOT NULL OR a.xact_start < at - interval '2 s')
        -- vtq._doctor_replication reports the cause of this wait.
        AND a.wait_event IS DISTINCT FROM 'SyncRep'
    ORDER BY b.waiters DESC NULLS LAST, p.pid
    LIMIT 5;
END;
$$;
