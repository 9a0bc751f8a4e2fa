-- The limits of a queue: max_in_flight, rate and key_rate.

-- vtq._take_quota: how many messages a read may deliver within the queue's limits.
--   queue    queue name
--   wanted   how many the read asks for
--   at       now
--   returns  allowed: 0 to wanted. Also 0 while another session's read of this queue is uncommitted, because its leases are not
--            visible yet · the others are for vtq._use_quota
-- The reads of a queue with max_in_flight take turns, and each records the leased messages for the next. So a read finds them
-- by primary key. It searches the queue instead if the options have changed, and once per second. That finds the leases of reads
-- to which the limit did not apply.
CREATE OR REPLACE FUNCTION vtq._take_quota(
    queue text,
    wanted integer,
    at timestamptz,
    OUT allowed integer,
    OUT leased_ids bigint[],
    OUT searched_at timestamptz,
    OUT options_version text
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_variable
DECLARE
    setting record;
    bucket vtq._rate;
    is_complete boolean;
    leases record;
BEGIN
    allowed := 0;
    IF NOT pg_try_advisory_xact_lock(hashtextextended('vtq.limit.' || queue, 0)) THEN
        RETURN;
    END IF;
    allowed := wanted;
    SELECT q.priorities, q.max_in_flight, q.rate_limit, q.rate_interval, q.xmin::text || q.ctid::text AS version INTO setting
    FROM vtq._queue AS q WHERE q.queue = queue;
    IF setting.rate_limit IS NOT NULL OR has_table_privilege('vtq._rate', 'SELECT') THEN
        SELECT r.* INTO bucket FROM vtq._rate AS r WHERE r.queue = queue AND r.lane = '';
        IF NOT FOUND AND vtq._is_durable_rate(setting.rate_interval) THEN
            bucket.used_until := vtq._restore_bucket(queue, '');
        END IF;
    END IF;
    IF setting.max_in_flight IS NOT NULL THEN
        options_version := setting.version;
        is_complete := coalesce(bucket.options_version = options_version AND bucket.searched_at BETWEEN at - interval '1 s' AND at, false);
        leases := vtq._find_leases(queue, bucket.leased_ids, CASE WHEN NOT is_complete THEN setting.priorities END, at);
        leased_ids := leases.msg_ids;
        allowed := least(allowed, setting.max_in_flight - leases.in_flight_ct);
        IF is_complete THEN
            searched_at := bucket.searched_at;
        ELSIF vtq._all_readers_record(queue) THEN
            searched_at := at;
        END IF;
    END IF;
    IF setting.rate_limit IS NOT NULL THEN
        IF bucket.used_until > at + setting.rate_interval THEN
            -- The bucket is more than empty: the interval was shortened, or the clock was set back. Reset it to empty,
            -- so that it refills from now on.
            bucket.used_until := at + setting.rate_interval;
            UPDATE vtq._rate AS r SET used_until = bucket.used_until WHERE r.queue = queue AND r.lane = '';
            PERFORM vtq._save_bucket(queue, '', bucket.used_until) WHERE vtq._is_durable_rate(setting.rate_interval);
        END IF;
        allowed := least(allowed, setting.rate_limit - ceil(
            extract(epoch FROM greatest(bucket.used_until, at) - at) / extract(epoch FROM setting.rate_interval) * setting.rate_limit
        )::integer);
    END IF;
    allowed := greatest(allowed, 0);
END;
$$;

-- vtq._use_quota: records the messages that a read has leased, and takes a token from the queue's rate bucket for each.
--   queue    queue name
--   msg_ids  the messages; none changes nothing
--   leased_ids, searched_at, options_version   from vtq._take_quota, whose lock the caller holds
--   at       now
--   writes   vtq._rate, vtq._durable_rate
-- A reader under REPEATABLE READ cannot see leases taken since its transaction began, and would exceed the limit. Because all
-- readers write one row, that reader fails with 40001 instead.
CREATE OR REPLACE FUNCTION vtq._use_quota(
    queue text,
    msg_ids bigint[],
    leased_ids bigint[],
    searched_at timestamptz,
    options_version text,
    at timestamptz
)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
#variable_conflict use_column
DECLARE
    duration interval;
    period interval;
    used timestamptz;
BEGIN
    IF (cardinality(msg_ids) > 0) IS NOT TRUE THEN
        RETURN;
    END IF;
    SELECT q.rate_interval / q.rate_limit * cardinality(msg_ids), q.rate_interval INTO duration, period
    FROM vtq._queue AS q WHERE q.queue = _use_quota.queue;
    -- A role whose privileges were granted by hand may lack those on vtq._rate, which only a rate limit requires.
    IF duration IS NULL AND NOT vtq._may_record_leases(current_user) THEN
        RETURN;
    END IF;
    duration := coalesce(duration, '0');
    INSERT INTO vtq._rate AS r (queue, lane, used_until, leased_ids, searched_at, options_version)
    VALUES (
        _use_quota.queue, '', at + duration, CASE WHEN _use_quota.options_version IS NOT NULL THEN _use_quota.leased_ids || msg_ids END,
        _use_quota.searched_at, _use_quota.options_version
    )
    ON CONFLICT (queue, lane) DO UPDATE
    SET used_until = greatest(r.used_until, at) + duration, leased_ids = excluded.leased_ids, searched_at = excluded.searched_at,
        options_version = excluded.options_version
    RETURNING r.used_until INTO used;
    IF vtq._is_durable_rate(period) THEN
        PERFORM vtq._save_bucket(queue, '', used);
    END IF;
END;
$$;

-- vtq._all_readers_record: whether every role that may lease a queue's messages also records its leases.
--   queue    queue name
CREATE OR REPLACE FUNCTION vtq._all_readers_record(queue text)
RETURNS boolean
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT bool_and(vtq._may_record_leases(CASE a.grantee WHEN 0 THEN 'public' ELSE pg_get_userbyid(a.grantee) END))
    FROM pg_catalog.pg_class AS c
    CROSS JOIN LATERAL aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) AS a
    WHERE c.oid = to_regclass(format('vtq.%I', $1)) AND a.privilege_type = 'UPDATE'
