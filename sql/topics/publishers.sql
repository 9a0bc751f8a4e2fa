-- Who may publish to a topic. That never depends on its subscribers, so the owner sends the copies that the publisher cannot.

-- vtq.grant_topic: lets a role publish to the topics that match a pattern.
--   pattern  as in vtq.subscribe
--   role, dry_run, returns   as in vtq.grant
--   writes   vtq._role_grant
--   raises   22023; 42501 when the caller may not grant it
CREATE OR REPLACE FUNCTION vtq.grant_topic(pattern text, role text, dry_run boolean DEFAULT false)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_topic('pattern', pattern), vtq._check_grantee(role);
    RETURN QUERY SELECT g FROM vtq._grant_privileges('{_nobody}', role, 'publish', dry_run) AS g;
    PERFORM vtq._lock_schema() WHERE NOT dry_run;
    RETURN QUERY SELECT g FROM vtq._store_grants(role, 'publish', NULL, ARRAY[pattern], dry_run) AS g;
END;
$$;

COMMENT ON FUNCTION vtq.grant_topic(text, text, boolean)
    IS 'Lets a role publish to the topics that match a pattern: vtq.grant_topic(''order.*'', ''shop''). Returns the statements that were missing.';

-- vtq.revoke_topic: revokes a grant of vtq.grant_topic.
--   pattern  as it was granted, or # for all of the role's topics
--   role, dry_run, returns   as in vtq.revoke
--   writes   vtq._role_grant
--   raises   22023; 42501 when the caller may not revoke it
CREATE OR REPLACE FUNCTION vtq.revoke_topic(pattern text, role text, dry_run boolean DEFAULT false)
RETURNS SETOF text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY SELECT r FROM vtq._revoke('{}', role, dry_run, ARRAY[pattern]) AS r;
END;
$$;

COMMENT ON FUNCTION vtq.revoke_topic(text, text, boolean)
    IS 'Revokes a role''s grant for a topic pattern, or with `#` for all topics. Returns the statements.';

