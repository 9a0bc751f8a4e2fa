-- Emptying all queues between tests.

-- vtq._flush: deletes all messages, with their dead letters, history, results, unique keys, batches and steps.
--   writes   the tables of all queues, and the shared tables that belong to messages
-- The Python package calls it for Django's command flush. For the few rows of a test, DELETE is faster than TRUNCATE.
CREATE OR REPLACE FUNCTION vtq._flush()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    relation regclass;
BEGIN
    FOR relation IN
        SELECT to_regclass(format('vtq.%I', n.name))
        FROM (
            SELECT format(p.pattern, q.queue)
            FROM vtq._queue AS q
            CROSS JOIN unnest('{%s,%s_dlq,%s_archive,%s_attempts,_%s_removed}'::text[]) AS p (pattern)
            UNION ALL
            SELECT t.name FROM vtq._shared_tables() AS t WHERE t.on_flush = 'delete'
        ) AS n (name)
    LOOP
        CONTINUE WHEN relation IS NULL;
        EXECUTE format('DELETE FROM %s', relation);
    END LOOP;
END;
$$;
