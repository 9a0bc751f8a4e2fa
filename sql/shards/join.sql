-- Joining databases as shards while they are in use. `vtq shards join` runs each step on all shards before the next:
--
--   1. vtq._check_joining   nothing is changed unless all can join
--   2. vtq._copy_queues     new shards get the queues of the first
--   3. vtq._become_shard    each gets its number and its id range; new shards accept no keys yet
--   4. vtq._pin_keys        each releases the keys that now hash to another shard, and pins those that are in use
--   5. vtq._open_shard      each records which of its keys are pinned elsewhere, and accepts the rest
--
-- A key is released in step 4 before it is accepted in step 5. An interruption therefore never leaves a key on two shards,
-- and all steps can be repeated. Repeating them also moves the pinned keys that are no longer in use.

-- vtq._check_joining: rejects a database that cannot become this shard.
--   shard    its intended number
--   raises   VT005, 22023
CREATE OR REPLACE FUNCTION vtq._check_joining(shard integer)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    name text;
BEGIN
    IF EXISTS (SELECT FROM vtq.shard()) THEN
        RETURN;
    END IF;
    FOR name IN SELECT q.queue FROM vtq._queue AS q ORDER BY q.queue LOOP
        BEGIN
            PERFORM vtq._check_own_ids(name, shard), vtq._reject_limits(name, vtq.queue_options(name));
            -- A shard rejects a message whose two keys have different tags. If there are such messages, their senders would
            -- fail from now on.
            EXECUTE format($sql$
                SELECT vtq._check_tags(array_agg(m.unique_key), array_agg(m.group_key), array_agg(m.exclusive_key))
                FROM (SELECT * FROM vtq.%I AS l WHERE l.unique_key IS NOT NULL AND l.lane IS NOT NULL LIMIT 10000) AS m
            $sql$, name);
            -- Rolling back the block releases this queue's locks, which would otherwise add up.
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        EXCEPTION WHEN SQLSTATE 'VT999' THEN
        END;
    END LOOP;
END;
$$;

-- vtq._check_own_ids: rejects a queue whose ids belong to another shard.
--   raises   VT005
CREATE OR REPLACE FUNCTION vtq._check_own_ids(queue text, shard integer)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    highest CONSTANT bigint := (SELECT greatest(i.highest_id, nullif(i.next_id - 1, 0)) FROM vtq._ids(queue) AS i);
BEGIN
    IF highest >> 45 <> shard THEN
        RAISE EXCEPTION 'queue "%" has issued the ID %, which belongs to shard %: only the first database may have been in use',
            queue, highest, highest >> 45 USING ERRCODE = 'VT005';
    END IF;
END;
$$;

-- vtq._queues_to_copy: the default options, all queues with their options, and the subscriptions, as input for vtq._copy_queues.
CREATE OR REPLACE FUNCTION vtq._queues_to_copy()
RETURNS jsonb
LANGUAGE sql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT jsonb_build_object(
        'defaults', coalesce((SELECT d.options FROM vtq._default AS d), '{}'),
        'queues', coalesce((SELECT jsonb_agg(q ORDER BY q.queue) FROM vtq._queue AS q), '[]'),
        'subscriptions', coalesce((SELECT jsonb_agg(s) FROM vtq._subscription AS s WHERE s.held_since IS NULL), '[]')
    )
$$;

-- vtq._copy_queues: gives a new shard the queues of the first one, with their options, pauses and subscriptions.
--   model    the result of vtq._queues_to_copy on the first shard
--   returns  false while queues are missing; call it again. Creating all in one transaction could fill the lock table
--   writes   vtq._default, vtq._subscription, and as vtq.create_queue
CREATE OR REPLACE FUNCTION vtq._copy_queues(model jsonb)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    copied vtq._queue;
BEGIN
    INSERT INTO vtq._default (options) VALUES (model -> 'defaults') ON CONFLICT (is_only) DO UPDATE SET options = excluded.options;
    -- These options name another queue, which may not exist yet.
    PERFORM vtq.create_queue(m.queue, m.options - vtq._notice_options())
    FROM jsonb_populate_recordset(NULL::vtq._queue, model -> 'queues') AS m
    WHERE NOT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = m.queue)
    LIMIT 10;
    IF FOUND THEN
        RETURN false;
    END IF;
    FOR copied IN SELECT * FROM jsonb_populate_recordset(NULL::vtq._queue, model -> 'queues') LOOP
        -- This rejects a manually created queue that differs in the one option that cannot change.
        PERFORM vtq.set_queue(copied.queue, jsonb_build_object('unlogged', copied.unlogged));
        PERFORM vtq._apply_options(copied.queue, copied.options);
        UPDATE vtq._queue AS q
        SET paused_at = copied.paused_at, paused_until = copied.paused_until, pause_reason = copied.pause_reason
        WHERE q.queue = copied.queue;
    END LOOP;
    INSERT INTO vtq._subscription (queue, pattern, kind, priority, max_attempts, policy, subscribed_at, pgmq_name)
    SELECT s.queue, s.pattern, s.kind, s.priority, s.max_attempts, s.policy, s.subscribed_at, s.pgmq_name
    FROM jsonb_populate_recordset(NULL::vtq._subscription, model -> 'subscriptions') AS s
    ON CONFLICT ON CONSTRAINT _subscription_pk
    DO UPDATE SET priority = excluded.priority, max_attempts = excluded.max_attempts, policy = excluded.policy;
    RETURN true;
