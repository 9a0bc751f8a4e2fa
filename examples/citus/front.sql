-- The front end for Citus: the coordinator forwards a message to the shard of its key, in the caller's transaction.
--
-- Run this file on the coordinator as the owner of vtq, and again after you add a node. Citus copies it to the other
-- nodes. See docs/manual/citus.md. sql/README.md lists the functions that vtq calls.

BEGIN;
SET LOCAL citus.enable_ddl_propagation = on;
SET LOCAL citus.multi_shard_modify_mode = sequential;
SET LOCAL citus.shard_replication_factor = 1;
SET LOCAL client_min_messages = warning;
-- Forwarded sends wait behind this transaction.
SET LOCAL lock_timeout = '2s';

DO $$
BEGIN
    IF NOT citus_is_coordinator() OR NOT EXISTS (SELECT FROM pg_dist_node WHERE groupid <> 0) THEN
        RAISE EXCEPTION 'this server is not the coordinator of other Citus nodes' USING ERRCODE = 'VT005';
    ELSIF to_regproc('vtq._forwards') IS NULL THEN
        RAISE EXCEPTION 'vtq is missing or outdated in this database: run `vtq migrate`' USING ERRCODE = 'VT005';
    ELSIF NOT pg_has_role((SELECT nspowner FROM pg_namespace WHERE nspname = 'vtq'), 'MEMBER') THEN
        RAISE EXCEPTION 'role "%" is not the owner of schema vtq', current_user USING ERRCODE = '42501';
    END IF;
    -- Each node has its own vtq, which Citus must not replace with a copy of the coordinator's.
    PERFORM citus_unmark_object_distributed(o.classid, o.objid, o.objsubid, false)
    FROM pg_dist_object AS o CROSS JOIN LATERAL pg_identify_object(o.classid, o.objid, o.objsubid) AS i
    WHERE i.schema = 'vtq' OR i.type = 'schema' AND i.identity = 'vtq';
    -- The owner could not replace objects that a superuser has created.
    PERFORM set_config('role', pg_get_userbyid(nspowner), true) FROM pg_namespace WHERE nspname = 'vtq';
END;
$$;

CREATE SCHEMA IF NOT EXISTS vtq_citus;
GRANT USAGE ON SCHEMA vtq_citus TO PUBLIC;

-- Citus sends a statement about a row of this table to the node that has the row. The table is created again, so that
-- every node has some of its Citus shards. Four for each node leave enough after a rebalance.
DROP TABLE IF EXISTS vtq_citus.route;
CREATE TABLE vtq_citus.route (value integer PRIMARY KEY CHECK (value BETWEEN 0 AND 99999));
-- Only the coordinator fills these two tables, with a value in each Citus shard and the node of each vtq shard.
CREATE TABLE IF NOT EXISTS vtq_citus.placement (shardid bigint PRIMARY KEY, value integer NOT NULL);
CREATE TABLE IF NOT EXISTS vtq_citus.node (id text PRIMARY KEY, groupid integer NOT NULL);
SELECT create_distributed_table('vtq_citus.route', 'value', colocate_with => 'none', shard_count => 4 * count(*)::int)
FROM pg_dist_node WHERE noderole = 'primary' AND shouldhaveshards;
DELETE FROM vtq_citus.node;
DELETE FROM vtq_citus.placement;
INSERT INTO vtq_citus.placement
SELECT get_shard_id_for_distribution_column('vtq_citus.route', v), min(v)
FROM generate_series(0, 99999) AS v GROUP BY 1;
INSERT INTO vtq_citus.route SELECT value FROM vtq_citus.placement;
-- These tables contain no keys or messages. A send needs the caller's own privileges on the node.
GRANT SELECT, INSERT ON vtq_citus.route TO PUBLIC;
GRANT SELECT ON vtq_citus.placement, vtq_citus.node TO PUBLIC;

