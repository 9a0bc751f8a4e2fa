-- An ID follows every move of its message. Each earlier ID points directly to the current one.
--
-- Every moved message gets a row, because a signal can be its first step. The rows have no payloads, so a sender can
-- learn that a message has moved to a queue on which it has no grant.

-- vtq._forward_ids: records that messages have new IDs.
--   old_ids, new_ids   their IDs in from_queue and in queue, paired by position; nulls are ignored
--   enqueued_ats   of each message; null if the messages return to earlier IDs
--   writes   vtq._forward
--   index    _forward_pk, _forward_targets
-- A role whose privileges were granted by hand may lack the table. Its moves are not forwarded.
CREATE OR REPLACE FUNCTION vtq._forward_ids(
    from_queue text,
    old_ids bigint[],
    queue text,
    new_ids bigint[],
    enqueued_ats timestamptz[]
)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_custom_plan
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    check_at CONSTANT timestamptz := clock_timestamp() + interval '24 hours';
BEGIN
    IF has_table_privilege(to_regclass('vtq._forward'), 'INSERT') IS NOT TRUE THEN
        RETURN;
    END IF;
    -- OFFSET 0 keeps the planner from scanning all rows of the queue for each message.
    WITH moved AS (
        SELECT * FROM unnest(old_ids, new_ids, enqueued_ats) AS i (old_id, new_id, sent_at) WHERE i.new_id IS NOT NULL
    ),
    returned AS (
        DELETE FROM vtq._forward AS f WHERE f.from_queue = queue AND f.from_id = ANY (new_ids)
        RETURNING f.from_id, f.enqueued_at
    ),
    earlier AS (
        SELECT e.from_queue, e.from_id, m.new_id, e.enqueued_at FROM moved AS m CROSS JOIN LATERAL (
            SELECT f.* FROM vtq._forward AS f WHERE f.queue = from_queue AND f.msg_id = m.old_id OFFSET 0
        ) AS e
        -- The last two conditions matter only after a queue has issued an ID again.
        WHERE (e.from_queue, e.from_id) <> (queue, m.new_id) AND (e.enqueued_at <> m.sent_at) IS NOT TRUE
            AND (e.from_queue <> from_queue OR e.from_id NOT IN (SELECT unnest(old_ids)))
    )
    INSERT INTO vtq._forward (from_queue, from_id, queue, msg_id, enqueued_at, check_at)
    SELECT e.from_queue, e.from_id, queue, e.new_id, e.enqueued_at, check_at FROM earlier AS e
    UNION ALL
    SELECT from_queue, m.old_id, queue, m.new_id, coalesce(m.sent_at, r.enqueued_at), check_at
    FROM moved AS m LEFT JOIN returned AS r ON r.from_id = m.new_id
    ON CONFLICT ON CONSTRAINT _forward_pk DO UPDATE
    SET queue = excluded.queue, msg_id = excluded.msg_id, enqueued_at = excluded.enqueued_at;
END;
$$;

-- vtq._lock_addressee: finds the message that has or had an ID, and locks it as vtq._lock_step_owner does.
--   returns  its current queue and msg_id · run: its vtq._step_run; null if it does not exist
--   index    primary keys
--   raises   VT004, 40001; 42501 if it has moved to a queue on which the role has no grant
CREATE OR REPLACE FUNCTION vtq._lock_addressee(INOUT queue text, INOUT msg_id bigint, OUT run bigint)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_variable
DECLARE
    from_queue CONSTANT text := queue;
    from_id CONSTANT bigint := msg_id;
    forward vtq._forward;
    is_same boolean;
