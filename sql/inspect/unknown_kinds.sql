-- Jobs whose kind no worker handles. Workers defer them for about an hour, and then fail them.

-- vtq._lacked_handler: whether a row a of the attempts table is a delivery to a worker without a handler for its kind.
-- A deferral has the code, and a failure has the class: see crates/vtq/src/worker/handler/kind.rs.
-- A plain SQL expression without SET, so that the planner inlines it.
CREATE OR REPLACE FUNCTION vtq._lacked_handler(a anyelement)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT (a.error_code = vtq._unknown_kind_code() OR a.error_class = 'UnknownKind') IS TRUE
$$;

-- vtq._lacked_handler_sql: whether the last delivery of a message has found no handler.
--   returns  SQL about a row m of the queue; false for a role that may not read the attempts
--   index    primary key of the attempts
CREATE OR REPLACE FUNCTION vtq._lacked_handler_sql(queue text)
RETURNS text
LANGUAGE sql
STABLE
SET search_path = pg_catalog
AS $$
    SELECT CASE
        WHEN has_table_privilege(to_regclass(format('vtq.%I', queue || '_attempts')), 'SELECT') THEN format(
            '(SELECT vtq._lacked_handler(a) FROM vtq.%I AS a WHERE a.msg_id = m.msg_id AND a.read_ct = m.read_ct)',
            queue || '_attempts'
        )
        ELSE 'false'
    END
$$;

-- vtq._unknown_kinds: the kinds of the queued jobs whose last delivery has found no handler.
--   at       the current time
--   returns  up to five rows, the lasting ones first. since: the first of a job's consecutive deliveries without a
--            handler · is_lasting: whether they have continued for 15 minutes, which a deployment does not explain ·
--            says: a sentence
--   index    _<queue>_attempts_age, primary keys
-- It examines the latest 5000 deliveries of the last hour, and the history of up to 100 jobs. The time since a job became
-- due does not count, because a new worker may handle it when its turn comes.
CREATE OR REPLACE FUNCTION vtq._unknown_kinds(queue text, at timestamptz)
RETURNS TABLE (since timestamptz, is_lasting boolean, says text)
LANGUAGE plpgsql
STABLE
SET search_path = pg_catalog
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
AS $$
DECLARE
    msg_ids bigint[];
BEGIN
    EXECUTE format($sql$
        SELECT array_agg(DISTINCT l.msg_id)
        FROM (
            SELECT a.msg_id, vtq._lacked_handler(a) AS lacked_handler FROM vtq.%I AS a
            WHERE a.ended_at > $1 ORDER BY a.ended_at DESC LIMIT 5000
        ) AS l
        WHERE l.lacked_handler
    $sql$, queue || '_attempts') INTO msg_ids USING at - interval '1 h';
    IF msg_ids IS NULL THEN
        RETURN;
    END IF;
    RETURN QUERY EXECUTE format($sql$
        WITH unhandled AS (
            SELECT m.msg_id, m.headers ->> 'vtq_kind' AS kind, least($2, greatest(vtq._due_at(m), l.ended_at)) AS until,
                count(*) OVER of_kind AS ct, row_number() OVER (of_kind ORDER BY m.read_ct DESC, m.msg_id) AS rank
            FROM vtq.%1$I AS m
            CROSS JOIN LATERAL (
                SELECT a.ended_at, vtq._lacked_handler(a) AS lacked_handler FROM vtq.%2$I AS a
                WHERE a.msg_id = m.msg_id ORDER BY a.read_ct DESC LIMIT 1
            ) AS l
            -- A delivery that lasts has found a handler.
            WHERE m.msg_id = ANY ($1) AND l.lacked_handler
                AND NOT (vtq._is_in_flight(m, $2) AND m.last_read_at < $2 - interval '10 s')
            WINDOW of_kind AS (PARTITION BY m.headers ->> 'vtq_kind')
            ORDER BY rank, m.read_ct DESC
            LIMIT 100
        )
        SELECT min(f.since), bool_or(u.until - f.since >= interval '15 min'), format(
            'no worker has had a handler for %%s for %%s. This affects at least %%s',
            -- As a JSON string, a kind cannot break the line or end its quotes.
            coalesce('the kind ' || to_json(left(u.kind, 200)), 'messages without a kind'),
            vtq._span($2 - min(f.since)), vtq._number(u.ct, 'job')
        )
        FROM unhandled AS u
        CROSS JOIN LATERAL (
            SELECT min(h.ended_at) AS since
            FROM (
                SELECT a.ended_at, bool_and(vtq._lacked_handler(a) OR a.outcome = 'released') OVER (ORDER BY a.read_ct DESC)
                    AND vtq._lacked_handler(a) AS is_consecutive
                FROM vtq.%2$I AS a WHERE a.msg_id = u.msg_id ORDER BY a.read_ct DESC LIMIT 100
            ) AS h
            WHERE h.is_consecutive
        ) AS f
        GROUP BY u.kind, u.ct
        ORDER BY 2 DESC, 1
        LIMIT 5
    $sql$, queue, queue || '_attempts') USING msg_ids, at;
END;
$$;
