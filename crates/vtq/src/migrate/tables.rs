//! Creates the schema and its tables: the baseline for a new database, and then each migration that has not run.

use tokio_postgres::GenericClient;

use super::file::{checksum, run_file};
use super::functions;
use super::history::{History, record};
use super::report::MigrateReport;
use crate::error::{Error, ErrorKind, Result};
use crate::sql::call::{self, Caller};
use crate::sql::{
    BASELINE_VERSION, File, LAST_GRANTING_VERSION, LAST_OFFLINE_VERSION, MIGRATIONS, Migration, SCHEMA_FILE,
    install,
};

const WHAT: &str = "look up the schema";
/// The file with `vtq._access_statements`.
const SHARED_TABLES_FILE: &str = "core/shared_tables";

/// Brings the tables of the catalogue up to date, and records each migration.
pub(super) async fn run_migrations<C: GenericClient + Caller>(
    client: &C,
    history: &History,
    schema: Schema,
    report: &mut MigrateReport,
) -> Result<()> {
    if !history.has(1) {
        create_schema(client, schema).await?;
    }
    if !history.has_revisions() {
        client
            .batch_execute(install::ADD_REVISION_COLUMNS)
            .await
            .map_err(|error| Error::db("migrate", &error))?;
    }
    let tables = MissingTables::load(client).await?;
    let mut is_table_missing =
        MIGRATIONS[..BASELINE_VERSION as usize].iter().any(|migration| tables.has_one_of(migration));
    for migration in MIGRATIONS {
        let Migration { version, name, .. } = *migration;
        // A recreated table has only its first columns. Later migrations are idempotent, and add the others again.
        let must_repeat = is_table_missing && version > BASELINE_VERSION;
        if history.has(version) {
            if tables.has_one_of(migration) {
                let restored = restore_tables(client, migration).await?;
                is_table_missing |= restored.is_some();
                report.remarks.extend(restored);
            }
            if must_repeat {
                catch_up(client, migration, "false").await?;
            }
            continue;
        }
        if schema != Schema::Ours {
            for file in migration.files_for_new_database() {
                run_file(client, file.name, file.text).await?;
            }
            report.applied.push((version, name));
        } else if catch_up(client, migration, if must_repeat { "false" } else { migration.is_there }).await? {
            report.applied.push((version, name));
        } else {
            report.recorded.push((version, name));
        }
        record(client, version, name, &checksum(migration.files)).await?;
    }
    Ok(())
}

/// Returns the migrations that are missing and can run before the functions are replaced.
///
/// The schema decides, because a logical subscriber can receive the publisher's record of a migration.
pub(super) async fn online_migrations<C: Caller>(
    client: &C,
    history: &History,
) -> Result<Vec<&'static Migration>> {
    let (offline, online) = MIGRATIONS.split_at(LAST_OFFLINE_VERSION as usize);
    let tables = MissingTables::load(client).await?;
    if offline.iter().any(|migration| !history.has(migration.version) || tables.has_one_of(migration)) {
        return Ok(Vec::new());
    }
    let conditions: Vec<_> = online.iter().map(|migration| migration.is_there).collect();
    let are_there: Vec<bool> =
        call::value(client, WHAT, &format!("SELECT ARRAY[{}]", conditions.join(", ")), &[]).await?;
    let mut missing = Vec::new();
    for (migration, is_there) in online.iter().zip(are_there) {
        let lacks_table = tables.has_one_of(migration);
        // `run_migrations` restores the tables of a recorded migration. Later ones wait, because they may alter them.
        if lacks_table && history.has(migration.version) {
            break;
        }
        if lacks_table || !is_there {
            missing.push(migration);
        }
    }
    Ok(missing)
}

/// Creates the table of a file of `sql/schema/` if it is missing.
///
/// The previous release's functions may be in use, so no privilege is revoked.
pub(super) async fn create_online<C: GenericClient + Caller>(
    client: &C,
    migration: &Migration,
    file: &File,
) -> Result<()> {
    create_if_missing(client, migration, file, &file.text.replace(install::EARLY_REVOKE, "")).await.map(drop)
}

/// Returns whether the file creates a table that was missing. `text` is run in place of the file's own.
async fn create_if_missing<C: GenericClient + Caller>(
    client: &C,
    migration: &Migration,
    file: &File,
    text: &str,
) -> Result<bool> {
    let Some(table) = file.table() else { return Ok(false) };
    if has_table(client, table).await? {
        return Ok(false);
    }
    run_file(client, file.name, text).await?;
    if migration.version > LAST_GRANTING_VERSION {
        run_file(client, file.name, "SAVEPOINT access").await?;
        functions::install_ahead(client, SHARED_TABLES_FILE).await?;
        let statements: Vec<String> =
            call::values(client, WHAT, install::ACCESS_STATEMENTS, &[&vec![table]]).await?;
        run_file(
            client,
            file.name,
            &format!("ROLLBACK TO access; RELEASE access; {}", statements.join("; ")),
        )
        .await?;
    }
    Ok(true)
}

