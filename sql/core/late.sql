-- Handling leases that expired or were lost.

-- vtq._record_late: records the outcomes of attempts whose leases were lost, which indicate that a visibility timeout is
--   too short.
--   queue               queue name
--   msg_ids, read_cts   the leases, paired by position
--   outcomes            'late_success' or 'late_failure' for each
--   returns  how many were recorded
--   writes   vtq.<queue>_attempts, where the delivery is recorded as abandoned or never started
--   index    primary key of vtq.<queue>_attempts
--   raises   VT001, 22023
-- Unlike an ack, this does not remove a dead letter: the attempt was cancelled, and its handler may report that as a success.
CREATE OR REPLACE FUNCTION vtq._record_late(queue text, msg_ids bigint[], read_cts integer[], outcomes text[])
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    written_ct bigint;
BEGIN
    queue := vtq._current_name(queue);
    PERFORM vtq._setting(queue);
    PERFORM vtq._check_leases(msg_ids, read_cts);
    EXECUTE format($sql$
        UPDATE vtq.%1$I AS a
        SET outcome = lease.outcome
        FROM (
            SELECT l.msg_id, l.read_ct, l.outcome
            FROM unnest($1, $2, $3) AS l (msg_id, read_ct, outcome)
            ORDER BY l.msg_id, l.read_ct
        ) AS lease
        WHERE a.msg_id = lease.msg_id AND a.read_ct = lease.read_ct AND a.outcome IN ('abandoned', 'never_started')
    $sql$, queue || '_attempts')
    USING msg_ids, read_cts, outcomes;
    GET DIAGNOSTICS written_ct = ROW_COUNT;
    RETURN written_ct;
END;
$$;

