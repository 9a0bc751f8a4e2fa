-- Compares what an application declares with what is stored. sql/admin/manifests.sql and holds.sql act on the result.
--
-- They exchange values as a JSON object whose keys come from vtq._declared_object. Each member has "type" (queue, option,
-- subscription, schedule or handler), "queue", "name" and "value". The value is null for an object that does not exist.

-- vtq._declared_values: the values that an application declares.
--   manifest   queues, subscriptions and schedules as in docs/internals/protocol.md, without patterns. A schedule with
--              only a name and a queue is about to be removed. "handlers" has the queue or pattern and the kind of each job
CREATE OR REPLACE FUNCTION vtq._declared_values(manifest jsonb)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT coalesce(jsonb_object_agg(vtq._declared_object(d.type, d.queue, d.name), to_jsonb(d)), '{}')
    FROM (
        SELECT 'queue', q ->> 'name', '', jsonb '{}'
        FROM jsonb_array_elements(manifest -> 'queues') AS q
        UNION ALL
        SELECT 'option', q ->> 'name', o.key, jsonb_build_object(o.key, o.value)
        FROM jsonb_array_elements(manifest -> 'queues') AS q, jsonb_each(vtq._shown_options(nullif(q -> 'options', 'null'))) AS o
        UNION ALL
        SELECT 'subscription', s.queue, vtq._subscription_name(s), vtq._delivery_value(s)
        FROM jsonb_populate_recordset(NULL::vtq._subscription, manifest -> 'subscriptions') AS s
        UNION ALL
        SELECT 'schedule', s ->> 'queue', s ->> 'name', CASE WHEN s ? 'cron' THEN vtq._schedule_value(vtq._declared_schedule(s)) END
        FROM jsonb_array_elements(manifest -> 'schedules') AS s
        UNION ALL
        SELECT 'handler', h ->> 'queue', h ->> 'kind', jsonb '{}'
        FROM jsonb_array_elements(manifest -> 'handlers') AS h
    ) AS d (type, queue, name, value)
$$;

-- vtq._stored_values: the stored values of the same objects. A missing one that was declared before also has "is_removed".
--   returns  null for a role that may not read them
CREATE OR REPLACE FUNCTION vtq._stored_values(declared jsonb)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    defaults jsonb;
    schedules jsonb;
BEGIN
    IF NOT has_table_privilege('vtq._declaration', 'SELECT') THEN
        RETURN NULL;
    END IF;
    defaults := vtq._defaults();
    IF declared @? '$.*.type ? (@ == "schedule")' THEN
        SELECT jsonb_object_agg((s.schedule).name, vtq._schedule_value(s.schedule)) INTO schedules
        FROM vtq._visible_schedules(NULL) AS s
        WHERE declared ? vtq._declared_object('schedule', NULL, (s.schedule).name);
    END IF;
    RETURN (
        SELECT coalesce(jsonb_object_agg(e.key, e.value || jsonb_build_object('value', stored.value) || CASE
            WHEN stored.value IS NULL AND d.type IN ('schedule', 'subscription') AND EXISTS (
                SELECT FROM vtq._declaration AS m WHERE (m.queue, m.type, m.name) = (d.queue, d.type, d.name)
            ) THEN jsonb '{"is_removed": true}'
            ELSE '{}'
        END), '{}')
        FROM jsonb_each(declared) AS e, jsonb_to_record(e.value) AS d (type text, queue text, name text), LATERAL (
            SELECT CASE d.type
                WHEN 'queue' THEN (SELECT jsonb '{}' FROM vtq._queue AS q WHERE q.queue = d.queue)
                WHEN 'option' THEN (
                    SELECT jsonb_build_object(d.name, (defaults || q.options) -> d.name) FROM vtq._queue AS q WHERE q.queue = d.queue
                )
                WHEN 'subscription' THEN (
                    SELECT vtq._delivery_value(s) FROM vtq._subscription AS s
                    WHERE s.queue = d.queue AND s.pattern = split_part(d.name, ' ', 1) AND vtq._subscription_name(s) = d.name
                        AND s.held_since IS NULL
                )
                WHEN 'schedule' THEN schedules -> d.name
            END
            -- This computes the value only once.
            OFFSET 0
        ) AS stored (value)
    );
END;
$$;

-- vtq._record_declarations: marks the declared values that are now stored, and describes those that have changed.
--   previous   vtq._stored_values from before they were written
--   returns  says · is_added: whether the object is new, which a restored one is not · is_queue_new: whether its queue is new too
--   writes   vtq._declaration and vtq._audit, if the session may
CREATE OR REPLACE FUNCTION vtq._record_declarations(declared jsonb, previous jsonb)
RETURNS TABLE (says text, is_added boolean, is_queue_new boolean)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    stored CONSTANT jsonb := vtq._stored_values(declared);
    may_write CONSTANT boolean := has_table_privilege('vtq._declaration', 'INSERT')
        AND NOT current_setting('transaction_read_only')::boolean AND NOT vtq._is_subscriber(NULL);
    item record;
    old_value jsonb;
    is_restored boolean;