-- vtq_citus.locate: asks all nodes which shard they are, and records the answers.
--   returns  the Citus group of the node that is the shard with this ID; null if no node says so
CREATE OR REPLACE FUNCTION vtq_citus.locate(shard_id text)
RETURNS integer LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    groups jsonb;
BEGIN
    -- If a node was cloned, the original has the lower number and wins.
    SELECT jsonb_object_agg(r.result, n.groupid ORDER BY n.groupid DESC) INTO groups
    FROM run_command_on_workers('SELECT id FROM vtq._shard') AS r
    JOIN pg_dist_node AS n USING (nodename, nodeport)
    WHERE r.success;
    -- Other senders must not wait for this transaction's rows.
    IF pg_try_advisory_xact_lock(hashtextextended('vtq_citus.node', 0)) THEN
        INSERT INTO vtq_citus.node SELECT g.key, g.value::integer FROM jsonb_each(groups) AS g
        ON CONFLICT (id) DO UPDATE SET groupid = excluded.groupid;
    END IF;
    RETURN groups -> shard_id;
END;
$$;

-- vtq_citus.enlist: makes the node of a shard take part in this transaction's two-phase commit.
--   returns  a value of vtq_citus.route on that node. A rebalance cannot move it until the transaction ends
--   raises   VT008
CREATE OR REPLACE FUNCTION vtq_citus.enlist(shard integer)
RETURNS integer LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    shard_id CONSTANT text := (SELECT s.members[enlist.shard + 1] FROM vtq.shard() AS s);
    node_group integer := (SELECT n.groupid FROM vtq_citus.node AS n WHERE n.id = shard_id);
    is_located boolean := false;
    routes integer[];
    written integer[];
BEGIN
    LOOP
        routes := ARRAY(
            SELECT p.value FROM vtq_citus.placement AS p JOIN pg_dist_placement AS d USING (shardid)
            WHERE d.groupid = node_group ORDER BY p.value LIMIT 2
        );
        IF routes = written THEN
            RETURN routes[1];
        ELSIF cardinality(routes) = 2 THEN
            -- The rows exist, so nothing is written. Citus cannot know that a function writes, and prepares only the
            -- connections that have run a write statement. It does that for a single node only if the statement has
            -- two Citus shards. The next round checks that they were not moved first.
            INSERT INTO vtq_citus.route VALUES (routes[1]), (routes[2]) ON CONFLICT DO NOTHING;
            written := routes;
        ELSIF NOT is_located THEN
            node_group := vtq_citus.locate(shard_id);
            is_located := true;
        ELSIF node_group IS NULL THEN
            RAISE EXCEPTION 'cannot forward to shard %: it is unavailable, or is not a node of this cluster', shard
                USING ERRCODE = 'VT008', HINT = 'Run `vtq doctor` with the list of all shards.';
        ELSE
            RAISE EXCEPTION 'cannot forward to shard %: its node lacks its part of the table vtq_citus.route', shard
                USING ERRCODE = 'VT008', HINT = 'Run examples/citus/front.sql on the coordinator again.';
        END IF;
    END LOOP;
END;
$$;

-- vtq_citus.homes: the shard of each message, as far as this node knows. The lock keeps a join from moving its keys.
CREATE OR REPLACE FUNCTION vtq_citus.homes(unique_keys text[], group_keys text[], exclusive_keys text[])
RETURNS integer[] LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan
AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(hashtextextended('vtq.shards', 0));
    RETURN ARRAY(
        SELECT CASE WHEN NOT m.key ^@ '{vtq_local}' THEN vtq.shard_of(m.key, cardinality(s.members)) ELSE s.shard END
        FROM vtq.shard() AS s, unnest(unique_keys, group_keys, exclusive_keys) WITH ORDINALITY AS k (u, g, x, place),
            coalesce(k.u, k.g, k.x) AS m (key)
        ORDER BY k.place
    );
END;
$$;

