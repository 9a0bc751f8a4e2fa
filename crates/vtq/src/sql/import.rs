//! The statements that import a PGMQ installation. The functions that the session creates in `pg_temp` do the work.

/// Returns whether `pgmq.meta` exists, whether vtq's functions are in `pgmq`, and whether an import has kept the old
/// schema.
pub(crate) const STATE: &str = "\
SELECT to_regclass('pgmq.meta') IS NOT NULL, to_regproc('pgmq._attach') IS NOT NULL, to_regnamespace('pgmq_before_vtq') IS NOT NULL";

/// Lists PGMQ's queues by their original names. Names that differ only in case share a table.
pub(crate) const QUEUES: &str = "\
SELECT DISTINCT ON (lower(m.queue_name) COLLATE \"C\") m.queue_name::text
FROM pgmq.meta AS m WHERE to_regclass(format('pgmq.%I', 'q_' || lower(m.queue_name))) IS NOT NULL
ORDER BY lower(m.queue_name) COLLATE \"C\", m.created_at";
/// The statement that counts the messages of the queues of PGMQ, by their tables.
pub(crate) const COUNTS: &str = "\
SELECT string_agg(format('SELECT %L, count(*) FROM pgmq.%I', m.name, 'q_' || lower(m.name)), ' UNION ALL ') FROM unnest($1) AS m (name)";

/// Drops the functions in `pg_temp` before a commit, after which a pooler may give the session to another client.
pub(crate) const DROP_TOOLS: &str = "DISCARD TEMP";

/// Lists what the application has added, and fails if an item cannot be kept. `$1` is true for an undo.
pub(crate) const REVIEW: &str = "SELECT pg_temp._review($1)";
pub(crate) const PREPARE_QUEUE: &str = "SELECT pg_temp._prepare_queue($1)";
pub(crate) const COPY_BATCH: &str = "SELECT pg_temp._copy_batch($1, $2)";

/// Blocks creating and dropping queues, so that the list of queues stays complete.
pub(crate) const LOCK_LIST: &str = "LOCK TABLE pgmq.meta";
/// Builds the statement that locks PGMQ's queue and archive tables.
pub(crate) const LOCK: &str = "\
SELECT 'LOCK TABLE ' || string_agg(format('pgmq.%I', c.relname), ', ' ORDER BY c.relname COLLATE \"C\" DESC)
FROM pg_class AS c
WHERE c.relnamespace = to_regnamespace('pgmq') AND c.relkind IN ('r', 'p') AND NOT c.relispartition AND c.relname ~ '^[qa]_'";

/// Renames PGMQ's schema, and creates an empty one in its place.
pub(crate) const RENAME_SCHEMA: &str = "ALTER SCHEMA pgmq RENAME TO pgmq_before_vtq; CREATE SCHEMA pgmq;";
pub(crate) const MOVE_TYPES: &str = "SELECT pg_temp._move_types('pgmq_before_vtq', 'pgmq')";
pub(crate) const RETURN_OWN_OBJECTS: &str = "SELECT pg_temp._return_own_objects('pgmq_before_vtq')";
pub(crate) const DROP_EXTENSION: &str = "SELECT pg_temp._drop_extension()";
pub(crate) const COPY_SCHEMA_PRIVILEGES: &str = "SELECT pg_temp._copy_schema_rights()";
pub(crate) const TAKE_QUEUE: &str = "SELECT pg_temp._take_queue($1)";
pub(crate) const TAKE_SETTINGS: &str = "SELECT pg_temp._take_settings()";
pub(crate) const LEFT_BEHIND: &str = "SELECT pg_temp._left_behind()";

/// Builds the statement that locks the vtq tables which PGMQ's clients use after an import.
pub(crate) const LOCK_IMPORTED: &str = "\
SELECT 'LOCK TABLE ' || string_agg(format('vtq.%I', pgmq._queue(m.queue_name)), ', ' ORDER BY m.queue_name COLLATE \"C\")
FROM pgmq.meta AS m";
pub(crate) const CHANGE_BACK: &str = "\
ALTER SCHEMA pgmq RENAME TO pgmq_of_vtq; ALTER SCHEMA pgmq_before_vtq RENAME TO pgmq;";
pub(crate) const MOVE_TYPES_BACK: &str = "SELECT pg_temp._move_types('pgmq_of_vtq', 'pgmq')";
/// The queues that PGMQ's clients have now.
pub(crate) const IMPORTED_QUEUES: &str = "\
SELECT m.queue_name::text FROM pgmq_of_vtq.meta AS m ORDER BY lower(m.queue_name) COLLATE \"C\"";
pub(crate) const RESTORE_QUEUE: &str = "SELECT pg_temp._restore_queue($1)";
pub(crate) const RESTORE_SETTINGS: &str = "SELECT pg_temp._restore_settings()";
pub(crate) const RETURN_OWN_OBJECTS_BACK: &str = "SELECT pg_temp._return_own_objects('pgmq_of_vtq')";
pub(crate) const DROP_IMPORTED: &str = "DROP SCHEMA pgmq_of_vtq CASCADE";
