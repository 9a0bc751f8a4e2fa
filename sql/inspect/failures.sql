-- Recent failures, errors and throughput of queues, and the payload of a single message.

-- vtq.failures: counts failed attempts and the resulting dead letters per minute.
--   queues   queue names; null: all
--   since    the start time; default: an hour ago
--   returns  one row per queue and minute in which a delivery failed. retried: failures with an attempt left · died:
--            failures that dead-lettered the message. Messages that an operator dead-lettered are not counted
--   index    _<queue>_attempts_age
--   raises   VT001 for a named queue that does not exist. Locked and unreadable queues are skipped
CREATE OR REPLACE FUNCTION vtq.failures(queues text[] DEFAULT NULL, since timestamptz DEFAULT NULL)
RETURNS TABLE (queue_name text, minute timestamptz, retried bigint, died bigint)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET lock_timeout = '500ms'
AS $$
DECLARE
    name text;
    first timestamptz := coalesce(since, clock_timestamp() - interval '1 hour');
BEGIN
    FOREACH name IN ARRAY vtq._select_queues(queues) LOOP
        BEGIN
            RETURN QUERY SELECT name, f.* FROM vtq._failures(name, first, '1 min', 'epoch', 1) AS f ORDER BY f.step_at;
            -- Rolling back the block releases this queue's locks, which would otherwise add up.
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        EXCEPTION WHEN SQLSTATE 'VT999' OR lock_not_available OR insufficient_privilege OR undefined_table THEN
            CONTINUE;
        END;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.failures(text[], timestamptz)
    IS 'Counts failed attempts and the resulting dead letters per minute, by default for the last hour.';

-- vtq._failures: counts the failed deliveries of one queue, in steps of any duration.
--   queue, since     as in vtq.failures
--   length, origin   the duration of a step, and the start time of any one step
--   share            the fraction of the attempts to sample; 1: count all of them
--   returns  one row per step in which a delivery failed
--   index    _<queue>_attempts_age
CREATE OR REPLACE FUNCTION vtq._failures(
    queue text,
    since timestamptz,
    length interval,
    origin timestamptz,
    share double precision
)
RETURNS TABLE (step_at timestamptz, retried bigint, died bigint)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
-- The planner expects a group for each distinct timestamp, and would sort the rows instead of hashing them.
SET enable_sort = off
SET jit = off
AS $$
BEGIN
    RETURN QUERY EXECUTE format($sql$
        SELECT date_bin($2, a.ended_at, $3), round(count(a.vt) / $4)::bigint, round((count(*) - count(a.vt)) / $4)::bigint
        FROM vtq.%I AS a %s
        WHERE a.ended_at >= $1
            AND a.outcome IN ('failed', 'panicked', 'timed_out', 'permanent', 'undecodable', 'expired', 'abandoned', 'never_started')
        GROUP BY 1
    $sql$, queue || '_attempts', CASE WHEN share < 1 THEN 'TABLESAMPLE SYSTEM (100 * $4)' END)
    USING since, length, origin, share;
END;
$$;

-- vtq.errors: the errors of the deliveries that ended in a period, most frequent first.
--   queue    queue name
--   since, until   the period; default: the last hour
--   returns  one row per error. error_class, error_code, error_message: from its latest occurrence · delivery_ct: its
--            occurrences among the last 1000 failed deliveries in the period
--   index    _<queue>_attempts_age
--   raises   VT001
-- Errors that differ only in numbers, ids and addresses are grouped, as in vtq.dlq_causes.
CREATE OR REPLACE FUNCTION vtq.errors(queue text, since timestamptz DEFAULT NULL, until timestamptz DEFAULT 'infinity')
RETURNS TABLE (error_class text, error_code text, error_message text, delivery_ct bigint)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '1s'
AS $$
BEGIN
    PERFORM vtq._setting(queue);
    RETURN QUERY EXECUTE format($sql$
        SELECT (array_agg(a.error_class ORDER BY a.ended_at DESC))[1], (array_agg(a.error_code ORDER BY a.ended_at DESC))[1],
            (array_agg(a.error_message ORDER BY a.ended_at DESC))[1], count(*)
        FROM (
            SELECT r.* FROM vtq.%I AS r
            WHERE r.ended_at >= $1 AND r.ended_at < $2
                AND coalesce(r.error_class, vtq._handler_code(r.error_code), r.error_message) IS NOT NULL
            ORDER BY r.ended_at DESC
            LIMIT 1000
        ) AS a
        GROUP BY vtq._cause('', a.error_class, a.error_code, a.error_message)
        ORDER BY 4 DESC, 1, 2
    $sql$, queue || '_attempts') USING coalesce(since, clock_timestamp() - interval '1 hour'), until;