BEGIN
    -- The message can move again, or return, until it is locked.
    LOOP
        run := vtq._lock_step_owner(queue, msg_id);
        EXIT WHEN run IS NOT NULL;
        SELECT * INTO forward FROM vtq._forward AS f WHERE f.from_queue = from_queue AND f.from_id = from_id;
        EXIT WHEN (queue, msg_id) = (coalesce(forward.queue, from_queue), coalesce(forward.msg_id, from_id));
        queue := coalesce(forward.queue, from_queue);
        msg_id := coalesce(forward.msg_id, from_id);
        IF NOT has_table_privilege(to_regclass(format('vtq.%I', queue)), 'UPDATE') THEN
            RAISE EXCEPTION 'message %/% has moved to queue "%", whose messages role "%" may not signal',
                from_queue, from_id, queue, current_user USING ERRCODE = '42501',
                HINT = format('Run: SELECT vtq.grant(%L, %L, ''signal'');', queue, current_user);
        END IF;
    END LOOP;
    IF run IS NOT NULL AND forward.enqueued_at IS NOT NULL THEN
        EXECUTE format($sql$
            SELECT $2 IN (
                SELECT m.enqueued_at FROM vtq.%I AS m WHERE m.msg_id = $1
                UNION ALL
                SELECT d.enqueued_at FROM vtq.%I AS d WHERE d.msg_id = $1
            )
        $sql$, queue, queue || '_dlq') INTO is_same USING msg_id, forward.enqueued_at;
        run := CASE WHEN is_same THEN run END;
    END IF;
END;
$$;

-- vtq._rename_forwarding: forwards from a queue's new name, and no longer from a later queue with its old name.
--   new_name   null for a queue that is being dropped, which stops forwarding
--   writes   vtq._forward
--   index    _forward_pk
--   raises   40001
CREATE OR REPLACE FUNCTION vtq._rename_forwarding(queue text, new_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_variable
BEGIN
    IF has_table_privilege(to_regclass('vtq._forward'), 'DELETE') IS NOT TRUE THEN
        RETURN;
    ELSIF vtq._may_hide_rows('vtq._forward', 'vtq._forward WHERE from_queue = $1', queue) THEN
        RAISE EXCEPTION 'messages of queue "%" may have moved since this transaction began', queue
            USING ERRCODE = '40001', HINT = 'Use READ COMMITTED, or retry the transaction.';
    END IF;
    -- A lost queue may have had the new name.
    DELETE FROM vtq._forward AS f WHERE f.from_queue = coalesce(new_name, queue);
    UPDATE vtq._forward AS f SET from_queue = new_name WHERE f.from_queue = queue;
END;
$$;

-- vtq._expire_forwarding: checks up to 50000 rows of a queue, and deletes those whose messages are gone for good.
--   writes   vtq._forward; it needs the owner's privileges
--   index    _forward_checks, primary keys
-- A row is checked once a day, so waiting messages do not make it slower.
CREATE OR REPLACE FUNCTION vtq._expire_forwarding(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET jit = off
AS $$
DECLARE
    at CONSTANT timestamptz := clock_timestamp();
    tables CONSTANT text[] := ARRAY[queue, queue || '_dlq', '_' || queue || '_removed'];
BEGIN
    IF NOT EXISTS (SELECT FROM vtq._forward AS f WHERE f.queue = _expire_forwarding.queue AND f.check_at <= at)
        OR EXISTS (SELECT FROM unnest(tables) AS t (name) WHERE to_regclass(format('vtq.%I', t.name)) IS NULL)
    THEN
        RETURN;
    END IF;
    -- A table that is compacted after the snapshot would look empty.
    PERFORM vtq._lock_tables(tables);
    IF NOT vtq._sees_all() THEN
        RETURN;
    END IF;
    EXECUTE format($sql$
        WITH due AS MATERIALIZED (
            SELECT f.ctid AS tid, f.msg_id FROM vtq._forward AS f WHERE f.queue = $1 AND f.check_at <= $2
            LIMIT 50000
            FOR UPDATE SKIP LOCKED
        ),
        gone AS MATERIALIZED (
            SELECT c.msg_id FROM due AS c
            WHERE (SELECT true FROM vtq.%I AS m WHERE m.msg_id = c.msg_id) IS NULL
                AND (SELECT true FROM vtq.%I AS d WHERE d.msg_id = c.msg_id) IS NULL
            EXCEPT
            SELECT r.msg_id FROM vtq.%I AS r WHERE r.verb IN ('cancel', 'purge')
        ),
        kept AS (
            UPDATE vtq._forward AS f SET check_at = $2 + interval '24 hours'
            WHERE f.ctid = ANY (ARRAY(SELECT c.tid FROM due AS c WHERE c.msg_id NOT IN (TABLE gone)))
        )
        DELETE FROM vtq._forward AS f
        WHERE f.ctid = ANY (ARRAY(SELECT c.tid FROM due AS c WHERE c.msg_id IN (TABLE gone)))
    $sql$, VARIADIC tables) USING queue, at;
END;
$$;
