-- The general send, which supports keys, retry_until and members of batches, and reports on each message.

-- vtq.send_batch_report: like vtq.send_batch, but also returns each message's outcome.
--   queue .. unique_scope   as in vtq.send_batch
--   returns  one row per message, in input order: place, its position starting at 1 · msg_id and outcome as in
--            vtq.send_report
--   writes   vtq.<queue>, vtq.<queue>_archive
--   index    _<queue>_held, _taken_pk
--   raises   VT001, VT004, VT008, 22023, VT007 with the message's position; nothing is sent then
-- One statement inserts all messages whose unique key is free; only the others are handled one by one.
-- Two transactions that send the same keys in opposite orders wait for each other, and one gets 40P01: send the keys
-- of a batch in one order everywhere.
CREATE OR REPLACE FUNCTION vtq.send_batch_report(
    queue text,
    messages jsonb[],
    headers jsonb[] DEFAULT NULL,
    delay interval DEFAULT NULL,
    visible_at timestamptz DEFAULT NULL,
    priority integer DEFAULT NULL,
    max_attempts integer DEFAULT NULL,
    policy jsonb DEFAULT NULL,
    expires_at timestamptz DEFAULT NULL,
    retry_until timestamptz DEFAULT NULL,
    unique_keys text[] DEFAULT NULL,
    unique_until text DEFAULT NULL,
    unique_for interval DEFAULT NULL,
    on_conflict text DEFAULT NULL,
    max_wait interval DEFAULT NULL,
    group_keys text[] DEFAULT NULL,
    exclusive_keys text[] DEFAULT NULL,
    unique_scope text DEFAULT NULL
)
RETURNS TABLE (place bigint, msg_id bigint, outcome text)
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
#variable_conflict use_column
DECLARE
    due record;
    m vtq._message;
    drafts vtq._message[] := '{}';
    has_keys boolean := num_nonnulls(VARIADIC unique_keys) > 0;
    conflict_action text := coalesce(on_conflict, 'skip');
    until text := vtq._unique_until_v2(unique_until, on_conflict);
    -- The unique_kind of each message; null if the keys apply to every kind.
    kinds text[];
    tried_id bigint;
    ids bigint[];
    -- For each message that is certain to be skipped, or that has already replaced it, the one that has its key.
    holder_ids bigint[];
    -- For each replacement that a later one overwrites, the position of the first message with its key.
    first_places integer[];
    -- The message that has each one's payload, unless it was skipped.
    written_ids bigint[] := '{}';
    is_reordered boolean := false;
    has_postponed boolean := false;
    -- The messages that follow a postponed one, and their new due times.
    later_ids bigint[];
    later_dues timestamptz[];
    taken record;
    superseded jsonb;
    batch_ids bigint[];
