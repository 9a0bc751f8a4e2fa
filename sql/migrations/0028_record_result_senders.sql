-- 0028 record_result_senders: the token that has sent an awaited message.

-- Other sessions lock a view before its table, so this does too. LOCK TABLE would take the table after the first view.
ALTER VIEW vtq._writable_result SET (security_barrier);
ALTER VIEW vtq._readable_result SET (security_barrier);

ALTER TABLE vtq._result ADD COLUMN IF NOT EXISTS sender text;
COMMENT ON COLUMN vtq._result.sender
    IS 'The name of the token that has sent the message, and may read its result. Null if another sender has replaced the payload.';

-- A view keeps the columns that its table had when it was defined.
CREATE OR REPLACE VIEW vtq._readable_result WITH (security_barrier) AS
SELECT r.* FROM vtq._result AS r
WHERE pg_catalog.has_table_privilege(pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(r.queue))::oid, 'SELECT');

CREATE OR REPLACE VIEW vtq._writable_result WITH (security_barrier) AS
SELECT r.* FROM vtq._result AS r
WHERE pg_catalog.has_table_privilege(pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(r.queue))::oid, 'UPDATE, DELETE')
WITH CHECK OPTION;
