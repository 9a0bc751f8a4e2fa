-- The SQL conditions of filters, and their parameters.
--
-- A statement with a condition on messages runs through vtq._query_filtered or vtq._lock_filtered, which bind:
--   $1  the filter            $4  criteria.states        $7  criteria.sent_before
--   $2  criteria.at           $5  criteria.few           $8  bound
--   $3  criteria.max_attempts $6  criteria.sent_after    $9  msg_ids

-- vtq._query_filtered: runs a query that contains a filter's condition, in the caller's snapshot and with its settings.
--   criteria   the result of vtq._filter
--   bound, msg_ids   values for the rest of the query
CREATE OR REPLACE FUNCTION vtq._query_filtered(
    query text, filter jsonb, criteria record, bound bigint DEFAULT NULL, msg_ids bigint[] DEFAULT NULL
)
RETURNS SETOF record
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY EXECUTE query
    USING filter, criteria.at, criteria.max_attempts, criteria.states, criteria.few, criteria.sent_after, criteria.sent_before,
        bound, msg_ids;
END;
$$;

-- vtq._lock_filtered: vtq._query_filtered for a query with FOR UPDATE, which a STABLE function may not run.
CREATE OR REPLACE FUNCTION vtq._lock_filtered(
    query text, filter jsonb, criteria record, bound bigint DEFAULT NULL, msg_ids bigint[] DEFAULT NULL
)
RETURNS SETOF record
LANGUAGE plpgsql
SET search_path = pg_catalog
AS $$
BEGIN
    RETURN QUERY EXECUTE query
    USING filter, criteria.at, criteria.max_attempts, criteria.states, criteria.few, criteria.sent_after, criteria.sent_before,
        bound, msg_ids;
END;
$$;

-- vtq._queued_condition: vtq._live_condition with the keys wait_reason and step.
CREATE OR REPLACE FUNCTION vtq._queued_condition(queue text, filter jsonb, next_ids bigint[])
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT vtq._live_condition(queue, next_ids) || vtq._wait_condition(queue, filter, next_ids)
$$;

-- vtq._live_condition: the SQL condition that selects the queued messages that match a filter.
--   queue    queue name
--   next_ids   as vtq._filter returns them
--   returns  SQL about a row m of the queue
-- A key that the filter does not have costs nothing: the planner knows the parameters, and removes its condition.
CREATE OR REPLACE FUNCTION vtq._live_condition(queue text, next_ids bigint[])
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$%1$s
                AND NOT vtq._is_cancelled(m)
                AND ($1 -> 'batch_id' IS NULL OR m.batch_id = ($1 -> 'batch_id')::bigint)
                AND ($1 -> 'is_due' IS NULL OR ($1 -> 'is_due')::boolean <> coalesce(vtq._due_at(m) > $2, false))
                -- Nearly all messages in these states have a time in the future, which is cheaper to test than the state.
                AND (NOT coalesce($4 <@ '{in_flight,delayed,retrying,waiting}', false) OR m.vt > $2 OR m.ready_at > $2 OR vtq._follows_copy(m))
                AND ($4 IS DISTINCT FROM '{in_flight}' OR m.ready_at <= $2)
                -- So are the rules of these three, which do not depend on the message's lane.
                AND (
                    NOT coalesce($4 <@ '{exhausted,expired,superseded}', false) OR 'exhausted' = ANY ($4) AND vtq._has_no_delivery_left(m, %4$L, $3)
                    OR 'expired' = ANY ($4) AND vtq._deadline(m) <= $2 OR 'superseded' = ANY ($4) AND m.is_key_free
                )
                AND ($4 IS NULL OR vtq._state(m, %4$L, $3, $2, %2$s) = ANY ($4))
                AND (NOT $1 ?| '{error_class,error_code,error_contains}' OR m.read_ct > 0 AND %3$s)
                AND ($1 -> 'search' IS NULL OR %5$s)$sql$,
        vtq._common_condition(), vtq._next_ids_sql(queue, next_ids), vtq._error_condition(queue), queue,
        vtq._search_condition(queue, 'live', '$1 ->> ''search'''))
$$;

