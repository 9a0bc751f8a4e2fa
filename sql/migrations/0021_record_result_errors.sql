-- 0021 record_result_errors: the error with which an awaited message was dead-lettered.

-- Other sessions lock a view before its table, so this does too. LOCK TABLE would take the table after the first view.
ALTER VIEW vtq._writable_result SET (security_barrier);
ALTER VIEW vtq._readable_result SET (security_barrier);

ALTER TABLE vtq._result ADD COLUMN IF NOT EXISTS last_error jsonb;
COMMENT ON COLUMN vtq._result.last_error
    IS 'For the state dead: an object with error_class, error_code and error_message. Null if they were not recorded.';

-- A view keeps the columns that its table had when it was defined.
CREATE OR REPLACE VIEW vtq._readable_result WITH (security_barrier) AS
SELECT r.* FROM vtq._result AS r
WHERE pg_catalog.has_table_privilege(pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(r.queue))::oid, 'SELECT');

CREATE OR REPLACE VIEW vtq._writable_result WITH (security_barrier) AS
SELECT r.* FROM vtq._result AS r
WHERE pg_catalog.has_table_privilege(pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(r.queue))::oid, 'UPDATE, DELETE')
WITH CHECK OPTION;
