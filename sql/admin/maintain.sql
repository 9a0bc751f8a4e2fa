-- Periodic maintenance of a queue: its steps, and the retention of rows.

-- vtq.maintain: applies a queue's retention, creates its archive partitions, and compacts its table if that is enabled.
--   queue    queue name
--   returns  {"ran", "partitions_dropped", "attempts_removed", "dead_removed", "compacted", "compaction"}, and "errors"
--            with the message of each step that failed, and "results_expired" if any were.
--            "has_more" is present if a step has reached its limit. "is_only_checking" is present if nothing is left but
--            unfinished batches to check. They count for has_more unless a check of all has ended in the last minute.
--            ran is false when another session is maintaining the queue
--   writes   the tables of the queue, vtq._queue, and the shared tables whose rows expire
--   raises   VT001; 42501 for a role that neither owns the queue nor may work in it; 25006 in a read-only transaction
-- Every worker calls this periodically; an advisory lock lets one session at a time run it. Rows are deleted in
-- batches, so that no call holds its locks for long: call it again while has_more is true.
-- Each step is a subtransaction. A step that fails, or waits too long for a lock, does not undo the others.
-- A logical subscriber runs only the steps for what replication does not copy: partitions, sequences and table settings.
CREATE OR REPLACE FUNCTION vtq.maintain(queue text)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
SET client_min_messages = warning
AS $$
DECLARE
    report jsonb := '{"ran": true, "partitions_dropped": 0, "attempts_removed": 0, "dead_removed": 0, "compaction": "failed"}';
    errors jsonb := '{}';
    is_owner boolean;
    steps text[] := '{ids,archive_partitions,dlq_retention,results,priorities,batches,backlog,sleepers,holds,tables}';
    step text;
    checked_at timestamptz;
BEGIN
    PERFORM vtq._setting(queue);
    is_owner := coalesce((
        SELECT pg_has_role(c.relowner, 'USAGE') FROM pg_catalog.pg_class AS c WHERE c.oid = to_regclass(format('vtq.%I', queue))
    ), true);
    IF NOT is_owner THEN
        PERFORM vtq._check_worker(queue, current_user);
    END IF;
    IF NOT pg_try_advisory_xact_lock(hashtextextended('vtq.maintain.' || queue, 0)) THEN
        RETURN jsonb_build_object('ran', false);
    END IF;

    IF vtq._is_subscriber(queue) THEN
        steps := '{ids,archive_partitions,tables}';
    END IF;
    -- The step "tables" is last, because it can take exclusive locks that are held until the transaction ends.
    FOREACH step IN ARRAY steps LOOP
        BEGIN
            report := report || vtq._maintenance_step(queue, step, is_owner, errors);
        EXCEPTION
            WHEN read_only_sql_transaction THEN
                RAISE;
            WHEN OTHERS THEN
                errors := errors || jsonb_build_object(step, SQLERRM);
        END;
    END LOOP;
    IF '10000' IN (report -> 'attempts_removed', report -> 'dead_removed', report -> 'results_expired') THEN
        report := report || '{"has_more": true}';
    END IF;
    IF report ? 'has_more' THEN
        report := report - 'is_only_checking';
    ELSIF report ? 'is_only_checking' THEN
        -- The check starts again after each end. A loop over several queues would never see all of them end at once.
        checked_at := vtq._cursor_time(vtq._take_cursor(queue, 'batches checked'));
        IF checked_at NOT BETWEEN clock_timestamp() - interval '1 minute' AND clock_timestamp() THEN
            report := report || '{"has_more": true}';
        END IF;
    END IF;
    errors := coalesce(report -> 'errors', errors);
    IF errors <> '{}' THEN
        RAISE WARNING 'maintenance of queue "%" is incomplete: %', queue, errors;
    END IF;
    RETURN report - 'errors' || jsonb_strip_nulls(
        jsonb_build_object('compacted', report ->> 'compaction' = 'done', 'errors', nullif(errors, '{}'))
    );
END;
$$;

COMMENT ON FUNCTION vtq.maintain(text)
    IS 'Applies the retention of a queue, creates its archive partitions, and compacts its table if that is enabled. Workers call it periodically.';

