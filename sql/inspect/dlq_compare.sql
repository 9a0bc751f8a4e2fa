-- Analysis of dead letters: common values, and counts over time.

-- vtq.dlq_minutes: counts the current dead letters per cause and minute.
--   queue    queue name
--   filter   as in vtq.redrive_all; dead_after sets the start
--   returns  one row per cause and minute that has dead letters
--   index    _<queue>_dlq_age
--   raises   VT001, 22023, VT004; 55P03 where another session has locked the table for over a second
CREATE OR REPLACE FUNCTION vtq.dlq_minutes(queue text, filter jsonb DEFAULT '{}')
RETURNS TABLE (cause text, minute timestamptz, letter_ct bigint)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    criteria record := vtq._dlq_filter(filter);
BEGIN
    PERFORM vtq._check_dlq(queue);
    RETURN QUERY EXECUTE format($sql$
        SELECT %2$s, date_bin('1 min', d.dead_lettered_at, 'epoch'), count(*)
        FROM vtq.%1$I AS d
        WHERE %3$s
        GROUP BY 1, 2
        ORDER BY 1, 2
    $sql$, queue || '_dlq', vtq._cause_of(), vtq._dlq_condition())
    USING criteria.dead_before, criteria.dead_after, criteria.rest;
END;
$$;

COMMENT ON FUNCTION vtq.dlq_minutes(text, jsonb)
    IS 'Counts dead letters per cause and minute: SELECT * FROM vtq.dlq_minutes(''orders'', ''{"dead_after": "today"}'').';

-- vtq.dlq_common: finds field values that are common in dead letters and rare in completed messages.
--   queue    queue name
--   filter   as in vtq.redrive_all
--   returns  one row per value that over 90 % of dead letters and under 10 % of completed messages have, rarest in completed
--            messages first. part: message or headers · key, value: a top-level string, number or boolean · dead_ct of
--            dead_of, done_ct of done_of: how many of the compared messages have it
--   index    _<queue>_dlq_age; the primary key of the archive
--   raises   VT001, 22023, VT004; 55P03 where another session has locked the table for over a second
-- The latest 200 of each are compared. A queue without archived messages returns no rows.
CREATE OR REPLACE FUNCTION vtq.dlq_common(queue text, filter jsonb DEFAULT '{}')
RETURNS TABLE (
    part text,
    key text,
    value jsonb,
    dead_ct bigint,
    dead_of bigint,
    done_ct bigint,
    done_of bigint
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    criteria record := vtq._dlq_filter(filter);
BEGIN
    PERFORM vtq._check_dlq(queue);
    RETURN QUERY EXECUTE format($sql$
        WITH dead AS MATERIALIZED (
            SELECT d.headers - '{vtq_dead_letter,vtq_redrives}'::text[] AS headers, d.message
            FROM vtq.%1$I AS d
            WHERE %3$s
            ORDER BY d.dead_lettered_at DESC, d.msg_id DESC
            LIMIT 200
        ),
        done AS MATERIALIZED (
            SELECT a.headers, a.message FROM vtq.%2$I AS a
            WHERE a.superseded_by IS NULL
            ORDER BY a.msg_id DESC, a.archived_at DESC
            LIMIT 200
        ),
        fields AS (
            SELECT t.is_dead, p.part, f.path[1] AS key, f.value
            FROM (
                SELECT true AS is_dead, d.* FROM dead AS d UNION ALL SELECT false, d.* FROM done AS d
            ) AS t
            CROSS JOIN LATERAL (VALUES ('message', t.message), ('headers', t.headers)) AS p (part, document)
            CROSS JOIN LATERAL vtq._fields(p.document, 1) AS f
        ),
        sizes AS (
            SELECT (SELECT count(*) FROM dead) AS dead_of, (SELECT count(*) FROM done) AS done_of
        )
        SELECT f.part, f.key, f.value, count(*) FILTER (WHERE f.is_dead), s.dead_of,
            count(*) FILTER (WHERE NOT f.is_dead), s.done_of
        FROM fields AS f
        CROSS JOIN sizes AS s
        -- At least two dead letters are needed. With only one, every value would count as common, even an id.
        WHERE s.done_of > 0 AND s.dead_of > 1
        GROUP BY f.part, f.key, f.value, s.dead_of, s.done_of
        HAVING count(*) FILTER (WHERE f.is_dead) > 0.9 * s.dead_of
            AND count(*) FILTER (WHERE NOT f.is_dead) < 0.1 * s.done_of
        ORDER BY 6, 1 DESC, 2
        LIMIT 5
    $sql$, queue || '_dlq', queue || '_archive', vtq._dlq_condition())
    USING criteria.dead_before, criteria.dead_after, criteria.rest;
END;
$$;

COMMENT ON FUNCTION vtq.dlq_common(text, jsonb)
    IS 'Returns field values that are common in dead letters and rare in completed messages: SELECT * FROM vtq.dlq_common(''orders'').';

-- vtq._fields: the short strings, numbers and booleans in a JSON document, which vtq.dlq_common and vtq.backlog count.
--   depth    how many levels are searched. With 1, only the keys of an object; otherwise also the first 10 elements of arrays
--   returns  the outer values first. path: the keys that lead to the value · fragment: the smallest document that has the
--            value at that place, for the operator @>
CREATE OR REPLACE FUNCTION vtq._fields(document jsonb, depth integer)
RETURNS TABLE (path text[], value jsonb, fragment jsonb)
LANGUAGE sql
IMMUTABLE
ROWS 5
SET search_path = pg_catalog
AS $$
    WITH RECURSIVE found (level, path, value, prefix, suffix) AS (
        SELECT 0, '{}'::text[], document, '', ''
        UNION ALL
        SELECT f.level + 1, f.path || c.keys, c.value, f.prefix || c.prefix, c.suffix || f.suffix
        FROM found AS f
        CROSS JOIN LATERAL (
            SELECT ARRAY[e.key], e.value, '{' || to_jsonb(e.key)::text || ':', '}'
            FROM jsonb_each(CASE jsonb_typeof(f.value) WHEN 'object' THEN f.value END) AS e
            UNION ALL
            SELECT '{}', f.value -> i.place, '[', ']'
            FROM generate_series(0, 9) AS i (place)
            WHERE depth > 1 AND jsonb_typeof(f.value) = 'array'
        ) AS c (keys, value, prefix, suffix)
        WHERE f.level < depth AND jsonb_typeof(f.value) IN ('object', 'array')
    )
    SELECT f.path, f.value, (f.prefix || f.value::text || f.suffix)::jsonb
    FROM found AS f
    WHERE CASE WHEN f.level > 0 AND jsonb_typeof(f.value) IN ('string', 'number', 'boolean') AND pg_column_size(f.value) < 1000
        THEN length(f.value::text) <= 100
    END
$$;
