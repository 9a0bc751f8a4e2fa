-- 0014 record_reused_names: the IDs that two queues may have issued under one name.

ALTER TABLE vtq._released_name ADD COLUMN IF NOT EXISTS last_shared_id bigint;
COMMENT ON COLUMN vtq._released_name.last_shared_id
    IS 'The value of last_id when another queue last took the name. A signal rejects the IDs up to it.';
