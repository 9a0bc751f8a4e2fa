-- Messages that no client can receive. jsonb prints a number such as 1e131071 in full, so a small payload can exceed the
-- server's limit of 1 GB for a row. Each read that includes such a message fails, and is rolled back.

-- vtq._dead_letter_unprintable: dead-letters the first such message of a queue. A worker calls it after that error.
--   queue    queue name
--   returns  whether there was one. Its reason is undecodable
--   writes   as vtq._move_to_dlq
--   index    _<queue>_line
CREATE OR REPLACE FUNCTION vtq._dead_letter_unprintable(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    level smallint;
    id bigint;
BEGIN
    FOREACH level IN ARRAY vtq._levels_in_use(queue, (vtq._setting(queue)).priorities) LOOP
        -- The search ends at the first one, because each takes seconds.
        EXECUTE format($sql$
            SELECT m.msg_id FROM vtq.%1$I AS m
            WHERE m.msg_id = (
                SELECT f.msg_id
                FROM (
                    SELECT n.msg_id, n.message, n.headers FROM vtq.%1$I AS n
                    WHERE n.priority = $1 AND n.ready_at BETWEEN vtq._low_water_at($3, $1) AND $2 AND n.vt <= $2
                    ORDER BY n.ready_at, n.msg_id
                    LIMIT 10000
                ) AS f
                WHERE NOT vtq._is_printable(f.message, f.headers)
                LIMIT 1
            )
            FOR UPDATE SKIP LOCKED
        $sql$, queue) INTO id USING level, clock_timestamp(), queue;
        IF id IS NOT NULL THEN
            PERFORM vtq._move_to_dlq(queue, ARRAY[id], '{undecodable}', 'sweep');
            RETURN true;
        END IF;
    END LOOP;
    RETURN false;
END;
$$;

-- vtq._is_printable: whether the server can convert a message to text.
CREATE OR REPLACE FUNCTION vtq._is_printable(message jsonb, headers jsonb)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN concat(message, headers) IS NOT NULL;
EXCEPTION WHEN program_limit_exceeded THEN
    RETURN false;
END;
$$;
