-- Checks on the caller's transaction: its snapshot, its errors and its subtransactions.

-- vtq._sees_all: whether this transaction sees everything that has been committed.
--   returns  true under READ COMMITTED. Under REPEATABLE READ and SERIALIZABLE: true if no transaction has committed
--            since this one took its snapshot
-- A session that cannot see what others have admitted must not admit: it would give a lane a second head.
-- The snapshot is fixed, but pg_xact_status reports the current status of a transaction
-- (https://www.postgresql.org/docs/current/functions-info.html#FUNCTIONS-INFO-SNAPSHOT). So this function checks each
-- transaction that the snapshot does not see. If none of them has committed, a new snapshot would show the same rows.
-- A caller that needs a lock must take it before this call, so that the check covers the commit of the lock's last holder.
CREATE OR REPLACE FUNCTION vtq._sees_all()
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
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
        -- This transaction id is not assigned yet, so all transactions have been checked.
        RETURN true;
    END;
END;
$$;

-- vtq._require_new_snapshot: after a unique_violation, checks that a new query can see which message took the key.
--   queue    queue name
--   raises   40001 under REPEATABLE READ and SERIALIZABLE, where it cannot: the transaction must be retried
CREATE OR REPLACE FUNCTION vtq._require_new_snapshot(queue text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RAISE EXCEPTION 'a unique_key of queue "%" was taken since this transaction began', queue
            USING ERRCODE = '40001';
    END IF;
END;
$$;

-- vtq._is_rejection: whether an error means that a table rejects a row, and will also reject it later.
--   state    its SQLSTATE
-- This happens when users have added a constraint, a trigger or a column to a table of a queue. A transient error, such
-- as a deadlock or a full disk, does not count. Nor does a missing privilege or table, which has a separate fix.
CREATE OR REPLACE FUNCTION vtq._is_rejection(state text)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT state !~ '^(08|40|53|55|57|58|VT|XX)' AND state NOT IN ('42501', '42P01')
$$;

-- vtq._reserve_subtransactions: counts subtransactions that write and commit, and checks them against a limit.
--   quantity   how many the caller uses
--   returns    whether the current transaction is still within the limit
-- PostgreSQL caches 64 subtransaction ids per transaction. Beyond that, visibility checks in all sessions must read
-- pg_subtrans (https://www.postgresql.org/docs/current/subxacts.html). The limit leaves a few ids for the caller.
-- A subtransaction that is rolled back frees its id, and also undoes its count here. So a block that gets false raises
-- VT999 and repeats its work in the handler, outside the subtransaction. The first pass has shown that the work succeeds.
CREATE OR REPLACE FUNCTION vtq._reserve_subtransactions(quantity integer DEFAULT 1)
RETURNS boolean
LANGUAGE sql
VOLATILE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT set_config(
        'vtq.subtransactions',
        (coalesce(nullif(current_setting('vtq.subtransactions', true), '')::integer, 0) + quantity)::text,
        true
    )::integer <= 48
$$;

-- vtq._set_call_tokens: stores the tokens with which the TypeScript package binds a waiting call to its transaction.
--   tokens     the new value of the local setting vtq.calls
--   returns    that value
-- RDS Proxy pins a connection whose statement calls set_config, but not one that calls a stored function.
CREATE OR REPLACE FUNCTION vtq._set_call_tokens(tokens text)
RETURNS text
LANGUAGE sql
VOLATILE
SET search_path = pg_catalog
AS $$
    SELECT set_config('vtq.calls', tokens, true)
$$;
