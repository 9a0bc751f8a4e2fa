-- 0016 record_children_digests: which list of child jobs a step has started.

-- Callers lock a view before its table. These statements take the locks in the same order.
ALTER VIEW vtq._readable_step SET (security_barrier);
ALTER VIEW vtq._writable_step SET (security_barrier);

ALTER TABLE vtq._step ADD COLUMN IF NOT EXISTS digest text;
COMMENT ON COLUMN vtq._step.digest IS 'For the kind children: the library''s hash of their queues, kinds and payloads.';

CREATE OR REPLACE VIEW vtq._readable_step WITH (security_barrier) AS
SELECT s.* FROM vtq._step AS s
WHERE pg_catalog.has_table_privilege(pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(s.queue))::oid, 'SELECT');

CREATE OR REPLACE VIEW vtq._writable_step WITH (security_barrier) AS
SELECT s.* FROM vtq._step AS s
WHERE pg_catalog.has_table_privilege(pg_catalog.to_regclass('vtq.' || pg_catalog.quote_ident(s.queue))::oid, 'UPDATE, DELETE')
WITH CHECK OPTION;