END;
$$;

COMMENT ON FUNCTION vtq.errors(text, timestamptz, timestamptz)
    IS 'Lists a queue''s errors, most frequent first, by default for the last hour: SELECT * FROM vtq.errors(''orders'').';

-- vtq.throughput: the number of messages completed in the last minute, with their wait and run times.
--   queues   queue names; null: all
--   returns  one row per queue. done_ct: in the last minute · last_done_at: today or yesterday, otherwise null · run_p50,
--            run_p95, wait_p50, wait_p95: percentiles of the times in sql/core/timing.sql · estimated:
--            whether done_ct is extrapolated from a shorter period
--   raises   VT001 for a named queue that does not exist. Locked and unreadable queues are skipped
-- A completed message is appended to the day's archive partition, so the last pages contain the newest ones. Only the
-- last 100 pages are read, however large the archive is. For a queue that does not archive, the values are the workers'
-- statistics for the last full minute (see vtq.figures). They are null if no worker has reported any. SQL workers never
-- report statistics. The times are those of the workers whenever they have reported some, because the archive has no
-- due times: there the wait counts from the send, and only for messages with one delivery.
-- The messages that PGMQ's clients archive are added. Those that they delete leave no trace, so done_ct is null instead of 0
-- if such clients have the queue and no completed message is known.
CREATE OR REPLACE FUNCTION vtq.throughput(queues text[] DEFAULT NULL)
RETURNS TABLE (
    queue_name text,
    done_ct bigint,
    last_done_at timestamptz,
    run_p50 interval,
    run_p95 interval,
    wait_p50 interval,
    wait_p95 interval,
    estimated boolean
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
SET lock_timeout = '500ms'
AS $$
DECLARE
    pages_read CONSTANT bigint := 100;
    at timestamptz := clock_timestamp();
    midnight timestamptz := date_trunc('day', at, 'GMT');
    name text;
    tails text;
    is_cut boolean;
    by_pgmq record;
    reported record;
BEGIN
    FOREACH name IN ARRAY vtq._select_queues(queues) LOOP
        queue_name := name;
        -- The last pages of today, and of yesterday for the minute after midnight. They are read through the parent table,
        -- because roles have no privileges on the partitions. The parameters $3 to $5 are the bounds of the two days.
        SELECT string_agg(format(
            'SELECT a.*, %L::boolean AS is_today FROM vtq.%I AS a'
                ' WHERE a.archived_at >= $%s AND a.archived_at < $%s AND a.ctid >= %L AND a.superseded_by IS NULL',
            d.back = 0, name || '_archive', 4 - d.oldest, 5 - d.back, format('(%s,0)', greatest(d.pages - pages_read, 0))
        ), ' UNION ALL '), bool_or(d.back = 0 AND d.pages > pages_read)
        INTO tails, is_cut
        FROM (
            SELECT min(b.back) AS back, max(b.back) AS oldest, pg_relation_size(t.partition) / current_setting('block_size')::bigint AS pages
            FROM generate_series(0, 1) AS b (back)
            CROSS JOIN LATERAL vtq._partition_for(name, (at AT TIME ZONE 'UTC')::date - b.back) AS t (partition)
            WHERE t.partition IS NOT NULL
                AND EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = name AND q.on_ack = 'archive')
            GROUP BY t.partition
        ) AS d;
        BEGIN
            IF tails IS NOT NULL THEN
                EXECUTE format($sql$
                    SELECT
                        -- If the pages cover less than a minute, their count is scaled up to a minute.
                        CASE WHEN c.is_short
                            THEN round(t.today_ct * 60 / greatest(extract(epoch FROM $1 - t.first_at), 0.001))::bigint
                            ELSE t.last_minute_ct
                        END,
                        t.last_at, t.run[1], t.run[2], t.wait[1], t.wait[2], c.is_short
                    FROM (
                        SELECT count(*) FILTER (WHERE a.is_today) AS today_ct,
                            min(a.archived_at) FILTER (WHERE a.is_today) AS first_at, max(a.archived_at) AS last_at,
                            count(*) FILTER (WHERE a.archived_at > $1 - interval '1 min') AS last_minute_ct,
                            percentile_disc('{0.5,0.95}'::float8[]) WITHIN GROUP (ORDER BY a.ran)
                                FILTER (WHERE a.archived_at > $1 - interval '1 min') AS run,
                            percentile_disc('{0.5,0.95}'::float8[]) WITHIN GROUP (ORDER BY a.last_read_at - a.enqueued_at)
                                FILTER (WHERE a.archived_at > $1 - interval '1 min' AND a.read_ct = 1) AS wait
                        FROM (SELECT m.*, m.archived_at - m.last_read_at + %s AS ran FROM (%s) AS m) AS a
                    ) AS t
                    CROSS JOIN LATERAL (
                        SELECT $2 AND coalesce(t.first_at > $1 - interval '1 min', false) AS is_short
                    ) AS c
                $sql$, vtq._earlier_run_sql(name), tails)
                INTO done_ct, last_done_at, run_p50, run_p95, wait_p50, wait_p95, estimated
                USING at, is_cut, midnight - interval '24 hours', midnight, midnight + interval '24 hours';
                IF done_ct > 0 AND has_table_privilege('vtq._figure', 'SELECT') THEN
                    SELECT m.* INTO reported FROM vtq._last_minute(name) AS m WHERE m.run[1] IS NOT NULL;
                    IF FOUND THEN
                        SELECT reported.run[1], reported.run[2], reported.wait[1], reported.wait[2]
                        INTO run_p50, run_p95, wait_p50, wait_p95;
                    END IF;
                END IF;
            ELSE
                SELECT m.done_ct, m.last_done_at, m.run[1], m.run[2], m.wait[1], m.wait[2], false
                INTO done_ct, last_done_at, run_p50, run_p95, wait_p50, wait_p95, estimated
                FROM vtq._last_minute(name) AS m;
            END IF;
            IF vtq._pgmq_archive(name) IS NOT NULL THEN
                SELECT p.* INTO by_pgmq FROM vtq._pgmq_archived(name, at - interval '1 min') AS p;
                IF by_pgmq.is_cut THEN
                    by_pgmq.done_ct := round(by_pgmq.done_ct * 60 / greatest(extract(epoch FROM at - by_pgmq.first_at), 0.001));
                    estimated := true;
                END IF;
                -- Percentiles cannot be combined, so they come from the archive with more messages.
                IF by_pgmq.done_ct > coalesce(done_ct, 0) THEN
                    SELECT by_pgmq.run[1], by_pgmq.run[2], by_pgmq.wait[1], by_pgmq.wait[2], coalesce(estimated, false)
                    INTO run_p50, run_p95, wait_p50, wait_p95, estimated;
                END IF;
                IF by_pgmq.last_done_at >= midnight - interval '24 hours' THEN
                    last_done_at := greatest(last_done_at, by_pgmq.last_done_at);
                END IF;
                done_ct := CASE WHEN last_done_at IS NOT NULL THEN coalesce(done_ct, 0) + coalesce(by_pgmq.done_ct, 0) END;
            END IF;
            RETURN NEXT;
            -- Rolling back the block releases this queue's locks, which would otherwise add up.
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        EXCEPTION WHEN SQLSTATE 'VT999' OR lock_not_available OR insufficient_privilege OR undefined_table THEN
            CONTINUE;
        END;
    END LOOP;
