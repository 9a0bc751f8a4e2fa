-- Keeping sequences ahead of the values that tables store.
--
-- A cutover by logical replication copies rows but no sequences. The usual script sets each sequence to the highest ID of
-- its own table. That is not enough, because a queue's table is usually empty while other tables still have its IDs.

-- vtq._id_columns: the columns that store values of a sequence, in a queue's tables and in vtq._shared_tables.
--   queue    queue name; null for the columns that belong to no queue
--   returns  sequence, relation: qualified names · column_name · source: the FROM clause of the rows · is_required:
--            whether a missing privilege is an error, instead of a reason to omit the column
CREATE OR REPLACE FUNCTION vtq._id_columns(queue text)
RETURNS TABLE (sequence text, relation text, column_name text, source text, is_required boolean)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    WITH shared AS (
        SELECT t.name, i."column" AS column_name, i.sequence, coalesce(i.rows, '%s WHERE queue = %L') || coalesce(
            ' AND ' || i.issued_at || ' >= (SELECT q.created_at FROM vtq._queue AS q WHERE q.queue = %2$L)', ''
        ) AS rows
        FROM vtq._shared_tables() AS t
        CROSS JOIN LATERAL jsonb_to_recordset(t.ids) AS i ("column" text, sequence text, rows text, issued_at text)
    )
    SELECT format('vtq.%I', c.sequence), t.relation, c.column_name, format(c.source, t.relation, $1), c.is_required
    FROM (
        SELECT '_' || $1 || '_seq' AS sequence, 'vtq' AS schema, $1 || s.suffix AS name, 'msg_id' AS column_name, '%s' AS source, true AS is_required
        FROM unnest('{"",_dlq,_attempts,_archive}'::text[]) AS s (suffix)
        UNION ALL
        SELECT '_' || $1 || '_seq', 'vtq', o.*, false
        FROM (VALUES
            ('_' || $1 || '_removed', 'msg_id', '%s'),
            ($1 || '_archive', 'superseded_by', '(SELECT a.superseded_by FROM %s AS a ORDER BY a.msg_id DESC LIMIT 1000) AS a')
        ) AS o
        UNION ALL
        SELECT '_' || $1 || '_seq', 'vtq', s.name, s.column_name, CASE
            WHEN s.column_name ~ '_ids$' THEN format('(SELECT unnest(%1$I) FROM %2$s) AS r (%1$I)', s.column_name, s.rows)
            ELSE s.rows
        END, false
        FROM shared AS s
        WHERE s.sequence IS NULL
        UNION ALL
        -- The table of a PGMQ queue inherits from pgmq.q_<name>, and has the archive pgmq.a_<name>.
        SELECT '_' || $1 || '_seq', 'pgmq', 'a' || substr(p.relname, 2), 'msg_id', '%s', false
        FROM pg_catalog.pg_inherits AS i JOIN pg_catalog.pg_class AS p ON p.oid = i.inhparent
        WHERE i.inhrelid = to_regclass('vtq.' || quote_ident($1)) AND p.relnamespace = to_regnamespace('pgmq')
            AND has_schema_privilege(p.relnamespace, 'USAGE')
        UNION ALL
        SELECT '_batch_ids', 'vtq', $1 || s.suffix, 'batch_id', '%s', false FROM unnest('{"",_dlq}'::text[]) AS s (suffix)
    ) AS c
    CROSS JOIN LATERAL (SELECT c.schema || '.' || quote_ident(c.name) AS relation) AS t
    WHERE $1 IS NOT NULL
    UNION ALL
    SELECT 'vtq.' || c.sequence, 'vtq.' || c.name, c.column_name, 'vtq.' || c.name, false
    FROM shared AS c
    WHERE $1 IS NULL AND c.sequence IS NOT NULL
$$;

