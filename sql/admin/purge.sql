-- Purging dead letters. A purge also cancels the unfinished child jobs that they have started.

-- vtq.dlq_purge: permanently deletes one dead letter, or those older than a duration.
--   queue       queue name
--   msg_id      the dead letter to delete; not together with older_than
--   older_than  the minimum time since dead-lettering; '0' selects all
--   qty         the limit for this call, 1 to 10000; call again until it returns 0
--   returns  how many were removed
--   writes   vtq.<queue>_dlq; vtq.<queue> where a group was paused for one of them
--   index    primary key, or _<queue>_dlq_age
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.dlq_purge(
    queue text,
    msg_id bigint DEFAULT NULL,
    older_than interval DEFAULT NULL,
    qty integer DEFAULT 10000
)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    ids bigint[] := ARRAY[msg_id];
    removed_ct bigint;
BEGIN
    PERFORM vtq._check_dlq(queue);
    PERFORM vtq._check_qty(qty);
    IF (msg_id IS NULL) = (older_than IS NULL) THEN
        RAISE EXCEPTION 'give exactly one of msg_id and older_than; older_than => ''0'' purges all dead letters'
            USING ERRCODE = '22023';
    END IF;
    IF msg_id IS NULL THEN
        EXECUTE format($sql$
            SELECT ARRAY(
                SELECT d.msg_id FROM vtq.%1$I AS d
                WHERE d.dead_lettered_at <= $1
                ORDER BY d.dead_lettered_at, d.msg_id
                LIMIT $2
                FOR UPDATE SKIP LOCKED
            )
        $sql$, queue || '_dlq')
        INTO ids
        USING clock_timestamp() - vtq._check_duration('older_than', older_than, interval '0', interval '36500 days'), qty;
    END IF;
    removed_ct := vtq._remove_dead_letters(queue, ids, 'purged');
    PERFORM vtq._end_runs(vtq._unfinished_batches(queue, ids), NULL) WHERE removed_ct > 0;
    RETURN removed_ct;
END;
$$;

COMMENT ON FUNCTION vtq.dlq_purge(text, bigint, interval, integer)
    IS 'Permanently deletes one dead letter by msg_id, or up to qty dead letters older than a duration.';

-- vtq.dlq_purge_all: purges the dead letters that match a filter, oldest first.
--   queue    queue name
--   filter   as in vtq.redrive_all; '{}' selects all. In a loop, set dead_before to its start time to exclude messages
--            that are dead-lettered meanwhile
--   qty      the limit for this call, 1 to 10000; call again until it returns 0
--   act      as in vtq.cancel_all
--   returns  how many were removed
--   writes   vtq.<queue>_dlq, vtq._<queue>_removed; vtq.<queue> where a group was paused for one of them
--   index    _<queue>_dlq_age
--   raises   VT001, 22023, VT004
CREATE OR REPLACE FUNCTION vtq.dlq_purge_all(
    queue text,
    filter jsonb,
    qty integer DEFAULT 10000,
    act bigint DEFAULT 0
)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    criteria record := vtq._dlq_filter(filter);
    ids bigint[];
    removed_ct bigint;
BEGIN
    PERFORM vtq._check_dlq(queue);
    PERFORM vtq._check_qty(qty);
    EXECUTE format($sql$
        SELECT ARRAY(
            SELECT d.msg_id FROM vtq.%1$I AS d
            WHERE %2$s
            ORDER BY d.dead_lettered_at, d.msg_id
            LIMIT $4
            FOR UPDATE SKIP LOCKED
        )
    $sql$, queue || '_dlq', vtq._dlq_condition())
    INTO ids
    USING criteria.dead_before, criteria.dead_after, criteria.rest, qty;
    IF act = 0 THEN
        act := vtq._new_operation_id();
    END IF;
    PERFORM vtq._save_for_undo(queue, 'purge', ids, act, filter);
    removed_ct := vtq._remove_dead_letters(queue, ids, 'purged');
    PERFORM vtq._end_runs(vtq._unfinished_batches(queue, ids), act) WHERE removed_ct > 0;
    RETURN removed_ct;
END;
$$;

COMMENT ON FUNCTION vtq.dlq_purge_all(text, jsonb, integer, bigint)
    IS 'Purges up to qty dead letters that match a filter, oldest first. Call it until it returns 0. vtq.undo reverses it.';

-- vtq._remove_dead_letters: deletes dead letters, and resumes the groups that were paused for them.
--   queue    queue name
--   msg_ids  the dead letters
--   reason   as in vtq._after_removal
--   returns  how many were deleted
--   writes   vtq.<queue>_dlq, vtq.<queue>
--   index    primary key
CREATE OR REPLACE FUNCTION vtq._remove_dead_letters(queue text, msg_ids bigint[], reason text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    removed_ct bigint;
    removals vtq._removal[];
BEGIN
    EXECUTE format($sql$
        WITH removed AS (
            DELETE FROM vtq.%I AS d WHERE d.msg_id = ANY ($1) RETURNING vtq._removal_of_dead_letter(d) AS removal
        )
        SELECT count(*), array_agg(r.removal) FILTER (WHERE vtq._has_effects(r.removal)) FROM removed AS r
    $sql$, queue || '_dlq') INTO removed_ct, removals USING msg_ids;
    IF removals IS NOT NULL THEN
        PERFORM vtq._count_dead_members(queue, ARRAY(SELECT (unnest(removals)).batch_id), -1);
        PERFORM vtq._after_removal(queue, removals, reason);
    END IF;
    RETURN removed_ct;
END;
$$;
