-- Doctor findings about synchronous replication.

-- Finding replication.standby_missing: A required synchronous standby is not connected.
-- Finding replication.stalled: Commits wait for a synchronous standby.
-- Finding replication.not_visible: The role may not check synchronous replication.

-- vtq._doctor_replication: reports a synchronous standby that is missing or does not confirm commits.
--   returns  as vtq._diagnose
-- A session that waits for a standby keeps its locks, so it looks like the cause of a lock wait. Terminating it does not
-- help: its transaction is already committed locally, and the next commit waits too. vtq._doctor_locks leaves it out.
CREATE OR REPLACE FUNCTION vtq._doctor_replication()
RETURNS TABLE (code text, severity text, object text, says text, remedy text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    names text := current_setting('synchronous_standby_names');
    sees_all boolean := pg_has_role('pg_read_all_stats', 'USAGE');
    last_resort text := ' If it is permanently lost and will not be a failover target, turn synchronous replication off' || CASE
        WHEN current_setting('is_superuser')::boolean THEN ': ALTER SYSTEM SET synchronous_standby_names = ''''; SELECT pg_reload_conf();'
        ELSE ' in the server configuration'
    END;
    waiting_pids integer[];
    waiting_ct bigint;
BEGIN
    IF names = '' OR pg_is_in_recovery() THEN
        RETURN;
    END IF;
    object := 'setting synchronous_standby_names';
    severity := 'error';
    -- Without pg_read_all_stats, a standby has a row, but its sync_state is null.
    IF NOT EXISTS (SELECT FROM pg_catalog.pg_stat_replication AS r WHERE coalesce(r.sync_state, 'sync') IN ('sync', 'quorum')) THEN
        code := 'replication.standby_missing';
        says := format('synchronous replication requires %L, but no such standby is connected. Every send and every ack waits for it', names);
        remedy := 'Reconnect the standby.' || last_resort;
        RETURN NEXT;
        RETURN;
    END IF;

    waiting_pids := ARRAY(
        SELECT a.pid FROM pg_catalog.pg_stat_activity AS a
        WHERE a.wait_event = 'SyncRep' AND a.query_start < clock_timestamp() - interval '1 s'
    );
    IF cardinality(waiting_pids) > 0 THEN
        -- query_start is not the start of the wait. A second sample excludes a long statement that is just committing.
        PERFORM pg_sleep(0.25);
        SELECT count(*) INTO waiting_ct FROM pg_catalog.pg_stat_activity AS a WHERE a.pid = ANY (waiting_pids) AND a.wait_event = 'SyncRep';
    END IF;
    IF waiting_ct > 0 THEN
        code := 'replication.stalled';
        object := 'replication';
        says := format(
            'synchronous replication is stalled, with %s waiting for %L to confirm a commit%s. Every send and every ack waits too',
            vtq._number(waiting_ct, 'session'), names, (
                SELECT ' (' || string_agg(format(
                    'standby %s is %s behind', r.application_name, pg_size_pretty(pg_current_wal_lsn() - r.replay_lsn)
                ), ', ' ORDER BY r.application_name) || ')'
                FROM pg_catalog.pg_stat_replication AS r
                WHERE r.sync_state IN ('sync', 'quorum')
            )
        );
        remedy := 'Check the standby, its disk and its network.' || last_resort;
        RETURN NEXT;
    ELSIF NOT sees_all THEN
        RETURN QUERY SELECT 'replication.not_visible', 'note', format('role %s', current_user),
            'the server uses synchronous replication, and this role lacks the privilege to check whether it is stalled',
            format('GRANT pg_read_all_stats TO %I;', current_user);
    END IF;
END;
$$;
