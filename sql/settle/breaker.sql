-- The database's part of the circuit breaker. When nearly all runs in a queue fail, a worker lets the queue rest: it
-- tries only one message now and then. That state is kept in the worker, not in the database.

-- vtq._fail_resting: settles a delivery as failed, while its queue rests.
--   queue .. holder   as in vtq.fail
--   returns  what vtq.fail answers
--   writes   as vtq.fail; the row in vtq.<queue>_attempts says in its reason that the queue rests
--   index    primary keys
--   raises   as vtq.fail
-- The failure counts as an attempt only if it was the message's first run. So a rest costs a message one attempt at the
-- most, a message with max_attempts 1 never runs twice, and retry_until applies from the second run on, as usual.
CREATE OR REPLACE FUNCTION vtq._fail_resting(
    queue text,
    msg_id bigint,
    read_ct integer,
    error jsonb,
    retry_after interval,
    holder integer,
    OUT outcome text,
    OUT vt timestamptz
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    attempt integer;
    is_refunded boolean;
BEGIN
    SELECT l.attempt INTO attempt FROM vtq._lock_lease(queue, msg_id, read_ct, holder) AS l;
    is_refunded := coalesce(attempt > 1, false);
    IF is_refunded THEN
        -- After the refund, vtq.fail sees the previous attempt: it grants a retry, with the same backoff as then.
        EXECUTE format('UPDATE vtq.%I AS m SET refunded_ct = m.refunded_ct + 1 WHERE m.msg_id = $1', queue) USING msg_id;
    END IF;
    SELECT f.outcome, f.vt INTO outcome, vt FROM vtq.fail(queue, msg_id, read_ct, error, retry_after, holder) AS f;
    IF attempt IS NOT NULL THEN
        -- The reason stays unchanged if the message is dead or superseded, because vtq._settled_before reads it.
        EXECUTE format($sql$
            UPDATE vtq.%I AS a
            SET attempt = $3, reason = CASE WHEN a.vt IS NULL THEN a.reason ELSE $4 END
            WHERE a.msg_id = $1 AND a.read_ct = $2
        $sql$, queue || '_attempts')
        USING msg_id, read_ct, attempt, vtq._rest_reason() || CASE WHEN is_refunded THEN ', so this is no attempt' ELSE '' END;
    END IF;
END;
$$;

-- vtq._rest_reason: the prefix of the reason recorded for a delivery that failed while its queue rested.
CREATE OR REPLACE FUNCTION vtq._rest_reason()
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT 'the queue rests'
$$;

-- vtq._untried: finds the first message of each level that has never run.
--   queue    queue name
--   returns  for each priority level, in the order of the queue's levels, the ready_at of its first such message that
--            is due; now for a level that has none. Null when no level has one
--   index    _<queue>_line
-- A worker probes a resting queue with these messages first. Thousands of broken messages may be due for a retry, and a
-- message that would succeed must not wait behind them.
CREATE OR REPLACE FUNCTION vtq._untried(queue text)
RETURNS timestamptz[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    places timestamptz[];
BEGIN
    EXECUTE format($sql$
        SELECT CASE WHEN count(first.ready_at) > 0 THEN array_agg(coalesce(first.ready_at, $2) ORDER BY l.place) END
        FROM vtq._queue AS q
        CROSS JOIN LATERAL unnest(q.priorities) WITH ORDINALITY AS l (level, place)
        LEFT JOIN LATERAL (
            SELECT m.ready_at
            FROM vtq.%I AS m
            WHERE m.priority = l.level AND m.ready_at <= $2 AND m.vt <= $2 AND m.read_ct = m.refunded_ct
            ORDER BY m.ready_at, m.msg_id
            LIMIT 1
        ) AS first ON true
        WHERE q.queue = $1
    $sql$, queue) INTO places USING queue, clock_timestamp();
    RETURN places;
END;
$$;

-- vtq._rested: a sentence that explains that a ready message is waiting because its queue rests.
--   queue    queue name
--   at       the instant to judge at
--   returns  null if no worker has let the queue rest in the last 30 s
--   index    _<queue>_attempts_age
-- This is inferred from the last recorded failure. A success is not recorded there, so the sentence is in the past tense.
CREATE OR REPLACE FUNCTION vtq._rested(queue text, at timestamptz)
RETURNS text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    tried_at timestamptz;
BEGIN
    EXECUTE format($sql$
        SELECT last.ended_at
        FROM (
            SELECT a.ended_at, a.reason FROM vtq.%I AS a
            WHERE a.ended_at > $1
            ORDER BY a.ended_at DESC
            LIMIT 1
        ) AS last
        WHERE starts_with(last.reason, vtq._rest_reason())
    $sql$, queue || '_attempts') INTO tried_at USING at - interval '30 s';
    RETURN CASE WHEN tried_at IS NOT NULL THEN format(
        'it is ready, but at %s its queue rested: everything failed, so workers tried one message now and then',
        vtq._iso(tried_at)
    ) END;
END;
$$;
