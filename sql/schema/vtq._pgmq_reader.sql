-- vtq._pgmq_reader: the queues that PGMQ's clients have read recently. See sql/pgmq/presence.sql.
--   UNLOGGED: after a crash, the next read adds the row again.
CREATE UNLOGGED TABLE vtq._pgmq_reader (
    queue text NOT NULL,
    until timestamptz NOT NULL,
    CONSTRAINT _pgmq_reader_pk PRIMARY KEY (queue)
);

COMMENT ON TABLE vtq._pgmq_reader IS 'The queues that PGMQ clients have read recently. Deleting all rows is safe.';
COMMENT ON COLUMN vtq._pgmq_reader.until IS 'Until this time, the queue counts as having a reader.';