-- vtq._maintenance_step: runs one step of vtq.maintain with the caller's privileges.
--   queue     queue name
--   step      the name of the step
--   is_owner  whether the caller owns the queue
--   errors    the errors of the earlier steps, which the step "tables" records
--   returns  the step's part of the result of vtq.maintain
CREATE OR REPLACE FUNCTION vtq._maintenance_step(queue text, step text, is_owner boolean, errors jsonb)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog
SET lock_timeout = '2s'
AS $$
DECLARE
    setting vtq._queue := vtq._setting(queue);
BEGIN
    CASE step
        -- With the owner's privileges, a role that may write dead letters could insert a huge msg_id and so exhaust the
        -- sequence.
        WHEN 'ids' THEN
            PERFORM vtq._advance_ids(queue);
        WHEN 'archive_partitions' THEN
            PERFORM vtq._prepare_archive(queue);
        WHEN 'dlq_retention' THEN
            IF setting.dlq_retention IS NOT NULL AND to_regclass(format('vtq.%I', queue || '_dlq')) IS NOT NULL THEN
                RETURN jsonb_build_object('dead_removed', vtq.dlq_purge(queue, older_than => setting.dlq_retention));
            END IF;
        WHEN 'results' THEN
            RETURN jsonb_strip_nulls(jsonb_build_object('results_expired', nullif(vtq._expire_results(queue), 0)));
        WHEN 'priorities' THEN
            PERFORM vtq._fix_priority(queue);
        WHEN 'batches' THEN
            IF vtq._maintain_batches_v2(queue) THEN
                RETURN '{"has_more": true}';
            ELSIF vtq._may_finish() AND vtq._take_cursor(queue, 'batches') > 0 THEN
                RETURN '{"is_only_checking": true}';
            END IF;
        WHEN 'backlog' THEN
            PERFORM vtq._sample_backlog(queue);
        WHEN 'sleepers' THEN
            PERFORM vtq._expire_sleepers(queue);
        WHEN 'holds' THEN
            PERFORM vtq._review_holds(ARRAY[queue], NULL);
        WHEN 'tables' THEN
            IF is_owner THEN
                RETURN vtq._maintain_tables(queue, errors);
            END IF;
            RETURN vtq._maintain_tables_as_owner(queue, errors);
    END CASE;
    RETURN '{}';
END;
$$;

-- vtq._maintain_tables: runs the steps of vtq.maintain that need the owner's privileges, and records all failed steps.
--   queue         queue name; the retention periods come from vtq._queue, so a caller cannot choose what is removed
--   errors        the errors of the earlier steps, by step
--   is_delegated  whether this runs as the owner on behalf of another role
--   returns  {"partitions_dropped", "attempts_removed", "compaction", "errors"}, as in vtq.maintain
--   writes   vtq.<queue>, its attempts, its archive and vtq._<queue>_removed; vtq._queue, vtq._taken and the statistics
CREATE OR REPLACE FUNCTION vtq._maintain_tables(queue text, errors jsonb DEFAULT '{}', is_delegated boolean DEFAULT false)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    is_subscriber CONSTANT boolean := vtq._is_subscriber(queue);
    report jsonb := CASE WHEN is_subscriber THEN '{"compaction": "unsafe"}' ELSE '{}' END;
    step text;
    written text;
BEGIN
    -- The second column is the table whose triggers the step would fire. Compaction skips a table with triggers.
    FOR step, written IN VALUES
        ('attempts_retention', queue || '_attempts'),
        ('unique_keys', '_taken'),
        ('idempotency_keys', '_idempotency_key'),
        ('rates', '_rate'),
        ('durable_rates', '_durable_rate'),
        ('statistics', '_figure'),
        ('kind_statistics', '_kind_figure'),
        ('backlog_retention', '_backlog'),
        ('dead_letter_counts', '_dead_letter_count'),
        ('undo_retention', '_' || queue || '_removed'),
        ('steps', '_step'),
        ('archive_rows', NULL),
        ('vacuum_settings', NULL),
        ('compression', NULL),
        ('compaction', NULL),
        ('archive_retention', NULL)
    LOOP
        CONTINUE WHEN is_subscriber AND step NOT IN ('vacuum_settings', 'compression', 'archive_retention');
        BEGIN
            IF is_delegated AND written IS NOT NULL THEN
                PERFORM vtq._check_no_foreign_code(queue, '{}', ARRAY[to_regclass(format('vtq.%I', written))]);
            END IF;
            report := report || vtq._owner_maintenance_step(queue, step, is_delegated);
        EXCEPTION WHEN OTHERS THEN
            errors := errors || jsonb_build_object(step, SQLERRM);
        END;
    END LOOP;
    BEGIN
        UPDATE vtq._queue AS q
        SET maintained_at = clock_timestamp(), maintenance_errors = errors
        WHERE q.queue = _maintain_tables.queue AND NOT is_subscriber;
    EXCEPTION
        WHEN insufficient_privilege OR read_only_sql_transaction THEN
            RAISE;
        WHEN OTHERS THEN
            errors := errors || jsonb_build_object('record', SQLERRM);
    END;
    RETURN report || jsonb_build_object('errors', errors);