BEGIN
    due := vtq._check_send(queue, delay, visible_at, priority, max_attempts, policy, expires_at);
    IF headers IS NOT NULL THEN
        batch_ids := vtq._requested_batch_ids(headers);
    END IF;
    IF batch_ids IS NOT NULL THEN
        headers := ARRAY(SELECT vtq._member_headers(h.given, NULL) FROM (SELECT unnest(headers) AS given) AS h);
    END IF;
    PERFORM vtq._check_batch(messages, headers);
    PERFORM vtq._check_keys(
        cardinality(messages), retry_until, due.ready_at, unique_keys, unique_until, unique_for, on_conflict, max_wait,
        delay, group_keys, exclusive_keys
    );
    IF unique_scope IS NOT NULL THEN
        PERFORM vtq._check_unique_scope(has_keys OR cardinality(messages) = 0, unique_scope);
    END IF;
    PERFORM vtq._check_deadlines(queue, due.ready_at, expires_at, retry_until, max_attempts, policy);
    IF to_regclass('vtq._shard') IS NOT NULL THEN
        IF has_keys AND num_nonnulls(VARIADIC group_keys || exclusive_keys) > 0 THEN
            PERFORM vtq._check_tags(unique_keys, group_keys, exclusive_keys);
        END IF;
        IF vtq._forwards() AND num_nonnulls(VARIADIC unique_keys || group_keys || exclusive_keys) > 0 THEN
            -- With on_conflict error, a shard would report a position within its own messages.
            FOR place, msg_id, outcome IN SELECT * FROM vtq_citus.send(
                queue, messages, headers, unique_keys, group_keys, exclusive_keys, jsonb_build_object(
                    'delay', delay, 'visible_at', visible_at, 'priority', priority, 'max_attempts', max_attempts,
                    'policy', policy, 'expires_at', expires_at, 'retry_until', retry_until, 'max_wait', max_wait,
                    'unique_until', unique_until, 'unique_for', unique_for, 'on_conflict', nullif(on_conflict, 'error'),
                    'unique_scope', unique_scope
                ), batch_ids IS NOT NULL
            ) LOOP
                IF conflict_action = 'error' AND outcome = 'skipped' THEN
                    PERFORM vtq._key_taken(queue, k.key, msg_id, place, cardinality(messages) > 1)
                    FROM unnest(unique_keys) WITH ORDINALITY AS k (key, n) WHERE k.n = place;
                END IF;
                RETURN NEXT;
            END LOOP;
            IF FOUND THEN
                RETURN;
            END IF;
        END IF;
        PERFORM vtq._check_shard_of_keys(unique_keys || group_keys || exclusive_keys);
    END IF;
    IF has_keys AND headers IS NOT NULL AND unique_scope IS DISTINCT FROM 'queue' AND vtq._kindless_index(queue) IS NULL THEN
        kinds := '{}';
    END IF;
    m.enqueued_at := due.enqueued_at;
    m.ready_at := due.ready_at;
    m.priority := due.level;
    m.max_attempts := max_attempts;
    m.policy := policy;
    m.expires_at := expires_at;
    m.retry_until := retry_until;
    FOR m.message, m.headers, m.unique_key, m.group_key, m.exclusive_key, m.batch_id IN
        SELECT unnest(messages), unnest(headers), unnest(unique_keys), unnest(group_keys), unnest(exclusive_keys), unnest(batch_ids)
    LOOP
        IF m.batch_id IS NOT NULL THEN
            m.headers := vtq._member_headers(m.headers, m.batch_id);
        END IF;
        IF has_keys THEN
            m.unique_until := CASE WHEN m.unique_key IS NOT NULL THEN until END;
            m.unique_for := CASE WHEN m.unique_key IS NOT NULL THEN unique_for END;
            m.debounce_until := CASE WHEN m.unique_key IS NOT NULL THEN m.enqueued_at + max_wait END;
        END IF;
        IF kinds IS NOT NULL THEN
            kinds := kinds || CASE WHEN m.unique_key IS NOT NULL THEN m.headers ->> 'vtq_kind' END;
        END IF;
        drafts := drafts || m;
    END LOOP;
    IF has_keys AND num_nonnulls(VARIADIC group_keys) > 1 THEN
        superseded := vtq._free_keys_v2(queue, unique_keys, kinds, conflict_action, messages, headers, delay, max_wait);
    END IF;
    ids := vtq._enqueue(queue, drafts, 'new', kinds => kinds, is_replacement => conflict_action = 'replace');
    -- A member of a batch must wait for the holder of its key, so it is always handled by itself.
    IF cardinality(drafts) > 1 AND batch_ids IS NULL AND num_nulls(VARIADIC ids) > 1 THEN
        IF conflict_action = 'skip' THEN
            holder_ids := vtq._certain_holders(queue, unique_keys, kinds, ids);
        ELSIF conflict_action = 'replace' THEN
            holder_ids := vtq._replace_untouched(
                queue, unique_keys, kinds, ids, messages, headers, delay, visible_at, max_wait, expires_at, retry_until
            );
            first_places := CASE WHEN holder_ids IS NULL THEN vtq._overwritten_places(unique_keys, kinds) END;
        END IF;
    END IF;
    FOR i IN 1..cardinality(drafts) LOOP
        place := i;
        msg_id := ids[i];
        outcome := 'sent';
        tried_id := NULL;
        IF holder_ids[i] IS NOT NULL THEN
            msg_id := holder_ids[i];
            outcome := CASE conflict_action WHEN 'replace' THEN 'replaced' ELSE 'skipped' END;
        ELSIF msg_id IS NULL AND written_ids[first_places[i]] IS NOT NULL THEN
            msg_id := written_ids[first_places[i]];
            outcome := 'replaced';
        ELSIF msg_id IS NOT NULL AND superseded ? i::text THEN
            outcome := 'superseded';
            PERFORM vtq._supersede(queue, (superseded ->> i::text)::bigint, msg_id);
        END IF;
        WHILE msg_id IS NULL LOOP
            m := drafts[i];
            SELECT t.msg_id, t.outcome INTO taken
            FROM vtq._take_unique(
                queue, m.unique_key, conflict_action, m.message, m.headers, delay, max_wait, kinds[i], visible_at, expires_at, retry_until
            ) AS t;
            IF conflict_action = 'error' AND taken.outcome = 'skipped' THEN
                PERFORM vtq._key_taken(queue, m.unique_key, taken.msg_id, place, cardinality(messages) > 1);
            END IF;
            outcome := coalesce(taken.outcome, 'sent');
            IF outcome IN ('skipped', 'replaced') THEN
                IF m.batch_id IS NOT NULL AND taken.msg_id IS DISTINCT FROM tried_id THEN
                    -- If the holder has left the queue meanwhile, the key may be free. An ID that comes twice has reserved it.
                    tried_id := taken.msg_id;
                    CONTINUE WHEN NOT vtq._add_batch_wait(m.batch_id, queue, taken.msg_id);
                END IF;
                msg_id := taken.msg_id;
                EXIT;
            END IF;
            msg_id := (vtq._enqueue(queue, ARRAY[m], 'new', kinds => ARRAY[kinds[i]], is_replacement => conflict_action = 'replace'))[1];
            -- A null msg_id: another session took the key between the check and the insert, and has committed. Loop again.
            IF taken.outcome = 'superseded' AND msg_id IS NOT NULL THEN
                PERFORM vtq._supersede(queue, taken.msg_id, msg_id);
            END IF;
            ids[i] := msg_id;
            is_reordered := is_reordered OR m.group_key IS NOT NULL AND i < cardinality(drafts);
        END LOOP;
        IF first_places IS NOT NULL THEN
            written_ids[i] := CASE WHEN outcome <> 'skipped' THEN msg_id END;
        END IF;
        IF outcome = 'replaced' THEN
            has_postponed := delay IS NOT NULL;
        ELSIF has_postponed AND outcome <> 'skipped' AND drafts[i].group_key IS NOT NULL THEN
            later_ids := later_ids || msg_id;
            later_dues := later_dues || (clock_timestamp() + delay);
        END IF;
        RETURN NEXT;
    END LOOP;
    IF later_ids IS NOT NULL THEN
        -- A replacement restarts the delay from a later time than the start of this call. The delay of the messages that
        -- follow it must start later still, or they would overtake it in their group.
        EXECUTE format($sql$
            UPDATE vtq.%I AS m SET arrives_at = greatest(m.arrives_at, least(b.due, m.debounce_until))
            FROM unnest($1, $2) AS b (msg_id, due)
            WHERE m.msg_id = b.msg_id
        $sql$, queue) USING later_ids, later_dues;
    END IF;
    IF is_reordered THEN
        -- Another transaction has released a key during this call, so that message got its ID after the rest of the batch.
        -- Distinct positions keep the groups in the order of the batch.
        EXECUTE format($sql$
            UPDATE vtq.%I AS m SET arrives_at = m.arrives_at + b.n * interval '1 microsecond'
            FROM unnest($1) WITH ORDINALITY AS b (msg_id, n)
            WHERE m.msg_id = b.msg_id AND m.group_key IS NOT NULL
        $sql$, queue) USING ids;
    END IF;
