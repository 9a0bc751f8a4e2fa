-- vtq._batch_wait: the messages that a batch counts in place of members that a unique key has skipped.
--   See sql/core/batch_waits.sql.
CREATE TABLE vtq._batch_wait (
    queue text NOT NULL,
    msg_id bigint NOT NULL,
    batch_id bigint NOT NULL,
    CONSTRAINT _batch_wait_pk PRIMARY KEY (queue, msg_id, batch_id)
);
CREATE INDEX _batch_wait_batch ON vtq._batch_wait (batch_id, queue, msg_id);

COMMENT ON TABLE vtq._batch_wait
    IS 'The messages that had the unique key of a batch''s member, and that the batch counts in its place. A success deletes the row.';
