-- Fills what format 14 adds. It runs after format_13_fill.sql.

-- One key for two kinds, a replacement that waits, and a batch that waits for the job that has its member's key.
SELECT vtq.create_queue('kinds');
SELECT vtq.enqueue('{"queue": "kinds", "kind": "invoice", "payload": 1, "unique_key": "7", "on_conflict": "replace"}');
SELECT vtq.suspend('kinds', msg_id, read_ct, 'paid') FROM vtq.read('kinds');
SELECT vtq.enqueue('{"queue": "kinds", "kind": "invoice", "payload": 2, "unique_key": "7", "on_conflict": "replace"}');
SELECT vtq.enqueue('{"queue": "kinds", "kind": "digest", "payload": 3, "unique_key": "7"}');
SELECT vtq.enqueue(jsonb_build_object('queue', 'kinds', 'kind', 'digest', 'payload', 4, 'unique_key', '7', 'batch_id', b)), vtq.batch_seal(b)
FROM vtq.batch_create(name => 'waits') AS b;

-- A cancelled job that keeps its exclusive key.
SELECT vtq.create_queue('slots');
SELECT vtq.send_batch('slots', '{1,2}', exclusive_keys => '{k,k}');
SELECT vtq.cancel('slots', msg_id) FROM vtq.read('slots', '12 hours');

-- A held schedule, a removed subscription, and a replaced value.
SELECT vtq.create_queue('holds');
DO $$
DECLARE
    base CONSTANT jsonb := '{"queues": [{"name": "holds"}], "handlers": [{"queue": "holds", "kind": "report"}]}';
    declared jsonb;
    cron text;
BEGIN
    FOREACH cron IN ARRAY ARRAY['0 1 29 2 *', '0 2 29 2 *'] LOOP
        declared := vtq._declared_values(base || jsonb_build_object(
            'schedules', jsonb_build_array(jsonb_build_object('name', 'held', 'cron', cron, 'queue', 'holds', 'kind', 'report', 'payload', '1')),
            'subscriptions', '[{"queue": "holds", "pattern": "holds.*", "kind": "report"}]'::jsonb
        ));
        PERFORM vtq._mark_schedule('held', vtq._code_digest(declared), vtq.schedule_add('held', cron, 'holds', '1', headers => '{"vtq_kind": "report"}'));
        PERFORM vtq.subscribe('holds', 'holds.*', 'report');
        PERFORM vtq._record_declarations(declared, '{}');
        PERFORM vtq._record_manifest(declared, true);
    END LOOP;
    PERFORM vtq._record_manifest(vtq._declared_values(base), true);
    PERFORM vtq._worker_heartbeat('holds', 'host', 1, '0.8.0', '{holds}', '0', 0);
    PERFORM vtq._record_worker_declarations('holds', vtq._declared_values(base));
    PERFORM vtq._worker_stops('holds');
    -- This mark keeps its migration's time.
    PERFORM vtq.subscribe('holds', 'holds.kept', 'report');
    PERFORM vtq._record_manifest(vtq._declared_values(base || '{"subscriptions": [{"queue": "holds", "pattern": "holds.kept", "kind": "report"}]}'), true);
END;
$$;

-- The record of an Idempotency-Key.
SELECT vtq._enqueue_idempotently('[{"payload": 1}, {"payload": 2}]', '{"queue": "after"}', 'shop', 'import-1', repeat('0', 64), 'import-1');
UPDATE vtq._idempotency_key SET check_at = now() + interval '3650 days' WHERE msg_ids IS NOT NULL;

-- A worker's kinds.
SELECT vtq._record_worker_kinds('laravel', '[{"name": "orders", "kinds": ["ship", null]}]');

-- A result that belongs to a token, and the audit entry of a purge.
SELECT vtq.create_queue('own_results');
SELECT * FROM vtq._enqueue_as('[{"payload": 1}, {"payload": 2}]', '{"queue": "own_results", "keep_result": "365 days"}', 'shop');
SELECT vtq.ack_with_result('own_results', msg_id, read_ct, message) FROM vtq.read('own_results', qty => 2);
SELECT * FROM vtq.archive_purge('own_results', '{"message": 2}');

-- A row of vtq._role_grant applies only with a column privilege of its role, so a dump without roles can hold it inertly.
INSERT INTO vtq._role_grant VALUES ('shop', 'send', 'shop_*', ''), ('shop', 'publish', '', 'order.*');
SELECT vtq.create_token('edge', '{send}', '{shop_*}', '{order.*}');
