-- The status of batches.

-- vtq.batch_status: the state of a batch and its exact counts.
--   id       the batch
--   returns  one row. state: open · sealed · ended: no member was queued, but some had not succeeded · succeeded.
--            total = queued + succeeded + dead + dropped, where queued includes running members, and dropped means
--            cancelled, purged, superseded or lost · queues: those that members have entered · on_end_msg_id, on_success_msg_id:
--            the follow-ups, once they are sent · error: why a follow-up could not be sent · why: the state as a sentence
--   index    _<queue>_members, _<queue>_dlq_members
--   raises   VT009, 22023, 40001
-- While a table or some members are missing, error says so, and the members that cannot be found are shown as dropped.
CREATE OR REPLACE FUNCTION vtq.batch_status(id bigint)
RETURNS TABLE (
    batch_id bigint,
    name text,
    state text,
    total bigint,
    queued bigint,
    succeeded bigint,
    dead bigint,
    dropped bigint,
    queues text[],
    created_at timestamptz,
    sealed_at timestamptz,
    cancelled_at timestamptz,
    ended_at timestamptz,
    succeeded_at timestamptz,
    on_end_queue text,
    on_end_msg_id bigint,
    on_success_queue text,
    on_success_msg_id bigint,
    error text,
    why text
)
LANGUAGE plpgsql
ROWS 1
SET search_path = pg_catalog
SET lock_timeout = '1s'
AS $$
DECLARE
    damage CONSTANT text := 'table ' || vtq._missing_member_table(vtq._lock_batch_queues(id)) || ' is missing';
BEGIN
    RETURN QUERY
    SELECT b.batch_id, b.name, b.state, c.total, c.queued, c.succeeded - m.missing_ct, c.dead, c.dropped + m.missing_ct,
        c.queues, b.created_at, b.sealed_at, b.cancelled_at, b.ended_at, b.succeeded_at, e.queue, e.msg_id, s.queue,
        s.msg_id, coalesce(damage, l.loss, b.error),
        coalesce(
            damage || ', so its members cannot be counted. To repair it, run vtq migrate',
            l.loss || '. Run vtq doctor', vtq._explain_batch(b, c.queued, c.dead, c.dropped)
        )
    FROM vtq._batch AS b
    CROSS JOIN LATERAL (
        SELECT CASE WHEN damage IS NULL AND b.state <> 'succeeded' THEN vtq._missing_members(id) ELSE 0 END OFFSET 0
    ) AS m (missing_ct)
    CROSS JOIN LATERAL (SELECT CASE WHEN m.missing_ct > 0 THEN vtq._explain_missing_members(m.missing_ct) END) AS l (loss)
    CROSS JOIN (
        SELECT * FROM vtq._count_members(id) WHERE damage IS NULL
        UNION ALL
        SELECT * FROM vtq._count_surviving_members(id) WHERE damage IS NOT NULL
    ) AS c
    LEFT JOIN vtq._follow_up AS e ON e.batch_id = b.batch_id AND e.event = 'on_end'
    LEFT JOIN vtq._follow_up AS s ON s.batch_id = b.batch_id AND s.event = 'on_success'
    WHERE b.batch_id = id;
    IF NOT FOUND THEN
        PERFORM vtq._no_batch(id);
    END IF;
END;
$$;

COMMENT ON FUNCTION vtq.batch_status(bigint)
    IS 'Returns the state of a batch, and how many of its members are queued, succeeded, dead and dropped.';

-- vtq.batches_v2: lists batches, newest first.
--   in_state         only those in this state; null: all
--   queue            only those whose members have entered this queue; null: all
--   qty              the maximum number of batches, 1 to 10000
--   before_batch_id  the last row of the previous page; null: the first page
--   with_children    whether to include the batches of child jobs
--   returns  as vtq.batch_status. Batches that use a queue that the caller may not read are omitted
--   index    _batch_pk, _batch_states
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq.batches_v2(
    in_state text DEFAULT NULL,
    queue text DEFAULT NULL,
    qty integer DEFAULT 100,
    before_batch_id bigint DEFAULT NULL,
    with_children boolean DEFAULT false
)
RETURNS TABLE (
    batch_id bigint,
    name text,
    state text,
    total bigint,
    queued bigint,
    succeeded bigint,
    dead bigint,
    dropped bigint,
    queues text[],
    created_at timestamptz,
    sealed_at timestamptz,
    cancelled_at timestamptz,
    ended_at timestamptz,
    succeeded_at timestamptz,
    on_end_queue text,
    on_end_msg_id bigint,
    on_success_queue text,
    on_success_msg_id bigint,
    error text,
    why text
)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET plan_cache_mode = force_custom_plan
SET jit = off
AS $$
DECLARE
    id bigint;
