-- Adds the records of crashes and of a stopping worker. It runs after format_6_fill.sql.
SELECT vtq.create_queue('scans');
SELECT vtq.send_batch('scans', '{1,2,3}');
SELECT vtq.read('scans', '1 h', 3);
SELECT vtq._release_to_isolate('scans', '{1}', '{1}', 'crash', NULL);
SELECT vtq.read('scans');
SELECT vtq._release_after_crash('scans', '{1}', '{2}', 'crash', NULL, true);
SELECT vtq.read('scans');
SELECT vtq._postpone_suspects('scans', '{1}', '{3}', '3650 days', NULL);
SELECT vtq._release_after_crash('scans', '{2}', '{1}', 'crash', NULL, false);
SELECT vtq._record_stop('scans', '{3}', '{1}', NULL);
