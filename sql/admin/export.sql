-- Exporting dead letters as JSON, and importing them into the same or another database.

-- vtq.dlq_export: exports one page of dead letters with their history, oldest first, for vtq.dlq_import.
--   queue    queue name
--   filter   as in vtq.redrive_all
--   qty      the page size, 1 to 10000
--   after_dead_lettered_at, after_msg_id
--            the last row of the previous page; null for the first page
--   returns  msg_id, dead_lettered_at · letter: its row, with the queue's name under queue, its attempts under history, and any
--            steps under steps
--   index    _<queue>_dlq_age
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.dlq_export(
    queue text,
    filter jsonb DEFAULT '{}',
    qty integer DEFAULT 1000,
    after_dead_lettered_at timestamptz DEFAULT NULL,
    after_msg_id bigint DEFAULT NULL
)
RETURNS TABLE (msg_id bigint, dead_lettered_at timestamptz, letter jsonb)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET timezone = 'GMT'
SET intervalstyle = 'postgres'
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    criteria record := vtq._dlq_filter(filter);
BEGIN
    PERFORM vtq._check_dlq(queue);
    PERFORM vtq._check_qty(qty);
    RETURN QUERY EXECUTE format($sql$
        SELECT d.msg_id, d.dead_lettered_at, to_jsonb(d) || jsonb_build_object(
            'queue', $7, 'history', (
                SELECT coalesce(jsonb_agg(jsonb_strip_nulls(to_jsonb(a) - 'msg_id') ORDER BY a.read_ct), '[]')
                FROM vtq.%2$I AS a WHERE a.msg_id = d.msg_id
            )
        ) || vtq._exported_steps($7, d.msg_id, vtq._step_run(d))
        FROM vtq.%1$I AS d
        WHERE (d.dead_lettered_at, d.msg_id) > ($4, $5) AND %3$s
        ORDER BY d.dead_lettered_at, d.msg_id
        LIMIT $6
    $sql$, queue || '_dlq', queue || '_attempts', vtq._dlq_condition())
    USING criteria.dead_before, criteria.dead_after, criteria.rest,
        coalesce(after_dead_lettered_at, '-infinity'), coalesce(after_msg_id, -9223372036854775808), qty, queue;
END;
$$;

COMMENT ON FUNCTION vtq.dlq_export(text, jsonb, integer, timestamptz, bigint)
    IS 'Exports complete dead letters as JSON for vtq.dlq_import, oldest first: SELECT letter FROM vtq.dlq_export(''orders'').';

-- vtq.dlq_import: imports the output of vtq.dlq_export into a dead-letter queue, atomically.
--   queue    queue name; it may differ from the exported queue
--   letters  the exported dead letters
--   returns  imported: how many were added, unchanged and with their msg_id · present: how many were already in the
--            dead-letter queue, the queue or its archive
--   writes   vtq.<queue>_dlq, vtq.<queue>_attempts, vtq._step; the sequence of the queue's ids
--   index    primary keys
--   raises   VT001, VT004; 22023 for an invalid element; VT007 if a different message has the id. Both errors have the
--            COLUMN letters[N]. Their text begins with "letter N", which older clients parse
CREATE OR REPLACE FUNCTION vtq.dlq_import(queue text, letters jsonb[], OUT imported bigint, OUT present bigint)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET timezone = 'GMT'
SET intervalstyle = 'postgres'
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    taken record;
    fresh jsonb[];
