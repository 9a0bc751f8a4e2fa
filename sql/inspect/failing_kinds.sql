-- Job kinds that keep failing. Such a kind makes its queue unhealthy: see vtq._assess_health.

-- vtq.failing_kinds: the job kinds of a queue that keep failing.
--   queue    queue name
--   returns  one row per kind, the most failures first. since: the minute in which the failures began · failed_ct, done_ct:
--            the attempts that failed and succeeded in the period · last_msg_id, last_error_class, last_error: the latest
--            failure of a message that is still queued or dead-lettered. The text may quote a payload
--   index    _kind_figure_pk, _<queue>_attempts_age, primary keys
--   raises   VT001
-- The period is the last 5 minutes. For a rare kind, it extends back to the last success, up to an hour. A kind is failing
-- if more attempts failed than succeeded in it, and at least 5 failures belong to two or more messages that are still
-- queued or dead-lettered. It has recovered once 5 attempts have succeeded after the last minute with a failure.
-- A message that sleeps, waits or completes a checkpoint has got past its failures, which counts like a success.
-- No kind is returned if the whole queue is failing.
CREATE OR REPLACE FUNCTION vtq.failing_kinds(queue text)
RETURNS TABLE (
    kind text,
    since timestamptz,
    failed_ct bigint,
    done_ct bigint,
    last_msg_id bigint,
    last_error_class text,
    last_error text
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
SET lock_timeout = '500ms'
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    setting vtq._queue := vtq._setting(queue);
    suspects jsonb;
    kinds text[];
    from_at timestamptz;
BEGIN
    -- A role with manually granted privileges still gets the health of the queue as a whole.
    IF NOT has_table_privilege('vtq._kind_figure', 'SELECT') THEN
        RETURN;
    END IF;
    SELECT jsonb_agg(s), array_agg(s.kind), min(s.from_at) INTO suspects, kinds, from_at FROM vtq._mostly_failed_kinds(queue, at) AS s;
    IF kinds IS NULL OR vtq._fails_as_a_whole(queue, setting, kinds, at) THEN
        RETURN;
    END IF;
    -- The rows of "unresolved" are computed on demand, so the lookups end when each kind has its 200.
    RETURN QUERY EXECUTE format($sql$
        WITH unresolved AS MATERIALIZED (
            SELECT a.msg_id, a.ended_at, coalesce(a.error_class, a.error_code, a.outcome) AS class,
                vtq._error_line(a.error_class, a.error_message, a.error_code, a.outcome) AS error,
                coalesce(
                    (
                        SELECT m.headers ->> 'vtq_kind' FROM vtq.%1$I AS m
                        WHERE m.msg_id = a.msg_id AND NOT vtq._has_recovered(m, %1$L, $3)
                            AND NOT vtq._has_advanced(%1$L, m.msg_id, vtq._step_run(m), a.ended_at)
                    ),
                    (SELECT d.headers ->> 'vtq_kind' FROM vtq.%2$I AS d WHERE d.msg_id = a.msg_id)
                ) AS kind
            FROM (SELECT r.* FROM vtq.%3$I AS r WHERE r.ended_at >= $2 ORDER BY r.ended_at DESC LIMIT 5000) AS a
            WHERE vtq._is_failed_attempt(a.outcome) OR vtq._is_failed_try(a.outcome, coalesce(a.error_class, a.error_message))
        ),
        suspended AS MATERIALIZED (SELECT * FROM vtq._recent_progress(%1$L, least($2, $3 - interval '5 min')))
        SELECT s.kind, s.since, s.failed_ct, s.done_ct, l.msg_id, l.class, l.error
        FROM jsonb_to_recordset($1) AS s (kind text, from_at timestamptz, since timestamptz, failed_ct bigint, done_ct bigint)
        CROSS JOIN LATERAL (
            SELECT f.*, count(*) OVER () AS ct, min(f.msg_id) OVER () < max(f.msg_id) OVER () AS has_several_messages
            FROM (SELECT u.* FROM unresolved AS u WHERE u.kind = s.kind AND u.ended_at >= s.from_at LIMIT 200) AS f
            ORDER BY f.ended_at DESC
            LIMIT 1
        ) AS l
        -- Workers do not count suspensions, so those are compared with the failures in the same rows of the attempts.
        CROSS JOIN LATERAL (
            SELECT count(*) AS ct, least($3 - interval '5 min', max(p.ended_at)) AS from_at,
                count(*) FILTER (WHERE p.ended_at >= $3 - interval '5 min') AS recent_ct
            FROM suspended AS p WHERE p.kind = s.kind
        ) AS progress
        WHERE l.ct >= 5 AND l.has_several_messages AND (progress.ct = 0 OR (
            -- The successes are scaled to the share of the failures that these rows contain.
            SELECT vtq._is_failing(count(*), progress.recent_ct + s.done_ct * count(*) / s.failed_ct)
            FROM unresolved AS u WHERE u.kind = s.kind AND u.ended_at >= progress.from_at
        ))
        ORDER BY s.failed_ct DESC, s.kind COLLATE "C"
    $sql$, queue, queue || '_dlq', queue || '_attempts') USING suspects, from_at, at;
END;
$$;

COMMENT ON FUNCTION vtq.failing_kinds(text)
    IS 'Returns the job kinds of a queue that keep failing, each with its latest error. They make the queue''s health `failing`.';

-- vtq._mostly_failed_kinds: the kinds of a queue that are failing according to the workers' counts.
--   queue    queue name
--   at       the current time
--   returns  from_at: a time before the period's first failure · the other columns of vtq.failing_kinds
--   index    _kind_figure_pk
-- Failures and successes come from the same reports, so a report that is late cannot make a kind look worse.
CREATE OR REPLACE FUNCTION vtq._mostly_failed_kinds(queue text, at timestamptz)
RETURNS TABLE (kind text, from_at timestamptz, since timestamptz, failed_ct bigint, done_ct bigint)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    RETURN QUERY
    WITH counted AS (
        SELECT f.kind, f.began_at, f.done_ct, f.failed_ct + f.dead_ct AS failed_ct,
            max(f.began_at) FILTER (WHERE f.done_ct > 0) OVER of_kind AS last_done_at,
            max(f.began_at) FILTER (WHERE f.failed_ct + f.dead_ct > 0) OVER of_kind AS last_failed_at
        FROM vtq._kind_figure AS f
        WHERE f.queue = _mostly_failed_kinds.queue AND f.minutes = 1 AND f.began_at > at - interval '1 h' AND f.kind <> ''
        WINDOW of_kind AS (PARTITION BY f.kind COLLATE "C")
    ),
    judged AS (
        SELECT c.kind, min(c.began_at) FILTER (WHERE c.failed_ct > 0) AS first_at, sum(c.failed_ct)::bigint AS failed_ct,
            sum(c.done_ct)::bigint AS done_ct
        FROM counted AS c
        WHERE c.began_at > least(at - interval '5 min', coalesce(c.last_done_at, '-infinity'))
        GROUP BY c.kind
        HAVING vtq._is_failing(sum(c.failed_ct)::bigint, sum(c.done_ct)::bigint)
            AND coalesce(sum(c.done_ct) FILTER (WHERE c.began_at > c.last_failed_at), 0) < 5
    )
    -- A report can contain attempts that ended just before its minute.
    SELECT j.kind, j.first_at - interval '1 min', least(j.first_at, e.began_at), j.failed_ct, j.done_ct
    FROM judged AS j
    -- Failures that began over an hour ago are dated by the first hour after the last success.
    CROSS JOIN LATERAL (
        SELECT min(h.began_at) AS began_at
        FROM (
            SELECT f.began_at, sum(f.done_ct) OVER (ORDER BY f.began_at DESC) AS done_since_ct
            FROM vtq._kind_figure AS f
            WHERE f.queue = _mostly_failed_kinds.queue AND f.minutes = 60 AND f.kind = j.kind
        ) AS h
        WHERE h.done_since_ct = 0 AND h.began_at < date_bin('1 h', j.first_at, 'epoch')
    ) AS e;
END;
$$;

-- vtq._fails_as_a_whole: whether a queue's failures are not limited to some kinds.
--   queue, setting   the queue name and its catalogue row
--   kinds            the kinds that are failing
--   at               the current time
--   index    _figure_pk, _kind_figure_pk
-- The queue must be failing by its own counts. The latest minute in which other messages ran then decides. If none ran
-- in the last 5 minutes, the queue fails as a whole if several kinds fail, and they are most of its kinds.
CREATE OR REPLACE FUNCTION vtq._fails_as_a_whole(queue text, setting vtq._queue, kinds text[], at timestamptz)
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    do_others_fail boolean;
    failures record;
BEGIN
    SELECT o.failed_ct > o.done_ct INTO do_others_fail
    FROM vtq._figure AS f
    CROSS JOIN LATERAL (
        SELECT f.done_ct - coalesce(sum(k.done_ct), 0) AS done_ct,
            f.failed_ct + f.dead_ct - coalesce(sum(k.failed_ct + k.dead_ct), 0) AS failed_ct
        FROM vtq._kind_figure AS k
        WHERE k.queue = f.queue AND k.minutes = 1 AND k.began_at = f.began_at AND k.kind = ANY (kinds)
    ) AS o
    WHERE f.queue = _fails_as_a_whole.queue AND f.minutes = 1 AND f.began_at > at - interval '5 min' AND o.done_ct + o.failed_ct > 0
    ORDER BY f.began_at DESC
    LIMIT 1;
    IF NOT coalesce(do_others_fail, cardinality(kinds) > 1 AND 2 * cardinality(kinds) > (
        SELECT count(DISTINCT k.kind) FROM vtq._kind_figure AS k
        WHERE k.queue = _fails_as_a_whole.queue AND k.minutes = 1 AND k.began_at > at - interval '1 h'
    )) THEN
        RETURN false;
    END IF;
    failures := vtq._recent_failures(queue, setting, at - interval '5 min');
    RETURN vtq._is_failing(failures.failed_ct, failures.done_ct);
END;
$$;

-- vtq._describe_failing_kinds: the failing kinds of a queue as a part of its health.
--   queue    queue name
--   returns  the columns of vtq.health; all null if no kind is failing. The error belongs to the kind with the most failures
CREATE OR REPLACE FUNCTION vtq._describe_failing_kinds(
    queue text,
    OUT since timestamptz,
    OUT detail text,
    OUT last_error_class text,
    OUT last_error text
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    max_named CONSTANT integer := 3;
BEGIN
    SELECT min(k.since),
        string_agg(
            -- As a JSON string, a kind cannot break the line or end its quotes.
            format('%s of the last %s attempts of kind %s failed', k.failed_ct, k.failed_ct + k.done_ct, to_json(k.kind)), ', '
            ORDER BY k.ordinality
        ) FILTER (WHERE k.ordinality <= max_named)
            || CASE WHEN count(*) > max_named THEN format('. In all, %s kinds are failing', count(*)) ELSE '' END,
        min(k.last_error_class) FILTER (WHERE k.ordinality = 1), min(k.last_error) FILTER (WHERE k.ordinality = 1)
    INTO since, detail, last_error_class, last_error
    FROM vtq.failing_kinds(queue) WITH ORDINALITY AS k;
END;
$$;
