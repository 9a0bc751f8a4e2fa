//! The table `vtq._migration`, which records what was installed, with which checksum and by which release.

use super::file::{FUNCTIONS_CHECKSUM, PGMQ_CHECKSUM, checksum};
use super::revision::{OLDEST, REVISION};
use crate::error::{Error, ErrorKind, Result};
use crate::sql::call::{self, Caller};
use crate::sql::param::Params;
use crate::sql::{MIGRATIONS, install};

/// The version of this library, recorded with everything that it installs.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Key of the advisory lock that migrators and `vtq._lock_schema` take in turn: "vtq_migr" in ASCII.
pub(super) const LOCK: i64 = 0x7674_715f_6d69_6772;

/// Returns an expression that does what `vtq._lock_schema` does, on a schema of any release. It is always true.
///
/// After an advisory lock alone, the session's caches would not show what the previous holder has created.
pub(super) fn lock_sql() -> String {
    format!(
        "pg_catalog.concat(pg_catalog.pg_advisory_xact_lock({LOCK}), \
         pg_catalog.pg_get_object_address('schema', '{{pg_catalog}}', '{{}}')) IS NOT NULL"
    )
}

/// The version under which the checksum of vtq's functions is recorded.
pub(super) const FUNCTIONS_VERSION: i32 = 0;

/// The version under which the checksum of the PGMQ functions is recorded. Older releases ignore this row.
pub(super) const PGMQ_VERSION: i32 = -1;

/// A row with this version exists from the installation of the shared functions until all queues have their new ones.
pub(super) const REBUILD_VERSION: i32 = -2;

/// Whether a database's schema is up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaState {
    /// The schema is this library's, or a newer one that supports this library.
    Current,
    /// The schema is missing or older: `vtq migrate` brings it up to date.
    Behind,
}

pub(super) fn record_sql(version: i32, name: &str, checksum: &str) -> String {
    // No escaping is needed: none of these values is user input.
    format!(
        "\nINSERT INTO vtq._migration (version, name, checksum, vtq_version, revision, oldest_revision) \
         VALUES ({version}, '{name}', '{checksum}', '{VERSION}', {}, {});",
        *REVISION, OLDEST.revision
    )
}

pub(super) async fn record<C: Caller>(client: &C, version: i32, name: &str, checksum: &str) -> Result<()> {
    let params: Params<'_> = &[&version, &name, &checksum, &VERSION, &*REVISION, &OLDEST.revision];
    call::rows(client, "record a migration", install::RECORD_MIGRATION, params).await.map(drop)
}

pub(super) async fn forget<C: Caller>(client: &C, version: i32) -> Result<()> {
    call::rows(client, "record a migration", install::FORGET_MIGRATION, &[&version]).await.map(drop)
}

pub(crate) async fn schema_state<C: Caller>(client: &C) -> Result<SchemaState> {
    let history = History::load(client).await?;
    history.check()?;
    let has_all = MIGRATIONS.iter().all(|migration| history.has(migration.version));
    let has_pgmq = history.checksum_of(PGMQ_VERSION).is_none_or(|known| known == *PGMQ_CHECKSUM);
    let is_installed = history.has_our_functions() && has_pgmq && !history.has(REBUILD_VERSION);
    let is_usable = has_all && (history.is_newer() || is_installed);
    Ok(if is_usable { SchemaState::Current } else { SchemaState::Behind })
}

/// Returns whether a newer program has migrated the database.
pub(crate) async fn is_schema_newer<C: Caller>(client: &C) -> Result<bool> {
    Ok(History::load(client).await?.is_newer())
}

/// The error for an operation that would install this program's SQL into a newer schema.
pub(super) fn needs_newer_program(what: &str) -> Error {
    let why = format!(
        "cannot {what}: the database's vtq schema is newer than this program (vtq {VERSION}, schema revision {}). \
         Use the program that last migrated the database, or a newer one",
        *REVISION
    );
    Error::new(ErrorKind::NewerSchema, why)
}

pub(super) fn newest_known() -> i32 {
    MIGRATIONS.last().map_or(0, |last| last.version)
}

/// The rows of `vtq._migration`.
pub(super) struct History(Vec<Applied>);

struct Applied {
    version: i32,
    checksum: String,
    vtq_version: String,
    /// Both are `None` in a row of a program that predates revisions.
    revision: Option<i32>,
    oldest_revision: Option<i32>,
}

impl Applied {
    /// Returns whether a newer program wrote this row. The crate version decides only between equal revisions.
    fn is_newer(&self) -> bool {
        self.version > newest_known()
            || match self.revision {
                Some(revision) if revision != *REVISION => revision > *REVISION,
                _ => is_newer(&self.vtq_version, VERSION),
            }
    }