END;
$$;

-- vtq._owner_maintenance_step: runs one step of vtq._maintain_tables.
--   queue, is_delegated   as in vtq._maintain_tables
--   step     the name of the step
--   returns  the step's part of the result of vtq.maintain
CREATE OR REPLACE FUNCTION vtq._owner_maintenance_step(queue text, step text, is_delegated boolean)
RETURNS jsonb
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
    setting vtq._queue := vtq._setting(queue);
BEGIN
    CASE step
        WHEN 'attempts_retention' THEN
            PERFORM vtq._check_no_foreign_code(queue, '{}', ARRAY[to_regclass('vtq._cursor')]) WHERE is_delegated;
            -- Without the dead-letter table it is not known whether the message of an attempt still exists.
            IF setting.attempts_retention IS NOT NULL AND to_regclass(format('vtq.%I', queue || '_dlq')) IS NOT NULL THEN
                RETURN jsonb_build_object('attempts_removed', vtq._remove_attempts(queue, setting.attempts_retention));
            END IF;
        WHEN 'unique_keys' THEN
            IF vtq._expire_taken(queue) THEN
                RETURN '{"has_more": true}';
            END IF;
        WHEN 'idempotency_keys' THEN
            PERFORM vtq._expire_idempotency_keys(queue, 2000) WHERE has_table_privilege('vtq._idempotency_key', 'DELETE');
        WHEN 'rates' THEN
            PERFORM vtq._expire_buckets(setting, 'vtq._rate');
        WHEN 'durable_rates' THEN
            PERFORM vtq._expire_buckets(setting, 'vtq._durable_rate');
        WHEN 'statistics' THEN
            PERFORM vtq._expire_stats(queue);
        WHEN 'kind_statistics' THEN
            PERFORM vtq._expire_kind_stats(queue);
        WHEN 'backlog_retention' THEN
            PERFORM vtq._expire_backlog_samples(queue);
        WHEN 'dead_letter_counts' THEN
            PERFORM vtq._merge_dead_letter_counts(queue);
        WHEN 'undo_retention' THEN
            PERFORM vtq._expire_undo(queue);
        WHEN 'steps' THEN
            PERFORM vtq._check_no_foreign_code(
                queue, '{}',
                ARRAY[to_regclass(format('vtq.%I', '_' || queue || '_removed')), 'vtq._step_cursor', 'vtq._forward']
            ) WHERE is_delegated;
            PERFORM vtq._expire_steps(queue), vtq._expire_forwarding(queue);
        WHEN 'archive_rows' THEN
            PERFORM vtq._trim_archive(setting, is_delegated) WHERE setting.auto_ddl;
        WHEN 'compression' THEN
            PERFORM vtq._use_lz4(queue) WHERE setting.auto_ddl;
        WHEN 'vacuum_settings' THEN
            PERFORM vtq._disable_vacuum_truncation(queue) WHERE setting.auto_ddl;
        WHEN 'compaction' THEN
            RETURN jsonb_build_object('compaction', vtq._compact(queue));
        WHEN 'archive_retention' THEN
            RETURN vtq._expire_archive(setting, is_delegated);
    END CASE;
    RETURN '{}';
END;
$$;

