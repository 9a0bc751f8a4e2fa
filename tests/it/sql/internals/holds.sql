-- Simulates the deployments of applications, with the calls that `vtq migrate` and `vtq start` make.
SELECT FROM vtq.create_queue('shop'), vtq.create_queue('blog') AS b;
CREATE TABLE app (name text PRIMARY KEY, manifest jsonb NOT NULL);
GRANT SELECT ON app TO PUBLIC;

-- Each schedule is NAME:KIND or NAME:KIND:PAYLOAD, and each subscription PATTERN:KIND.
CREATE PROCEDURE app(name text, queue text, kinds text[], schedules text[], subscriptions text[] DEFAULT '{}')
LANGUAGE sql AS $$
    INSERT INTO app SELECT $1, jsonb_build_object(
        'queues', jsonb_build_array(jsonb_build_object('name', $2)),
        'handlers', ARRAY(SELECT jsonb_build_object('queue', $2, 'kind', k) FROM unnest($3) AS k),
        'schedules', ARRAY(
            SELECT jsonb_build_object('name', p[1], 'cron', '@every 365d', 'queue', $2, 'kind', p[2], 'payload', coalesce(p[3], '0'))
            FROM unnest($4) AS s, string_to_array(s, ':') AS p
        ),
        'subscriptions', ARRAY(
            SELECT jsonb_build_object('queue', $2, 'pattern', p[1], 'kind', p[2]) FROM unnest($5) AS s, string_to_array(s, ':') AS p
        )
    )
$$;
CALL app('v1', 'shop', '{mail,report}', '{old:report}');
CALL app('renamed', 'shop', '{mail,report}', '{new:report}');
CALL app('new_kind', 'shop', '{mail,summary}', '{summary:summary}');
CALL app('deleted', 'shop', '{mail,report}', '{}');
CALL app('changed', 'shop', '{mail,report}', '{old:report:2}');
CALL app('twins', 'shop', '{mail,report}', '{first:report,second:report}');
CALL app('sender', 'shop', '{}', '{ping:mail}');
CALL app('partial_sender', 'shop', '{report}', '{ping:mail}');
CALL app('blog', 'blog', '{post}', '{feed:post}');
CALL app('neighbour', 'shop', '{post}', '{feed:post}');
CALL app('clash', 'blog', '{post}', '{old:post}');
CALL app('wide', 'shop', '{mail,ship}', '{}', '{order.*:ship}');
CALL app('narrow', 'shop', '{mail,ship}', '{}', '{order.paid:ship}');
CALL app('no_ship', 'shop', '{mail}', '{}');
-- Release 0.7.0 reports no handlers.
INSERT INTO app SELECT name || '_of_0.7', manifest - 'handlers' FROM app WHERE name IN ('v1', 'deleted');
INSERT INTO app SELECT 'pattern', jsonb_set(manifest, '{handlers}', '[{"queue": "sh*", "kind": "report"}]') FROM app WHERE name = 'v1';
INSERT INTO app SELECT 'pattern_deleted', manifest - 'schedules' FROM app WHERE name = 'pattern';

CREATE FUNCTION declared(app text) RETURNS jsonb LANGUAGE sql
AS $$ SELECT vtq._declared_values(a.manifest) FROM app AS a WHERE a.name = $1 $$;

CREATE PROCEDURE write_manifest(app text, is_migration boolean) LANGUAGE plpgsql AS $$
DECLARE
    manifest CONSTANT jsonb := (SELECT a.manifest FROM app AS a WHERE a.name = $1);
    declared CONSTANT jsonb := declared(app);
    previous CONSTANT jsonb := vtq._stored_values(declared);
    digest CONSTANT text := CASE WHEN manifest ? 'handlers' THEN vtq._code_digest(declared) END;
    omitted CONSTANT text[] := ARRAY(
        SELECT name FROM vtq._foreign_schedules(declared)
        UNION
        SELECT name FROM vtq._replaced_values(declared, previous) WHERE NOT is_migration
    );