END;
$$;

COMMENT ON FUNCTION vtq.throughput(text[])
    IS 'Returns the number of messages completed in the last minute, with their wait times and run times.';

-- vtq._select_queues: checks that the named queues exist, or lists all queues.
--   queues   their names; null: all
--   returns  the names, in order
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq._select_queues(queues text[])
RETURNS text[]
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    missing text;
BEGIN
    SELECT n.name INTO missing FROM unnest(queues) AS n (name)
    WHERE NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = n.name) LIMIT 1;
    IF FOUND THEN
        PERFORM vtq._no_queue(missing);
    END IF;
    RETURN ARRAY(
        SELECT q.queue FROM vtq._queue AS q WHERE queues IS NULL OR q.queue = ANY (queues) ORDER BY q.queue COLLATE "C"
    );
END;
$$;

-- vtq.show: the headers and payload of a message.
--   queue    queue name
--   msg_id   a message that is queued, dead-lettered, archived or saved for undo
--   returns  one row: headers, which include the reason for a dead letter · message. No row if the message is not found
--   index    primary keys
--   raises   VT001
CREATE OR REPLACE FUNCTION vtq.show(queue text, msg_id bigint)
RETURNS TABLE (headers jsonb, message jsonb)
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT s.headers, s.message FROM vtq._stored($1, ARRAY[$2]) AS s
$$;

COMMENT ON FUNCTION vtq.show(text, bigint) IS 'Returns the headers and payload of a message that is queued, dead-lettered, archived or saved for undo: SELECT * FROM vtq.show(''orders'', 7).';
