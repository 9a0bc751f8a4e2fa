-- 0017 count_dead_members: how many dead letters a batch should have.

ALTER TABLE vtq._batch_count ADD COLUMN IF NOT EXISTS dead_ct bigint NOT NULL DEFAULT 0;
COMMENT ON COLUMN vtq._batch_count.dead_ct IS 'Members that were dead-lettered. Negative for dead letters that vtq has removed.';
