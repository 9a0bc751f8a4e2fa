-- 0024 record_key_kinds: a unique key belongs to a kind of job.

ALTER TABLE vtq._taken ADD COLUMN IF NOT EXISTS unique_kind text;
COMMENT ON COLUMN vtq._taken.unique_kind IS 'The kind to which the key belongs. Null if it applies to every kind.';
