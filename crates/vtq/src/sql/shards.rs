//! The statements that identify a shard and join databases.

/// Any role may ask this of any database, whichever vtq it has.
pub(crate) const IS_SHARD: &str = "\
SELECT EXISTS (SELECT FROM pg_class AS c WHERE c.relname = '_shard' AND c.relnamespace = to_regnamespace('vtq'))";
pub(crate) const SHARD: &str = "SELECT shard, id, members, is_open FROM vtq.shard()";
/// A shard that takes no keys yet answers null: it does not know which are pinned.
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
