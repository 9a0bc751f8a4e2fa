-- vtq._released_name: the last ID that renamed or dropped queues have issued under a name. See sql/admin/rename.sql.
CREATE TABLE vtq._released_name (
    name text NOT NULL,
    last_id bigint NOT NULL,
    last_awaited_id bigint,
    kept_until timestamptz NOT NULL,
    CONSTRAINT _released_name_pk PRIMARY KEY (name)
);

CREATE INDEX _released_name_expiry ON vtq._released_name (kept_until);

COMMENT ON TABLE vtq._released_name IS 'The names that queues have given up by a rename or a drop.';
COMMENT ON COLUMN vtq._released_name.last_id IS 'The next queue of this name continues after this ID.';
COMMENT ON COLUMN vtq._released_name.last_awaited_id
    IS 'The last ID of an earlier queue whose senders may be waiting for results. Null if there was no such queue.';
