-- vtq._durable_rate: a logged copy of the buckets in vtq._rate that have a long interval. See sql/core/durable_rates.sql.
CREATE TABLE vtq._durable_rate (
    queue text NOT NULL,
    lane text NOT NULL,
    used_until timestamptz NOT NULL,
    CONSTRAINT _durable_rate_pk PRIMARY KEY (queue, lane)
)
WITH (fillfactor = 50, vacuum_truncate = false, toast.vacuum_truncate = false);

COMMENT ON TABLE vtq._durable_rate
    IS 'A logged copy of the token buckets with a long interval. It restores them after the server has emptied vtq._rate.';
