-- The way into a queue. Only the fast paths of sending bypass it: the per-queue send, send_batch and send_keyed.

-- vtq._enqueue: puts messages into a queue.
--   queue       queue name
--   messages    for new, plain and scheduled, ready_at is the due time. Otherwise they are the rows as they were stored
--   origin      see below
--   from_queue  the queue that they come from, for redirected and moved
--   due         when dead letters are due; null: now
--   kinds       the unique_kind of each message; null if none has one
--   is_replacement   whether they were sent with on_conflict replace: see sql/core/replacements.sql
--   returns  the msg_id of each message, in order; null if another message has its unique key
--   writes   vtq.<queue>; vtq._taken for redriven; vtq._batch_count for members; vtq._result for awaited messages of another
--            queue, and vtq._step for their steps. The insert wakes sleeping workers
--   raises   unique_violation if a message that is not new conflicts with one that the caller did not see. The caller then
--            selects its messages again
--
--   origin      comes from                   msg_id  attempts  deadlines        due       position in its group
--   new         a send                       new     none      as given         as given  its due time
--   plain       a send, without keys         new     none      as given         as given
--   scheduled   a schedule, without keys     new     none      as given         as given
--   redriven    this queue's dead letters    kept    reset     dropped if past  due       its due time; first if paused
--   redirected  other dead letters           new     none      dropped if past  due       its due time
--   moved       another queue                new     none      kept             kept (1)  its due time
--   resent      this queue's archive         new     none      none             now       its due time
--   restored    the undo table               kept    kept (2)  kept             kept      kept
--
-- (1) A message that was admitted to its lane is due now. Otherwise the rest of its group would overtake it.
-- (2) An interrupted delivery does not count as an attempt.
CREATE OR REPLACE FUNCTION vtq._enqueue(
    queue text,
    messages vtq._message[],
    origin text,
    from_queue text DEFAULT NULL,
    due timestamptz DEFAULT NULL,
    kinds text[] DEFAULT NULL,
    is_replacement boolean DEFAULT false
)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    enqueue text := vtq._per_queue_function(queue, 'enqueue_v2');
    is_new boolean := origin IN ('new', 'plain', 'scheduled');
    keeps_ids boolean := origin IN ('redriven', 'restored');
    setting vtq._queue;
    m vtq._message;
    entering vtq._message[] := '{}';
    keys text[] := '{}';
    has_members boolean := false;
    has_awaited boolean := false;
    ids bigint[];
BEGIN
    IF NOT is_new THEN
        setting := vtq._setting(queue);
    END IF;
    FOREACH m IN ARRAY messages LOOP
        IF NOT is_new THEN
            m := vtq._reentering(m, origin, setting, from_queue, coalesce(due, at), at);
        END IF;
        IF NOT keeps_ids THEN
            m.read_ct := 0;
            m.refunded_ct := 0;
            m.started_read_ct := 0;
            m.unstarted_ct := 0;
            m.last_read_at := NULL;
        END IF;
        m.is_key_free := vtq._has_left_key(m);
        m.lane := vtq._lane(m.group_key, m.exclusive_key);
        m.vt := m.ready_at;
        IF m.lane IS NOT NULL THEN
            m.arrives_at := CASE WHEN m.lane_place IS NULL THEN m.ready_at ELSE vtq._arrival_time(m.lane_place, at) END;
            m.vt := CASE WHEN m.lane_place IS NOT NULL AND m.ready_at > at THEN m.ready_at ELSE 'infinity' END;
            m.ready_at := 'infinity';
        END IF;
        entering := entering || m;
        -- An undo restores a job that is half done, whichever copies have been sent since.
        keys := keys || CASE WHEN NOT (m.is_key_free AND origin = 'restored') THEN m.unique_key END;
        has_members := has_members OR m.batch_id IS NOT NULL;
        has_awaited := has_awaited OR vtq._wants_result(m.is_awaited);
    END LOOP;

    IF origin IN ('plain', 'scheduled') THEN
        -- The grants send and fire cover only these columns, and the caller may run as the owner, who must not call a
        -- per-queue function of another role.
        EXECUTE format($sql$
            WITH inserted AS (
                INSERT INTO vtq.%I AS m (enqueued_at, ready_at, vt, priority, max_attempts, policy, expires_at, headers, message)
                SELECT n.enqueued_at, n.ready_at, n.vt, n.priority, n.max_attempts, n.policy, n.expires_at, n.headers, n.message
                FROM unnest($1) AS n
                RETURNING m.msg_id
            )
            SELECT array_agg(i.msg_id) FROM inserted AS i
        $sql$, queue) INTO ids USING entering;
        RETURN ids;
    ELSIF to_regproc(enqueue) IS NULL THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    EXECUTE 'SELECT ' || enqueue || '($1, $2, $3, $4, $5)' INTO ids USING entering, keys, kinds, keeps_ids, is_replacement;
    IF has_members THEN
        PERFORM vtq._members_entered(queue, origin, ARRAY(SELECT (unnest(entering)).batch_id), ids);
    END IF;
    IF is_new THEN
        RETURN ids;
    END IF;

    IF num_nonnulls(VARIADIC keys) > 0 THEN
        PERFORM vtq._check_reentered_keys(queue, keys, ids, origin, kinds);
    END IF;
    IF has_awaited AND origin IN ('moved', 'redirected') THEN
        PERFORM vtq._move_requests(from_queue, ARRAY(SELECT CASE WHEN vtq._wants_result(e.is_awaited) THEN e.msg_id END FROM unnest(entering) AS e), queue, ids);
    END IF;
    IF origin IN ('moved', 'redirected') THEN
        PERFORM vtq._move_steps(from_queue, o.old_ids, queue, ids), vtq._move_batch_waits(from_queue, o.old_ids, queue, ids),
            vtq._forward_ids(from_queue, o.old_ids, queue, ids, o.enqueued_ats)
        FROM (
            SELECT array_agg(e.msg_id), array_agg(e.enqueued_at) FROM unnest(entering) AS e HAVING count(*) > 0
        ) AS o (old_ids, enqueued_ats);
    END IF;
    IF keeps_ids THEN
        PERFORM vtq._yield_heads(queue, entering);
        PERFORM vtq._lower_low_water(queue, min(e.ready_at)), vtq._lower_arrival_floor(queue, min(e.arrives_at))
        FROM unnest(entering) AS e;
    END IF;
    RETURN ids;
