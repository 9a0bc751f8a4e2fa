-- vtq._forward: where moved messages are now, by each of their earlier IDs. See sql/core/forward.sql.
CREATE TABLE vtq._forward (
    from_queue text NOT NULL,
    from_id bigint NOT NULL,
    queue text NOT NULL,
    msg_id bigint NOT NULL,
    enqueued_at timestamptz,
    check_at timestamptz NOT NULL,
    CONSTRAINT _forward_pk PRIMARY KEY (from_queue, from_id)
)
WITH (vacuum_truncate = false, toast.vacuum_truncate = false);

CREATE INDEX _forward_targets ON vtq._forward (queue, msg_id);
CREATE INDEX _forward_checks ON vtq._forward (check_at, queue);

COMMENT ON TABLE vtq._forward IS 'The current queue and ID of each moved message. Signals are forwarded there.';
COMMENT ON COLUMN vtq._forward.enqueued_at IS 'Distinguishes messages that have had the same ID. Null if unknown.';
COMMENT ON COLUMN vtq._forward.check_at IS 'When maintenance next checks whether the message still exists.';
