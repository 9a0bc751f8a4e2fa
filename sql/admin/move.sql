-- Moving queued messages to another queue.

-- vtq.move_all: moves the queued messages that match a filter to another queue as new messages, oldest first.
--   queue      the source queue
--   to_queue   the target queue
--   filter .. act   as in vtq.cancel_all
--   returns  moved: the count · in_flight: skipped because they are running and would run twice · taken: skipped because
--            a message in to_queue has their unique_key, or a newer copy has superseded them ·
--            locked, last_msg_id: as in vtq.cancel_all
--   writes   vtq.<queue>, vtq.<to_queue>, vtq._<queue>_removed; the insert wakes sleeping workers
--   index    primary key; see vtq._candidate_ids
--   raises   VT001, 22023, VT004
-- vtq._enqueue lists what a moved message keeps. Each group moves in its own order, which can differ from the order of
-- msg_id. So last_msg_id may be lower than the IDs that were moved, or the same as after_msg_id.
CREATE OR REPLACE FUNCTION vtq.move_all(
    queue text,
    to_queue text,
    filter jsonb,
    qty integer DEFAULT NULL,
    after_msg_id bigint DEFAULT NULL,
    act bigint DEFAULT 0,
    OUT moved bigint,
    OUT in_flight bigint,
    OUT taken bigint,
    OUT locked bigint,
    OUT last_msg_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    end_id bigint;
    batch record;
BEGIN
    IF to_queue = queue THEN
        RAISE EXCEPTION 'to_queue "%" is the source queue, but must be a different queue', to_queue USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_to_queue(queue, to_queue);
    -- Superseded messages are never moved. An operator's role may not archive them, and leaves that to a sweep.
    IF has_table_privilege(to_regclass(format('vtq.%I', queue || '_archive')), 'INSERT') THEN
        PERFORM vtq._sweep_superseded(queue, clock_timestamp(), 10000);
    END IF;
    end_id := vtq._end_of_call(queue, qty);
    IF act = 0 THEN
        act := vtq._new_operation_id();
    END IF;
    moved := 0;
    in_flight := 0;
    taken := 0;
    locked := 0;
    last_msg_id := after_msg_id;
    LOOP
        batch := vtq._move_batch(queue, to_queue, filter, coalesce(qty, 10000), last_msg_id, act);
        moved := moved + batch.moved;
        in_flight := in_flight + batch.in_flight;
        taken := taken + batch.taken;
        locked := locked + batch.locked;
        last_msg_id := CASE WHEN (batch.last_msg_id >= end_id) IS NOT TRUE THEN batch.last_msg_id END;
        EXIT WHEN qty IS NOT NULL OR last_msg_id IS NULL;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.move_all(text, text, jsonb, integer, bigint, bigint)
    IS 'Moves the queued messages that match a vtq.find filter to another queue, except those in flight. With qty, repeat the call as for vtq.cancel_all.';

-- vtq._move_batch: one batch of vtq.move_all.
--   arguments, returns, writes, raises   as in vtq.move_all. qty is not null
CREATE OR REPLACE FUNCTION vtq._move_batch(
    queue text,
    to_queue text,
    filter jsonb,
    qty integer,
    after_msg_id bigint,
    act bigint,
    OUT moved bigint,
    OUT in_flight bigint,
    OUT taken bigint,
    OUT locked bigint,
    OUT last_msg_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    batch record;
    picked record;
    entered record;
BEGIN
    batch := vtq._lock_batch(queue, filter, qty, after_msg_id);
    LOOP
        BEGIN
            picked := vtq._pick_for_move(queue, to_queue, filter, batch.msg_ids, batch.last_msg_id);
            entered := vtq._enqueue_stored(
                to_queue, format('SELECT to_jsonb(m) FROM vtq.%I AS m WHERE m.msg_id = i.msg_id', queue), picked.msg_ids, 'moved', queue
            );
            EXIT;
        EXCEPTION WHEN unique_violation THEN
            -- A sender took a unique key meanwhile, and has committed. The next pass skips the message with that key.
            PERFORM vtq._require_new_snapshot(to_queue);
        END;
    END LOOP;
    PERFORM vtq._save_for_undo(queue, 'move', entered.old_ids, act, filter, to_queue, entered.new_ids);
    moved := vtq._cancel(queue, entered.old_ids, 'moved');
    last_msg_id := picked.last_msg_id;
    -- The next call counts the skipped messages after last_msg_id.
    in_flight := (SELECT count(*) FROM unnest(picked.in_flight_ids) AS i WHERE i <= last_msg_id);
    locked := (SELECT count(*) FROM unnest(batch.locked_ids) AS i WHERE i <= last_msg_id);
    taken := (
        SELECT count(*) FROM (SELECT unnest(batch.msg_ids) EXCEPT SELECT unnest(entered.old_ids || picked.in_flight_ids)) AS t (i)
        WHERE t.i <= last_msg_id
    );
END;
$$;

-- vtq._pick_for_move: chooses the messages that one batch of vtq.move_all moves, and their order.
--   queue, to_queue, filter   as in vtq.move_all
--   batch_ids, batch_end      msg_ids and last_msg_id of vtq._lock_batch
--   returns  msg_ids: locked, in order · in_flight_ids: the running messages of the batch · last_msg_id: as in vtq.move_all
--   index    primary key, _<queue>_lanes, _<queue>_arriving
-- A message of the batch may be behind a later ID in its group, for example after a redrive. It is then exchanged for that
-- message, and the next call starts before it again.
CREATE OR REPLACE FUNCTION vtq._pick_for_move(
    queue text,
    to_queue text,
    filter jsonb,
    batch_ids bigint[],
    batch_end bigint,
    OUT msg_ids bigint[],
    OUT in_flight_ids bigint[],
    OUT last_msg_id bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET enable_bitmapscan = off
AS $$
DECLARE
    wanted record := vtq._filter(queue, filter);
    is_movable CONSTANT text := format($sql$CASE
        WHEN vtq._is_in_flight(m, $2) THEN false
        WHEN m.unique_key IS NULL THEN true
        WHEN vtq._is_superseded(m, %L) THEN false
        WHEN %s THEN vtq._key_conflict(%L, m.unique_key, 'moved', NULL, m.unique_kind) IS NULL
        ELSE true
    END$sql$, queue, vtq._may_conflict_sql(to_queue, 'm.unique_key'), to_queue);
    query text;
BEGIN
    query := format($sql$
        WITH batch AS MATERIALIZED (
            SELECT m.msg_id, CASE WHEN m.group_key IS NOT NULL THEN m.lane END AS lane, vtq._position(m) AS lane_place,
                vtq._is_in_flight(m, $2) AS is_in_flight, %2$s AS is_movable
            FROM vtq.%1$I AS m
            WHERE m.msg_id = ANY ($9)
        ),
        groups AS MATERIALIZED (
            SELECT b.lane, count(*) AS ct, max(b.lane_place) AS lane_place FROM batch AS b
            WHERE b.is_movable AND b.lane IS NOT NULL
            GROUP BY b.lane
        ),
        candidates AS (
            SELECT b.msg_id, b.lane, b.lane_place FROM batch AS b WHERE b.is_movable
            UNION ALL
            SELECT w.* FROM groups AS g CROSS JOIN LATERAL (
                SELECT m.msg_id, m.lane, vtq._position(m) FROM vtq.%1$I AS m
                WHERE m.lane = g.lane AND vtq._is_admitted(m) AND vtq._lane_position(m) < g.lane_place AND m.msg_id > $8 AND %3$s AND %2$s
                ORDER BY vtq._lane_position(m), m.msg_id
                LIMIT g.ct
                FOR UPDATE SKIP LOCKED
            ) AS w
            UNION ALL
            SELECT a.* FROM groups AS g CROSS JOIN LATERAL (
                SELECT m.msg_id, m.lane, vtq._position(m) FROM vtq.%1$I AS m
                WHERE m.lane BETWEEN g.lane AND g.lane AND m.arrives_at < vtq._arrival_time(g.lane_place, 'infinity')
                    AND vtq._position(m) < g.lane_place AND m.msg_id > $8 AND %3$s AND %2$s
                ORDER BY m.lane, m.arrives_at, m.msg_id
                LIMIT g.ct
                FOR UPDATE SKIP LOCKED
            ) AS a
        ),
        ranked AS (
            SELECT c.msg_id, c.lane_place, (row_number() OVER in_group <= g.ct) IS NOT FALSE AS is_picked,
                -- This is the order of msg_id, except that no message goes before an earlier one of its group.
                CASE WHEN c.lane IS NULL THEN c.msg_id ELSE max(c.msg_id) OVER in_group END AS turn
            FROM candidates AS c
            LEFT JOIN groups AS g ON g.lane = c.lane
            WINDOW in_group AS (PARTITION BY c.lane ORDER BY c.lane_place, c.msg_id)
        )
        SELECT array_agg(r.msg_id ORDER BY r.turn, r.lane_place, r.msg_id) FILTER (WHERE r.is_picked),
            ARRAY(SELECT b.msg_id FROM batch AS b WHERE b.is_in_flight),
            least($8, min(r.msg_id) FILTER (WHERE NOT r.is_picked) - 1)
        FROM ranked AS r
    $sql$, queue, is_movable, vtq._queued_condition(queue, filter, wanted.next_ids));
    SELECT r.* INTO msg_ids, in_flight_ids, last_msg_id
    FROM vtq._lock_filtered(query, filter, wanted, batch_end, batch_ids) AS r (picked bigint[], in_flight bigint[], last_id bigint);
END;
$$;
