-- Searching all queues for a plain value. No index covers payloads, so the search has a time limit.

-- vtq.search: finds the queued, dead-lettered and archived messages that have a value, such as an order number.
--   value    1 to 1000 characters. It matches the ID, an equal number, and a whole word of a string in any case. The
--            payload, the headers and the keys are searched, but not the names of their fields
--   queues   names of queues; default: all
--   qty      the search ends after this many matches, 1 to 1000
--   time_limit   or after this time, 1 ms to 5 minutes
--   returns  one object. matches: queue, msg_id, kind, enqueued_at, and where: live, dead_letter or archive, the newest
--            first. A queued one also has the columns of vtq.wait_reasons ·
--            unsearched: queue, where and why (time_limit, qty or unreadable) of each table that was not searched to
--            its end. below_id: the IDs from this one up were searched · error: why it is unreadable
--   index    primary keys
--   raises   VT001, 22023
-- The tables take turns, each with its newest rows first. So one large table does not hide the matches in the others.
CREATE OR REPLACE FUNCTION vtq.search(
    value text,
    queues text[] DEFAULT NULL,
    qty integer DEFAULT 50,
    time_limit interval DEFAULT '10 s'
)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET lock_timeout = '100ms'
AS $$
DECLARE
    until CONSTANT timestamptz := clock_timestamp()
        + coalesce(vtq._check_duration('time_limit', time_limit, '1 ms', '5 min'), '10 s');
    condition text;
    pending jsonb[];
    next_round jsonb[];
    source jsonb;
    began timestamptz;
    chunk record;
    matches jsonb := '[]';
    unsearched jsonb := '[]';
BEGIN
    IF (length(btrim(value)) BETWEEN 1 AND 1000) IS NOT TRUE THEN
        RAISE EXCEPTION 'value % is not allowed: it must have 1 to 1000 characters',
            coalesce('"' || left(value, 80) || '"', 'null') USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_range('qty', qty, 1, 1000);
    condition := vtq._value_condition(btrim(value));
    pending := ARRAY(
        SELECT jsonb_build_object('queue', q.queue, 'where', p.place, 'size', 100)
        FROM unnest('{live,dead_letter,archive}'::text[]) WITH ORDINALITY AS p (place, position)
        CROSS JOIN unnest(vtq._select_queues(queues)) AS q (queue)
        ORDER BY p.position, q.queue
    );
    WHILE pending <> '{}' LOOP
        next_round := '{}';
        FOREACH source IN ARRAY pending LOOP
            began := clock_timestamp();
            IF began >= until OR jsonb_array_length(matches) >= qty THEN
                source := source
                    || jsonb_build_object('why', CASE WHEN began >= until THEN 'time_limit' ELSE 'qty' END);
                next_round := next_round || source;
                CONTINUE;
            END IF;
            BEGIN
                chunk := vtq._search_chunk(source, condition, qty - jsonb_array_length(matches));
                -- Rolling back the block releases its locks. Variables keep their values.
                RAISE EXCEPTION USING ERRCODE = 'VT999';
            EXCEPTION
                WHEN SQLSTATE 'VT999' THEN
                    matches := matches || chunk.matches;
                    CONTINUE WHEN chunk.below_id IS NULL;
                    -- A chunk grows until it takes about 25 ms, whatever the size of the payloads.
                    next_round := next_round || (source || jsonb_build_object('below_id', chunk.below_id, 'size', CASE
                        WHEN clock_timestamp() - began < '15 ms' THEN 2 * (source -> 'size')::integer
                        WHEN clock_timestamp() - began > '50 ms' THEN greatest((source -> 'size')::integer / 2, 10)
                        ELSE (source -> 'size')::integer
                    END));
                WHEN insufficient_privilege OR lock_not_available OR undefined_table OR SQLSTATE 'VT001' THEN
                    unsearched := unsearched || (source - 'size' || jsonb_build_object(
                        'why', 'unreadable', 'error', vtq._why_unreadable(SQLSTATE, SQLERRM)
                    ));
            END;
        END LOOP;
        pending := next_round;
        EXIT WHEN pending[1] ? 'why';
    END LOOP;
    RETURN jsonb_build_object(
        'matches', to_jsonb(ARRAY(
            SELECT m FROM jsonb_array_elements(matches) AS m ORDER BY (m ->> 'enqueued_at')::timestamptz DESC, m
        )),
        'unsearched', unsearched || to_jsonb(ARRAY(SELECT p - 'size' FROM unnest(pending) AS p))
    );