-- vtq_citus.send: sends each message on its shard. It returns no row if all are local, or if it runs on another node.
--   queue .. exclusive_keys, returns, raises   as in vtq.send_batch_report
--   options  its other arguments, by name · has_members: whether a message joins a batch
CREATE OR REPLACE FUNCTION vtq_citus.send(queue text, messages jsonb[], headers jsonb[],
    unique_keys text[], group_keys text[], exclusive_keys text[], options jsonb, has_members boolean)
RETURNS TABLE (place bigint, msg_id bigint, outcome text) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    here CONSTANT integer := (SELECT s.shard FROM vtq.shard() AS s);
    homes integer[] := vtq_citus.homes(unique_keys, group_keys, exclusive_keys) WHERE citus_is_coordinator();
    target integer := (array_remove(homes, here))[1];
    route_value integer;
    part record;
    reply jsonb;
    sent jsonb[] := array_fill(NULL::jsonb, ARRAY[cardinality(messages)]);
    declined integer[] := '{}';
BEGIN
    -- Citus runs a query on a node outside the two-phase commit. A trigger is part of a write, and a delegated function
    -- is a whole transaction. The call of such a function has no FROM outside its string literals.
    IF current_setting('application_name') ^@ 'citus_internal' AND pg_trigger_depth() = 0 AND (CASE
        WHEN strpos(current_query(), 'vtq_citus.receive') = 0
        THEN regexp_replace(current_query(), '''[^'']*''', '', 'g') ~ ' FROM '
    END) THEN
        RAISE EXCEPTION 'cannot send to queue "%" in a query of a distributed table: it would not be atomic', queue
            USING ERRCODE = '0A000', HINT = 'Read the rows in one statement, and send in another.';
    ELSIF target IS NULL THEN
        RETURN;
    ELSIF has_members THEN
        RAISE EXCEPTION 'key "%" belongs to shard %, but batch members and child jobs must stay on shard %', (
            SELECT coalesce(m.u, m.g, m.x) FROM unnest(homes, unique_keys, group_keys, exclusive_keys) AS m (h, u, g, x)
            WHERE m.h = target LIMIT 1
        ), target, here USING ERRCODE = 'VT008';
    END IF;
    options := options || jsonb_build_object('lock_timeout', current_setting('lock_timeout'));
    LOOP
        target := (SELECT min(h) FROM unnest(homes) AS h);
        EXIT WHEN target IS NULL;
        SELECT array_agg(m.n::integer) AS places, array_agg(m.message) AS messages, array_agg(m.header) AS headers,
            array_agg(m.u) AS u, array_agg(m.g) AS g, array_agg(m.x) AS x
        INTO part
        FROM unnest(homes, messages, headers, unique_keys, group_keys, exclusive_keys)
            WITH ORDINALITY AS m (home, message, header, u, g, x, n)
        WHERE m.home = target;
        IF target = here THEN
            reply := vtq_citus.send_here(queue, part.messages, part.headers, part.u, part.g, part.x, options);
        ELSE
            route_value := vtq_citus.enlist(target);
            SELECT vtq_citus.receive(queue, part.messages, part.headers, part.u, part.g, part.x, options)
            INTO STRICT reply FROM vtq_citus.route AS r WHERE r.value = route_value;
        END IF;
        FOR i IN 1..cardinality(part.places) LOOP
            sent[part.places[i]] := reply #> ARRAY['sent', (i - 1)::text];
            -- The coordinator knows its own keys. A node that names it has not yet heard of a join.
            homes[part.places[i]] := CASE WHEN reply ? 'homes'
                THEN coalesce(nullif((reply #>> ARRAY['homes', (i - 1)::text])::integer, here), target)
            END;
        END LOOP;
        CONTINUE WHEN reply ? 'sent';
        -- Each shard may name the shards to which its keys are pinned. If it declines again, a join is moving keys. The
        -- join waits half a second for this transaction's locks, so a longer wait here could keep it from finishing.
        declined := declined || target;
        IF cardinality(array_positions(declined, target)) > 6 THEN
            RAISE EXCEPTION 'shard % does not accept keys until `vtq shards join` has finished', target
                USING ERRCODE = 'VT008';
        END IF;
        PERFORM pg_sleep(0.05) WHERE cardinality(array_positions(declined, target)) > 1;
    END LOOP;
    RETURN QUERY
    SELECT s.n, (s.one ->> 0)::bigint, s.one ->> 1 FROM unnest(sent) WITH ORDINALITY AS s (one, n) ORDER BY s.n;
END;
$$;

-- vtq_citus.send_here: sends messages on this node.
--   queue .. options   as in vtq_citus.send
--   returns  {"sent": [[msg_id, outcome], ...]}
CREATE OR REPLACE FUNCTION vtq_citus.send_here(queue text, messages jsonb[], headers jsonb[],
    unique_keys text[], group_keys text[], exclusive_keys text[], options jsonb)
RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- The messages with a unique key may all be on other shards.
    IF num_nonnulls(VARIADIC unique_keys) = 0 THEN
        options := options - '{unique_until,unique_for,on_conflict,max_wait,unique_scope}'::text[];
    END IF;
    RETURN (
        SELECT jsonb_build_object('sent', jsonb_agg(jsonb_build_array(s.msg_id, s.outcome) ORDER BY s.place))
        FROM jsonb_to_record(options) AS o (
            delay interval, visible_at timestamptz, priority integer, max_attempts integer, policy jsonb,
            expires_at timestamptz, retry_until timestamptz, unique_until text, unique_for interval, on_conflict text,
            max_wait interval, unique_scope text
        )
        CROSS JOIN LATERAL vtq.send_batch_report(
            queue, messages, headers, o.delay, o.visible_at, o.priority, o.max_attempts, o.policy, o.expires_at,
            o.retry_until, unique_keys, o.unique_until, o.unique_for, o.on_conflict, o.max_wait, group_keys,
            exclusive_keys, o.unique_scope
        ) AS s
    );
END;
$$;

-- vtq_citus.receive: runs on the node that vtq_citus.send has chosen.
--   queue .. options   as in vtq_citus.send
--   returns  as vtq_citus.send_here. If this node does not accept all keys, nothing is sent: {"homes": [shard, ...]}
CREATE OR REPLACE FUNCTION vtq_citus.receive(queue text, messages jsonb[], headers jsonb[],
    unique_keys text[], group_keys text[], exclusive_keys text[], options jsonb)
RETURNS jsonb LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = 0
AS $$
DECLARE
    homes integer[];
BEGIN
    -- Citus does not pass the caller's settings. The SET clause above restores this one when the function returns.
    PERFORM set_config('lock_timeout', options ->> 'lock_timeout', true);
    BEGIN
        homes := vtq_citus.homes(unique_keys, group_keys, exclusive_keys);
        IF NOT EXISTS (SELECT FROM vtq.shard() AS s WHERE s.is_open AND s.shard = ALL (homes)) THEN
            -- Rolling back the block releases the locks that a join waits for.
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        END IF;
    EXCEPTION WHEN SQLSTATE 'VT999' THEN
        RETURN jsonb_build_object('homes', homes);
    END;
    -- A transaction that has notified cannot be prepared.
    PERFORM set_config('vtq.notify', 'off', true);
    PERFORM vtq_citus.follow_prepared(group_keys) WHERE num_nonnulls(VARIADIC group_keys) > 0;
    RETURN vtq_citus.send_here(queue, messages, headers, unique_keys, group_keys, exclusive_keys, options);
END;
$$;

-- vtq_citus.follow_prepared: waits for the prepared transactions that have sent to these groups.
-- If a node fails between the two phases, the sender's COMMIT succeeds, but the message appears only when Citus has
-- recovered the transaction. The next message would overtake it. So each send takes a shared lock, which a prepared
-- transaction keeps across a restart. The groups share 256 locks, so that a bulk send cannot fill the lock table.
CREATE OR REPLACE FUNCTION vtq_citus.follow_prepared(group_keys text[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    lock_class CONSTANT integer := x'76747167'::integer;
    locks CONSTANT integer[] := ARRAY(SELECT DISTINCT hashtext(k) & 255 FROM unnest(array_remove(group_keys, NULL)) k);
    is_free boolean;
    earlier text[];
BEGIN
    -- Reading pg_locks is expensive, so it is skipped if no other transaction has one of the locks.
    BEGIN
        is_free := (SELECT bool_and(pg_try_advisory_xact_lock(lock_class, l)) FROM unnest(locks) AS l);
        RAISE EXCEPTION USING ERRCODE = 'VT999';
    EXCEPTION WHEN SQLSTATE 'VT999' THEN
    END;
    WHILE NOT is_free AND EXISTS (SELECT FROM pg_prepared_xacts) LOOP
        earlier := ARRAY(
            SELECT l.virtualtransaction FROM pg_locks AS l
            WHERE l.pid IS NULL AND l.locktype = 'advisory' AND l.classid = lock_class AND l.objid = ANY (locks)
                AND (earlier IS NULL OR l.virtualtransaction = ANY (earlier))
        );
        EXIT WHEN earlier = '{}';
        PERFORM pg_sleep(0.01);
    END LOOP;
    PERFORM pg_advisory_xact_lock_shared(lock_class, l) FROM unnest(locks) AS l;
END;
$$;

-- vtq_citus.remote_ids: the given messages that are on another shard.
CREATE OR REPLACE FUNCTION vtq_citus.remote_ids(msg_ids bigint[])
RETURNS SETOF bigint LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    RETURN QUERY SELECT i FROM vtq.shard() AS s, unnest(msg_ids) AS i
    WHERE i >> 45 <> s.shard AND s.members[(i >> 45) + 1] IS NOT NULL AND citus_is_coordinator();
END;
$$;

-- vtq_citus.request_result: calls vtq.request_result on the shard of a message. Returns false if that is this one.
CREATE OR REPLACE FUNCTION vtq_citus.request_result(queue text, msg_id bigint, keep interval)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    route_value integer;
BEGIN
    route_value := vtq_citus.enlist((i >> 45)::integer) FROM vtq_citus.remote_ids(ARRAY[msg_id]) AS i;
    IF route_value IS NOT NULL THEN
        PERFORM vtq.request_result(queue, msg_id, keep) FROM vtq_citus.route AS r WHERE r.value = route_value;
    END IF;
    RETURN route_value IS NOT NULL;
END;
$$;

-- vtq_citus.reject_remote: raises VT008 for a message on another shard, which the caller would report as unknown.
CREATE OR REPLACE FUNCTION vtq_citus.reject_remote(queue text, msg_ids bigint[])
RETURNS void LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    id CONSTANT bigint := (SELECT min(i) FROM vtq_citus.remote_ids(msg_ids) AS i);
BEGIN
    IF id IS NOT NULL THEN
        RAISE EXCEPTION 'message %/% is on shard %, and the coordinator forwards only sends', queue, id, id >> 45
            USING ERRCODE = 'VT008', HINT = 'Connect to the node of that shard for this call.';
    END IF;
END;
$$;

-- Default privileges may withhold this. Only vtq_citus.locate runs as the owner.
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA vtq_citus TO PUBLIC;
COMMIT;

-- vtq calls the front end only where this table exists. The other nodes need that to reject a pushed-down send.
DO $$ BEGIN
    PERFORM set_config('role', pg_get_userbyid(nspowner), true) FROM pg_namespace WHERE nspname = 'vtq';
    ASSERT bool_and(success) FROM run_command_on_workers('CREATE TABLE IF NOT EXISTS vtq_citus.node ()'),
        'cannot create the table vtq_citus.node on every node: run this file again';
END $$;
