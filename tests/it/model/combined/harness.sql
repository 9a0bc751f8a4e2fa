-- Prepares a database for the model: a clock that the test controls, two queues, roles, and a log of changed rows.

CREATE SCHEMA model;
GRANT USAGE ON SCHEMA model TO PUBLIC;

-- Microseconds since the start of the history. Each step sets it, and each reading advances it by one.
CREATE SEQUENCE model.clock MINVALUE 0;
GRANT ALL ON SEQUENCE model.clock TO PUBLIC;

CREATE FUNCTION model.time(microseconds bigint) RETURNS timestamptz LANGUAGE sql STABLE
AS $$ SELECT timestamptz '2030-01-01 00:00+00' + microseconds * interval '1 microsecond' $$;

CREATE FUNCTION model.now() RETURNS timestamptz LANGUAGE sql
AS $$ SELECT timestamptz '2030-01-01 00:00+00' + nextval('model.clock') * interval '1 microsecond' $$;

CREATE FUNCTION model.last_time() RETURNS timestamptz LANGUAGE sql
AS $$ SELECT model.time(pg_sequence_last_value('model.clock')) $$;

-- Depends only on the clock, so that a history is repeatable.
CREATE FUNCTION model.random() RETURNS double precision LANGUAGE sql
AS $$ SELECT (hashint8(nextval('model.clock')) & 65535) / 65536::double precision $$;

-- model.rewrite: replaces text in all installed functions, and returns their previous definitions.
CREATE FUNCTION model.rewrite(old text, new text) RETURNS SETOF text LANGUAGE plpgsql SET check_function_bodies = off
AS $$
DECLARE
    definition text;
BEGIN
    FOR definition IN
        SELECT pg_get_functiondef(p.oid) FROM pg_proc AS p
        WHERE p.pronamespace IN ('vtq'::regnamespace, 'pgmq'::regnamespace) AND strpos(p.prosrc, old) > 0
    LOOP
        EXECUTE replace(definition, old, new);
        RETURN NEXT definition;
    END LOOP;
END;
$$;

SELECT FROM model.rewrite('pg_catalog.clock_timestamp()', 'model.now()');
SELECT FROM model.rewrite('clock_timestamp()', 'model.now()');
SELECT FROM model.rewrite('statement_timestamp()', 'model.now()');
SELECT FROM model.rewrite('random()', 'model.random()');

-- In a history with marks, every read advances a low-water mark. The mark follows the clock closely, never expires, and has no
-- audit, which would hide other faults in tables this small.
CREATE SEQUENCE model.marks MINVALUE 0;
GRANT ALL ON SEQUENCE model.marks TO PUBLIC;

-- How far the arrival floor is ahead of the clock. Every new arrival then lies before it, and only the safety rules find it.
CREATE FUNCTION model.lead() RETURNS interval LANGUAGE sql STABLE
AS $$ SELECT CASE pg_sequence_last_value('model.marks') WHEN 2 THEN interval '90 min' ELSE '0' END $$;

CREATE OR REPLACE FUNCTION vtq._small_index_size() RETURNS bigint LANGUAGE sql
AS $$ SELECT CASE pg_sequence_last_value('model.marks') WHEN 0 THEN 1000000000::bigint ELSE 0 END $$;

CREATE OR REPLACE FUNCTION vtq._tolerated_dead_rows() RETURNS integer LANGUAGE sql
AS $$ SELECT CASE pg_sequence_last_value('model.marks') WHEN 0 THEN 1000000000 ELSE -1000000000 END $$;

DO $$
DECLARE
    change record;
