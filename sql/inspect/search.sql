-- Searching all queues for a plain value. No index covers payloads, so the search has a time limit.

-- vtq.search: finds the queued, dead-lettered and archived messages that have a value, such as an order number.
--   value    1 to 1000 characters. It matches the ID, an equal number, and a whole word of a string in any case. The
--            payload, the headers, the keys and the last error are searched, but not the names of their fields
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
                chunk := vtq._search_chunk_v2(source, value, qty - jsonb_array_length(matches));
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

-- vtq._search_condition: the condition of vtq.search, and of the filter key search.
--   queue    queue name; not needed for dead letters
--   place    live, dead_letter or archive
--   value_sql   an expression for the value
--   returns  SQL about a row d of the dead letters, or else about a row m
-- The planner knows the value, so it calls the three functions below only once.
CREATE OR REPLACE FUNCTION vtq._search_condition(queue text, place text, value_sql text)
RETURNS text
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
DECLARE
    alias CONSTANT text := CASE place WHEN 'dead_letter' THEN 'd' ELSE 'm' END;
    value CONSTANT text := format('btrim(%s)', value_sql);
    in_error text;
BEGIN
    IF place = 'dead_letter' THEN
        in_error := format($sql$concat_ws(
            ': ', d.headers #>> '{vtq_dead_letter,error_code}', d.headers #>> '{vtq_dead_letter,error_class}',
            d.headers #>> '{vtq_dead_letter,error_message}'
        ) ~* vtq._search_pattern(%s)$sql$, value);
    ELSE
        -- A message that succeeded in its first delivery has no error to look up.
        in_error := format($sql$m.read_ct > %s AND EXISTS (
            SELECT FROM %s AS e WHERE concat_ws(': ', e.error_code, e.error_class, e.error_message) ~* vtq._search_pattern(%s)
        )$sql$, (place = 'archive')::integer, vtq._last_error(queue), value);
    END IF;
    RETURN format($sql$coalesce(
        %1$s.msg_id = vtq._search_id(%2$s)
        OR nullif(concat_ws(' ', %1$s.unique_key, %1$s.group_key, %1$s.exclusive_key), '') ~* vtq._search_pattern(%2$s)
        OR %1$s.message @? vtq._search_path(%2$s)
        OR %1$s.headers - '{vtq_dead_letter,vtq_batch_id}'::text[] @? vtq._search_path(%2$s)
        OR %3$s,
        false
    )$sql$, alias, value, in_error);
END;
$$;

-- vtq._search_id: a value as a message ID; null if it is none.
CREATE OR REPLACE FUNCTION vtq._search_id(value text)
RETURNS bigint
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
    SELECT (CASE WHEN value ~ '^[1-9][0-9]{0,17}$' THEN value END)::bigint
$$;

-- vtq._search_pattern: the regular expression that finds a value as a whole word.
CREATE OR REPLACE FUNCTION vtq._search_pattern(value text)
RETURNS text
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
    -- Only ASCII continues a word, in every locale. JSON in a string, such as a webhook's body, has escapes.
    SELECT format('(^|[^0-9a-z]|\\[nrt])%s($|[^0-9a-z])', regexp_replace(value, '[][\\^$.|?*+(){}]', '\\\&', 'g'))
$$;

-- vtq._search_path: the JSON path that finds a value as a number or as a whole word.
CREATE OR REPLACE FUNCTION vtq._search_path(value text)
RETURNS jsonpath
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
    SELECT format(
        'strict $.** ? (%s@ like_regex %s flag "i")',
        CASE WHEN value ~ '^-?(0|[1-9][0-9]*)(\.[0-9]+)?$' THEN format('@ == %s || ', value) END,
        to_jsonb(vtq._search_pattern(value))
    )::jsonpath
    WHERE value IS NOT NULL
$$;

-- vtq._search_chunk_v2: searches the next rows of one table.
--   source     queue, where and below_id as in the result of vtq.search · size: the number of rows
--   value      as in vtq.search
--   qty        the maximum number of matches
--   returns  matches: as in vtq.search · below_id: where to continue; null at the end of the table
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._search_chunk_v2(
    source jsonb,
    value text,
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
            SELECT msg_id, CASE WHEN %s THEN jsonb_build_object(
                'msg_id', msg_id, 'kind', headers ->> 'vtq_kind', 'enqueued_at', vtq._iso(enqueued_at)
            ) END AS match
            FROM (SELECT t.* FROM vtq.%I AS t WHERE t.msg_id < $1 ORDER BY t.msg_id DESC LIMIT $2) AS %s
            OFFSET 0
        ) AS c
    $sql$,
        vtq._search_condition(queue, place, '$3'),
        queue || CASE place WHEN 'live' THEN '' WHEN 'archive' THEN '_archive' ELSE '_dlq' END,
        CASE place WHEN 'dead_letter' THEN 'd' ELSE 'm' END
    ) INTO found USING coalesce((source -> 'below_id')::bigint, 9223372036854775807), (source -> 'size')::integer, value;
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
