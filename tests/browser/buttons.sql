-- Something for every button of the web UI to act on.
\set ON_ERROR_STOP on
SET client_min_messages = warning;

SELECT vtq.create_queue(queue, '{"max_attempts": 1}') FROM unnest('{jobs,dead,bulk,causes,family,other}'::text[]) AS queue;

-- Job 1 sleeps, 2 runs, 3 has completed, 4 waits for a signal, and 5 and 6 are delayed.
SELECT vtq.send_batch('jobs', '{1,2,3,4}');
SELECT vtq.read('jobs', '1 h', 4);
SELECT vtq.suspend('jobs', 1, 1, 'cool off', 'sleep', '1 day'), vtq.ack_one('jobs', 3, 1), vtq.suspend('jobs', 4, 1, 'approved');
SELECT vtq.send_batch('jobs', '{5,6}', delay => '1 h');

-- Dead letter 3 has a step.
SELECT vtq.send_batch(queue, '{1,2,3,4,5,6,7,8}') FROM unnest('{dead,causes}'::text[]) AS queue;
SELECT vtq.read(queue, '1 h', 8) FROM unnest('{dead,causes}'::text[]) AS queue;
SELECT vtq.step_save('dead', 3, 1, 'charge');
SELECT vtq.fail(queue, n, 1, '{"class": "GatewayTimeout", "message": "the bank did not respond within 10 s"}')
FROM unnest('{dead,causes}'::text[]) AS queue, generate_series(1, 8) AS n;

SELECT vtq.send_batch('bulk', '{1,2,3,4,5}', delay => '1 h');

SELECT vtq.send('family', '{}', '{"vtq_kind": "fulfil_order"}');
SELECT vtq.read('family');
SELECT vtq.step_start('family', 1, 1, 'label', '[{"queue": "family", "kind": "print_label", "payload": {}}]');
SELECT vtq.dead_letter('family', msg_id, read_ct, 'permanent_failure', '{"class": "PrinterOffline"}') FROM vtq.read('family');
SELECT vtq.batch_finish();
SELECT vtq.step_give_up('family', 1, 1, 'label', '{"class": "ChildFailed", "message": "a child job has failed"}');

-- This is batch 2.
SELECT vtq.fan_out('other', '{1,2}');
SELECT vtq.schedule_add('digest', '0 6 1 1 *', 'other', '"digest"');

-- The countdown of a retry must not end before its button is clicked.
CREATE FUNCTION postpone() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.starts_at := now() + interval '1 h';
    RETURN NEW;
END
$$;
CREATE TRIGGER postpone BEFORE UPDATE ON vtq._paced_redrive
FOR EACH ROW WHEN (NEW.starts_at > OLD.starts_at) EXECUTE FUNCTION postpone();
