-- The attempt history: each delivery that did not succeed, in vtq.<queue>_attempts.

-- vtq.attempts: the deliveries of one message that did not succeed, oldest first.
--   queue    queue name
--   msg_id   the message: queued, dead-lettered, archived or removed
--   returns  one row per delivery; see the comments of vtq.<queue>_attempts
--   index    primary key of vtq.<queue>_attempts
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq.attempts(queue text, msg_id bigint)
RETURNS TABLE (
    read_ct integer,
    attempt integer,
    outcome text,
    started_at timestamptz,
    ended_at timestamptz,
    vt timestamptz,
    reason text,
    error_class text,
    error_code text,
    error_message text,
    error_detail text,
    worker text
)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    PERFORM vtq._setting(queue);
    RETURN QUERY EXECUTE format($sql$
        SELECT a.read_ct, a.attempt, a.outcome, a.started_at, a.ended_at, a.vt, a.reason, a.error_class,
            vtq._handler_code(a.error_code), a.error_message, a.error_detail, a.worker
        FROM vtq.%1$I AS a
        WHERE a.msg_id = $1
        ORDER BY a.read_ct
    $sql$, queue || '_attempts')
    USING msg_id;
END;
$$;

COMMENT ON FUNCTION vtq.attempts(text, bigint) IS 'Lists a message''s unsuccessful deliveries, oldest first.';

-- vtq._record: records one delivery that did not succeed.
--   queue .. read_ct   the delivery
--   attempt, started   the attempt it was, and when it began
--   outcome            how it ended; see the check on vtq.<queue>_attempts
--   due                when the message is due again; null: no further attempt
--   reason, error      as in vtq._record_attempts
CREATE OR REPLACE FUNCTION vtq._record(
    queue text,
    msg_id bigint,
    read_ct integer,
    attempt integer,
    started timestamptz,
    outcome text,
    due timestamptz,
    reason text,
    error jsonb
)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    PERFORM vtq._record_attempts(
        queue, ARRAY[msg_id], ARRAY[read_ct], ARRAY[attempt], ARRAY[outcome], ARRAY[started], ARRAY[clock_timestamp()],
        ARRAY[due], ARRAY[reason], ARRAY[error]
    );
END;
$$;

-- vtq._record_attempts: records deliveries that did not succeed. Nothing else inserts into vtq.<queue>_attempts, except
--   vtq.dlq_import, which copies rows.
--   queue, msg_ids, read_cts   the deliveries; these and all following arrays are paired by position
--   attempts, outcomes         the attempt that each was, and how it ended; see the check on the table. A null outcome is skipped
--   started_ats, ended_ats     when each began and ended
--   vts                        when each message is due again; null: no further attempt
--   reasons                    why each was deferred or released; for vtq._fail_without_dlq, the dead-letter reason. May be null
--   errors                     as given to vtq.fail. May be null
--   returns  how many rows were written
--   writes   vtq.<queue>_attempts
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._record_attempts(
    queue text,
    msg_ids bigint[],
    read_cts integer[],
    attempts integer[],
    outcomes text[],
    started_ats timestamptz[],
    ended_ats timestamptz[],
    vts timestamptz[],
    reasons text[],
    errors jsonb[]
)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    written_ct bigint;
BEGIN
    EXECUTE format($sql$
        INSERT INTO vtq.%1$I AS a (
            msg_id, read_ct, attempt, outcome, started_at, ended_at, vt,
            reason, error_class, error_code, error_message, error_detail, worker
        )
        SELECT d.msg_id, d.read_ct, d.attempt, d.outcome, d.started_at, d.ended_at, d.vt, vtq._cut(d.reason, 1000),
            (d.error).class, (d.error).code, (d.error).message, (d.error).detail, (d.error).worker
        FROM (
            SELECT unnest($1), unnest($2), unnest($3), unnest($4), unnest($5), unnest($6), unnest($7), unnest($8), vtq._clean_error(unnest($9))
            OFFSET 0
        ) AS d (msg_id, read_ct, attempt, outcome, started_at, ended_at, vt, reason, error)
        WHERE d.outcome IS NOT NULL
        -- A delivery whose lease expired may be recorded as abandoned, or as never started if its worker had not yet
        -- reported the start. A real outcome replaces either of them, and abandoned replaces never started.
        ON CONFLICT (msg_id, read_ct) DO UPDATE
        SET outcome = excluded.outcome, ended_at = excluded.ended_at, vt = excluded.vt, reason = excluded.reason,
            error_class = excluded.error_class, error_code = excluded.error_code,
            error_message = excluded.error_message, error_detail = excluded.error_detail, worker = excluded.worker
        WHERE excluded.outcome NOT IN ('abandoned', 'never_started')
            OR a.outcome = 'never_started' AND excluded.outcome = 'abandoned'
    $sql$, queue || '_attempts')
    USING msg_ids, read_cts, attempts, outcomes, started_ats, ended_ats, vts, reasons, errors;
    GET DIAGNOSTICS written_ct = ROW_COUNT;
    RETURN written_ct;