BEGIN
    PERFORM vtq._check_qty(qty);
    PERFORM vtq._setting(queue) WHERE queue IS NOT NULL;
    IF in_state NOT IN ('open', 'sealed', 'ended', 'succeeded') THEN
        RAISE EXCEPTION 'state "%" is not known: it must be open, sealed, ended or succeeded', left(in_state, 80) USING ERRCODE = '22023';
    END IF;
    FOR id IN
        SELECT o.batch_id
        FROM (
            SELECT b.batch_id FROM vtq._batch AS b
            WHERE (in_state IS NULL OR b.state = in_state) AND (before_batch_id IS NULL OR b.batch_id < before_batch_id)
                AND (batches_v2.queue IS NULL OR EXISTS (
                    SELECT FROM vtq._batch_count AS c WHERE c.batch_id = b.batch_id AND c.queue = batches_v2.queue
                ))
                -- A batch outlives the step that has started it. Only the name from vtq.step_start remains.
                AND (with_children OR (b.name ~ '^children of [^ /]+/[0-9]+$') IS NOT TRUE)
            ORDER BY b.batch_id DESC
            OFFSET 0
        ) AS o
        WHERE vtq._may_read_members(vtq._batch_queues(o.batch_id))
        LIMIT qty
    LOOP
        BEGIN
            RETURN QUERY SELECT * FROM vtq.batch_status(id);
        EXCEPTION WHEN SQLSTATE 'VT009' THEN
            -- Maintenance has deleted it meanwhile.
            CONTINUE;
        END;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.batches_v2(text, text, integer, bigint, boolean)
    IS 'Like vtq.batches, but omits the batches of child jobs unless with_children is true.';

-- vtq.batches: vtq.batches_v2 with the batches of child jobs.
CREATE OR REPLACE FUNCTION vtq.batches(
    in_state text DEFAULT NULL,
    queue text DEFAULT NULL,
    qty integer DEFAULT 100,
    before_batch_id bigint DEFAULT NULL
)
RETURNS TABLE (
    batch_id bigint,
    name text,
    state text,
    total bigint,
    queued bigint,
    succeeded bigint,
    dead bigint,
    dropped bigint,
    queues text[],
    created_at timestamptz,
    sealed_at timestamptz,
    cancelled_at timestamptz,
    ended_at timestamptz,
    succeeded_at timestamptz,
    on_end_queue text,
    on_end_msg_id bigint,
    on_success_queue text,
    on_success_msg_id bigint,
    error text,
    why text
)
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    SELECT * FROM vtq.batches_v2($1, $2, $3, $4, true)
$$;

COMMENT ON FUNCTION vtq.batches(text, text, integer, bigint)
    IS 'Lists batches with their status, newest first: SELECT * FROM vtq.batches(''open'').';

-- vtq._count_surviving_members: as vtq._count_members, for a batch that uses a missing table.
-- Unless the batch has succeeded, every member that is not in one of the other tables counts as dropped.
CREATE OR REPLACE FUNCTION vtq._count_surviving_members(
    batch_id bigint,
    OUT total bigint,
    OUT queued bigint,
    OUT succeeded bigint,
    OUT dead bigint,
    OUT dropped bigint,
    OUT queues text[]
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    SELECT coalesce(sum(c.added_ct), 0) INTO total FROM vtq._batch_count AS c WHERE c.batch_id = _count_surviving_members.batch_id;
    queues := vtq._batch_queues(batch_id);
    SELECT s.queued, s.dead INTO queued, dead FROM vtq._count_stored_members(batch_id) AS s;
    SELECT CASE b.state WHEN 'succeeded' THEN total ELSE 0 END INTO succeeded FROM vtq._batch AS b WHERE b.batch_id = _count_surviving_members.batch_id;
    dropped := total - queued - succeeded - dead;
END;
$$;

-- vtq._explain_batch: a sentence that explains what a batch is waiting for.
--   queued, dead, dropped   as in vtq.batch_status
CREATE OR REPLACE FUNCTION vtq._explain_batch(batch vtq._batch, queued bigint, dead bigint, dropped bigint)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE
        WHEN batch.state = 'succeeded' THEN 'all members have succeeded'
        WHEN batch.state = 'open' THEN 'waiting to be sealed'
        WHEN queued > 0 THEN 'waiting for ' || vtq._number(queued, 'queued member')
        WHEN batch.error IS NOT NULL THEN 'its follow-up cannot be sent: ' || batch.error
        WHEN batch.state = 'sealed' OR dead + dropped = 0 AND batch.cancelled_at IS NULL THEN 'no member is queued; the next sweep will finish it'
        WHEN batch.cancelled_at IS NOT NULL THEN 'cancelled'
        WHEN dropped > 0 THEN format('cannot succeed because of %s', vtq._number(dropped, 'dropped member'))
        ELSE format('succeeds only after a successful retry of %s', vtq._number(dead, 'dead letter'))
    END
$$;

-- vtq._explain_membership: the keys that vtq.explain adds for a member of a batch.
--   returns  batch_id · batch: what the batch is waiting for, if the caller may read its status
CREATE OR REPLACE FUNCTION vtq._explain_membership(batch_id bigint)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    IF batch_id IS NULL THEN
        RETURN '{}';
    END IF;
    RETURN jsonb_build_object('batch_id', batch_id, 'batch', (SELECT s.why FROM vtq.batch_status(_explain_membership.batch_id) AS s));
EXCEPTION WHEN insufficient_privilege OR undefined_table OR lock_not_available OR SQLSTATE 'VT009' THEN
    RETURN jsonb_build_object('batch_id', batch_id);
END;
$$;

-- vtq._batch_of: the batch of a queued message; null if it has none.
--   queue    queue name; a rename is followed
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq._batch_of(queue text, msg_id bigint)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    batch_id bigint;
BEGIN
    EXECUTE format('SELECT m.batch_id FROM vtq.%I AS m WHERE m.msg_id = $1', (vtq._setting(vtq._current_name(queue))).queue)
    INTO batch_id USING msg_id;
    RETURN batch_id;
END;
$$;
