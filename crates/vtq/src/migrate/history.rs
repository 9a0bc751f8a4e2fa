//! The table `vtq._migration`, which records what was installed, with which checksum and by which release.

use super::file::checksum;
use crate::error::{Error, ErrorKind, Result};
use crate::sql::call::{self, Caller};
use crate::sql::param::Params;
use crate::sql::{self, MIGRATIONS, install};

/// The version of this library, recorded with everything that it installs.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Key of the advisory lock that migrators take in turn: "vtq_migr" in ASCII.
pub(super) const LOCK: i64 = 0x7674_715f_6d69_6772;

/// The version under which the checksum of vtq's functions is recorded.
pub(super) const FUNCTIONS_VERSION: i32 = 0;

/// The version under which the checksum of the PGMQ functions is recorded. Older releases ignore this row.
pub(super) const PGMQ_VERSION: i32 = -1;

/// Whether a database's schema is up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SchemaState {
    /// The schema is the one that this library needs.
    Current,
    /// The schema is missing or older: `vtq migrate` brings it up to date.
    Behind,
}

pub(super) fn record_sql(version: i32, name: &str, checksum: &str) -> String {
    // No escaping is needed: none of these values is user input.
    format!(
        "\nINSERT INTO vtq._migration (version, name, checksum, vtq_version) \
         VALUES ({version}, '{name}', '{checksum}', '{VERSION}');"
    )
}

pub(super) async fn record<C: Caller>(client: &C, version: i32, name: &str, checksum: &str) -> Result<()> {
    let params: Params<'_> = &[&version, &name, &checksum, &VERSION];
    call::rows(client, "record a migration", install::RECORD_MIGRATION, params).await.map(drop)
}

pub(crate) async fn schema_state<C: Caller>(client: &C) -> Result<SchemaState> {
    let history = History::load(client).await?;
    history.check()?;
    let has_all = MIGRATIONS.iter().all(|migration| history.has(migration.version));
    let has_functions = history.functions().is_some_and(|row| row.checksum == checksum(sql::FUNCTIONS));
    let has_pgmq = history.checksum_of(PGMQ_VERSION).is_none_or(|known| known == checksum(sql::PGMQ));
    Ok(if has_all && has_functions && has_pgmq { SchemaState::Current } else { SchemaState::Behind })
}

/// The rows of `vtq._migration`.
pub(super) struct History(Vec<Applied>);

struct Applied {
    version: i32,
    checksum: String,
    vtq_version: String,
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
            })
        });
        Ok(Self(applied.collect::<Result<_>>()?))
    }

    pub(super) fn has(&self, version: i32) -> bool {
        self.0.iter().any(|row| row.version == version)
    }

    pub(super) fn checksum_of(&self, version: i32) -> Option<&str> {
        self.0.iter().find(|row| row.version == version).map(|row| row.checksum.as_str())
    }

    fn functions(&self) -> Option<&Applied> {
        self.0.iter().find(|row| row.version == FUNCTIONS_VERSION)
    }

    /// Refuses a schema that this library must not touch.
    pub(super) fn check(&self) -> Result<()> {
        let newest = MIGRATIONS.last().map_or(0, |last| last.version);
        let refuse = |why: String| Err(Error::new(ErrorKind::NewerSchema, why));
        if let Some(row) = self.0.iter().find(|row| row.version > newest) {
            return refuse(format!(
                "the database's vtq schema is at version {}, from vtq {}, and this is vtq {VERSION}, which knows version \
                 {newest}: install vtq {} or newer",
                row.version, row.vtq_version, row.vtq_version
            ));
        }
        if let Some(row) = self.functions().filter(|row| is_newer(&row.vtq_version, VERSION)) {
            return refuse(format!(
                "the database's vtq functions are from vtq {}, and this is vtq {VERSION}: install vtq {} or newer",
                row.vtq_version, row.vtq_version
            ));
        }
        for migration in MIGRATIONS {
            let Some(row) = self.0.iter().find(|row| row.version == migration.version) else { continue };
            if row.checksum != checksum(migration.files) {
                return refuse(format!(
                    "migration {} ({}) in the database, applied by vtq {}, is not the one that vtq {VERSION} knows: \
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
        for (place, migration) in MIGRATIONS.iter().enumerate() {
            assert_eq!(migration.version, place as i32 + 1);
        }
    }
}
