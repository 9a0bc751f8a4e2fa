-- Charging a crash of a handler process to the right message.
--
-- A worker that survives the crash may not know which of the running messages has caused it. It releases them as
-- suspects, which uses no attempt. A message that ends a process in which it runs alone is the culprit. Only that
-- delivery counts as an attempt.

-- vtq._release_to_isolate: releases suspects for a worker that runs each of them in an extra process.
--   arguments, returns, writes, raises   as in vtq.release
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._release_to_isolate(
    queue text, msg_ids bigint[], read_cts integer[], reason text, holder integer
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._mark_suspects(queue, msg_ids, read_cts, true, holder);
    RETURN QUERY SELECT r FROM vtq.release(queue, msg_ids, read_cts, reason, holder) AS r;
END;
$$;

-- vtq._release_suspects: releases suspects for a worker that isolates them as a whole.
--   arguments, returns, writes, raises   as in vtq.release
--   index    primary key
-- The delivery counts in unstarted_ct, which makes the next isolation stricter. An ordinary outcome resets that count.
-- Each message keeps at least one delivery, because the crash may not be its fault.
CREATE OR REPLACE FUNCTION vtq._release_suspects(queue text, msg_ids bigint[], read_cts integer[], reason text, holder integer)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._mark_suspects(queue, msg_ids, read_cts, false, holder);
    RETURN QUERY SELECT r FROM vtq.release(queue, msg_ids, read_cts, reason, holder) AS r;
END;
$$;

-- vtq._mark_suspects: marks leased messages as suspects, before their outcome is recorded.
--   queue, msg_ids, read_cts, holder   the leases
--   is_culprit   true: resets unstarted_ct; false: counts the crash in it
--   returns  the messages whose lease is held, which are now locked
--   writes   vtq.<queue> (HOT, touches no index)
--   index    primary key
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq._mark_suspects(queue text, msg_ids bigint[], read_cts integer[], is_culprit boolean, holder integer)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    setting vtq._queue := vtq._setting(vtq._current_name(queue));
    marked_ids bigint[];
BEGIN
    EXECUTE format($sql$
        WITH locked AS (
            SELECT h.*
            FROM (SELECT DISTINCT u.* FROM unnest($1, $2) AS u (msg_id, read_ct) ORDER BY u.msg_id) AS l
            CROSS JOIN LATERAL (
                SELECT m.msg_id, greatest(coalesce(m.max_attempts, $5) - vtq._attempt(m), 0) AS remaining_ct
                FROM vtq.%1$I AS m
                WHERE m.msg_id = l.msg_id AND m.read_ct = l.read_ct AND vtq._is_leased_to(m, $4)
                FOR NO KEY UPDATE
            ) AS h
        ),
        marked AS (
            UPDATE vtq.%1$I AS m
            SET is_suspect = true,
                unstarted_ct = CASE WHEN $3 THEN 0 ELSE least(m.unstarted_ct + 1, l.remaining_ct) END
            FROM locked AS l
            WHERE m.msg_id = l.msg_id
            RETURNING m.msg_id
        )
        SELECT array_agg(k.msg_id) FROM marked AS k
    $sql$, setting.queue) INTO marked_ids USING msg_ids, read_cts, is_culprit, holder, setting.max_attempts::integer;
    RETURN marked_ids;
END;
$$;

-- vtq._fail_culprit: records the failed attempt of a message that has ended its handler process. Its retries run in isolation.
--   arguments   as in vtq._fail_many, for one delivery with the verb fail
--   returns, writes, raises   as vtq._fail_many
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._fail_culprit(queue text, deliveries jsonb, holder integer)
RETURNS TABLE (place bigint, outcome text, vt timestamptz, refusal_code text, refusal text)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    marked_ids bigint[] := vtq._mark_suspects(
        queue, ARRAY[(deliveries #>> '{0,msg_id}')::bigint], ARRAY[(deliveries #>> '{0,read_ct}')::integer], true, holder
    );
BEGIN
    RETURN QUERY SELECT f.* FROM vtq._fail_many(queue, deliveries, false, holder) AS f;
    -- A failure has cleared the mark.
    EXECUTE format('UPDATE vtq.%I AS m SET is_suspect = true WHERE m.msg_id = ANY ($1)', vtq._current_name(queue)) USING marked_ids;
END;
$$;