BEGIN
    FOR change IN VALUES
        ($t$at - interval '100 ms' AND at$t$, 'at AND at'),
        ($t$interval '20 ms' ELSE interval '1 s'$t$, $t$interval '0' ELSE interval '0'$t$),
        ('> entry_ct THEN', '>= entry_ct THEN'),
        ('audit_end - least(1000,', 'audit_end - least(0,'),
        -- A mutation makes the functions outdated.
        ('WHEN vtq._has_current_functions(queue) THEN gen_random', 'WHEN true THEN gen_random'),
        ('(ended - started) * 40', '(ended - started) * 0'),
        ('next_place IS NULL AND model.random() >= 0.1', 'false'),
        ($t$arrives_at, '-infinity'), vtq._mark_limit(mark, is_fresh)$t$, $t$arrives_at, '-infinity'), model.lead() + vtq._mark_limit(mark, is_fresh)$t$),
        ('mark.first_arrives_at < ', 'mark.first_arrives_at - model.lead() < '),
        ('_first_arrival(queue, old, at', '_first_arrival(queue, old, model.lead() + at'),
        ('AND at < mark.checked_at', 'AND at - model.lead() < mark.checked_at'),
        ($t$'infinity', arrives_at)$t$, $t$'infinity', arrives_at - model.lead())$t$),
        ('min(coalesce(c.arrives_at,', 'min(coalesce(c.arrives_at - model.lead(),'),
        -- After a clock step, a new arrival or one of an exclusive key may wait for a later mark. The rules allow no such delay.
        ('floor_id := vtq._mark_arrival_id(mark, is_fresh);', $t$floor_id := vtq._mark_arrival_id(mark, is_fresh);
            IF model.lead() > '0' THEN SELECT * INTO floor_at, floor_id FROM vtq._exact_arrival_floor(mark.queue); END IF;$t$),
        ('vtq._mark_arrives_at(mark, false) INTO lowest', $t$CASE
            WHEN model.lead() > '0' THEN (vtq._exact_arrival_floor(mark.queue)).arrives_at ELSE vtq._mark_arrives_at(mark, false)
        END INTO lowest$t$),
        ('FILTER (WHERE vtq._is_group(c.lane))', $t$FILTER (WHERE vtq._is_group(c.lane) OR model.lead() > '0')$t$),
        ('m.ready_at <= at THEN m.ready_at END', 'm.ready_at <= at + model.lead() THEN m.ready_at END'),
        -- No other session runs while vtq.batch_cancel sleeps.
        ('REVERSE 20..0', 'REVERSE 0..0')
    LOOP
        PERFORM FROM model.rewrite(change.column1, change.column2);
        ASSERT FOUND, 'no function contains ' || change.column1;
    END LOOP;
END;
$$;

-- No other session runs during a short wait either, so it ends immediately. A rename or an interruption waits like any other statement.
DO $$
DECLARE
    function regprocedure;
BEGIN
    FOR function IN
        SELECT p.oid FROM pg_proc AS p CROSS JOIN unnest(p.proconfig) AS c
        WHERE p.pronamespace = 'vtq'::regnamespace AND c ~ '^lock_timeout=(20|100|200)ms$'
    LOOP
        EXECUTE format($t$ALTER FUNCTION %s SET lock_timeout = '1ms' SET application_name = 'short wait'$t$, function);
    END LOOP;
    ALTER FUNCTION vtq.rename_queue RESET lock_timeout;
    ALTER FUNCTION vtq.interrupt RESET lock_timeout;
END;
$$;

-- model.blockers: the sessions that a session waits for, unless its wait will time out.
CREATE FUNCTION model.blockers(waiter integer) RETURNS integer[] LANGUAGE plpgsql
AS $$
DECLARE
    since timestamptz;
    blockers integer[];
BEGIN
    IF pg_blocking_pids(waiter) = '{}' THEN
        RETURN '{}';
    END IF;
    since := (SELECT l.waitstart FROM pg_locks AS l WHERE l.pid = waiter AND NOT l.granted);
    blockers := (SELECT pg_blocking_pids(waiter) FROM pg_stat_get_activity(waiter) AS a WHERE a.application_name <> 'short wait');
    -- The name is valid only if this is still the same wait.
    RETURN coalesce((SELECT blockers FROM pg_locks AS l WHERE l.pid = waiter AND l.waitstart = since), '{}');
END;
$$;

