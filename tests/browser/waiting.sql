-- Unanswered approvals, a tenant behind its rate limit, a blocked schedule and a dead grandchild.
\set ON_ERROR_STOP on
SET client_min_messages = warning;

SELECT vtq.create_queue(queue) FROM unnest('{orders,sync,fulfil,labels}'::text[]) AS queue;
SELECT vtq.create_queue('mail', '{"key_rate": {"limit": 1, "interval": "1 h"}}');
SELECT vtq._worker_heartbeat('shop:1:a', 'shop', 1, vtq_version, '{orders,sync,fulfil,labels,mail}', '0', 0)
FROM vtq._migration WHERE version = 0;
-- The worker stays alive for the length of the tests.
UPDATE vtq._worker SET poll_interval = '1 h';

SELECT vtq.send('orders', jsonb_build_object('order', n), '{"vtq_kind": "refund"}') FROM generate_series(1, 122) AS n;
SELECT vtq.suspend('orders', msg_id, read_ct, 'manager-ok') FROM vtq.read('orders', qty => 122);
SELECT vtq.send('orders', '{}', '{"vtq_kind": "reminder"}') FROM generate_series(1, 5);
SELECT vtq.suspend('orders', msg_id, read_ct, 'cool off', 'sleep', '1 day') FROM vtq.read('orders', qty => 5);
-- A deployment has made one kind slower.
INSERT INTO vtq._kind_figure (queue, minutes, began_at, kind, done_ct, failed_ct, dead_ct, waited, waited_for, ran, ran_for)
SELECT 'orders', 1, date_trunc('minute', now()) - n * interval '1 min', kind, 10, 0, 0, '{10}', 0,
    array_fill(0, ARRAY[CASE WHEN is_slow THEN 56 ELSE 44 END]) || 10, CASE WHEN is_slow THEN 20 ELSE 2.5 END
FROM generate_series(1, 55) AS n, unnest('{refund,reminder}'::text[]) AS kind,
    LATERAL (SELECT kind = 'refund' AND n < 15) AS s (is_slow);

SELECT vtq.send('mail', to_jsonb(n), exclusive_key => 'acme') FROM generate_series(1, 300) AS n;
SELECT vtq.ack_one('mail', msg_id, read_ct) FROM vtq.read('mail');
UPDATE vtq.mail
SET enqueued_at = enqueued_at - interval '3 h', lane_place = lane_place - 3 * 3600e6, arrives_at = arrives_at - interval '3 h';

SELECT vtq.send('sync', '{}', unique_key => 'inventory');
SELECT vtq.suspend('sync', msg_id, read_ct, 'erp ready') FROM vtq.read('sync');
SELECT vtq.schedule_add_v2('inventory', '* * * * *', 'sync', '{}', unique_key => 'inventory');
SELECT vtq._fire(
    s.name, s.revision, NULL, ARRAY(SELECT date_trunc('minute', now()) - n * interval '1 min' FROM generate_series(33, 1, -1) AS n),
    now() + interval '1 h', 0
)
FROM vtq._schedule AS s;

SELECT vtq.send('fulfil', '{"customer": 4711}', '{"vtq_kind": "fulfil_order"}');
SELECT vtq.read('fulfil');
SELECT vtq.step_save('fulfil', 1, 1, 'charge');
SELECT vtq.step_start('fulfil', 1, 1, 'parcels', jsonb_agg('{"queue": "fulfil", "kind": "pack", "payload": {}}'::jsonb))
FROM generate_series(1, 2);
SELECT vtq.read('fulfil', qty => 2);
SELECT vtq.ack_with_result('fulfil', 2, 1, 'true');
SELECT vtq.step_start('fulfil', 3, 1, 'label', '[{"queue": "labels", "kind": "print_label", "payload": {}}]');
SELECT vtq.dead_letter('labels', msg_id, read_ct, 'permanent_failure', '{"class": "PrinterOffline"}') FROM vtq.read('labels');
SELECT vtq.batch_finish();
SELECT vtq.step_give_up('fulfil', 3, 1, 'label', '{"class": "ChildFailed", "message": "a child job has failed"}');
SELECT vtq.batch_finish();
SELECT vtq.step_give_up('fulfil', 1, 1, 'parcels', '{"class": "ChildFailed", "message": "a child job has failed"}');
