-- Fills what format 8 adds. It runs after format_7_fill.sql.

-- A daily rate limit that is used up.
SELECT vtq.create_queue('texts', '{"rate": {"limit": 1, "interval": "24 h"}}');
SELECT vtq.send('texts', '1');
SELECT vtq.ack_one('texts', msg_id, read_ct) FROM vtq.read('texts');