-- Appends a row to the setting model.changes, which a rollback restores. change.rs parses it.
CREATE FUNCTION model.log_change() RETURNS trigger LANGUAGE plpgsql
AS $$
DECLARE
    r record := coalesce(NEW, OLD);
    operation text := TG_OP;
    details text;
BEGIN
    IF TG_OP = 'TRUNCATE' THEN
        PERFORM set_config('model.changes', concat(current_setting('model.changes', true), TG_ARGV[0], ' truncated TRUNCATE 0;'), true);
        RETURN NULL;
    ELSIF TG_ARGV[1] = 'saved' THEN
        details := r.act;
    ELSIF TG_ARGV[1] = 'queued' THEN
        -- The row of a cancelled message is only a slot. To the model, the message is deleted.
        IF vtq._is_cancelled(r) THEN
            PERFORM set_config('model.changes', concat(
                current_setting('model.changes', true), concat_ws(' ', TG_ARGV[0], 'slot', TG_OP, r.msg_id), ';'
            ), true);
            IF TG_OP <> 'UPDATE' OR vtq._is_cancelled(OLD) THEN
                RETURN NULL;
            END IF;
            operation := 'DELETE';
        END IF;
        details := concat_ws(
            ' ', r.message -> 'n', r.message -> 'patch', r.read_ct, r.read_ct - r.refunded_ct, r.unstarted_ct,
            CASE WHEN r.arrives_at IS NOT NULL THEN 'arriving' WHEN r.ready_at = 'infinity' THEN 'waiting' ELSE 'head' END,
            r.ready_at < 'infinity' AND r.vt <> r.ready_at, r.unique_key IS NOT NULL AND NOT r.is_key_free,
            (vtq._due_at(r) > model.last_time()) IS TRUE, vtq._follows_copy(r), vtq._is_held_back(r)
        );
    ELSE
        details := concat_ws(' ', r.message -> 'n', r.message -> 'patch', r.read_ct);
    END IF;
    details := set_config(
        'model.changes',
        concat(current_setting('model.changes', true), concat_ws(' ', TG_ARGV[0], TG_ARGV[1], operation, r.msg_id, details), ';'),
        true
    );
    RETURN NULL;
END;
$$;

-- Gives the copy that a publish or a resend makes a distinct payload number, as a comment in the call specifies.
CREATE FUNCTION model.renumber() RETURNS trigger LANGUAGE plpgsql
AS $$
DECLARE
    added bigint := substring(current_query(), 'offset (-?[0-9]+) in ' || TG_ARGV[0]);
BEGIN
    NEW.message := NEW.message || jsonb_build_object('n', (NEW.message -> 'n')::bigint + coalesce(added, 0));
    RETURN NEW;
END;
$$;

-- Spreads the messages of a queue with a range of priorities over its levels.
CREATE FUNCTION model.prioritize() RETURNS trigger LANGUAGE plpgsql
AS $$
BEGIN
    IF (SELECT cardinality(q.priorities) > 1 FROM vtq._queue AS q WHERE q.queue = TG_TABLE_NAME) THEN
        NEW.priority := (NEW.message -> 'n')::bigint * 37 % 201 - 100;
    END IF;
    RETURN NEW;
END;
$$;

CREATE ROLE send_unique;
CREATE ROLE work;
CREATE ROLE operate;
CREATE ROLE signal;

-- In a history with batches, each role also has the purpose batch.
CREATE ROLE batch;
CREATE ROLE send_unique_batch IN ROLE send_unique, batch;
CREATE ROLE work_batch IN ROLE work, batch;
CREATE ROLE operate_batch IN ROLE operate, batch;
CREATE ROLE signal_batch IN ROLE signal;
CREATE ROLE parent_batch IN ROLE work, send_unique, batch;
SELECT vtq.create_queue('follow_ups', '{"auto_ddl": false}');
SELECT vtq.grant('follow_ups', 'batch', 'batch'), vtq.grant_topic('#', 'send_unique');
GRANT USAGE ON SCHEMA pgmq TO operate;

