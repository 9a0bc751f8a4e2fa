-- 0014 record_ended_runs: whether the job that has started a batch of children still needs them.

ALTER TABLE vtq._batch ADD COLUMN IF NOT EXISTS ending_acts bigint[];
COMMENT ON COLUMN vtq._batch.ending_acts
    IS 'For child jobs: the operations that have ended the run of an ancestor, and are not undone. 0 has no undo.';
