-- vtq._cursor: where the bounded scans of a queue continue. See sql/core/cursors.sql.
--   UNLOGGED: after a crash, each scan starts again.
CREATE UNLOGGED TABLE vtq._cursor (
    queue text NOT NULL,
    scan text NOT NULL,
    version bigint NOT NULL,
    place bigint NOT NULL,
    CONSTRAINT _cursor_pk PRIMARY KEY (queue, scan, version)
);

COMMENT ON TABLE vtq._cursor IS 'Where admission and maintenance continue their scans. Deleting all rows is safe.';
COMMENT ON COLUMN vtq._cursor.version IS 'It grows with each move, so a lookup finds the current row first while an old snapshot keeps the others.';
COMMENT ON COLUMN vtq._cursor.place IS 'An ID, or a time in microseconds since 1970. 0 is the beginning.';