-- vtq._check_publisher: rejects a role that may not publish to a topic.
--   topic    checked
--   raises   42501
CREATE OR REPLACE FUNCTION vtq._check_publisher(role name, topic text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- Such a role could grant it to itself.
    IF has_table_privilege(role, 'vtq._role_grant', 'INSERT') THEN
        RETURN;
    ELSIF vtq._covers_topic(ARRAY(SELECT g.topic FROM vtq._stored_grants(role) AS g WHERE g.purpose = 'publish'), topic) THEN
        RETURN;
    ELSIF NOT vtq._is_old_publisher(role, topic) THEN
        RAISE EXCEPTION 'permission denied: role "%" lacks the grant publish on topic "%"', role, topic
            USING ERRCODE = '42501', HINT = format('Grant it: SELECT vtq.grant_topic(%L, %L);', topic, role);
    END IF;
END;
$$;

-- vtq._covers_topic: whether one of these patterns matches a topic. It matches as vtq._subscription.regex does.
--   patterns   checked
--   raises     22023 for an invalid topic
CREATE OR REPLACE FUNCTION vtq._covers_topic(patterns text[], topic text)
RETURNS boolean
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._check_topic('topic', topic);
    RETURN EXISTS (
        SELECT FROM unnest(patterns) AS p (pattern)
        WHERE topic ~ ('^' || replace(replace(replace(p.pattern, '.', '[.]'), '*', '[^.]+'), '#', '.*') || '$')
    );
END;
$$;

-- vtq._may_send_copies: whether a role can send to a subscriber with its own privileges.
--   has_keys   whether the copies have keys
CREATE OR REPLACE FUNCTION vtq._may_send_copies(role name, queue text, has_keys boolean)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF has_column_privilege(role, to_regclass(format('vtq.%I', queue)), 'message', 'INSERT') IS NOT TRUE THEN
        RETURN false;
    ELSIF has_keys THEN
        RETURN vtq._missing_grants(queue, role::text, 'send_unique') IS NULL OR vtq._missing_grants(queue, role::text, 'operate') IS NULL;
    END IF;
    RETURN true;
END;
$$;

-- vtq._publish_as_owner: sends the copies for the subscribers on which the caller has no grant.
--   own_queues   the subscribers to which the caller sends with its own privileges
--   the rest, returns   as in vtq.publish_batch
--   raises   as vtq._check_publisher and vtq._lock_subscriber_as_owner
CREATE OR REPLACE FUNCTION vtq._publish_as_owner(
    topic text,
    own_queues text[],
    messages jsonb[],
    headers jsonb[],
    delay interval,
    visible_at timestamptz,
    expires_at timestamptz,
    group_keys text[],
    unique_keys text[],
    unique_for interval
)
RETURNS TABLE (queue text, msg_id bigint)
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller CONSTANT name := vtq._caller();
    subscribers jsonb;
BEGIN
    PERFORM vtq._check_publish(topic, messages, headers, delay, visible_at, expires_at, group_keys, unique_keys, unique_for);
    PERFORM vtq._check_publisher(caller, topic);
    SELECT jsonb_agg(s.subscriber) INTO subscribers
    FROM jsonb_array_elements(vtq._lock_subscribers(topic, NULL)) AS s (subscriber)
    WHERE (s.subscriber ->> 'queue' = ANY (own_queues) AND vtq._may_send_copies(caller, s.subscriber ->> 'queue', false)) IS NOT TRUE;
    PERFORM vtq._lock_subscriber_as_owner(q.name, group_keys IS NOT NULL OR unique_keys IS NOT NULL)
    FROM (SELECT DISTINCT s.queue FROM jsonb_to_recordset(subscribers) AS s (queue text) ORDER BY 1) AS q (name);
    RETURN QUERY
    SELECT c.* FROM vtq._send_copies(
        subscribers, topic, messages, headers, delay, visible_at, expires_at, group_keys, unique_keys, unique_for
    ) AS c;
END;
$$;

-- vtq._lock_subscriber_as_owner: as vtq._lock_as_owner, for a send at any isolation level.
--   has_keys   whether the send may also change an older message
--   raises   as vtq._check_no_foreign_code; 40001 if the snapshot may hide a trigger
-- A publish is part of an application's transaction, which vtq._check_current_snapshot could reject.
CREATE OR REPLACE FUNCTION vtq._lock_subscriber_as_owner(queue text, has_keys boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    names text[] := ARRAY[queue];
    used record;
    written regclass[];
BEGIN
    IF NOT vtq._outlives_snapshot(queue) THEN
        RETURN;
    ELSIF has_keys THEN
        names := names || ARRAY[queue || '_archive', queue || '_attempts']
            || ARRAY(SELECT g.name FROM vtq._shared_grants() AS g WHERE 'send_unique' = ANY (g.purposes) AND g.rights <> '{SELECT}');
    END IF;
    used := vtq._tables_used_as_owner(queue, names, current_user);
    written := used.triggered || array_remove(ARRAY(SELECT to_regclass(format('vtq.%I', n.name)) FROM unnest(names) AS n (name)), NULL);
    EXECUTE format('LOCK TABLE %s IN ROW EXCLUSIVE MODE', array_to_string(written, ', '));
    written := written || ARRAY(SELECT p.relid FROM unnest(written) AS t (relation), pg_partition_tree(t.relation) AS p);
    PERFORM vtq._check_no_foreign_code(queue, used.tables || used.others || written, written);
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
        AND vtq._may_hide_rows('pg_catalog.pg_trigger', 'pg_catalog.pg_trigger WHERE tgrelid = ANY ($1)', written::oid[])
    THEN
        RAISE EXCEPTION 'the triggers of queue "%" may have changed since this transaction began', queue
            USING ERRCODE = '40001', HINT = 'Retry the transaction.';
    END IF;
END;
$$;
