-- Fills what format 13 adds. It runs after format_12_fill.sql.

-- A range of priorities, and a group whose queue has a low-water mark with floors.
SELECT vtq.create_queue('ranked', '{"priorities": "100..-100", "aging": null}');
SELECT vtq.send_batch('ranked', '{2,3}', group_keys => '{g,g}', priority => -15);
SELECT vtq.send('ranked', '1', priority => 7);
SELECT vtq."_ranked.admit"();
INSERT INTO vtq._low_water (queue, checked_at, settled_at, settled_id, first_arrives_at, floor_series)
VALUES ('ranked', now(), now(), 3, 'infinity', gen_random_uuid());
SELECT vtq._move_lane_floor(w.queue, w.floor_series, m.lane, NULL, m.lane_place, m.msg_id)
FROM vtq._low_water AS w, vtq.ranked AS m
WHERE w.queue = 'ranked' AND m.message = '2';
