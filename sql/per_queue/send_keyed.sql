-- vtq."_QUEUE.send_keyed": the fast path of vtq.send_report, for a message whose unique key, if it has one, is uncontested.
--   arguments   as in vtq.send_report
--   returns  msg_id, outcome: as in vtq.send_report. Both are null if nothing was sent, and vtq.send_batch_report must decide
--   index    _QUEUE_held, _QUEUE_freed, _taken_pk
-- It inserts the same row as vtq._enqueue. Invalid messages and keys are left to vtq.send_batch_report, which reports them.
-- So is a key that another kind holds or has reserved.
CREATE FUNCTION vtq."_QUEUE.send_keyed"(
    message jsonb,
    headers jsonb,
    delay interval,
    visible_at timestamptz,
    priority integer,
    max_attempts integer,
    policy jsonb,
    expires_at timestamptz,
    unique_key text,
    unique_until text,
    unique_for interval,
    on_conflict text,
    group_key text,
    exclusive_key text,
    OUT id bigint,
    OUT outcome text
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $body$
#variable_conflict use_column
DECLARE
    sent_at timestamptz := clock_timestamp();
    due timestamptz := sent_at;
    level smallint;
    new_max_attempts integer := max_attempts;
    new_key text := unique_key;
    new_lane text := vtq._lane(group_key, exclusive_key);
    ready timestamptz;
    is_duplicate boolean;
    new_kind text;
BEGIN
    IF message IS NULL OR NOT vtq._are_valid_headers(headers) OR num_nonnulls(group_key, exclusive_key) > 1
        OR NOT vtq._is_key(unique_key) OR NOT vtq._is_key(coalesce(group_key, exclusive_key))
    THEN
        RETURN;
    END IF;
    IF num_nonnulls(delay, visible_at, priority, max_attempts, policy, expires_at) > 0 THEN
        SELECT c.enqueued_at, c.ready_at, c.level INTO sent_at, due, level
        FROM vtq._check_send('QUEUE', delay, visible_at, priority, max_attempts, policy, expires_at) AS c;
    END IF;
    IF num_nonnulls(unique_until, unique_for, on_conflict) > 0 THEN
        PERFORM vtq._check_unique_options(unique_key IS NOT NULL, unique_until, unique_for, on_conflict, NULL, delay);
    END IF;
    ready := CASE WHEN new_lane IS NULL THEN due ELSE 'infinity' END;
    IF unique_key IS NULL THEN
        INSERT INTO vtq."QUEUE" AS m (
            enqueued_at, ready_at, vt, priority, max_attempts, policy, expires_at, headers, message, group_key, exclusive_key, lane, arrives_at
        )
        SELECT sent_at, ready, ready, coalesce(level, vtq._default_priority(q.priorities)), new_max_attempts, policy, expires_at, headers, message, group_key, exclusive_key, new_lane,
            CASE WHEN new_lane IS NOT NULL THEN due END
        FROM vtq._queue AS q WHERE q.queue = 'QUEUE'
        RETURNING m.msg_id, 'sent' INTO id, outcome;
        RETURN;
    END IF;

    new_kind := headers ->> 'vtq_kind';
    SELECT m.msg_id, vtq._keeps_key(m) AND vtq._kinds_conflict(m.unique_kind, new_kind) INTO id, is_duplicate
    FROM vtq."QUEUE" AS m WHERE m.unique_key = new_key AND vtq._holds_key(m);
    IF FOUND THEN
        IF is_duplicate AND coalesce(on_conflict, 'skip') = 'skip' THEN
            outcome := 'skipped';
        ELSE
            id := NULL;
        END IF;
        RETURN;
    END IF;
    INSERT INTO vtq."QUEUE" AS m (
        enqueued_at, ready_at, vt, priority, max_attempts, policy, expires_at, headers, message, group_key, exclusive_key, lane, arrives_at,
        unique_key, unique_kind, unique_until, unique_for
    )
    SELECT sent_at, ready, ready, coalesce(level, vtq._default_priority(q.priorities)), new_max_attempts, policy, expires_at, headers, message, group_key, exclusive_key, new_lane,
        CASE WHEN new_lane IS NOT NULL THEN due END, new_key, new_kind, vtq._unique_until_v2(unique_until, on_conflict), unique_for
    FROM vtq._queue AS q
    WHERE q.queue = 'QUEUE' AND NOT EXISTS (SELECT FROM vtq._taken AS t WHERE vtq._reserves_key(t, 'QUEUE', new_key, sent_at))
    ON CONFLICT (unique_key, coalesce(unique_kind, '')) WHERE unique_key IS NOT NULL AND NOT is_key_free DO NOTHING
    RETURNING m.msg_id, 'sent' INTO id, outcome;
    -- See step 3 of enqueue_v2.sql.
    IF NOT FOUND OR on_conflict IS DISTINCT FROM 'replace'
        AND NOT vtq._may_have_former_holders(pg_relation_size('vtq._taken', 'main'), pg_relation_size(to_regclass('vtq."_QUEUE_freed"'), 'main'))
    THEN
        RETURN;
    ELSIF EXISTS (
        SELECT FROM vtq._taken AS t WHERE vtq._reserves_key(t, 'QUEUE', new_key, sent_at)
        UNION ALL
        SELECT FROM vtq."QUEUE" AS m WHERE m.unique_key = new_key AND m.is_key_free AND m.msg_id > id
    ) THEN
        DELETE FROM vtq."QUEUE" AS m WHERE m.msg_id = id;
        id := NULL;
        outcome := NULL;
    ELSIF on_conflict = 'replace' THEN
        IF EXISTS (SELECT FROM vtq."QUEUE" AS m WHERE m.unique_key = new_key AND m.is_key_free) OR NOT vtq._sees_all() THEN
            UPDATE vtq."QUEUE" AS m SET started_read_ct = -1 WHERE m.msg_id = id;
        END IF;
    END IF;
END;
$body$;
