-- Which call gets which result, if a parent lists its children differently than when it started them.
--
-- A digest has one hash for each call, separated by spaces. Calls with equal hashes are interchangeable.

-- vtq._pair_children: arranges the outcomes of a step's children for the list that the handler has now.
--   step     as vtq._load_steps returns it
--   digest   of that list
--   returns  the step. If the list has only been reordered, the step has its digest, and each result and failure is in the
--            place of its call. Such a failure also has sent_index, which is the index to save
--   raises   22023 if the list has other calls too, a call has moved, and a child has returned a value
-- A list in which no call has moved may only have new timestamps, so its results keep their places.
CREATE OR REPLACE FUNCTION vtq._pair_children(name text, step jsonb, digest text)
RETURNS jsonb
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
DECLARE
    sent CONSTANT text[] := string_to_array(step ->> 'digest', ' ');
    listed CONSTANT text[] := string_to_array(digest, ' ');
    results_key CONSTANT text := CASE WHEN step ? 'results' THEN 'results' ELSE 'value' END;
    results CONSTANT jsonb := nullif(step -> results_key, 'null');
    places integer[];
BEGIN
    -- For each call of the list: the place at which it was sent, or null.
    WITH call AS (
        SELECT c.*, c.sent_hash = c.listed_hash AS has_stayed
        FROM unnest(sent, listed) WITH ORDINALITY AS c (sent_hash, listed_hash, place)
    ), was AS (
        SELECT c.place, c.sent_hash, c.has_stayed IS TRUE AS has_stayed,
            row_number() OVER (PARTITION BY c.sent_hash, c.has_stayed IS TRUE ORDER BY c.place) AS copy
        FROM call AS c
    ), is_now AS (
        SELECT c.place, c.listed_hash, c.has_stayed IS TRUE AS has_stayed,
            row_number() OVER (PARTITION BY c.listed_hash, c.has_stayed IS TRUE ORDER BY c.place) AS copy
        FROM call AS c WHERE c.listed_hash IS NOT NULL
    )
    SELECT array_agg(w.place ORDER BY n.place) FILTER (WHERE n.place IS NOT NULL) INTO places
    -- A full join is never a nested loop, which would be quadratic.
    FROM is_now AS n FULL JOIN was AS w ON (w.sent_hash, w.has_stayed, w.copy) = (n.listed_hash, n.has_stayed, n.copy);

    IF cardinality(sent) IS DISTINCT FROM cardinality(listed) OR array_position(places, NULL) IS NOT NULL THEN
        IF EXISTS (SELECT FROM unnest(places) WITH ORDINALITY AS p (sent_place, place) WHERE p.sent_place <> p.place)
            AND EXISTS (SELECT FROM jsonb_array_elements(results) AS r (result) WHERE r.result <> 'null')
        THEN
            RAISE EXCEPTION 'step "%" has started other children than it lists now, so its calls would get the results of others: compute the list in a step',
                name USING ERRCODE = '22023';
        END IF;
        RETURN step;
    END IF;

    IF results IS NOT NULL THEN
        step := step || jsonb_build_object(results_key, (
            SELECT jsonb_agg(results -> (p.sent_place - 1) ORDER BY p.place) FROM unnest(places) WITH ORDINALITY AS p (sent_place, place)
        ));
    END IF;
    IF step ? 'failures' THEN
        step := step || jsonb_build_object('failures', (
            SELECT coalesce(jsonb_agg(
                f.failure || jsonb_build_object('index', p.place - 1, 'sent_index', p.sent_place - 1) ORDER BY p.place
            ) FILTER (WHERE f.failure IS NOT NULL), '[]')
            FROM jsonb_array_elements(step -> 'failures') AS f (failure)
            FULL JOIN unnest(places) WITH ORDINALITY AS p (sent_place, place) ON p.sent_place = (f.failure ->> 'index')::integer + 1
        ));
    END IF;
    RETURN step || jsonb_build_object('digest', digest);
END;
$$;

-- vtq._failures_as_sent: the failures of children that a handler reports, each with the index at which its child was sent.
CREATE OR REPLACE FUNCTION vtq._failures_as_sent(failures jsonb)
RETURNS text[]
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT ARRAY(
        SELECT ((f.failure - 'sent_index') || jsonb_build_object('index', i.index))::text
        FROM jsonb_array_elements($1) AS f (failure), coalesce(f.failure -> 'sent_index', f.failure -> 'index') AS i (index)
        ORDER BY i.index
    )
$$;
