-- Acknowledging messages, and extending leases.

-- vtq.ack: acknowledges messages, and archives or deletes them according to the queue's on_ack.
--   queue               queue name
--   msg_ids, read_cts   the leases, paired by position
--   holder              a worker's number; only that worker's leases are accepted. A server crash can undo a read
--                       whose handler has already started. The next reader then gets the same read_ct, and only this
--                       number distinguishes the two. Null: not checked
--   returns  the acknowledged msg_ids, in order. A missing one had a stale lease: it was redelivered or already has an outcome
--   writes   vtq.<queue>, vtq.<queue>_archive, in one statement
--   index    primary key
--   raises   VT001, VT004, 22023
-- An expired lease remains valid until another reader gets the message.
-- sql/per_queue/ack.sql does the work.
CREATE OR REPLACE FUNCTION vtq.ack(
    queue text,
    msg_ids bigint[],
    read_cts integer[],
    holder integer DEFAULT NULL
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    per_queue_function text := vtq._per_queue_function(queue, 'ack');
BEGIN
    IF to_regproc(per_queue_function) IS NULL THEN
        queue := vtq._current_name(queue);
        per_queue_function := vtq._per_queue_function(queue, 'ack');
        IF to_regproc(per_queue_function) IS NULL THEN
            PERFORM vtq._no_queue(queue);
        END IF;
    END IF;
    RETURN QUERY EXECUTE 'SELECT * FROM ' || per_queue_function || '($1, $2, $3)'
    USING msg_ids, read_cts, holder;
END;
$$;

COMMENT ON FUNCTION vtq.ack(text, bigint[], integer[], integer)
    IS 'Acknowledges messages and returns their msg_ids, omitting those with a stale lease: vtq.ack(''orders'', ''{7}'', ''{1}'').';

-- vtq.ack_one: acknowledges one message.
--   queue, msg_id, read_ct   the lease
--   holder   as in vtq.ack
--   returns  whether the lease was valid. If it was stale, nothing has changed
--   writes, index   as vtq.ack
--   raises   VT001, VT004, 22023
-- Not an overload of vtq.ack: PostgreSQL could not resolve vtq.ack($1, $2, $3) with the untyped parameters of drivers.
CREATE OR REPLACE FUNCTION vtq.ack_one(queue text, msg_id bigint, read_ct integer, holder integer DEFAULT NULL)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    per_queue_function text := vtq._per_queue_function(queue, 'ack');
    acked_id bigint;
BEGIN
    IF msg_id IS NULL OR read_ct IS NULL THEN
        PERFORM vtq._check_lease(queue, msg_id, read_ct);
    END IF;
    IF to_regproc(per_queue_function) IS NULL THEN
        -- vtq.ack follows a rename, or raises the error.
        RETURN EXISTS (SELECT FROM vtq.ack(queue, ARRAY[msg_id], ARRAY[read_ct], holder));
    END IF;
    EXECUTE 'SELECT ' || per_queue_function || '($1, $2, $3)' INTO acked_id USING ARRAY[msg_id], ARRAY[read_ct], holder;
    RETURN acked_id IS NOT NULL;
END;
$$;

COMMENT ON FUNCTION vtq.ack_one(text, bigint, integer, integer)
    IS 'Acknowledges one message. Returns false if its lease was lost: SELECT vtq.ack_one(''orders'', 7, 1).';

-- vtq.extend: extends leases. Workers call it as their heartbeat.
--   queue               queue name
--   msg_ids, read_cts   the leases, paired by position
--   visibility_timeout  counted from now, 1 ms to 12 hours; default the queue's
--   started             which handlers have started, paired with the leases; null: not known
--   holder              as in vtq.ack
--   returns  the msg_ids that are still leased, in order. A missing one was redelivered or cancelled, or has an outcome.
--            A message that another transaction has locked counts as leased, but is not extended. Usually its handler is
--            recording the outcome in that transaction
--   writes   vtq.<queue> (HOT, touches no index); vtq._worker where the setting vtq.worker names the caller
--   index    primary key
--   raises   VT001, VT004, 22023
-- sql/per_queue/extend.sql does the work.
CREATE OR REPLACE FUNCTION vtq.extend(
    queue text,
    msg_ids bigint[],
    read_cts integer[],
    visibility_timeout interval DEFAULT NULL,
    started boolean[] DEFAULT NULL,
    holder integer DEFAULT NULL
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    per_queue_function text := vtq._per_queue_function(queue, 'extend');
BEGIN
    IF to_regproc(per_queue_function) IS NULL THEN
        queue := vtq._current_name(queue);
        per_queue_function := vtq._per_queue_function(queue, 'extend');
        IF to_regproc(per_queue_function) IS NULL THEN
            PERFORM vtq._no_queue(queue);
        END IF;
    END IF;
    RETURN QUERY EXECUTE 'SELECT * FROM ' || per_queue_function || '($1, $2, $3, $4, $5)'
    USING msg_ids, read_cts, visibility_timeout, started, holder;
    IF current_setting('vtq.worker', true) <> '' THEN
        PERFORM vtq._session_heartbeat(queue, cardinality(msg_ids), false);
    END IF;
END;
$$;

COMMENT ON FUNCTION vtq.extend(text, bigint[], integer[], interval, boolean[], integer)
    IS 'Extends leases, counting from now, and returns the msg_ids that are still leased to the caller.';
