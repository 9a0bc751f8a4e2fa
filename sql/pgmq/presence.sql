-- Making PGMQ's readers visible to vtq.health. pgmq.delete and pgmq.pop leave no trace, so each kind of read records itself.

-- pgmq._is_recorded: whether a read has nothing to record, because the session has no name and has just recorded one.
--   queue_name   the name as given
-- Every read calls it, so it runs no query. It is a plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION pgmq._is_recorded(queue_name text)
RETURNS boolean
LANGUAGE sql
AS $$
    SELECT coalesce(pg_catalog.current_setting('vtq.worker', true), '') = ''
        AND pg_catalog.strpos(coalesce(pg_catalog.current_setting('pgmq.recorded', true), ''), pgmq._period() || queue_name || ' ') > 0
$$;

-- pgmq._period: a text that changes every 10 seconds.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION pgmq._period()
RETURNS text
LANGUAGE sql
AS $$
    SELECT (pg_catalog.date_part('epoch', pg_catalog.clock_timestamp())::bigint / 10)::text || ':'
$$;

-- pgmq._record_read: records that a queue has a reader. It waits for no other reader, and skips what the role may not write.
--   queue_name   the name as given
--   in_flight    how many messages the read has leased
--   writes   vtq._worker for a session with a name; otherwise vtq._pgmq_reader, and the session setting pgmq.recorded
-- Readers without a name are not workers: nothing would remove them, and each would later count as lost. They share one row
-- that expires.
-- The setting only saves repeated writes, so it does not matter which client of a pooler has set it.
CREATE OR REPLACE FUNCTION pgmq._record_read(queue_name text, in_flight integer)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    period text := pgmq._period();
    recorded text := current_setting('pgmq.recorded', true);
BEGIN
    IF current_setting('vtq.worker', true) <> '' THEN
        PERFORM pgmq._heartbeat(queue_name, in_flight, true);
        RETURN;
    END IF;
    PERFORM set_config('pgmq.recorded', concat(CASE WHEN starts_with(recorded, period) THEN recorded END, period, queue_name, ' '), false);
    -- At a higher isolation level, the write could make the reader's transaction fail.
    IF current_setting('transaction_isolation') <> 'read committed' OR NOT has_schema_privilege('vtq', 'USAGE') THEN
        RETURN;
    ELSIF (SELECT bool_and(has_table_privilege(to_regclass('vtq._pgmq_reader'), p)) FROM unnest('{SELECT,INSERT,UPDATE}'::text[]) AS p)
        AND pg_try_advisory_xact_lock(hashtextextended('pgmq.reader.' || lower(queue_name), 0))
    THEN
        INSERT INTO vtq._pgmq_reader (queue, until) VALUES (pgmq._queue(queue_name), clock_timestamp() + interval '2 min')
        ON CONFLICT ON CONSTRAINT _pgmq_reader_pk DO UPDATE SET until = excluded.until;
    END IF;
END;
$$;

-- pgmq._heartbeat: vtq._session_heartbeat, which a role with only PGMQ's grants may not run.
--   queue_name   the name as given
--   writes   vtq._worker
CREATE OR REPLACE FUNCTION pgmq._heartbeat(queue_name text, in_flight integer, is_reading boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._session_heartbeat(pgmq._queue(queue_name), in_flight, is_reading);
EXCEPTION WHEN insufficient_privilege THEN
    RETURN;
END;
$$;
