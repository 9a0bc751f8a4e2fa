-- Creating, sealing, cancelling and resolving batches. sql/core/members.sql adds members, and sql/core/finisher.sql ends a batch.

-- vtq.fan_out: creates a batch, sends messages as its members, and seals it.
--   queue, messages, headers   as in vtq.send_batch
--   name, on_end, on_success   as in vtq.batch_create
--   priority, max_attempts, policy   as in vtq.send, for all of the messages
--   returns  the batch_id
--   writes   as vtq.batch_create; vtq.<queue>
--   raises   VT001, VT004, 22023, 42501; VT005 for an unlogged queue
CREATE OR REPLACE FUNCTION vtq.fan_out(
    queue text,
    messages jsonb[],
    headers jsonb[] DEFAULT NULL,
    name text DEFAULT NULL,
    on_end jsonb DEFAULT NULL,
    on_success jsonb DEFAULT NULL,
    priority integer DEFAULT NULL,
    max_attempts integer DEFAULT NULL,
    policy jsonb DEFAULT NULL
)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    id bigint;
BEGIN
    PERFORM vtq._check_batch(messages, headers);
    id := vtq.batch_create(name, on_end, on_success);
    PERFORM count(*) FROM vtq.send_batch_report(
        queue, messages,
        ARRAY(SELECT vtq._member_headers(m.headers, id) FROM (SELECT unnest(headers) AS headers, unnest(messages)) AS m),
        priority => priority, max_attempts => max_attempts, policy => policy
    );
    PERFORM vtq.batch_seal(id);
    RETURN id;
END;
$$;

COMMENT ON FUNCTION vtq.fan_out(text, jsonb[], jsonb[], text, jsonb, jsonb, integer, integer, jsonb)
    IS 'Creates a batch, sends messages as its members, and seals it. Returns the batch_id.';

-- vtq.batch_create: creates an open batch. A message joins it when it is sent with the header vtq_batch_id.
--   name        a label of 1 to 200 characters, which need not be unique
--   on_end      the follow-up that is sent when the batch is sealed and no member is queued: a description as in vtq.enqueue,
--               with the keys queue and payload, and optionally kind, headers, priority, max_attempts, backoff and timeout
--   on_success  the follow-up that is sent when the batch is sealed and all members have succeeded
--   returns  the batch_id
--   writes   vtq._batch, vtq._follow_up
--   raises   VT001, 22023; 42501 if the caller may not send a follow-up
CREATE OR REPLACE FUNCTION vtq.batch_create(name text DEFAULT NULL, on_end jsonb DEFAULT NULL, on_success jsonb DEFAULT NULL)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    id bigint;
BEGIN
    IF length(name) NOT BETWEEN 1 AND 200 THEN
        RAISE EXCEPTION 'name has % characters, but must have 1 to 200', length(name) USING ERRCODE = '22023';
    END IF;
    LOOP
        INSERT INTO vtq._batch AS b (batch_id, name, created_at)
        VALUES (vtq._id_base() + nextval('vtq._batch_ids'), batch_create.name, clock_timestamp())
        ON CONFLICT DO NOTHING
        RETURNING b.batch_id INTO id;
        EXIT WHEN FOUND;
        -- Logical replication copies the rows, but not the sequence.
        PERFORM setval('vtq._batch_ids', greatest(max(b.batch_id & ((1::bigint << 45) - 1)), nextval('vtq._batch_ids'))) FROM vtq._batch AS b;
    END LOOP;
    PERFORM vtq._add_follow_up(id, 'on_end', on_end) WHERE on_end IS NOT NULL;
    PERFORM vtq._add_follow_up(id, 'on_success', on_success) WHERE on_success IS NOT NULL;
    RETURN id;
END;
$$;

COMMENT ON FUNCTION vtq.batch_create(text, jsonb, jsonb)
    IS 'Creates an open batch and returns its batch_id. Send members with the header vtq_batch_id, then call vtq.batch_seal.';

