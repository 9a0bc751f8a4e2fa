-- The history of a queue's backlog: its messages that are ready, or that wait behind others with the same key.

-- vtq._sample_backlog: stores the size of a queue's backlog, unless the current minute has a sample.
--   queue    queue name
--   writes   vtq._backlog
--   index    _backlog_pk, and the indexes of vtq._count_states. The cost does not depend on the size of the queue
CREATE OR REPLACE FUNCTION vtq._sample_backlog(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    minute timestamptz := date_bin('1 min', clock_timestamp(), 'epoch');
    counts jsonb;
BEGIN
    -- A queue's owner may have manually granted privileges on the catalog that omit this table.
    IF NOT has_table_privilege('vtq._backlog', 'INSERT') THEN
        RETURN;
    END IF;
    IF EXISTS (SELECT FROM vtq._backlog AS b WHERE b.queue = _sample_backlog.queue AND b.minutes = 1 AND b.began_at = minute) THEN
        RETURN;
    END IF;
    IF NOT vtq._is_plainly_empty(queue) THEN
        counts := (vtq._count_states(queue, vtq._setting(queue), false)).counts;
    END IF;
    INSERT INTO vtq._backlog AS b (queue, minutes, began_at, message_ct)
    SELECT _sample_backlog.queue, t.minutes, t.began_at,
        coalesce((counts ->> 'ready')::bigint, 0) + coalesce((counts ->> 'waiting')::bigint, 0)
    FROM (VALUES (1::smallint, minute), (60::smallint, date_bin('1 h', minute, 'epoch'))) AS t (minutes, began_at)
    ON CONFLICT ON CONSTRAINT _backlog_pk DO UPDATE SET message_ct = excluded.message_ct WHERE b.message_ct < excluded.message_ct;
END;
$$;

-- vtq._backlog_history: the largest backlog of a queue in each time step.
--   queue, since, step   as in vtq.figures, without defaults
--   returns  one row per step of vtq.figures, in order. message_ct is null if the step has no sample
--   index    _backlog_pk
--   raises   VT001, 22023
-- An idle queue is maintained only every five minutes, so a step without a sample takes one that is up to that old.
CREATE OR REPLACE FUNCTION vtq._backlog_history(queue text, since timestamptz, step interval)
RETURNS TABLE (began_at timestamptz, message_ct bigint)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    period record := vtq._stats_period(since, '1 day');
    duration interval := vtq._check_duration('step', step, period.unit, '8 days');
BEGIN
    PERFORM vtq._setting(queue);
    RETURN QUERY
    SELECT s.step_at, coalesce(
        (
            SELECT max(b.message_ct) FROM vtq._backlog AS b
            WHERE b.queue = _backlog_history.queue AND b.minutes = period.minutes
                AND b.began_at >= s.step_at AND b.began_at < s.step_at + duration
        ),
        (
            SELECT b.message_ct FROM vtq._backlog AS b
            WHERE b.queue = _backlog_history.queue AND b.minutes = 1
                AND b.began_at >= s.step_at - interval '5 min' AND b.began_at < s.step_at
            ORDER BY b.began_at DESC
            LIMIT 1
        )
    )
    FROM generate_series(period.from_at, at, duration) AS s (step_at)
    ORDER BY s.step_at;
END;
$$;

-- vtq._expire_backlog_samples: removes a queue's expired samples.
--   queue    queue name
--   writes   vtq._backlog
--   index    _backlog_pk
CREATE OR REPLACE FUNCTION vtq._expire_backlog_samples(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
BEGIN
    IF NOT has_table_privilege('vtq._backlog', 'DELETE') THEN
        RETURN;
    END IF;
    DELETE FROM vtq._backlog AS b
    USING (VALUES (1, interval '25 h'), (60, '193 h')) AS t (minutes, retention)
    WHERE b.queue = _expire_backlog_samples.queue AND b.minutes = t.minutes
        AND b.began_at < at - t.retention;
END;
$$;
