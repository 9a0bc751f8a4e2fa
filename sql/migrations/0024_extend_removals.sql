-- 0024 extend_removals: the keys of a removed message include the kind of its unique key, and whether it had released that key.

DO $$
DECLARE
    definition text;
BEGIN
    IF EXISTS (SELECT FROM pg_catalog.pg_attribute AS a WHERE a.attrelid = 'vtq._removal'::regclass AND a.attname = 'unique_kind') THEN
        RETURN;
    END IF;
    ALTER TYPE vtq._removal ADD ATTRIBUTE unique_kind text, ADD ATTRIBUTE is_key_free boolean;
    -- The previous release's functions stay in use, and two of them list every field.
    FOR definition IN
        SELECT pg_catalog.pg_get_functiondef(p.oid) FROM pg_catalog.pg_proc AS p
        WHERE p.pronamespace = 'vtq'::regnamespace AND p.proname IN ('_removal_of', '_removal_of_dead_letter')
            AND strpos(p.prosrc, 'unique_kind') = 0
    LOOP
        EXECUTE replace(definition, ')::vtq._removal', ', NULL, NULL)::vtq._removal');
    END LOOP;
END;
$$;
