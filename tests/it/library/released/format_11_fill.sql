-- Fills what format 11 adds. It runs after format_10_fill.sql.

-- A backlog of keys whose admission has stored its place.
SELECT vtq.create_queue('tenants');
SELECT vtq.send('tenants', '1', group_key => 'tenant-' || n) FROM generate_series(1, 250) AS n;
SELECT vtq.request_result('tenants', 1, '365 days');

-- A dead result with its error, and a delivery with its backend.
SELECT vtq.dead_letter('tenants', msg_id, read_ct, 'permanent_failure', '{"class": "Declined", "message": "card declined"}')
FROM vtq.read('tenants');
INSERT INTO vtq._worker (worker_id, host, pid, version, queues) VALUES ('laravel', 'web', 7, 'SQL', '{tenants}');
SELECT vtq._record_presence('laravel', pg_backend_pid(), '1 hour', 'tenants', msg_id, read_ct) FROM vtq.read('tenants', '1 hour');