-- vtq._wait_condition: the part of a filter's condition for the keys wait_reason and step.
--   filter   as given to vtq.find, checked
--   next_ids   as vtq._filter returns them
--   returns  SQL to append to vtq._live_condition; empty without these keys, so that such a search can run in parallel
CREATE OR REPLACE FUNCTION vtq._wait_condition(queue text, filter jsonb, next_ids bigint[])
RETURNS text
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
AS $$
DECLARE
    setting CONSTANT vtq._queue := vtq._setting(queue);
    reason CONSTANT text := filter ->> 'wait_reason';
    condition text := '';
BEGIN
    IF reason IS NOT NULL THEN
        -- The first test only spares most other messages the whole rule.
        condition := format(' AND CASE WHEN %s THEN %s = %L END', CASE
            WHEN reason IN ('suspended', 'unknown_kind') THEN 'm.read_ct > 0 AND vtq._due_at(m) > $2'
            WHEN reason = 'retrying' THEN 'vtq._attempt(m) > 0'
            WHEN reason = 'delayed' THEN 'vtq._due_at(m) > $2'
            WHEN reason = 'key' THEN 'vtq._awaits_turn(m) OR vtq._follows_copy(m)'
            WHEN reason = 'key_rate' AND setting.key_rate_limit IS NULL THEN 'false'
            WHEN reason = 'key_rate' THEN format(
                'm.lane IS NOT NULL AND (
                    vtq._due_at(m) > $2 OR m.lane IN (SELECT vtq._rate_held_lanes(vtq._setting(%L), NULL, $2))
                )', queue
            )
            WHEN reason = 'sweep' THEN 'NOT vtq._is_plainly_ready(m, $3, $2)'
            ELSE (reason = coalesce((vtq._queue_hold(setting, clock_timestamp())).reason, 'worker'))::text
        END, vtq._wait_reason_sql(setting, next_ids, NULL), reason);
    END IF;
    IF filter ? 'step' THEN
        condition := condition || format(
            ' AND CASE WHEN m.read_ct > 0 THEN (SELECT s.name FROM %s AS s) = $1 ->> ''step'' END',
            vtq._awaited_step_sql(queue)
        );
    END IF;
    RETURN condition;
END;
$$;

-- vtq._archived_condition: the SQL condition that selects the archived messages that match a filter.
--   queue    queue name
--   returns  SQL about a row m of the archive.
CREATE OR REPLACE FUNCTION vtq._archived_condition(queue text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$%1$s
                AND NOT $1 ?| '{wait_reason,step}' AND ($1 -> 'is_due' = 'false') IS NOT TRUE
                AND ($1 -> 'batch_id' IS NULL OR m.headers -> 'vtq_batch_id' = $1 -> 'batch_id')
                AND CASE WHEN m.superseded_by IS NULL THEN 'done' ELSE 'superseded' END = ANY ($4)
                AND (NOT $1 ?| '{error_class,error_code,error_contains}' OR %2$s)
                AND ($1 -> 'search' IS NULL OR %3$s)$sql$,
        vtq._common_condition(), vtq._error_condition(queue), vtq._search_condition(queue, 'archive', '$1 ->> ''search'''))
$$;

-- vtq._common_condition: the part of a filter's condition that is the same for queued and archived messages.
--   returns  SQL about a row m
CREATE OR REPLACE FUNCTION vtq._common_condition()
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT $sql$($6 IS NULL OR m.enqueued_at > $6)
                AND ($7 IS NULL OR m.enqueued_at < $7)
                AND ($1 -> 'min_attempts' IS NULL OR vtq._attempt(m) >= ($1 ->> 'min_attempts')::numeric)
                AND ($1 -> 'unique_key' IS NULL OR m.unique_key = $1 ->> 'unique_key')
                AND ($1 -> 'group_key' IS NULL OR m.group_key = $1 ->> 'group_key')
                AND ($1 -> 'exclusive_key' IS NULL OR m.exclusive_key = $1 ->> 'exclusive_key')
                AND ($1 -> 'headers' IS NULL OR m.headers @> ($1 -> 'headers'))
                AND ($1 -> 'message' IS NULL OR m.message @> ($1 -> 'message'))
                AND ($5 IS NULL OR m.msg_id = ANY ($5))$sql$
$$;

