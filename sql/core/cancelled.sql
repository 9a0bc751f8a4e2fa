-- A message that is cancelled while its handler runs keeps its group or exclusive key, as an interrupted one does.
--
-- Its row stays in the lane (vtq._is_cancelled), with a stale lease and without a unique key, a batch or a request for its
-- result. The row is deleted when its reader reports any outcome, or by a sweep when the lease has expired.
-- It also has the header vtq_cancelled, for callers that see only PGMQ's columns: see pgmq._is_cancelled.

-- vtq._keep_slots: cancels those of the messages that are in flight in a lane, and keeps their rows.
--   msg_ids  messages locked by the caller
--   returns  an array with an object for each: msg_id, read_ct, attempt and started, as vtq._record takes them, and
--            removal, which omits the lane. Null if there is none
--   writes   vtq.<queue>
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._keep_slots(queue text, msg_ids bigint[])
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
SET intervalstyle = 'postgres'
AS $$
DECLARE
    kept jsonb;
BEGIN
    EXECUTE format($sql$
        WITH running AS MATERIALIZED (
            SELECT m.msg_id, m.read_ct, vtq._attempt(m) AS attempt, m.last_read_at AS started,
                to_jsonb(vtq._removal_of(m)) - '{lane,lane_place,stage}'::text[] AS removal
            FROM vtq.%1$I AS m
            WHERE m.msg_id = ANY ($1) AND m.lane IS NOT NULL AND vtq._is_leased(m) AND vtq._is_in_flight(m, $2)
                AND NOT vtq._is_cancelled(m)
        ),
        marked AS (
            UPDATE vtq.%1$I AS m
            SET expires_at = '-infinity', holder = vtq._interrupted_holder(m.holder), started_read_ct = m.read_ct, unique_key = NULL,
                unique_kind = NULL, unique_until = NULL, unique_for = NULL, is_key_free = false, batch_id = NULL, is_awaited = NULL,
                headers = coalesce(vtq._member_headers(m.headers, NULL), '{}') || '{"vtq_cancelled": true}'
            WHERE m.msg_id = ANY (ARRAY(SELECT r.msg_id FROM running AS r))
        )
        SELECT jsonb_agg(to_jsonb(r)) FROM running AS r
    $sql$, queue) INTO kept USING msg_ids, clock_timestamp();
    RETURN kept;
END;
$$;

-- vtq._free_slots: deletes the rows of cancelled messages whose handlers have stopped. It ignores all other messages.
--   msg_ids, read_cts   the leases, paired by position
--   writes   vtq.<queue>; wakes sleeping workers
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._free_slots(queue text, msg_ids bigint[], read_cts integer[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    removals vtq._removal[];
BEGIN
    EXECUTE format($sql$
        WITH removed AS (
            DELETE FROM vtq.%I AS m
            WHERE m.msg_id = ANY ($1) AND vtq._is_cancelled(m) AND (m.msg_id, m.read_ct) IN (SELECT * FROM unnest($1, $2))
            RETURNING vtq._removal_of(m) AS removal
        )
        SELECT array_agg(r.removal) FROM removed AS r
    $sql$, queue) INTO removals USING msg_ids, read_cts;
    IF removals IS NOT NULL THEN
        PERFORM vtq._after_removal(queue, removals, 'cancelled');
    END IF;
END;
$$;

-- vtq._remove_slot_rows: deletes the rows of cancelled messages that an undo is about to restore.
--   returns  their leases, for vtq._return_slots; null if there are none
--   writes   vtq.<queue>
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._remove_slot_rows(queue text, msg_ids bigint[])
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    leases jsonb;
BEGIN
    EXECUTE format($sql$
        WITH removed AS (
            DELETE FROM vtq.%I AS m WHERE m.msg_id = ANY ($1) AND vtq._is_cancelled(m)
            RETURNING m.msg_id, m.ready_at, m.vt, m.holder, m.lane_place
        )
        SELECT jsonb_agg(to_jsonb(r)) FROM removed AS r
    $sql$, queue) INTO leases USING msg_ids;
    RETURN leases;
END;
$$;

-- vtq._return_slots: gives restored messages the slots and the leases of their cancelled rows, which makes them interrupted.
--   leases   from vtq._remove_slot_rows
--   writes   vtq.<queue>
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._return_slots(queue text, leases jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    EXECUTE format($sql$
        UPDATE vtq.%I AS m
        SET ready_at = l.ready_at, vt = l.vt, holder = l.holder, lane_place = l.lane_place, arrives_at = NULL,
            started_read_ct = m.read_ct, is_key_free = (m.unique_until <> 'done') IS TRUE
        FROM jsonb_to_recordset($1) AS l (msg_id bigint, ready_at timestamptz, vt timestamptz, holder integer, lane_place bigint)
        WHERE m.msg_id = l.msg_id
    $sql$, queue) USING leases;
END;
$$;
