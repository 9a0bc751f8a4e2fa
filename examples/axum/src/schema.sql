CREATE TABLE IF NOT EXISTS purchase (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    state text NOT NULL DEFAULT 'placed',
    job_id bigint
);

CREATE TABLE IF NOT EXISTS ledger (
    purchase_id bigint NOT NULL REFERENCES purchase,
    cents bigint NOT NULL
);