END;
$$;

COMMENT ON FUNCTION vtq.send_batch_report(
    text, jsonb[], jsonb[], interval, timestamptz, integer, integer, jsonb, timestamptz, timestamptz, text[], text, interval,
    text, interval, text[], text[], text
)
    IS 'Like vtq.send_batch, but also returns each message''s outcome: sent, superseded, skipped or replaced.';

-- vtq._certain_holders: for each message that was not inserted, the holder of its key if vtq._keeps_key accepts that; otherwise null.
--   keys, kinds, msg_ids   of the messages, paired by position
--   index    _<queue>_held
CREATE OR REPLACE FUNCTION vtq._certain_holders(queue text, keys text[], kinds text[], msg_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    holder_ids bigint[];
BEGIN
    EXECUTE format($sql$
        SELECT array_agg(CASE WHEN k.msg_id IS NULL THEN (
            SELECT CASE WHEN vtq._keeps_key(m) THEN m.msg_id END FROM vtq.%I AS m
            WHERE m.unique_key = k.key AND vtq._holds_key(m) AND vtq._kinds_conflict(m.unique_kind, k.kind)
            LIMIT 1
        ) END)
        FROM unnest($1, $2, $3) AS k (key, kind, msg_id)
    $sql$, queue) INTO holder_ids USING keys, kinds, msg_ids;
    RETURN holder_ids;
END;
$$;

-- vtq._overwritten_places: for each message of a bulk replace that lies between two others with its key, the position of the first.
--   keys, kinds   of the messages, paired by position. A key that is sent with several kinds is left out
-- Writing such a message would only add a row version, which each later update of that row has to pass.
CREATE OR REPLACE FUNCTION vtq._overwritten_places(keys text[], kinds text[])
RETURNS integer[]
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT array_agg(CASE WHEN k.has_one_kind AND k.n > k.first_n AND k.n < k.last_n THEN k.first_n::integer END ORDER BY k.n)
    FROM (
        SELECT u.n, min(u.n) OVER same_key AS first_n, max(u.n) OVER same_key AS last_n,
            u.key IS NOT NULL AND min(coalesce(u.kind, '')) OVER same_key = max(coalesce(u.kind, '')) OVER same_key AS has_one_kind
        FROM unnest($1, $2) WITH ORDINALITY AS u (key, kind, n)
        WINDOW same_key AS (PARTITION BY u.key)
    ) AS k
$$;

-- vtq._forwards: whether this database is a Citus node with the front end, examples/citus/front.sql.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._forwards()
RETURNS boolean LANGUAGE sql STABLE
AS $$ SELECT to_regnamespace('vtq_citus') IS NOT NULL AND vtq._has_front_end() $$;

-- vtq._has_front_end: the rest of vtq._forwards. The table vtq_citus.node has rows only on the coordinator.
-- A schema of another role is ignored, because its functions would run with the privileges of vtq's callers.
CREATE OR REPLACE FUNCTION vtq._has_front_end()
RETURNS boolean
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM FROM pg_catalog.pg_namespace AS f, pg_catalog.pg_namespace AS v
    WHERE f.nspname = 'vtq_citus' AND v.nspname = 'vtq' AND pg_has_role(f.nspowner, v.nspowner, 'MEMBER');
    RETURN CASE WHEN FOUND THEN to_regclass('vtq_citus.node') IS NOT NULL ELSE false END;
END;
$$;

-- vtq._key_taken: raises the error of a send with on_conflict error.
--   holder_id   the message that has the key
--   place       the position of the rejected message
--   is_bulk     whether the send has other messages
--   raises   VT007
CREATE OR REPLACE FUNCTION vtq._key_taken(queue text, unique_key text, holder_id bigint, place bigint, is_bulk boolean)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RAISE EXCEPTION '%unique_key "%" of queue "%" is taken by message %',
        CASE WHEN is_bulk THEN format('message %s: ', place) ELSE '' END, unique_key, queue, holder_id
        USING ERRCODE = 'VT007', COLUMN = format('messages[%s]', place);
END;
$$;

-- vtq._free_keys_v2: makes the messages that have run or expired release the unique keys of a batch, where they must.
--   queue .. max_wait   as in vtq._take_unique, for each message of the batch
--   returns  by position in the batch, the msg_id of each message that the caller is to supersede; null: none
--   index    _<queue>_held
-- The messages of a batch run in the order of their IDs. So a message whose key has to be freed must get its id with the rest of its batch.
CREATE OR REPLACE FUNCTION vtq._free_keys_v2(
    queue text,
    unique_keys text[],
    kinds text[],
    on_conflict text,
    messages jsonb[],
    headers jsonb[],
    delay interval,
    max_wait interval
)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    held text[];
BEGIN
    EXECUTE format($sql$
        SELECT array_agg(DISTINCT m.unique_key) FROM vtq.%I AS m
        WHERE m.unique_key = ANY ($1) AND vtq._holds_key(m) AND (vtq._was_delivered(m) OR vtq._deadline(m) <= $2)
    $sql$, queue) INTO held USING unique_keys, clock_timestamp();
    RETURN (
        SELECT jsonb_object_agg(b.place, t.msg_id)
        FROM unnest(unique_keys, kinds, messages, headers) WITH ORDINALITY AS b (key, kind, message, header, place)
        CROSS JOIN LATERAL (
            SELECT * FROM vtq._take_unique(queue, b.key, on_conflict, b.message, b.header, delay, max_wait, b.kind)
            WHERE b.key IN (SELECT unnest(held))
            OFFSET 0
        ) AS t
        WHERE t.outcome = 'superseded'
    );
END;
$$;

-- vtq._check_keys: validates the keys and the retry_until of a send.
--   message_ct          how many messages are sent
--   retry_until         as given to vtq.send
--   due                 when the messages are due
--   unique_keys .. exclusive_keys   as given to vtq.send_batch
--   raises   22023 naming the key, the value and the rule
CREATE OR REPLACE FUNCTION vtq._check_keys(
    message_ct integer,
    retry_until timestamptz,
    due timestamptz,
    unique_keys text[],
    unique_until text,
    unique_for interval,
    on_conflict text,
    max_wait interval,
    delay interval,
    group_keys text[],
    exclusive_keys text[]
)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    argument record;
BEGIN
    FOR argument IN
        SELECT * FROM (VALUES
            ('unique_key', unique_keys), ('group_key', group_keys), ('exclusive_key', exclusive_keys)
        ) AS g (name, keys)
        WHERE g.keys IS NOT NULL
    LOOP
        IF cardinality(argument.keys) <> message_ct THEN
            RAISE EXCEPTION '% has % elements, but must have one for each of the % messages', argument.name || 's',
                cardinality(argument.keys), message_ct USING ERRCODE = '22023';
        END IF;
        IF array_ndims(argument.keys) > 1 THEN
            RAISE EXCEPTION '% has % dimensions, but must be a one-dimensional array', argument.name || 's', array_ndims(argument.keys)
                USING ERRCODE = '22023';
        END IF;
        IF EXISTS (SELECT FROM unnest(argument.keys) AS k WHERE NOT vtq._is_key(k)) THEN
            RAISE EXCEPTION '% must not be empty or longer than 1024 bytes', argument.name USING ERRCODE = '22023';
        END IF;
    END LOOP;
    IF EXISTS (
        SELECT FROM unnest(group_keys, exclusive_keys) AS k (g, x) WHERE k.g IS NOT NULL AND k.x IS NOT NULL
    ) THEN
        RAISE EXCEPTION 'group_key and exclusive_key are mutually exclusive: a group already runs one message at a time'
            USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_unique_options(
        message_ct = 0 OR coalesce(num_nonnulls(VARIADIC unique_keys), 0) > 0, unique_until, unique_for, on_conflict, max_wait, delay
    );
    IF retry_until IS NOT NULL THEN
        PERFORM vtq._check_instant('retry_until', retry_until);
        IF retry_until <= due THEN
            RAISE EXCEPTION 'retry_until % is not after %, when the message is due', retry_until, due USING ERRCODE = '22023';
        END IF;
    END IF;
END;
$$;

-- vtq._check_unique_options: validates the options of a send that apply to its unique keys.
--   has_key   false if it sends messages, and none of them has a unique key
--   unique_until .. delay   as given to vtq.send
--   raises   22023 naming the option, the value and the rule
CREATE OR REPLACE FUNCTION vtq._check_unique_options(
    has_key boolean,
    unique_until text,
    unique_for interval,
    on_conflict text,
    max_wait interval,
    delay interval
)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF num_nonnulls(unique_until, unique_for, on_conflict, max_wait) > 0 AND NOT has_key THEN
        RAISE EXCEPTION 'unique_until, unique_for, on_conflict and max_wait require a unique_key'
            USING ERRCODE = '22023';
    END IF;
    IF unique_until NOT IN ('done', 'started') THEN
        RAISE EXCEPTION 'unique_until "%" is not known: it must be done or started', unique_until USING ERRCODE = '22023';
    END IF;
    IF on_conflict NOT IN ('skip', 'replace', 'error') THEN
        RAISE EXCEPTION 'on_conflict "%" is not known: it must be skip, replace or error', on_conflict USING ERRCODE = '22023';
    END IF;
    PERFORM vtq._check_duration('unique_for', unique_for, interval '1 ms', interval '36500 days');
    PERFORM vtq._check_duration('max_wait', max_wait, interval '1 ms', interval '36500 days');
    IF max_wait IS NOT NULL AND (on_conflict IS DISTINCT FROM 'replace' OR delay IS NULL) THEN
        RAISE EXCEPTION 'max_wait % requires on_conflict replace and a delay: it limits how long later sends can postpone a message',
            max_wait USING ERRCODE = '22023';
    END IF;
    IF max_wait < delay THEN
        RAISE EXCEPTION 'max_wait % is shorter than delay %: the first send would already exceed it', max_wait, delay
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._is_key: whether a text is valid as a unique, group or exclusive key. Null for SQL null.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._is_key(key text)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT octet_length(key) BETWEEN 1 AND 1024 $$;

-- vtq._unique_until_v2: the unique_until of a message that is sent with these arguments.
-- With replace, the latest payload wins, so a message that is already running must not hold the key.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._unique_until_v2(unique_until text, on_conflict text)
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT coalesce(unique_until, CASE WHEN on_conflict = 'replace' THEN 'started' ELSE 'done' END) $$;

-- vtq._check_unique_scope: validates the unique_scope of a send.
--   has_key   as in vtq._check_unique_options
--   raises   22023
CREATE OR REPLACE FUNCTION vtq._check_unique_scope(has_key boolean, unique_scope text)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF unique_scope NOT IN ('kind', 'queue') THEN
        RAISE EXCEPTION 'unique_scope "%" is not known: it must be kind or queue', left(unique_scope, 80) USING ERRCODE = '22023';
    ELSIF has_key IS NOT TRUE THEN
        RAISE EXCEPTION 'unique_scope "%" requires a unique_key', unique_scope USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._check_deadlines: rejects a retry_until that contradicts the message's other options.
--   queue         queue name
--   due           when the message is due; vtq._check_keys has checked that retry_until is later
--   expires_at .. policy   as given to vtq.send
--   raises   22023 naming both settings and their values
CREATE OR REPLACE FUNCTION vtq._check_deadlines(
    queue text,
    due timestamptz,
    expires_at timestamptz,
    retry_until timestamptz,
    max_attempts integer,
    policy jsonb
)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    backoff jsonb := vtq._effective_backoff((SELECT q.backoff FROM vtq._queue AS q WHERE q.queue = _check_deadlines.queue), policy);
    min_wait interval;
BEGIN
    IF retry_until IS NULL THEN
        RETURN;
    END IF;
    IF max_attempts = 1 THEN
        RAISE EXCEPTION 'retry_until % and max_attempts 1 are mutually exclusive: a message with one attempt is never retried', retry_until
            USING ERRCODE = '22023';
    END IF;
    IF retry_until > expires_at THEN
        RAISE EXCEPTION 'retry_until % is after expires_at %, so it would have no effect',
            retry_until, expires_at USING ERRCODE = '22023';
    END IF;
    min_wait := vtq.backoff(backoff, 1, 0);
    IF due + min_wait >= retry_until AND backoff ->> 'on_deadline' IS DISTINCT FROM 'clamp' THEN
        RAISE EXCEPTION 'retry_until % leaves no time for a retry: the message is due at %, and its backoff waits at least % after the first failure',
            retry_until, due, min_wait
            USING ERRCODE = '22023', HINT = 'Set a later retry_until, a shorter backoff, or its "on_deadline" to "clamp".';
    END IF;
END;
$$;
