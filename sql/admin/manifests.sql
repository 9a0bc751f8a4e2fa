-- Records which code has declared a schedule or a subscription, and finds the stored values that a manifest may not replace.
--
-- `declared` is the result of vtq._declared_values. `jobs` has QUEUE/KIND for each handler, where QUEUE can be a pattern.

-- vtq._foreign_schedules: the declared schedules whose names belong to another application.
--   returns  name · queue: of the stored schedule. No rows for a role that may not read the declarations
-- The other application shares no job with this one, and this one lacks its queue.
CREATE OR REPLACE FUNCTION vtq._foreign_schedules(declared jsonb)
RETURNS TABLE (name text, queue text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    handled CONSTANT text[] := vtq._declared_jobs(declared);
BEGIN
    IF NOT (declared @? '$.*.type ? (@ == "schedule")' AND has_table_privilege('vtq._declaration', 'SELECT')) THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT s.name, s.queue
    FROM (SELECT (v.schedule).* FROM vtq._visible_schedules(NULL) AS v) AS s
    JOIN vtq._declaration AS d ON (d.queue, d.type, d.name) = (s.queue, 'schedule', s.name)
    WHERE s.code IS NOT NULL
        AND declared #>> ARRAY[vtq._declared_object('schedule', s.queue, s.name), 'queue'] <> s.queue
        AND NOT declared ? vtq._declared_object('queue', s.queue, '')
        AND NOT vtq._has_handler(handled, s.queue, NULL)
        AND NOT d.jobs && handled
    ORDER BY s.name COLLATE "C";
END;
$$;

-- vtq._replaced_values: the declared values that a worker must not restore now.
--   stored   the result of vtq._stored_values
--   returns  the objects whose declared value was replaced by one that a running worker declares
CREATE OR REPLACE FUNCTION vtq._replaced_values(declared jsonb, stored jsonb)
RETURNS TABLE (type text, queue text, name text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF stored IS NULL OR NOT has_table_privilege('vtq._worker', 'SELECT') THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH running AS MATERIALIZED (SELECT v.declared FROM vtq._running_versions() AS v),
    differing AS MATERIALIZED (
        SELECT e.key AS object, d.type, d.queue, d.name, e.value -> 'value' AS wanted, stored #> ARRAY[e.key, 'value'] AS current
        FROM jsonb_each($1) AS e, jsonb_to_record(e.value) AS d (type text, queue text, name text)
        WHERE stored #> ARRAY[e.key, 'value'] NOT IN ('null', e.value -> 'value')
    )
    SELECT f.type, f.queue, f.name
    FROM differing AS f
    JOIN vtq._declaration AS m USING (queue, type, name)
    WHERE f.wanted = ANY (array_prepend(m.value, m.replaced))
        AND NOT vtq._is_same_value(f.current, f.wanted)
        AND EXISTS (
            SELECT FROM running AS r
            WHERE r.declared ? f.object AND vtq._is_same_value(f.current, r.declared #> ARRAY[f.object, 'value'])
        )
    ORDER BY f.object COLLATE "C";
END;
$$;

-- vtq._mark_schedule: records that a manifest has written a schedule.
--   code     the result of vtq._code_digest
--   is_new   the result of vtq.schedule_add_v2, which is called as this argument so that both commit together
--   returns  is_new
--   writes   vtq._schedule, if the role may
CREATE OR REPLACE FUNCTION vtq._mark_schedule(name text, code text, is_new boolean)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF has_table_privilege('vtq._schedule', 'UPDATE') THEN
        UPDATE vtq._schedule AS s SET code = $2 WHERE s.name = $1;
    END IF;
    RETURN is_new;
END;
$$;

-- vtq._record_manifest: records the code whose schedules and subscriptions were written, and ends their holds.
--   is_migration   whether a migration has written them, and not a worker
--   writes   vtq._declaration and vtq._subscription, if the session may; as vtq._review_holds
-- Every shard has the subscriptions, so this runs on each.
CREATE OR REPLACE FUNCTION vtq._record_manifest(declared jsonb, is_migration boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    handled CONSTANT text[] := vtq._declared_jobs(declared);
    digest CONSTANT text := vtq._code_digest(declared);
    migrated CONSTANT timestamptz := CASE WHEN is_migration THEN clock_timestamp() END;
BEGIN
    IF current_setting('transaction_read_only')::boolean OR vtq._is_subscriber(NULL) THEN
        RETURN;
    END IF;
    IF vtq._may_write_holds() THEN
        UPDATE vtq._subscription AS s SET is_declared = true
        WHERE s.ctid = ANY (ARRAY(
            SELECT o.ctid FROM vtq._subscription AS o
            WHERE NOT o.is_declared AND declared ? vtq._declared_object('subscription', o.queue, vtq._subscription_name(o))
            FOR UPDATE SKIP LOCKED
        ));
        -- vtq._record_declarations uses the same order, which prevents deadlocks.
        INSERT INTO vtq._declaration AS m (queue, type, name, value, declared_at, jobs, migrated_at)
        SELECT o.queue, o.type, o.name, declared #> ARRAY[vtq._declared_object(o.type, o.queue, o.name), 'value'],
            clock_timestamp(), handled, migrated
        FROM (
            SELECT s.queue, 'schedule', s.name FROM vtq._schedule AS s WHERE s.code = digest
            UNION ALL
            SELECT s.queue, 'subscription', vtq._subscription_name(s) FROM vtq._subscription AS s
        ) AS o (queue, type, name)
        WHERE declared ? vtq._declared_object(o.type, o.queue, o.name)
        ORDER BY o.queue, o.type, o.name
        ON CONFLICT ON CONSTRAINT _declaration_pk DO UPDATE
        SET jobs = excluded.jobs, migrated_at = coalesce(excluded.migrated_at, m.migrated_at);
        UPDATE vtq._declaration AS m SET migrated_at = NULL
        WHERE is_migration AND m.ctid = ANY (ARRAY(
            SELECT d.ctid FROM vtq._declaration AS d
            WHERE d.migrated_at IS NOT NULL AND NOT declared ? vtq._declared_object(d.type, d.queue, d.name)
                AND d.jobs && handled AND vtq._has_handler(handled, d.queue, NULL)
            FOR UPDATE SKIP LOCKED
        ));
    END IF;
    PERFORM vtq._try_review_holds(declared, declared);
END;
$$;

-- vtq._code_digest: identifies a version of an application's declarations.
CREATE OR REPLACE FUNCTION vtq._code_digest(declared jsonb)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT left(encode(sha256(convert_to(declared::text, 'UTF8')), 'hex'), 16)
$$;

-- vtq._declared_jobs: the jobs for which an application has handlers. It is empty for code that does not report them.
CREATE OR REPLACE FUNCTION vtq._declared_jobs(declared jsonb)
RETURNS text[]
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT ARRAY(
        SELECT (e.value ->> 'queue') || '/' || (e.value ->> 'name') FROM jsonb_each(declared) AS e WHERE e.value ->> 'type' = 'handler'
    )
$$;

-- vtq._has_handler: whether one of these jobs is in a queue.
--   kind   null: any kind
CREATE OR REPLACE FUNCTION vtq._has_handler(jobs text[], queue text, kind text)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT EXISTS (
        SELECT FROM unnest(jobs) AS job, split_part(job, '/', 1) AS pattern
        WHERE (kind IS NULL OR job = pattern || '/' || kind) AND vtq._matches_queue(pattern, queue)
    )
$$;

-- vtq._running_versions: the different declarations of the running workers.
--   returns  declared · started_at: the latest start of a worker with these declarations
CREATE OR REPLACE FUNCTION vtq._running_versions()
RETURNS TABLE (declared jsonb, started_at timestamptz)
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    -- The concatenation decompresses each value once, instead of at each use.
    SELECT w.declared || '{}', max(w.started_at)
    FROM vtq._worker AS w
    WHERE w.declared IS NOT NULL AND w.heartbeat_at > clock_timestamp() - vtq._worker_silence(w.worker_id)
    GROUP BY 1
$$;
