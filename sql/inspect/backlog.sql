-- What the queued messages consist of.

-- vtq.backlog: the most frequent kinds, keys, headers and payload values of the queued messages that match a filter.
--   queue    queue name
--   filter   as in vtq.find, without the states of the archive
--   returns  first a row with the part total, which is about all matches. Then up to 10 rows each for the parts kind,
--            group_key, exclusive_key, message and headers. key: the header, or the path in the payload ·
--            match: the vtq.find filter for the value · message_ct: how many messages have it · is_estimated: whether
--            that count is extrapolated from a sample · sampled_ct: the size of that sample
--   index    see vtq._sample
--   raises   VT001, 22023; 55P03 where another session has locked the table for over a second
-- A value is listed if two sampled messages, and at least 1 % of them, have it. Values that all of them have are limited
-- separately, because such a value may be the source of a flood or only a constant. The most frequent come first, except
-- for constant numbers and booleans.
CREATE OR REPLACE FUNCTION vtq.backlog(queue text, filter jsonb DEFAULT '{}')
RETURNS TABLE (part text, key text, value jsonb, match jsonb, message_ct bigint, is_estimated boolean, sampled_ct bigint)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    sample record := vtq._sample(queue, filter);
BEGIN
    RETURN QUERY SELECT 'total', NULL, NULL::jsonb, '{}'::jsonb, sample.total, sample.is_estimated, sample.checked_ct;
    RETURN QUERY EXECUTE format($sql$
        WITH sampled AS MATERIALIZED (
            SELECT s.*
            FROM (
                SELECT m.msg_id, m.group_key, m.exclusive_key, m.headers, m.message, i.place,
                    sum(pg_column_size(m.message) + coalesce(pg_column_size(m.headers), 0)) OVER (ORDER BY i.place) AS bytes
                FROM unnest($1) WITH ORDINALITY AS i (msg_id, place)
                JOIN vtq.%I AS m ON m.msg_id = i.msg_id
            ) AS s
            -- Large payloads make the sample smaller.
            WHERE s.bytes <= 500000 OR s.place <= 20
        ),
        fields AS (
            SELECT s.msg_id, f.*
            FROM sampled AS s
            CROSS JOIN LATERAL (
                SELECT k.part, ARRAY[k.part], to_jsonb(k.key), jsonb_build_object(k.part, k.key)
                FROM (VALUES ('group_key', s.group_key), ('exclusive_key', s.exclusive_key)) AS k (part, key)
                WHERE k.key IS NOT NULL
                UNION ALL
                SELECT CASE h.path[1] WHEN 'vtq_kind' THEN 'kind' ELSE 'headers' END, h.path, h.value, jsonb_build_object('headers', h.fragment)
                FROM vtq._fields(s.headers, 1) AS h
                WHERE h.path[1] = 'vtq_kind' OR NOT starts_with(h.path[1], 'vtq_')
                UNION ALL
                SELECT 'message', p.path, p.value, jsonb_build_object('message', p.fragment)
                FROM (SELECT * FROM vtq._fields(s.message, 3) LIMIT 50) AS p
            ) AS f (part, path, value, match)
        ),
        counted AS (
            SELECT f.part, f.path, f.value, f.match, count(DISTINCT f.msg_id) AS found_ct, (SELECT count(*) FROM sampled) AS sampled_ct
            FROM fields AS f
            GROUP BY f.part, f.path, f.value, f.match
        ),
        ranked AS (
            SELECT c.*, row_number() OVER (
                PARTITION BY c.part, c.found_ct = c.sampled_ct ORDER BY c.found_ct DESC, jsonb_typeof(c.value) <> 'string', c.path, c.value
            ) AS rank
            FROM counted AS c
            WHERE c.found_ct >= greatest(2, c.sampled_ct / 100)
        )
        SELECT r.part, CASE WHEN r.part IN ('headers', 'message') THEN array_to_string(r.path, '.') END, r.value, r.match,
            round(r.found_ct::numeric * $2 / r.sampled_ct)::bigint, $3 OR r.sampled_ct < $2, r.sampled_ct
        FROM ranked AS r
        WHERE r.rank <= 5
        ORDER BY array_position('{kind,group_key,exclusive_key,message,headers}', r.part),
            r.found_ct = r.sampled_ct AND jsonb_typeof(r.value) <> 'string', r.found_ct DESC, r.rank
    $sql$, queue) USING sample.msg_ids, sample.total, sample.is_estimated;
END;
$$;

COMMENT ON FUNCTION vtq.backlog(text, jsonb)
    IS 'Returns the most frequent kinds, keys, headers and payload values in a sample of the queued messages: SELECT * FROM vtq.backlog(''orders'').';

-- vtq._sample: picks up to 1000 of the queued messages that match a filter, and counts all of them.
--   queue, filter   as in vtq.backlog
--   returns  msg_ids: in random order · total · is_estimated: whether the total is extrapolated · checked_ct: the matches that were read
--   index    see vtq._candidate_ids; otherwise about 1000 random pages, and more until they have 100 matches
-- The same pages are picked each time, so the estimates do not jump while the queue stays the same.
CREATE OR REPLACE FUNCTION vtq._sample(
    queue text, filter jsonb, OUT msg_ids bigint[], OUT total bigint, OUT is_estimated boolean, OUT checked_ct bigint
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = on
SET jit = off
AS $$
DECLARE
    criteria record := vtq._filter(queue, filter);
    page_ct bigint := pg_relation_size(format('vtq.%I', queue)::regclass) / current_setting('block_size')::integer;
    share numeric := CASE WHEN criteria.few IS NULL AND page_ct > 2000 THEN 1000.0 / page_ct ELSE 1 END;
    query text;
BEGIN
    IF 'done' = ANY (criteria.states) THEN
        RAISE EXCEPTION 'filter key "state" is %, but must select queued messages', filter -> 'state' USING ERRCODE = '22023';
    END IF;
    LOOP
        IF share = 1 AND criteria.next_ids IS NULL THEN
            criteria := vtq._filter(queue, filter, is_exhaustive => true);
        END IF;
        query := format($sql$
            WITH matched AS MATERIALIZED (SELECT m.msg_id FROM vtq.%I AS m %s WHERE %s)
            SELECT ARRAY(SELECT s.msg_id FROM matched AS s ORDER BY hashint8(s.msg_id) LIMIT 1000), (SELECT count(*) FROM matched)
        $sql$, queue, CASE WHEN share < 1 THEN format('TABLESAMPLE SYSTEM (%s) REPEATABLE (0)', 100 * share) END,
            vtq._queued_condition(queue, filter, criteria.next_ids)
        );
        SELECT r.* INTO msg_ids, checked_ct FROM vtq._query_filtered(query, filter, criteria) AS r (ids bigint[], ct bigint);
        EXIT WHEN share = 1 OR checked_ct >= 100;
        share := least(1, share * 200 / greatest(checked_ct, 0.001));
    END LOOP;
    total := round(checked_ct / share);
    is_estimated := share < 1;
END;
$$;