/// Gives the tables that the previous functions did not know to the roles that those functions have granted since.
pub(super) async fn grant_new_tables<C: GenericClient + Caller>(
    client: &C,
    history: &History,
    previous_revision: i32,
) -> Result<()> {
    let tables: Vec<_> = MIGRATIONS
        .iter()
        .filter(|migration| migration.version > LAST_GRANTING_VERSION)
        .filter(|migration| history.is_applied_after(migration.version, previous_revision))
        .flat_map(|migration| migration.files.iter().filter_map(File::table))
        .collect();
    let statements: Vec<String> = call::values(client, WHAT, install::ACCESS_STATEMENTS, &[&tables]).await?;
    run_file(client, SHARED_TABLES_FILE, &statements.join("; ")).await
}

/// Creates the schema and the record of migrations, as far as they are missing.
async fn create_schema<C: GenericClient>(client: &C, schema: Schema) -> Result<()> {
    let text = match schema {
        Schema::Missing => SCHEMA_FILE.text.to_owned(),
        Schema::Empty | Schema::Ours => SCHEMA_FILE.text.replacen(install::CREATE_SCHEMA, "", 1),
    };
    run_file(client, SCHEMA_FILE.name, &(text + install::BOOTSTRAP)).await
}

/// Runs a migration that is not on record, and returns whether anything was left to do. A restore may have lost the
/// record, so steps whose effect is already in the schema are skipped: tables that exist, and the other files if the SQL
/// condition `is_there` is true.
async fn catch_up<C: GenericClient + Caller>(
    client: &C,
    migration: &Migration,
    is_there: &str,
) -> Result<bool> {
    let mut has_run = false;
    // The condition is evaluated only once, because running the first file makes it true.
    let mut was_there = None;
    for file in migration.files {
        if file.table().is_some() {
            has_run |= create_if_missing(client, migration, file, file.text).await?;
            continue;
        }
        let is_there: bool = match was_there {
            Some(was_there) => was_there,
            None => *was_there.insert(call::value(client, WHAT, &format!("SELECT {is_there}"), &[]).await?),
        };
        if !is_there {
            run_file(client, file.name, file.text).await?;
            has_run = true;
        }
    }
    Ok(has_run)
}

/// Creates those tables of a migration on record that have been dropped since, and returns a remark if there were any.
async fn restore_tables<C: GenericClient + Caller>(
    client: &C,
    migration: &Migration,
) -> Result<Option<String>> {
    let mut restored = Vec::new();
    for file in migration.files {
        if create_if_missing(client, migration, file, file.text).await? {
            restored.extend(file.table());
        }
    }
    let tables = restored.join(", ");
    Ok((!restored.is_empty()).then(|| format!("{tables} was missing and has been recreated empty")))
}

/// The shared tables that the database lacks.
struct MissingTables(Vec<String>);

impl MissingTables {
    async fn load<C: Caller>(client: &C) -> Result<Self> {
        let tables: Vec<_> =
            MIGRATIONS.iter().flat_map(|migration| migration.files).filter_map(File::table).collect();
        call::values(client, WHAT, install::MISSING_TABLES, &[&tables]).await.map(Self)
    }

    fn has_one_of(&self, migration: &Migration) -> bool {
        migration
            .files
            .iter()
            .filter_map(File::table)
            .any(|table| self.0.iter().any(|missing| missing == table))
    }
}

async fn has_table<C: Caller>(client: &C, table: &str) -> Result<bool> {
    call::value(client, WHAT, install::HAS_TABLE, &[&table]).await
}

/// The state of the schema `vtq` before a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Schema {
    Missing,
    Empty,
    Ours,
}

impl Schema {
    /// Queries the state, and fails if the schema `vtq` belongs to another application.
    pub(super) async fn load<C: Caller>(client: &C) -> Result<Self> {
        let row = call::row(client, WHAT, install::SCHEMA, &[]).await?;
        let (exists, is_ours): (bool, bool) = (call::column(&row, 0, WHAT)?, call::column(&row, 1, WHAT)?);
        let table: Option<String> = call::column(&row, 2, WHAT)?;
        let function: Option<String> = call::column(&row, 3, WHAT)?;
        match (exists, is_ours, table.or(function)) {
            (false, ..) => Ok(Self::Missing),
            (true, true, _) => Ok(Self::Ours),
            (true, false, None) => Ok(Self::Empty),
            (true, false, Some(theirs)) => Err(Error::new(
                ErrorKind::Refused,
                format!(
                    "the database has a schema vtq that vtq did not create: it contains {theirs}. Rename it with \
                 ALTER SCHEMA vtq RENAME TO ...; or, if it is unused, run DROP SCHEMA vtq CASCADE;"
                ),
            )),
        }
    }
}
