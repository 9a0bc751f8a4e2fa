-- Retrying dead letters with a change. A copy of each original is kept, so that vtq.undo can restore it.

-- vtq.redrive_with: retries dead letters, oldest first, with a changed payload, another queue or a delay.
--   queue    queue name
--   filter   as in vtq.redrive_all; '{"msg_id": 17}' selects one
--   patch    a JSON merge patch (RFC 7396) of the payload. Its keys are replaced, or removed if their value is null
--   message  a replacement payload; not together with patch
--   to_queue the target queue, as in vtq.redrive_to; null: the source queue
--   delay    as in vtq.redrive; not together with to_queue
--   qty      the limit for this call, 1 to 10000; call again until msg_ids is empty
--   act      as in vtq.cancel_all. vtq.undo restores the originals, and vtq.kept lists them. A changed payload always
--            requires a copy. Other dead letters lose no data, so they are retried even if the role cannot store a copy
--   returns  msg_ids: the original ids of those moved, in ascending order · taken: how many were skipped, as in
--            vtq.redrive_taken; counted only by the last call, which moves fewer than qty
--   writes   vtq.<queue>_dlq, vtq._<queue>_removed, vtq.<queue> or vtq.<to_queue>
--   index    _<queue>_dlq_age
--   raises   VT001, 22023, VT004; VT007 if the filter names one msg_id, as vtq.redrive
-- The header vtq_patched marks a changed payload, and names the operation in vtq.acts that has the original.
CREATE OR REPLACE FUNCTION vtq.redrive_with(
    queue text,
    filter jsonb,
    patch jsonb DEFAULT NULL,
    message jsonb DEFAULT NULL,
    to_queue text DEFAULT NULL,
    delay interval DEFAULT NULL,
    qty integer DEFAULT 1000,
    act bigint DEFAULT 0,
    OUT msg_ids bigint[],
    OUT taken bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    SELECT r.msg_ids, r.taken INTO msg_ids, taken
    FROM vtq._redrive_changed(queue, filter, patch, message, to_queue, delay, qty, act, NULL) AS r;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_with(text, jsonb, jsonb, jsonb, text, interval, integer, bigint)
    IS 'Retries up to qty dead letters with a change: vtq.redrive_with(''orders'', ''{"msg_id": 17}'', patch => ''{"customer": {"id": 7}}''). vtq.undo reverses it.';

-- vtq.redrive_from_start: like vtq.redrive_with, but the messages begin without steps, so their handlers repeat all work.
--   queue, filter, patch, message, to_queue, delay, qty, act, returns, writes, index, raises   as in vtq.redrive_with
-- Earlier signals are forgotten too, and unfinished children are cancelled. vtq.undo restores all of that.
CREATE OR REPLACE FUNCTION vtq.redrive_from_start(
    queue text,
    filter jsonb,
    patch jsonb DEFAULT NULL,
    message jsonb DEFAULT NULL,
    to_queue text DEFAULT NULL,
    delay interval DEFAULT NULL,
    qty integer DEFAULT 1000,
    act bigint DEFAULT 0,
    OUT msg_ids bigint[],
    OUT taken bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    SELECT r.msg_ids, r.taken INTO msg_ids, taken
    FROM vtq._redrive_changed(queue, filter, patch, message, to_queue, delay, qty, act, '{}') AS r;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_from_start(text, jsonb, jsonb, jsonb, text, interval, integer, bigint)
    IS 'Like vtq.redrive_with, but the messages begin without their steps.';

-- vtq.redrive_from_step: like vtq.redrive_from_start, but it discards only one step and all later ones.
--   step     the name of the step. Dead letters without it are not retried. A signal that arrived before the job waited
--            for it is discarded alone
--   queue, filter, patch, message, to_queue, delay, qty, act, returns, writes, index   as in vtq.redrive_with
--   raises   as vtq.redrive_with; 22023 if the filter names one dead letter, which lacks the step
CREATE OR REPLACE FUNCTION vtq.redrive_from_step(
    queue text,
    filter jsonb,
    step text,
    patch jsonb DEFAULT NULL,
    message jsonb DEFAULT NULL,
    to_queue text DEFAULT NULL,
    delay interval DEFAULT NULL,
    qty integer DEFAULT 1000,
    act bigint DEFAULT 0,
    OUT msg_ids bigint[],
    OUT taken bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
DECLARE
    named_ids CONSTANT bigint[] := vtq._filter_ids(filter -> 'msg_id');
    has_step boolean;
BEGIN
    PERFORM vtq._check_dlq(queue), vtq._check_step('', 0, 0, step, 'checkpoint', 0);
    IF cardinality(named_ids) = 1 THEN
        EXECUTE format(
            'SELECT vtq._has_step($1, $2, vtq._step_run(d), $3) FROM vtq.%I AS d WHERE d.msg_id = $2', queue || '_dlq'
        ) INTO has_step USING queue, named_ids[1], step;
        IF NOT has_step THEN
            RAISE EXCEPTION 'dead letter %/% has no step "%"', queue, named_ids[1], step USING ERRCODE = '22023',
                HINT = 'vtq.steps lists its steps. A step that has failed without being saved runs again in any retry.';
        END IF;
    END IF;
    SELECT r.msg_ids, r.taken INTO msg_ids, taken FROM vtq._redrive_changed(
        queue, filter, patch, message, to_queue, delay, qty, act, jsonb_build_object('from_step', step)
    ) AS r;
END;
$$;

COMMENT ON FUNCTION vtq.redrive_from_step(text, jsonb, text, jsonb, jsonb, text, interval, integer, bigint)
    IS 'Like vtq.redrive_with, but the messages lose the given step and all later ones.';

-- vtq._redrive_changed: the work of vtq.redrive_with, vtq.redrive_from_start and vtq.redrive_from_step.
--   restart  null keeps the steps. Otherwise an object, which can have the key from_step or reopen
CREATE OR REPLACE FUNCTION vtq._redrive_changed(
    queue text,
    filter jsonb,
    patch jsonb,
    message jsonb,
    to_queue text,
    delay interval,
    qty integer,
    act bigint,
    restart jsonb,
    OUT msg_ids bigint[],
    OUT taken bigint
)
RETURNS record
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    target CONSTANT text := coalesce(to_queue, queue);
    store CONSTANT regclass := to_regclass('vtq.' || quote_ident('_' || queue || '_removed'));
    named_ids CONSTANT bigint[] := vtq._filter_ids(filter -> 'msg_id');
    change jsonb := CASE
        WHEN patch IS NOT NULL THEN jsonb_build_object('patch', patch)
        WHEN message IS NOT NULL THEN jsonb_build_object('message', message)
    END;
BEGIN
    PERFORM vtq._check_dlq(queue);
    IF patch IS NOT NULL AND message IS NOT NULL THEN
        RAISE EXCEPTION 'give patch or message, not both: patch modifies the payload, and message replaces it'
            USING ERRCODE = '22023';
    ELSIF to_queue IS NOT NULL THEN
        PERFORM vtq._check_to_queue(queue, to_queue);
        IF delay IS NOT NULL THEN
            RAISE EXCEPTION 'give delay or to_queue, not both: messages that move to another queue are ready immediately'
                USING ERRCODE = '22023';
        END IF;
    END IF;
    IF cardinality(named_ids) = 1 THEN
        PERFORM vtq._check_untaken(queue, target, named_ids[1]);
    END IF;
    act := CASE
        WHEN change IS NOT NULL OR (act IS NOT NULL AND has_table_privilege(store, 'INSERT'))
            THEN coalesce(nullif(act, 0), vtq._new_operation_id())
    END;
    IF restart IS NOT NULL THEN
        change := coalesce(change, '{}') || restart || jsonb_build_object('restart', vtq._new_operation_id());
    END IF;
    msg_ids := coalesce(vtq._redrive_some(queue, target, qty, filter, change, act, delay), '{}');
    taken := CASE WHEN cardinality(msg_ids) < qty THEN vtq._taken_ct(queue, target, filter, delay) ELSE 0 END;
END;
$$;

-- vtq._merge_patch: applies a JSON merge patch: https://www.rfc-editor.org/rfc/rfc7396#section-2
--   target   the value to patch; null if it does not exist
--   patch    an object's keys replace the target's keys, or remove them if null; any other value replaces the target
CREATE OR REPLACE FUNCTION vtq._merge_patch(target jsonb, patch jsonb)
RETURNS jsonb
LANGUAGE plpgsql
IMMUTABLE
SET search_path = pg_catalog
AS $$
BEGIN
    IF jsonb_typeof(patch) <> 'object' THEN
        RETURN patch;
    END IF;
    IF jsonb_typeof(target) IS DISTINCT FROM 'object' THEN
        target := '{}';
    END IF;
    RETURN (target - ARRAY(SELECT p.key FROM jsonb_each(patch) AS p WHERE p.value = 'null')) || coalesce((
        SELECT jsonb_object_agg(p.key, vtq._merge_patch(target -> p.key, p.value))
        FROM jsonb_each(patch) AS p
        WHERE p.value <> 'null'
    ), '{}');
END;
$$;
