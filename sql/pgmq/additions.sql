-- What an application has added to a queue's table. `vtq import pgmq` also installs these functions as temporary ones, so
-- they must call no other function of this schema.

-- pgmq._standard_columns: the columns that PGMQ gives a queue's table.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION pgmq._standard_columns()
RETURNS text[]
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
AS $$
    SELECT '{msg_id,read_ct,enqueued_at,last_read_at,vt,message,headers}'::text[]
$$;

-- pgmq._additions: the triggers, indexes and constraints of a table, without its primary key and the triggers of vtq and PGMQ.
--   source   the table
--   target   the table for which the statements are written
--   returns  kind: trigger, index or constraint · name · note: its comment · creation, removal: statements · reference: the object
--            as COMMENT names it · is_copied: whether an inheriting table needs a copy for it to take effect
CREATE OR REPLACE FUNCTION pgmq._additions(source regclass, target regclass)
RETURNS TABLE (kind text, name text, note text, creation text, removal text, reference text, is_copied boolean)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
-- These affect how a definition prints its constants, and sessions compare the texts.
SET "TimeZone" = 'GMT'
SET "DateStyle" = 'ISO, MDY'
SET "IntervalStyle" = postgres
AS $$
DECLARE
    target_schema CONSTANT text := (SELECT c.relnamespace::regnamespace FROM pg_catalog.pg_class AS c WHERE c.oid = target);
    on_source CONSTANT text := format(' ON %s ', source);
    on_target CONSTANT text := format(' ON %s ', target);
BEGIN
    RETURN QUERY
    SELECT 'trigger', t.tgname::text COLLATE "default", obj_description(t.oid, 'pg_trigger'),
        replace(pg_get_triggerdef(t.oid), on_source, on_target) || format(
            '; ALTER TABLE ONLY %s %s TRIGGER %I', target,
            CASE t.tgenabled WHEN 'D' THEN 'DISABLE' WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE' END,
            t.tgname
        ),
        format('DROP TRIGGER %I ON %s', t.tgname, target), format('TRIGGER %I ON %s', t.tgname, target),
        -- These bits are INSERT, DELETE and UPDATE.
        t.tgtype & 28 <> 0
    FROM pg_catalog.pg_trigger AS t
    JOIN pg_catalog.pg_proc AS p ON p.oid = t.tgfoid
    WHERE t.tgrelid = source AND NOT t.tgisinternal AND NOT (
        p.pronamespace::regnamespace::text IN ('vtq', 'pgmq', 'pgmq_before_vtq', 'pgmq_of_vtq')
            AND p.proname = ANY ('{_wake,_check_vt,_refuse_copy,_follow_vt,_fill_added_columns,notify_queue_listeners}')
    );

    RETURN QUERY
    SELECT 'constraint', k.conname::text COLLATE "default", obj_description(k.oid, 'pg_constraint'),
        format('ALTER TABLE %s ADD CONSTRAINT %I %s', target, k.conname, pg_get_constraintdef(k.oid)),
        format('ALTER TABLE %s DROP CONSTRAINT %I', target, k.conname), format('CONSTRAINT %I ON %s', k.conname, target),
        k.contype <> 'c' OR k.connoinherit
    FROM pg_catalog.pg_constraint AS k
    WHERE k.conrelid = source AND k.contype IN ('c', 'f', 'u', 'x') AND k.conislocal AND k.conparentid = 0;

    RETURN QUERY
    SELECT 'index', c.relname::text COLLATE "default", obj_description(c.oid, 'pg_class'),
        replace(replace(pg_get_indexdef(c.oid), format(' ON ONLY %s ', source), on_source), on_source, on_target),
        format('DROP INDEX %s.%I', target_schema, c.relname), format('INDEX %s.%I', target_schema, c.relname), i.indisunique
    FROM pg_catalog.pg_index AS i
    JOIN pg_catalog.pg_class AS c ON c.oid = i.indexrelid
    WHERE i.indrelid = source AND i.indisvalid AND NOT EXISTS (
        SELECT FROM pg_catalog.pg_constraint AS k WHERE k.conrelid = source AND k.conindid = c.oid AND k.contype IN ('p', 'u', 'x')
    );
END;
$$;