BEGIN
    PERFORM vtq._mark_schedule(s.name, digest, vtq.schedule_add_v2(s.name, s.cron, s.queue, s.message, headers => s.headers))
    FROM jsonb_array_elements(manifest -> 'schedules') AS e, vtq._declared_schedule(e) AS s
    WHERE s.name <> ALL (omitted);
    PERFORM vtq.subscribe(s.queue, s.pattern, s.kind)
    FROM jsonb_populate_recordset(NULL::vtq._subscription, manifest -> 'subscriptions') AS s;
    PERFORM vtq._record_declarations(declared, previous);
    PERFORM vtq._record_manifest(declared, is_migration) WHERE digest IS NOT NULL;
END;
$$;

-- Steps are separated by commas. `register` is the start of a worker that writes no manifest.
CREATE PROCEDURE deploy(steps text) LANGUAGE plpgsql AS $$
DECLARE
    verb text;
    what text;
BEGIN
    FOR verb, what IN SELECT split_part(s, ' ', 1), split_part(s, ' ', 2) FROM string_to_table(steps, ', ') AS s LOOP
        CASE verb
            WHEN 'reset' THEN
                TRUNCATE vtq._worker, vtq._schedule, vtq._subscription, vtq._declaration;
            WHEN 'migrate', 'retry' THEN
                CALL write_manifest(what, verb = 'migrate');
            WHEN 'start', 'register' THEN
                DELETE FROM vtq._worker WHERE worker_id = what;
                IF verb = 'start' THEN
                    CALL write_manifest(what, false);
                END IF;
                PERFORM vtq._worker_heartbeat(what, 'host', 1, '1.0.0', '{}', '0', 1);
                PERFORM vtq._record_worker_declarations(what, declared(what));
            WHEN 'stop' THEN
                PERFORM vtq._worker_stops(what);
            WHEN 'crash' THEN
                UPDATE vtq._worker SET heartbeat_at = heartbeat_at - interval '3 min' WHERE worker_id = what;
                PERFORM vtq._review_holds('{shop,blog}', NULL);
            WHEN 'wait' THEN
                UPDATE vtq._worker SET started_at = started_at - what::interval;
                UPDATE vtq._declaration SET migrated_at = migrated_at - what::interval;
                PERFORM vtq._review_holds('{shop,blog}', NULL);
            WHEN 'add' THEN
                PERFORM vtq.schedule_add(what, '@every 365d', 'shop', '0', headers => '{"vtq_kind": "report"}');
            WHEN 'subscribe' THEN
                PERFORM vtq.subscribe('shop', what, 'ship');
            WHEN 'pause' THEN
                PERFORM vtq.schedule_pause(what, until => now() + interval '1 day');
            WHEN 'resume' THEN
                PERFORM vtq.schedule_resume(what);
        END CASE;
    END LOOP;
END;
$$;

CREATE PROCEDURE fire() LANGUAGE sql AS $$
    SELECT vtq._fire(d.name, d.revision, d.next_at, '{}', NULL, 0) FROM vtq._due_for('{shop,blog}', 100) AS d WHERE d.due_in <= '0'
$$;

-- Makes the latest runs of each schedule overdue.
CREATE PROCEDURE rewind(run_ct integer) LANGUAGE sql AS $$
    UPDATE vtq._schedule
    SET next_at = date_bin('365 days', now(), 'epoch') - (run_ct - 1) * interval '8760 hours',
        due_at = CASE WHEN due_at = 'infinity' THEN due_at ELSE now() - interval '1 s' END, resumed_at = NULL
$$;

-- The kinds that one run of the schedules and the topic order.cancelled would send now. It changes nothing.
CREATE FUNCTION would_send() RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    sent text;
BEGIN
    CALL rewind(1);
    CALL fire();
    PERFORM vtq.publish('order.cancelled', '0');
    SELECT coalesce(string_agg((headers ->> 'vtq_kind') || replace('=' || message::text, '=0', ''), ' ' ORDER BY headers ->> 'vtq_kind'), '')
    INTO sent
    FROM (SELECT headers, message FROM vtq.shop UNION ALL SELECT headers, message FROM vtq.blog) AS m;
    RAISE EXCEPTION USING ERRCODE = 'VT999';
EXCEPTION WHEN SQLSTATE 'VT999' THEN
    RETURN sent;
END;
$$;
