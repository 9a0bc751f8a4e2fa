-- The counters that PostgreSQL keeps for each index during a transaction. From version 20, they have functions of their own.

-- vtq._entries_read: how many entries scans of an index have returned.
CREATE OR REPLACE FUNCTION vtq._entries_read(index regclass)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF vtq._index_counter_function('returned') IS NULL THEN
        RETURN pg_stat_get_xact_tuples_returned(index);
    END IF;
    RETURN vtq._index_counter(index, 'returned');
END;
$$;

-- vtq._index_counter_function: the server's function for a counter of an index; null before version 20.
--   counter  returned or fetched
-- It is labelled IMMUTABLE, so that a session looks it up once. The result changes only with the server's version.
CREATE OR REPLACE FUNCTION vtq._index_counter_function(counter text)
RETURNS regproc
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT to_regproc('pg_catalog.pg_stat_get_xact_idx_tuples_' || counter)
$$;

-- vtq._index_counter: calls that function, which older servers could not even parse.
CREATE OR REPLACE FUNCTION vtq._index_counter(index regclass, counter text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    value bigint;
BEGIN
    EXECUTE format('SELECT %s($1)', vtq._index_counter_function(counter)) INTO value USING index::oid;
    RETURN value;
END;
$$;

-- vtq._dead_entries_read: how many entries that scans of an index have returned had no visible row.
-- A plain SQL expression without SET, so that the planner inlines it. Each read of a large queue evaluates it twice.
CREATE OR REPLACE FUNCTION vtq._dead_entries_read(index regclass)
RETURNS bigint LANGUAGE sql
AS $$
    SELECT CASE
        WHEN vtq._index_counter_function('returned') IS NULL
            THEN pg_stat_get_xact_tuples_returned(index) - pg_stat_get_xact_tuples_fetched(index)
        ELSE vtq._index_counter(index, 'returned') - vtq._index_counter(index, 'fetched')
    END
$$;