-- vtq.batch_seal: seals a batch, so that it ends when no member is queued. Running members may still add members.
--   batch_id  the batch
--   returns  false if it was already sealed
--   writes   as vtq.batch_finish
--   raises   VT009, 22023
CREATE OR REPLACE FUNCTION vtq.batch_seal(batch_id bigint)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    UPDATE vtq._batch AS b SET state = 'sealed', sealed_at = clock_timestamp()
    WHERE b.batch_id = batch_seal.batch_id AND b.state = 'open';
    IF NOT FOUND THEN
        PERFORM vtq._no_batch(batch_id) WHERE NOT EXISTS (SELECT FROM vtq._batch AS b WHERE b.batch_id = batch_seal.batch_id);
        RETURN false;
    END IF;
    -- Sweeps find a batch through its members, and this one may have none.
    PERFORM vtq._mark_pending(batch_id, '') WHERE vtq._batch_queues(batch_id) = '{}';
    PERFORM vtq.batch_finish(ARRAY[batch_id]);
    RETURN true;
END;
$$;

COMMENT ON FUNCTION vtq.batch_seal(bigint)
    IS 'Seals a batch, so that it ends when no member is queued. Returns false if it was already sealed.';

-- vtq.batch_cancel: seals a batch, makes it reject new members, and removes its queued members, even if they are running.
--   batch_id  the batch. Nothing changes if it has succeeded
--   qty       the maximum number of members in this call, 1 to 10000; call again until it returns 0. Null: all
--   act       as in vtq.cancel_all. The operation can be undone in each queue, but the batch stays cancelled
--   returns  how many members were removed. It waits half a second for members that another transaction has locked, and
--            then skips them with a WARNING
--   writes   as vtq.cancel_all and vtq.batch_finish
--   index    _<queue>_members
--   raises   VT009, 22023, VT004, 40001
-- Waiting for a row lock could deadlock with a handler that has locked its member, and then adds another.
CREATE OR REPLACE FUNCTION vtq.batch_cancel(batch_id bigint, qty integer DEFAULT NULL, act bigint DEFAULT 0)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    cancelled record;
BEGIN
    IF qty IS NOT NULL THEN
        PERFORM vtq._check_qty(qty);
    END IF;
    IF act = 0 THEN
        act := vtq._new_operation_id();
    END IF;
    IF vtq._cancels_as_owner(batch_id) THEN
        RETURN vtq._cancel_batch_as_owner(batch_id, qty, act);
    END IF;
    cancelled := vtq._cancel_batch(batch_id, qty, act);
    PERFORM vtq._cancel_descendants(cancelled.child_batch_ids, act);
    RETURN cancelled.removed_ct;
END;
$$;

COMMENT ON FUNCTION vtq.batch_cancel(bigint, integer, bigint)
    IS 'Cancels a batch and removes its queued members. Returns how many were removed. The batch sends on_end, but never on_success.';

-- vtq._cancel_batch: the work of vtq.batch_cancel, except for the children of the members.
--   returns  removed_ct · child_batch_ids: the unfinished batches that the removed members have started
CREATE OR REPLACE FUNCTION vtq._cancel_batch(
    batch_id bigint,
    qty integer,
    act bigint,
    OUT removed_ct bigint,
    OUT child_batch_ids bigint[]
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    batch vtq._batch;
    step record;
BEGIN
    removed_ct := 0;
    child_batch_ids := '{}';
    -- This waits for the transactions that are adding members, so that the next statements see those members.
    IF vtq._reserve_batch_lock(batch_id) THEN
        PERFORM pg_advisory_xact_lock(vtq._batch_lock(batch_id));
    END IF;
    SELECT * INTO batch FROM vtq._batch AS b WHERE b.batch_id = _cancel_batch.batch_id FOR UPDATE;
    IF NOT FOUND THEN
        PERFORM vtq._no_batch(batch_id);
    ELSIF batch.state = 'succeeded' THEN
        RETURN;
    ELSIF vtq._may_hide_rows('vtq._batch_count', 'vtq._batch_count WHERE batch_id = $1', batch_id) THEN
        RAISE EXCEPTION 'batch % may have gained members since this transaction began', batch_id
            USING ERRCODE = '40001', HINT = 'Use READ COMMITTED, or retry the transaction.';
    ELSIF batch.cancelled_at IS NULL THEN
        PERFORM vtq._invalidate_batch_row(batch_id);
        UPDATE vtq._batch AS b SET cancelled_at = clock_timestamp() WHERE b.batch_id = batch.batch_id;
    END IF;
    -- A follow-up whose queue was dropped would keep the batch from ending.
    IF has_table_privilege('vtq._follow_up', 'DELETE') THEN
        DELETE FROM vtq._follow_up AS f
        WHERE f.batch_id = batch.batch_id AND f.msg_id IS NULL AND NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = f.queue);
    END IF;
    PERFORM vtq._drop_batch_waits(batch_id, NULL);
    FOR try IN REVERSE 20..0 LOOP
        step := vtq._remove_members(batch_id, qty, act);
        child_batch_ids := child_batch_ids || step.child_batch_ids;
        removed_ct := removed_ct + step.removed_ct;
        -- A caller that passes qty calls again.
        EXIT WHEN NOT step.has_more OR qty IS NOT NULL AND removed_ct > 0;
        IF try > 0 THEN
            PERFORM pg_sleep(0.025);
        ELSE
            RAISE WARNING 'batch % still has queued members, because another transaction has locked them', batch_id
                USING ERRCODE = '55P03', HINT = 'Cancel the batch again when that transaction has ended.';
        END IF;
    END LOOP;
    IF NOT vtq.batch_seal(batch_id) THEN
        PERFORM vtq.batch_finish(ARRAY[batch_id]);
    END IF;