-- vtq._sequence_state: the next value of a sequence, and its highest value in the columns of vtq._id_columns.
--   sequence   qualified name
--   queue      as in vtq._id_columns
--   returns  next_id · highest_id: null without rows · step: the sequence's increment · last_id: its maximum
--   index    primary keys
--   raises   42501 if the role may not read the sequence or a required table
-- A table that is missing is left out.
CREATE OR REPLACE FUNCTION vtq._sequence_state(
    sequence text,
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
    highest text;
BEGIN
    -- Relations are given by name, not by OID, so that one that is dropped meanwhile raises undefined_table.
    IF to_regclass(sequence) IS NULL THEN
        RETURN;
    END IF;
    SELECT s.seqincrement, s.seqmax INTO step, last_id FROM pg_catalog.pg_sequence AS s WHERE s.seqrelid = to_regclass(sequence);
    EXECUTE format('SELECT s.last_value + CASE WHEN s.is_called THEN $1 ELSE 0 END FROM %s AS s', sequence) INTO next_id USING step;
    SELECT string_agg(format('(SELECT max(%I) FROM %s)', c.column_name, c.source), ', ')
    INTO highest
    FROM vtq._id_columns(queue) AS c
    JOIN pg_catalog.pg_attribute AS a ON a.attrelid = to_regclass(c.relation) AND a.attname = c.column_name
    JOIN pg_catalog.pg_class AS t ON t.oid = a.attrelid
    WHERE c.sequence = _sequence_state.sequence
        AND (c.is_required OR has_table_privilege(t.oid, 'SELECT') AND NOT (t.relpersistence = 'u' AND pg_is_in_recovery()));
    IF highest IS NOT NULL THEN
        EXECUTE format('SELECT greatest(%s)', highest) INTO highest_id;
    END IF;
    -- The ID of a batch also contains its shard.
    IF sequence = 'vtq._batch_ids' THEN
        highest_id := highest_id & ((1::bigint << 45) - 1);
    END IF;
END;
$$;

-- vtq._ids: vtq._sequence_state for the IDs of a queue's messages.
CREATE OR REPLACE FUNCTION vtq._ids(
    queue text,
    OUT next_id bigint,
    OUT highest_id bigint,
    OUT step bigint,
    OUT last_id bigint
)
RETURNS record
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT s.* FROM vtq._sequence_state(format('vtq.%I', '_' || $1 || '_seq'), $1) AS s
$$;

-- vtq._advance_sequence: advances a sequence past its highest stored value.
--   sequence, queue   as in vtq._sequence_state
--   returns  the next value; null: the sequence was already ahead, or the caller may not change it
--   writes   the sequence. A rollback does not undo this
--   raises   55P03
CREATE OR REPLACE FUNCTION vtq._advance_sequence(sequence text, queue text)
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
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.ids.' || sequence, 0));
    ids := vtq._sequence_state(sequence, queue);
    IF ids.step > 0 AND ids.next_id <= ids.highest_id AND ids.highest_id < ids.last_id THEN
        PERFORM setval(sequence, ids.highest_id);
        begins_at := ids.highest_id + ids.step;
    END IF;
    -- The error rolls back this block, which releases its locks: with hundreds of queues they would fill the server's
    -- lock table. setval is not rolled back.
    RAISE EXCEPTION USING ERRCODE = 'VT999';
EXCEPTION
    WHEN SQLSTATE 'VT999' THEN
        RETURN begins_at;
    WHEN insufficient_privilege OR undefined_table THEN
        RETURN NULL;
END;
$$;

-- vtq._advance_ids: vtq._advance_sequence for the IDs of a queue's messages. It does nothing while a table is locked.
CREATE OR REPLACE FUNCTION vtq._advance_ids(queue text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN vtq._advance_sequence(format('vtq.%I', '_' || queue || '_seq'), queue);
EXCEPTION WHEN lock_not_available THEN
    RETURN NULL;
END;
$$;

-- vtq._advance_sequences: advances every sequence of vtq._id_columns.
--   queue    as in vtq._id_columns
--   returns  a sentence for each sequence that was behind
CREATE OR REPLACE FUNCTION vtq._advance_sequences(queue text)
RETURNS SETOF text
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE s.sequence
        WHEN 'vtq.' || quote_ident('_' || $1 || '_seq')
            THEN format('queue "%s" would have reused message IDs; its sequence now continues at %s', $1, a.next_id)
        ELSE format('sequence %s would have reused values; it now continues at %s', s.sequence, a.next_id)
    END
    FROM (SELECT DISTINCT c.sequence FROM vtq._id_columns($1) AS c ORDER BY c.sequence) AS s
    CROSS JOIN LATERAL vtq._advance_sequence(s.sequence, $1) AS a (next_id)
    WHERE a.next_id IS NOT NULL
$$;