END;
$$;

COMMENT ON FUNCTION vtq.search(text, text[], integer, interval)
    IS 'Finds the messages that have a value, in all queues and states: SELECT jsonb_pretty(vtq.search(''4711'')).';

-- vtq._value_condition: the condition of vtq.search.
--   returns  SQL about a row m with the columns msg_id, keys, headers and message
CREATE OR REPLACE FUNCTION vtq._value_condition(value text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT format(
        $sql$m.msg_id = %1$L::bigint OR m.keys ~* %2$L OR m.message @? %3$L::jsonpath
            OR m.headers - '{vtq_dead_letter,vtq_batch_id}'::text[] @? %3$L::jsonpath$sql$,
        CASE WHEN value ~ '^[1-9][0-9]{0,17}$' THEN value END, p.pattern,
        format(
            'strict $.** ? (%s@ like_regex %s flag "i")',
            CASE WHEN value ~ '^-?(0|[1-9][0-9]*)(\.[0-9]+)?$' THEN format('@ == %s || ', value) END,
            to_jsonb(p.pattern)
        )
    )
    FROM format(
        -- Only ASCII continues a word, in every locale. JSON in a string, such as a webhook's body, has escapes.
        '(^|[^0-9a-z]|\\[nrt])%s($|[^0-9a-z])', regexp_replace(value, '[][\\^$.|?*+(){}]', '\\\&', 'g')
    ) AS p (pattern)
$$;

-- vtq._search_chunk: searches the next rows of one table.
--   source     queue, where and below_id as in the result of vtq.search · size: the number of rows
--   condition  from vtq._value_condition
--   qty        the maximum number of matches
--   returns  matches: as in vtq.search · below_id: where to continue; null at the end of the table
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._search_chunk(
    source jsonb,
    condition text,
    qty integer,
    OUT matches jsonb,
    OUT below_id bigint
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    queue CONSTANT text := source ->> 'queue';
    place CONSTANT text := source ->> 'where';
    found record;
BEGIN
    EXECUTE format($sql$
        SELECT count(*) AS ct, min(c.msg_id) AS last_id,
            array_agg(c.match) FILTER (WHERE c.match IS NOT NULL) AS matches
        FROM (
            SELECT m.msg_id, CASE WHEN %s THEN jsonb_build_object(
                'msg_id', m.msg_id, 'kind', m.headers ->> 'vtq_kind', 'enqueued_at', vtq._iso(m.enqueued_at)
            ) END AS match
            FROM (
                SELECT t.msg_id, t.enqueued_at, t.headers, t.message,
                    nullif(concat_ws(' ', t.unique_key, t.group_key, %s), '') AS keys
                FROM vtq.%I AS t WHERE t.msg_id < $1 ORDER BY t.msg_id DESC LIMIT $2
            ) AS m
            OFFSET 0
        ) AS c
    $sql$,
        condition, CASE place WHEN 'archive' THEN 'NULL' ELSE 't.exclusive_key' END,
        queue || CASE place WHEN 'live' THEN '' WHEN 'archive' THEN '_archive' ELSE '_dlq' END
    ) INTO found USING coalesce((source -> 'below_id')::bigint, 9223372036854775807), (source -> 'size')::integer;
    below_id := CASE
        WHEN cardinality(found.matches) > qty THEN (found.matches[qty] -> 'msg_id')::bigint
        WHEN found.ct = (source -> 'size')::integer THEN found.last_id
    END;
    SELECT coalesce(jsonb_agg(jsonb_strip_nulls(
        m || jsonb_build_object('queue', queue, 'where', place) || (coalesce(to_jsonb(w), '{}') - 'msg_id')
    )), '[]')
    INTO matches
    FROM unnest(found.matches[:qty]) AS m
    LEFT JOIN vtq.wait_reasons(queue, ARRAY(
        SELECT (f -> 'msg_id')::bigint FROM unnest(found.matches[:qty]) AS f WHERE place = 'live'
    )) AS w ON w.msg_id = (m -> 'msg_id')::bigint;
END;
$$;