END;
$$;

-- vtq._reentering: applies the table of vtq._enqueue to a message that was stored before.
--   setting  the catalogue row of the queue that it enters
--   at       the current time
--   returns  the message, with its due time in ready_at. lane_place is set if it returns to a position
CREATE OR REPLACE FUNCTION vtq._reentering(
    stored vtq._message,
    origin text,
    setting vtq._queue,
    from_queue text,
    due timestamptz,
    at timestamptz
)
RETURNS vtq._message
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    m vtq._message;
BEGIN
    IF vtq._is_held_back(stored) THEN
        -- It is due. If its older copy is still there, a sweep holds it back again.
        stored.arrives_at := CASE WHEN vtq._is_arriving(stored) THEN least(stored.arrives_at, at) END;
        stored.ready_at := CASE WHEN vtq._awaits_turn(stored) THEN stored.ready_at ELSE least(stored.ready_at, at) END;
        stored.vt := stored.ready_at;
    END IF;
    m := stored;
    m.lane_place := NULL;
    -- The priority may have been removed from the queue, or never have been one of its priorities.
    IF m.priority <> ALL (setting.priorities) THEN
        m.priority := vtq._fit_priority(m.priority, setting.priorities);
    END IF;
    -- PGMQ clients can store SQL NULL, and a payload that is JSON null is read from JSON as SQL NULL.
    m.message := coalesce(m.message, 'null');

    IF origin = 'restored' THEN
        m.refunded_ct := m.refunded_ct + vtq._is_leased(stored)::integer;
        IF m.lane IS NOT NULL THEN
            m.ready_at := greatest(vtq._due_at(stored), at);
        END IF;
        IF vtq._is_arriving(stored) AND stored.lane_place IS NULL AND (
            -- A message that is not due yet has no position to return to.
            stored.arrives_at > at
            -- A queue of another role may still have the functions from before migration 9, whose positions are IDs.
            OR to_regproc(vtq._per_queue_function(setting.queue, 'promote')) IS NOT NULL
        ) THEN
            m.ready_at := stored.arrives_at;
        ELSIF m.group_key IS NOT NULL AND (stored.arrives_at > at) IS NOT TRUE THEN
            m.lane_place := vtq._position(stored);
        END IF;
        RETURN m;
    END IF;

    IF jsonb_typeof(m.headers) <> 'object' THEN
        m.headers := jsonb_build_object('vtq_original_headers', m.headers);
    END IF;
    IF origin = 'resent' THEN
        m.enqueued_at := at;
        m.ready_at := at;
        m.unique_until := CASE WHEN m.unique_key IS NOT NULL THEN 'done' END;
        -- The other headers of vtq describe what happened to the original, and the batch or the result that it belonged to.
        SELECT coalesce(jsonb_object_agg(h.key, h.value), '{}') || jsonb_build_object('vtq_resent_from', m.msg_id) INTO m.headers
        FROM jsonb_each(m.headers) AS h
        WHERE NOT starts_with(h.key, 'vtq_') OR h.key IN ('vtq_kind', 'vtq_topic', 'vtq_schedule', 'vtq_batch_summary', 'vtq_original_headers');
        RETURN m;
    END IF;
    IF origin <> 'redriven' THEN
        m.headers := coalesce(m.headers, '{}') || jsonb_build_object('vtq_moved_from', from_queue || '/' || m.msg_id);
    END IF;
    IF origin = 'moved' THEN
        m.ready_at := greatest(CASE WHEN m.lane IS NULL THEN m.ready_at ELSE m.arrives_at END, at);
        RETURN m;
    END IF;

    m.ready_at := due;
    -- read_ct is never lowered, so that old leases stay stale.
    m.refunded_ct := m.read_ct;
    m.started_read_ct := 0;
    m.unstarted_ct := 0;
    -- With a deadline in the past, the message would be dead-lettered again without an attempt.
    m.expires_at := CASE WHEN m.expires_at > due THEN m.expires_at END;
    m.retry_until := CASE WHEN m.retry_until > due THEN m.retry_until END;
    m.headers := (m.headers - 'vtq_dead_letter') || jsonb_build_object('vtq_redrives', vtq._redrive_ct(m.headers) + 1);
    IF origin = 'redriven' AND m.group_key IS NOT NULL AND setting.group_on_dead = 'pause' THEN
        -- The group was paused for this message. An ID without its shard bits sorts before every time.
        m.lane_place := m.msg_id & ((1::bigint << 45) - 1);
    END IF;
    RETURN m;
