-- Adds the data of migrations 13 and 14. It runs after format_4_fill.sql.
SELECT vtq.create_queue('returns'), vtq.create_queue('cartons'), vtq.create_queue('inbox');
-- a sleeping job with a saved failure
SELECT vtq.send('returns', '{"order": 1}');
SELECT vtq.read('returns');
SELECT vtq.inline_step(
    '{"queue": "returns", "msg_id": 1, "read_ct": 1}', '{"type": "fail", "name": "ship", "value": "{\"class\": \"Down\"}"}'
);
SELECT vtq.suspend('returns', 1, 1, 'pause', 'sleep', '3650 days');
-- a cancelled job whose child is a dead letter
SELECT vtq.send('returns', '{"order": 2}');
SELECT vtq.read('returns');
SELECT vtq.step_start('returns', 2, 1, 'cartons', '[{"queue": "cartons", "payload": 1}]');
SELECT vtq.dead_letter('cartons', r.msg_id, r.read_ct) FROM vtq.read('cartons') AS r;
SELECT vtq.cancel('returns', 2);
-- a job without steps that has been moved
SELECT vtq.send('inbox', '{"order": 3}');
SELECT * FROM vtq.move_all('inbox', 'returns', '{}');
