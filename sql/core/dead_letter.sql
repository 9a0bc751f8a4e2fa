-- Dead-lettering messages.

-- vtq.dead_letter: moves a leased message to the dead-letter queue without further retries.
--   queue, msg_id, read_ct   the lease
--   reason   one of vtq._reasons below; default permanent_failure
--   error    as in vtq.fail
--   holder   as in vtq.ack
--   returns  'dead', or 'stale' if the lease is not held. A repeated call returns the same result while the message is
--            a dead letter
--   writes   vtq.<queue>, vtq.<queue>_attempts, vtq.<queue>_dlq
--   index    primary key
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.dead_letter(
    queue text,
    msg_id bigint,
    read_ct integer,
    reason text DEFAULT 'permanent_failure',
    error jsonb DEFAULT NULL,
    holder integer DEFAULT NULL
)
RETURNS text
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._check_reason(reason);
    RETURN (vtq._end_delivery(queue, msg_id, read_ct, 'dead_letter', error, NULL, reason, holder)).outcome;
END;
$$;

COMMENT ON FUNCTION vtq.dead_letter(text, bigint, integer, text, jsonb, integer)
    IS 'Moves a leased message to the dead-letter queue without further retries.';

-- vtq.dead_letter: the same with an error that is text: vtq.dead_letter('orders', 7, 1, 'undecodable', 'no order id').
--   error    as in the text form of vtq.fail
--   the rest, returns, writes, raises   as above
CREATE OR REPLACE FUNCTION vtq.dead_letter(
    queue text,
    msg_id bigint,
    read_ct integer,
    reason text,
    error text,
    holder integer DEFAULT NULL
)
RETURNS text
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    SELECT vtq.dead_letter(queue, msg_id, read_ct, reason, vtq._error_of(error), holder)
$$;

COMMENT ON FUNCTION vtq.dead_letter(text, bigint, integer, text, text, integer)
    IS 'Dead-letters a leased message, with the error given as text as in vtq.fail.';

-- vtq.dead_letter: the same with the default reason: vtq.dead_letter('orders', 7, 1, error => 'card declined').
-- The function above cannot have a default reason: its error would need a default too, and a call without either would
-- be ambiguous. The type of error is a domain over text, so that a fourth positional argument still selects the reason.
CREATE OR REPLACE FUNCTION vtq.dead_letter(
    queue text,
    msg_id bigint,
    read_ct integer,
    error vtq._error_text,
    holder integer DEFAULT NULL
)
RETURNS text
LANGUAGE sql
SET search_path = pg_catalog
AS $$
    SELECT vtq.dead_letter(queue, msg_id, read_ct, error => vtq._error_of(error), holder => holder)
$$;

COMMENT ON FUNCTION vtq.dead_letter(text, bigint, integer, vtq._error_text, integer)
    IS 'Dead-letters a leased message with the default reason. Name the argument: vtq.dead_letter(''orders'', 7, 1, error => ''card declined'').';

-- vtq._reasons: the reasons that vtq.dead_letter accepts. This is their only list in SQL. The library's list is in
-- crates/vtq/src/failure/reason.rs.
--   returns  reason: as in the dead letter's block · outcome: as in vtq.<queue>_attempts; several reasons may share
--            one · source: who decided
-- Reasons that vtq decides by itself, such as attempts_exhausted, are written in sql/per_queue/end.sql and vtq.sweep.
-- Plain SQL without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._reasons()
RETURNS TABLE (reason text, outcome text, source text) LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    VALUES
        ('permanent_failure', 'permanent', 'worker'),
        ('undecodable', 'undecodable', 'worker'),
        ('expired', 'expired', 'worker'),
        ('by_operator', 'by_operator', 'operator')
$$;