-- vtq._maintain_tables_as_owner: runs vtq._maintain_tables for a role that may work in the queue but does not own it.
--   queue, errors, returns, writes   as in vtq._maintain_tables
--   raises   as vtq._check_worker and vtq._lock_tables_as_owner; 55P03 when another session is maintaining the queue
CREATE OR REPLACE FUNCTION vtq._maintain_tables_as_owner(queue text, errors jsonb DEFAULT '{}')
RETURNS jsonb
LANGUAGE plpgsql
SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET client_min_messages = warning
AS $$
BEGIN
    PERFORM vtq._check_worker(queue, vtq._caller());
    -- Each step checks the triggers of its own table, so that a trigger on one table does not stop the other steps.
    PERFORM vtq._lock_tables_as_owner(queue, '{_queue}');
    -- vtq.maintain holds this lock already. A caller that comes here directly may not hold it.
    IF NOT pg_try_advisory_xact_lock(hashtextextended('vtq.maintain.' || queue, 0)) THEN
        RAISE EXCEPTION 'another session is maintaining queue "%"', queue USING ERRCODE = '55P03';
    END IF;
    -- The caller supplies the errors, so their shape and size are limited before they are stored.
    SELECT coalesce(jsonb_object_agg(left(e.key, 40), left(e.value, 1000)), '{}') INTO errors
    FROM (SELECT t.key, t.value FROM jsonb_each_text(errors) AS t LIMIT 10) AS e;
    RETURN vtq._maintain_tables(queue, errors, is_delegated => true);
END;
$$;

