-- Adds the records of crashes and of a stopping worker. It runs after format_6_fill.sql.
SELECT vtq.create_queue('scans');
SELECT vtq.send_batch('scans', '{1,2,3}');
SELECT vtq.read('scans', '1 h', 3);
SELECT vtq._release_to_isolate('scans', '{1}', '{1}', 'crash', NULL);
SELECT vtq.read('scans');
SELECT vtq._release_after_crash('scans', '{1}', '{2}', 'crash', NULL, true);
SELECT vtq.read('scans');
SELECT vtq._postpone_suspects('scans', '{1}', '{3}', '3650 days', NULL);
SELECT vtq._release_after_crash('scans', '{2}', '{1}', 'crash', NULL, false);
SELECT vtq._record_stop('scans', '{3}', '{1}', NULL);

-- Steps with attempts: a final failure that the handler has gone past, and a step that waits for its next try.
SELECT vtq.create_queue('shipments');
SELECT vtq.send('shipments', '1');
SELECT vtq.read('shipments');
SELECT vtq._answer_steps('shipments', '{1,1,1,1}', '{1,1,1,1}', NULL, '{start,tried,fail,tried}', '{labels,ship,ship,refund}', ARRAY[
    '{"digest": "0", "children": []}',
    '{"number": 1, "attempts": 1, "outcome": "retry", "failure": {"class": "Down", "message": "no route"}}',
    '{"is_passed": true}',
    '{"number": 1, "attempts": 3, "outcome": "retry", "delay": 315360000, "failure": {"class": "Down", "message": "no route"}}'
]);
SELECT vtq._suspend_many('shipments', '[{"verb": "suspend", "kind": "failure", "step": "refund", "msg_id": 1, "read_ct": 1}]', NULL);
