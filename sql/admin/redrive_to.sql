-- Moving dead letters to another queue.

-- vtq.redrive_to: moves dead letters to another queue as new messages, oldest first.
--   queue      the source queue
--   to_queue   the target queue
--   qty        the limit for this call, 1 to 10000; call again until moved is 0
--   filter     as in vtq.redrive_all
--   returns  moved: how many. They keep the same fields as with vtq.redrive, except msg_id and read_ct. The header
--            vtq_moved_from records their origin · taken: how many were skipped, as in vtq.redrive_taken but
--            for the keys of to_queue; counted only by the last call, which moves fewer than qty
--   writes   vtq.<queue>_dlq, vtq.<to_queue>; vtq.<queue> where a group was paused for one of them
--   index    _<queue>_dlq_age
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.redrive_to(
    queue text,
    to_queue text,
    qty integer DEFAULT 1000,
    filter jsonb DEFAULT '{}',
    OUT moved bigint,
    OUT taken bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_to_queue(queue, to_queue);
    moved := coalesce(cardinality(vtq._redrive_some(queue, to_queue, qty, filter)), 0);
    taken := CASE WHEN moved < qty THEN vtq._taken_ct(queue, to_queue, filter) ELSE 0 END;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_to(text, text, integer, jsonb)
    IS 'Moves up to qty dead letters to another queue as new messages, oldest first. Call it until moved is 0.';

-- vtq._check_to_queue: rejects a target queue that does not exist or is the source queue.
--   queue, to_queue   as in vtq.redrive_to
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq._check_to_queue(queue text, to_queue text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._setting(queue), vtq._setting(to_queue);
    IF to_queue = queue THEN
        RAISE EXCEPTION 'to_queue "%" is the source queue: use vtq.redrive_all to retry dead letters in their own queue', to_queue
            USING ERRCODE = '22023';
    END IF;
END;
$$;
