-- The outcomes of individual messages.

-- vtq.outcomes: the outcomes of messages since they were sent, or last redriven.
--   queue    queue name
--   msg_ids  the messages
--   returns  one row per id, in the order given. outcome: waiting, it has not run · running · failed, with an attempt
--            left · dead · done · removed, by an operator or by a newer copy · unknown, the queue has not issued the id ·
--            took: the run time of the successful attempt · error_class, error_message: of the last failed attempt
--   index    primary keys
--   raises   VT001; 42501 for a role that may neither send to the queue nor read it
-- An id that was issued but is in no table is removed, or done in a queue with on_ack = delete. That includes the id of
-- a send that has not committed, because a sequence keeps no record of it.
CREATE OR REPLACE FUNCTION vtq.outcomes(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, outcome text, took interval, error_class text, error_message text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._setting(queue);
    IF NOT vtq._may_select(current_user, vtq._outcome_relations(queue)) THEN
        BEGIN
            RETURN QUERY SELECT o.* FROM vtq._outcomes_as_owner(queue, msg_ids) AS o;
            RETURN;
        EXCEPTION WHEN insufficient_privilege THEN
            -- The undo table is optional, so a role that may read the other relations does not need the owner's help.
            IF NOT vtq._may_select(current_user, trim_array(vtq._outcome_relations(queue), 1)) THEN
                RAISE;
            END IF;
        END;
    END IF;
    RETURN QUERY SELECT o.* FROM vtq._outcomes(queue, msg_ids) AS o;
END;
$$;

COMMENT ON FUNCTION vtq.outcomes(text, bigint[])
    IS 'Returns the outcomes of messages since they were sent or last redriven. With on_ack = delete, a send that was rolled back also shows as done. Example: SELECT * FROM vtq.outcomes(''orders'', ''{1, 2}'').';

-- vtq._outcomes_as_owner: runs vtq._outcomes for a role that may send to the queue or read it, but not all its tables.
--   queue, msg_ids, returns   as in vtq.outcomes. error_message is null for a role that may not read the attempts,
--            because it can quote another sender's message
--   raises   42501 for any other role, under row-level security, and as vtq._check_no_foreign_code
CREATE OR REPLACE FUNCTION vtq._outcomes_as_owner(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, outcome text, took interval, error_class text, error_message text)
LANGUAGE plpgsql
STABLE
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    caller name := vtq._caller();
    live regclass := to_regclass(format('vtq.%I', queue));
    relations regclass[] := vtq._outcome_relations(queue);
    may_see_errors boolean := vtq._may_select(caller, ARRAY[to_regclass(format('vtq.%I', queue || '_attempts'))]);
BEGIN
    PERFORM vtq._setting(queue);
    IF (has_any_column_privilege(caller, live, 'INSERT') OR has_table_privilege(caller, live, 'SELECT')) IS NOT TRUE THEN
        RAISE EXCEPTION 'role "%" may not see the outcomes of queue "%": it may neither send to the queue nor read it', caller, queue
            USING ERRCODE = '42501', HINT = format('Grant one of these: SELECT vtq.grant(%L, %L, ''send'');', queue, caller);
    END IF;
    IF EXISTS (SELECT FROM pg_catalog.pg_class AS c WHERE c.oid = ANY (relations) AND c.relrowsecurity) THEN
        RAISE EXCEPTION 'role "%" may not see the outcomes of queue "%": its tables have row-level security', caller, queue
            USING ERRCODE = '42501', HINT = format('Let it read the tables: SELECT vtq.grant(%L, %L, ''read'');', queue, caller);
    END IF;
    PERFORM vtq._check_no_foreign_code(queue, relations, '{}');
    RETURN QUERY
    SELECT o.msg_id, o.outcome, o.took, o.error_class, CASE WHEN may_see_errors THEN o.error_message END
    FROM vtq._outcomes(queue, msg_ids) AS o;
END;
$$;

-- vtq._outcome_relations: the relations that vtq._outcomes reads.
--   queue    queue name
--   returns  the relations, with null for a missing one. The undo table is last
CREATE OR REPLACE FUNCTION vtq._outcome_relations(queue text)
RETURNS regclass[]
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT ARRAY(
        SELECT to_regclass(format('vtq.%I', format(r.name, $1)))
        FROM unnest('{%s,%s_dlq,%s_archive,%s_attempts,_%s_seq,_%s_removed}'::text[]) AS r (name)
    )
$$;

-- vtq._may_select: whether a role has the SELECT privilege on all of these relations that exist.
CREATE OR REPLACE FUNCTION vtq._may_select(role name, relations regclass[])
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT bool_and(has_table_privilege($1, r.relation, 'SELECT')) IS NOT FALSE FROM unnest($2) AS r (relation)
$$;

-- vtq._outcomes: looks up the outcomes of messages with the current role's privileges.
--   queue, msg_ids, returns   as in vtq.outcomes
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._outcomes(queue text, msg_ids bigint[])
RETURNS TABLE (msg_id bigint, outcome text, took interval, error_class text, error_message text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    setting vtq._queue := vtq._setting(queue);
    ids text := format('vtq.%I', '_' || queue || '_seq');
    issued int8range;
    removed bigint[] := CASE WHEN setting.on_ack = 'delete' THEN vtq._known_removed(queue, msg_ids) END;
BEGIN
    -- A shard's sequence starts at the shard's first id.
    EXECUTE format($sql$
        SELECT int8range(p.seqmin, s.last_value, CASE WHEN s.is_called THEN '[]' ELSE '[)' END)
        FROM %s AS s
        JOIN pg_catalog.pg_sequence AS p ON p.seqrelid = $1::regclass
    $sql$, ids) INTO issued USING ids;
    RETURN QUERY EXECUTE format($sql$
        SELECT w.msg_id, o.outcome, CASE WHEN o.outcome = 'done' THEN s.archived_at - s.last_read_at + s.earlier END,
            e.error_class, e.error_message
        FROM unnest($1) WITH ORDINALITY AS w (msg_id, position)
        LEFT JOIN LATERAL (
            -- The current attempt has not failed yet.
            SELECT vtq._is_in_flight(m, $2) AS is_running, vtq._attempt(m) - vtq._is_in_flight(m, $2)::integer AS failed_ct, m.refunded_ct
            FROM vtq.%1$I AS m WHERE m.msg_id = w.msg_id AND NOT vtq._is_cancelled(m)
        ) AS l ON true
        LEFT JOIN LATERAL (
            SELECT d.refunded_ct FROM vtq.%2$I AS d WHERE d.msg_id = w.msg_id
        ) AS d ON true
        LEFT JOIN LATERAL (
            SELECT m.archived_at, m.last_read_at, m.superseded_by, %5$s AS earlier
            FROM vtq.%3$I AS m WHERE m.msg_id = w.msg_id ORDER BY m.archived_at DESC LIMIT 1
        ) AS s ON l.failed_ct IS NULL AND d.refunded_ct IS NULL
        CROSS JOIN LATERAL (
            SELECT CASE
                WHEN l.failed_ct > 0 THEN 'failed'
                WHEN l.is_running THEN 'running'
                WHEN l.failed_ct IS NOT NULL THEN 'waiting'
                WHEN d.refunded_ct IS NOT NULL THEN 'dead'
                WHEN s.superseded_by IS NOT NULL THEN 'removed'
                WHEN s.archived_at IS NOT NULL THEN 'done'
                WHEN (w.msg_id <@ $4) IS NOT TRUE THEN 'unknown'
                WHEN $3 OR w.msg_id = ANY ($5) THEN 'removed'
                ELSE 'done'
            END AS outcome
        ) AS o
        LEFT JOIN LATERAL (
            SELECT a.error_class, a.error_message FROM vtq.%4$I AS a
            WHERE a.msg_id = w.msg_id AND a.read_ct > coalesce(l.refunded_ct, d.refunded_ct)
            ORDER BY a.read_ct DESC LIMIT 1
        ) AS e ON o.outcome IN ('failed', 'dead')
        ORDER BY w.position
    $sql$, queue, queue || '_dlq', queue || '_archive', queue || '_attempts', vtq._earlier_run_sql(queue))
    USING msg_ids, clock_timestamp(), setting.on_ack = 'archive', issued, removed;
END;
$$;

-- vtq._known_removed: the messages that are on record as cancelled, moved or purged.
--   queue    queue name
--   msg_ids  the messages to look up
--   returns  those that vtq.cancel has recorded, and those in the undo table if the current role may read it
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._known_removed(queue text, msg_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    undo regclass := to_regclass(format('vtq.%I', '_' || queue || '_removed'));
    cancelled bigint[];
    undoable bigint[];
BEGIN
    EXECUTE format(
        'SELECT ARRAY(SELECT a.msg_id FROM vtq.%I AS a WHERE a.msg_id = ANY ($1) AND a.read_ct = 0 AND a.outcome = ''cancelled'')',
        queue || '_attempts'
    ) INTO cancelled USING msg_ids;
    IF has_table_privilege(undo, 'SELECT') THEN
        EXECUTE format($sql$
            -- The primary key starts with act, so it is probed once for each act.
            WITH RECURSIVE acts AS (
                SELECT max(r.act) AS act FROM %1$s AS r
                UNION ALL
                SELECT (SELECT max(r.act) FROM %1$s AS r WHERE r.act < a.act) FROM acts AS a WHERE a.act IS NOT NULL
            )
            SELECT array_agg(r.msg_id)
            FROM acts AS a
            JOIN %1$s AS r ON r.act = a.act AND r.msg_id = ANY ($1) AND r.verb IN ('cancel', 'move', 'purge')
        $sql$, undo) INTO undoable USING msg_ids;
    END IF;
    RETURN cancelled || undoable;
END;
$$;
