-- 0026 record_idempotent_sends: an Idempotency-Key has its own record of what was sent, and needs no unique key.

ALTER TABLE vtq._idempotency_key
    ADD COLUMN IF NOT EXISTS msg_ids bigint[],
    ADD COLUMN IF NOT EXISTS shard_key text,
    ADD COLUMN IF NOT EXISTS sent_at timestamptz,
    ADD COLUMN IF NOT EXISTS has_ended boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN vtq._idempotency_key.unique_key IS 'The name of the token, a line feed, and the key. In a row without msg_ids, the unique key of the first message.';
COMMENT ON COLUMN vtq._idempotency_key.check_at IS 'When to check whether the messages have ended, or else to delete the row.';
COMMENT ON COLUMN vtq._idempotency_key.msg_ids IS 'The IDs that the first request has received. Null if an earlier release wrote the row.';
COMMENT ON COLUMN vtq._idempotency_key.shard_key IS 'The key that has selected this shard for the request.';
COMMENT ON COLUMN vtq._idempotency_key.sent_at IS 'The time of the first request.';
COMMENT ON COLUMN vtq._idempotency_key.has_ended IS 'Whether all messages have left the queue. The key is then free at check_at.';
