-- The audit log of the HTTP API and the web UI.

-- vtq.audit_log: searches the audit log.
--   actor, action, queue, msg_id   each selects the entries with that value; null: any
--   since      only entries that were recorded at or after this time
--   before_id  the id of the last row of the previous page
--   qty        1 to 10000
--   returns  the entries that have not expired, newest first
--   index    _audit_pk, _audit_actions
--   raises   22023
CREATE OR REPLACE FUNCTION vtq.audit_log(
    actor text DEFAULT NULL,
    action text DEFAULT NULL,
    queue text DEFAULT NULL,
    msg_id bigint DEFAULT NULL,
    since timestamptz DEFAULT NULL,
    before_id bigint DEFAULT NULL,
    qty integer DEFAULT 100
)
RETURNS TABLE (
    id bigint, recorded_at timestamptz, actor_name text, actor_type text, action_name text, queue_name text, msg_ids bigint[], details jsonb
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
-- The best index depends on which arguments are null.
SET plan_cache_mode = force_custom_plan
AS $$
#variable_conflict use_variable
DECLARE
    at timestamptz := clock_timestamp();
BEGIN
    PERFORM vtq._check_qty(qty);
    RETURN QUERY
    SELECT a.id, a.recorded_at, a.actor, a.actor_type, a.action, a.queue_name, a.msg_ids, a.details
    FROM vtq._audit AS a
    WHERE a.expires_at > at AND (actor IS NULL OR a.actor = actor) AND (action IS NULL OR a.action = action)
        AND (queue IS NULL OR a.queue_name = queue) AND (msg_id IS NULL OR msg_id = ANY (a.msg_ids))
        AND (since IS NULL OR a.recorded_at >= since) AND (before_id IS NULL OR a.id < before_id)
    ORDER BY a.id DESC
    LIMIT qty;
END;
$$;

COMMENT ON FUNCTION vtq.audit_log(text, text, text, bigint, timestamptz, bigint, integer)
    IS 'Searches the audit log of the HTTP API and the web UI, newest first.';

-- vtq._audit_write: appends entries to the audit log.
--   entries  an array of {"actor", "actor_type", "action", "queue", "msg_ids", "details", "retention"}; retention in seconds
--   returns  false, and writes nothing, if the session is read-only or its role lacks the privilege
--   writes   vtq._audit
CREATE OR REPLACE FUNCTION vtq._audit_write(entries jsonb)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF current_setting('transaction_read_only')::boolean OR NOT has_any_column_privilege('vtq._audit', 'INSERT') THEN
        RETURN false;
    END IF;
    INSERT INTO vtq._audit (expires_at, actor, actor_type, action, queue_name, msg_ids, details)
    SELECT clock_timestamp() + make_interval(secs => e.retention), e.actor, e.actor_type, e.action, e.queue, e.msg_ids, e.details
    FROM jsonb_to_recordset(entries)
        AS e (actor text, actor_type text, action text, queue text, msg_ids bigint[], details jsonb, retention double precision);
    RETURN true;
END;
$$;

-- vtq._audit_complete: adds the outcome of an operation to its entry, which was written before the operation ran.
--   entry    as it was given to vtq._audit_write. Of several equal entries, the newest is changed
--   outcome  the keys to add to its details
--   writes   vtq._audit, unless the session may not
--   index    _audit_actions
-- The purpose serve has no privilege to update entries, so the row is replaced.
CREATE OR REPLACE FUNCTION vtq._audit_complete(entry jsonb, outcome jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF current_setting('transaction_read_only')::boolean
        OR NOT (has_table_privilege('vtq._audit', 'INSERT') AND has_table_privilege('vtq._audit', 'DELETE'))
    THEN
        RETURN;
    END IF;
    WITH removed AS (
        DELETE FROM vtq._audit AS a
        WHERE a.id = (
            SELECT e.id FROM vtq._audit AS e
            WHERE e.action = entry ->> 'action' AND e.actor = entry ->> 'actor' AND e.queue_name = entry ->> 'queue'
                AND e.details = entry -> 'details' AND to_jsonb(e.msg_ids) = entry -> 'msg_ids'
            ORDER BY e.id DESC
            LIMIT 1
        )
        RETURNING a.*
    )
    INSERT INTO vtq._audit (id, recorded_at, expires_at, actor, actor_type, action, queue_name, msg_ids, details)
    OVERRIDING SYSTEM VALUE
    SELECT r.id, r.recorded_at, r.expires_at, r.actor, r.actor_type, r.action, r.queue_name, r.msg_ids, r.details || outcome
    FROM removed AS r;
    PERFORM vtq._audit_children(entry)
    WHERE entry ->> 'action' IN ('cancel', 'dlq_purge', 'dlq_retry') AND vtq._may_have_steps();
END;
$$;

-- vtq._audit_children: adds an entry for each queue in which an operation has cancelled child jobs.
--   entry    of that operation, as in vtq._audit_complete
--   writes   vtq._audit
--   index    primary keys, _audit_actions
-- The undo tables name the children: see vtq._cancel_descendants and vtq._end_runs.
CREATE OR REPLACE FUNCTION vtq._audit_children(entry jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    act CONSTANT bigint := (entry #>> '{details,act}')::bigint + (entry ->> 'action' <> 'cancel')::integer;
    children record;
BEGIN
    -- One operation can have entries for several queues.
    FOR children IN
        SELECT n.queue, array_agg(n.msg_id ORDER BY n.msg_id) AS ids
        FROM (
            SELECT c.queue, c.msg_id FROM vtq._saved_children(ARRAY[act]) AS c
            EXCEPT
            SELECT a.queue_name, unnest(a.msg_ids) FROM vtq._audit AS a WHERE a.action = 'cancel' AND a.details ->> 'act' = act::text
        ) AS n
        GROUP BY n.queue
    LOOP
        PERFORM vtq._audit_write(jsonb_build_array(entry || jsonb_build_object(
            'action', 'cancel', 'queue', children.queue, 'msg_ids', children.ids,
            'details', jsonb_build_object('act', act, 'changed', cardinality(children.ids), 'with_ancestor', true)
        )));
    END LOOP;
END;
$$;

-- vtq._saved_children: the child jobs that were cancelled with an ancestor, and that vtq.undo can still restore.
--   acts     the operation IDs under which they were saved
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._saved_children(acts bigint[])
RETURNS TABLE (queue text, msg_id bigint)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    store record;
BEGIN
    IF NOT vtq._may_have_steps() THEN
        RETURN;
    END IF;
    FOR store IN
        SELECT q.queue, t.relation
        FROM vtq._queue AS q, to_regclass(format('vtq.%I', '_' || q.queue || '_removed')) AS t (relation)
        WHERE has_table_privilege(t.relation, 'SELECT') AND pg_relation_size(t.relation) > 0
    LOOP
        RETURN QUERY EXECUTE format($sql$
            SELECT $2, r.msg_id FROM %s AS r
            WHERE r.act = ANY ($1) AND r.filter -> 'batch_id' IS NOT NULL AND EXISTS (
                SELECT FROM vtq._readable_step AS s
                WHERE s.queue = $2 AND s.msg_id = r.msg_id AND s.run = 0 AND s.name = ''
            )
        $sql$, store.relation) USING acts, store.queue;
    END LOOP;
END;
$$;

-- vtq._audit_reveal: records for 90 days that the session's role has asked a command to show secrets.
--   queue    null for several queues
--   returns, writes   as in vtq._audit_write
CREATE OR REPLACE FUNCTION vtq._audit_reveal(queue text, msg_ids bigint[], details jsonb)
RETURNS boolean
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    SELECT vtq._audit_write(jsonb_build_array(jsonb_build_object(
        'actor', session_user, 'actor_type', 'role', 'action', 'view_secrets', 'queue', $1, 'msg_ids', $2, 'details', $3,
        'retention', 90 * 86400
    )))
$$;

-- vtq._audit_actors: who started operations through the HTTP API or the web UI.
--   acts     operation IDs, as in vtq.acts
--   returns  an object with the actor of each operation that has an entry; empty for a role that may not read the log
--   index    _audit_actions
CREATE OR REPLACE FUNCTION vtq._audit_actors(acts bigint[])
RETURNS jsonb
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF NOT has_table_privilege('vtq._audit', 'SELECT') THEN
        RETURN '{}';
    END IF;
    RETURN (
        SELECT coalesce(jsonb_object_agg(a.details ->> 'act', a.actor), '{}')
        FROM vtq._audit AS a
        WHERE a.action IN ('cancel', 'move', 'dlq_purge', 'dlq_retry', 'redrive_start') AND a.details ->> 'act' = ANY (acts::text[])
    );
END;
$$;

-- vtq._audit_role: records an action of the session's role, for 400 days.
--   writes   vtq._audit
CREATE OR REPLACE FUNCTION vtq._audit_role(action text, details jsonb)
RETURNS void
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    INSERT INTO vtq._audit (expires_at, actor, actor_type, action, msg_ids, details)
    VALUES (clock_timestamp() + interval '400 days', session_user, 'role', $1, '{}', $2)
$$;

-- vtq._audit_purge: deletes up to 10000 expired entries.
--   returns  their number
--   writes   vtq._audit
--   index    _audit_expiry
-- Servers call it while they write entries. The lock keeps replicas from deadlocking on the same rows.
CREATE OR REPLACE FUNCTION vtq._audit_purge()
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    row_ct bigint := 0;
BEGIN
    IF pg_try_advisory_xact_lock(hashtextextended('vtq.audit', 0)) THEN
        DELETE FROM vtq._audit AS a
        WHERE a.id = ANY (ARRAY(SELECT e.id FROM vtq._audit AS e WHERE e.expires_at <= at ORDER BY e.expires_at LIMIT 10000));
        GET DIAGNOSTICS row_ct = ROW_COUNT;
    END IF;
    RETURN row_ct;
END;
$$;