$$;

-- vtq._may_record_leases: whether a role has the privileges that vtq._use_quota needs.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._may_record_leases(role name)
RETURNS boolean LANGUAGE sql STABLE
AS $$
    SELECT has_table_privilege(role, 'vtq._rate', 'SELECT') AND has_table_privilege(role, 'vtq._rate', 'INSERT')
        AND has_table_privilege(role, 'vtq._rate', 'UPDATE')
$$;

-- vtq._find_leases: the leased messages of a queue.
--   queue       queue name
--   known_ids   the messages to check; may be null
--   priorities  the levels to search for others; null: none
--   at          now
--   returns  msg_ids: they include expired leases, which their holders may still extend · in_flight_ct: the unexpired ones
--   index    primary key, _<queue>_line
-- Leased messages are at the front of the queue, so only the first 10000 of each level are searched, as in a sweep.
CREATE OR REPLACE FUNCTION vtq._find_leases(
    queue text,
    known_ids bigint[],
    priorities smallint[],
    at timestamptz,
    OUT msg_ids bigint[],
    OUT in_flight_ct integer
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
BEGIN
    IF priorities IS NOT NULL THEN
        EXECUTE format($sql$
            SELECT $4 || array_agg(f.msg_id)
            FROM unnest($1) AS p (priority)
            CROSS JOIN LATERAL (
                SELECT m.msg_id, vtq._is_leased(m) AS is_leased FROM vtq.%I AS m
                WHERE m.priority = p.priority AND m.ready_at BETWEEN vtq._low_water_at($3, p.priority) AND $2
                ORDER BY m.ready_at, m.msg_id LIMIT 10000
            ) AS f
            WHERE f.is_leased
        $sql$, queue) INTO known_ids USING vtq._levels_in_use(queue, priorities), at, queue, known_ids;
    END IF;
    -- The subquery hides the array from the planner, which would estimate each element.
    EXECUTE format($sql$
        SELECT array_agg(m.msg_id), count(*) FILTER (WHERE m.vt > $2) FROM vtq.%I AS m
        WHERE m.msg_id = ANY ((SELECT $1)::bigint[]) AND vtq._is_leased(m)
    $sql$, queue) INTO msg_ids, in_flight_ct USING known_ids, at;
END;
$$;

-- vtq._count_in_flight: how many messages of a queue are in flight, among the first 10000 of each level.
--   queue    queue name
--   setting  the queue's catalogue row
--   at       now
CREATE OR REPLACE FUNCTION vtq._count_in_flight(queue text, setting vtq._queue, at timestamptz)
RETURNS integer
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT l.in_flight_ct FROM vtq._find_leases($1, NULL, ($2).priorities, $3) AS l
$$;

-- vtq._next_token: when the queue's rate limit allows the next message.
--   setting  the queue's catalogue row, with a rate set
--   at       now
--   returns  a timestamp, now at the earliest; null: the bucket is full
CREATE OR REPLACE FUNCTION vtq._next_token(setting vtq._queue, at timestamptz)
RETURNS timestamptz
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT greatest(at, least(r.used_until, at + (setting).rate_interval) - (setting).rate_interval + (setting).rate_interval / (setting).rate_limit)
    FROM vtq._rate AS r
    WHERE r.queue = (setting).queue AND r.lane = '' AND r.used_until > at
$$;

-- vtq._key_slot: takes a token from a lane's rate bucket, and returns when the lane's next message may run.
--   queue    queue name
--   lane     the lane
--   at       now
--   returns  at, or the later time from which the rate allows one more message; null while another open transaction
--            has taken a token
--   writes   vtq._rate and vtq._durable_rate, where the queue has a key_rate
-- That other transaction may belong to a handler and stay open for a minute after recording its outcome. Other outcomes
-- must not wait for it, so a later read promotes the lane's next message.
CREATE OR REPLACE FUNCTION vtq._key_slot(queue text, lane text, at timestamptz)
RETURNS timestamptz
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
#variable_conflict use_column
DECLARE
    setting record;
    used timestamptz;
BEGIN
    SELECT q.key_rate_limit AS ct, q.key_rate_interval AS duration,
        -- The latest valid used_until: each head may have taken a token in advance. A later value means that the
        -- interval was shortened, or the clock was set back.
        at + q.key_rate_interval + q.key_rate_interval / q.key_rate_limit * q.exclusive_limit AS latest
    INTO setting
    FROM vtq._queue AS q WHERE q.queue = _key_slot.queue;
    IF setting.ct IS NULL THEN
        RETURN at;
    END IF;
    PERFORM FROM vtq._rate AS r WHERE r.queue = _key_slot.queue AND r.lane = _key_slot.lane
    FOR UPDATE SKIP LOCKED;
    IF NOT FOUND AND (
        EXISTS (SELECT FROM vtq._rate AS r WHERE r.queue = _key_slot.queue AND r.lane = _key_slot.lane)
        -- A row that another transaction is just adding cannot be seen, so there is a lock for that. Only the first
        -- token of a lane takes it.
        OR NOT pg_try_advisory_xact_lock(hashtextextended('vtq.rate.' || queue || '.' || lane, 0))
    ) THEN
        RETURN NULL;
    ELSIF NOT FOUND AND vtq._is_durable_rate(setting.duration) THEN
        PERFORM vtq._restore_bucket(queue, lane);
    END IF;
    INSERT INTO vtq._rate AS r (queue, lane, used_until)
    VALUES (_key_slot.queue, _key_slot.lane, at + setting.duration / setting.ct)
    ON CONFLICT (queue, lane) DO UPDATE
    SET used_until = greatest(least(r.used_until, setting.latest), _key_slot.at) + setting.duration / setting.ct
    RETURNING r.used_until INTO used;
    IF vtq._is_durable_rate(setting.duration) THEN
        PERFORM vtq._save_bucket(queue, lane, used);
    END IF;
    RETURN greatest(at, used - setting.duration);
END;
$$;

-- vtq._key_token_at: when a lane's rate allows a message that has not taken its token yet. It predicts vtq._key_slot.
--   setting  the queue's catalogue row, with a key_rate set
--   nth      1 for the next such message of the lane, 2 for the one after it, and so on
--   at       now
--   returns  a timestamp, now at the earliest
CREATE OR REPLACE FUNCTION vtq._key_token_at(setting vtq._queue, lane text, nth bigint, at timestamptz)
RETURNS timestamptz
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    spacing CONSTANT interval := setting.key_rate_interval / setting.key_rate_limit;
    used timestamptz;
BEGIN
    -- A role whose privileges were granted by hand may lack this one.
    IF has_table_privilege('vtq._rate', 'SELECT') THEN
        SELECT least(r.used_until, at + setting.key_rate_interval + spacing * setting.exclusive_limit) INTO used
        FROM vtq._rate AS r WHERE r.queue = setting.queue AND r.lane = _key_token_at.lane;
    END IF;
    RETURN greatest(at, greatest(used, at) + spacing * nth - setting.key_rate_interval);
END;
$$;

-- vtq._shorten_key_waits: brings forward messages that were delayed by the queue's previous key_rate.
--   queue    queue name
--   writes   vtq.<queue>: heads that have never been delivered become due within the interval of the current key_rate,
--            or now if there is none
--   index    _<queue>_line
-- Only the next 10000 messages to become due in each level are checked.
CREATE OR REPLACE FUNCTION vtq._shorten_key_waits(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    at timestamptz := clock_timestamp();
    setting record;
    changed_ct bigint;
BEGIN
    SELECT q.priorities, coalesce(q.key_rate_interval, '0') AS longest INTO setting
    FROM vtq._queue AS q WHERE q.queue = _shorten_key_waits.queue;
    EXECUTE format($sql$
        UPDATE vtq.%1$I AS m
        SET ready_at = $3, vt = $3
        WHERE m.ctid = ANY (ARRAY(
            SELECT d.tid
            FROM unnest($1) AS l (priority)
            CROSS JOIN LATERAL (
                SELECT w.ctid AS tid, w.ready_at, w.lane IS NOT NULL AND w.read_ct = 0 AND w.unique_key IS NULL AS waits_for_rate
                FROM vtq.%1$I AS w
                -- The upper bound ends the scan before the messages that await their turn.
                WHERE w.priority = l.priority AND w.ready_at > $2 AND w.ready_at < $2 + interval '100000 years'
                ORDER BY w.ready_at, w.msg_id
                LIMIT 10000
            ) AS d
            WHERE d.waits_for_rate AND d.ready_at > $3
        )) AND m.read_ct = 0 AND m.ready_at > $3
    $sql$, queue) USING setting.priorities, at, at + setting.longest;
    GET DIAGNOSTICS changed_ct = ROW_COUNT;
    IF changed_ct = 0 THEN
        -- vtq.set_defaults calls this for every queue. Rolling back releases the locks of those that did not change.
        RAISE EXCEPTION USING ERRCODE = 'VT999';
    END IF;
EXCEPTION WHEN SQLSTATE 'VT999' THEN
END;
$$;
