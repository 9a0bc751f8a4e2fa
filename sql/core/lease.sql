-- Leases: validating them, and ending those whose delivery did not succeed.

-- vtq._check_leases: rejects two arrays that are not leases paired by position.
--   msg_ids, read_cts   as given to vtq.ack and similar functions
--   raises   22023 with both lengths
CREATE OR REPLACE FUNCTION vtq._check_leases(msg_ids bigint[], read_cts integer[])
RETURNS void
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
    -- A bare msg_id is not a lease: without the read_ct, a late worker could acknowledge another worker's message.
    IF msg_ids IS NULL OR read_cts IS NULL OR cardinality(msg_ids) <> cardinality(read_cts) THEN
        RAISE EXCEPTION 'msg_ids has % elements and read_cts has %: each msg_id needs a read_ct at the same position',
            coalesce(cardinality(msg_ids)::text, 'null'), coalesce(cardinality(read_cts)::text, 'null')
            USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._check_lease: rejects a lease without a msg_id or a read_ct.
--   raises   VT001 if the queue does not exist either; otherwise 22023
CREATE OR REPLACE FUNCTION vtq._check_lease(queue text, msg_id bigint, read_ct integer)
RETURNS void
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF msg_id IS NULL OR read_ct IS NULL THEN
        PERFORM vtq._setting(queue);
        RAISE EXCEPTION 'a lease requires a msg_id and the read_ct that was returned with it; got % and %',
            coalesce(msg_id::text, 'null'), coalesce(read_ct::text, 'null') USING ERRCODE = '22023';
    END IF;
END;
$$;