-- vtq._check_reason: rejects a reason that is not in vtq._reasons.
--   raises   22023 with the list
CREATE OR REPLACE FUNCTION vtq._check_reason(reason text)
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM vtq._reasons() AS r WHERE r.reason = _check_reason.reason) THEN
        RAISE EXCEPTION 'reason % is not known: give %', coalesce('"' || left(reason, 80) || '"', 'null'),
            (SELECT regexp_replace(string_agg(r.reason, ', '), ', (?=[^,]*$)', ' or ') FROM vtq._reasons() AS r)
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._move_to_dlq: dead-letters messages, and adds a block to their headers that records the reason.
--   queue            queue name
--   msg_ids, reasons paired by position; the caller holds the rows' locks and has recorded the last delivery
--   source           worker · sweep · operator
--   writes   vtq.<queue>, vtq.<queue>_dlq, in one statement; vtq._dead_letter_count
--   notice   lists the first 100 ids per reason that a sweep has moved. No handler is involved in a sweep, so workers
--            learn of these dead letters only from the NOTICE's fields (see "Errors" in sql/README.md)
--   index    primary keys
--   raises   VT004 if vtq.<queue>_dlq is missing or persistently rejects the row. The messages then stay in the queue
-- The table can reject a row if a user has added a constraint, a trigger or a column to it, or if a dead letter has the
-- same id.
CREATE OR REPLACE FUNCTION vtq._move_to_dlq(queue text, msg_ids bigint[], reasons text[], source text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    on_dead jsonb := (SELECT nullif(q.options -> 'on_dead', 'null') FROM vtq._queue AS q WHERE q.queue = _move_to_dlq.queue);
    moved_ids bigint[];
BEGIN
    BEGIN
        moved_ids := vtq._move_rows_to_dlq(queue, msg_ids, reasons, source);
        IF NOT vtq._reserve_subtransactions() THEN
            RAISE EXCEPTION USING ERRCODE = 'VT999';
        END IF;
    EXCEPTION WHEN SQLSTATE 'VT999' THEN
        moved_ids := vtq._move_rows_to_dlq(queue, msg_ids, reasons, source);
    WHEN OTHERS THEN
        IF NOT vtq._is_rejection(SQLSTATE) THEN
            RAISE;
        END IF;
        RAISE EXCEPTION 'queue "%" has a table % that rejects a dead letter, so the message stays in the queue: %', queue,
            format('vtq.%I', queue || '_dlq'), SQLERRM
            USING ERRCODE = 'VT004', SCHEMA = 'vtq', TABLE = queue,
                HINT = 'To find the cause, run: SELECT * FROM vtq.doctor();';
    END;
    IF on_dead IS NOT NULL THEN
        PERFORM vtq._send_dead_letter_notices(queue, moved_ids, on_dead);
    END IF;
    IF source = 'sweep' THEN
        RAISE NOTICE 'queue "%" has new dead letters', queue
            USING SCHEMA = 'vtq', TABLE = queue || '_dlq', CONSTRAINT = 'dead_lettered', DETAIL = (
                SELECT string_agg(format('%s %s: %s', d.reason, d.dead_ct, array_to_string(d.ids[:100], ', ')), '; ')
                FROM (
                    SELECT f.reason, count(*) AS dead_ct, array_agg(f.msg_id ORDER BY f.msg_id) AS ids
                    FROM unnest(moved_ids, reasons) AS f (msg_id, reason)
                    GROUP BY f.reason
                    ORDER BY f.reason
                ) AS d
            );
    END IF;
END;
$$;

-- vtq._move_rows_to_dlq: the writes of vtq._move_to_dlq, without its error handling and its notices.
--   returns  the ids of the dead letters, in the order of msg_ids; see vtq._renumber
CREATE OR REPLACE FUNCTION vtq._move_rows_to_dlq(queue text, msg_ids bigint[], reasons text[], source text)
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    setting record;
    moved_ct bigint;
    removals vtq._removal[];
BEGIN
    SELECT q.max_attempts::integer INTO setting FROM vtq._queue AS q WHERE q.queue = _move_rows_to_dlq.queue;
    IF to_regclass(format('vtq.%I', queue || '_dlq')) IS NULL THEN
        RAISE EXCEPTION 'queue "%" has no table %, so its dead letters stay in the queue', queue,
            format('vtq.%I', queue || '_dlq')
            USING ERRCODE = 'VT004', SCHEMA = 'vtq', TABLE = queue,
                HINT = format('Recreate it: SELECT vtq.create_queue(%L);', queue);
    END IF;
    msg_ids := vtq._renumber(queue, msg_ids);
    EXECUTE format($sql$
        WITH removed AS (
            DELETE FROM vtq.%1$I AS m
            USING (SELECT d.msg_id, d.reason FROM unnest($1, $2) AS d (msg_id, reason) ORDER BY d.msg_id) AS requested
            WHERE m.msg_id = requested.msg_id
            RETURNING m.msg_id, m.enqueued_at, m.last_read_at, m.expires_at, m.read_ct, m.refunded_ct,
                m.max_attempts, m.priority, m.unique_key, m.unique_until, m.unique_for, m.group_key, m.exclusive_key,
                m.retry_until, m.policy, m.headers, m.message, m.batch_id, m.is_awaited, m.unique_kind, requested.reason,
                vtq._attempt(m) AS attempt, vtq._is_unstarted(m) AS is_unstarted, vtq._removal_of(m) AS removal
        ),
        inserted AS (
            INSERT INTO vtq.%2$I (
                msg_id, dead_lettered_at, enqueued_at, last_read_at, expires_at, read_ct, refunded_ct,
                max_attempts, priority, unique_key, unique_until, unique_for, group_key, exclusive_key, retry_until, policy,
                batch_id, is_awaited, unique_kind, headers, message
            )
            SELECT r.msg_id, $3, r.enqueued_at, r.last_read_at, r.expires_at, r.read_ct, r.refunded_ct,
                r.max_attempts, r.priority, r.unique_key, r.unique_until, r.unique_for, r.group_key, r.exclusive_key,
                r.retry_until, r.policy, r.batch_id, r.is_awaited, r.unique_kind,
                CASE
                    WHEN r.headers IS NULL THEN '{}'
                    WHEN jsonb_typeof(r.headers) = 'object' THEN r.headers
                    ELSE jsonb_build_object('vtq_original_headers', r.headers)
                END || jsonb_build_object('vtq_dead_letter', jsonb_strip_nulls(jsonb_build_object(
                    'version', 1,
                    'reason', r.reason,
                    'cause', vtq._cause(r.reason, e.error_class, e.error_code, e.error_message),
                    'source', $4::text,
                    'source_queue', $5::text,
                    -- A lease that expired before its handler started is not an attempt. If a worker records an outcome, the
                    -- handler has started. With the reason worker_died, it may have.
                    'attempts', r.attempt - ($4 = 'sweep' AND r.is_unstarted AND r.reason <> 'worker_died')::integer,
                    'max_attempts', coalesce(r.max_attempts, $6),
                    'read_ct', r.read_ct,
                    'first_enqueued_at', vtq._iso(r.enqueued_at),
                    'dead_lettered_at', vtq._iso($3),
                    'redrives', CASE WHEN r.headers ? 'vtq_redrives' THEN nullif(vtq._redrive_ct(r.headers), 0) END,
                    'error_class', e.error_class,
                    'error_code', e.error_code,
                    'error_message', vtq._cut(e.error_message, 1000),
                    -- The first 10 lines of the error's detail.
                    'backtrace', vtq._cut(array_to_string((string_to_array(e.error_detail, chr(10)))[1:10], chr(10)), 2000),
                    'error_attempt', e.attempt,
                    'error_recorded_at', vtq._iso(e.ended_at),
                    'worker', e.worker
                ))),
                coalesce(r.message, 'null')
            FROM removed AS r
            LEFT JOIN LATERAL (
                -- The last delivery that left an error, which need not be the last delivery. Those before a redrive are
                -- ignored. The row of the delivery that dead-lettered the message has no vt.
                SELECT a.attempt, a.ended_at, a.error_class, a.error_code, a.error_message, a.error_detail, a.worker
                FROM vtq.%3$I AS a
                WHERE a.msg_id = r.msg_id
                    AND coalesce(a.error_class, vtq._handler_code(a.error_code), a.error_message, a.error_detail) IS NOT NULL
                    AND a.read_ct > coalesce((
                        SELECT max(b.read_ct)
                        FROM vtq.%3$I AS b
                        WHERE b.msg_id = r.msg_id AND b.read_ct < r.read_ct AND b.vt IS NULL
                            AND b.outcome NOT IN ('late_success', 'late_failure')
                    ), 0)
                ORDER BY a.read_ct DESC
                LIMIT 1
            ) AS e ON true
        )
        SELECT count(*), array_agg(r.removal) FILTER (WHERE vtq._has_effects(r.removal)) FROM removed AS r
    $sql$, queue, queue || '_dlq', queue || '_attempts')
    INTO moved_ct, removals USING msg_ids, reasons, clock_timestamp(), source, queue, setting.max_attempts;
    -- A role with manually granted privileges may lack this one. That must not keep a message in the queue.
    IF moved_ct > 0 AND has_table_privilege(to_regclass('vtq._dead_letter_count'), 'INSERT') THEN
        INSERT INTO vtq._dead_letter_count (queue, counted_at, message_ct) VALUES (_move_rows_to_dlq.queue, clock_timestamp(), moved_ct);
    END IF;
    IF removals IS NOT NULL THEN
        PERFORM vtq._count_dead_members(queue, ARRAY(SELECT (unnest(removals)).batch_id), 1);
    END IF;
    PERFORM vtq._after_removal(queue, removals, 'dead_lettered');
    RETURN msg_ids;
END;
$$;

-- vtq._renumber: gives queued messages a new id if a dead letter has the same one.
--   queue    queue name
--   msg_ids  messages locked by the caller, who is about to move them to the dead letters
--   returns  their current ids, in the order given
--   writes   vtq.<queue>, vtq.<queue>_attempts, vtq._step: the attempts and the steps follow the new ids
--   index    primary keys
-- Two messages can have the same id after the sequence was reset, as in a cutover: see vtq._advance_ids. DEFAULT takes
-- the next id without a privilege on the sequence.
CREATE OR REPLACE FUNCTION vtq._renumber(queue text, msg_ids bigint[])
RETURNS bigint[]
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    -- If the caller may not move the sequence, the ids that follow may be taken as well.
    max_tries CONSTANT integer := 1000;
    taken record;
    id bigint;
    is_free boolean;
BEGIN
    -- A role whose grants are older than this function may lack the privilege to read the dead letters.
    IF NOT has_column_privilege(format('vtq.%I', queue || '_dlq'), 'msg_id', 'SELECT') THEN
        RETURN msg_ids;
    END IF;
    FOR taken IN EXECUTE format($sql$
        SELECT m.msg_id, m.enqueued_at, vtq._step_run(m) AS run
        FROM vtq.%1$I AS m
        WHERE m.msg_id = ANY ($1) AND EXISTS (SELECT FROM vtq.%2$I AS d WHERE d.msg_id = m.msg_id)
        ORDER BY m.msg_id
    $sql$, queue, queue || '_dlq') USING msg_ids LOOP
        PERFORM vtq._advance_ids(queue);
        id := taken.msg_id;
        is_free := false;
        FOR try IN 1..max_tries LOOP
            BEGIN
                -- The ID is part of the order of a lane. A lower position keeps the message first.
                EXECUTE format($sql$
                    UPDATE vtq.%I AS m SET msg_id = DEFAULT, lane_place = CASE WHEN vtq._is_head(m) THEN vtq._lane_position(m) - 1 END
                    WHERE m.msg_id = $1
                    RETURNING m.msg_id
                $sql$, queue) INTO id USING id;
                EXECUTE format(
                    'SELECT NOT EXISTS (SELECT FROM vtq.%I AS d WHERE d.msg_id = $1)'
                    ' AND NOT EXISTS (SELECT FROM vtq.%I AS a WHERE a.msg_id = $1)', queue || '_dlq', queue || '_attempts'
                ) INTO is_free USING id;
            EXCEPTION WHEN unique_violation THEN
                -- A queued message has this id.
                is_free := false;
            END;
            EXIT WHEN is_free;
        END LOOP;
        EXECUTE format(
            'UPDATE vtq.%I AS a SET msg_id = $2 WHERE a.msg_id = $1 AND a.ended_at >= $3', queue || '_attempts'
        ) USING taken.msg_id, id, taken.enqueued_at;
        PERFORM vtq._move_steps(queue, ARRAY[taken.msg_id], queue, ARRAY[id], taken.run);
        msg_ids := array_replace(msg_ids, taken.msg_id, id);
    END LOOP;
    RETURN msg_ids;
END;
$$;

-- vtq._redrive_ct: how often a message was redriven.
--   headers  the message's headers; null passes
--   returns  the number under vtq_redrives; 0 if it is missing or invalid
CREATE OR REPLACE FUNCTION vtq._redrive_ct(headers jsonb)
RETURNS integer
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
AS $$
    SELECT CASE
        WHEN vtq._number_violation(headers -> 'vtq_redrives', 0, 1000000000) IS NULL
            THEN (headers ->> 'vtq_redrives')::numeric::integer
        ELSE 0
    END
$$;

-- vtq._check_dlq: rejects a queue that does not exist or has no dead-letter table.
--   queue    queue name
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq._check_dlq(queue text)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._setting(queue);
    IF to_regclass(format('vtq.%I', queue || '_dlq')) IS NULL THEN
        RAISE EXCEPTION 'queue "%" has no table %', queue, format('vtq.%I', queue || '_dlq')
            USING ERRCODE = 'VT004', SCHEMA = 'vtq', TABLE = queue,
                HINT = format('Recreate it: SELECT vtq.create_queue(%L);', queue);
    END IF;
END;
$$;