    /// A newer row that states no oldest revision supports no older program.
    fn supports_this_program(&self) -> bool {
        self.oldest_revision.map_or_else(|| !self.is_newer(), |oldest| oldest <= *REVISION)
    }

    fn unsupported(&self) -> String {
        let theirs = &self.vtq_version;
        let found = match self.version {
            1.. => format!("schema is at version {}, from vtq {theirs}", self.version),
            _ => format!("functions are from vtq {theirs}"),
        };
        let needed = self.oldest_revision.map(|oldest| format!(", with schema revision {oldest} or later"));
        format!(
            "the database's vtq {found}, and this program (vtq {VERSION}, schema revision {}) is no longer supported: \
             install vtq {theirs} or newer{}",
            *REVISION,
            needed.unwrap_or_default()
        )
    }
}

impl History {
    pub(super) async fn load<C: Caller>(client: &C) -> Result<Self> {
        let what = "look up the schema";
        let exists: bool = call::value(client, what, install::HAS_MIGRATIONS, &[]).await?;
        if !exists {
            return Ok(Self(Vec::new()));
        }
        let rows = call::rows(client, what, install::MIGRATIONS_RUN, &[]).await?;
        let applied = rows.iter().map(|row| {
            Ok(Applied {
                version: call::column(row, 0, what)?,
                checksum: call::column(row, 1, what)?,
                vtq_version: call::column(row, 2, what)?,
                revision: call::column(row, 3, what)?,
                oldest_revision: call::column(row, 4, what)?,
            })
        });
        Ok(Self(applied.collect::<Result<_>>()?))
    }

    pub(super) fn has(&self, version: i32) -> bool {
        self.0.iter().any(|row| row.version == version)
    }

    /// Returns whether a migration was applied by a later revision than this one.
    pub(super) fn is_applied_after(&self, version: i32, revision: i32) -> bool {
        self.0.iter().any(|row| row.version == version && row.revision > Some(revision))
    }

    pub(super) fn checksum_of(&self, version: i32) -> Option<&str> {
        self.0.iter().find(|row| row.version == version).map(|row| row.checksum.as_str())
    }

    fn functions(&self) -> Option<&Applied> {
        self.0.iter().find(|row| row.version == FUNCTIONS_VERSION)
    }

    /// Returns whether the recorded functions are this program's.
    pub(super) fn has_our_functions(&self) -> bool {
        self.functions()
            .is_some_and(|row| row.revision == Some(*REVISION) && row.checksum == *FUNCTIONS_CHECKSUM)
    }

    /// Returns whether the table is known to have its revision columns.
    pub(super) fn has_revisions(&self) -> bool {
        self.0.iter().any(|row| row.revision.is_some())
    }

    /// Returns whether a newer program installed any migration or set of functions.
    pub(super) fn is_newer(&self) -> bool {
        self.0.iter().any(Applied::is_newer)
    }

    pub(super) fn last_version(&self) -> i32 {
        self.0.iter().map(|row| row.version).max().unwrap_or(0)
    }

    /// Rejects a schema that does not support this program, or whose migrations differ from this program's.
    pub(super) fn check(&self) -> Result<()> {
        let refuse = |why: String| Err(Error::new(ErrorKind::NewerSchema, why));
        if let Some(row) = self.0.iter().find(|row| !row.supports_this_program()) {
            return refuse(row.unsupported());
        }
        for migration in MIGRATIONS {
            let Some(row) = self.0.iter().find(|row| row.version == migration.version) else { continue };
            if row.checksum != checksum(migration.files) {
                return refuse(format!(
                    "migration {} ({}) in the database, applied by vtq {}, does not match the one in vtq {VERSION}: \
                     their checksums differ",
                    migration.version, migration.name, row.vtq_version
                ));
            }
        }
        Ok(())
    }
}

/// Compares versions by their numbers. A pre-release, such as `1.0.0-rc.1`, comes before its release.
fn is_newer(theirs: &str, ours: &str) -> bool {
    let rank = |version: &str| -> (Vec<u64>, bool) {
        let (numbers, pre_release) = version.split_once('-').unwrap_or((version, ""));
        (numbers.split('.').map(|part| part.parse().unwrap_or(0)).collect(), pre_release.is_empty())
    };
    rank(theirs) > rank(ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_compare_by_number() {
        assert!(is_newer("0.10.0", "0.9.9"));
        assert!(!is_newer("0.9.9", "0.10.0"));
        assert!(!is_newer("1.0.0", "1.0.0"));
        assert!(!is_newer("1.0.0-rc.1", "1.0.0"));
        assert!(is_newer("1.0.0", "1.0.0-rc.1"));
    }

    #[test]
    fn migrations_are_numbered_without_gaps() {
        for (position, migration) in MIGRATIONS.iter().enumerate() {
            assert_eq!(migration.version, position as i32 + 1);
        }
    }
}