END;
$$;

-- vtq._become_shard: gives this database its number, unless it has one.
--   number   from 0 to 255. The first shard continues to accept all keys; the others accept none yet
--   writes   the tables vtq._shard and vtq._pin, the sequences of all queues
--   raises   VT005; 55P03 while a transaction that has used vtq stays open
CREATE OR REPLACE FUNCTION vtq._become_shard(number integer)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET client_min_messages = warning
SET lock_timeout = '500ms'
AS $$
DECLARE
    new_id CONSTANT text := gen_random_uuid();
    name text;
    previous_role text;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.shards', 0));
    IF EXISTS (SELECT FROM vtq.shard()) THEN
        RETURN;
    END IF;
    -- Every send reads this table first, so the lock waits for the senders that began before this became a shard.
    LOCK TABLE vtq._queue IN ACCESS EXCLUSIVE MODE;
    previous_role := vtq._become_owner('vtq', NULL);
    CREATE TABLE IF NOT EXISTS vtq._shard (
        shard integer NOT NULL,
        id text NOT NULL,
        members text[] NOT NULL,
        is_open boolean NOT NULL,
        CONSTRAINT _shard_pk PRIMARY KEY (shard)
    );
    CREATE TABLE IF NOT EXISTS vtq._pin (
        key_hash bytea NOT NULL,
        shard integer NOT NULL,
        CONSTRAINT _pin_pk PRIMARY KEY (key_hash)
    );
    PERFORM vtq._restore_role(previous_role);
    COMMENT ON TABLE vtq._shard IS 'The identity of this shard, in one row. See vtq.shard.';
    COMMENT ON TABLE vtq._pin IS 'Keys that are pinned to a different shard than their hash selects. Both shards have the row.';
    -- Every role that may use the schema needs these tables, and they contain no keys or messages.
    GRANT SELECT ON vtq._shard, vtq._pin TO PUBLIC;
    EXECUTE (
        SELECT format('ALTER TABLE vtq._shard OWNER TO %1$s; ALTER TABLE vtq._pin OWNER TO %1$s', c.relowner::regrole)
        FROM pg_catalog.pg_class AS c WHERE c.oid = 'vtq._queue'::regclass
    );
    INSERT INTO vtq._shard VALUES (number, new_id, CASE WHEN number = 0 THEN ARRAY[new_id] ELSE '{}' END, number = 0);
    FOR name IN SELECT q.queue FROM vtq._queue AS q WHERE number > 0 LOOP
        PERFORM vtq._check_own_ids(name, number);
        PERFORM vtq._confine_ids(name), vtq._advance_ids(name);
    END LOOP;
END;
$$;

