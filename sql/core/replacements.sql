-- A message that is sent with on_conflict replace waits while an older copy is in flight or half done, so that the older
-- payload is never written last.
--
-- The send only marks the message (vtq._follows_copy), and each read checks the rule. So a send locks no older copy. A marked
-- message that is due would stay at the front of the queue, so a sweep postpones it until the older copy leaves.

-- vtq._unfinished_copy: the older copy for which a marked message waits; null if there is none.
--   index    primary key, _<queue>_freed
-- Any other older copy is superseded, and never runs again.
CREATE OR REPLACE FUNCTION vtq._unfinished_copy(queue text, msg_id bigint)
RETURNS bigint
LANGUAGE plpgsql
STABLE
PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    older bigint;
BEGIN
    EXECUTE format($sql$
        SELECT o.msg_id
        FROM vtq.%1$I AS m
        CROSS JOIN LATERAL (
            SELECT f.msg_id FROM vtq.%1$I AS f
            WHERE f.unique_key = m.unique_key AND f.is_key_free AND f.msg_id < m.msg_id
                AND vtq._kinds_conflict(f.unique_kind, m.unique_kind) AND (vtq._is_in_flight(f, $2) OR vtq._has_left_key(f))
            LIMIT 1
        ) AS o
        WHERE m.msg_id = $1
    $sql$, queue) INTO older USING msg_id, clock_timestamp();
    RETURN older;
END;
$$;

-- vtq._hold_back: postpones due messages that wait for an older copy. It skips those that are locked.
--   writes   vtq.<queue>
--   index    primary key
-- The removal of the older copy makes them due again, unless it runs concurrently with this transaction or is a plain
-- DELETE. So they are also checked again after a tenth of their age, from a second up to ten minutes.
CREATE OR REPLACE FUNCTION vtq._hold_back(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    exclusive_ids bigint[];
BEGIN
    EXECUTE format($sql$
        WITH held AS (
            UPDATE vtq.%1$I AS m
            SET started_read_ct = -2, (ready_at, vt) = (
                SELECT c.at, c.at
                FROM (SELECT $2 + least(greatest(($2 - m.enqueued_at) / 10, interval '1 s'), interval '10 min')) AS c (at)
            )
            WHERE m.msg_id = ANY (ARRAY(
                SELECT w.msg_id FROM vtq.%1$I AS w
                WHERE w.msg_id = ANY ($1) AND vtq._follows_copy(w) AND w.ready_at <= $2
                FOR UPDATE SKIP LOCKED
            ))
            RETURNING m.msg_id, m.exclusive_key
        )
        SELECT array_agg(h.msg_id) FROM held AS h WHERE h.exclusive_key IS NOT NULL
    $sql$, queue) INTO exclusive_ids USING msg_ids, clock_timestamp();
    IF exclusive_ids IS NOT NULL THEN
        -- A suspended older copy may need the same slot.
        PERFORM vtq._give_up_turn(queue, exclusive_ids);
    END IF;
END;
$$;

-- vtq._let_follow: makes marked messages due again after an older copy has left. It skips those that are locked.
--   writes   vtq.<queue>; wakes sleeping workers
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._let_follow(queue text, msg_ids bigint[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    held_ids bigint[];
BEGIN
    EXECUTE format(
        'SELECT ARRAY(SELECT m.msg_id FROM vtq.%I AS m WHERE m.msg_id = ANY ($1) AND vtq._is_held_back(m) FOR UPDATE SKIP LOCKED)', queue
    ) INTO held_ids USING msg_ids;
    PERFORM vtq._run_now(queue, held_ids) WHERE held_ids <> '{}';
    PERFORM vtq._notify(queue);
END;
$$;