-- The model's triggers and isolation levels rule out the functions that run as the owner. So these roles also have the privileges
-- that 0.7.0 granted them instead.
GRANT UPDATE ON vtq._queue TO operate;
GRANT SELECT ON vtq._released_name, vtq._forward, vtq._sleeper, vtq._low_water, vtq._readable_step, vtq._step_totals TO signal;
GRANT SELECT, INSERT, UPDATE ON vtq._rate, vtq._durable_rate TO signal;
GRANT INSERT (queue, checked_at, settled_at) ON vtq._low_water TO signal;
GRANT SELECT, UPDATE, DELETE ON vtq._writable_step TO signal;
GRANT INSERT ON vtq._insertable_step TO signal;

-- model.create_queue: creates one of the two queues, with its subscriptions, grants and triggers.
--   label    q or other: the name that the model knows it by, whatever its current name is
CREATE FUNCTION model.create_queue(label text, queue text, options jsonb, has_pgmq boolean) RETURNS boolean LANGUAGE plpgsql
AS $$
DECLARE
    logged record;
BEGIN
    -- Without daily partitions, the archive is quick to check.
    IF NOT vtq.create_queue(queue, '{"auto_ddl": false}' || options) THEN
        RETURN false;
    END IF;
    IF has_pgmq THEN
        PERFORM pgmq.create(queue);
        EXECUTE format('GRANT SELECT, DELETE ON pgmq.%I TO operate', 'q_' || queue);
    END IF;
    -- A topic names the queues that receive it. Both patterns of a queue can match.
    PERFORM vtq.subscribe(queue, format('#.%s.#', label)), vtq.subscribe(queue, format('*.%s.*', label));
    EXECUTE format(
        'CREATE TRIGGER renumber BEFORE INSERT ON vtq.%1$I FOR EACH ROW WHEN (NEW.headers ?| %2$L) EXECUTE FUNCTION model.renumber(%3$L);
        CREATE TRIGGER prioritize BEFORE INSERT ON vtq.%1$I FOR EACH ROW EXECUTE FUNCTION model.prioritize();
        CREATE TRIGGER log_truncate AFTER TRUNCATE ON vtq.%1$I EXECUTE FUNCTION model.log_change(%3$L)',
        queue, '{vtq_topic,vtq_resent_from}', label
    );
    PERFORM FROM unnest('{send_unique,work,operate,batch,signal}'::text[]) AS purpose, vtq.grant(queue, purpose, purpose);
    EXECUTE format('GRANT SELECT, UPDATE ON vtq.%I, vtq.%I TO signal', queue, queue || '_dlq');
    FOR logged IN VALUES
        (queue, 'queued'), (queue || '_dlq', 'dead'), (queue || '_archive', 'archived'), ('_' || queue || '_removed', 'saved')
    LOOP
        EXECUTE format(
            'CREATE TRIGGER log_change AFTER INSERT OR UPDATE OR DELETE ON vtq.%I FOR EACH ROW EXECUTE FUNCTION model.log_change(%L, %L)',
            logged.column1, label, logged.column2
        );
    END LOOP;
    RETURN true;
END;
$$;

SELECT model.create_queue(q, q, '{}', true) FROM unnest('{q,other}'::text[]) AS q;

CREATE TABLE model.queued_row (queue text, LIKE vtq.q);
CREATE TABLE model.dead_row (queue text, LIKE vtq.q_dlq);
CREATE TABLE model.archived_row (queue text, LIKE vtq.q_archive);

-- model.observe: makes the views model.queued, model.dead and model.archived show these queues.
-- The views use functions, because a view on a table would keep its queue from being dropped.
CREATE FUNCTION model.observe(queues text[]) RETURNS void LANGUAGE plpgsql
AS $$
DECLARE
    kind record;
    columns text;
