-- Doctor findings about a shard that is a node of a Citus cluster.

-- Finding citus.no_front_end: The front end for Citus is not installed.
-- Finding citus.copied: Citus copies the schema `vtq` to other nodes.
-- Finding citus.worker_listens: A worker waits for notifications, which forwarded messages do not send.

-- vtq._doctor_citus: reports what keeps the coordinator from forwarding messages to this node, or delays them.
--   queues   names of queues
--   returns  as vtq._diagnose
CREATE OR REPLACE FUNCTION vtq._doctor_citus(queues text[])
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    install CONSTANT text := 'Run examples/citus/front.sql on the coordinator';
    node record;
BEGIN
    IF to_regclass('pg_catalog.pg_dist_node') IS NULL OR to_regclass('vtq._shard') IS NULL THEN
        RETURN;
    END IF;
    SELECT g.groupid, coalesce('node ' || n.nodename || ':' || n.nodeport, 'coordinator') AS name INTO node
    FROM pg_dist_local_group AS g
    LEFT JOIN pg_dist_node AS n ON n.groupid = g.groupid AND n.noderole = 'primary'
    WHERE EXISTS (SELECT FROM pg_dist_node AS w WHERE w.groupid <> 0);
    IF NOT FOUND THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT 'citus.no_front_end', 'warning', node.name,
        'it lacks the front end for Citus, so the coordinator rejects keys that it should forward', install
    WHERE to_regproc('vtq_citus.receive') IS NULL OR CASE node.groupid WHEN 0 THEN NOT vtq._forwards() ELSE (
        SELECT count(*) < 2 FROM pg_dist_shard AS s JOIN pg_dist_placement AS p USING (shardid)
        WHERE s.logicalrelid = to_regclass('vtq_citus.route') AND p.groupid = node.groupid
    ) END;
    RETURN QUERY
    SELECT 'citus.copied', 'warning', node.name,
        'Citus copies its schema vtq to other nodes, because it was changed with citus.enable_ddl_propagation on. '
            || '`vtq migrate` will fail on a new node',
        install
    FROM pg_dist_object AS o
    WHERE node.groupid = 0 AND o.classid = 'pg_namespace'::regclass AND o.objid = 'vtq'::regnamespace;
    RETURN QUERY
    SELECT 'citus.worker_listens', 'warning', format('worker %s', w.worker_id),
        'it waits for notifications, but forwarded messages send none, so it picks them up late',
        'Restart it with --no-listen'
    FROM vtq._worker AS w
    WHERE node.groupid <> 0 AND w.wake_up = 'listening' AND w.queues && _doctor_citus.queues
        AND w.heartbeat_at > statement_timestamp() - vtq._worker_silence(w.worker_id);
END;
$$;
