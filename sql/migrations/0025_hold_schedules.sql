-- 0025 hold_schedules: a schedule stops when its application no longer declares it. See sql/admin/holds.sql.

ALTER TABLE vtq._schedule
    ADD COLUMN IF NOT EXISTS code text,
    ADD COLUMN IF NOT EXISTS held_since timestamptz;
COMMENT ON COLUMN vtq._schedule.code IS 'A digest of the manifest that wrote the schedule. Null if anything else wrote it last.';
COMMENT ON COLUMN vtq._schedule.held_since IS 'When it was held. A held schedule has the due_at infinity, and keeps its next_at.';
