-- Fills what format 9 adds. It runs after format_8_fill.sql.

-- A worker that isolates a suspect, and cannot start its handler.
SELECT vtq._worker_heartbeat('broken:1:a', 'broken', 1, '0.5.0', '{texts}', '0', 1);
SELECT vtq._begin_isolation('broken:1:a', '9 s');
SELECT vtq._record_unavailable_handlers('broken:1:a', '[{"queue": "texts", "error": "app.jar is missing", "seconds": 20}]');
