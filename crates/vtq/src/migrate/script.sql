-- {title}
--
-- This script blocks all queues until its transaction ends. `vtq migrate` upgrades without blocking them.
-- It is one statement, so it applies completely or not at all. It does not commit, and it is safe to repeat.
-- Run it as the owner of vtq's tables, or as a member of that role.
DO $vtq_script$
DECLARE
    caller_settings CONSTANT jsonb := (
        SELECT jsonb_object_agg(s.name, current_setting(s.name))
        FROM unnest('{role,check_function_bodies,client_min_messages,lock_timeout}'::text[]) AS s (name)
    );
    give_up_at timestamptz;
    owner_role text;
    owner_may_do_all boolean;
    has_pgmq_schema boolean;
    has_our_pgmq boolean;
    foreign_pgmq text;
    previous_revision integer;
    grantees text[];
    new_tables text[] := '{}';
    shared_locks regclass[];
    next_lock regclass;
    next_queue text;
    next_statement text;
    remark text;
BEGIN
IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
    RAISE 'this script requires the isolation level READ COMMITTED, and the transaction has %',
        current_setting('transaction_isolation') USING ERRCODE = '25001';
END IF;
<<upgrade>>
BEGIN
{checks}

-- All locks are taken before the first change. Waiting for one later could deadlock with the application.
shared_locks := ARRAY(
    SELECT c.oid FROM pg_class AS c
    WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind IN ('r', 'p', 'v') AND NOT c.relispartition
        AND c.relname !~ '^_.*_removed$' AND pg_has_role(c.relowner, 'USAGE')
    ORDER BY c.relname <> '_queue', c.relkind <> 'v', c.relname
);
give_up_at := clock_timestamp() + interval '{timeout} ms';
LOOP
    BEGIN
        SET LOCAL lock_timeout = '100ms';
        FOREACH next_lock IN ARRAY shared_locks LOOP
            -- A queue may have been dropped since the list was made.
            CONTINUE WHEN NOT EXISTS (SELECT FROM pg_class AS c WHERE c.oid = next_lock);
            EXECUTE format('LOCK TABLE ONLY %s', next_lock);
        END LOOP;
        EXIT;
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
        IF clock_timestamp() > give_up_at THEN
            RAISE 'cannot upgrade vtq: other transactions keep using %', next_lock
                USING ERRCODE = '55P03', HINT = 'End long transactions or stop the workers, and run the script again.';
        END IF;
        -- Its holder may be waiting for a table that came earlier in the list.
        shared_locks := next_lock || array_remove(shared_locks, next_lock);
        PERFORM pg_sleep(0.25);
    END;
END LOOP;
PERFORM set_config('lock_timeout', caller_settings ->> 'lock_timeout', true);

{steps}
END upgrade;
PERFORM set_config(s.key, s.value, true) FROM jsonb_each_text(caller_settings) AS s;
END;
$vtq_script$;
