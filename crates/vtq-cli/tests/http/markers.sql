-- Plants a marker in every stored text of queue orders, for messages in every state. markers.rs lists the markers.
SELECT vtq.set_queue('orders', '{"max_attempts": 2, "key_rate": {"limit": 1, "interval": 3600}}');
SELECT vtq._worker_heartbeat('w', 'host', 1, '0.1.0', '{orders}', '0', 0);
SELECT vtq.batch_create('import', on_end => '{"queue": "orders", "message": "MK_PAYLOAD", "headers": {"h": "MK_HEADER"}}');
SELECT vtq.schedule_add_v2('nightly', '0 6 1 1 *', 'orders', '"MK_PAYLOAD"', headers => '{"h": "MK_HEADER"}', unique_key => 'MK_KEY');

DO $$
DECLARE
    message CONSTANT jsonb := '{
        "queue": "orders", "kind": "mail", "keep_result": "1h", "batch_id": 1,
        "payload": {"MK_PAYLOAD": "MK_PAYLOAD", "password": "MK_SECRET", "z": "{\"token\": \"MK_SECRET\"}"},
        "headers": {"MK_HEADER": "MK_HEADER", "authorization": "MK_SECRET"}
    }';
    error CONSTANT jsonb := '{"class": "Declined", "code": "402", "message": "MK_ERROR", "detail": "MK_ERROR\nMK_ERROR"}';
    fate text;
    n integer := 0;
    m record;
BEGIN
    FOREACH fate IN ARRAY '{dead,dead,done,retrying,deferred,running,cancelled,dead,dead,suspended}'::text[] || array_fill('dead'::text, '{17}') LOOP
        n := n + 1;
        PERFORM vtq.enqueue(message || jsonb_build_object(
            'unique_key', 'MK_KEY' || n, CASE WHEN fate IN ('dead', 'retrying') AND n <> 2 THEN 'exclusive_key' ELSE 'group_key' END, 'MK_KEY' || n
        ));
        SELECT * INTO STRICT m FROM vtq.read('orders', '1 h');
        PERFORM vtq.report_progress('orders', m.msg_id, m.read_ct, 40, 'MK_NOTE');
        PERFORM vtq.step_save('orders', m.msg_id, m.read_ct, s.name, s.value)
        FROM (VALUES ('MK_STEP', '{"v": "MK_VALUE", "password": "MK_SECRET"}'::jsonb), ('token', '"MK_SECRET"')) AS s (name, value)
        WHERE n IN (2, 6, 10);
        CASE fate
            WHEN 'suspended' THEN PERFORM vtq.suspend('orders', m.msg_id, m.read_ct, 'MK_STEP 2');
            WHEN 'dead' THEN PERFORM vtq.dead_letter('orders', m.msg_id, m.read_ct, 'permanent_failure', error);
            WHEN 'done' THEN PERFORM vtq.ack_with_result('orders', m.msg_id, m.read_ct, '{"r": "MK_RESULT", "token": "MK_SECRET"}');
            WHEN 'retrying' THEN PERFORM vtq.fail('orders', m.msg_id, m.read_ct, error, interval '1 h');
            WHEN 'deferred' THEN PERFORM vtq.defer('orders', m.msg_id, m.read_ct, '1 h', 'MK_ERROR');
            WHEN 'cancelled' THEN PERFORM vtq.cancel_all('orders', jsonb_build_object('unique_key', 'MK_KEY' || n));
            ELSE NULL;
        END CASE;
    END LOOP;
    -- Successful messages without the markers, from which the dead letters differ.
    PERFORM vtq.send('orders', jsonb_build_object('MK_PAYLOAD', 'other' || i)) FROM generate_series(1, 20) AS i;
    PERFORM vtq.ack('orders', array_agg(r.msg_id), array_agg(r.read_ct)) FROM vtq.read('orders', qty => 20) AS r;
    -- From ID 48: waiting in a group, held back by key_rate twice, holding the key of dead letter 1, and ready.
    PERFORM vtq.enqueue(message || k) FROM jsonb_array_elements('[
        {"group_key": "MK_KEY6"}, {"group_key": "MK_KEY3"}, {"exclusive_key": "MK_KEY1"}, {"unique_key": "MK_KEY1"}, {}
    ]') AS k;
    -- A backlog that is large enough to be analyzed.
    PERFORM vtq.enqueue(jsonb_agg(message || CASE WHEN i > 5 THEN '{"group_key": "MK_KEY6"}' ELSE '{}' END::jsonb)) FROM generate_series(1, 55) AS i;
END;
$$;

SELECT vtq.redrive_start('orders', '{"unique_key": "MK_KEY27"}', rate => 1, patch => '{"p": "MK_PAYLOAD"}'), vtq.redrive_stop('orders');
UPDATE vtq._worker SET open_breakers = jsonb_build_object('orders', now());
INSERT INTO vtq._tick (name, tick_at, queue, msg_id, sent_at) SELECT 'nightly', now(), 'orders', min(msg_id), clock_timestamp() FROM vtq.orders_dlq;
SELECT vtq.subscribe('orders', 'order.*');
