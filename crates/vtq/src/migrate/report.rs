//! The result of a migration.

use crate::shards::merge::Merge;

/// The result of a migration.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MigrateReport {
    /// The migrations that this call applied, by number and name; empty when there was nothing to do. For a new
    /// database these are all migrations, since the baseline replaces them.
    pub applied: Vec<(i32, &'static str)>,
    /// The migrations that had run but had to be recorded again, as after a schema-only restore.
    pub recorded: Vec<(i32, &'static str)>,
    /// Whether the functions were installed or replaced.
    pub installed_functions: bool,
    /// Whether the PGMQ-compatible functions were installed or replaced.
    pub installed_pgmq: bool,
    /// The number of the last migration, now in the database. With shards, it is the lowest of their numbers.
    pub version: i32,
    /// Whether a newer program has migrated the database, or any of its shards. Nothing is installed there.
    pub is_newer: bool,
    /// A sentence for each other repair, and for each remaining problem with its remedy.
    pub remarks: Vec<String>,
}

impl MigrateReport {
    /// Adds the remarks that are new. An earlier step may have reported the same failure.
    pub(super) fn add_remarks(&mut self, remarks: Vec<String>) {
        for remark in remarks {
            if !self.remarks.contains(&remark) {
                self.remarks.push(remark);
            }
        }
    }

    /// An empty report for a migration to `version`.
    pub(super) fn new(version: i32) -> Self {
        let (applied, recorded, remarks) = Default::default();
        Self {
            applied,
            recorded,
            installed_functions: false,
            installed_pgmq: false,
            version,
            is_newer: false,
            remarks,
        }
    }
}

impl Merge for MigrateReport {
    fn merge(&mut self, other: Self) {
        for (all, more) in [(&mut self.applied, other.applied), (&mut self.recorded, other.recorded)] {
            all.extend(more);
            all.sort_unstable();
            all.dedup();
        }
        self.installed_functions |= other.installed_functions;
        self.installed_pgmq |= other.installed_pgmq;
        self.version = self.version.min(other.version);
        self.is_newer |= other.is_newer;
        self.remarks.extend(other.remarks);
    }
}
