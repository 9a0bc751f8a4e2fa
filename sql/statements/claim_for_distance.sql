-- A worker's claim that prefetches for a distant database. See crates/vtq/src/worker/shared/distance.rs.
-- The engine replaces CLAIM. $1 is the queue, $6 the holder, and $11 the number of free slots.
-- Beyond those slots, it releases the messages that a crash would dead-letter or make run alone. A separate statement would
-- leave them leased for a round trip. Suspects are kept, because a release would end their turn.

WITH claimed AS MATERIALIZED (CLAIM),
numbered AS (
    SELECT c.msg_id, c.read_ct, c.attempt, c.max_attempts, c.is_suspect, row_number() OVER () AS place
    FROM claimed AS c
),
released AS MATERIALIZED (
    SELECT vtq.release($1, array_agg(n.msg_id), array_agg(n.read_ct), 'has too few attempts left to be prefetched', $6) AS msg_id
    FROM numbered AS n
    WHERE n.place > $11 AND n.attempt >= n.max_attempts - 1 AND NOT n.is_suspect
    HAVING count(*) > 0
)
SELECT c.*, c.msg_id IN (SELECT r.msg_id FROM released AS r) AS is_released
FROM claimed AS c
