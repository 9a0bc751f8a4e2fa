-- Adds the data of migrations 13 and 14. It runs after format_4_fill.sql.
SELECT vtq.create_queue('refunds'), vtq.create_queue('parcels'), vtq.create_queue('inbox');
-- a sleeping job with a saved failure
SELECT vtq.send('refunds', '{"order": 1}'), vtq.read('refunds');
SELECT vtq.inline_step(
    '{"queue": "refunds", "msg_id": 1, "read_ct": 1}', '{"type": "fail", "name": "ship", "value": "{\"class\": \"Down\"}"}'
);
SELECT vtq.suspend('refunds', 1, 1, 'pause', 'sleep', '3650 days');
-- a cancelled job whose child is a dead letter
SELECT vtq.send('refunds', '{"order": 2}'), vtq.read('refunds');
SELECT vtq.step_start('refunds', 2, 1, 'parcels', '[{"queue": "parcels", "payload": 1}]');
SELECT vtq.dead_letter('parcels', r.msg_id, r.read_ct) FROM vtq.read('parcels') AS r;
SELECT vtq.cancel('refunds', 2);
-- a job without steps that has been moved
SELECT vtq.send('inbox', '{"order": 3}');
SELECT * FROM vtq.move_all('inbox', 'refunds', '{}');
