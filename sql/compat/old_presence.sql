-- Reads what the Laravel package of release 0.5.0 stores instead of calling vtq._record_presence.

-- vtq._old_backend_pid: the backend that a running message names in its progress note; otherwise null.
CREATE OR REPLACE FUNCTION vtq._old_backend_pid(queue text, msg_id bigint)
RETURNS integer
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT substring(p.note, '^session=([0-9]{1,9})$')::integer FROM vtq.progress($1, ARRAY[$2]) AS p
$$;

-- vtq._old_lease_silence: the time that a job's lease adds to vtq._silence; null if the worker's backend has ended.
--   poll_interval, pid   of a SQL worker's row, which has that time and the backend there. Behind a pooler, pid is 0
CREATE OR REPLACE FUNCTION vtq._old_lease_silence(poll_interval interval, pid integer)
RETURNS interval
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT $1 WHERE $1 > '0' AND ($2 = 0 OR EXISTS (SELECT FROM pg_stat_get_activity($2)))
$$;
