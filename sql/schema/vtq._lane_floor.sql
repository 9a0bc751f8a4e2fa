-- vtq._lane_floor: where the search of a lane begins while an old snapshot keeps its dead rows. See sql/core/floors.sql.
--   A floor is moved by adding a version, so the newest entry of the primary key is always live.
--   UNLOGGED: after a crash or a failover, searches begin at the start of each lane.
CREATE UNLOGGED TABLE vtq._lane_floor (
    queue text NOT NULL,
    lane_digest bytea NOT NULL,
    version bigint NOT NULL,
    after_place bigint NOT NULL,
    after_id bigint NOT NULL,
    CONSTRAINT _lane_floor_pk PRIMARY KEY (queue, lane_digest, version)
)
WITH (vacuum_truncate = false, toast.vacuum_truncate = false);

COMMENT ON TABLE vtq._lane_floor IS 'Where searches of a lane begin while an old snapshot keeps dead rows. Deleting all rows is safe.';
COMMENT ON COLUMN vtq._lane_floor.lane_digest IS 'Identifies the lane and the series of its floor. Other queues'' workers may not see its key.';
COMMENT ON COLUMN vtq._lane_floor.version IS 'Only the highest version of a floor applies.';
COMMENT ON COLUMN vtq._lane_floor.after_place IS 'Every admitted message of the lane sorts after this position and after_id.';

-- vtq._floors_until: lets reads skip the search for floors. A sequence is much cheaper to read than a table.
CREATE SEQUENCE vtq._floors_until
    OWNED BY vtq._lane_floor.version;

COMMENT ON SEQUENCE vtq._floors_until IS 'A hint for reads: until when some queue may have floors, in seconds since 1970.';
