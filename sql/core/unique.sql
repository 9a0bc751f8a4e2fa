-- Unique keys. Messages with the same key are copies, unless the key belongs to different kinds: see vtq._kinds_conflict.
-- At most one queued copy holds the key, and that is the newest one. Older copies have released the key.
-- When a copy leaves the queue while it still affects others, vtq._taken records it: see sql/per_queue/after_removal.sql.

-- vtq._take_unique: resolves the conflict between a new message and the current holder of its unique key.
--   queue .. headers   of the new message
--   delay              how long from now it would be due; null: it has no delay
--   max_wait           how far a waiting message may be postponed, counted from its first send
--   unique_kind .. retry_until   of the new message. The times that are not null replace a waiting message's
--   returns  no row if the key is free · msg_id, outcome skipped or replaced: that message has the key, and nothing is
--            to be inserted · msg_id, outcome superseded: that message awaited a retry and has released the key; the
--            caller inserts the new message and then calls vtq._supersede
--   writes   vtq.<queue>
--   index    _<queue>_held, _taken_pk
-- A send that only skips locks nothing, unless the message that has the key has expired. A row is changed only if it is
-- still as it was read. Otherwise the function checks again.
CREATE OR REPLACE FUNCTION vtq._take_unique(
    queue text,
    unique_key text,
    on_conflict text,
    message jsonb,
    headers jsonb,
    delay interval,
    max_wait interval,
    unique_kind text DEFAULT NULL,
    visible_at timestamptz DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    retry_until timestamptz DEFAULT NULL
)
RETURNS TABLE (msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz;
    holder record;
    -- Whether the key's holder was delivered, and must therefore release the key to the new message.
    must_yield boolean;
    is_available boolean;
    reserver bigint;
    due timestamptz;
    changed_ct bigint;
BEGIN
    LOOP
        at := clock_timestamp();
        holder := NULL;
        EXECUTE format($sql$
            SELECT m.msg_id, m.read_ct, m.vt, m.ready_at, m.enqueued_at, m.unique_until, m.debounce_until, m.arrives_at,
                vtq._is_in_flight(m, $2) AS is_in_flight, vtq._deadline(m) <= $2 AS is_expired,
                vtq._was_delivered(m) AS was_delivered, vtq._is_head(m) OR m.arrives_at <= $2 AS has_turn,
                vtq._step_run(m) AS run, vtq._is_held_back(m) AS is_held_back,
                vtq._is_waiting(m) AND NOT vtq._is_group(m.lane) AS awaits_slot
            FROM vtq.%1$I AS m
            WHERE m.unique_key = $1 AND vtq._holds_key(m) AND vtq._kinds_conflict(m.unique_kind, $3)
            LIMIT 1
        $sql$, queue) INTO holder USING unique_key, at, unique_kind;
        msg_id := holder.msg_id;
        -- A job that has been suspended is half done, so it keeps its key and its payload as if it were in flight.
        IF (on_conflict = 'replace' OR holder.unique_until = 'started') AND NOT holder.is_in_flight AND holder.is_expired IS NOT TRUE THEN
            holder.is_in_flight := vtq._last_parked_ct(queue, msg_id, holder.run) IS NOT NULL;
        END IF;
        -- A move resets read_ct, and a signal can arrive early. No step may pass to a new payload.
        IF on_conflict = 'replace' AND NOT holder.is_in_flight AND NOT holder.was_delivered THEN
            holder.was_delivered := holder.run <> vtq._position_at(holder.enqueued_at)
                OR vtq._has_any_step(queue, msg_id);
        END IF;
        must_yield := holder.was_delivered AND (holder.unique_until = 'started' OR on_conflict = 'replace');
        is_available := msg_id IS NULL OR (must_yield OR holder.is_expired) AND NOT holder.is_in_flight;
        IF is_available THEN
            -- An older copy may have succeeded while the holder was queued, and reserved the key.
            SELECT max(t.msg_id) INTO reserver FROM vtq._taken AS t
            WHERE vtq._reserves_key(t, _take_unique.queue, _take_unique.unique_key, at)
                AND vtq._kinds_conflict(t.unique_kind, _take_unique.unique_kind);
        END IF;
        IF is_available AND reserver IS NOT NULL THEN
            msg_id := reserver;
            EXIT;
        ELSIF msg_id IS NULL THEN
            RETURN;
        ELSIF is_available THEN
            -- The holder releases its key to the new message. If it has already run, it does not take the new payload:
            -- it leaves the queue, and the new message gets its own attempts. If it has expired, it will not run again,
            -- and a sweep moves it to the dead letters.
            outcome := CASE WHEN holder.is_expired IS NOT TRUE THEN 'superseded' END;
            EXECUTE format(
                'UPDATE vtq.%I AS m SET is_key_free = true'
                ' WHERE m.msg_id = $1 AND m.read_ct = $2 AND m.vt = $3 AND NOT m.is_key_free', queue
            ) USING msg_id, holder.read_ct, holder.vt;
            CONTINUE WHEN outcome IS NULL;
        ELSIF on_conflict = 'replace' AND NOT holder.is_in_flight THEN
            outcome := 'replaced';
            due := vtq._replacement_due(
                coalesce(at + delay, visible_at, CASE WHEN holder.is_held_back THEN at END),
                coalesce(holder.debounce_until, holder.enqueued_at + max_wait), holder.ready_at, at
            );
            -- A message in a lane is due when its turn comes. A delay can postpone it only before it is admitted.
            EXECUTE format($sql$
                UPDATE vtq.%1$I AS m
                SET message = $4, headers = vtq._member_headers(vtq._awaited_headers($5, m.is_awaited), m.batch_id),
                    ready_at = CASE WHEN NOT vtq._awaits_turn(m) THEN coalesce($6, m.ready_at) ELSE m.ready_at END,
                    vt = CASE WHEN NOT vtq._awaits_turn(m) THEN coalesce($6, m.vt) ELSE m.vt END,
                    arrives_at = CASE WHEN m.arrives_at IS NOT NULL THEN coalesce($6, m.arrives_at) END,
                    debounce_until = coalesce(m.debounce_until, m.enqueued_at + $7),
                    expires_at = coalesce($9, m.expires_at), retry_until = coalesce($10, m.retry_until),
                    started_read_ct = -(EXISTS (SELECT FROM vtq.%1$I AS o WHERE o.unique_key = m.unique_key AND o.is_key_free))::integer
                WHERE m.msg_id = $1 AND m.read_ct = $2 AND m.vt = $3 AND NOT m.is_key_free AND m.arrives_at IS NOT DISTINCT FROM $8
            $sql$, queue) USING msg_id, holder.read_ct, holder.vt, message, headers, due, max_wait, holder.arrives_at, expires_at, retry_until;
        ELSE
            EXIT;
        END IF;
        GET DIAGNOSTICS changed_ct = ROW_COUNT;
        IF changed_ct > 0 THEN
            IF outcome = 'replaced' THEN
                PERFORM vtq._forget_other_sender(queue, msg_id);
            END IF;
            IF outcome = 'replaced' AND due > at AND holder.has_turn THEN
                PERFORM vtq._give_up_turn(queue, ARRAY[msg_id]);
            END IF;
            IF outcome = 'replaced' AND due < coalesce(holder.arrives_at, nullif(holder.ready_at, 'infinity')) THEN
                -- Workers have set their timers to the later time.
                PERFORM vtq._notify(queue);
                PERFORM vtq._lower_arrival_floor(queue, due) WHERE holder.arrives_at IS NOT NULL;
            ELSIF outcome = 'replaced' AND holder.awaits_slot THEN
                -- A head that ends before the commit skips this message, and a read has to promote it.
                PERFORM vtq._notify(queue);
            END IF;
            RETURN NEXT;
            RETURN;
        END IF;
    END LOOP;
    outcome := 'skipped';
    RETURN NEXT;
END;
$$;

-- vtq._kindless_index: the unique index of releases before 0.8.0, if the upgrade has not dropped it yet.
-- Until then, the queue cannot store one key for several kinds.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._kindless_index(queue text)
RETURNS regclass LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT to_regclass('vtq.' || quote_ident('_' || queue || '_unique')) $$;

-- vtq._keeps_key: a short test that accepts most holders of a key for which vtq._take_unique skips a send, and no other.
--   m        the holder. The send's on_conflict is skip
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._keeps_key(m anyelement)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT vtq._deadline(m) IS NULL AND (m.unique_until = 'done' OR NOT vtq._was_delivered(m)) $$;

-- vtq._may_have_former_holders: whether a queue can have a message that has released its key, or a row in vtq._taken.
--   taken_size, freed_size   the sizes of vtq._taken and of the index _<queue>_freed; null if that is missing
-- It is much faster than a query. An index that has only its first page has never had an entry.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._may_have_former_holders(taken_size bigint, freed_size bigint)
RETURNS boolean LANGUAGE sql STABLE PARALLEL SAFE
AS $$ SELECT taken_size > 0 OR (freed_size = current_setting('block_size')::bigint) IS NOT TRUE $$;

-- vtq._reserves_key: whether a row t of vtq._taken keeps a key from being sent at this time, because of unique_for.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._reserves_key(t anyelement, queue text, unique_key text, at timestamptz)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT t.queue = queue AND t.unique_key = unique_key AND t.until > at $$;

-- vtq._retake_key: restores the unique key of a started message that will run again, unless a newer copy supersedes it.
--   queue    queue name
--   msg_id   the message, locked by the caller; its lease has ended and its key is free
--   returns  'superseded' if a newer copy supersedes it; otherwise null
--   writes   vtq.<queue>, vtq.<queue>_archive, vtq.<queue>_attempts
--   index    primary key, _<queue>_held
--   raises   40001
CREATE OR REPLACE FUNCTION vtq._retake_key(queue text, msg_id bigint)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    key text;
    newer bigint;
BEGIN
    EXECUTE format('SELECT m.unique_key FROM vtq.%I AS m WHERE m.msg_id = $1', queue) INTO key USING msg_id;
    IF vtq._try_retake_keys(queue, ARRAY[msg_id]) THEN
        RETURN NULL;
    END IF;
    newer := vtq._superseder(queue, msg_id, key);
    IF newer IS NULL THEN
        -- The key stays free, so a read checks again for a newer copy.
        RETURN NULL;
    END IF;
    PERFORM vtq._supersede(queue, msg_id, newer);
    RETURN 'superseded';
END;
$$;

-- vtq._try_retake_keys: makes messages hold their unique keys again, if each of them is the newest copy.
--   queue    queue name
--   msg_ids  messages locked by the caller, whose keys are free
--   returns  whether they all hold their keys now. Otherwise nothing has changed
--   writes   vtq.<queue>
--   index    primary key, _<queue>_held
--   raises   40001 if a transaction that this one cannot see has taken a key
-- If an open transaction has sent one of the keys, this waits for it: a newer copy exists only if that transaction commits.
CREATE OR REPLACE FUNCTION vtq._try_retake_keys(queue text, msg_ids bigint[])
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    has_newer boolean;
    find_newer text := format(
        'SELECT bool_or(vtq._superseder($2, m.msg_id, m.unique_key) IS NOT NULL) FROM vtq.%I AS m WHERE m.msg_id = ANY ($1)', queue
    );
BEGIN
    EXECUTE format('UPDATE vtq.%I AS m SET is_key_free = false WHERE m.msg_id = ANY ($1)', queue) USING msg_ids;
    -- No copy can be sent from here on. But one may have started earlier, and released the key.
    EXECUTE find_newer INTO has_newer USING msg_ids, queue;
    -- An old snapshot may not show such a copy.
    IF has_newer OR current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RAISE EXCEPTION USING ERRCODE = 'VT999';
    END IF;
    -- This subtransaction is kept even above the limit, because a sender can take the key at any moment.
    PERFORM vtq._reserve_subtransactions();
    RETURN true;
EXCEPTION
    WHEN SQLSTATE 'VT999' THEN
        RETURN false;
    WHEN unique_violation THEN
        EXECUTE find_newer INTO has_newer USING msg_ids, queue;
        IF NOT has_newer THEN
            PERFORM vtq._require_new_snapshot(queue);
        END IF;
        RETURN false;
END;
$$;

-- vtq._retake_keys: vtq._retake_key for a batch, in one subtransaction unless a sender takes a key concurrently.
--   queue    queue name
--   msg_ids  messages locked by the caller. Those that are leased, still have their key or have left it are ignored
--   returns  the msg_ids of those that were superseded
--   index    primary key, _<queue>_held
CREATE OR REPLACE FUNCTION vtq._retake_keys(queue text, msg_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    freed record;
BEGIN
    EXECUTE format($sql$
        SELECT array_agg(f.msg_id) FILTER (WHERE NOT f.is_superseded) AS newest, array_agg(f.msg_id) FILTER (WHERE f.is_superseded) AS others
        FROM (
            SELECT m.msg_id, vtq._is_superseded(m, $2) AS is_superseded FROM vtq.%I AS m
            WHERE m.msg_id = ANY ($1) AND m.is_key_free AND NOT vtq._is_leased(m) AND NOT vtq._has_left_key(m)
            OFFSET 0
        ) AS f
    $sql$, queue) INTO freed USING msg_ids, queue;
    IF freed.newest IS NOT NULL AND NOT vtq._try_retake_keys(queue, freed.newest) THEN
        freed.others := freed.others || freed.newest;
    END IF;
    RETURN ARRAY(SELECT o.msg_id FROM unnest(freed.others) AS o (msg_id) WHERE vtq._retake_key(queue, o.msg_id) = 'superseded');
END;
$$;

-- vtq._supersede: moves a message to the archive, marked as superseded by a newer copy.
--   queue    queue name
--   msg_id   the message, locked by the caller
--   newer    the msg_id of the newer copy
--   writes   vtq.<queue>, vtq.<queue>_archive, vtq.<queue>_attempts; also in a queue that keeps no archive of successes
--   index    primary keys
CREATE OR REPLACE FUNCTION vtq._supersede(queue text, msg_id bigint, newer bigint)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    gone record;
BEGIN
    IF (SELECT q.archive_until FROM vtq._queue AS q WHERE q.queue = _supersede.queue) <= at THEN
        PERFORM vtq._archive_ahead(queue);
    END IF;
    EXECUTE format($sql$
        WITH removed AS (
            DELETE FROM vtq.%1$I AS m
            WHERE m.msg_id = $1
            RETURNING m.msg_id, m.enqueued_at, m.last_read_at, m.read_ct, m.refunded_ct, m.priority, m.unique_key,
                m.unique_kind, m.group_key, m.exclusive_key, m.max_attempts, m.policy, m.headers, m.message, vtq._removal_of(m) AS removal
        ),
        archived AS (%2$s)
        SELECT r.read_ct, r.removal FROM removed AS r
    $sql$, queue, vtq._archive_insert_v2(queue, '$2', superseded_by => '$3')) INTO gone USING msg_id, at, newer;
    IF vtq._has_effects(gone.removal) THEN
        PERFORM vtq._after_removal(queue, ARRAY[gone.removal], 'superseded');
    END IF;
    IF gone.read_ct > 0 THEN
        -- The record of the last delivery may contain the due time of a retry, which will not happen now.
        EXECUTE format($sql$
            UPDATE vtq.%1$I AS a
            SET vt = NULL, reason = concat_ws(': ', a.reason, format('superseded by message %%s', $3::text))
            WHERE a.msg_id = $1 AND a.read_ct = $2
        $sql$, queue || '_attempts') USING msg_id, gone.read_ct, newer;
    END IF;
END;
$$;

-- vtq._superseder: the newer copy that supersedes a message, so that the message must not run again.
--   queue .. unique_key   of a message that does not hold its key
--   unique_kind   the message's unique_kind, if it is not queued
--   returns  the msg_id of a newer copy that is queued, has succeeded or was moved; null if there is none
--   index    _<queue>_held, _<queue>_freed, _taken_pk
-- An ack removes a queued copy and may record its key in vtq._taken, so one statement checks both tables.
CREATE OR REPLACE FUNCTION vtq._superseder(queue text, msg_id bigint, unique_key text, unique_kind text DEFAULT NULL)
RETURNS bigint
LANGUAGE plpgsql
STABLE
PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    newer bigint;
BEGIN
    EXECUTE format($sql$
        SELECT max(n.msg_id)
        FROM (
            SELECT w.msg_id, w.unique_kind FROM vtq.%1$I AS w
            WHERE w.unique_key = $1 AND vtq._holds_key(w) AND w.msg_id > $2
            UNION ALL
            SELECT f.msg_id, f.unique_kind FROM vtq.%1$I AS f WHERE f.unique_key = $1 AND f.is_key_free AND f.msg_id > $2
            UNION ALL
            SELECT t.msg_id, t.unique_kind FROM vtq._taken AS t WHERE t.queue = $3 AND t.unique_key = $1 AND t.msg_id > $2 AND t.is_final
        ) AS n
        WHERE coalesce(
            (SELECT vtq._kinds_conflict(n.unique_kind, m.unique_kind) AND NOT vtq._has_left_key(m) FROM vtq.%1$I AS m WHERE m.msg_id = $2),
            vtq._kinds_conflict(n.unique_kind, $4)
        )
    $sql$, queue) INTO newer USING unique_key, msg_id, queue, unique_kind;
    RETURN newer;
END;
$$;

-- vtq._local_key: tags a key that vtq makes itself as local: every shard accepts it, and it is unique per shard.
CREATE OR REPLACE FUNCTION vtq._local_key(key text)
RETURNS text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN CASE WHEN to_regclass('vtq._shard') IS NULL THEN key ELSE '{vtq_local}' || key END;
END;
$$;

-- vtq._was_superseded: whether vtq._supersede has marked a row a of vtq.<queue>_attempts.
-- It removes the due time, and adds a reason. Any other row without a due time has expired, or has at most a code of vtq._reasons.
CREATE OR REPLACE FUNCTION vtq._was_superseded(a anyelement)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog
AS $$
    SELECT a.vt IS NULL AND a.outcome <> 'expired' AND (a.reason NOT IN (SELECT r.reason FROM vtq._reasons() AS r)) IS TRUE
$$;

-- vtq._key_conflict: the message that keeps a stored message with a unique key from entering a queue.
--   queue, unique_key, unique_kind   the key
--   origin   as in vtq._enqueue
--   own_id   the message's ID in this queue; null if it has none yet
--   returns  that message's msg_id; null if there is none
--   index    _<queue>_held, _<queue>_freed, _taken_pk
-- A restored message yields to newer copies, even completed ones, and to the key's holder. Any other message yields to
-- every queued copy, because its payload may be older than theirs whatever the IDs say. All yield to a reserved key.
CREATE OR REPLACE FUNCTION vtq._key_conflict(queue text, unique_key text, origin text, own_id bigint, unique_kind text DEFAULT NULL)
RETURNS bigint
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    queued record;
    recorded record;
BEGIN
    EXECUTE format($sql$
        SELECT (
            SELECT m.msg_id FROM vtq.%1$I AS m
            WHERE m.unique_key = $1 AND vtq._holds_key(m) AND vtq._kinds_conflict(m.unique_kind, $2) AND m.msg_id IS DISTINCT FROM $3
            LIMIT 1
        ) AS holder, (
            SELECT m.msg_id FROM vtq.%1$I AS m
            WHERE m.unique_key = $1 AND m.is_key_free AND vtq._kinds_conflict(m.unique_kind, $2) AND m.msg_id IS DISTINCT FROM $3
            LIMIT 1
        ) AS released
    $sql$, queue) INTO queued USING unique_key, unique_kind, own_id;
    SELECT max(t.msg_id) FILTER (WHERE t.until > clock_timestamp()) AS reserver, bool_or(t.is_final) AS has_final INTO recorded
    FROM vtq._taken AS t
    WHERE t.queue = _key_conflict.queue AND t.unique_key = _key_conflict.unique_key
        AND vtq._kinds_conflict(t.unique_kind, _key_conflict.unique_kind);
    RETURN coalesce(queued.holder, recorded.reserver, CASE
        WHEN origin <> 'restored' THEN queued.released
        WHEN queued.released IS NOT NULL OR recorded.has_final THEN vtq._superseder(queue, own_id, unique_key, unique_kind)
    END);
END;
$$;

-- vtq._may_conflict_sql: a condition that is false for most keys without a vtq._key_conflict, and that needs no plan for each row.
--   queue    the queue that the messages enter
--   key, own_id   SQL for the arguments of that function
--   returns  SQL; 'true' for a role that may not read the tables, which it needs only for messages with a key
CREATE OR REPLACE FUNCTION vtq._may_conflict_sql(queue text, key text, own_id text DEFAULT 'NULL')
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE WHEN has_table_privilege(to_regclass(format('vtq.%I', $1)), 'SELECT') AND has_table_privilege('vtq._taken', 'SELECT') THEN format($sql$(
        (SELECT true FROM vtq.%1$I AS held WHERE held.unique_key = %2$s AND vtq._holds_key(held) LIMIT 1)
        OR (SELECT true FROM vtq.%1$I AS released WHERE released.unique_key = %2$s AND released.is_key_free LIMIT 1)
        OR (
            SELECT true FROM vtq._taken AS taken
            WHERE taken.queue = %1$L AND taken.unique_key = %2$s AND (taken.until > statement_timestamp() OR taken.msg_id > %3$s)
            LIMIT 1
        )
    ) IS TRUE$sql$, $1, $2, $3) ELSE 'true' END
$$;

-- vtq._check_reentered_keys: checks stored messages for conflicts again, now that they hold their unique keys.
--   queue, origin   as in vtq._enqueue
--   keys, msg_ids, kinds   of the messages, paired by position; nulls are ignored
--   writes   vtq._taken
--   raises   unique_violation if a copy was sent and started since the caller's check; 40001
-- A redrive resets the history of a key. The operator has asked for the dead letter to run, so newer copies that
-- have succeeded no longer supersede it.
CREATE OR REPLACE FUNCTION vtq._check_reentered_keys(queue text, keys text[], msg_ids bigint[], origin text, kinds text[] DEFAULT NULL)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    has_conflict boolean;
BEGIN
    IF origin = 'restored' AND NOT vtq._sees_all() THEN
        RAISE EXCEPTION 'messages of queue "%" with a unique_key cannot be restored: newer copies may have been sent since this transaction began', queue
            USING ERRCODE = '40001', HINT = 'Use READ COMMITTED, or retry the transaction.';
    END IF;
    -- Only a key with a copy that has released it, or with a record, can have a conflict.
    EXECUTE format($sql$
        SELECT bool_or(vtq._key_conflict($3, e.key, $4, e.msg_id, e.kind) IS NOT NULL)
        FROM unnest($1, $2, $5) AS e (key, msg_id, kind)
        WHERE e.msg_id IS NOT NULL AND (
            (SELECT true FROM vtq.%I AS m WHERE m.unique_key = e.key AND m.is_key_free LIMIT 1)
            OR (SELECT true FROM vtq._taken AS t WHERE t.queue = $3 AND t.unique_key = e.key AND t.is_final LIMIT 1)
        )
    $sql$, queue) INTO has_conflict USING keys, msg_ids, queue, origin, kinds;
    IF has_conflict THEN
        RAISE unique_violation USING MESSAGE = format('a unique_key of queue "%s" was taken concurrently', queue);
    ELSIF origin = 'redriven' AND EXISTS (
        SELECT FROM vtq._taken AS t WHERE t.queue = _check_reentered_keys.queue AND t.unique_key = ANY (keys) AND t.is_final
    ) THEN
        UPDATE vtq._taken AS t SET is_final = false
        FROM unnest(keys, msg_ids, kinds) AS e (key, msg_id, kind)
        WHERE t.queue = _check_reentered_keys.queue AND t.unique_key = ANY (keys) AND t.unique_key = e.key AND t.msg_id > e.msg_id
            AND vtq._kinds_conflict(t.unique_kind, e.kind);
    END IF;
END;
$$;

-- vtq._replacement_due: when a replaced message is due; null if the send does not change that.
--   wanted   the time that the send gives
--   latest   the limit of max_wait
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._replacement_due(wanted timestamptz, latest timestamptz, ready_at timestamptz, at timestamptz)
RETURNS timestamptz LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT CASE WHEN wanted IS NULL THEN NULL WHEN least(wanted, latest) > at THEN least(wanted, latest) ELSE least(ready_at, at) END $$;