END;
$$;

-- vtq.batch_resolve: decides the outcome of the members that are missing after an incomplete restore or a TRUNCATE.
--   batch_id  the batch
--   outcome   dropped, or succeeded if you know that they were completed
--   returns  how many members were missing
--   writes   vtq._batch_count or vtq._batch_success, and as vtq.batch_finish
--   raises   VT009, 22023, VT004, 40001
CREATE OR REPLACE FUNCTION vtq.batch_resolve(batch_id bigint, outcome text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    state text;
    missing_table text;
    missing_ct bigint;
BEGIN
    IF (outcome IN ('dropped', 'succeeded')) IS NOT TRUE THEN
        RAISE EXCEPTION 'outcome % is not known: it must be dropped or succeeded',
            coalesce('"' || left(outcome, 80) || '"', 'null') USING ERRCODE = '22023';
    END IF;
    -- The update excludes the finisher, and other calls of this function.
    UPDATE vtq._batch AS b SET error = NULL WHERE b.batch_id = batch_resolve.batch_id RETURNING b.state INTO state;
    IF NOT FOUND THEN
        PERFORM vtq._no_batch(batch_id);
    ELSIF state = 'succeeded' THEN
        RETURN 0;
    END IF;
    missing_table := vtq._missing_member_table(vtq._lock_batch_queues(batch_id));
    IF missing_table IS NOT NULL THEN
        RAISE EXCEPTION 'the members of batch % cannot be counted: table % is missing', batch_id, missing_table
            USING ERRCODE = 'VT004', HINT = 'Restore the table, or run vtq migrate to recreate it.';
    END IF;
    missing_ct := vtq._resolve_missing_members(batch_id, outcome);
    -- A batch that has ended is checked again only if it is pending.
    PERFORM vtq._mark_pending(batch_id, '') WHERE missing_ct > 0 AND state = 'ended';
    PERFORM vtq.batch_finish(ARRAY[batch_id]);
    RETURN missing_ct;
END;
$$;

COMMENT ON FUNCTION vtq.batch_resolve(bigint, text)
    IS 'Counts the members that are missing after an incomplete restore as `dropped` or as `succeeded`. Returns their number.';

-- vtq._remove_members: removes the queued members of a batch that no other transaction has locked.
--   batch_id, qty, act   as in vtq.batch_cancel
--   returns  removed_ct · has_more: whether members are still queued · child_batch_ids: as in vtq._cancel_batch
--   index    _<queue>_members
CREATE OR REPLACE FUNCTION vtq._remove_members(
    batch_id bigint,
    qty integer,
    act bigint,
    OUT removed_ct bigint,
    OUT has_more boolean,
    OUT child_batch_ids bigint[]
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    queues CONSTANT text[] := vtq._lock_batch_queues(batch_id);
    members CONSTANT text := 'SELECT m.msg_id FROM vtq.%I AS m WHERE m.batch_id BETWEEN $1 AND $1 ORDER BY m.batch_id, m.msg_id LIMIT $2';
    name text;
    ids bigint[];
BEGIN
    removed_ct := 0;
    has_more := false;
    child_batch_ids := '{}';
    FOREACH name IN ARRAY queues LOOP
        CONTINUE WHEN to_regclass(format('vtq.%I', name)) IS NULL;
        WHILE (removed_ct < qty) IS NOT FALSE LOOP
            EXECUTE format('SELECT ARRAY(' || members || ' FOR UPDATE SKIP LOCKED)', name) INTO ids USING batch_id, coalesce(qty - removed_ct, 10000);
            EXIT WHEN ids = '{}';
            PERFORM vtq._save_for_undo(name, 'cancel', ids, act, jsonb_build_object('batch_id', batch_id));
            removed_ct := removed_ct + vtq._cancel(name, ids);
            child_batch_ids := child_batch_ids || vtq._batches_of_cancelled(name, ids);
        END LOOP;
    END LOOP;
    FOREACH name IN ARRAY queues LOOP
        CONTINUE WHEN has_more OR to_regclass(format('vtq.%I', name)) IS NULL;
        EXECUTE format('SELECT EXISTS (' || members || ')', name) INTO has_more USING batch_id, 1;
    END LOOP;
    -- A locked member may have been moved to a further queue.
    has_more := has_more OR vtq._batch_queues(batch_id) <> queues;
END;
$$;

-- vtq._add_follow_up: validates and stores a follow-up.
--   event      on_end or on_success
--   follow_up  as given to vtq.batch_create
--   raises   as vtq.batch_create
CREATE OR REPLACE FUNCTION vtq._add_follow_up(batch_id bigint, event text, follow_up jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    keys CONSTANT text[] := '{queue,payload,kind,headers,priority,max_attempts,backoff,timeout}';
    name text := follow_up ->> 'queue';
    -- The keys message and policy are the arguments of vtq.send, and predate descriptions.
    payload jsonb := coalesce(follow_up -> 'payload', follow_up -> 'message');
    fields jsonb;
    o record;
    due record;
BEGIN
    IF jsonb_typeof(follow_up -> 'queue') IS DISTINCT FROM 'string' OR payload IS NULL THEN
        RAISE EXCEPTION '% must be an object with a queue name and a payload, such as {"queue": "reports", "payload": {"id": 7}}', event
            USING ERRCODE = '22023';
    END IF;
    fields := follow_up - CASE WHEN follow_up ? 'payload' THEN 'payload' ELSE 'message' END;
    IF NOT fields ?| '{backoff,timeout}' THEN
        fields := fields - 'policy';
    END IF;
    -- A default value of another key, such as "keep_result": false, asks for nothing.
    fields := fields - ARRAY(SELECT k FROM unnest(vtq._description_keys()) AS k WHERE fields -> k = 'null' OR (k, fields -> k) = ('keep_result', 'false'));
    PERFORM vtq._check_description_keys(fields, keys, event);
    o := vtq._described_options(fields, event);
    o.policy := coalesce(o.policy, nullif(follow_up -> 'policy', 'null'));
    due := vtq._check_send(name, NULL, NULL, o.priority, o.max_attempts, o.policy, NULL);
    PERFORM vtq._check_headers(vtq._described_headers(fields, event));
    IF NOT has_table_privilege(to_regclass(format('vtq.%I', name)), 'INSERT') THEN
        RAISE EXCEPTION 'role "%" may not send % to queue "%"', current_user, event, name
            USING ERRCODE = '42501', HINT = format('Grant it: SELECT vtq.grant(%L, %L, ''batch'');', name, current_user);
    END IF;
    -- A concurrent rename would miss the new row.
    EXECUTE format('LOCK TABLE vtq.%I IN ROW EXCLUSIVE MODE', name);
    PERFORM vtq._require_same_queue(name);
    INSERT INTO vtq._follow_up (batch_id, event, queue, priority, max_attempts, policy, headers, message)
    VALUES (
        _add_follow_up.batch_id, _add_follow_up.event, name, due.level, o.max_attempts, o.policy, vtq._described_headers(fields, event), payload
    );
END;
$$;