BEGIN
    -- The order prevents deadlocks between workers that start together.
    FOR item IN
        SELECT e.key AS object, e.value -> 'value' AS value, d.*
        FROM jsonb_each(declared) AS e, jsonb_to_record(e.value) AS d (type text, queue text, name text)
        WHERE stored IS NOT NULL AND vtq._is_same_value(stored #> ARRAY[e.key, 'value'], e.value -> 'value')
        ORDER BY d.queue, d.type, d.name
    LOOP
        IF may_write THEN
            INSERT INTO vtq._declaration AS m (queue, type, name, value, declared_at)
            VALUES (item.queue, item.type, item.name, item.value, clock_timestamp())
            ON CONFLICT ON CONSTRAINT _declaration_pk DO UPDATE
            SET value = excluded.value, declared_at = excluded.declared_at,
                replaced = (array_remove(array_prepend(m.value, m.replaced), excluded.value))[:20];
        END IF;
        old_value := previous #> ARRAY[item.object, 'value'];
        CONTINUE WHEN old_value IS NULL OR vtq._is_same_value(old_value, item.value);
        is_restored := previous -> item.object ? 'is_removed';
        is_added := old_value = 'null' AND NOT is_restored;
        is_queue_new := is_added AND (previous #> ARRAY[vtq._declared_object('queue', item.queue, ''), 'value'] = 'null') IS TRUE;
        CONTINUE WHEN is_added AND item.type = 'option';
        says := CASE
            WHEN is_added THEN format('added the %s', item.object)
            WHEN is_restored THEN format('restored the %s, which had been removed', item.object)
            WHEN item.value = 'null' THEN format('removed the %s, which ran at %s', item.object, old_value -> 'cron')
            ELSE format(
                'changed the %s: %s', CASE item.type WHEN 'option' THEN 'queue ' || item.queue ELSE item.object END,
                vtq._value_differences(old_value, item.value, '%s from %s to %s')
            )
        END;
        PERFORM vtq._audit_declaration(item.queue, says) WHERE may_write AND NOT is_queue_new;
        RETURN NEXT;
    END LOOP;
    PERFORM vtq._forget_declarations() WHERE may_write;
END;
$$;

-- vtq._audit_declaration: records a change that an application's declarations have caused.
--   writes   vtq._audit, if the session may
CREATE OR REPLACE FUNCTION vtq._audit_declaration(queue text, says text)
RETURNS boolean
LANGUAGE sql
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT vtq._audit_write(jsonb_build_array(jsonb_build_object(
        'actor', session_user, 'actor_type', 'role', 'action', 'declare', 'queue', queue, 'msg_ids', '[]'::jsonb,
        'details', jsonb_build_object('change', says), 'retention', 90 * 86400
    )))
$$;

-- vtq._forget_declarations: deletes the old marks of schedules and subscriptions that no longer exist.
--   writes   vtq._declaration
-- A mark identifies an object that old code restores. That code may have run since long before the removal.
CREATE OR REPLACE FUNCTION vtq._forget_declarations()
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    DELETE FROM vtq._declaration AS m
    WHERE m.ctid = ANY (ARRAY(
        SELECT d.ctid FROM vtq._declaration AS d
        WHERE d.declared_at < clock_timestamp() - interval '1 year' AND CASE d.type
            WHEN 'schedule' THEN NOT EXISTS (SELECT FROM vtq._schedule AS s WHERE s.name = d.name AND s.queue = d.queue)
            WHEN 'subscription' THEN NOT EXISTS (
                SELECT FROM vtq._subscription AS s
                WHERE s.queue = d.queue AND s.pattern = split_part(d.name, ' ', 1) AND vtq._subscription_name(s) = d.name
            )
        END
        FOR UPDATE OF d SKIP LOCKED
    ))
$$;

-- vtq._deployment_time: how long the stored values and the running code may differ during a deployment.
CREATE OR REPLACE FUNCTION vtq._deployment_time()
RETURNS interval
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT interval '15 min'
$$;

-- vtq._declared_object: identifies a declared object in words. A schedule keeps its identity in another queue.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._declared_object(type text, queue text, name text)
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT type || ' ' || CASE type WHEN 'queue' THEN queue WHEN 'schedule' THEN name ELSE name || ' of queue ' || queue END
$$;

-- vtq._subscription_name: the pattern and the kind of a row s of vtq._subscription. A pattern has no spaces.
CREATE OR REPLACE FUNCTION vtq._subscription_name(s anyelement)
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT s.pattern || coalesce(' (' || nullif(s.kind, '') || ')', '') $$;

-- vtq._delivery_value: the options that a subscription or a schedule s gives its messages.
CREATE OR REPLACE FUNCTION vtq._delivery_value(s anyelement)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT jsonb_build_object('priority', s.priority, 'max_attempts', s.max_attempts, 'policy', nullif(s.policy, '{}'))
$$;

-- vtq._declared_schedule: the row that vtq.schedule_add_v2 stores for a schedule of a manifest.
CREATE OR REPLACE FUNCTION vtq._declared_schedule(entry jsonb)
RETURNS vtq._schedule
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    s vtq._schedule := jsonb_populate_record(NULL::vtq._schedule, entry);
    every CONSTANT text := vtq._check_interval(s.cron, 'UTC');
BEGIN
    s.cron := coalesce(every, s.cron);
    s.timezone := coalesce(CASE WHEN every IS NULL THEN s.timezone END, 'UTC');
    s.missed := coalesce(s.missed, vtq._default_missed());
    s.missed_cap := coalesce(s.missed_cap, 100);
    s.grace := coalesce(s.grace, '1 min');
    s.message := (entry ->> 'payload')::jsonb;
    s.headers := coalesce(s.headers, '{}') || jsonb_build_object('vtq_kind', entry -> 'kind');
    RETURN s;
END;
$$;

-- vtq._schedule_value: the definition of a schedule. It lacks kind and message if the role may not read them.
-- "message" is a digest of the payload, the headers and the keys. The workers of other queues can read it, so it is too short
-- to identify a payload. Active Job's own keys are omitted, because they can differ between processes.
CREATE OR REPLACE FUNCTION vtq._schedule_value(s vtq._schedule)
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT vtq._delivery_value(s) || jsonb_build_object(
        'cron', s.cron, 'timezone', s.timezone, 'queue', s.queue, 'missed', s.missed,
        'missed_cap', CASE s.missed WHEN 'all' THEN s.missed_cap END,
        'grace', trim_scale(round(extract(epoch FROM s.grace), 3)),
        'delay', trim_scale(round(extract(epoch FROM s.delay), 3)),
        'expires_in', trim_scale(round(extract(epoch FROM s.expires_in), 3))
    ) || CASE WHEN s.message IS NULL THEN '{}' ELSE jsonb_build_object(
        'kind', s.headers -> 'vtq_kind',
        'message', left(encode(sha256(convert_to(jsonb_build_array(
            CASE WHEN s.message ?& '{job_class,arguments}' THEN s.message -> 'arguments' ELSE s.message END,
            s.headers - 'vtq_kind', s.unique_key, s.group_key, s.exclusive_key
        )::text, 'UTF8')), 'hex'), 4)
    ) END
$$;

-- vtq._is_same_value: whether two values of an object have the same effect.
CREATE OR REPLACE FUNCTION vtq._is_same_value(stored jsonb, declared jsonb)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF stored = declared OR 'null' IN (stored, declared) THEN
        RETURN stored = declared;
    END IF;
    RETURN vtq._value_differences(stored, declared, '') IS NULL;
END;
$$;

-- vtq._value_differences: describes the fields of a stored value that differ from the declared ones.
--   template   a format for a field's name, its stored value and its declared value
--   returns  null if there are none
CREATE OR REPLACE FUNCTION vtq._value_differences(stored jsonb, declared jsonb, template text)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT string_agg(CASE f.key
        WHEN 'message' THEN 'a different payload, header or key'
        ELSE format(template, f.key, f.value, declared -> f.key)
    END, ', ' ORDER BY f.key COLLATE "C")
    FROM jsonb_each(stored) AS f
    WHERE f.value <> declared -> f.key AND vtq._field_meaning(f.key, f.value) <> vtq._field_meaning(f.key, declared -> f.key)
$$;

-- vtq._field_meaning: a field's value in a form that does not depend on its spelling, as with 90 and "90 s".
--   returns  an invalid value unchanged. A worker that may not write options can run with one
CREATE OR REPLACE FUNCTION vtq._field_meaning(name text, value jsonb)
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF name ~ '(timeout|retention|aging|interval|every)$' THEN
        RETURN jsonb_build_array(extract(epoch FROM vtq._seconds(name, value, '0', '36500 days')));
    ELSIF name = 'backoff' THEN
        RETURN vtq._check_backoff(vtq._defaults() -> 'backoff', value);
    ELSIF jsonb_typeof(value) = 'object' THEN
        RETURN (SELECT coalesce(jsonb_object_agg(f.key, vtq._field_meaning(f.key, f.value)), '{}') FROM jsonb_each($2) AS f);
    END IF;
    RETURN value;
EXCEPTION WHEN invalid_parameter_value THEN
    RETURN value;
END;
$$;
