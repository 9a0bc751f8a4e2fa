-- The shared tables and result types of the PGMQ layer. They are in schema pgmq and have the columns of PGMQ 1.13 in the
-- same order, because clients read some columns by position and check for the tables by name.

-- A type has no IF NOT EXISTS.
DO $$
BEGIN
    IF to_regtype('pgmq.message_record') IS NULL THEN
        CREATE TYPE pgmq.message_record AS (
            msg_id bigint,
            read_ct integer,
            enqueued_at timestamptz,
            last_read_at timestamptz,
            vt timestamptz,
            message jsonb,
            headers jsonb
        );
    END IF;
    IF to_regtype('pgmq.queue_record') IS NULL THEN
        CREATE TYPE pgmq.queue_record AS (
            queue_name varchar,
            is_partitioned boolean,
            is_unlogged boolean,
            created_at timestamptz
        );
    END IF;
    IF to_regtype('pgmq.metrics_result') IS NULL THEN
        CREATE TYPE pgmq.metrics_result AS (
            queue_name text,
            queue_length bigint,
            newest_msg_age_sec integer,
            oldest_msg_age_sec integer,
            total_messages bigint,
            scrape_time timestamptz,
            queue_visible_length bigint,
            default_partition_length bigint
        );
    END IF;
END;
$$;

-- pgmq.meta: the queues that PGMQ's clients see, by the names that they gave.
CREATE TABLE IF NOT EXISTS pgmq.meta (
    queue_name varchar NOT NULL,
    is_partitioned boolean NOT NULL,
    is_unlogged boolean NOT NULL,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT meta_pk PRIMARY KEY (queue_name)
);

COMMENT ON TABLE pgmq.meta IS 'The queues that are available to PGMQ clients, under the names that the clients gave.';
COMMENT ON COLUMN pgmq.meta.is_partitioned IS 'The queue was requested as partitioned. Its tables are the same as for any other queue.';

-- It has only names, which the system catalogs show too.
GRANT SELECT ON pgmq.meta TO PUBLIC;
GRANT USAGE ON SCHEMA pgmq TO pg_monitor;

-- pgmq.notify_insert_throttle: the queues that have notifications enabled, with their throttle intervals.
CREATE TABLE IF NOT EXISTS pgmq.notify_insert_throttle (
    queue_name varchar NOT NULL,
    throttle_interval_ms integer NOT NULL DEFAULT 0,
    -- Not -infinity, which many clients cannot read.
    last_notified_at timestamptz NOT NULL DEFAULT 'epoch',
    CONSTRAINT notify_insert_throttle_pk PRIMARY KEY (queue_name)
);

COMMENT ON TABLE pgmq.notify_insert_throttle
    IS 'Queues that have notifications enabled, with their throttle intervals.';

-- pgmq.__pgmq_migrations: reports a newer PGMQ version, so that clients do not install PGMQ.
--   The Rust client runs each PGMQ script that is newer than this version, regardless of the schema's contents.
CREATE TABLE IF NOT EXISTS pgmq.__pgmq_migrations (
    name text NOT NULL,
    version text NOT NULL,
    run_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT __pgmq_migrations_pk PRIMARY KEY (name)
);

COMMENT ON TABLE pgmq.__pgmq_migrations IS 'Reports a newer PGMQ version, so that clients do not install PGMQ over this schema.';

INSERT INTO pgmq.__pgmq_migrations (name, version) VALUES ('pgmq.sql', '999.0.0') ON CONFLICT (name) DO NOTHING;
