-- 0025 hold_subscriptions: a subscription ends when its application no longer declares it. See sql/admin/holds.sql.

ALTER TABLE vtq._subscription
    ADD COLUMN IF NOT EXISTS is_declared boolean NOT NULL DEFAULT false,
    ADD COLUMN IF NOT EXISTS held_since timestamptz;
COMMENT ON COLUMN vtq._subscription.is_declared IS 'Whether a manifest wrote the subscription last.';
COMMENT ON COLUMN vtq._subscription.held_since
    IS 'When it was removed, because no code declared it. The row stays, so that a worker without the grant plan can restore it.';