END;
$$;

-- vtq._enqueue_stored: passes stored messages to vtq._enqueue, in chunks of a limited size.
--   queue, origin, from_queue, due   as in vtq._enqueue
--   source    SQL for a query that returns the row of the message i.msg_id as JSON. It may use the parameter $2
--   msg_ids   the messages, in the order in which they enter
--   argument  the value of $2
--   returns  old_ids, new_ids: the messages that have entered, paired by position
CREATE OR REPLACE FUNCTION vtq._enqueue_stored(
    queue text,
    source text,
    msg_ids bigint[],
    origin text,
    from_queue text DEFAULT NULL,
    due timestamptz DEFAULT NULL,
    argument jsonb DEFAULT NULL,
    OUT old_ids bigint[],
    OUT new_ids bigint[]
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET intervalstyle = 'postgres'
AS $$
DECLARE
    max_bytes CONSTANT integer := 8 * 1024 * 1024;
    stored refcursor;
    next record;
    has_next boolean := true;
    chunk vtq._message[] := '{}';
    kinds text[] := '{}';
    bytes bigint := 0;
BEGIN
    OPEN stored NO SCROLL FOR EXECUTE format($sql$
        SELECT jsonb_populate_record(NULL::vtq._message, s.content) AS m, s.content ->> 'unique_kind' AS kind
        FROM unnest($1) AS i (msg_id)
        CROSS JOIN LATERAL (%s OFFSET 0) AS s (content)
    $sql$, source) USING msg_ids, argument;
    WHILE has_next LOOP
        FETCH stored INTO next;
        has_next := FOUND;
        IF has_next THEN
            chunk := chunk || next.m;
            kinds := kinds || next.kind;
            old_ids := old_ids || (next.m).msg_id;
            bytes := bytes + pg_column_size(next.m);
        END IF;
        -- The last chunk may be empty. Its insert still checks the caller's privileges.
        IF bytes >= max_bytes OR NOT has_next THEN
            new_ids := new_ids || vtq._enqueue(queue, chunk, origin, from_queue, due, kinds);
            chunk := '{}';
            kinds := '{}';
            bytes := 0;
        END IF;
    END LOOP;
    CLOSE stored;
    SELECT coalesce(array_agg(e.old_id), '{}'), coalesce(array_agg(e.new_id), '{}') INTO old_ids, new_ids
    FROM unnest(old_ids, new_ids) AS e (old_id, new_id)
    WHERE e.new_id IS NOT NULL;
END;
$$;
