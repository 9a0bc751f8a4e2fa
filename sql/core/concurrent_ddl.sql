-- Working beside a concurrent rename, drop or purge of a queue.
--
-- Those operations lock the queue's tables. A function that has found a queue's name in the catalog therefore locks the table,
-- and then looks the name up again. Under REPEATABLE READ a second lookup shows nothing new, so it checks its snapshot instead.

-- vtq._lock_tables: keeps tables from being renamed, dropped or truncated until the transaction ends.
--   names    tables in schema vtq. Those that are missing, or that the role may not read, are skipped
-- It waits for long only while it holds none of the other locks. So it cannot deadlock with a transaction that changes
-- several queues in another order.
CREATE OR REPLACE FUNCTION vtq._lock_tables(names text[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    name text;
BEGIN
    WHILE cardinality(names) > 0 LOOP
        BEGIN
            name := names[1];
            PERFORM vtq._lock_table(name);
            FOREACH name IN ARRAY names[2:] LOOP
                PERFORM vtq._lock_table_briefly(name);
            END LOOP;
            RETURN;
        EXCEPTION
            WHEN undefined_table OR insufficient_privilege THEN
                names := array_remove(names, name);
            WHEN lock_not_available THEN
                IF name = names[1] THEN
                    RAISE;
                END IF;
                names := name || array_remove(names, name);
        END;
    END LOOP;
END;
$$;

-- vtq._lock_table: takes an ACCESS SHARE lock on a table in schema vtq.
--   raises   42501; 42P01 if it does not exist, or is renamed or dropped during the wait
CREATE OR REPLACE FUNCTION vtq._lock_table(name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    qualified CONSTANT text := 'vtq.' || quote_ident(name);
BEGIN
    IF has_table_privilege(to_regclass(qualified), 'SELECT') THEN
        EXECUTE 'LOCK TABLE ' || qualified || ' IN ACCESS SHARE MODE';
    ELSE
        -- The purpose send has privileges on columns, which LOCK TABLE does not accept.
        EXECUTE 'SELECT FROM ' || qualified || ' WHERE false';
    END IF;
END;
$$;

-- vtq._lock_table_briefly: vtq._lock_table, with a short wait.
--   raises   42501, 42P01, 55P03
CREATE OR REPLACE FUNCTION vtq._lock_table_briefly(name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '20ms'
AS $$
BEGIN
    PERFORM vtq._lock_table(name);
END;
$$;

-- vtq._lock_current_name: as vtq._current_name, but it waits for a concurrent rename, and locks the queue's table.
--   raises   VT001, 22023; 40001 as vtq._outlives_snapshot
CREATE OR REPLACE FUNCTION vtq._lock_current_name(queue text)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    name text;
    locked text;
BEGIN
    LOOP
        name := (vtq._setting(vtq._current_name(queue))).queue;
        EXIT WHEN name = locked;
        PERFORM vtq._lock_tables(ARRAY[name]);
        locked := name;
    END LOOP;
    PERFORM vtq._require_same_queue(name);
    RETURN name;
END;
$$;

-- vtq._outlives_snapshot: whether a queue that this transaction's snapshot shows has not been dropped since.
--   raises   40001 if it has been renamed, because the snapshot does not show its new name
-- A query on pg_class uses the snapshot, while to_regclass and pg_relation_filenode show the present.
CREATE OR REPLACE FUNCTION vtq._outlives_snapshot(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    seen oid[];
BEGIN
    IF current_setting('transaction_isolation') NOT IN ('repeatable read', 'serializable') THEN
        RETURN true;
    END IF;
    seen := ARRAY(SELECT c.oid FROM pg_catalog.pg_class AS c WHERE c.relname = queue::name AND c.relnamespace = 'vtq'::regnamespace);
    IF seen = '{}' OR to_regclass(format('vtq.%I', queue))::oid = ANY (seen) THEN
        RETURN true;
    ELSIF pg_relation_filenode(seen[1]) IS NOT NULL THEN
        RAISE EXCEPTION 'queue "%" was renamed after this transaction began', queue USING ERRCODE = '40001', HINT = 'Retry the transaction.';
    END IF;
    RETURN false;
END;
$$;

-- vtq._require_same_queue: rejects a queue that has been dropped or renamed since this transaction's snapshot.
--   raises   40001
CREATE OR REPLACE FUNCTION vtq._require_same_queue(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF NOT vtq._outlives_snapshot(queue) THEN
        RAISE EXCEPTION 'queue "%" was dropped after this transaction began', queue USING ERRCODE = '40001', HINT = 'Retry the transaction.';
    END IF;
END;
$$;

-- vtq._require_visible_rows: rejects an operation on a whole queue if the snapshot may hide catalog rows that it must change.
--   queue    queue name; the caller has locked its tables
--   tables   the shared tables that the operation changes. Those with disposable rows are not checked
--   raises   40001
-- A row that the snapshot shows, but that has changed since, makes the caller's UPDATE or DELETE fail with 40001.
CREATE OR REPLACE FUNCTION vtq._require_visible_rows(queue text, tables text[])
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    searched record;
BEGIN
    FOR searched IN
        SELECT t.name AS relation, t.subject,
            coalesce(t.search, format('vtq.%I WHERE %I = $1', coalesce(t.view, t.name), t.queue_column)) AS search
        FROM vtq._shared_tables() AS t
        WHERE t.name = ANY (tables) AND t.subject IS NOT NULL
    LOOP
        IF vtq._may_hide_rows(to_regclass('vtq.' || searched.relation), searched.search, queue) THEN
            RAISE EXCEPTION 'the % of queue "%" may have changed since this transaction began', searched.subject, queue
                USING ERRCODE = '40001', HINT = 'Use READ COMMITTED, or retry the transaction.';
        END IF;
    END LOOP;
END;
$$;

-- vtq._may_hide_rows: whether this transaction's snapshot may hide committed rows from a search.
--   relation   the table that is searched
--   search     the SQL after FROM, with a condition that an index can evaluate
--   argument   the value of $1 in it
-- On a busy server vtq._sees_all is almost never true, so it alone would reject every attempt. An index also has entries for
-- hidden rows. The statistics of the transaction count the entries that a scan has read, and those whose row was visible.
-- If the two agree, nothing is hidden. Dead rows also cause a difference, and the first scan marks most of their entries.
CREATE OR REPLACE FUNCTION vtq._may_hide_rows(relation regclass, search text, argument anyelement)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET enable_bitmapscan = off
SET enable_indexonlyscan = off
SET max_parallel_workers_per_gather = 0
SET jit = off
AS $$
DECLARE
    doubt_cts bigint[];
BEGIN
    IF vtq._sees_all() OR coalesce(pg_relation_size(relation), 0) = 0 THEN
        RETURN false;
    ELSIF NOT current_setting('track_counts')::boolean THEN
        RETURN true;
    END IF;
    FOR pass IN 1..3 LOOP
        -- A sequential scan proves nothing, so it counts as a difference.
        SELECT doubt_cts || (pg_stat_get_xact_numscans(relation) + sum(vtq._dead_entries_read(i.indexrelid)))::bigint
        INTO doubt_cts
        FROM pg_catalog.pg_index AS i WHERE i.indrelid = relation;
        IF doubt_cts[pass] = doubt_cts[pass - 1] THEN
            -- Equal counts also prove nothing if the counters have missed the scan of pg_index above.
            RETURN vtq._entries_read('pg_catalog.pg_index_indrelid_index') = 0;
        ELSIF pass < 3 THEN
            EXECUTE 'SELECT count(*) FROM ' || search USING argument;
        END IF;
    END LOOP;
    RETURN true;
EXCEPTION WHEN insufficient_privilege THEN
    RETURN true;
END;
$$;
