-- What an upgrade needs besides its migrations: removing old private functions and privileges, and keeping a logical
-- subscriber running.

-- vtq._drop_unused_functions: drops the private functions that the previous release no longer defined and that nothing calls.
--   names, digests   the functions of this release: qualified name and digest of the body, as parallel arrays.
--                    crates/vtq/src/migrate/digest.rs defines the digest
--   is_installed     whether this transaction has installed them. Queues still have their old functions then, so
--                    nothing is dropped
--   writes   pg_proc
-- Only a function with vtq's comment for private functions is dropped, never an application's own. A function that a
-- supported program calls remains part of the release, so it is in `names`.
-- A function stays while a view, a trigger or another function uses it. For example, a queue that belongs to another
-- role keeps its old per-queue functions until its owner rebuilds them.
CREATE OR REPLACE FUNCTION vtq._drop_unused_functions(names text[], digests text[], is_installed boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    current_oids oid[] := ARRAY(
        SELECT p.oid
        FROM unnest(names, digests) AS f (name, digest)
        JOIN pg_catalog.pg_proc AS p
            ON p.proname = split_part(f.name, '.', 2)::name AND p.pronamespace = to_regnamespace(split_part(f.name, '.', 1))
        WHERE (encode(sha256(convert_to(p.prosrc, 'UTF8')), 'hex') = left(f.digest, 64) OR right(f.digest, 64) = encode(sha256(convert_to(
            translate(regexp_replace(p.prosrc, '^[ ' || chr(9) || ']*-{2}.*', '', 'gn'), ' ' || chr(9) || chr(10) || chr(13), ''), 'UTF8'
        )), 'hex'))
            -- An old overload may have the same body as the current function.
            AND (NOT is_installed OR age(p.xmin) <= 0)
    );
    unused regprocedure;
    expired_oids oid[] := '{}';
    -- The per-queue functions with these prefixes call only current functions.
    current_prefixes text[];
    has_dropped boolean := true;
BEGIN
    PERFORM vtq._set_aside_shadowed(current_oids) WHERE is_installed;
    FOR unused IN
        SELECT p.oid
        FROM pg_catalog.pg_proc AS p
        JOIN pg_catalog.pg_description AS d ON d.objoid = p.oid AND d.classoid = 'pg_catalog.pg_proc'::regclass
        WHERE p.pronamespace IN (to_regnamespace('vtq'), to_regnamespace('pgmq')) AND p.proname ~ '^_[a-z0-9_]+$'
            AND d.description ~ '^Private: (it may change or go at any release|retired by vtq .*)[.]$'
            AND p.oid <> ALL (current_oids) AND pg_has_role(p.proowner, 'USAGE')
    LOOP
        IF vtq._retire(unused) AND NOT is_installed THEN
            expired_oids := expired_oids || unused::oid;
        END IF;
    END LOOP;
    IF expired_oids <> '{}' THEN
        current_prefixes := ARRAY(SELECT '_' || q.queue FROM vtq._queue AS q WHERE vtq._has_current_functions(q.queue));
    END IF;
    -- Dropping a function can leave the functions that it called unused.
    WHILE has_dropped LOOP
        has_dropped := false;
        FOR unused IN
            WITH callers AS MATERIALIZED (
                SELECT c.oid, lower(c.prosrc) AS body
                FROM pg_catalog.pg_proc AS c
                WHERE c.oid <> ALL (current_oids) AND NOT (
                    split_part(c.proname, '.', 2) = ANY (vtq._per_queue_operations())
                    AND split_part(c.proname, '.', 1) IN (SELECT unnest(current_prefixes))
                )
            ),
            retired AS MATERIALIZED (
                SELECT p.oid, p.proname
                FROM pg_catalog.pg_proc AS p
                WHERE p.oid = ANY (expired_oids)
            )
            SELECT r.oid
            FROM retired AS r
            WHERE NOT EXISTS (
                SELECT FROM callers AS c
                WHERE c.oid <> r.oid AND CASE WHEN strpos(c.body, r.proname) > 0 THEN c.body ~ ('\m' || r.proname || '"?\s*\(') END
            )
        LOOP
            BEGIN
                EXECUTE format('DROP FUNCTION %s', unused);
                has_dropped := true;
            EXCEPTION WHEN dependent_objects_still_exist OR insufficient_privilege THEN
                NULL;
            END;
        END LOOP;
    END LOOP;
END;
$$;

-- vtq._set_aside_shadowed: renames and retires the old versions of the functions that have gained optional arguments.
--   current_oids   the functions of this release
--   writes   pg_proc
-- Under one name, both versions would accept the same calls. A view or a running call refers to the old one by its OID, and
-- so keeps working.
CREATE OR REPLACE FUNCTION vtq._set_aside_shadowed(current_oids oid[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    old record;
BEGIN
    FOR old IN
        SELECT o.oid::regprocedure AS function, format('_%s_with_%s', o.proname, o.pronargs) AS new_name
        FROM pg_catalog.pg_proc AS n
        JOIN pg_catalog.pg_proc AS o ON o.proname = n.proname AND o.pronamespace = n.pronamespace
        WHERE n.oid = ANY (current_oids) AND o.pronargs BETWEEN n.pronargs - n.pronargdefaults AND n.pronargs - 1
            AND ARRAY(SELECT unnest(n.proargtypes) LIMIT o.pronargs) = ARRAY(SELECT unnest(o.proargtypes))
            AND pg_has_role(o.proowner, 'USAGE')
    LOOP
        EXECUTE format('ALTER FUNCTION %s RENAME TO %I', old.function, old.new_name);
        PERFORM vtq._retire(old.function);
    END LOOP;
END;
$$;

-- vtq._drop_kindless_index: drops the index by which releases before 0.8.0 kept a unique key from all other kinds.
--   writes   the index _<queue>_unique, whose lock blocks sends until the transaction ends
-- The old per-queue functions need it. The first lock blocks no send, and its wait is long enough to cancel an autovacuum.
CREATE OR REPLACE FUNCTION vtq._drop_kindless_index(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '2s'
AS $$
DECLARE
    index CONSTANT regclass := vtq._kindless_index(queue);
BEGIN
    IF index IS NOT NULL AND vtq._has_current_functions(queue) THEN
        EXECUTE format('LOCK TABLE ONLY vtq.%I IN SHARE UPDATE EXCLUSIVE MODE', queue);
        SET LOCAL lock_timeout = '200ms';
        EXECUTE format('DROP INDEX %s', index);
    END IF;
END;
$$;

-- vtq._replace_migration_record: the trigger that lets a replicated row of vtq._migration replace the subscriber's own.
-- Both sides of a logical subscription run `vtq migrate`. A duplicate key would stop the subscription, for all of its tables.
CREATE OR REPLACE FUNCTION vtq._replace_migration_record()
RETURNS trigger
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    DELETE FROM vtq._migration AS m WHERE m.version = NEW.version;
    RETURN NEW;
END;
$$;
