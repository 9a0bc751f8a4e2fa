//! The statements that identify a shard and join databases.

/// Any role can run this on any database, with any version of vtq.
pub(crate) const IS_SHARD: &str = "\
SELECT EXISTS (SELECT FROM pg_class AS c WHERE c.relname = '_shard' AND c.relnamespace = to_regnamespace('vtq'))";
pub(crate) const SHARD: &str = "SELECT shard, id, members, is_open FROM vtq.shard()";
/// A shard that does not accept keys yet returns null, because it does not know which keys are pinned.
pub(crate) const SHARDS_OF: &str = "\
SELECT CASE WHEN s.is_open IS NOT FALSE THEN vtq.shard_of(k.key, cardinality(s.members)) END
FROM unnest($1) WITH ORDINALITY AS k (key, place) LEFT JOIN vtq.shard() AS s ON true ORDER BY k.place";

pub(crate) const CHECK_JOINING: &str = "SELECT vtq._check_joining($1)";
pub(crate) const QUEUES_TO_COPY: &str = "SELECT vtq._queues_to_copy()::text";
pub(crate) const COPY_QUEUES: &str = "SELECT vtq._copy_queues($1::jsonb)";
pub(crate) const BECOME_SHARD: &str = "SELECT vtq._become_shard($1)";
pub(crate) const PIN_KEYS: &str = "SELECT key_hash, home FROM vtq._pin_keys($1)";
pub(crate) const OPEN_SHARD: &str = "SELECT vtq._open_shard($1, $2, $3)";
/// Returns a value that identifies a database, whichever address it was reached by.
pub(crate) const WHICH_DATABASE: &str =
    "SELECT extract(epoch FROM pg_postmaster_start_time()) || current_database()";

pub(crate) const HAS_QUEUE: &str = "SELECT EXISTS (SELECT FROM vtq._queue AS q WHERE q.queue = $1)";
pub(crate) const PAUSES: &str = "\
SELECT q.queue, coalesce(q.paused_until > clock_timestamp(), false) AS is_paused, q.pause_reason AS reason,
    (to_jsonb(nullif(q.paused_until, 'infinity') AT TIME ZONE 'UTC') #>> '{}') || 'Z' AS until
FROM vtq._queue AS q";
/// Lists the queues that the role may pause. If there is none it lists all, so that pausing them reports the missing grant.
pub(crate) const OPERATED_QUEUES: &str = "\
WITH queue AS (SELECT q.queue, vtq._may_pause(q.queue, current_user) AS is_own FROM vtq._queue AS q)
SELECT q.queue FROM queue AS q WHERE q.is_own OR NOT EXISTS (SELECT FROM queue AS o WHERE o.is_own)";
/// Returns the options of each queue. The row without a queue has the defaults.
pub(crate) const OPTIONS: &str = "\
WITH defaults AS MATERIALIZED (SELECT vtq._defaults() AS options)
SELECT s.queue, s.stored, (
    SELECT jsonb_object_agg(o.key, CASE
        WHEN o.key ~ '(timeout|retention|aging)$'
            THEN to_jsonb(extract(epoch FROM vtq._seconds(o.key, o.value, '0', '36500 days'))::float8)
        WHEN o.key = 'backoff' THEN vtq._check_backoff((SELECT d.options -> 'backoff' FROM defaults AS d), o.value)
        ELSE o.value
    END)
    FROM jsonb_each(s.compared) AS o
) AS normalized
FROM (
    SELECT q.queue, q.options, q.options FROM vtq._queue AS q
    UNION ALL
    SELECT NULL, (SELECT a.options FROM vtq._default AS a), d.options FROM defaults AS d
) AS s (queue, stored, compared)";
pub(crate) const RENAMED: &str = "SELECT f.name, f.queue FROM vtq._former AS f";
/// Creates and pauses a queue in one transaction, so that no message is delivered in between.
pub(crate) const COPY_QUEUE: &str = "\
SELECT CASE WHEN c.is_new AND $4::timestamptz > clock_timestamp() THEN vtq.pause($1, $3, $4::timestamptz) END
FROM vtq.create_queue($1, $2) AS c (is_new)";
pub(crate) const RESUME_FOR_REASON: &str =
    "SELECT vtq.resume(q.queue) FROM vtq._queue AS q WHERE q.queue = $1 AND q.pause_reason = $2";
/// Lists the subscriptions, each with the arguments of `vtq.subscribe` as JSON.
pub(crate) const SUBSCRIPTIONS: &str = "SELECT to_jsonb(s) - 'subscribed_at' FROM vtq.subscriptions() AS s WHERE $1::text IS NULL OR s.queue = $1";
pub(crate) const COPY_SUBSCRIPTIONS: &str = "\
SELECT vtq.subscribe(s.queue, s.pattern, s.kind, s.priority, s.max_attempts, s.policy)
FROM jsonb_to_recordset($1) AS s (queue text, pattern text, kind text, priority integer, max_attempts integer, policy jsonb)";
pub(crate) const SCHEDULE_NAMES: &str = "SELECT s.name FROM vtq._schedule AS s ORDER BY s.name";