-- vtq._pin_keys: releases the keys that hash to another shard, except those in use here.
--   all_ids  the ids of all shards in order, beginning with those that this shard already knows
--   returns  the keys that stay: key_hash · home: the shard that they hash to
--   writes   vtq._shard, vtq._pin
--   raises   VT005; 55P03 while a transaction that has sent a key stays open
-- Senders of keys wait meanwhile. Workers and other senders do not.
CREATE OR REPLACE FUNCTION vtq._pin_keys(all_ids text[])
RETURNS TABLE (key_hash bytea, home integer)
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '500ms'
SET jit = off
SET work_mem = '64MB'
AS $$
DECLARE
    local_tag CONSTANT text := vtq._local_key('');
    this_shard record;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('vtq.shards', 0));
    SELECT s.* INTO STRICT this_shard FROM vtq.shard() AS s;
    IF all_ids[:cardinality(this_shard.members)] <> this_shard.members OR all_ids[this_shard.shard + 1] IS DISTINCT FROM this_shard.id THEN
        RAISE EXCEPTION 'a different set of databases was joined concurrently' USING ERRCODE = 'VT005';
    END IF;
    DELETE FROM vtq._pin AS p WHERE p.shard = this_shard.shard;
    RETURN QUERY
    WITH used AS MATERIALIZED (
        SELECT h.hash, vtq._jump(h.hash, cardinality(all_ids)) AS shard
        FROM (SELECT DISTINCT vtq._key_hash(k) AS hash FROM vtq._keys_in_use() AS k WHERE NOT starts_with(k, local_tag)) AS h
    ),
    pinned AS (
        INSERT INTO vtq._pin SELECT u.hash, this_shard.shard FROM used AS u WHERE u.shard <> this_shard.shard
    )
    SELECT u.hash, u.shard FROM used AS u WHERE u.shard <> this_shard.shard;
    -- After an UPDATE, a REPEATABLE READ transaction would still see the old row, and accept released keys.
    TRUNCATE vtq._shard;
    INSERT INTO vtq._shard VALUES (this_shard.shard, this_shard.id, all_ids, this_shard.is_open);
END;
$$;

-- vtq._keys_in_use: the keys of all queued or restorable messages, and the keys that are reserved or rate-limited.
-- It is STABLE, so it reads all tables in one snapshot and cannot miss a message that moves between them.
CREATE OR REPLACE FUNCTION vtq._keys_in_use()
RETURNS SETOF text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    name text;
BEGIN
    FOR name IN SELECT q.queue FROM vtq._queue AS q LOOP
        BEGIN
            RETURN QUERY EXECUTE format($sql$
                SELECT DISTINCT k.key COLLATE "C"
                FROM (
                    SELECT m.unique_key, m.group_key, m.exclusive_key FROM vtq.%I AS m
                    UNION ALL
                    SELECT d.unique_key, d.group_key, d.exclusive_key FROM vtq.%I AS d
                    UNION ALL
                    SELECT r.content ->> 'unique_key', r.content ->> 'group_key', r.content ->> 'exclusive_key' FROM vtq.%I AS r
                ) AS a
                CROSS JOIN LATERAL (VALUES (a.unique_key), (a.group_key), (a.exclusive_key)) AS k (key)
                WHERE num_nonnulls(a.unique_key, a.group_key, a.exclusive_key) > 0 AND k.key IS NOT NULL
            $sql$, name, name || '_dlq', '_' || name || '_removed');
            -- Rolling back the block releases this queue's locks, which would otherwise add up.
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        EXCEPTION WHEN SQLSTATE 'VT999' THEN
        END;
    END LOOP;
    RETURN QUERY SELECT t.unique_key FROM vtq._taken AS t WHERE t.until > statement_timestamp();
    RETURN QUERY SELECT k.shard_key FROM vtq._idempotency_key AS k WHERE k.shard_key IS NOT NULL;
    RETURN QUERY SELECT substr(r.lane, 3) FROM vtq._rate AS r WHERE r.lane <> '' AND r.used_until > statement_timestamp()
    UNION SELECT substr(r.lane, 3) FROM vtq._durable_rate AS r WHERE r.lane <> '' AND r.used_until > statement_timestamp();
END;
$$;

-- vtq._open_shard: starts accepting the keys that hash to this shard, except those that are pinned elsewhere.
--   all_ids         as given to vtq._pin_keys
--   hashes, shards  the keys that are pinned, and where, paired by position
--   writes   vtq._shard, vtq._pin
--   raises   VT005
CREATE OR REPLACE FUNCTION vtq._open_shard(all_ids text[], hashes bytea[], shards integer[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    this_shard integer;
BEGIN
    PERFORM pg_advisory_xact_lock_shared(hashtextextended('vtq.shards', 0));
    UPDATE vtq._shard AS s SET is_open = true WHERE s.members = all_ids RETURNING s.shard INTO this_shard;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'a different set of databases was joined concurrently' USING ERRCODE = 'VT005';
    END IF;
    DELETE FROM vtq._pin AS p WHERE p.shard <> this_shard;
    INSERT INTO vtq._pin SELECT * FROM unnest(hashes, shards);
END;
$$;
