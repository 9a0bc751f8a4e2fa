-- 0022 record_declarations: what the code of each worker declares.

ALTER TABLE vtq._worker ADD COLUMN IF NOT EXISTS declared jsonb;
COMMENT ON COLUMN vtq._worker.declared IS 'The result of vtq._declared_values for the application. Null if it is unknown.';
