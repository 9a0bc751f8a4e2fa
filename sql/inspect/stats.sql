-- Statistics for the last week: counts of completed, failed and dead-lettered messages, and their wait and run times.
-- Workers count their outcomes and report them, so no messages are scanned.

-- vtq.figures: a queue's statistics, in time steps.
--   queue    queue name
--   since    the start time, at most eight days ago; default: an hour ago
--   step     the duration of a step: whole minutes, or whole hours if since is more than a day ago; default: a minute if
--            since is within the last two hours, otherwise an hour
--   returns  one row per step, including empty steps. done_ct: completed messages · failed_ct: failed attempts that were
--            not the last · dead_ct: messages that were dead-lettered, for any reason · wait_p50 .. wait_p99: percentiles
--            of the wait time · run_p50 .. run_p99: of the run time. sql/core/timing.sql defines both.
--            The percentiles are accurate to 9 % · estimated: whether the values come from a sample
--   index    _figure_pk
--   raises   VT001, 22023; 55P03 where another session has locked a table for over a second
-- The first step begins at the first whole minute or hour after since. SQL workers need not report statistics. If no
-- worker has reported any for the queue, the values come from its archive (see vtq._archived_stats). If such a queue does
-- not archive messages, no rows are returned.
CREATE OR REPLACE FUNCTION vtq.figures(queue text, since timestamptz DEFAULT NULL, step interval DEFAULT NULL)
RETURNS TABLE (
    began_at timestamptz,
    done_ct bigint,
    failed_ct bigint,
    dead_ct bigint,
    wait_p50 interval,
    wait_p95 interval,
    wait_p99 interval,
    run_p50 interval,
    run_p95 interval,
    run_p99 interval,
    estimated boolean
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    from_at timestamptz := coalesce(since, at - interval '1 h');
    period record := vtq._stats_period(from_at, '1 day');
    is_recent boolean := period.minutes = 1;
    unit interval := period.unit;
    duration interval := coalesce(
        vtq._check_duration('step', step, unit, '8 days'),
        CASE WHEN from_at >= at - interval '2 h 1 min' THEN interval '1 min' ELSE interval '1 h' END
    );
BEGIN
    PERFORM vtq._setting(queue);
    IF extract(epoch FROM duration) % extract(epoch FROM unit) <> 0 THEN
        RAISE EXCEPTION 'step % is not allowed: it must be a whole number of %', step,
            CASE WHEN is_recent THEN 'minutes' ELSE 'hours when since is more than a day ago' END USING ERRCODE = '22023';
    END IF;
    from_at := period.from_at;
    IF NOT EXISTS (SELECT FROM vtq._figure AS e WHERE e.queue = figures.queue AND e.minutes = 0) THEN
        IF EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = figures.queue AND q.on_ack = 'archive') THEN
            RETURN QUERY
            SELECT a.began_at, a.done_ct, a.failed_ct, vtq._dead_lettered_in(queue, a.began_at, a.began_at + duration, a.dead_ct),
                a.wait_p50, a.wait_p95, a.wait_p99, a.run_p50, a.run_p95, a.run_p99, a.estimated
            FROM vtq._archived_stats(queue, from_at, duration, at) AS a;
        END IF;
        RETURN;
    END IF;
    RETURN QUERY
    WITH kept AS MATERIALIZED (
        SELECT date_bin(duration, f.began_at, from_at) AS step_at, f.done_ct, f.failed_ct, f.dead_ct, f.waited, f.ran
        FROM vtq._figure AS f
        WHERE f.queue = figures.queue AND f.minutes = period.minutes AND f.began_at >= from_at
    ),
    counted AS (
        SELECT k.step_at, sum(k.done_ct)::bigint AS done_ct, sum(k.failed_ct)::bigint AS failed_ct, sum(k.dead_ct)::bigint AS dead_ct
        FROM kept AS k
        GROUP BY k.step_at
    ),
    buckets AS (
        SELECT k.step_at, n.position, sum(n.waited)::bigint AS waited, sum(n.ran)::bigint AS ran
        FROM kept AS k CROSS JOIN LATERAL unnest(k.waited, k.ran) WITH ORDINALITY AS n (waited, ran, position)
        GROUP BY k.step_at, n.position
    ),
    measured AS (
        SELECT b.step_at, vtq._percentiles(array_agg(b.waited ORDER BY b.position)) AS wait,
            vtq._percentiles(array_agg(b.ran ORDER BY b.position)) AS run
        FROM buckets AS b
        GROUP BY b.step_at
    )
    SELECT s.step_at, coalesce(c.done_ct, 0), coalesce(c.failed_ct, 0),
        vtq._dead_lettered_in(queue, s.step_at, s.step_at + duration, coalesce(c.dead_ct, 0)),
        m.wait[1], m.wait[2], m.wait[3], m.run[1], m.run[2], m.run[3], false
    FROM generate_series(from_at, at, duration) AS s (step_at)
    LEFT JOIN counted AS c ON c.step_at = s.step_at
    LEFT JOIN measured AS m ON m.step_at = s.step_at
    ORDER BY s.step_at;
