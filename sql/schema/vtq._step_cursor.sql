-- vtq._step_cursor: where maintenance continues its search for unneeded steps. See sql/steps/follow.sql.
--   UNLOGGED: after a crash, the search starts at the first message.
CREATE UNLOGGED TABLE vtq._step_cursor (
    queue text NOT NULL,
    after_id bigint NOT NULL,
    CONSTRAINT _step_cursor_pk PRIMARY KEY (queue)
);

COMMENT ON TABLE vtq._step_cursor IS 'Where maintenance continues to check steps. Deleting all rows is safe.';
COMMENT ON COLUMN vtq._step_cursor.after_id IS 'The last message whose steps were checked.';
