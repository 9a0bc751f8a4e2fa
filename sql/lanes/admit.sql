-- Messages that share a group or an exclusive key wait in a lane: how they get into it.
-- What stands in braces is put in for each queue: see sql/queue/own.sql.
--
-- Two columns say how far a message of a lane has come. The conditions here and in promote.sql test for these stages:
--
--   stage      arrives_at       ready_at     next step
--   arriving   when it is due   infinity     a read admits it: admit, admit_groups
--   waiting    null             infinity     it becomes a head when one ends (promote) or is missing (fill)
--   head       null             an instant   it is in the line, and is read and settled like any other message
--
-- A group has one head at the most, an exclusive key as many as the queue's exclusive_limit.

-- vtq._lane: the lane that a message waits its turn in.
--   group_key      the message's group
--   exclusive_key  or its key of which only so many run at once
--   returns  null for a message that waits for no other
-- A plain SQL expression without SET, so that the planner folds it into what uses it.
CREATE OR REPLACE FUNCTION vtq._lane(group_key text, exclusive_key text)
RETURNS text
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
AS $$
    SELECT coalesce('g:' || group_key, 'x:' || exclusive_key)
$$;

-- vtq._create_admit: builds a queue's own admit, which lets arrived messages take their place in their lanes.
--   queue    queue name, checked
--   writes   the function vtq."_<queue>.admit"(); vtq._queue is read, vtq.<queue> written
-- A message with a group_key or an exclusive_key is sent with ready_at = infinity, so that no reader walks past it. It
-- arrives when it is due, and the next read admits it to its lane. The first message of a free lane becomes its head
-- and goes into the line. The others wait, still at infinity, until the end of the head promotes them
-- (vtq._create_promote).
-- So reads find heads only, and a million waiting messages cost them nothing. The order in a lane is that of the
-- commits as the admission sees them: by msg_id, and behind what was admitted before.
-- One session at a time admits to a lane. Meanwhile the last row of the lane is locked: a transaction that ends the
-- head waits for it, and so sees what was admitted. If another session has locked a row that is needed, the lane is
-- left to the next read.
-- A transaction under REPEATABLE READ that ends a message may have begun before others came to wait behind it. It would
-- not see them, and nothing would let them run. So when the first message comes to wait behind those that run, an UPDATE
-- changes their rows and no value in them: PostgreSQL then refuses such a transaction with 40001, and it sees what waits
-- when it is run again.
-- For the same reason a session under REPEATABLE READ admits only while it sees all that other sessions have admitted:
-- see vtq._sees_all.
CREATE OR REPLACE FUNCTION vtq._create_admit(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._build_own(queue, $template$
        CREATE OR REPLACE FUNCTION {queue.admit}()
        RETURNS void
        {by_index}
        SET enable_hashjoin = off
        SET enable_mergejoin = off
        AS $body$
        #variable_conflict use_variable
        DECLARE
            at timestamptz := clock_timestamp();
            setting record;
            arrived bigint[];
            lanes text[];
            lane text;
            first_lane text;
            previous_lane text;
            has_wrapped boolean := false;
            arrival record;
            last record;
            head_ct integer;
            locked bigint[];
            is_first_to_wait boolean;
            head_place bigint;
        BEGIN
            -- Takes the lane of the oldest arrival and those that follow it in the index, which begins again after its
            -- end. So no lane is left behind, and one with a million arrivals holds up no other. The number is limited
            -- because each lock is held until the commit, and the server has room for some thousands.
            SELECT m.lane INTO first_lane
            FROM {queue} AS m
            WHERE m.arrives_at IS NOT NULL AND m.arrives_at <= at
            ORDER BY m.arrives_at, m.msg_id
            LIMIT 1;
            -- Checked before the locks are taken, so that no lane is locked in vain, and again under the locks.
            IF NOT vtq._sees_all() THEN
                RETURN;
            END IF;
            lane := first_lane;
            FOR i IN 1..40 LOOP
                EXIT WHEN lane IS NULL;
                IF pg_try_advisory_xact_lock(hashtextextended('vtq.lane.' || {name} || '.' || lane, 0)) THEN
                    lanes := lanes || lane;
                END IF;
                previous_lane := lane;
                SELECT m.lane INTO lane FROM {queue} AS m
                WHERE m.arrives_at IS NOT NULL AND m.lane > previous_lane ORDER BY m.lane LIMIT 1;
                IF lane IS NULL AND NOT has_wrapped THEN
                    has_wrapped := true;
                    SELECT m.lane INTO lane FROM {queue} AS m
                    WHERE m.arrives_at IS NOT NULL AND m.lane > '' ORDER BY m.lane LIMIT 1;
                END IF;
                EXIT WHEN has_wrapped AND lane >= first_lane;
            END LOOP;
            SELECT array_agg(a.msg_id) INTO arrived
            FROM unnest(lanes) AS l
            CROSS JOIN LATERAL (
                SELECT m.msg_id FROM {queue} AS m
                WHERE m.lane = l AND m.arrives_at IS NOT NULL AND m.arrives_at <= at
                ORDER BY m.arrives_at, m.msg_id
                LIMIT 200 / cardinality(lanes)
            ) AS a;
            IF arrived IS NULL OR NOT vtq._sees_all() THEN
                RETURN;
            END IF;
            SELECT q.exclusive_limit, q.group_on_dead INTO setting FROM vtq._queue AS q WHERE q.queue = {name};
            IF setting.group_on_dead = 'continue' THEN
                PERFORM {queue.admit_groups}(ARRAY(SELECT l FROM unnest(lanes) AS l WHERE starts_with(l, 'g:')), arrived, at);
                lanes := ARRAY(SELECT l FROM unnest(lanes) AS l WHERE NOT starts_with(l, 'g:'));
            END IF;
            FOR arrival IN
                SELECT a.lane, array_agg(a.msg_id ORDER BY a.msg_id) AS ids,
                    bool_or(a.lane_place IS NOT NULL) AS is_redriven
                FROM (
                    SELECT m.msg_id, m.lane, m.lane_place FROM {queue} AS m
                    -- By the primary key: the index of arrivals would lead past every message that has not been
                    -- admitted yet.
                    WHERE m.msg_id = ANY (arrived) AND m.lane = ANY (lanes) AND coalesce(m.arrives_at <= at, false)
                    FOR UPDATE SKIP LOCKED
                ) AS a
                GROUP BY a.lane
            LOOP
                SELECT m.msg_id, {place} AS place INTO last
                FROM {queue} AS m
                WHERE m.lane = arrival.lane AND m.arrives_at IS NULL
                ORDER BY {place} DESC, m.msg_id DESC
                LIMIT 1;
                IF starts_with(arrival.lane, 'g:') THEN
                    locked := ARRAY(
                        SELECT m.msg_id FROM {queue} AS m WHERE m.msg_id = last.msg_id FOR UPDATE SKIP LOCKED
                    );
                    CONTINUE WHEN locked = '{}' AND last.msg_id IS NOT NULL;
                ELSE
                    SELECT count(*) INTO head_ct FROM (
                        SELECT FROM {queue} AS m
                        WHERE m.lane = arrival.lane AND m.arrives_at IS NULL AND m.ready_at < 'infinity'
                        ORDER BY {place}, m.msg_id LIMIT setting.exclusive_limit
                    ) AS h;
                    locked := ARRAY(
                        SELECT m.msg_id FROM {queue} AS m
                        WHERE m.lane = arrival.lane AND m.arrives_at IS NULL AND m.ready_at < 'infinity'
                        ORDER BY {place}, m.msg_id LIMIT setting.exclusive_limit
                        FOR UPDATE SKIP LOCKED
                    );
                    CONTINUE WHEN cardinality(locked) < head_ct;
                END IF;
                is_first_to_wait := locked <> '{}' AND NOT EXISTS (
                    SELECT FROM {queue} AS m
                    WHERE m.lane = arrival.lane AND m.arrives_at IS NULL AND m.ready_at = 'infinity'
                );
                head_place := NULL;
                IF arrival.is_redriven THEN
                    SELECT {place} INTO head_place
                    FROM {queue} AS m
                    WHERE m.lane = arrival.lane AND m.arrives_at IS NULL AND m.ready_at < 'infinity'
                    ORDER BY {place}, m.msg_id
                    LIMIT 1;
                END IF;
                UPDATE {queue} AS m
                SET arrives_at = NULL,
                    lane_place = CASE
                        -- A redriven message for which its group has waited. If another message of the group runs all
                        -- the same, this one is next: when that one ends, the search begins at its place.
                        WHEN m.lane_place IS NOT NULL THEN greatest(m.lane_place, head_place)
                        WHEN m.msg_id < last.place THEN last.place + 1
                    END
                WHERE m.msg_id = ANY (arrival.ids);
                IF {queue.fill}(ARRAY[arrival.lane]) < cardinality(arrival.ids) AND is_first_to_wait THEN
                    UPDATE {queue} AS m SET vt = m.vt WHERE m.msg_id = ANY (locked);
                END IF;
            END LOOP;
        END;
        $body$
    $template$);
END;
$$;

-- vtq._create_admit_groups: builds a queue's own admit_groups, which lets arrived messages of groups take their places.
--   queue    queue name, checked
--   writes   the function vtq."_<queue>.admit_groups"(lanes, arrived, at), called by the queue's own admit, which has
--            the lanes locked; vtq.<queue>
-- It handles all groups at once. If groups pause for a dead letter, the queue's own admit handles them, since each
-- needs more checks then.
-- The message that runs is written anew when the first one comes to wait behind it; see vtq._create_admit.
CREATE OR REPLACE FUNCTION vtq._create_admit_groups(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._build_own(queue, $template$
        CREATE OR REPLACE FUNCTION {queue.admit_groups}(lanes text[], arrived bigint[], at timestamptz)
        RETURNS void
        {by_index}
        AS $body$
        DECLARE
            has_rate boolean := (SELECT q.key_rate_limit IS NOT NULL FROM vtq._queue AS q WHERE q.queue = {name});
            arrivals record;
            lasts record;
            places record;
        BEGIN
            SELECT array_agg(a.msg_id) AS msg_ids, array_agg(a.lane) AS lanes, array_agg(a.lane_place) AS places
            INTO arrivals
            FROM (
                SELECT m.msg_id, m.lane, m.lane_place FROM {queue} AS m
                -- By the primary key: the index of arrivals would lead past every message that has not been admitted
                -- yet.
                WHERE m.msg_id = ANY (arrived) AND m.lane = ANY (lanes) AND coalesce(m.arrives_at <= at, false)
                FOR UPDATE SKIP LOCKED
            ) AS a;
            -- The last message of each group that has one. It is locked below, so that a transaction that ends the
            -- group's head waits for this admission.
            SELECT array_agg(l.lane) AS lanes, array_agg(l.msg_id) AS msg_ids, array_agg(l.place) AS places,
                array_agg(l.lane) FILTER (WHERE l.is_standing) AS standing
            INTO lasts
            FROM (
                SELECT of.lane, t.msg_id, t.place,
                    -- If the last message waits, the first one should run. If it does not, the one that ran was removed
                    -- without its end being noticed.
                    t.is_waiting AND (
                        SELECT m.ready_at = 'infinity' FROM {queue} AS m
                        WHERE m.lane = of.lane AND m.arrives_at IS NULL
                        ORDER BY {place}, m.msg_id LIMIT 1
                    ) AS is_standing
                FROM (SELECT DISTINCT lane FROM unnest(arrivals.lanes) AS lane) AS of
                CROSS JOIN LATERAL (
                    SELECT m.msg_id, {place} AS place, m.ready_at = 'infinity' AS is_waiting
                    FROM {queue} AS m
                    WHERE m.lane = of.lane AND m.arrives_at IS NULL
                    ORDER BY {place} DESC, m.msg_id DESC
                    LIMIT 1
                ) AS t
            ) AS l;
            WITH locked AS MATERIALIZED (
                SELECT m.msg_id, m.ready_at < 'infinity' AS is_head
                FROM {queue} AS m
                WHERE m.msg_id = ANY (lasts.msg_ids)
                FOR UPDATE SKIP LOCKED
            ),
            last AS (
                SELECT l.lane, l.place, k.msg_id IS NOT NULL AS is_locked
                FROM unnest(lasts.lanes, lasts.msg_ids, lasts.places) AS l (lane, msg_id, place)
                LEFT JOIN locked AS k ON k.msg_id = l.msg_id
            ),
            placed AS (
                SELECT a.msg_id, a.lane,
                    CASE
                        -- A redriven message for which its group has waited has a place already. If another message of
                        -- the group runs all the same, this one is next: when that one ends, the search begins at its
                        -- place.
                        WHEN a.place IS NOT NULL THEN greatest(a.place, (
                            SELECT {place} FROM {queue} AS m
                            WHERE m.lane = a.lane AND m.arrives_at IS NULL AND m.ready_at < 'infinity'
                            ORDER BY {place}, m.msg_id LIMIT 1
                        ))
                        WHEN a.msg_id < l.place THEN l.place + 1
                    END AS place,
                    l.lane IS NULL AND row_number() OVER (
                        PARTITION BY a.lane ORDER BY coalesce(a.place, a.msg_id), a.msg_id
                    ) = 1 AS is_head
                FROM unnest(arrivals.msg_ids, arrivals.lanes, arrivals.places) AS a (msg_id, lane, place)
                LEFT JOIN last AS l ON l.lane = a.lane
                -- If another session has locked the last message, the group is left to the next read.
                WHERE l.is_locked IS NOT FALSE
            )
            SELECT array_agg(p.msg_id ORDER BY p.msg_id) AS msg_ids, array_agg(p.place ORDER BY p.msg_id) AS places,
                array_agg(
                    CASE
                        WHEN NOT p.is_head THEN 'infinity'
                        WHEN has_rate THEN coalesce(vtq._key_slot({name}, p.lane, at), 'infinity')
                        ELSE at
                    END
                    ORDER BY p.msg_id
                ) AS due,
                (SELECT array_agg(k.msg_id) FROM locked AS k WHERE k.is_head) AS heads
            INTO places
            FROM placed AS p;
            UPDATE {queue} AS m
            SET arrives_at = NULL,
                lane_place = places.places[width_bucket(m.msg_id, places.msg_ids)],
                ready_at = places.due[width_bucket(m.msg_id, places.msg_ids)],
                vt = places.due[width_bucket(m.msg_id, places.msg_ids)]
            WHERE m.msg_id = ANY (places.msg_ids);
            IF places.heads IS NOT NULL THEN
                UPDATE {queue} AS m SET vt = m.vt WHERE m.msg_id = ANY (places.heads);
            END IF;
            IF lasts.standing IS NOT NULL THEN
                PERFORM {queue.fill}(lasts.standing);
            END IF;
        END;
        $body$
    $template$);
END;
$$;

-- vtq._sees_all: whether this transaction sees everything that has been committed.
--   returns  true under READ COMMITTED. Under REPEATABLE READ and SERIALIZABLE: true while no transaction has committed
--            since this one began to look
-- A statement of such a transaction sees the database as it was at the first one. But whether another transaction has
-- committed is told as it is now (https://www.postgresql.org/docs/current/functions-info.html#FUNCTIONS-INFO-SNAPSHOT).
-- So this function asks for each transaction that the old snapshot leaves out. If none of them has committed, a new
-- snapshot would show the same.
-- A caller that needs a lock for what it does next takes the lock first: what the last holder of the lock did is
-- committed by then.
CREATE OR REPLACE FUNCTION vtq._sees_all()
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    seen pg_snapshot;
    later bigint;
BEGIN
    IF current_setting('transaction_isolation') NOT IN ('repeatable read', 'serializable') THEN
        RETURN true;
    END IF;
    BEGIN
        seen := pg_current_snapshot();
        IF EXISTS (SELECT FROM pg_snapshot_xip(seen) AS x (id) WHERE pg_xact_status(x.id) = 'committed') THEN
            RETURN false;
        END IF;
        later := pg_snapshot_xmax(seen)::text::bigint;
        -- If the snapshot is further behind than that, the search is not worth its cost.
        FOR i IN 1..1000 LOOP
            IF pg_xact_status(later::text::xid8) = 'committed' THEN
                RETURN false;
            END IF;
            later := later + 1;
        END LOOP;
        RETURN false;
    EXCEPTION WHEN invalid_parameter_value THEN
        -- No transaction has that number yet: all of them have been asked for.
        RETURN true;
    END;
END;
$$;
