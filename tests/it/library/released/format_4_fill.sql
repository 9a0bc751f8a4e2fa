-- Adds the data of release 0.2.0. It runs after format_3_fill.sql.
SELECT vtq.create_queue('shipments'), vtq.create_queue('labels');
-- a job with a checkpoint and an early signal, which waits for two children, of which one is done
SELECT vtq.send('shipments', '{"order": 1}'), vtq.signal('shipments', 1, 'approved', '{"by": "Zoë"}');
SELECT vtq.step_save('shipments', r.msg_id, r.read_ct, 'charge', '{"cents": 12345678901234567890}') FROM vtq.read('shipments') AS r;
SELECT vtq.step_start('shipments', 1, 1, 'labels', '[{"queue": "labels", "payload": 1}, {"queue": "labels", "payload": 2}]');
SELECT vtq.suspend('shipments', 1, 1, 'labels', 'children', '3650 days');
SELECT vtq.ack_with_result('labels', r.msg_id, r.read_ct, '"first"') FROM vtq.read('labels') AS r;
-- a job that waits for one of two signals, and has been moved
SELECT vtq.create_queue('quotes'), vtq.send('shipments', '{"order": 2}');
SELECT vtq.suspend('shipments', r.msg_id, r.read_ct, 'answer', 'any', '3650 days', '{yes,no}') FROM vtq.read('shipments') AS r;
SELECT * FROM vtq.move_all('shipments', 'quotes', '{"message": {"order": 2}}');
SELECT vtq.suspend('quotes', r.msg_id, r.read_ct, 'answer', 'any', among => '{yes,no}') FROM vtq.read('quotes') AS r;
-- a dead letter with a checkpoint from after a retry from the start
SELECT vtq.send('shipments', '{"order": 3}');
SELECT vtq.step_save('shipments', r.msg_id, r.read_ct, 'charge', '"old"'), vtq.dead_letter('shipments', r.msg_id, r.read_ct) FROM vtq.read('shipments') AS r;
SELECT * FROM vtq.redrive_from_start('shipments', '{}');
SELECT vtq.step_save('shipments', r.msg_id, r.read_ct, 'charge', '"new"'), vtq.dead_letter('shipments', r.msg_id, r.read_ct) FROM vtq.read('shipments') AS r;
-- an idempotent request, and the backlog samples that maintenance takes
INSERT INTO vtq._idempotency_key VALUES ('after', 'webhook-1', repeat('0', 64), now() + interval '3650 days');
SELECT vtq.maintain('shipments');
