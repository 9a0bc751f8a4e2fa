-- Fills what format 10 adds. It runs after format_9_fill.sql.

SELECT vtq.create_queue('chat');
SELECT vtq.create_queue('syncs', '{"max_unstarted": 3, "on_dead": {"queue": "chat", "chat": true}, "on_redrive": "chat"}');

-- An interval with a gap, and a done, a dead and a queued run.
SELECT vtq.schedule_add('sync', '@every 90m', 'syncs', '1', missed => 'all', missed_cap => 2, grace => '1 s');
UPDATE vtq._schedule SET next_at = date_bin('90 min', now(), 'epoch') - interval '270 min' WHERE name = 'sync';
SELECT vtq._fire(name, revision, next_at, '{}', NULL, 0) FROM vtq._schedule WHERE name = 'sync';
SELECT vtq.ack_one('syncs', msg_id, read_ct) FROM vtq.read('syncs');
SELECT vtq.dead_letter('syncs', msg_id, read_ct, 'permanent_failure') FROM vtq.read('syncs');
SELECT vtq.schedule_pause('sync'), vtq.schedule_resume('sync'), vtq.schedule_run('sync');
