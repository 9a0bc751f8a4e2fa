-- Rejects an UPDATE by hand that sets the vt of a delayed message, and would have no effect.

-- vtq._create_vt_check: creates a queue's trigger check_vt, if it is missing and the caller owns the table.
-- The functions of vtq set search_path, and so skip the check. The server parses the condition for each statement, so it is short.
CREATE OR REPLACE FUNCTION vtq._create_vt_check(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    IF EXISTS (
        SELECT FROM pg_catalog.pg_class AS c
        WHERE c.oid = to_regclass(format('vtq.%I', queue)) AND pg_has_role(c.relowner, 'USAGE')
            AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger AS t WHERE t.tgrelid = c.oid AND t.tgname = 'check_vt')
    ) THEN
        EXECUTE format(
            $sql$
                CREATE TRIGGER check_vt AFTER UPDATE OF vt ON vtq.%I FOR EACH STATEMENT
                WHEN (current_schema() <> 'pg_catalog') EXECUTE FUNCTION vtq._check_vt()
            $sql$, queue
        );
    END IF;
END;
$$;

-- vtq._check_vt: the function of that trigger.
--   index    _<queue>_line
--   raises   VT005
-- A transition table would be filled for every read. So it searches the delayed messages for one that this transaction has written.
CREATE OR REPLACE FUNCTION vtq._check_vt()
RETURNS trigger
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    id bigint;
BEGIN
    EXECUTE format(
        'SELECT m.msg_id FROM %s AS m WHERE m.priority = ANY ($2) AND vtq._ignores_vt(m, $1) AND age(m.xmin) <= 0 LIMIT 1', TG_RELID::regclass
    ) INTO id USING clock_timestamp(), (vtq._setting(TG_TABLE_NAME::text COLLATE "default")).priorities;
    IF id IS NOT NULL THEN
        RAISE EXCEPTION 'setting vt does not end the delay or the backoff of message %: use vtq.run_now or vtq.reschedule', id
            USING ERRCODE = 'VT005', HINT = format('SELECT vtq.run_now(%L, %s);', TG_TABLE_NAME, id);
    END IF;
    RETURN NULL;
END;
$$;