END;
$$;

COMMENT ON FUNCTION vtq.figures(text, timestamptz, interval)
    IS 'Returns a queue''s statistics by minute, hour or day, with outcome counts, wait times and run times: SELECT * FROM vtq.figures(''orders'').';

-- vtq._stats_period: selects the rows of statistics that cover the time since a given start.
--   since          the start. One that is over eight days ago counts as eight days ago
--   minutes_kept   how long the table keeps its rows for minutes
--   returns  minutes, unit: the period of the rows, 1 or 60 minutes · from_at: the start of the first row
CREATE OR REPLACE FUNCTION vtq._stats_period(
    since timestamptz,
    minutes_kept interval,
    OUT minutes smallint,
    OUT unit interval,
    OUT from_at timestamptz
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    at timestamptz := clock_timestamp();
BEGIN
    -- The extra minute allows for the time since the caller computed "a day ago".
    minutes := CASE WHEN since >= at - minutes_kept - interval '1 min' THEN 1 ELSE 60 END;
    unit := make_interval(mins => minutes);
    from_at := date_bin(unit, greatest(since, at - interval '8 days') + unit - interval '1 us', 'epoch');
END;
$$;

-- vtq._archived_stats: computes vtq.figures from a queue's archive and attempts, if no worker has reported statistics.
--   queue    queue name
--   from_at, until   the period
--   duration  the duration of a step
--   returns  as vtq.figures
--   index    _<queue>_attempts_age
-- For a large archive, it reads a random sample of 2000 pages and scales the counts up. It also samples the attempts if
-- over 100,000 ended in the period. The archive of PGMQ's clients is sampled separately.
-- The archive has no due times, so the wait time counts from the send, and only for messages with one delivery.
CREATE OR REPLACE FUNCTION vtq._archived_stats(queue text, from_at timestamptz, duration interval, until timestamptz)
RETURNS TABLE (
    began_at timestamptz,
    done_ct bigint,
    failed_ct bigint,
    dead_ct bigint,
    wait_p50 interval,
    wait_p95 interval,
    wait_p99 interval,
    run_p50 interval,
    run_p95 interval,
    run_p99 interval,
    estimated boolean
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    pages_read CONSTANT double precision := 2000;
    archive text := queue || '_archive';
    pages double precision := (
        SELECT sum(pg_relation_size(c.oid)) / current_setting('block_size')::integer
        FROM pg_catalog.pg_inherits AS i
        JOIN pg_catalog.pg_class AS c ON c.oid = i.inhrelid
        WHERE i.inhparent = to_regclass(format('vtq.%I', archive))
            AND right(c.relname, 8) >= to_char(from_at AT TIME ZONE 'UTC', 'YYYYMMDD')
    );
    share double precision := least(1, pages_read / greatest(pages, 1));
    attempts_share double precision;
    pgmq_archive regclass := vtq._readable_pgmq_archive(queue);
    pgmq_share double precision := (
        SELECT least(1, pages_read * current_setting('block_size')::integer / greatest(sum(pg_relation_size(t.relid)), 1))
        FROM (SELECT pgmq_archive AS relid UNION SELECT p.relid FROM pg_partition_tree(pgmq_archive) AS p) AS t
    );
BEGIN
    EXECUTE format($sql$
        SELECT least(1, $2 * current_setting('block_size')::integer / pg_relation_size(%2$L))
        WHERE EXISTS (SELECT FROM vtq.%1$I AS a WHERE a.ended_at >= $1 ORDER BY a.ended_at OFFSET 100000)
    $sql$, queue || '_attempts', format('vtq.%I', queue || '_attempts')) INTO attempts_share USING from_at, pages_read;
    RETURN QUERY EXECUTE format($sql$
        WITH done AS (
            SELECT d.step_at, round(sum(1 / d.share))::bigint AS ct,
                percentile_disc('{0.5,0.95,0.99}'::float8[]) WITHIN GROUP (ORDER BY d.waited) AS wait,
                percentile_disc('{0.5,0.95,0.99}'::float8[]) WITHIN GROUP (ORDER BY d.ran) AS run
            FROM (
                SELECT date_bin($3, a.archived_at, $2) AS step_at,
                    a.archived_at - a.last_read_at + a.earlier AS ran,
                    CASE WHEN a.read_ct = 1 THEN a.last_read_at - a.enqueued_at END AS waited, a.share
                FROM (
                    SELECT m.enqueued_at, m.last_read_at, m.archived_at, m.read_ct, $5 AS share, %s AS earlier
                    FROM vtq.%I AS m TABLESAMPLE SYSTEM (100 * $5)
                    WHERE m.superseded_by IS NULL
                    %s
                ) AS a
                WHERE a.archived_at >= $2
            ) AS d
            GROUP BY d.step_at
        )
        SELECT s.step_at, coalesce(d.ct, 0), coalesce(f.retried, 0), coalesce(f.died, 0),
            d.wait[1], d.wait[2], d.wait[3], d.run[1], d.run[2], d.run[3], least($5, $6, $7) < 1
        FROM generate_series($2, $4, $3) AS s (step_at)
        LEFT JOIN done AS d ON d.step_at = s.step_at
        LEFT JOIN vtq._failures($1, $2, $3, $2, $6) AS f ON f.step_at = s.step_at
        ORDER BY s.step_at
    $sql$, vtq._earlier_run_sql(queue), archive,
        'UNION ALL SELECT p.enqueued_at, p.last_read_at, p.archived_at, p.read_ct, $7, ''0'' FROM '
        || pgmq_archive::text || ' AS p TABLESAMPLE SYSTEM (100 * $7)')
    USING queue, from_at, duration, until, share, coalesce(attempts_share, 1), pgmq_share;
END;
$$;

-- vtq._last_minute: a queue's statistics for the last full minute, or for the current minute if workers have only just
-- started.
--   queue    queue name
--   returns  one row. done_ct · last_done_at: the minute of the last completed message, within the last day · run, wait:
--            p50, p95 and p99. No row if no worker has reported statistics yet
--   index    _figure_pk
CREATE OR REPLACE FUNCTION vtq._last_minute(queue text)
RETURNS TABLE (done_ct bigint, last_done_at timestamptz, run interval[], wait interval[])
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    -- Workers report at each quarter of a minute, and it takes a few seconds until all have reported.
    minute timestamptz := date_bin('1 min', clock_timestamp() - interval '5 s', 'epoch') - interval '1 min';
BEGIN
    RETURN QUERY
    SELECT coalesce(l.done_ct, 0), d.began_at, vtq._percentiles(l.ran), vtq._percentiles(l.waited)
    FROM vtq._figure AS e
    LEFT JOIN LATERAL (
        SELECT f.done_ct, f.ran, f.waited FROM vtq._figure AS f
        WHERE f.queue = e.queue AND f.minutes = 1 AND f.began_at >= minute ORDER BY f.began_at LIMIT 1
    ) AS l ON true
    LEFT JOIN LATERAL (
        SELECT f.began_at FROM vtq._figure AS f
        WHERE f.queue = e.queue AND f.minutes = 1 AND f.done_ct > 0 ORDER BY f.began_at DESC LIMIT 1
    ) AS d ON true
    WHERE e.queue = _last_minute.queue AND e.minutes = 0;
END;
$$;

-- vtq._hand_in: adds the statistics that a worker has collected since its last report.
--   worker_id    its row in vtq._worker
--   turn         the report's sequence number; a repeated report is ignored
--   counted_for  the duration that the report covers
--   `figures`    [{"queue", "done_ct", "failed_ct", "dead_ct", "waited", "waited_for", "ran", "ran_for"}], as in vtq._figure.
--                The optional key "kinds" has a list of such objects, with "kind" in place of "queue"
--   writes   vtq._figure, vtq._kind_figure, vtq._hand_in
--   index    _figure_pk
-- Rows are locked in key order, so that two workers cannot deadlock. A worker reports every 15 s. Its counts are added
-- to the minute that contains the midpoint of counted_for.
CREATE OR REPLACE FUNCTION vtq._hand_in(worker_id text, turn integer, counted_for interval, figures jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    started timestamptz := clock_timestamp();
    counted_at timestamptz := started - counted_for / 2;
BEGIN
    INSERT INTO vtq._hand_in AS h (worker_id, turn) VALUES (_hand_in.worker_id, _hand_in.turn)
    ON CONFLICT ON CONSTRAINT _hand_in_pk DO UPDATE SET turn = excluded.turn, at = excluded.at WHERE h.turn < excluded.turn;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    -- Removes the rows that killed workers have left behind.
    DELETE FROM vtq._hand_in AS h
    WHERE h.worker_id IN (
        SELECT g.worker_id FROM vtq._hand_in AS g WHERE g.at < started - interval '1 day' FOR UPDATE SKIP LOCKED
    );
    PERFORM vtq._add_stats(figures, counted_at);
END;
$$;

-- vtq._add_stats: adds a report to the statistics.
--   `figures`   as in vtq._hand_in
--   counted_at  the time to which they belong
--   writes   vtq._figure, vtq._kind_figure
--   index    _figure_pk
CREATE OR REPLACE FUNCTION vtq._add_stats(figures jsonb, counted_at timestamptz)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    INSERT INTO vtq._figure AS f (
        queue, minutes, began_at, done_ct, failed_ct, dead_ct, waited, waited_for, ran, ran_for
    )
    SELECT q.queue, t.minutes, t.began_at, c.done_ct, c.failed_ct, c.dead_ct, c.waited, c.waited_for, c.ran, c.ran_for
    FROM jsonb_to_recordset(figures) AS c (
        queue text, done_ct bigint, failed_ct bigint, dead_ct bigint,
        waited bigint[], waited_for double precision, ran bigint[], ran_for double precision
    )
    JOIN vtq._queue AS q ON q.queue = c.queue
    CROSS JOIN (VALUES
        (0::smallint, timestamptz 'epoch'),
        (1::smallint, date_bin('1 min', counted_at, 'epoch')),
        (60::smallint, date_bin('1 h', counted_at, 'epoch'))
    ) AS t (minutes, began_at)
    ORDER BY q.queue, t.minutes
    ON CONFLICT ON CONSTRAINT _figure_pk DO UPDATE
    SET done_ct = f.done_ct + excluded.done_ct, failed_ct = f.failed_ct + excluded.failed_ct, dead_ct = f.dead_ct + excluded.dead_ct,
        waited = vtq._sum_counts(f.waited, excluded.waited), waited_for = f.waited_for + excluded.waited_for,
        ran = vtq._sum_counts(f.ran, excluded.ran), ran_for = f.ran_for + excluded.ran_for;
    PERFORM vtq._add_kind_stats(figures, counted_at);
END;
$$;

-- vtq.report_deliveries: adds the deliveries that a SQL worker has ended to the statistics of a queue and its kinds.
--   queue       queue name
--   deliveries  [{"kind", "outcome", "wait_seconds", "run_seconds"}]. kind is optional. outcome: done, or the retry, dead
--               or deferred that vtq.fail, vtq.dead_letter or vtq.defer returned. sql/core/timing.sql defines the times
--   writes   vtq._figure, vtq._kind_figure
--   index    _figure_pk, _kind_figure_pk
--   raises   VT001, 22023
-- All workers of a queue update the same rows, so call it every few seconds, in its own transaction. A repeated call
-- counts twice. After the first report, vtq.figures no longer reads the queue's archive.
CREATE OR REPLACE FUNCTION vtq.report_deliveries(queue text, deliveries jsonb)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    setting vtq._queue := vtq._setting(queue);
    invalid jsonb;
    report jsonb;
BEGIN
    IF jsonb_typeof(deliveries) IS DISTINCT FROM 'array' THEN
        RAISE EXCEPTION 'deliveries % is not allowed: it must be a JSON array', deliveries USING ERRCODE = '22023';
    END IF;
    SELECT d.value INTO invalid
    FROM jsonb_array_elements(deliveries) AS d
    WHERE (
        d.value ->> 'outcome' IN ('done', 'retry', 'dead', 'deferred')
        AND d.value @@ 'strict $.wait_seconds >= 0 && $.run_seconds >= 0 && $.wait_seconds <= 1e12 && $.run_seconds <= 1e12'
    ) IS NOT TRUE;
    IF FOUND THEN
        RAISE EXCEPTION 'delivery % is not allowed: its outcome must be done, retry, dead or deferred, and wait_seconds and run_seconds must be numbers from 0 to 1e12', invalid
            USING ERRCODE = '22023';
    END IF;
    IF deliveries = '[]' THEN
        RETURN;
    END IF;

    WITH counted AS (
        SELECT d.kind, GROUPING(d.kind) = 1 AS is_total,
            count(*) FILTER (WHERE d.outcome = 'done') AS done_ct,
            count(*) FILTER (WHERE d.outcome = 'retry') AS failed_ct,
            count(*) FILTER (WHERE d.outcome = 'dead') AS dead_ct,
            vtq._histogram(array_agg(d.wait_seconds)) AS waited,
            sum(d.wait_seconds) AS waited_for,
            vtq._histogram(array_agg(d.run_seconds) FILTER (WHERE d.outcome <> 'deferred')) AS ran,
            coalesce(sum(d.run_seconds) FILTER (WHERE d.outcome <> 'deferred'), 0) AS ran_for
        FROM jsonb_to_recordset(deliveries) AS d (kind text, outcome text, wait_seconds float8, run_seconds float8)
        GROUP BY ROLLUP (d.kind)
    )
    SELECT to_jsonb(c) || jsonb_build_object(
        'queue', setting.queue, 'kinds', (SELECT jsonb_agg(k) FROM counted AS k WHERE k.kind IS NOT NULL)
    )
    INTO report
    FROM counted AS c
    WHERE c.is_total;
    PERFORM vtq._add_stats(jsonb_build_array(report), clock_timestamp());
END;
$$;

COMMENT ON FUNCTION vtq.report_deliveries(text, jsonb)
    IS 'Adds a SQL worker''s deliveries to the statistics of a queue and its job kinds: vtq.report_deliveries(''orders'', ''[{"kind": "ship", "outcome": "done", "wait_seconds": 0.2, "run_seconds": 1.5}]'').';

-- vtq._histogram: counts durations in the buckets of vtq._figure.
--   seconds   the durations; null is treated as empty
--   returns  the counts, up to the last bucket that is in use
CREATE OR REPLACE FUNCTION vtq._histogram(seconds double precision[])
RETURNS bigint[]
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    WITH counted AS (
        SELECT least(133, greatest(1, 53 + ceil(4 * ln(greatest(s.seconds, 1e-6)) / ln(2))))::integer AS position, count(*) AS ct
        FROM unnest($1) AS s (seconds)
        GROUP BY 1
    )
    SELECT coalesce(array_agg(coalesce(c.ct, 0) ORDER BY b.position), '{}')
    FROM generate_series(1, (SELECT max(l.position) FROM counted AS l)) AS b (position)
    LEFT JOIN counted AS c ON c.position = b.position
$$;

-- vtq._expire_stats: removes a queue's expired statistics.
--   queue    queue name
--   writes   vtq._figure
--   index    _figure_pk
-- Rows are locked in the order in which workers lock them.
CREATE OR REPLACE FUNCTION vtq._expire_stats(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
BEGIN
    DELETE FROM vtq._figure AS f
    WHERE f.ctid = ANY (ARRAY(
        SELECT o.ctid FROM vtq._figure AS o
        WHERE o.queue = _expire_stats.queue
            AND (
                (o.minutes = 1 AND o.began_at < at - interval '25 h')
                OR (o.minutes = 60 AND o.began_at < at - interval '8 days 1 h')
            )
        ORDER BY o.minutes, o.began_at
        FOR UPDATE
    ));
END;
$$;

-- vtq._sum_counts: adds two histograms, bucket by bucket. They may differ in size.
--   a, b     the counts; null is treated as empty
-- A SQL function would be planned again for each report.
CREATE OR REPLACE FUNCTION vtq._sum_counts(a bigint[], b bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    sums bigint[] := '{}';
BEGIN
    FOR i IN 1..greatest(cardinality(a), cardinality(b), 0) LOOP
        sums[i] := coalesce(a[i], 0) + coalesce(b[i], 0);
    END LOOP;
    RETURN sums;
END;
$$;

-- vtq._percentiles: the 50th, 95th and 99th percentile of a histogram of durations.
--   counts   the count in each bucket, as in vtq._figure
--   returns  the three percentiles; null for an empty histogram
-- Each is the geometric mean of its bucket's bounds, so the true value differs by at most a factor of 2 ^ (1 / 8).
CREATE OR REPLACE FUNCTION vtq._percentiles(counts bigint[])
RETURNS interval[]
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    WITH passed AS (
        SELECT n.position, sum(n.ct) OVER (ORDER BY n.position) AS ct, sum(n.ct) OVER () AS all_ct
        FROM unnest($1) WITH ORDINALITY AS n (ct, position)
    )
    SELECT array_agg(make_interval(secs => 2 ^ ((l.position - 53.5) / 4)) ORDER BY l.part)
    FROM (
        SELECT w.part, min(p.position) AS position
        FROM unnest('{0.5,0.95,0.99}'::numeric[]) AS w (part)
        JOIN passed AS p ON p.ct >= w.part * p.all_ct AND p.all_ct > 0
        GROUP BY w.part
    ) AS l
$$;

-- vtq._totals: the all-time totals that workers have reported.
--   returns  one vtq._figure row per queue that has statistics
--   index    _figure_pk
CREATE OR REPLACE FUNCTION vtq._totals()
RETURNS SETOF vtq._figure
LANGUAGE sql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
    SELECT t.* FROM vtq._queue AS q
    CROSS JOIN LATERAL (SELECT f.* FROM vtq._figure AS f WHERE f.queue = q.queue AND f.minutes = 0 LIMIT 1) AS t
$$;
