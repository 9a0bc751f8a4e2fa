-- Cancelling the jobs whose payload has given values, for the packages' cancel_all.

-- vtq._cancel_by_payload: removes all queued messages that match, even if they are running.
--   filter   the key message and optionally headers, as in vtq.find
--   types    of the filter's message, as in vtq._payload_matches
--   act, writes   as in vtq.cancel_all
--   returns  how many were removed
--   index    none: it reads the whole queue
--   raises   VT001, 22023, VT004
-- It waits for locked messages last, so that no other match starts during that wait.
CREATE OR REPLACE FUNCTION vtq._cancel_by_payload(queue text, filter jsonb, types jsonb, act bigint)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    batch_size CONSTANT integer := 1000;
    matching_sql CONSTANT text := format($sql$
        SELECT m.msg_id FROM vtq.%I AS m
        WHERE NOT vtq._is_cancelled(m) AND ($1 -> 'headers' IS NULL OR m.headers @> ($1 -> 'headers'))
            AND CASE WHEN $3 IS NOT NULL AND (m.message @> $3) IS NOT TRUE THEN false WHEN $2 IS NULL THEN $3 IS NOT NULL
                WHEN NOT m.message @? %L THEN false
                ELSE vtq._payload_matches(m.message, $1 -> 'message', $2) END
    $sql$, (vtq._setting(queue)).queue, vtq._possible_instants(filter -> 'message'));
    operation CONSTANT bigint := CASE act WHEN 0 THEN vtq._new_operation_id() ELSE act END;
    -- The operator excludes most messages far more cheaply than the function. No JSON contains a time in every zone.
    contained CONSTANT jsonb := vtq._without_instants(filter -> 'message', types);
    found_ids bigint[];
    locked_ids bigint[];
    locking text;
    cancelled_ct bigint := 0;
BEGIN
    EXECUTE format('SELECT ARRAY(%s ORDER BY m.msg_id)', matching_sql) INTO found_ids USING filter, types, contained;
    FOREACH locking IN ARRAY ARRAY['FOR UPDATE SKIP LOCKED', 'FOR UPDATE'] LOOP
        FOR place IN 1..cardinality(found_ids) BY batch_size LOOP
            -- The filter is applied again, since a message may have changed before it was locked.
            EXECUTE format('SELECT ARRAY(%s AND m.msg_id = ANY ($4) ORDER BY m.msg_id %s)', matching_sql, locking)
            INTO locked_ids USING filter, types, contained, found_ids[place : place + batch_size - 1];
            CONTINUE WHEN locked_ids = '{}';
            cancelled_ct := cancelled_ct + vtq._cancel_locked(queue, locked_ids, operation, filter);
        END LOOP;
    END LOOP;
    RETURN cancelled_ct;
END;
$$;

-- vtq._without_instants: what every payload that matches a part contains.
--   part, types   as in vtq._payload_matches
--   returns  null if nothing is known
CREATE OR REPLACE FUNCTION vtq._without_instants(part jsonb, types jsonb)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF (types @? 'strict $.** ? (@ == "instant")') IS NOT TRUE THEN
        RETURN part;
    ELSIF jsonb_typeof(part) <> 'object' THEN
        RETURN NULL;
    END IF;
    RETURN (
        SELECT jsonb_object_agg(p.key, rest)
        FROM jsonb_each(part) AS p, vtq._without_instants(p.value, types -> 'items' -> p.key) AS rest
        WHERE rest IS NOT NULL
    );
END;
$$;

-- vtq._possible_instants: a path that finds something in every payload that matches a part.
-- For one time in the part, such a payload has the same minute, or a time with another offset.
CREATE OR REPLACE FUNCTION vtq._possible_instants(part jsonb)
RETURNS jsonpath
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT coalesce(min(format(
        'strict $.** ? (@ starts with "%s" || @ like_regex "^[0-9-]{10}T" && !(@ like_regex "%s$"))',
        t.parts[1], replace(t.parts[2], '+', '[+]')
    )), '$')::jsonpath
    FROM jsonb_path_query(part, 'strict $.**') AS item,
        regexp_match(item #>> '{}', '^([0-9-]{10}T[0-9]{2}:[0-9]{2})[0-9:.]*(Z|[+-][0-9:]+)$') AS t (parts)
    WHERE t.parts IS NOT NULL
$$;

-- vtq._payload_matches: like payload @> part, but it also compares the types that JSON lacks.
--   types    null, or an object with these optional keys. type: exact, part has all keys or elements, the latter in order;
--            or instant, part is a time that matches in any zone · items: the types of part's items, by key or position
CREATE OR REPLACE FUNCTION vtq._payload_matches(payload jsonb, part jsonb, types jsonb)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    is_exact CONSTANT boolean := types ->> 'type' IS NOT DISTINCT FROM 'exact';
    items CONSTANT jsonb := types -> 'items';
BEGIN
    IF jsonb_typeof(payload) IS DISTINCT FROM jsonb_typeof(part) THEN
        RETURN false;
    ELSIF types IS NULL THEN
        RETURN payload @> part;
    ELSIF types ->> 'type' = 'instant' THEN
        RETURN payload = part OR (vtq._instant_of(payload) = vtq._instant_of(part)) IS TRUE;
    ELSIF jsonb_typeof(part) = 'object' THEN
        RETURN (NOT is_exact OR part ?& ARRAY(SELECT jsonb_object_keys(payload))) AND NOT EXISTS (
            SELECT FROM jsonb_each(part) AS p WHERE NOT vtq._payload_matches(payload -> p.key, p.value, items -> p.key)
        );
    END IF;
    RETURN (NOT is_exact OR jsonb_array_length(payload) = jsonb_array_length(part)) AND NOT EXISTS (
        SELECT FROM jsonb_array_elements(part) WITH ORDINALITY AS p (value, place)
        WHERE NOT EXISTS (
            SELECT FROM jsonb_array_elements(payload) WITH ORDINALITY AS s (value, place)
            WHERE (NOT is_exact OR s.place = p.place) AND vtq._payload_matches(s.value, p.value, items -> (p.place - 1)::text)
        )
    );
END;
$$;

-- vtq._instant_of: the time in a JSON string in ISO 8601 with an offset; null for any other value.
CREATE OR REPLACE FUNCTION vtq._instant_of(value jsonb)
RETURNS timestamptz
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN substring(value #>> '{}', '^\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[+-][\d:]+)$')::timestamptz;
EXCEPTION WHEN data_exception THEN
    RETURN NULL;
END;
$$;
