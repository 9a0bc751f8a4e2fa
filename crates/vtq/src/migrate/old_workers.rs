//! Refuses an upgrade while a worker runs that the new schema would not support.

use super::history::VERSION;
use super::revision::OLDEST;

const REFUSAL: &str = include_str!("old_workers.sql");

/// Returns a statement that raises `VT005` if such a worker is alive. It runs on the schema of any release.
pub(super) fn refusal_sql() -> String {
    REFUSAL.replace("{oldest}", OLDEST.version).replace("{version}", VERSION)
}