-- vtq._error_condition: whether a message's last error has the class, the code and the text that a filter asks for.
--   queue    queue name
--   returns  SQL about a row m
CREATE OR REPLACE FUNCTION vtq._error_condition(queue text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$EXISTS (
                    SELECT FROM %s AS e
                    WHERE ($1 -> 'error_class' IS NULL OR e.error_class = $1 ->> 'error_class')
                        AND ($1 -> 'error_code' IS NULL OR e.error_code = $1 ->> 'error_code')
                        AND ($1 -> 'error_contains' IS NULL OR vtq._contains_text(e.error_message, $1 ->> 'error_contains'))
                )$sql$, vtq._last_error(queue))
$$;

-- vtq._dlq_condition: the SQL condition for a dead-letter filter.
--   returns  SQL about a row d, with $1 to $3 for dead_before, dead_after and rest of vtq._dlq_filter
CREATE OR REPLACE FUNCTION vtq._dlq_condition()
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT $sql$d.dead_lettered_at < $1 AND d.dead_lettered_at > $2
                AND ($3 -> 'block' = '{}' OR d.headers -> 'vtq_dead_letter' @> ($3 -> 'block'))
                -- Without coalesce the planner expects few rows, and sorts the entire table for each batch.
                AND ($3 -> 'cause' IS NULL OR coalesce($sql$ || vtq._cause_of() || $sql$ = $3 ->> 'cause', false))
                AND ($3 -> 'error_contains' IS NULL OR coalesce(
                    vtq._contains_text(d.headers #>> '{vtq_dead_letter,error_message}', $3 ->> 'error_contains'), false
                ))
                AND ($3 -> 'msg_id' IS NULL OR d.msg_id = ANY (vtq._filter_ids($3 -> 'msg_id')))
                AND ($3 -> 'batch_id' IS NULL OR d.batch_id = ($3 -> 'batch_id')::bigint)
                AND ($3 -> 'min_attempts' IS NULL OR vtq._attempt(d) >= ($3 ->> 'min_attempts')::numeric)
                AND ($3 -> 'unique_key' IS NULL OR d.unique_key = $3 ->> 'unique_key')
                AND ($3 -> 'group_key' IS NULL OR d.group_key = $3 ->> 'group_key')
                AND ($3 -> 'exclusive_key' IS NULL OR d.exclusive_key = $3 ->> 'exclusive_key')
                AND ($3 -> 'search' IS NULL OR $sql$ || vtq._search_condition(NULL, 'dead_letter', '$3 ->> ''search''') || $sql$)
                AND ($3 -> 'headers' IS NULL OR d.headers @> ($3 -> 'headers'))
                AND ($3 -> 'message' IS NULL OR d.message @> ($3 -> 'message'))$sql$
$$;

-- vtq._contains_text: whether a text contains another, ignoring case. No character is a wildcard.
-- It has no settings, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._contains_text(haystack text, needle text)
RETURNS boolean
LANGUAGE sql
IMMUTABLE
PARALLEL SAFE
AS $$
    SELECT strpos(lower(haystack), lower(needle)) > 0
$$;

-- vtq._last_error: the last error of a message since it was sent or redriven.
--   queue    queue name
--   returns  a subquery about a row m, of one row or none
--   index    primary key of vtq.<queue>_attempts, one lookup per message
-- The delivery after which a message was dead-lettered has no vt in its row. If no error was recorded after that row,
-- all errors date from before the redrive, and none is returned.
CREATE OR REPLACE FUNCTION vtq._last_error(queue text)
RETURNS text
LANGUAGE sql
IMMUTABLE
SET search_path = pg_catalog
AS $$
    SELECT format($sql$(
                    SELECT l.error_class, l.error_code, l.error_message
                    FROM (
                        SELECT a.error_class, a.error_code, a.error_message, d.is_dead_lettered
                        FROM vtq.%1$I AS a
                        CROSS JOIN LATERAL (
                            SELECT a.vt IS NULL AND a.outcome NOT IN ('late_success', 'late_failure') AS is_dead_lettered
                        ) AS d
                        WHERE a.msg_id = m.msg_id
                            AND (d.is_dead_lettered OR coalesce(a.error_class, vtq._handler_code(a.error_code), a.error_message) IS NOT NULL)
                        ORDER BY a.read_ct DESC
                        LIMIT 1
                    ) AS l
                    WHERE NOT l.is_dead_lettered
                )$sql$, queue || '_attempts')
$$;
