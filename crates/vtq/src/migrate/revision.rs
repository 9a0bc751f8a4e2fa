//! The schema revision, which orders programs by the SQL that they install.
//!
//! The crate version cannot do that, because builds with different SQL share a version.

use std::sync::LazyLock;

use super::file::{FUNCTIONS_CHECKSUM, PGMQ_CHECKSUM, checksum, hex_digest};
use crate::sql::MIGRATIONS;

const RECORDED: &str = include_str!("../../sql/revisions.txt");

/// This program's revision. Programs that predate revisions count as revision 0.
pub(crate) static REVISION: LazyLock<i32> = LazyLock::new(|| revision_of(&sql_checksum(), RECORDED));

/// The oldest release whose programs may run on the schema that this program installs.
pub(super) const OLDEST: Release = Release { version: "0.7.0", revision: 29 };

/// A release, and its schema revision. The workers of a database record only their version.
pub(super) struct Release {
    pub(super) version: &'static str,
    pub(super) revision: i32,
}

/// The checksum of all SQL that this program installs.
fn sql_checksum() -> String {
    let migrations = MIGRATIONS.iter().map(|migration| checksum(migration.files));
    let checksums: Vec<String> =
        migrations.chain([FUNCTIONS_CHECKSUM.clone(), PGMQ_CHECKSUM.clone()]).collect();
    hex_digest(&checksums.iter().map(String::as_str).collect::<Vec<_>>())
}

fn entries(recorded: &str) -> impl Iterator<Item = &str> {
    recorded.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// SQL that differs from the last entry counts as the next revision, so a missing entry cannot make it look older.
fn revision_of(checksum: &str, recorded: &str) -> i32 {
    match (1..).zip(entries(recorded)).last() {
        Some((revision, entry)) if entry.ends_with(checksum) => revision,
        Some((revision, _)) => revision + 1,
        None => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn current_sql_is_the_last_recorded_revision() {
        let entry = format!("{} {}", *REVISION, sql_checksum());

        assert!(
            entries(RECORDED).last() == Some(&entry),
            "the SQL has changed. Append this line to sql/revisions.txt:\n{entry}\n"
        );
    }

    #[test]
    fn revisions_are_numbered_without_gaps() {
        for (revision, entry) in (1..).zip(entries(RECORDED)) {
            assert!(entry.starts_with(&format!("{revision} ")), "{entry}");
        }
    }

    #[test]
    fn unrecorded_sql_is_the_next_revision() {
        let recorded = "# comment\n1 aaa\n2 bbb\n";

        assert_eq!(["bbb", "ccc", "aaa"].map(|checksum| revision_of(checksum, recorded)), [2, 3, 3]);
    }

    #[test]
    fn program_supports_its_own_schema() {
        assert!(OLDEST.revision <= *REVISION);
    }
}