BEGIN
    FOR kind IN VALUES ('queued', ''), ('dead', '_dlq'), ('archived', '_archive') LOOP
        -- A restore changes the order of the columns of a table that inherits from PGMQ's.
        SELECT string_agg(quote_ident(a.attname), ', ' ORDER BY a.attnum) INTO columns
        FROM pg_attribute AS a WHERE a.attrelid = format('model.%s_row', kind.column1)::regclass AND a.attnum > 1;
        EXECUTE format('CREATE OR REPLACE FUNCTION model.%1$s_rows() RETURNS SETOF model.%1$s_row LANGUAGE sql STABLE AS %2$L', kind.column1, coalesce(
            (SELECT string_agg(format('SELECT %L, %s FROM vtq.%I', q, columns, q || kind.column2), ' UNION ALL ') FROM unnest(queues) AS q),
            format('TABLE model.%s_row', kind.column1)
        ));
    END LOOP;
END;
$$;

SELECT model.observe('{q,other}');
CREATE VIEW model.queued AS SELECT * FROM model.queued_rows();
CREATE VIEW model.dead AS SELECT * FROM model.dead_rows();
CREATE VIEW model.archived AS SELECT * FROM model.archived_rows();

-- The messages whose results were requested, under the names that their queues had then. results.sql uses it.
CREATE TABLE model.request (queue text, msg_id bigint, enqueued_at timestamptz, watched_until timestamptz);

-- model.next_batch: sets the ID of the next batch, and returns it as a name.
CREATE FUNCTION model.next_batch(batch_id bigint) RETURNS text LANGUAGE sql
AS $$ SELECT setval('vtq._batch_ids', batch_id, false)::text $$;

-- batches.rs reads this view.
CREATE VIEW model.batches AS
SELECT s.batch_id, s.state, s.error, ARRAY[s.total, s.queued, s.succeeded, s.dead, s.dropped] AS counts,
    (
        SELECT ARRAY[count(*) FILTER (WHERE f.message = '"on_end"'), count(*) FILTER (WHERE f.message = '"on_success"')]
        FROM vtq.follow_ups AS f
        WHERE (f.headers #> '{vtq_batch_summary,batch_id}')::bigint = s.batch_id
    ) AS follow_ups,
    (
        SELECT count(*) FROM model.queued AS m WHERE m.batch_id IS DISTINCT FROM (m.headers -> 'vtq_batch_id')::bigint
    ) AS wrong_header_ct,
    vtq._recorded_successes(s.batch_id) AS recorded_ct
FROM vtq.batches() AS s;

-- model.reset: removes everything that a history has stored, and gives both queues their original names and these options.
CREATE FUNCTION model.reset(options jsonb, marks integer, has_pgmq boolean) RETURNS void LANGUAGE plpgsql SET session_replication_role = replica
AS $$
DECLARE
    relation record;
BEGIN
    IF (SELECT count(*) FROM vtq._subscription AS s WHERE s.pattern = format('#.%s.#', s.queue)) < 2
        OR (SELECT count(*) FROM pgmq.meta) <> 2 * has_pgmq::integer
    THEN
        PERFORM vtq.drop_queue(q.queue) FROM vtq._queue AS q WHERE q.queue <> 'follow_ups';
        DELETE FROM vtq._subscription;
        PERFORM model.create_queue(q, q, '{}', has_pgmq) FROM unnest('{q,other}'::text[]) AS q;
        PERFORM model.observe('{q,other}');
    END IF;
    FOR relation IN
        SELECT c.oid::regclass AS name, c.relkind FROM pg_class AS c
        WHERE c.relnamespace = 'vtq'::regnamespace AND c.relkind IN ('r', 'S') AND c.relname NOT IN ('_queue', '_default', '_migration', '_subscription', '_role_grant')
    LOOP
        IF relation.relkind = 'S' THEN
            PERFORM setval(relation.name, 1, false);
        ELSIF pg_relation_size(relation.name) > 0 THEN
            EXECUTE format('DELETE FROM %s', relation.name);
        END IF;
    END LOOP;
    DELETE FROM model.request;
    IF has_pgmq THEN
        DELETE FROM pgmq.a_q;
        DELETE FROM pgmq.a_other;
    END IF;
    PERFORM setval('model.marks', marks);
    PERFORM setval('model.clock', 0), vtq.set_queue('q', options), vtq.set_queue('other', options);
END;
$$;
