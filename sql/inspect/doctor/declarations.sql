-- Doctor's findings about stored values that the running code does not declare.

-- Finding declaration.differs: The running workers declare another value for an option, a subscription or a schedule.
-- Finding schedule.held: The schedule sends nothing, because its application no longer declares it.
-- Finding subscription.removed: The last migration declared the subscription, but it was removed, because the workers do not.

-- vtq._doctor_declarations: compares the stored values with what the workers have declared.
--   queues   names of queues
--   returns  as vtq._diagnose; the first 20 objects
-- It is silent beside a worker whose declarations are unknown, and while a deployment may be in progress.
CREATE OR REPLACE FUNCTION vtq._doctor_declarations(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    settled_at CONSTANT timestamptz := clock_timestamp() - vtq._deployment_time();
    versions jsonb[];
    compared jsonb;
    item record;
    found_ct integer := 0;
BEGIN
    IF NOT (has_table_privilege('vtq._worker', 'SELECT') AND has_table_privilege('vtq._declaration', 'SELECT')) THEN
        RETURN;
    END IF;
    -- Only the first shard has the schedules, and the times of all declarations.
    IF EXISTS (SELECT FROM vtq.shard() AS s WHERE s.shard > 0) THEN
        RETURN;
    END IF;
    -- A crashed worker counts for a while, because it may be restarting.
    versions := ARRAY(
        SELECT DISTINCT w.declared FROM vtq._worker AS w
        WHERE w.declared IS NOT NULL AND w.heartbeat_at > settled_at - w.poll_interval
    );
    IF versions = '{}' THEN
        RETURN;
    END IF;
    SELECT jsonb_object_agg(i.key, i.value) INTO compared
    FROM unnest(versions) AS v, jsonb_each(v) AS i
    WHERE i.value ->> 'type' NOT IN ('queue', 'handler') AND i.value ->> 'queue' IN (SELECT unnest(queues));

    FOR item IN
        SELECT e.key AS object, d.type, d.name, coalesce(e.value #>> '{value,queue}', d.queue) AS queue,
            e.value -> 'value' AS value, w.wanted
        FROM jsonb_each(vtq._stored_values(compared)) AS e
        CROSS JOIN jsonb_to_record(e.value) AS d (type text, queue text, name text)
        JOIN (
            SELECT o.key, array_agg(o.value -> 'value' ORDER BY o.value) AS wanted
            FROM unnest(versions) AS v, jsonb_each(v) AS o
            GROUP BY o.key
        ) AS w USING (key)
        WHERE (e.value -> 'value' = ANY (w.wanted)) IS NOT TRUE
        ORDER BY e.key COLLATE "C"
    LOOP
        CONTINUE WHEN EXISTS (SELECT FROM unnest(item.wanted) AS w WHERE vtq._is_same_value(item.value, w));
        CONTINUE WHEN NOT vtq._is_deployment_over(item.type, item.queue, item.name, item.value = 'null');
        code := 'declaration.differs';
        severity := 'note';
        object := item.object;
        remedy := 'If the code is right, run the application''s migrate command again. Otherwise change the code';
        IF item.value = 'null' THEN
            says := 'the running workers declare it, but it is not stored';
        ELSE
            says := 'no running worker declares the stored value. It has '
                || vtq._value_differences(item.value, item.wanted[1], '%s %s instead of %s');
        END IF;
        RETURN NEXT;
        found_ct := found_ct + 1;
        EXIT WHEN found_ct = 20;
    END LOOP;
END;
$$;

-- vtq._is_deployment_over: whether the workers of an object's queue show what should be stored.
--   is_missing   whether the object is not stored. That is right if any of those workers, or a recent migration, omits it
CREATE OR REPLACE FUNCTION vtq._is_deployment_over(type text, queue text, name text, is_missing boolean)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    settled_at CONSTANT timestamptz := at - vtq._deployment_time();
    object CONSTANT text := vtq._declared_object(type, queue, name);
BEGIN
    IF EXISTS (SELECT FROM vtq._declaration AS d WHERE (d.queue, d.type, d.name) = ($2, $1, $3) AND d.declared_at > settled_at)
        OR is_missing AND EXISTS (SELECT FROM vtq._declaration AS d WHERE d.queue = $2 AND d.declared_at > settled_at)
    THEN
        RETURN false;
    END IF;
    RETURN (
        SELECT bool_and(w.declared IS NOT NULL AND (NOT is_missing OR w.declared ? object))
            AND bool_or(w.started_at < settled_at AND w.heartbeat_at > at - vtq._worker_silence(w.worker_id))
        FROM vtq._worker AS w
        WHERE w.heartbeat_at > settled_at - w.poll_interval AND (
            queue = ANY (w.queues)
            -- Declaring the queue does not count, because an application that only sends to it does that too.
            OR w.declared ? object
        )
    ) IS TRUE;
END;
$$;

-- vtq._doctor_holds: reports held schedules, and removed subscriptions that the last migration declared.
--   queues   names of queues
--   returns  as vtq._diagnose; the first 20 objects, warnings first
CREATE OR REPLACE FUNCTION vtq._doctor_holds(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    item record;
BEGIN
    IF NOT has_table_privilege('vtq._declaration', 'SELECT') THEN
        RETURN;
    END IF;
    IF NOT EXISTS (SELECT FROM vtq._declaration AS d WHERE d.queue = ANY (queues) AND d.jobs IS NOT NULL) THEN
        RETURN;
    END IF;
    FOR item IN
        SELECT h.*, d.migrated_at IS NOT NULL AS is_migrated
        FROM (
            SELECT 'schedule', s.queue, s.name, s.held_since, format('SELECT vtq.schedule_remove(%L);', s.name)
            FROM (SELECT (v.schedule).* FROM vtq._visible_schedules(NULL) AS v) AS s
            UNION ALL
            SELECT 'subscription', s.queue, vtq._subscription_name(s), s.held_since,
                format('SELECT vtq.unsubscribe(%L, %L, %L);', s.queue, s.pattern, s.kind)
            FROM vtq._subscription AS s
        ) AS h (type, queue, name, held_since, removal)
        JOIN vtq._declaration AS d USING (queue, type, name)
        WHERE h.held_since IS NOT NULL AND h.queue = ANY (queues) AND (h.type = 'schedule' OR d.migrated_at IS NOT NULL)
        ORDER BY d.migrated_at IS NULL, h.name COLLATE "C"
        LIMIT 20
    LOOP
        object := vtq._declared_object(item.type, item.queue, item.name);
        IF item.type = 'schedule' THEN
            code := 'schedule.held';
            says := format('it has been held since %s', vtq._minute(item.held_since));
        ELSE
            code := 'subscription.removed';
            says := format('it was removed at %s', vtq._minute(item.held_since));
        END IF;
        says := says || ', because its application''s workers no longer declare it';
        IF item.is_migrated THEN
            severity := 'warning';
            says := says || '. The last migration declared it';
            remedy := 'Start a worker that declares it. If it is obsolete, remove it: ' || item.removal;
        ELSE
            severity := 'note';
            remedy := 'If it is obsolete, remove it: ' || item.removal;
        END IF;
        RETURN NEXT;
    END LOOP;
END;
$$;