END;
$$;

-- vtq._record_lapses: records deliveries whose leases expired without an outcome, when the next read or sweep finds them.
--   queue    queue name
--   msg_ids  messages whose leases have expired, locked by the caller and not yet leased again
--   vts      for each, when it is due again; null: no further attempt
--   returns  how many rows were written
--   index    primary key
-- The table may reject the row if a user has added a constraint, a trigger or a column to it. The row is then missing
-- from the history, with a WARNING, because the read must still return this message and the rest of its batch.
CREATE OR REPLACE FUNCTION vtq._record_lapses(queue text, msg_ids bigint[], vts timestamptz[])
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    written_ct bigint;
BEGIN
    EXECUTE format($sql$
        SELECT vtq._record_attempts(
            $1, array_agg(m.msg_id), array_agg(m.read_ct), array_agg(vtq._attempt(m)),
            array_agg(CASE WHEN vtq._is_unstarted(m) THEN 'never_started' ELSE 'abandoned' END),
            array_agg(m.last_read_at), array_agg(m.vt), array_agg(l.vt), NULL, NULL
        )
        FROM unnest($2, $3) AS l (msg_id, vt)
        JOIN vtq.%I AS m ON m.msg_id = l.msg_id
    $sql$, queue) INTO written_ct USING queue, msg_ids, vts;
    RETURN written_ct;
EXCEPTION WHEN OTHERS THEN
    IF NOT vtq._is_rejection(SQLSTATE) THEN
        RAISE;
    END IF;
    RAISE WARNING 'queue "%" could not record the expired leases of %: %', queue,
        vtq._number(cardinality(msg_ids), 'message'), SQLERRM
        USING ERRCODE = 'VT004', HINT = 'To find the cause, run: SELECT * FROM vtq.doctor();';
    RETURN 0;
END;
$$;

-- vtq._clean_error: normalizes an error for storage, so that recording it can never fail.
--   error    an object with class, code, message, detail, worker. A string, or the text of any other value, becomes the
--            message. An object with other fields is also kept as text: as the message if it has
--            neither a message nor a class, otherwise at the end of the detail
--   returns  outcome  as vtq._failure_outcome
--            class, code, message, detail, worker   null if unknown; truncated to 200, 128, 16384, 16384 and 200
--            characters, with a marker
CREATE OR REPLACE FUNCTION vtq._clean_error(
    error jsonb,
    OUT outcome text,
    OUT class text,
    OUT code text,
    OUT message text,
    OUT detail text,
    OUT worker text
)
RETURNS record
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    error_object jsonb := CASE jsonb_typeof(error)
        WHEN 'object' THEN error
        WHEN 'null' THEN '{}'
        ELSE jsonb_build_object('message', error #>> '{}')
    END;
BEGIN
    IF vtq._unknown_error_fields(error_object) <> '{}' THEN
        error_object := error_object || CASE
            WHEN coalesce(error_object ->> 'message', error_object ->> 'class') IS NULL
                THEN jsonb_build_object('message', error_object::text)
            ELSE jsonb_build_object('detail', concat_ws(chr(10), error_object ->> 'detail', error_object::text))
        END;
    END IF;
    outcome := vtq._failure_outcome(error_object);
    class := vtq._cut(error_object ->> 'class', 200);
    -- A code is compared by programs, so it may contain only letters, digits, ".", "_" and "-".
    code := nullif(regexp_replace(vtq._cut(error_object ->> 'code', 128), '[^A-Za-z0-9._-]', '', 'g'), '');
    message := vtq._cut(error_object ->> 'message', 16384);
    detail := vtq._cut(error_object ->> 'detail', 16384);
    worker := vtq._cut(error_object ->> 'worker', 200);
END;
$$;

-- vtq._failure_outcome: the outcome of a failed attempt: panicked or timed_out if the error's "outcome" field says so, else failed.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._failure_outcome(error jsonb)
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT CASE WHEN error ->> 'outcome' IN ('panicked', 'timed_out') THEN error ->> 'outcome' ELSE 'failed' END $$;

-- vtq._unknown_error_fields: the fields of an error object for which vtq has no column.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._unknown_error_fields(error jsonb)
RETURNS jsonb LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT error - '{outcome,class,code,message,detail,worker}'::text[] $$;

-- vtq._unknown_kind_code: the error_code of a delivery that a worker has deferred for lack of a handler.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._unknown_kind_code()
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT 'vtq_unknown_kind' $$;

-- vtq._handler_code: a stored error_code, if it belongs to an error. A deferral must not hide a job's last error.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._handler_code(error_code text)
RETURNS text LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$ SELECT nullif(error_code, vtq._unknown_kind_code()) $$;
