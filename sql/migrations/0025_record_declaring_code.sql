-- 0025 record_declaring_code: which code declared a value, and which values it has replaced.

ALTER TABLE vtq._declaration
    ADD COLUMN IF NOT EXISTS jobs text[],
    ADD COLUMN IF NOT EXISTS migrated_at timestamptz,
    ADD COLUMN IF NOT EXISTS replaced jsonb[] NOT NULL DEFAULT '{}';
COMMENT ON TABLE vtq._declaration IS 'The queues, options, subscriptions and schedules that applications have declared.';
COMMENT ON COLUMN vtq._declaration.jobs IS 'For a schedule or a subscription: QUEUE/KIND of each handler of the code that declared it.';
COMMENT ON COLUMN vtq._declaration.migrated_at IS 'When a migration last declared it. Null if none has, or if a later one omitted it.';
COMMENT ON COLUMN vtq._declaration.replaced IS 'The values that were declared before, newest first. At most 20 are kept.';