-- vtq._end_deliveries: records deliveries that did not succeed, and retries, postpones or dead-letters their messages.
--   queue               queue name; a rename is followed
--   msg_ids, read_cts   the leases; these and the following arrays are paired by position, and begin at 1
--   actions             fail, defer, suspend or dead_letter, as the public function of that name · back_off: fail, and
--                       wait for the longer of the wait and the backoff, which is at most a tenth of the time until a
--                       deadline · throttle: like back_off, but with a wait of at least a second, and the default backoff
--                       for the read_ct. It uses no attempt, and is recorded as a deferral with an error ·
--                       exhaust: keep a message that cannot be dead-lettered; see vtq._fail_without_dlq
--   errors, waits, reasons   the arguments of that function; the waits are already checked
--   holder              as in vtq.ack
--   returns  outcomes, vts: for each, the result of that function
--   writes   vtq.<queue>, vtq.<queue>_attempts, vtq.<queue>_dlq; wakes sleeping workers
--   index    primary key
--   raises   VT001, VT004, 22023
-- sql/per_queue/end.sql does the work, with the same number of statements for one delivery and for many.
CREATE OR REPLACE FUNCTION vtq._end_deliveries(
    queue text,
    msg_ids bigint[],
    read_cts integer[],
    actions text[],
    errors jsonb[],
    waits interval[],
    reasons text[],
    holder integer,
    OUT outcomes text[],
    OUT vts timestamptz[]
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    repeated record;
BEGIN
    queue := vtq._current_name(queue);
    IF to_regproc(vtq._per_queue_function(queue, 'end')) IS NULL THEN
        PERFORM vtq._no_queue(queue);
    END IF;
    EXECUTE 'SELECT * FROM ' || vtq._per_queue_function(queue, 'end') || '($1, $2, $3, $4, $5, $6, $7)' INTO outcomes, vts
    USING msg_ids, read_cts, actions, errors, waits, reasons, holder;
    FOR i IN 1..cardinality(msg_ids) LOOP
        CONTINUE WHEN outcomes[i] IS NOT NULL;
        PERFORM vtq._check_lease(queue, msg_ids[i], read_cts[i]);
        repeated := vtq._settled_before(queue, msg_ids[i], read_cts[i], actions[i]);
        outcomes[i] := repeated.outcome;
        vts[i] := repeated.vt;
    END LOOP;
    IF 'stale' = ANY (outcomes) THEN
        PERFORM vtq._free_slots(queue, msg_ids, read_cts);
    END IF;
END;
$$;

-- vtq._end_delivery: vtq._end_deliveries for one delivery.
CREATE OR REPLACE FUNCTION vtq._end_delivery(
    queue text,
    msg_id bigint,
    read_ct integer,
    action text,
    error jsonb,
    wait interval,
    reason text,
    holder integer,
    OUT outcome text,
    OUT vt timestamptz
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    ended record := vtq._end_deliveries(queue, ARRAY[msg_id], ARRAY[read_ct], ARRAY[action], ARRAY[error], ARRAY[wait], ARRAY[reason], holder);
BEGIN
    outcome := ended.outcomes[1];
    vt := ended.vts[1];
END;
$$;

-- vtq._settled_before: the result for a call that may repeat an outcome that is already recorded.
--   queue, msg_id, read_ct   the lease of the call
--   asked                    the kind of call: an action of vtq._end_deliveries
--   returns  outcome, vt as the first call returned them, if they are still true; 'stale' if they are not, or no such
--            call was made
--   index    primary keys
-- A caller whose reply was lost calls again. The row in vtq.<queue>_attempts shows what the first call did. Since then
-- the message may have got an outcome from another delivery, or been redriven, cancelled or purged, so its current state
-- is checked too.
CREATE OR REPLACE FUNCTION vtq._settled_before(
    queue text,
    msg_id bigint,
    read_ct integer,
    asked text,
    OUT outcome text,
    OUT vt timestamptz
)
RETURNS record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    recorded record;
    live record;
    dlq regclass := to_regclass(format('vtq.%I', queue || '_dlq'));
    is_dead boolean := false;
BEGIN
    outcome := 'stale';
    EXECUTE format(
        'SELECT a.outcome, a.vt, vtq._was_superseded(a) AS is_superseded FROM vtq.%I AS a WHERE a.msg_id = $1 AND a.read_ct = $2',
        queue || '_attempts'
    ) INTO recorded USING msg_id, read_ct;
    IF (CASE
            WHEN asked IN ('fail', 'back_off') THEN recorded.outcome IN ('failed', 'panicked', 'timed_out')
            WHEN asked IN ('defer', 'suspend', 'throttle') THEN recorded.outcome IN ('deferred', 'expired')
            WHEN asked = 'dead_letter' THEN recorded.outcome IN (SELECT r.outcome FROM vtq._reasons() AS r)
        END) IS NOT TRUE
    THEN
        RETURN;
    END IF;
    EXECUTE format($sql$
        SELECT m.read_ct = $2 AND NOT vtq._is_leased(m) AS is_waiting, vtq._due_at(m) AS due
        FROM vtq.%I AS m
        WHERE m.msg_id = $1
    $sql$, queue) INTO live USING msg_id, read_ct;
    IF live.is_waiting IS NOT NULL THEN
        IF recorded.vt IS NOT NULL THEN
            -- The message is waiting for its next attempt, or another reader has received it since.
            outcome := CASE WHEN asked IN ('fail', 'back_off', 'throttle') THEN 'retry' ELSE 'deferred' END;
            vt := CASE WHEN live.is_waiting THEN coalesce(live.due, recorded.vt) ELSE recorded.vt END;
        ELSIF live.is_waiting AND dlq IS NULL THEN
            -- The message is to become a dead letter, and waits for the table; see vtq._fail_without_dlq.
            outcome := 'dead';
        END IF;
        RETURN;
    END IF;
    IF has_table_privilege(dlq, 'SELECT') THEN
        EXECUTE format('SELECT EXISTS (SELECT FROM %s AS d WHERE d.msg_id = $1 AND d.read_ct = $2)', dlq)
        INTO is_dead USING msg_id, read_ct;
    ELSIF dlq IS NOT NULL THEN
        -- A role that got its grants before this function existed may not be able to read the dead letters. Return what
        -- the first call did.
        is_dead := recorded.vt IS NULL AND NOT recorded.is_superseded;
    END IF;
    outcome := CASE WHEN is_dead THEN 'dead' WHEN recorded.is_superseded THEN 'superseded' ELSE 'stale' END;
END;
$$;
