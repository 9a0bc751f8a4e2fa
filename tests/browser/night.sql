-- A shop at seven minutes past an outage: what the pictures of the page show. Run it on an empty database with vtq.
--
-- Every message goes the way of a real one, through vtq's own functions; then the record is moved to when it would have
-- happened. The tracker was away from 31 to 8 minutes ago.
\set ON_ERROR_STOP on
SET client_min_messages = warning;

SELECT vtq.create_queue('webhooks', '{"max_attempts": 5, "backoff": {"base": 5, "max": 300}}');
SELECT vtq.create_queue(queue) FROM unnest('{reports,orders,thumbnails,mailers,invoices}'::text[]) AS queue;

-- Those that were done: pushes and issues, now and then a star.
SELECT vtq.send_batch('webhooks', ARRAY(
    SELECT jsonb_build_object('event', CASE WHEN i % 30 = 0 THEN 'star' WHEN i % 3 = 0 THEN 'issues' ELSE 'push' END, 'delivery', i)
    FROM generate_series(1, 300) AS i
)) \g /dev/null
SELECT vtq.ack('webhooks', array_agg(r.msg_id), array_agg(r.read_ct)) FROM vtq.read('webhooks', qty => 300) AS r \g /dev/null

-- Those that died, for three reasons.
SELECT vtq.send_batch('webhooks', ARRAY(
    SELECT jsonb_build_object('event', CASE WHEN i % 3 = 0 THEN 'issues' ELSE 'push' END, 'delivery', 1000 + i)
    FROM generate_series(1, 1243) AS i
)) \g /dev/null
DO $$
BEGIN
    FOR run IN 1..5 LOOP
        PERFORM vtq.fail('webhooks', r.msg_id, r.read_ct, jsonb_build_object(
            'class', 'TrackerUnavailable', 'code', '503', 'message', 'tracker returned 503',
            'detail', 'caused by: the tracker is down for maintenance', 'worker', 'web-1:2207:5beee0f0'
        ), '0 s')
        FROM vtq.read('webhooks', qty => 2000) AS r;
    END LOOP;
END;
$$;
SELECT vtq.send_batch('webhooks', ARRAY(
    SELECT jsonb_build_object('event', 'star', 'delivery', 3000 + i) FROM generate_series(1, 34) AS i
)) \g /dev/null
SELECT vtq.dead_letter('webhooks', r.msg_id, r.read_ct, 'permanent_failure',
    '{"class": "TrackerRejected", "code": "422", "message": "unknown event type `star`"}')
FROM vtq.read('webhooks', qty => 100) AS r \g /dev/null
SELECT vtq.send_batch('webhooks', ARRAY(
    SELECT jsonb_build_object('event', 'team', 'delivery', 4000 + i) FROM generate_series(1, 7) AS i
)) \g /dev/null
DO $$
BEGIN
    FOR run IN 1..5 LOOP
        PERFORM FROM vtq.read('webhooks', '1 ms', 100);
        PERFORM pg_sleep(0.01);
    END LOOP;
    PERFORM vtq.sweep('webhooks', 100);
END;
$$;

-- When it would have happened: 54 messages a minute, each tried five times with growing waits between.
WITH sent AS (
    SELECT d.msg_id, now() - interval '31 min' + (row_number() OVER (ORDER BY d.msg_id) - 1) * interval '1.05 s' AS at
    FROM vtq.webhooks_dlq AS d WHERE d.message ->> 'event' IN ('push', 'issues')
),
moved AS (
    UPDATE vtq.webhooks_attempts AS a
    SET started_at = s.at + w.wait, ended_at = s.at + w.wait + interval '52 ms',
        vt = CASE WHEN a.vt IS NOT NULL THEN s.at + w.wait + interval '1 s' END
    FROM sent AS s, unnest('{0.4 s,5.6 s,16.1 s,35.5 s,77.6 s}'::interval[]) WITH ORDINALITY AS w (wait, attempt)
    WHERE a.msg_id = s.msg_id AND a.attempt = w.attempt
)
UPDATE vtq.webhooks_dlq AS d
SET enqueued_at = s.at, last_read_at = s.at + interval '77.6 s', dead_lettered_at = s.at + interval '77.65 s'
FROM sent AS s WHERE d.msg_id = s.msg_id;
WITH moved AS (
    UPDATE vtq.webhooks_dlq AS d
    SET dead_lettered_at = now() - (CASE WHEN d.message ->> 'event' = 'star' THEN interval '11 min' ELSE interval '3 min' END)
        * (1 + d.msg_id % 7)
    WHERE d.message ->> 'event' IN ('star', 'team')
    RETURNING d.msg_id, d.dead_lettered_at
)
UPDATE vtq.webhooks_attempts AS a SET ended_at = m.dead_lettered_at - (5 - a.attempt) * interval '1 min', started_at = m.dead_lettered_at - (5.1 - a.attempt) * interval '1 min'
FROM moved AS m WHERE a.msg_id = m.msg_id;

DELETE FROM vtq._dead_letter_count;
INSERT INTO vtq._dead_letter_count (queue, counted_at, message_ct) SELECT 'webhooks', d.dead_lettered_at, 1 FROM vtq.webhooks_dlq AS d;

