-- A healthy shop at a busy hour. The README's picture shows its overview.
\set ON_ERROR_STOP on

CREATE TEMPORARY TABLE load (queue, per_minute, ready, in_flight, retrying, delayed) AS
VALUES
    ('orders', 420, 12, 20, 0, 1310),
    ('mailers', 610, 0, 14, 0, 18),
    ('thumbnails', 260, 48, 32, 0, 0),
    ('webhooks', 340, 3, 9, 2, 0),
    ('invoices', 45, 0, 2, 0, 240),
    ('reports', 6, 0, 0, 0, 0);

CREATE FUNCTION pg_temp.jobs(qty integer) RETURNS jsonb[] LANGUAGE sql AS $$
    SELECT ARRAY(SELECT to_jsonb(n) FROM generate_series(1, qty) AS n)
$$;

SELECT vtq.create_queue(queue) FROM load;

-- Half an hour ago, webhooks timed out for a few minutes. Their retries succeeded.
SELECT vtq.send_batch('webhooks', pg_temp.jobs(1200));
SELECT vtq.fail('webhooks', msg_id, read_ct, '{"class": "Timeout", "message": "no answer in 10 s"}', '0 s')
FROM vtq.read('webhooks', qty => 1200);
SELECT vtq.ack('webhooks', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('webhooks', qty => 1200);
UPDATE vtq.webhooks_attempts SET ended_at = now() - (22 + msg_id % 3 + msg_id % 4) * interval '1 min';

SELECT vtq.send_batch(queue, pg_temp.jobs(ready + in_flight + retrying)) FROM load;
SELECT vtq.send_batch(queue, pg_temp.jobs(delayed), delay => '3 h') FROM load;
SELECT vtq.fail(l.queue, r.msg_id, r.read_ct, '{"class": "Timeout", "message": "no answer in 10 s"}', '1 h')
FROM load AS l, vtq.read(l.queue, qty => l.retrying) AS r
WHERE l.retrying > 0;
SELECT vtq.read(queue, '1 h', in_flight) FROM load WHERE in_flight > 0;
SELECT vtq.send('invoices', to_jsonb(n), group_key => 'acme') FROM generate_series(1, 8) AS n;

-- The workers, and what they have reported.
INSERT INTO vtq._worker (worker_id, host, pid, version, queues, started_at, heartbeat_at, last_claim_at, in_flight, wake_up)
SELECT queue || ':1:ed28b467', queue, 1, vtq_version, ARRAY[queue], now() - interval '3 days', now() + interval '1 h',
    now() + interval '1 h', in_flight, 'listening'
FROM load, vtq._migration
WHERE version = 0;
SELECT vtq._add_stats(
    jsonb_agg(jsonb_build_object(
        'queue', queue,
        'done_ct', round(per_minute * (0.95 - age / 250.0 + 0.25 * sin(age / 6.0 + per_minute) + 0.1 * sin(age * age))),
        'failed_ct', 0, 'dead_ct', 0, 'waited', '{}', 'waited_for', 0, 'ran', '{}', 'ran_for', 0
    )),
    now() - age * interval '1 min'
)
FROM load, generate_series(0, 59) AS age
GROUP BY age;
ANALYZE;
