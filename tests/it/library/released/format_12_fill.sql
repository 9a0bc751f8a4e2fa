-- Fills what format 12 adds. It runs after format_11_fill.sql.

-- A declared option, and a worker that declares it.
SELECT vtq._record_declarations(d, NULL), vtq._record_worker_declarations('laravel', d)
FROM vtq._declared_values('{"queues": [{"name": "tenants", "options": {"max_attempts": 5}}]}') AS d;
