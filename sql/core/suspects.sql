-- Charging a crash of a handler process to the right message.
--
-- A worker that survives the crash may not know which of the running messages has caused it. docs/internals/worker.md lists
-- the steps in which it finds the culprit, and what each of them writes.

-- vtq._release_after_crash: counts a crash for each message and releases it. A second crash makes it a suspect.
--   was_alone   whether the message ran in an extra process. An earlier job may be at fault, so it needs a fresh one
--   other arguments, returns, writes, raises   as in vtq.release
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._release_after_crash(
    queue text, msg_ids bigint[], read_cts integer[], reason text, holder integer, was_alone boolean
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    released_ids CONSTANT bigint[] := ARRAY(SELECT vtq.release(queue, msg_ids, read_cts, reason, holder));
BEGIN
    EXECUTE format($sql$
        UPDATE vtq.%I AS m
        SET crash_ct = coalesce(m.crash_ct, 0) + 1,
            is_suspect = m.is_suspect OR m.crash_ct IS NOT NULL,
            has_crashed_alone = m.has_crashed_alone OR nullif($2, false),
            unstarted_ct = 0
        WHERE m.msg_id = ANY ($1)
    $sql$, vtq._current_name(queue)) USING released_ids, was_alone;
    RETURN QUERY SELECT unnest(released_ids);
END;
$$;

-- vtq._release_to_isolate: releases messages as suspects, even at their first crash, for a worker with extra processes.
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
                crash_ct = coalesce(m.crash_ct, 0) + 1,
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
    EXECUTE format(
        'UPDATE vtq.%I AS m SET is_suspect = true, has_crashed_alone = true WHERE m.msg_id = ANY ($1)',
        vtq._current_name(queue)
    ) USING marked_ids;
END;
$$;

-- vtq._postpone_suspects: returns suspects to their queue for a while, because too many wait to run alone.
--   delay    when they are due again
--   other arguments, returns, raises   as in vtq.release
--   writes   vtq.<queue>, vtq.<queue>_attempts
--   index    primary key
-- Unlike a deferral, this keeps the mark of a suspect.
CREATE OR REPLACE FUNCTION vtq._postpone_suspects(
    queue text, msg_ids bigint[], read_cts integer[], delay interval, holder integer
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    released_ids CONSTANT bigint[] := ARRAY(
        SELECT vtq.release(queue, msg_ids, read_cts, vtq._postponement_reason(), holder)
    );
BEGIN
    -- The release takes the slot from a message if exclusive_limit has been lowered. That message arrives again.
    EXECUTE format($sql$
        UPDATE vtq.%I AS m
        SET arrives_at = CASE WHEN vtq._awaits_turn(m) THEN $2 END,
            ready_at = greatest(m.ready_at, $2),
            vt = greatest(m.vt, $2)
        WHERE m.msg_id = ANY ($1)
    $sql$, vtq._current_name(queue)) USING released_ids, clock_timestamp() + delay;
    PERFORM vtq._give_up_turn(vtq._current_name(queue), released_ids);
    RETURN QUERY SELECT unnest(released_ids);
END;
$$;

-- vtq._postponement_reason: the stored reason that identifies a postponed suspect among the released deliveries.
CREATE OR REPLACE FUNCTION vtq._postponement_reason()
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 'too many suspects wait for an extra process' $$;

-- vtq._record_stop: records that the worker of these deliveries was asked to stop.
--   queue, msg_ids, read_cts, holder   the leases
--   writes   vtq.<queue> (HOT, touches no index)
--   index    primary key
-- If the worker is then killed, each delivery uses an attempt, but makes no suspect. Locked messages are skipped, so the
-- worker repeats the call.
CREATE OR REPLACE FUNCTION vtq._record_stop(queue text, msg_ids bigint[], read_cts integer[], holder integer)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    EXECUTE format($sql$
        UPDATE vtq.%1$I AS m
        SET stopped_read_ct = m.read_ct
        WHERE m.msg_id = ANY (ARRAY(
            SELECT h.msg_id
            FROM unnest($1, $2) AS l (msg_id, read_ct)
            CROSS JOIN LATERAL (
                SELECT r.msg_id FROM vtq.%1$I AS r
                WHERE r.msg_id = l.msg_id AND r.read_ct = l.read_ct AND vtq._is_leased_to(r, $3)
                    AND r.stopped_read_ct IS DISTINCT FROM r.read_ct
                FOR NO KEY UPDATE SKIP LOCKED
            ) AS h
        ))
    $sql$, vtq._current_name(queue)) USING msg_ids, read_cts, holder;
END;
$$;
