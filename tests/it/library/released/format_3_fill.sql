-- Fills an empty database of release 0.1.0. It runs after `vtq migrate --pgmq`.
SELECT vtq.create_queue('orders', '{"max_attempts": 3, "backoff": {"kind": "fixed", "base": 3600, "jitter": "none"}, "group_on_dead": "pause"}');
SELECT vtq.create_queue('mails', '{"priorities": [10, 0, -10], "aging": "2 hours", "on_ack": "delete", "rate": {"limit": 100, "interval": "1 s"}, "max_in_flight": 50}');
SELECT vtq.create_queue('paused');
SELECT vtq.pause('paused', 'the bank is closed');

-- ready, with headers, Unicode, big numbers, a scalar, an array
SELECT vtq.send('orders', '{"n": 12345678901234567890.123456789, "t": "Zoë ✓ \\u00e9"}', headers => '{"trace": "t1"}');
SELECT vtq.send('orders', '"text"'), vtq.send('orders', '[1, null, true]'), vtq.send('orders', 'null');
-- done, and kept in the archive
SELECT vtq.ack('orders', array_agg(r.msg_id), array_agg(r.read_ct)) FROM vtq.read('orders', qty => 1) AS r;
-- retrying: failed once, due in an hour
SELECT f.outcome FROM vtq.read('orders', qty => 1) AS r, vtq.fail('orders', r.msg_id, r.read_ct, '{"class": "Timeout", "code": "504", "message": "no answer", "detail": "a\nb"}', '3650 days') AS f;
-- dead: by the handler's word, and with its budget spent
SELECT vtq.dead_letter('orders', r.msg_id, r.read_ct, 'permanent_failure', '{"message": "no such order"}') FROM vtq.read('orders', qty => 1) AS r;
SELECT vtq.send('orders', '{"dies": true}', headers => '{"x-request-id": "r5"}', max_attempts => 1, priority => 0);
SELECT f.outcome FROM vtq.read('orders', qty => 2) AS r, vtq.fail('orders', r.msg_id, r.read_ct, '"card declined"', '3650 days') AS f;
-- redriven once
SELECT vtq.send('orders', '{"redriven": true}', max_attempts => 1);
SELECT f.outcome FROM vtq.read('orders', qty => 1) AS r, vtq.fail('orders', r.msg_id, r.read_ct, '"once"') AS f;
SELECT vtq.redrive('orders', max(msg_id)) FROM vtq.orders_dlq;
-- delayed, expiring, with keys, in groups, exclusive, with a policy of its own
SELECT vtq.send('orders', '{"later": 1}', delay => '3650 days');
SELECT vtq.send('orders', '{"u": 1}', unique_key => 'u1', delay => '3650 days');
SELECT vtq.send('orders', '{"u": 2}', unique_key => 'u2', unique_until => 'started', delay => '3650 days');
SELECT vtq.send('orders', '{"g": 1}', group_key => 'customer 7'), vtq.send('orders', '{"g": 2}', group_key => 'customer 7');
SELECT vtq.send('orders', '{"x": 1}', exclusive_key => 'printer'), vtq.send('orders', '{"x": 2}', exclusive_key => 'printer');
SELECT vtq.send('orders', '{"e": 1}', expires_at => '2100-01-01', retry_until => '2100-01-01');
SELECT vtq.send('mails', '{"p": 10}', priority => 10), vtq.send('mails', '{"p": 0}'), vtq.send('mails', '{"p": -10}', priority => -10);
SELECT vtq.send('paused', '{"waits": true}');
-- in flight, with a lease that outlives the dump
SELECT r.msg_id, r.read_ct FROM vtq.read('mails', '12 hours', 1) AS r;
SELECT vtq.schedule_add('nightly', '30 2 * * *', 'orders', '{"report": "daily"}', timezone => 'Europe/Berlin', missed => 'once');
SELECT vtq.schedule_add('off', '0 0 1 * *', 'mails', '1');
SELECT vtq.schedule_pause('off', 'not now');
SELECT vtq.set_defaults('{"archive_retention": "3650 days", "attempts_retention": "3650 days"}');
SELECT vtq.create_queue('alerts');
SELECT vtq.create_queue('billing', '{"max_attempts": 1, "on_dead": "alerts", "exclusive_limit": 2}');
-- a dead letter with its notice, and one that was redriven with a patch
SELECT vtq.send('billing', '{"invoice": 1}'), vtq.send('billing', '{"invoice": 2}');
SELECT f.outcome FROM vtq.read('billing', qty => 2) AS r, vtq.fail('billing', r.msg_id, r.read_ct, '{"class": "Declined", "message": "card 4242 declined"}') AS f;
SELECT * FROM vtq.redrive_with('billing', '{"msg_id": 2}', patch => '{"card": "new"}', delay => '3650 days');
-- an operation that can be undone, a moved message, a renamed queue
SELECT vtq.send('billing', '{"cancel": true}'), vtq.send('billing', '{"move": true}');
SELECT * FROM vtq.cancel_all('billing', '{"message": {"cancel": true}}');
SELECT vtq.create_queue('before');
SELECT * FROM vtq.move_all('billing', 'before', '{"message": {"move": true}}');
SELECT vtq.rename_queue('before', 'after');
-- a unique key that outlives its message
SELECT vtq.send('after', '{"once": true}', unique_key => 'webhook-1', unique_for => '3650 days');
SELECT vtq.ack_one('after', r.msg_id, r.read_ct) FROM vtq.read('after', qty => 2) AS r WHERE r.message ? 'once';
-- a queue of PGMQ's clients, with an archive and a topic
SELECT pgmq.create('legacy');
SELECT pgmq.send('legacy', '{"n": 1}'), pgmq.send('legacy', '{"n": 2}', '{"x-pgmq-group": "a"}'::jsonb);
SELECT pgmq.archive('legacy', 1);
SELECT pgmq.bind_topic('orders.#', 'legacy');
SELECT vtq.create_queue('photos', '{"max_attempts": 1, "circuit_breaker": false, "auto_ddl": false}');
SELECT vtq.create_queue('albums');
-- a sealed batch with one succeeded, one dead and one queued member, and an open batch
SELECT vtq.fan_out('photos', '{1,2,3}', name => 'rome',
    on_end => '{"queue": "albums", "message": "ended"}', on_success => '{"queue": "albums", "message": "succeeded"}');
SELECT vtq.ack_one('photos', r.msg_id, r.read_ct) FROM vtq.read('photos') AS r;
SELECT f.outcome FROM vtq.read('photos') AS r, vtq.fail('photos', r.msg_id, r.read_ct, '"too large"') AS f;
SELECT vtq.batch_create('open');
-- a stored result whose message was deleted, and an awaited message with a kind
SELECT vtq.create_queue('squares', '{"on_ack": "delete"}');
SELECT vtq.request_result('squares', vtq.send('squares', '12'), '365 days');
SELECT vtq.ack_with_result('squares', r.msg_id, r.read_ct, '144') FROM vtq.read('squares') AS r;
SELECT vtq.request_result('squares', vtq.send('squares', '13', '{"vtq_kind": "square"}'), '365 days');
-- a subscription, a schedule with a key, and a token with its audit entry
SELECT vtq.subscribe('albums', 'photo.*', kind => 'index');
SELECT vtq.schedule_add_v2('cleanup', '0 4 * * *', 'albums', '{}', unique_key => 'cleanup');
SELECT vtq.create_token('hooks', '{send}', '{photos}') IS NOT NULL;
-- a paced retry that has not begun
SELECT vtq.redrive_start('billing', rate => 1, started_by => 'ops');
