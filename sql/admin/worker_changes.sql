-- The start and the exit of a worker. Both change what the running code declares, so both check the holds.

-- vtq._record_worker_declarations: stores what the code of a worker declares, and checks the holds in its queues.
--   writes   vtq._worker, and as vtq._review_holds
CREATE OR REPLACE FUNCTION vtq._record_worker_declarations(worker_id text, declared jsonb)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    UPDATE vtq._worker AS w SET declared = $2 WHERE w.worker_id = $1;
    SELECT vtq._try_review_holds($2, $2);
    SELECT vtq._try_review_holds($2, NULL);
$$;

-- vtq._worker_stops: removes the rows of a worker that stops cleanly.
--   worker_id   its row in vtq._worker
--   writes   vtq._worker, vtq._sleeper, vtq._hand_in, and as vtq._review_holds
CREATE OR REPLACE FUNCTION vtq._worker_stops(worker_id text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    its_declarations jsonb;
BEGIN
    DELETE FROM vtq._sleeper AS s WHERE s.worker_id = $1;
    DELETE FROM vtq._hand_in AS h WHERE h.worker_id = $1;
    DELETE FROM vtq._worker AS w WHERE w.worker_id = $1 RETURNING w.declared INTO its_declarations;
    IF its_declarations IS NOT NULL THEN
        PERFORM vtq._try_review_holds(its_declarations, NULL);
    END IF;
END;
$$;
