-- Building the per-queue functions of schema pgmq from the files of sql/pgmq/per_queue/. sql/core/per_queue.sql explains
-- why they exist.

-- pgmq._create_functions: builds the per-queue functions in schema pgmq.
--   queue_name   the name as given
--   writes   the functions pgmq."<queue>.<operation>"
CREATE OR REPLACE FUNCTION pgmq._create_functions(queue_name text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    operation text;
BEGIN
    FOREACH operation IN ARRAY pgmq._per_queue_operations() LOOP
        EXECUTE pgmq._definition(queue_name, operation);
    END LOOP;
END;
$$;

-- pgmq._create_missing_functions: gives all queues the functions that new shared ones call, in the transaction that installs those.
--   writes   pg_proc
-- As in vtq._prepare_queues, the others are replaced later, one queue at a time.
CREATE OR REPLACE FUNCTION pgmq._create_missing_functions()
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    missing record;
    previous_role text;
BEGIN
    FOR missing IN
        SELECT m.queue_name, o.operation
        FROM pgmq.meta AS m CROSS JOIN unnest(pgmq._per_queue_operations()) AS o (operation)
        WHERE to_regproc(pgmq._per_queue_function(pgmq._queue(m.queue_name), o.operation)) IS NULL
            AND to_regproc(pgmq._per_queue_function(pgmq._queue(m.queue_name), 'remove')) IS NOT NULL
    LOOP
        previous_role := vtq._become_owner('pgmq', pgmq._queue(missing.queue_name));
        EXECUTE pgmq._definition(missing.queue_name, missing.operation);
        PERFORM vtq._restore_role(previous_role);
    END LOOP;
END;
$$;

-- pgmq._definition: the statement that creates or replaces a per-queue function.
--   queue_name   the name as given
-- The tables are named after that name, which can differ from the queue's name in vtq.
CREATE OR REPLACE FUNCTION pgmq._definition(queue_name text, operation text)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    queue CONSTANT text := pgmq._queue(queue_name);
    definition text := vtq._for_queue(pgmq._per_queue_sql(operation), queue);
    prefix text;
BEGIN
    FOREACH prefix IN ARRAY '{q,a}'::text[] LOOP
        definition := replace(
            definition, format('pgmq."%s_%s"', prefix, queue), format('pgmq.%I', pgmq.format_table_name(queue_name, prefix))
        );
    END LOOP;
    RETURN definition;
END;
$$;

-- pgmq._stored_message: a message as the queue's table stores it, which may be SQL NULL.
--   queue    vtq's name for the queue
--   index    primary key
-- It is VOLATILE in order to see a row that was committed after the calling statement began.
CREATE OR REPLACE FUNCTION pgmq._stored_message(queue text, msg_id bigint)
RETURNS jsonb
LANGUAGE plpgsql
VOLATILE
SET search_path = pg_catalog
AS $$
DECLARE
    stored jsonb;
BEGIN
    EXECUTE format('SELECT m.message FROM vtq.%I AS m WHERE m.msg_id = $1', queue) INTO stored USING msg_id;
    RETURN stored;
END;
$$;

-- pgmq._per_queue_function: the quoted, schema-qualified name of a per-queue function in schema pgmq.
--   queue    the queue's name in vtq
--   operation  one of pgmq._per_queue_operations
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION pgmq._per_queue_function(queue text, operation text)
RETURNS text
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
AS $$
    SELECT 'pgmq.' || quote_ident(queue || '.' || operation)
$$;