-- vtq._disable_vacuum_truncation: sets vacuum_truncate = false on the tables of a queue that have no such setting.
--   queue    queue name
--   writes   the storage parameters of the tables that the caller owns. A locked table is left for the next maintenance
-- Vacuum takes an ACCESS EXCLUSIVE lock to cut empty pages off a table. A standby replays that lock and cancels its
-- readers, despite hot_standby_feedback. Without truncation, new rows reuse the empty pages.
CREATE OR REPLACE FUNCTION vtq._disable_vacuum_truncation(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '100ms'
AS $$
DECLARE
    relation regclass;
BEGIN
    FOR relation IN
        SELECT c.oid
        FROM unnest(ARRAY[queue, queue || '_dlq', queue || '_attempts', '_' || queue || '_removed']) AS t (name)
        JOIN pg_catalog.pg_class AS c ON c.oid = to_regclass(format('vtq.%I', t.name))
        WHERE pg_has_role(c.relowner, 'USAGE')
            AND NOT EXISTS (SELECT FROM pg_options_to_table(c.reloptions) AS o WHERE o.option_name = 'vacuum_truncate')
    LOOP
        BEGIN
            EXECUTE format('ALTER TABLE %s SET (vacuum_truncate = false, toast.vacuum_truncate = false)', relation);
        EXCEPTION WHEN lock_not_available THEN
            CONTINUE;
        END;
    END LOOP;
END;
$$;

-- vtq._use_lz4: compresses a queue's new payloads with lz4, if the server supports it and the column has no method set.
--   queue    queue name
--   writes   the column message of vtq.<queue>, if the caller owns it. A locked table is left for the next maintenance
-- lz4 takes a third less CPU than pglz in a send of 10 kB. The archive and the dead-letter table copy a payload as it is
-- stored, so they need no setting.
CREATE OR REPLACE FUNCTION vtq._use_lz4(queue text)
RETURNS void
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
-- The clause restores the session's value on exit.
SET default_toast_compression = pglz
AS $$
DECLARE
    live regclass := to_regclass(format('vtq.%I', queue));
BEGIN
    IF EXISTS (
        SELECT FROM pg_catalog.pg_attribute AS a
        JOIN pg_catalog.pg_class AS c ON c.oid = a.attrelid
        WHERE a.attrelid = live AND a.attname = 'message' AND a.attcompression = '' AND pg_has_role(c.relowner, 'USAGE')
    ) THEN
        -- This fails on a server without lz4, before the table is locked.
        PERFORM set_config('default_toast_compression', 'lz4', true);
        -- Waiting for the lock would stall the queue's other sessions.
        EXECUTE format('LOCK TABLE ONLY %1$s NOWAIT; ALTER TABLE ONLY %1$s ALTER COLUMN message SET COMPRESSION lz4', live);
    END IF;
EXCEPTION WHEN lock_not_available OR invalid_parameter_value THEN
END;
$$;

-- vtq._expire_taken: removes the records of unique keys that no longer affect any message.
--   queue    queue name
--   returns  whether more may be left
--   writes   vtq._taken, up to 10000 rows
--   index    _taken_until, _<queue>_freed
-- A row is kept while it reserves its key, while undo can restore its message, and while it is the newest
-- that supersedes an older copy or a dead letter.
CREATE OR REPLACE FUNCTION vtq._expire_taken(queue text)
RETURNS boolean
LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off
SET jit = off
AS $$
DECLARE
    letters CONSTANT regclass := to_regclass(format('vtq.%I', queue || '_dlq'));
    has_dead_letter CONSTANT text := CASE WHEN letters IS NULL THEN 'false' ELSE format($sql$EXISTS (
        SELECT FROM %s AS d WHERE d.unique_key = p.unique_key AND d.unique_until <> 'done' AND d.msg_id < p.msg_id OFFSET 0
    )$sql$, letters) END;
    removed_ct bigint;
BEGIN
    EXECUTE format($sql$
        DELETE FROM vtq._taken AS t
        WHERE t.ctid = ANY (ARRAY(
            SELECT p.ctid
            FROM vtq._taken AS p
            WHERE p.queue = $1 AND greatest(p.until, p.saved_until) <= $2
                AND NOT (p.is_final AND NOT EXISTS (
                    SELECT FROM vtq._taken AS n
                    WHERE n.queue = $1 AND n.unique_key = p.unique_key AND n.msg_id > p.msg_id AND n.is_final
                        AND (n.unique_kind IS NULL OR n.unique_kind = p.unique_kind)
                    OFFSET 0
                ) AND (
                    EXISTS (SELECT FROM vtq.%1$I AS o WHERE o.unique_key = p.unique_key AND o.is_key_free AND o.msg_id < p.msg_id OFFSET 0)
                    OR EXISTS (
                        SELECT FROM vtq._taken AS o
                        WHERE o.queue = $1 AND o.unique_key = p.unique_key AND o.msg_id < p.msg_id AND o.saved_until > $2
                        OFFSET 0
                    )
                    OR %2$s
                ))
            LIMIT 10000
            FOR UPDATE SKIP LOCKED
        ))
    $sql$, queue, has_dead_letter) USING queue, clock_timestamp();
    GET DIAGNOSTICS removed_ct = ROW_COUNT;
    RETURN removed_ct = 10000;
END;
$$;

-- vtq._fix_priority: moves messages whose priority is not a level of the queue to the last level, where readers find them.
--   queue    queue name
--   returns  how many were changed
--   writes   vtq.<queue>
--   index    _<queue>_line: one probe above, below and between the levels
-- Such messages come from a plain INSERT, or from a send that raced with vtq.set_queue.
CREATE OR REPLACE FUNCTION vtq._fix_priority(queue text)
RETURNS bigint
LANGUAGE plpgsql
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    changed_ct bigint;
BEGIN
    EXECUTE format($sql$
        UPDATE vtq.%1$I AS m
        SET priority = (SELECT q.priorities[array_upper(q.priorities, 1)] FROM vtq._queue AS q WHERE q.queue = $1)
        WHERE m.ctid = ANY (ARRAY(
            SELECT s.ctid
            FROM (
                SELECT lag(l.priority) OVER (ORDER BY l.priority) AS below, l.priority AS above
                FROM (
                    SELECT unnest(q.priorities)::integer AS priority FROM vtq._queue AS q WHERE q.queue = $1
                    UNION ALL
                    SELECT 32768
                ) AS l
            ) AS gap
            CROSS JOIN LATERAL (
                SELECT r.ctid
                FROM vtq.%1$I AS r
                WHERE r.priority > coalesce(gap.below, -32769) AND r.priority < gap.above
                LIMIT 1000
                FOR UPDATE SKIP LOCKED
            ) AS s
        ))
    $sql$, queue) USING queue;
    GET DIAGNOSTICS changed_ct = ROW_COUNT;
    IF changed_ct > 0 THEN
        PERFORM vtq._lower_low_water(queue, '-infinity');
    END IF;
    RETURN changed_ct;
END;
$$;
