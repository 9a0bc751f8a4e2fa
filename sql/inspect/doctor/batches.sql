-- Doctor findings about batches, and the problems that a worker logs about them.

-- Finding batch.open: A batch gets no new members, and has not been sealed.
-- Finding batch.follow_up_failed: A batch's follow-up cannot be sent.
-- Finding batch.not_finished: A batch has no queued members, and nothing has finished it.
-- Finding batch.stalled: A batch's remaining members make no progress.
-- Finding batch.members_missing: Members are missing, so an operator must decide their outcome.
-- Finding batch.counts_missing: A batch's counts are missing after an incomplete restore.

-- vtq._doctor_batches: reports batches that stay open, that are stalled, or that should have ended.
--   queues   names of queues; batches that use only other queues are ignored
--   returns  as vtq._diagnose; one row per problem, however many batches have it
--   index    _batch_states, _batch_count_pending
CREATE OR REPLACE FUNCTION vtq._doctor_batches(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    drained_ids bigint[];
BEGIN
    IF to_regclass('vtq._batch') IS NULL THEN
        RETURN;
    END IF;
    drained_ids := vtq._drained_batches(ARRAY(SELECT DISTINCT c.batch_id FROM vtq._batch_count AS c WHERE c.is_pending LIMIT 10000));
    RETURN QUERY
    SELECT DISTINCT ON (t.code) t.code, t.severity,
        format('batch %s', b.batch_id) || coalesce(' and ' || nullif(count(*) OVER (PARTITION BY t.code) - 1, 0) || ' more', ''), t.says, t.remedy
    FROM (
        (SELECT * FROM vtq._batch AS o WHERE o.state = 'open' ORDER BY o.batch_id LIMIT 1000)
        UNION ALL
        SELECT * FROM vtq._batch AS d WHERE d.batch_id = ANY (drained_ids)
    ) AS b
    CROSS JOIN LATERAL (
        SELECT vtq._batch_queues(b.batch_id) AS queues,
            greatest(b.created_at, b.sealed_at, (SELECT max(c.counted_at) FROM vtq._batch_count AS c WHERE c.batch_id = b.batch_id)) AS changed_at
    ) AS u
    CROSS JOIN LATERAL (VALUES
        (
            b.state = 'open' AND u.changed_at < at - interval '1 hour', 'batch.open', 'warning',
            format('it has not been sealed, and has had no new members for %s. It sends no follow-up while it is open', vtq._span(at - u.changed_at)),
            format('SELECT vtq.batch_seal(%s);', b.batch_id)
        ),
        (
            b.state <> 'open' AND b.error IS NOT NULL, 'batch.follow_up_failed', 'error',
            format('its follow-up cannot be sent: %s', b.error),
            'Create the missing queue, or grant the purpose batch on it to the workers. Then run: SELECT vtq.batch_finish();'
        ),
        (
            b.state <> 'open' AND b.error IS NULL AND u.changed_at < at - interval '5 min', 'batch.not_finished', 'warning',
            'no member is queued, but it has not been finished. Its queues have no worker, or the workers lack the purpose batch on one of them',
            'SELECT vtq.batch_finish();'
        )
    ) AS t (is_found, code, severity, says, remedy)
    WHERE t.is_found AND (u.queues = '{}' OR u.queues && _doctor_batches.queues)
        -- vtq._doctor_members reports the cause.
        AND CASE WHEN t.is_found AND b.state <> 'open' THEN vtq._peek_missing_members(b.batch_id) = 0 ELSE true END
    ORDER BY t.code, b.batch_id;
    RETURN QUERY
    SELECT 'batch.stalled', CASE WHEN s.since < at - interval '1 hour' THEN 'warning' ELSE 'note' END,
        format('batch %s', s.batch_id) || coalesce(' and ' || nullif(count(*) OVER () - 1, 0) || ' more', ''),
        format('its remaining members have made no progress for %s. The first is %s/%s, which is %s', vtq._span(at - s.since), s.queue, s.msg_id,
            replace(s.state, '_', ' ')),
        CASE s.state
            WHEN 'in_flight' THEN format('SELECT vtq.interrupt(%L, %s);', s.queue, s.msg_id)
            ELSE format('SELECT jsonb_pretty(vtq.explain(%L, %s));', s.queue, s.msg_id)
        END
    FROM vtq._stalled_batches(queues, at - interval '5 min') AS s
    ORDER BY s.since, s.batch_id
    LIMIT 1;
END;
$$;

-- vtq._doctor_members: reports batches that lack members or counts after an incomplete restore or a TRUNCATE.
--   queues   names of queues; batches that use only other queues are ignored. Null: all
--   returns  as vtq._diagnose; one row per problem, however many batches have it
--   index    _batch_states, _batch_count_pending; the 1000 oldest batches of each state, and those that failed to end
CREATE OR REPLACE FUNCTION vtq._doctor_members(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET jit = off
AS $$
BEGIN
    -- vtq._doctor_batches fails for such a role, which doctor reports.
    IF has_table_privilege(to_regclass('vtq._batch'), 'SELECT') IS NOT TRUE THEN
        RETURN;
    END IF;
    RETURN QUERY
    WITH checked AS MATERIALIZED (
        SELECT b.batch_id, b.state, vtq._peek_missing_members(b.batch_id) AS missing_ct,
            EXISTS (SELECT FROM vtq._batch_count AS c WHERE c.batch_id = b.batch_id OFFSET 0) AS has_counts
        FROM (
            SELECT o.batch_id, s.state FROM unnest('{open,sealed,ended}'::text[]) AS s (state)
            CROSS JOIN LATERAL (SELECT l.batch_id FROM vtq._batch AS l WHERE l.state = s.state ORDER BY 1 LIMIT 1000) AS o
            UNION
            SELECT f.batch_id, f.state FROM vtq._batch AS f
            WHERE f.batch_id = ANY (ARRAY(SELECT DISTINCT c.batch_id FROM vtq._batch_count AS c WHERE c.is_pending LIMIT 10000))
                AND f.error IS NOT NULL AND f.state <> 'succeeded'
        ) AS b
    )
    SELECT DISTINCT ON (t.code) t.code, 'error',
        format('batch %s', b.batch_id) || coalesce(' and ' || nullif(count(*) OVER (PARTITION BY t.code) - 1, 0) || ' more', ''),
        t.says, t.remedy
    FROM checked AS b
    CROSS JOIN LATERAL (VALUES
        (
            b.missing_ct > 0, 'batch.members_missing',
            vtq._explain_missing_members(b.missing_ct) || '. The batch sends no further follow-up until you decide',
            format(
                'Restore the missing rows. Otherwise run this, with succeeded in place of dropped if you know that they were '
                    || 'completed: SELECT vtq.batch_resolve(%s, ''dropped'');', b.batch_id
            )
        ),
        (
            -- A seal adds a row if there is none.
            b.state = 'sealed' AND NOT b.has_counts, 'batch.counts_missing',
            'its counts are missing, because the tables of vtq were restored incompletely. It cannot end',
            format('Restore all tables of the schema vtq, or cancel the batch: SELECT vtq.batch_cancel(%s);', b.batch_id)
        )
    ) AS t (is_found, code, says, remedy)
    WHERE CASE WHEN t.is_found THEN (vtq._batch_queues(b.batch_id) = '{}' OR vtq._batch_queues(b.batch_id) && queues) IS NOT FALSE END
    ORDER BY t.code, b.batch_id;
END;
$$;

-- vtq._peek_missing_members: vtq._missing_members, without keeping locks.
--   returns  0 if a table is missing, locked or unreadable, which other checks report
CREATE OR REPLACE FUNCTION vtq._peek_missing_members(batch_id bigint)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    missing_ct bigint := 0;
BEGIN
    missing_ct := vtq._missing_members(batch_id);
    RAISE EXCEPTION USING ERRCODE = 'VT999';
EXCEPTION WHEN SQLSTATE 'VT999' OR undefined_table OR lock_not_available OR insufficient_privilege THEN
    RETURN missing_ct;
END;
$$;

-- vtq._stalled_batches: the batches whose queued members have not started or reported progress since a time.
--   queues   names of queues; batches that use only other queues are ignored
--   before   the time
--   returns  since: the last sign of progress · queue, msg_id, state: the member that has run longest, or else the first
--   index    _batch_states, _<queue>_members; up to 200 batches, and 1000 members of each in each queue
-- A member that has ended leaves no time behind. So a batch with a ready member counts as progressing while a worker reads
-- that queue. A delayed or suspended member is waiting as intended.
CREATE OR REPLACE FUNCTION vtq._stalled_batches(queues text[], before timestamptz)
RETURNS TABLE (batch_id bigint, since timestamptz, queue text, msg_id bigint, state text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    batch record;
    setting record;
    members record;
BEGIN
    <<batches>>
    FOR batch IN
        SELECT b.batch_id, vtq._batch_queues(b.batch_id) AS queues, b.created_at
        FROM vtq._batch AS b
        WHERE b.state IN ('open', 'sealed') AND b.created_at < before
        ORDER BY b.batch_id
        LIMIT 200
    LOOP
        CONTINUE WHEN NOT batch.queues && queues OR vtq._missing_member_table(batch.queues) IS NOT NULL OR NOT vtq._may_read_members(batch.queues);
        batch_id := batch.batch_id;
        since := greatest(batch.created_at, (SELECT max(c.counted_at) FROM vtq._batch_count AS c WHERE c.batch_id = batch.batch_id));
        msg_id := NULL;
        FOR setting IN
            SELECT q.queue, q.max_attempts::integer, (q.paused_until > at) IS NOT TRUE AND EXISTS (
                SELECT FROM vtq._worker AS w WHERE q.queue = ANY (w.queues) AND w.last_claim_at >= before
            ) AS is_read
            FROM vtq._queue AS q
            WHERE q.queue = ANY (batch.queues)
            ORDER BY q.queue
        LOOP
            CONTINUE batches WHEN since >= before;
            EXECUTE format($sql$
                SELECT max(CASE
                        WHEN m.state = 'delayed' OR m.state = 'waiting' AND m.due_at > $2 OR m.state = 'ready' AND $4 THEN $2
                        WHEN m.is_suspended THEN $2
                        -- The messages ahead of it in its lane need not be members.
                        WHEN m.state = 'waiting' AND $4 AND m.has_no_head THEN $2
                        ELSE greatest(m.last_read_at, m.reported_at, CASE WHEN m.state = 'ready' THEN m.due_at END)
                    END) AS since,
                    (array_agg(m.msg_id ORDER BY m.state <> 'in_flight', m.last_read_at, m.msg_id))[1] AS msg_id,
                    (array_agg(m.state ORDER BY m.state <> 'in_flight', m.last_read_at, m.msg_id))[1] AS state
                FROM (
                    SELECT r.msg_id, vtq._state(r, %1$L, $3, $2) AS state, vtq._due_at(r) AS due_at, r.last_read_at,
                        (r.progress ->> 'reported_at')::timestamptz AS reported_at,
                        vtq._attempt(r) > 0 AND vtq._is_suspended(r, %1$L, $2) AS is_suspended,
                        r.lane IS NOT NULL AND NOT EXISTS (
                            SELECT FROM (
                                SELECT h.batch_id FROM vtq.%1$I AS h WHERE h.lane = r.lane AND vtq._is_admitted(h)
                                ORDER BY vtq._lane_position(h), h.msg_id LIMIT 1
                            ) AS f
                            WHERE f.batch_id = $1
                        ) AS has_no_head
                    FROM vtq.%1$I AS r
                    WHERE r.batch_id = $1
                    ORDER BY r.msg_id
                    LIMIT 1000
                ) AS m
            $sql$, setting.queue) INTO members USING batch.batch_id, at, setting.max_attempts, setting.is_read;
            since := greatest(since, members.since);
            IF members.msg_id IS NOT NULL AND (msg_id IS NULL OR members.state = 'in_flight') THEN
                SELECT setting.queue, members.msg_id, members.state INTO queue, msg_id, state;
            END IF;
        END LOOP;
        IF msg_id IS NOT NULL AND since < before THEN
            RETURN NEXT;
        END IF;
    END LOOP;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
    -- Other checks report a table that is locked or cannot be read.
    RETURN;
END;
$$;

-- vtq._batch_obstacle: why the caller's vtq.batch_finish cannot end one of these batches, whatever its members do.
--   returns  at most one row. batch_id · error: the error of a follow-up
-- The finisher raises no error in these cases, because reads call it too. So a worker asks here, and logs the result.
CREATE OR REPLACE FUNCTION vtq._batch_obstacle(batch_ids bigint[])
RETURNS TABLE (batch_id bigint, error text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
AS $$
BEGIN
    IF NOT has_table_privilege('vtq._batch', 'SELECT') THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT b.batch_id, 'its follow-up cannot be sent: ' || b.error FROM vtq._batch AS b
    WHERE b.batch_id = ANY (batch_ids) AND b.error IS NOT NULL
    LIMIT 1;
END;
$$;