BEGIN
    PERFORM vtq._check_dlq(queue);
    PERFORM vtq._check_dead_letters(queue, letters);
    PERFORM vtq._check_shard_of_dead_letters(letters);
    -- Imports into one queue run one at a time, so a second import of the same dead letters finds them present.
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.import.' || queue, 0));
    EXECUTE format($sql$
        SELECT l.position, l.msg_id
        FROM (
            SELECT u.position, k.msg_id, k.enqueued_at, first_value(k.enqueued_at) OVER (PARTITION BY k.msg_id ORDER BY u.position) AS first
            FROM unnest($1) WITH ORDINALITY AS u (dead_letter, position)
            CROSS JOIN LATERAL (
                SELECT (u.dead_letter ->> 'msg_id')::bigint AS msg_id, (u.dead_letter ->> 'enqueued_at')::timestamptz AS enqueued_at
            ) AS k
        ) AS l
        WHERE l.enqueued_at <> l.first
            OR EXISTS (SELECT FROM vtq.%1$I AS m WHERE m.msg_id = l.msg_id AND m.enqueued_at <> l.enqueued_at)
            OR EXISTS (SELECT FROM vtq.%2$I AS d WHERE d.msg_id = l.msg_id AND d.enqueued_at <> l.enqueued_at)
        ORDER BY l.position
        LIMIT 1
    $sql$, queue, queue || '_dlq') INTO taken USING letters;
    IF taken.position IS NOT NULL THEN
        RAISE EXCEPTION 'letter %: another message of queue "%" has the ID %', taken.position, queue, taken.msg_id
            USING ERRCODE = 'VT007', COLUMN = format('letters[%s]', taken.position),
                HINT = 'Import them into a separate queue, then move them with vtq.redrive_to.';
    END IF;
    EXECUTE format($sql$
        SELECT ARRAY(
            -- An imported dead letter is not a member of a batch, and no sender waits for it.
            SELECT DISTINCT ON (k.msg_id) u.dead_letter - '{batch_id,is_awaited}'::text[] #- '{headers,vtq_batch_id}'
            FROM unnest($1) AS u (dead_letter)
            CROSS JOIN LATERAL (
                SELECT (u.dead_letter ->> 'msg_id')::bigint AS msg_id, (u.dead_letter ->> 'enqueued_at')::timestamptz AS enqueued_at
            ) AS k
            WHERE NOT EXISTS (SELECT FROM vtq.%1$I AS m WHERE m.msg_id = k.msg_id)
                AND NOT EXISTS (SELECT FROM vtq.%2$I AS d WHERE d.msg_id = k.msg_id)
                AND NOT EXISTS (SELECT FROM vtq.%3$I AS a WHERE a.msg_id = k.msg_id AND a.enqueued_at = k.enqueued_at)
            ORDER BY k.msg_id
        )
    $sql$, queue, queue || '_dlq', queue || '_archive') INTO fresh USING letters;
    imported := vtq._insert_dead_letters(queue, fresh);
    EXECUTE format($sql$
        INSERT INTO vtq.%1$I
        SELECT a.*
        FROM unnest($1) AS u (dead_letter)
        CROSS JOIN LATERAL jsonb_array_elements(u.dead_letter -> 'history') AS h (delivery)
        CROSS JOIN LATERAL jsonb_populate_record(NULL::vtq.%1$I, h.delivery || jsonb_build_object('msg_id', u.dead_letter -> 'msg_id')) AS a
        ON CONFLICT DO NOTHING
    $sql$, queue || '_attempts') USING fresh;
    PERFORM vtq._import_steps(queue, fresh);
    present := cardinality(letters) - imported;
    -- A new message must not get the id of an imported dead letter.
    PERFORM vtq._advance_ids(queue);
END;
$$;

COMMENT ON FUNCTION vtq.dlq_import(text, jsonb[])
    IS 'Imports the output of vtq.dlq_export into a dead-letter queue, atomically. Skips dead letters that are already present.';

-- vtq._check_dead_letters: rejects elements that are not valid output of vtq.dlq_export.
--   queue, dead_letters  as in vtq.dlq_import
--   raises   22023 with the position of the element
CREATE OR REPLACE FUNCTION vtq._check_dead_letters(queue text, dead_letters jsonb[])
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET timezone = 'GMT'
SET intervalstyle = 'postgres'
AS $$
DECLARE
    needed CONSTANT text[] := '{msg_id,dead_lettered_at,enqueued_at,read_ct,refunded_ct,priority,headers,message}';
    dead_letter jsonb;
    problem text;
BEGIN
    IF dead_letters IS NULL THEN
        RAISE EXCEPTION 'letters is null: give an array' USING ERRCODE = '22023';
    END IF;
    FOR position IN 1..cardinality(dead_letters) LOOP
        dead_letter := dead_letters[position];
        problem := CASE
            WHEN dead_letter IS NULL OR jsonb_typeof(dead_letter) <> 'object' THEN 'is not a JSON object'
            WHEN NOT dead_letter ?& needed THEN 'is not a complete dead letter: it has no ' || (
                SELECT k FROM unnest(needed) WITH ORDINALITY AS n (k, nth) WHERE NOT dead_letter ? k ORDER BY nth LIMIT 1
            ) || '; use the output of vtq.dlq_export'
            WHEN EXISTS (SELECT FROM unnest(needed) AS n (k) WHERE k <> 'message' AND dead_letter -> k = 'null')
                THEN 'has null in a required field'
            WHEN jsonb_typeof(dead_letter -> 'headers') <> 'object' THEN 'has headers that are not an object'
            WHEN jsonb_typeof(coalesce(dead_letter -> 'history', '[]')) <> 'array' THEN 'has a history that is not an array'
            WHEN vtq._number_violation(dead_letter -> 'msg_id', 1, 9007199254740991) IS NOT NULL THEN 'has an invalid msg_id'
        END;
        IF problem IS NULL THEN
            BEGIN
                -- Converting the element to a row raises an error for a value of the wrong type.
                EXECUTE format('SELECT jsonb_populate_record(NULL::vtq.%I, $1)', queue || '_dlq') USING dead_letter;
                EXECUTE format($sql$
                    SELECT 'has a delivery in its history that lacks read_ct, attempt, outcome or ended_at'
                    FROM jsonb_populate_recordset(NULL::vtq.%I, $1 -> 'history') AS a
                    WHERE num_nulls(a.read_ct, a.attempt, a.outcome, a.ended_at) > 0
                $sql$, queue || '_attempts') INTO problem USING dead_letter;
                IF dead_letter ? 'steps' THEN
                    problem := coalesce(problem, vtq._exported_steps_problem(dead_letter -> 'steps'));
                END IF;
            EXCEPTION WHEN data_exception OR datatype_mismatch THEN
                problem := 'has an invalid value: ' || SQLERRM;
            END;
        END IF;
        IF problem IS NOT NULL THEN
            RAISE EXCEPTION 'letter % %', position, problem USING ERRCODE = '22023', COLUMN = format('letters[%s]', position);
        END IF;
    END LOOP;
END;
$$;
