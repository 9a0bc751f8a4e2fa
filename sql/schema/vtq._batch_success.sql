-- vtq._batch_success: how many members of a batch have been acknowledged. See sql/core/lost_members.sql.
--   Each acknowledgement inserts a row, so concurrent transactions never wait for each other here. vtq.maintain
--   merges the rows.
CREATE TABLE vtq._batch_success (
    batch_id bigint NOT NULL,
    id uuid NOT NULL DEFAULT gen_random_uuid(),
    member_ct bigint NOT NULL,
    CONSTRAINT _batch_success_pk PRIMARY KEY (batch_id, id)
)
WITH (vacuum_truncate = false, autovacuum_vacuum_scale_factor = 0.02);

COMMENT ON TABLE vtq._batch_success
    IS 'How many members of each batch have been acknowledged. After a restore, it shows whether members are missing.';
