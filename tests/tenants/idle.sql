-- Adds idle data to the queue orders: :n rows of each kind, and a tenth as many schedules with 20 runs each.
-- Each statement commits 500 jobs, because one large transaction would be slow.
SELECT $$
    SELECT vtq.send_batch('orders', array_fill('1'::jsonb, '{1500}'));
    SELECT vtq.ack('orders', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('orders', '1 hour', 500);
    SELECT vtq._fail_many('orders', jsonb_agg(jsonb_build_object('msg_id', msg_id, 'read_ct', read_ct, 'verb', 'fail')), false, NULL)
    FROM vtq.read('orders', '1 hour', 500);
    SELECT vtq.step_start('orders', msg_id, read_ct, 'child', '[{"queue": "orders", "payload": 1, "delay": "30 days"}]'),
        vtq.suspend('orders', msg_id, read_ct, 'child', 'children')
    FROM vtq.read('orders', '1 hour', 500);
    SELECT vtq.send_batch('orders', array_agg('1'::jsonb), group_keys => array_agg(gen_random_uuid()::text), delay => '30 days')
    FROM generate_series(1, 500)
$$ FROM generate_series(1, :n / 500) \gexec

UPDATE vtq.orders_attempts SET ended_at = ended_at - interval '60 days' WHERE ended_at > now() - interval '1 day';

SELECT vtq.schedule_add(gen_random_uuid()::text, '@daily', 'orders', '1') FROM generate_series(1, :n / 10);
UPDATE vtq._queue SET created_at = now() - interval '1 year';
WITH runs AS (
    INSERT INTO vtq._tick (name, tick_at, queue, msg_id, sent_at, is_tracked)
    SELECT s.name, current_date - d, s.queue, nextval('vtq._orders_seq'), current_date - d, true
    FROM generate_series(1, 20) AS d, vtq._schedule AS s
    WHERE s.next_at = '-infinity'
    ORDER BY d DESC
    RETURNING *
)
INSERT INTO vtq._result (queue, msg_id, keep, expires_at, ended_at, state)
SELECT queue, msg_id, '0', sent_at + '2 years', sent_at, 'done' FROM runs;
UPDATE vtq._schedule SET next_at = current_date + 2, due_at = current_date + 2, last_tick_at = current_date - 1;
