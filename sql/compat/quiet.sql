-- How workers of releases up to 0.3.0 check the queues that have nothing to read. Later ones use check.sql.

-- vtq._check_quiet: finds out when each queue next needs a read, without loading its per-queue functions.
--   queues       names of queues
--   worker_id    the worker's row in vtq._worker; null for a worker that gets no notifications
--   next_check   the time until the worker checks these queues again
--   returns  one row per queue, in order · due_in: the time until a read is needed; null: the queue is empty · will_notify:
--            whether every message that this check has missed causes a notification before next_check
--   index    primary key, _<queue>_line, _<queue>_arrivals, _<queue>_lanes
-- A session keeps about 1 MB of plans for each queue that it has read. This check keeps none. In doubt it asks for a read,
-- which also reports any error. So it does for a table above 16 MB, in which a probe could scan many dead rows.
CREATE OR REPLACE FUNCTION vtq._check_quiet(queues text[], worker_id text, next_check interval)
RETURNS TABLE (due_in interval, will_notify boolean)
LANGUAGE plpgsql
SET search_path = pg_catalog
SET lock_timeout = '10ms'
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    -- As in vtq._worker_sleeps, the announcement is checked first, then the writers, then the messages.
    announced text[] := ARRAY(
        SELECT s.queue FROM vtq._sleeper AS s
        WHERE s.queue = ANY (queues) AND s.worker_id = _check_quiet.worker_id AND s.until > statement_timestamp() + next_check
    );
    written text[] := CASE WHEN announced <> '{}' THEN vtq._written_queues(announced) END;
    -- A read finishes the batches of a queue, even if the queue is empty.
    with_batches text[] := '{}';
    name text;
    live regclass;
    bytes bigint;
    first_id bigint;
    due timestamptz;
BEGIN
    IF vtq._may_finish() THEN
        with_batches := ARRAY(
            SELECT q.name FROM unnest(queues) AS q (name)
            WHERE (SELECT true FROM vtq._batch_count AS c WHERE c.is_pending AND c.queue = q.name LIMIT 1)
        );
    END IF;
    FOREACH name IN ARRAY queues LOOP
        due := '-infinity';
        BEGIN
            live := format('vtq.%I', name);
            bytes := CASE WHEN has_table_privilege(live, 'UPDATE') THEN pg_relation_size(live) END;
            IF bytes = 0 THEN
                due := NULL;
            ELSIF bytes <= 16 * 1024 * 1024 THEN
                -- Planning is most of the cost, so the shortest query comes first.
                EXECUTE format('SELECT m.msg_id FROM vtq.%I AS m ORDER BY m.msg_id LIMIT 1', name) INTO first_id;
                due := CASE WHEN first_id IS NOT NULL THEN vtq._first_due(name) END;
                -- Rolling back the block releases this queue's locks, which would otherwise add up.
                RAISE EXCEPTION USING ERRCODE = 'VT999';
            END IF;
        EXCEPTION WHEN OTHERS THEN
        END;
        due_in := CASE WHEN due = '-infinity' OR name = ANY (with_batches) THEN '0' WHEN due < 'infinity' THEN greatest(due - clock_timestamp(), '0') END;
        will_notify := name = ANY (announced) AND name <> ALL (written);
        RETURN NEXT;
    END LOOP;
END;
$$;

-- vtq._first_due: the earliest time at which a read or a sweep can have work in a queue.
--   queue    queue name
--   returns  a past time for a message that is ready or in flight, and for any admitted message of a lane, which may be stalled
--   index    _<queue>_line, _<queue>_arrivals, _<queue>_lanes
CREATE OR REPLACE FUNCTION vtq._first_due(queue text)
RETURNS timestamptz
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    due timestamptz;
BEGIN
    EXECUTE format($sql$
        SELECT least(
            (
                SELECT min((SELECT m.ready_at FROM vtq.%1$I AS m WHERE m.priority = p.priority ORDER BY m.ready_at, m.msg_id LIMIT 1))
                FROM unnest($1) AS p (priority)
            ),
            (SELECT m.arrives_at FROM vtq.%1$I AS m WHERE vtq._is_arriving(m) ORDER BY m.arrives_at, m.msg_id LIMIT 1),
            (SELECT timestamptz '-infinity' FROM vtq.%1$I AS m WHERE m.lane IS NOT NULL AND NOT vtq._is_arriving(m) ORDER BY m.lane LIMIT 1)
        )
    $sql$, queue) INTO due USING (vtq._setting(queue)).priorities;
    RETURN due;
END;
$$;
