-- Keeping sequences ahead of the values that tables store.

-- vtq._advance_ids: advances the queue's id sequence past the highest msg_id in any of its tables.
--   queue    queue name
--   returns  the next id; null: the sequence was already ahead, or the caller may not change it
--   writes   the sequence vtq."_<queue>_seq". A rollback does not undo this
-- A cutover by logical replication copies rows but no sequences. The usual script sets each sequence to the highest id
-- of its own table, and a queue's table is usually empty. New messages would then reuse the ids of dead letters.
CREATE OR REPLACE FUNCTION vtq._advance_ids(queue text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '100ms'
AS $$
DECLARE
    ids record;
    begins_at bigint;
BEGIN
    -- Without the lock, a second session could set the sequence back below ids that were issued meanwhile.
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.ids.' || queue, 0));
    ids := vtq._ids(queue);
    IF ids.step > 0 AND ids.next_id <= ids.highest_id AND ids.highest_id < ids.last_id THEN
        PERFORM setval(format('vtq.%I', '_' || queue || '_seq'), ids.highest_id);
        begins_at := ids.highest_id + ids.step;
    END IF;
    -- The error rolls back this block, which releases its locks: with hundreds of queues they would fill the server's
    -- lock table. setval is not rolled back.
    RAISE EXCEPTION USING ERRCODE = 'VT999';
EXCEPTION
    WHEN SQLSTATE 'VT999' THEN
        RETURN begins_at;
    WHEN insufficient_privilege OR lock_not_available OR undefined_table THEN
        RETURN NULL;
END;
$$;

-- vtq._ids: the next id of a queue's sequence, and the highest msg_id in any of its tables.
--   queue    queue name
--   returns  next_id: the next message's id · highest_id: in the four tables; null when they are empty · step: the
--            sequence's increment · last_id: its maximum
--   index    primary keys
--   raises   42501 if the role may not read one of the tables or the sequence
-- A table that is missing is left out.
CREATE OR REPLACE FUNCTION vtq._ids(
    queue text,
    OUT next_id bigint,
    OUT highest_id bigint,
    OUT step bigint,
    OUT last_id bigint
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    -- Relations are given by name, not by OID, so that one that is dropped meanwhile raises undefined_table.
    ids text := format('vtq.%I', '_' || queue || '_seq');
    highest text;
BEGIN
    IF to_regclass(ids) IS NULL THEN
        RETURN;
    END IF;
    SELECT s.seqincrement, s.seqmax INTO step, last_id FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = to_regclass(ids);
    EXECUTE format('SELECT s.last_value + CASE WHEN s.is_called THEN $1 ELSE 0 END FROM %s AS s', ids) INTO next_id USING step;
    SELECT string_agg(format('(SELECT max(m.msg_id) FROM %s AS m)', t.relation), ', ')
    INTO highest
    FROM (
        SELECT format('vtq.%I', queue || s.suffix) AS relation
        FROM unnest('{"",_dlq,_attempts,_archive}'::text[]) AS s (suffix)
    ) AS t
    WHERE to_regclass(t.relation) IS NOT NULL;
    IF highest IS NOT NULL THEN
        EXECUTE format('SELECT greatest(%s)', highest) INTO highest_id;
    END IF;
END;
$$;
