-- A queue whose tracker was unavailable ten minutes ago. It has dead letters with three causes, and some queued messages.
\set ON_ERROR_STOP on
SET client_min_messages = warning;

CREATE FUNCTION pg_temp.events(event text, qty integer) RETURNS jsonb[] LANGUAGE sql AS $$
    SELECT ARRAY(SELECT jsonb_build_object('event', event, 'delivery', n) FROM generate_series(1, qty) AS n)
$$;

SELECT vtq.create_queue('hooks', '{"max_attempts": 4}');

SELECT vtq.send_batch('hooks', pg_temp.events('push', 7));
DO $$
BEGIN
    FOR attempt IN 1..4 LOOP
        PERFORM vtq.fail('hooks', msg_id, read_ct, '{"class": "TrackerUnavailable", "message": "tracker returned 503"}', '0 s')
        FROM vtq.read('hooks', '1 h', 7);
    END LOOP;
END;
$$;

SELECT vtq.send_batch('hooks', pg_temp.events('star', 1));
SELECT vtq.dead_letter('hooks', msg_id, read_ct, 'permanent_failure', '{"class": "TrackerRejected", "message": "HTTP 422"}')
FROM vtq.read('hooks', '1 h');

SELECT vtq.send('hooks', '{"event": "team"}', max_attempts => 1);
SELECT vtq.read('hooks', '1 ms');
SELECT pg_sleep(0.01);
SELECT vtq.sweep('hooks', 100);

SELECT vtq.send_batch('hooks', pg_temp.events('issues', 5));
SELECT vtq.fail('hooks', msg_id, read_ct, '{"class": "TrackerUnavailable", "message": "tracker returned 503"}', '1 h')
FROM vtq.read('hooks', '1 h', 2);
SELECT vtq.read('hooks', '1 h', 3);
SELECT vtq.send_batch('hooks', pg_temp.events('issues', 4), delay => '3 h');

-- All failures get the same time, so that no minute boundary divides them.
BEGIN;
UPDATE vtq.hooks_attempts SET started_at = now() - interval '601 s', ended_at = now() - interval '600 s';
UPDATE vtq.hooks_dlq
SET enqueued_at = now() - interval '602 s', last_read_at = now() - interval '601 s', dead_lettered_at = now() - interval '600 s';
UPDATE vtq._dead_letter_count SET counted_at = now() - interval '600 s';
COMMIT;

SELECT vtq._worker_heartbeat(host || ':1:a', host, 1, vtq_version, '{hooks}', '0', 0)
FROM vtq._migration, unnest('{web-1,web-2}'::text[]) AS host
WHERE version = 0;
-- The workers stay alive for the length of the tests.
UPDATE vtq._worker SET heartbeat_at = now() + interval '1 h', last_claim_at = now() + interval '1 h';
