-- Functions that only the programs of earlier releases call.

-- vtq._repair: runs the steps of admin/repair.sql in one transaction. Only release 0.1.0 calls it.
--   is_rebuilt   whether the shared functions were just installed
--   writes   as vtq.create_queue
CREATE OR REPLACE FUNCTION vtq._repair(is_rebuilt boolean)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    name text;
BEGIN
    RETURN QUERY SELECT r FROM vtq._repair_catalog() AS r;
    FOR name IN SELECT q.queue FROM vtq._queue AS q ORDER BY q.queue COLLATE "C" LOOP
        IF is_rebuilt THEN
            RETURN QUERY SELECT r FROM vtq._rebuild_queue(name) AS r;
        END IF;
        RETURN QUERY SELECT r FROM vtq._repair_queue(name, is_rebuilt) AS r;
    END LOOP;
END;
$$;

-- vtq._untried: the probe position. Only workers from before release 0.1.0 call it.
CREATE OR REPLACE FUNCTION vtq._untried(queue text)
RETURNS timestamptz[]
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT p.after_ready_at FROM vtq._probe_position($1, false) AS p
$$;

-- vtq._held_keys: the keys that messages hold, so that a worker knows them even after a message is cancelled.
-- Only workers between releases 0.2.0 and 0.3.0 call it.
--   queue, msg_ids   the messages
--   returns  those that hold a key · key: the lane, or else the unique key · has_lane
--            · key_limit: how many messages of the queue may hold it at once
--   index    primary key
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq._held_keys(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, key text, has_lane boolean, key_limit integer)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT d.msg_id, d.key, d.has_lane, d.key_limit FROM vtq._describe_deliveries($1, $2, false) AS d
    WHERE d.key IS NOT NULL
$$;
