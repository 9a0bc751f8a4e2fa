-- Adds the data of migration 15. It runs after format_5_fill.sql.
SELECT vtq._worker_heartbeat('full:1:a', 'full', 1, '0.3.0', '{returns}', '0', 0);
SELECT vtq._record_outcome_errors('full:1:a', '[{"queue": "returns", "code": "53100", "seconds": 20}]');