-- vtq._endings: for deliveries whose leases are gone, looks up the outcome that their handlers recorded, if any.
--   queue               queue name
--   msg_ids, read_cts   the leases, paired by position
--   returns  those whose lease holder recorded an outcome in a separate transaction · ending: done, retry, deferred,
--            released, superseded or dead. A missing one was redelivered, cancelled or interrupted, or is still leased
--   index    primary keys
--   raises   22023
-- A success leaves no record; the message is simply gone. Everything else that takes a message from its holder records
-- the delivery: the next reader, a sweep, vtq.cancel.
CREATE OR REPLACE FUNCTION vtq._endings(queue text, msg_ids bigint[], read_cts integer[])
RETURNS TABLE (msg_id bigint, ending text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
BEGIN
    queue := vtq._current_name(queue);
    PERFORM vtq._check_leases(msg_ids, read_cts);
    RETURN QUERY EXECUTE format($sql$
        SELECT e.msg_id, e.ending
        FROM (
            SELECT l.msg_id, CASE
                -- An ack records a delivery whose lease had expired as late_success.
                WHEN coalesce(a.outcome, 'late_success') = 'late_success' THEN CASE WHEN m.msg_id IS NULL THEN 'done' END
                WHEN a.outcome = 'released' AND a.reason = vtq._interruption_reason() THEN NULL
                WHEN a.outcome IN ('deferred', 'released') THEN a.outcome
                WHEN a.outcome IN ('failed', 'panicked', 'timed_out')
                    THEN CASE WHEN a.vt IS NOT NULL THEN 'retry' WHEN vtq._was_superseded(a) THEN 'superseded' ELSE 'dead' END
                WHEN a.outcome IN (SELECT r.outcome FROM vtq._reasons() AS r) THEN 'dead'
            END AS ending
            FROM unnest($1, $2) AS l (msg_id, read_ct)
            LEFT JOIN vtq.%1$I AS m ON m.msg_id = l.msg_id
            LEFT JOIN vtq.%2$I AS a ON a.msg_id = l.msg_id AND a.read_ct = l.read_ct
        ) AS e
        WHERE e.ending IS NOT NULL
    $sql$, queue, queue || '_attempts') USING msg_ids, read_cts;
END;
$$;

-- vtq._renew: extends a worker's leases, and returns the state of each.
--   queue .. holder   as in vtq.extend
--   knows_cancelled   false for a worker of 0.7.0, which gets interrupted instead of cancelled
--   returns  a row for each lease · place: its position in the arrays · state: held, interrupted or cancelled (both are
--            extended too), settled (see vtq._endings) or gone
--   writes, raises   as in vtq.extend
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._renew(
    queue text, msg_ids bigint[], read_cts integer[], visibility_timeout interval, started boolean[], holder integer,
    knows_cancelled boolean DEFAULT false
)
RETURNS TABLE (place bigint, state text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    held bigint[] := ARRAY(SELECT vtq.extend(queue, msg_ids, read_cts, visibility_timeout, started, holder));
    interrupted bigint[];
    cancelled bigint[];
    settled bigint[];
    missing record;
BEGIN
    -- The result of vtq.extend is sorted, so width_bucket is a binary search.
    SELECT array_agg(l.id) AS ids, array_agg(l.read_ct) AS read_cts, array_agg(l.has_started) AS started
    INTO missing
    FROM unnest(msg_ids, read_cts, started) AS l (id, read_ct, has_started)
    WHERE held[width_bucket(l.id, held)] IS DISTINCT FROM l.id;
    IF missing.ids IS NOT NULL THEN
        interrupted := ARRAY(
            SELECT vtq.extend(queue, missing.ids, missing.read_cts, visibility_timeout, missing.started, -holder)
        );
        IF knows_cancelled AND interrupted <> '{}' THEN
            EXECUTE format(
                'SELECT ARRAY(SELECT m.msg_id FROM vtq.%I AS m WHERE m.msg_id = ANY ($1) AND vtq._is_cancelled(m) ORDER BY 1)',
                vtq._current_name(queue)
            ) INTO cancelled USING interrupted;
        END IF;
        BEGIN
            settled := ARRAY(SELECT e.msg_id FROM vtq._endings(queue, missing.ids, missing.read_cts) AS e ORDER BY 1);
        EXCEPTION WHEN lock_not_available THEN
            -- A locked archive must not undo the other renewals. Running handlers continue until a later renewal knows more.
            held := ARRAY(
                SELECT unnest(held)
                UNION
                SELECT m.id FROM unnest(missing.ids, missing.started) AS m (id, has_started)
                WHERE m.has_started AND m.id <> ALL (interrupted)
                ORDER BY 1
            );
        END;
    END IF;
    RETURN QUERY
    SELECT l.n, CASE l.id
        WHEN held[width_bucket(l.id, held)] THEN 'held'
        WHEN cancelled[width_bucket(l.id, cancelled)] THEN 'cancelled'
        WHEN interrupted[width_bucket(l.id, interrupted)] THEN 'interrupted'
        WHEN settled[width_bucket(l.id, settled)] THEN 'settled'
        ELSE 'gone'
    END
    FROM unnest(msg_ids) WITH ORDINALITY AS l (id, n);
END;
$$;

-- vtq._release_interrupted: releases interrupted messages whose handlers have stopped, and frees the slots of cancelled ones.
--   queue, msg_ids, read_cts   the leases
--   holder                     the number of the worker that received them
--   returns, writes, raises    as in vtq.release
CREATE OR REPLACE FUNCTION vtq._release_interrupted(queue text, msg_ids bigint[], read_cts integer[], holder integer)
RETURNS SETOF bigint
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    SELECT vtq.release(queue, msg_ids, read_cts, vtq._interruption_reason(), -holder)
$$;

-- vtq._interruption_reason: the stored reason that identifies an interrupted delivery among the released ones.
-- It is a stored value, so it must not be reworded. An error code in its place would hide the message's last error.
CREATE OR REPLACE FUNCTION vtq._interruption_reason()
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 'interrupted by an operator' $$;

-- vtq._locked: which messages another transaction has locked, without waiting for it.
--   queue     queue name
--   msg_ids   messages
--   returns   the ones that exist and are locked, or whose successor in their group is. Their outcomes would wait
--   index     primary key, _<queue>_lanes
-- A worker records their outcomes later, so that they do not delay the rest of its batch.
CREATE OR REPLACE FUNCTION vtq._locked(queue text, msg_ids bigint[])
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    free_ids bigint[];
BEGIN
    queue := vtq._current_name(queue);
    EXECUTE format($sql$
        SELECT ARRAY(
            SELECT f.msg_id
            FROM (
                SELECT m.msg_id, m.lane, vtq._lane_position(m) AS lane_place FROM vtq.%1$I AS m
                WHERE m.msg_id = ANY ($1) ORDER BY m.msg_id FOR UPDATE SKIP LOCKED
            ) AS f
            LEFT JOIN LATERAL (
                SELECT m.msg_id FROM vtq.%1$I AS m
                WHERE vtq._is_group(f.lane) AND m.lane = f.lane AND vtq._is_waiting(m) AND vtq._is_admitted_after(m, f.lane_place, f.msg_id)
                ORDER BY vtq._lane_position(m), m.msg_id
                LIMIT 1
            ) AS successor ON true
            WHERE successor.msg_id IS NULL OR (SELECT true FROM vtq.%1$I AS m WHERE m.msg_id = successor.msg_id FOR UPDATE SKIP LOCKED)
        )
    $sql$, queue) INTO free_ids USING msg_ids;
    RETURN QUERY EXECUTE format(
        'SELECT m.msg_id FROM vtq.%I AS m WHERE m.msg_id = ANY ($1) AND m.msg_id <> ALL ($2)', queue
    ) USING msg_ids, free_ids;
END;
$$;

-- vtq._ack_dead_letter: acknowledges messages that a sweep dead-lettered during an attempt that then succeeded.
--   queue               queue name
--   msg_ids, read_cts   leases, paired by position, that were not found in vtq.<queue>
--   returns  the msg_ids that were dead-lettered only because this lease had expired; null: none
--   writes   vtq.<queue>_dlq, vtq.<queue>_archive, vtq.<queue>_attempts; vtq.<queue> for older copies and paused groups
--   index    primary keys
-- Redriving such a dead letter would run it a second time. An expired lease remains valid until another reader gets the
-- message, and dead-lettering does not count as a read.
-- A dead letter that another transaction has locked is skipped: a worker's heartbeats would be delayed while its ack
-- waits.
CREATE OR REPLACE FUNCTION vtq._ack_dead_letter(queue text, msg_ids bigint[], read_cts integer[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    started timestamptz := clock_timestamp();
    dlq regclass := to_regclass(format('vtq.%I', queue || '_dlq'));
    archive text := '';
    done record;
BEGIN
    -- A role that got its grants before this function existed may have only INSERT on the dead letters.
    IF dlq IS NULL
        OR (SELECT bool_and(has_table_privilege(dlq, v)) FROM unnest('{SELECT,UPDATE,DELETE}'::text[]) AS v) IS NOT TRUE
    THEN
        RETURN NULL;
    END IF;
    IF EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = _ack_dead_letter.queue AND q.on_ack = 'archive') THEN
        archive := format(
            ', archived AS (%s)',
            vtq._archive_insert_v2(queue, '$3', $sql$nullif(r.headers - 'vtq_dead_letter', '{}')$sql$)
        );
    END IF;
    EXECUTE format($sql$
        WITH expired AS MATERIALIZED (
            SELECT d.msg_id, d.read_ct
            FROM unnest($1, $2) AS l (msg_id, read_ct)
            JOIN vtq.%2$I AS a ON a.msg_id = l.msg_id AND a.read_ct = l.read_ct
            JOIN vtq.%1$I AS d ON d.msg_id = l.msg_id AND d.read_ct = l.read_ct
            WHERE a.outcome IN ('abandoned', 'never_started', 'late_success')
            ORDER BY d.msg_id
            FOR UPDATE OF d SKIP LOCKED
        ),
        removed AS (
            DELETE FROM vtq.%1$I AS d
            USING expired AS l
            WHERE d.msg_id = l.msg_id AND d.read_ct = l.read_ct
            RETURNING d.*, vtq._removal_of_dead_letter(d) AS removal
        ),
        noted AS (
            UPDATE vtq.%2$I AS a
            SET outcome = 'late_success', ended_at = $3
            FROM removed AS r
            WHERE a.msg_id = r.msg_id AND a.read_ct = r.read_ct
        )$sql$ || archive || $sql$
        SELECT array_agg(r.msg_id ORDER BY r.msg_id) AS msg_ids,
            array_agg(r.removal) FILTER (WHERE (r.removal).msg_id IS NOT NULL) AS removals
        FROM removed AS r
    $sql$, queue || '_dlq', queue || '_attempts')
    INTO done USING msg_ids, read_cts, started;
    IF done.removals IS NOT NULL THEN
        -- An older copy may have taken the unique key while this one was a dead letter. It is superseded now.
        EXECUTE format($sql$
            UPDATE vtq.%1$I AS m SET is_key_free = true
            WHERE vtq._holds_key(m) AND m.msg_id = ANY (ARRAY(
                SELECT older.msg_id FROM unnest($1) AS r CROSS JOIN LATERAL (
                    SELECT h.msg_id FROM vtq.%1$I AS h
                    WHERE h.unique_key = r.unique_key AND vtq._holds_key(h) AND h.msg_id < r.msg_id
                        AND vtq._kinds_conflict(h.unique_kind, r.unique_kind)
                    OFFSET 0
                ) AS older
            ))
        $sql$, queue) USING done.removals;
        PERFORM vtq._count_dead_members(queue, ARRAY(SELECT (unnest(done.removals)).batch_id), -1);
        PERFORM vtq._after_removal(queue, done.removals, 'done');
        -- Their batches may have ended already, and can now succeed.
        PERFORM vtq._mark_pending(r.batch_id, queue) FROM unnest(done.removals) AS r WHERE r.batch_id IS NOT NULL;
    END IF;
    RETURN done.msg_ids;
END;
$$;

-- vtq._probe_locks: fails if a lock on a table keeps workers from extending the leases of a queue.
--   queue    queue name
--   raises   VT001; 55P03
-- It hardly waits, because the caller's connection also reads other queues.
CREATE OR REPLACE FUNCTION vtq._probe_locks(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET lock_timeout = '20ms'
AS $$
BEGIN
    PERFORM vtq._setting(queue);
    EXECUTE format('LOCK TABLE vtq.%I IN ROW EXCLUSIVE MODE', queue);
END;
$$;

-- vtq._renew_lapsed: after an outage, extends the leases that expired during it.
--   queue    queue name
--   away     how long the calling worker could not reach the database
--   holder   its number in vtq._worker
--   returns  how many leases were extended
--   writes   vtq.<queue>
--   index    _<queue>_line
--   raises   VT001
-- During an outage no worker can extend its leases or record outcomes. The first worker to reconnect would receive
-- those messages again. So before it reads, it extends both its own and other workers' leases by 10 s.
-- Only workers that were alive when the outage began qualify (a worker with leased messages sends a heartbeat every
-- 15 s). So the messages of a crashed worker are not delayed again by each later outage.
-- Leases that are about to expire are extended too: those with less than half of the visibility timeout left, and at
-- most 5 s. A worker that is connected extends its leases at least every third of the timeout, so they have more than
-- half of it left. The 5 s are for workers whose timeout is shorter than the queue's.
-- Messages in flight are at the front of the queue, so only the first 10000 of each level are checked, as in a sweep.
CREATE OR REPLACE FUNCTION vtq._renew_lapsed(queue text, away interval, holder integer)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    setting record;
    renewed bigint;
BEGIN
    SELECT q.priorities, at + least(q.visibility_timeout / 2, interval '5 s') AS expires_within
    INTO setting
    FROM vtq._queue AS q
    WHERE q.queue = _renew_lapsed.queue;
    IF NOT FOUND THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    EXECUTE format($sql$
        WITH expired AS MATERIALIZED (
            SELECT f.tid
            FROM unnest($1) AS p (priority)
            CROSS JOIN LATERAL (
                SELECT m.ctid AS tid, m.vt, vtq._worker_no(m) AS holder, vtq._is_leased(m) AS is_leased
                FROM vtq.%1$I AS m
                WHERE m.priority = p.priority AND m.ready_at BETWEEN vtq._low_water_at(%1$L, p.priority) AND $2
                ORDER BY m.ready_at, m.msg_id
                LIMIT 10000
            ) AS f
            WHERE f.is_leased AND f.vt > $2 - $4 AND f.vt <= $3 AND EXISTS (
                SELECT FROM vtq._worker AS w
                WHERE w.worker_no = f.holder AND (w.worker_no = $5 OR w.heartbeat_at > $2 - $4 - interval '20 s')
            )
        ),
        -- A locked row is getting an outcome or being delivered, so its lease needs no extension.
        locked AS MATERIALIZED (
            SELECT m.ctid AS tid
            FROM vtq.%1$I AS m
            WHERE m.ctid = ANY (ARRAY(SELECT l.tid FROM expired AS l)) AND vtq._is_leased(m) AND m.vt <= $3
            FOR UPDATE SKIP LOCKED
        )
        UPDATE vtq.%1$I AS m
        SET vt = $2 + interval '10 s'
        WHERE m.ctid = ANY (ARRAY(SELECT l.tid FROM locked AS l))
    $sql$, queue) USING vtq._levels_in_use(queue, setting.priorities), at, setting.expires_within, away, holder;
    GET DIAGNOSTICS renewed = ROW_COUNT;
    RETURN renewed;
END;
$$;