-- What its workers counted within the week: more by day than by night, and nothing but failures while the tracker was away.
CREATE FUNCTION pg_temp.bell(middle integer, ct double precision) RETURNS bigint[] LANGUAGE sql AS $$
    SELECT array_agg(round(ct * 0.16 * exp(-(((n - middle) / 3.5) ^ 2)))::bigint ORDER BY n) FROM generate_series(1, middle + 12) AS n
$$;
WITH counted AS (
    SELECT m.at, f.is_away, (140 + 90 * sin(extract(epoch FROM m.at) / 13750) + 25 * sin(extract(epoch FROM m.at) / 97)) AS ct
    FROM generate_series(date_trunc('minute', now()) - interval '8 days', now(), '1 min') AS m (at)
    CROSS JOIN LATERAL (SELECT m.at BETWEEN now() - interval '31 min' AND now() - interval '8 min' AS is_away) AS f
)
INSERT INTO vtq._figure (queue, minutes, began_at, done_ct, failed_ct, dead_ct, waited, waited_for, ran, ran_for)
SELECT 'webhooks', t.minutes, date_bin(t.length, c.at, 'epoch'),
    sum(CASE WHEN c.is_away THEN 0 ELSE c.ct END), sum(CASE WHEN c.is_away THEN 216 ELSE c.ct / 300 END), sum(CASE WHEN c.is_away THEN 54 ELSE 0 END),
    pg_temp.bell(28, sum(c.ct)), 0.02 * sum(c.ct), pg_temp.bell(38, sum(c.ct)), 0.1 * sum(c.ct)
FROM counted AS c
CROSS JOIN (VALUES (1, interval '1 min', interval '1 day'), (60, '1 h', '8 days'), (0, '40000 days', '8 days')) AS t (minutes, length, kept)
WHERE c.at > now() - t.kept
GROUP BY t.minutes, date_bin(t.length, c.at, 'epoch');

-- The backlog grew during the outage. Nothing maintained the queue for a while before it.
INSERT INTO vtq._backlog (queue, minutes, began_at, message_ct)
SELECT f.queue, f.minutes, f.began_at, f.done_ct / f.minutes / 10 + f.failed_ct / 2
FROM vtq._figure AS f
WHERE f.minutes > 0 AND f.began_at NOT BETWEEN now() - interval '52 min' AND now() - interval '38 min';

-- What goes on now.
DO $$
DECLARE
    work record;
BEGIN
    FOR work IN SELECT * FROM (VALUES
        ('webhooks', 3, 9, 12, 0), ('reports', 6, 0, 0, 0), ('orders', 41, 20, 3, 1310), ('thumbnails', 118, 32, 0, 0),
        ('mailers', 0, 5, 0, 18), ('invoices', 0, 0, 0, 240)
    ) AS w (queue, ready, in_flight, retrying, later) LOOP
        PERFORM vtq.send_batch(work.queue, ARRAY(SELECT to_jsonb(i) FROM generate_series(1, work.retrying) AS i));
        PERFORM vtq.fail(work.queue, r.msg_id, r.read_ct, '{"class": "Timeout", "message": "no answer in 10 s"}', '5 min')
        FROM vtq.read(work.queue, qty => greatest(work.retrying, 1)) AS r;
        PERFORM vtq.send_batch(work.queue, ARRAY(SELECT to_jsonb(i) FROM generate_series(1, work.in_flight) AS i));
        PERFORM FROM vtq.read(work.queue, '1 h', greatest(work.in_flight, 1));
        PERFORM vtq.send_batch(work.queue, ARRAY(SELECT to_jsonb(i) FROM generate_series(1, work.ready) AS i));
        PERFORM vtq.send_batch(work.queue, ARRAY(SELECT to_jsonb(i) FROM generate_series(1, work.later) AS i), delay => '3 h');
    END LOOP;
END;
$$;
-- The failures that wait for their next run, one in each minute. None is recent enough to count as a relapse.
UPDATE vtq.webhooks_attempts SET ended_at = now() - read_ct * interval '1 s' - (2 + msg_id % 12) * interval '1 min'
WHERE error_class = 'Timeout';
SELECT vtq.pause('reports', 'moving house', now() + interval '6 h') \g /dev/null

-- The workers that serve them.
INSERT INTO vtq._worker (worker_id, host, pid, version, queues, started_at, heartbeat_at, last_claim_at, in_flight, wake_up)
SELECT w.id, split_part(w.id, ':', 1), split_part(w.id, ':', 2)::integer, '0.1.0', w.queues, now() - w.age, now() + interval '1 h', now(), w.in_flight, 'listening'
FROM (VALUES
    ('web-1:2207:5beee0f0', '{webhooks}'::text[], interval '3 days', 5), ('web-2:9114:2253965f', '{webhooks}', '2 min', 4),
    ('job-1:411:ed28b467', '{orders,mailers,invoices}', '3 days', 20), ('job-2:409:3f13c7d9', '{orders,mailers,invoices}', '3 days', 5),
    ('img-1:97:a93db32b', '{thumbnails}', '5 h', 32)
) AS w (id, queues, age, in_flight);
SELECT vtq.schedule_add('digest', '0 6 * * *', 'mailers', '"digest"') \g /dev/null
ANALYZE;
