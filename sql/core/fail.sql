-- Failing, deferring and releasing deliveries.

-- vtq.fail: records a failed attempt. The message is retried after a backoff, or dead-lettered.
--   queue, msg_id, read_ct   the lease
--   error        {"class", "code", "message", "detail", "worker"}, any of them, or a plain string
--   retry_after  the delay before the next attempt, 0 to 36500 days; never shortened by jitter.
--                Default: vtq.backoff of the message's policy, else the queue's
--   holder       as in vtq.ack
--   returns  outcome 'retry' with vt, the next due time · 'dead' if no attempts are left, or the next would be due after
--            expires_at or retry_until; a backoff with "on_deadline": "clamp" then gets one last attempt shortly before
--            the deadline · 'superseded' if a newer message has taken its unique_key (unique_until started), which
--            archives it · 'stale' if the lease is not valid; nothing has changed. Repeating the call changes nothing,
--            and returns the same result for as long as that result is true
--   writes   vtq.<queue>, vtq.<queue>_attempts, vtq.<queue>_dlq
--   index    primary key
--   raises   VT001, 22023; VT004 if the message must be dead-lettered and vtq.<queue>_dlq is missing
CREATE OR REPLACE FUNCTION vtq.fail(
    queue text,
    msg_id bigint,
    read_ct integer,
    error jsonb DEFAULT NULL,
    retry_after interval DEFAULT NULL,
    holder integer DEFAULT NULL,
    OUT outcome text,
    OUT vt timestamptz
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    SELECT e.outcome, e.vt INTO outcome, vt
    FROM vtq._end_delivery(
        queue, msg_id, read_ct, 'fail', error, vtq._check_duration('retry_after', retry_after, interval '0', interval '36500 days'), NULL, holder
    ) AS e;
END;
$$;

COMMENT ON FUNCTION vtq.fail(text, bigint, integer, jsonb, interval, integer)
    IS 'Records a failed attempt. The message is retried after its backoff, or dead-lettered: SELECT * FROM vtq.fail(''orders'', 7, 1, ''"card declined"'').';

-- vtq.fail: the overload for an error given as text: vtq.fail('orders', 7, 1, 'card declined').
--   error    text, or the JSON form of a structured error; see vtq._error_of
--   other arguments, returns, writes, raises   as in the jsonb overload
-- PostgreSQL chooses this function if the error has no type: for a literal, and for a parameter of most drivers. A call
-- without an error goes to the other vtq.fail.
CREATE OR REPLACE FUNCTION vtq.fail(
    queue text,
    msg_id bigint,
    read_ct integer,
    error text,
    retry_after interval DEFAULT NULL,
    holder integer DEFAULT NULL,
    OUT outcome text,
    OUT vt timestamptz
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    SELECT f.outcome, f.vt INTO outcome, vt
    FROM vtq.fail(queue, msg_id, read_ct, vtq._error_of(error), retry_after, holder) AS f;
END;
$$;

COMMENT ON FUNCTION vtq.fail(text, bigint, integer, text, interval, integer)
    IS 'Records a failed attempt with the error as plain text, or as the JSON text of a structured error: SELECT * FROM vtq.fail(''orders'', 7, 1, ''card declined'').';

-- vtq._error_of: converts an error that is given as text to the jsonb form.
--   error    any text
--   returns  the parsed value for a JSON string, JSON null or a structured error; otherwise the text as the message
-- Untyped literals and most driver parameters arrive as text, so a structured error cannot be recognized by its type.
-- An object is a structured error if it has a class or only vtq's fields. Any other object, such as the body of an HTTP
-- response, becomes the message. If a structured error would lose anything in storage, the text is added to its detail.
CREATE OR REPLACE FUNCTION vtq._error_of(error text)
RETURNS jsonb
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
DECLARE
    document jsonb;
    fields jsonb;
    stored jsonb;
BEGIN
    IF (error ~ '^[[:space:]]*(["{]|null[[:space:]]*$)') IS NOT TRUE THEN
        RETURN to_jsonb(error);
    END IF;
    BEGIN
        document := error::jsonb;
    EXCEPTION WHEN OTHERS THEN
        RETURN to_jsonb(error);
    END;
    IF jsonb_typeof(document) <> 'object' THEN
        RETURN document;
    END IF;
    fields := document - ARRAY(SELECT jsonb_object_keys(vtq._unknown_error_fields(document)));
    IF fields <> document AND NOT document ? 'class' THEN
        RETURN fields || jsonb_build_object('message', error);
    END IF;
    stored := to_jsonb(vtq._clean_error(fields));
    -- Unlike jsonb, the json type preserves duplicate keys.
    IF EXISTS (
        SELECT FROM json_each(error::json) AS f
        WHERE NOT fields ? f.key OR f.value::jsonb #>> '{}' <> coalesce(stored ->> f.key, '')
    ) THEN
        RETURN fields || jsonb_build_object('detail', concat_ws(chr(10), fields ->> 'detail', error));
    END IF;
    RETURN fields;
END;
$$;

-- vtq.defer: postpones a leased message. The delivery does not count as an attempt.
--   queue, msg_id, read_ct   the lease
--   delay        due again after this long, 0 to 36500 days
--   reason       kept with the delivery in vtq.<queue>_attempts
--   holder       as in vtq.ack
--   returns  outcome 'deferred' with vt · 'dead' when the message would be due after its expires_at, or has run
--            before and would be due after its retry_until · 'superseded' as in vtq.fail ·
--            'stale' when the lease is not valid. Repeating the call returns the same result for as long as it is true
--   writes   vtq.<queue>, vtq.<queue>_attempts, vtq.<queue>_dlq
--   index    primary key
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.defer(
    queue text,
    msg_id bigint,
    read_ct integer,
    delay interval,
    reason text DEFAULT NULL,
    holder integer DEFAULT NULL,
    OUT outcome text,
    OUT vt timestamptz
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    wait interval := vtq._check_duration('delay', delay, interval '0', interval '36500 days');
BEGIN
    IF delay IS NULL THEN
        RAISE EXCEPTION 'delay is null: specify how long to defer the message' USING ERRCODE = '22023';
    END IF;
    SELECT e.outcome, e.vt INTO outcome, vt FROM vtq._end_delivery(queue, msg_id, read_ct, 'defer', NULL, wait, reason, holder) AS e;
END;
$$;

COMMENT ON FUNCTION vtq.defer(text, bigint, integer, interval, text, integer)
    IS 'Postpones a leased message without using an attempt: SELECT * FROM vtq.defer(''orders'', 7, 1, ''10 min'').';

-- vtq.release: returns leased messages immediately. They keep their position in the queue, and use no attempt.
--   queue               queue name
--   msg_ids, read_cts   the leases, paired by position
--   reason              kept with the deliveries in vtq.<queue>_attempts
--   holder              as in vtq.ack
--   returns  the msg_ids released, in order of msg_id; one that is missing was stale
--   writes   vtq.<queue> (HOT, touches no index), vtq.<queue>_attempts; wakes sleeping workers
--   index    primary key
--   raises   VT001, 22023
CREATE OR REPLACE FUNCTION vtq.release(
    queue text,
    msg_ids bigint[],
    read_cts integer[],
    reason text DEFAULT NULL,
    holder integer DEFAULT NULL
)
RETURNS SETOF bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_hashjoin = off
SET enable_mergejoin = off
SET jit = off
AS $$
DECLARE
    ended record;
BEGIN
    queue := vtq._current_name(queue);
    PERFORM vtq._setting(queue);
    PERFORM vtq._check_leases(msg_ids, read_cts);
    EXECUTE format($sql$
        WITH released AS (
            UPDATE vtq.%1$I AS m
            SET vt = m.ready_at, refunded_ct = m.refunded_ct + (NOT vtq._is_interrupted(m))::integer
            FROM (SELECT l.msg_id, l.read_ct FROM unnest($1, $2) AS l (msg_id, read_ct) ORDER BY l.msg_id) AS lease
            WHERE m.msg_id = lease.msg_id AND m.read_ct = lease.read_ct AND vtq._is_leased_to(m, $3) AND NOT vtq._is_cancelled(m)
            -- refunded_ct counts this delivery already, so 1 is added: the attempt that it would have been.
            RETURNING m.msg_id, m.read_ct, vtq._attempt(m) + 1 AS attempt, m.last_read_at, m.lane
        )
        SELECT array_agg(r.msg_id) AS msg_ids, array_agg(r.read_ct) AS read_cts, array_agg(r.attempt) AS attempts,
            array_agg('released'::text) AS outcomes, array_agg(r.last_read_at) AS started_ats, array_agg($4) AS ended_ats,
            array_agg(r.lane) FILTER (WHERE NOT vtq._is_group(r.lane)) AS exclusive_lanes
        FROM (SELECT * FROM released ORDER BY msg_id) AS r
    $sql$, queue) INTO ended USING msg_ids, read_cts, holder, clock_timestamp();
    IF coalesce(cardinality(ended.msg_ids), 0) < cardinality(msg_ids) THEN
        PERFORM vtq._free_slots(queue, msg_ids, read_cts);
    END IF;
    IF ended.msg_ids IS NULL THEN
        RETURN;
    END IF;
    PERFORM vtq._record_attempts(
        queue, ended.msg_ids, ended.read_cts, ended.attempts, ended.outcomes, ended.started_ats, ended.ended_ats,
        ended.ended_ats, array_fill(reason, ARRAY[cardinality(ended.msg_ids)]), NULL
    );
    PERFORM vtq._retake_keys(queue, ended.msg_ids);
    IF ended.exclusive_lanes IS NOT NULL THEN
        PERFORM vtq._trim_slots(queue, ended.exclusive_lanes);
    END IF;
    PERFORM vtq._notify(queue);
    RETURN QUERY SELECT i FROM unnest(ended.msg_ids) AS i;
END;
$$;

COMMENT ON FUNCTION vtq.release(text, bigint[], integer[], text, integer)
    IS 'Returns leased messages to the queue immediately, without using an attempt. Returns the msg_ids that were released.';

-- vtq._last_attempt_at: the time of one last attempt before the deadline, for a message whose backoff would end after it.
--   deadline      its expires_at or retry_until, whichever is first
--   enqueued_at   of the message
--   at            now
--   returns  a time shortly before the deadline; null if it is too late for that
-- The last attempt is due at least one margin before the deadline, so that lagging readers still reach it. A margin is a
-- twentieth of the time from sending to the deadline, at most 30 s. Messages that share a deadline are spread at random
-- between two margins and one margin before it. Once that window has begun no attempt is scheduled, so there is only one
-- last attempt.
CREATE OR REPLACE FUNCTION vtq._last_attempt_at(deadline timestamptz, enqueued_at timestamptz, at timestamptz)
RETURNS timestamptz
LANGUAGE sql
VOLATILE
SET search_path = pg_catalog
AS $$
    SELECT CASE WHEN at < deadline - 2 * m.margin THEN greatest(at, deadline - m.margin * (1 + random())) END
    FROM (SELECT least(interval '30 s', greatest(interval '0', (deadline - enqueued_at) / 20)) AS margin) AS m
$$;
