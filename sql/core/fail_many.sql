-- A worker records its failures in batches. When a service that all handlers need is down, thousands of messages fail
-- together, and each commit waits for the disk.

-- vtq._fail_many: records a batch of failed, deferred or dead-lettered deliveries.
--   queue        queue name
--   deliveries   an array of objects: msg_id, read_ct; `verb`: an action of vtq._end_deliveries; and its arguments:
--                error, wait (in seconds), reason
--   is_resting   ignored. Workers from before migration 8 still pass it
--   holder       as in vtq.ack
--   returns  a row for each, with its position in the array · outcome, vt: the function's result · refusal_code, refusal:
--            the SQLSTATE and message, if the function raised an error. The outcome is then null, and nothing has changed.
--            But vtq._fail_without_dlq keeps a message that cannot be dead-lettered, and its outcome is 'retry'
--   writes   as vtq.fail, vtq.defer and vtq.dead_letter
--   raises   errors that affect the whole batch or are transient, such as a missing queue or a lock timeout
-- The batch is first tried as a set, in one subtransaction. If a delivery is rejected, each gets a subtransaction, so that
-- the others are still recorded. More than 32 would need too many subtransactions: the function then changes nothing and
-- returns no row, and the worker splits the batch.
CREATE OR REPLACE FUNCTION vtq._fail_many(queue text, deliveries jsonb, is_resting boolean, holder integer)
RETURNS TABLE (place bigint, outcome text, vt timestamptz, refusal_code text, refusal text)
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    d record;
    ended record;
BEGIN
    SELECT array_agg(r.msg_id) AS msg_ids, array_agg(r.read_ct) AS read_cts, array_agg(r.verb) AS actions,
        array_agg(CASE WHEN r.lacks_handler THEN jsonb_build_object('code', vtq._unknown_kind_code()) ELSE r.error END) AS errors,
        -- The handler has already returned and cannot receive an error, so an excessive wait is capped.
        array_agg(make_interval(secs => CASE WHEN r.wait > 36500 * 86400.0::float8 THEN 36500 * 86400.0::float8 ELSE r.wait END)) AS waits,
        array_agg(r.reason) AS reasons
    INTO d
    FROM jsonb_to_recordset(deliveries) AS r (
        msg_id bigint, read_ct integer, verb text, error jsonb, wait double precision, reason text, lacks_handler boolean
    );
    IF d.msg_ids IS NULL THEN
        RETURN;
    END IF;
    BEGIN
        ended := vtq._end_deliveries(queue, d.msg_ids, d.read_cts, d.actions, d.errors, d.waits, d.reasons, holder);
        RETURN QUERY
        SELECT e.n, e.result, e.due, NULL::text, NULL::text FROM unnest(ended.outcomes, ended.vts) WITH ORDINALITY AS e (result, due, n);
        RETURN;
    EXCEPTION WHEN OTHERS THEN
        IF NOT vtq._is_rejected_failure(SQLSTATE) THEN
            RAISE;
        END IF;
    END;
    IF cardinality(d.msg_ids) > 32 THEN
        RETURN;
    END IF;
    -- Each delivery can need a second subtransaction, in vtq._retake_key.
    PERFORM vtq._reserve_subtransactions(2 * cardinality(d.msg_ids));
    -- All functions lock rows in order of msg_id, which prevents deadlocks.
    FOR place IN SELECT l.n FROM unnest(d.msg_ids, d.read_cts) WITH ORDINALITY AS l (msg_id, read_ct, n) ORDER BY l.msg_id, l.read_ct LOOP
        SELECT NULL, NULL, NULL, NULL INTO outcome, vt, refusal_code, refusal;
        BEGIN
            SELECT e.outcome, e.vt INTO outcome, vt
            FROM vtq._end_delivery(
                queue, d.msg_ids[place], d.read_cts[place], d.actions[place], d.errors[place], d.waits[place], d.reasons[place], holder
            ) AS e;
        EXCEPTION WHEN OTHERS THEN
            IF NOT vtq._is_rejected_failure(SQLSTATE) THEN
                RAISE;
            END IF;
            refusal_code := SQLSTATE;
            refusal := SQLERRM;
        END;
        IF refusal_code = 'VT004' THEN
            BEGIN
                -- A deferred message can only be dead-lettered by expiring.
                outcome := CASE
                    WHEN vtq._fail_without_dlq(
                        queue, d.msg_ids[place], d.read_cts[place],
                        CASE WHEN d.actions[place] IN ('defer', 'suspend', 'throttle') THEN 'expired' ELSE d.reasons[place] END,
                        d.errors[place], holder
                    ) THEN 'retry'
                    ELSE 'stale'
                END;
            EXCEPTION WHEN OTHERS THEN
                -- The outcome stays null, so the worker reports the error and tries again.
            END;
        END IF;
        RETURN NEXT;
    END LOOP;
END;
$$;

-- vtq._is_rejected_failure: whether an error can be specific to one delivery of vtq._fail_many.
--   state    its SQLSTATE
-- A missing privilege can affect only the messages that are dead-lettered.
CREATE OR REPLACE FUNCTION vtq._is_rejected_failure(state text)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT vtq._is_rejection(state) OR state IN ('VT004', '42501')
$$;

-- vtq._fail_without_dlq: records a failure that should dead-letter the message, while the dead-letter table is missing.
--   queue, msg_id, read_ct, holder   the lease
--   reason   as in vtq.dead_letter; null: no attempt is left
--   error    as in vtq.fail
--   returns  whether the lease was held
--   writes   vtq.<queue>, vtq.<queue>_attempts
--   index    primary key
-- The error is recorded, and the message is marked as exhausted. A sweep dead-letters it once the table exists, and
-- hides it until then.
CREATE OR REPLACE FUNCTION vtq._fail_without_dlq(
    queue text,
    msg_id bigint,
    read_ct integer,
    reason text,
    error jsonb,
    holder integer
)
RETURNS boolean
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    SELECT (vtq._end_delivery(queue, msg_id, read_ct, 'exhaust', error, interval '5 s', reason, holder)).outcome <> 'stale'
$$;
