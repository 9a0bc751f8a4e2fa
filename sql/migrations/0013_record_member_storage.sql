-- 0013 record_member_storage: the files in which the members of a batch were stored.

ALTER TABLE vtq._batch_count ADD COLUMN IF NOT EXISTS storage text;
COMMENT ON COLUMN vtq._batch_count.storage
    IS 'Identifies the files of the queue''s tables when members entered it. A restore or a TRUNCATE replaces them.';
