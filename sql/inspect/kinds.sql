-- Statistics for each job kind. Workers report them together with the queue's: see vtq._hand_in.

-- vtq.kind_figures: the statistics of each job kind of a queue.
--   queue    queue name
--   since    the start time, at most eight days ago; default: an hour ago. It is rounded up to a whole minute if it is
--            within the last two hours, and otherwise to a whole hour
--   returns  one row per kind that has had an attempt, in order of name. kind: null in a last row, which sums the kinds
--            beyond the limit of 100 per queue · done_ct: completed messages · failed_ct: failed attempts that were not
--            the last · dead_ct: attempts that dead-lettered the message · wait_p50 .. run_p99: as in vtq.figures
--   index    _kind_figure_pk
--   raises   VT001, 22023; 55P03 where another session has locked a table for over a second
-- Messages without a kind are omitted. SQL workers count only if they call vtq.report_deliveries.
CREATE OR REPLACE FUNCTION vtq.kind_figures(queue text, since timestamptz DEFAULT NULL)
RETURNS TABLE (
    kind text,
    done_ct bigint,
    failed_ct bigint,
    dead_ct bigint,
    wait_p50 interval,
    wait_p95 interval,
    wait_p99 interval,
    run_p50 interval,
    run_p95 interval,
    run_p99 interval
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    period record := vtq._stats_period(coalesce(since, clock_timestamp() - interval '1 h'), '2 h');
BEGIN
    PERFORM vtq._setting(queue);
    RETURN QUERY
    WITH kept AS MATERIALIZED (
        SELECT f.kind, f.done_ct, f.failed_ct, f.dead_ct, f.waited, f.ran
        FROM vtq._kind_figure AS f
        WHERE f.queue = kind_figures.queue AND f.minutes = period.minutes AND f.began_at >= period.from_at
    ),
    counted AS (
        SELECT k.kind, sum(k.done_ct)::bigint AS done_ct, sum(k.failed_ct)::bigint AS failed_ct, sum(k.dead_ct)::bigint AS dead_ct
        FROM kept AS k
        GROUP BY k.kind
    ),
    buckets AS (
        SELECT n.kind, n.position, sum(n.waited)::bigint AS waited, sum(n.ran)::bigint AS ran
        FROM (
            -- In the select list, these functions are faster than in FROM, where each call stores its rows.
            SELECT k.kind, generate_series(1, greatest(cardinality(k.waited), cardinality(k.ran))) AS position,
                unnest(k.waited) AS waited, unnest(k.ran) AS ran
            FROM kept AS k
        ) AS n
        GROUP BY n.kind, n.position
    ),
    measured AS MATERIALIZED (
        SELECT b.kind, vtq._percentiles(array_agg(b.waited ORDER BY b.position)) AS wait,
            vtq._percentiles(array_agg(b.ran ORDER BY b.position)) AS run
        FROM buckets AS b
        GROUP BY b.kind
    )
    SELECT nullif(c.kind, ''), c.done_ct, c.failed_ct, c.dead_ct, m.wait[1], m.wait[2], m.wait[3], m.run[1], m.run[2], m.run[3]
    FROM counted AS c
    LEFT JOIN measured AS m ON m.kind = c.kind
    ORDER BY nullif(c.kind, '') COLLATE "C";
END;
$$;

COMMENT ON FUNCTION vtq.kind_figures(text, timestamptz)
    IS 'Returns outcome counts, wait times and run times for each job kind of a queue: SELECT * FROM vtq.kind_figures(''orders'').';

-- vtq.kind_run_times: the mean run time of each job kind of a queue over time.
--   queue    queue name
--   since    as in vtq.kind_figures
--   returns  one row for each kind and each minute in which it ended an attempt, or each hour if since is over two
--            hours ago, in order of kind and time. kind: as in vtq.kind_figures
--   index    _kind_figure_pk
--   raises   as vtq.kind_figures
CREATE OR REPLACE FUNCTION vtq.kind_run_times(queue text, since timestamptz DEFAULT NULL)
RETURNS TABLE (kind text, began_at timestamptz, attempt_ct bigint, run_mean interval)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    period record := vtq._stats_period(coalesce(since, clock_timestamp() - interval '1 h'), '2 h');
BEGIN
    PERFORM vtq._setting(queue);
    RETURN QUERY
    SELECT nullif(f.kind, ''), f.began_at, a.ct, make_interval(secs => f.ran_for / a.ct)
    FROM vtq._kind_figure AS f
    CROSS JOIN LATERAL (SELECT f.done_ct + f.failed_ct + f.dead_ct) AS a (ct)
    WHERE f.queue = kind_run_times.queue AND f.minutes = period.minutes AND f.began_at >= period.from_at AND a.ct > 0
    ORDER BY nullif(f.kind, '') COLLATE "C", f.began_at;
END;
$$;

COMMENT ON FUNCTION vtq.kind_run_times(text, timestamptz)
    IS 'Returns the mean run time of each job kind of a queue, by minute or hour.';

-- vtq._max_kinds: how many kinds of a queue have separate statistics. Workers have the same limit for each report.
CREATE OR REPLACE FUNCTION vtq._max_kinds()
RETURNS integer
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT 100
$$;

-- vtq._add_kind_stats: adds the statistics for each kind in a worker's report.
--   `figures`   as in vtq._hand_in
--   counted_at  the time to which they belong
--   writes   vtq._kind_figure
--   index    _kind_figure_pk
-- The caller has locked each queue's rows of vtq._figure, so two workers cannot exceed the limit together.
CREATE OR REPLACE FUNCTION vtq._add_kind_stats(figures jsonb, counted_at timestamptz)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    reported record;
BEGIN
    -- A role with manually granted privileges may lack this one. Its counts for the queue are still added.
    IF NOT has_table_privilege('vtq._kind_figure', 'INSERT') THEN
        RETURN;
    END IF;
    FOR reported IN
        SELECT q.queue, k.*
        FROM jsonb_to_recordset(figures) AS c (queue text, kinds jsonb)
        JOIN vtq._queue AS q ON q.queue = c.queue
        CROSS JOIN LATERAL jsonb_to_recordset(c.kinds) AS k (
            kind text, done_ct bigint, failed_ct bigint, dead_ct bigint,
            waited bigint[], waited_for double precision, ran bigint[], ran_for double precision
        )
        -- The most frequent kinds get the remaining places.
        ORDER BY q.queue, k.done_ct + k.failed_ct + k.dead_ct DESC, k.kind
    LOOP
        -- A plain INSERT can store a kind of any length.
        IF length(reported.kind) > 200 THEN
            reported.kind := '';
        ELSIF NOT EXISTS (
            SELECT FROM vtq._kind_figure AS f
            WHERE f.queue = reported.queue AND f.minutes = 0 AND f.began_at = 'epoch' AND f.kind = reported.kind
        ) AND vtq._has_max_kinds(reported.queue) THEN
            reported.kind := '';
        END IF;
        INSERT INTO vtq._kind_figure AS f (
            queue, minutes, began_at, kind, done_ct, failed_ct, dead_ct, waited, waited_for, ran, ran_for
        )
        SELECT reported.queue, t.minutes, t.began_at, reported.kind, reported.done_ct, reported.failed_ct, reported.dead_ct,
            reported.waited, reported.waited_for, reported.ran, reported.ran_for
        FROM (VALUES
            (0::smallint, timestamptz 'epoch'),
            (1::smallint, date_bin('1 min', counted_at, 'epoch')),
            (60::smallint, date_bin('1 h', counted_at, 'epoch'))
        ) AS t (minutes, began_at)
        ON CONFLICT ON CONSTRAINT _kind_figure_pk DO UPDATE
        SET done_ct = f.done_ct + excluded.done_ct, failed_ct = f.failed_ct + excluded.failed_ct, dead_ct = f.dead_ct + excluded.dead_ct,
            waited = vtq._sum_counts(f.waited, excluded.waited), waited_for = f.waited_for + excluded.waited_for,
            ran = vtq._sum_counts(f.ran, excluded.ran), ran_for = f.ran_for + excluded.ran_for;
    END LOOP;
END;
$$;

-- vtq._has_max_kinds: whether a queue has no place for another kind. Each kind with a row for all time takes one.
--   queue    queue name
--   index    _kind_figure_pk
CREATE OR REPLACE FUNCTION vtq._has_max_kinds(queue text)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT count(*) >= vtq._max_kinds() FROM vtq._kind_figure AS f WHERE f.queue = $1 AND f.minutes = 0 AND f.kind <> ''
$$;

-- vtq._expire_kind_stats: removes a queue's expired statistics for each kind.
--   queue    queue name
--   writes   vtq._kind_figure
--   index    _kind_figure_pk
-- The totals of an unused kind are removed only if its place is needed, because monitoring takes that for a counter reset.
CREATE OR REPLACE FUNCTION vtq._expire_kind_stats(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
BEGIN
    IF NOT has_table_privilege('vtq._kind_figure', 'DELETE') THEN
        RETURN;
    END IF;
    DELETE FROM vtq._kind_figure AS f
    USING (VALUES (1, interval '2 h 5 min'), (60, '193 h')) AS t (minutes, retention)
    WHERE f.queue = _expire_kind_stats.queue AND f.minutes = t.minutes AND f.began_at < at - t.retention;
    IF NOT vtq._has_max_kinds(queue) THEN
        RETURN;
    END IF;
    DELETE FROM vtq._kind_figure AS f
    WHERE f.ctid = ANY (ARRAY(
        SELECT t.ctid FROM vtq._kind_figure AS t
        WHERE t.queue = _expire_kind_stats.queue AND t.minutes = 0 AND t.kind <> ''
            AND t.kind NOT IN (SELECT h.kind FROM vtq._kind_figure AS h WHERE h.queue = _expire_kind_stats.queue AND h.minutes = 60)
        FOR UPDATE SKIP LOCKED
    ));
END;
$$;

-- vtq._kind_totals: the all-time totals that workers have reported for each kind.
--   returns  one vtq._kind_figure row per queue and kind
--   index    _kind_figure_pk
CREATE OR REPLACE FUNCTION vtq._kind_totals()
RETURNS SETOF vtq._kind_figure
LANGUAGE sql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT t.* FROM vtq._queue AS q
    CROSS JOIN LATERAL (SELECT f.* FROM vtq._kind_figure AS f WHERE f.queue = q.queue AND f.minutes = 0 ORDER BY f.began_at, f.kind) AS t
$$;
