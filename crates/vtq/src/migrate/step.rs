//! The steps of a migration. Each is one transaction, which is safe to repeat.
//!
//! A step waits only for its first lock that a send needs. If another one is taken, the step is rolled back.

use tokio_postgres::Transaction;

use super::file::{checksum, run_file};
use super::history::{FUNCTIONS_VERSION, History, needs_newer_program, record};
use super::report::MigrateReport;
use super::revision::REVISION;
use super::tables::{self, Schema};
use super::{functions, pgmq};
use crate::error::{Error, Result};
use crate::sql::call;
use crate::sql::{self, File, LAST_OFFLINE_VERSION, MIGRATIONS, Migration, install};

/// The name of the operation in error messages.
pub(super) const WHAT: &str = "migrate";
const RESTORE_RECORD: &str = "restore the record of migrations";
/// The file with `vtq._table_changes`.
const TABLES_FILE: &str = "core/tables";

/// Sends wait behind a request for an exclusive lock for at most this long.
pub(super) const SHORT_WAIT: &str = "SET LOCAL lock_timeout = '200ms'";
/// The wait for a lock that blocks no send. It exceeds `deadlock_timeout`, after which PostgreSQL cancels an autovacuum.
pub(super) const LONG_WAIT: &str = "SET LOCAL lock_timeout = '2s'";
const NO_WAIT: &str = "SET LOCAL lock_timeout = '1ms'";

#[derive(Clone)]
pub(super) enum Step {
    /// Lists the table changes that are left, and the migrations that can run before the functions are replaced.
    Plan,
    AddColumns {
        table: String,
        statement: String,
    },
    AddIndex {
        table: String,
        index: String,
        statement: String,
    },
    RunFile(&'static Migration, &'static File),
    Record(&'static Migration),
    /// Replaces all functions at once, so that callers see a single release. It also runs the other migrations.
    Install,
    /// Also lists the queues.
    RepairCatalog,
    RepairQueue(String),
    TransferOwnership,
}

/// What a step has left to do.
pub(super) enum Next {
    Nothing,
    /// The step is rolled back.
    Plan {
        tables: Vec<Step>,
        migrations: Vec<Step>,
    },
    Steps(Vec<Step>),
    /// A statement that cannot run in a transaction. The step is repeated afterwards.
    Concurrently(String),
}

impl Step {
    /// Completes the sentence "cannot …".
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Plan => "inspect the schema".to_owned(),
            Self::AddColumns { table, .. } => format!("add columns to {table}"),
            Self::AddIndex { index, .. } => format!("build the index {index}"),
            Self::RunFile(migration, _) | Self::Record(migration) => {
                format!("apply migration {}", migration.version)
            }
            Self::Install => "install the migrations and functions".to_owned(),
            Self::RepairCatalog | Self::TransferOwnership => "repair the catalog".to_owned(),
            Self::RepairQueue(queue) => format!("repair queue {queue}"),
        }
    }

    pub(super) fn table(&self) -> Option<&str> {
        match self {
            Self::AddColumns { table, .. } | Self::AddIndex { table, .. } => Some(table),
            _ => None,
        }
    }

    pub(super) async fn run(
        &self,
        tx: &Transaction<'_>,
        is_pgmq_wanted: bool,
        report: &mut MigrateReport,
    ) -> Result<Next> {
        match self {
            Self::Plan => return plan(tx, is_pgmq_wanted).await,
            Self::AddColumns { table, statement } => {
                if lock_for_change(tx, table).await? {
                    run(tx, &format!("LOCK ONLY {table}; {NO_WAIT}; {statement}")).await?;
                }
            }
            Self::AddIndex { table, index, statement } => {
                return add_index(tx, table, index, statement).await;
            }
            Self::RunFile(_, file) => {
                if !tables::is_present(tx, file).await? {
                    run_file(tx, file.name, file.text).await?;
                }
            }
            Self::Record(migration) => {
                if !History::load(tx).await?.has(migration.version) {
                    record(tx, migration.version, migration.name, &checksum(migration.files)).await?;
                }
                report.applied.push((migration.version, migration.name));
            }
            Self::Install => install(tx, is_pgmq_wanted, report).await?,
            Self::RepairCatalog => {
                report
                    .remarks
                    .extend(call::values::<_, String>(tx, WHAT, install::REPAIR_CATALOG, &[]).await?);
                let queues: Vec<String> = call::values(tx, WHAT, install::QUEUES, &[]).await?;
                return Ok(Next::Steps(queues.into_iter().map(Self::RepairQueue).collect()));
            }
            Self::RepairQueue(queue) => {
                let params: sql::param::Params<'_> = &[queue, &report.installed_functions];
                let remarks = call::values::<_, String>(tx, WHAT, install::REPAIR_QUEUE, params).await?;
                // `Install` may have tried this repair too.
                let new: Vec<_> =
                    remarks.into_iter().filter(|remark| !report.remarks.contains(remark)).collect();
                report.remarks.extend(new);
            }
            Self::TransferOwnership => run(tx, install::TRANSFER_OWNERSHIP).await?,
        }
        Ok(Next::Nothing)
    }
}

async fn plan(tx: &Transaction<'_>, is_pgmq_wanted: bool) -> Result<Next> {
    let history = History::load(tx).await?;
    history.check()?;
    let schema = Schema::load(tx).await?;
    pgmq::Layer::load(tx, is_pgmq_wanted).await?;
    let (mut tables, mut migrations) = (Vec::new(), Vec::new());
    if schema != Schema::Ours || history.is_newer() || !history.has(FUNCTIONS_VERSION) {
        return Ok(Next::Plan { tables, migrations });
    }
    for migration in tables::online_migrations(tx, &history).await? {
        migrations.extend(migration.files.iter().map(|file| Step::RunFile(migration, file)));
        migrations.push(Step::Record(migration));
    }
    if !functions::are_current(tx, &history).await? {
        tables = match table_changes(tx).await {
            // The schema is damaged. `Install` repairs it, and then changes the tables.
            Err(error) if error.is_missing_function() || error.is_missing_relation() => Vec::new(),
            changes => changes?,
        };
    }
    Ok(Next::Plan { tables, migrations })
}

async fn table_changes(tx: &Transaction<'_>) -> Result<Vec<Step>> {
    for file in sql::FUNCTIONS.iter().filter(|file| file.name == TABLES_FILE) {
        functions::install(tx, file).await?;
    }
    let rows = call::rows(tx, WHAT, install::TABLE_CHANGES, &[]).await?;
    let steps = rows.iter().map(|row| {
        let (table, statement) =
            (call::column(row, "relation", WHAT)?, call::column(row, "statement", WHAT)?);
        Ok(match call::column(row, "index", WHAT)? {
            Some(index) => Step::AddIndex { table, index, statement },
            None => Step::AddColumns { table, statement },
        })
    });
    steps.collect()
}

/// Waits for a vacuum or an index build, without blocking sends. Returns `false` if the table was dropped or renamed.
async fn lock_for_change(tx: &Transaction<'_>, table: &str) -> Result<bool> {
    let lock =
        format!("SAVEPOINT lock; {LONG_WAIT}; LOCK {table} IN SHARE UPDATE EXCLUSIVE MODE; {SHORT_WAIT}");
    match run(tx, &lock).await {
        Err(error) if error.is_missing_relation() => run(tx, "ROLLBACK TO lock").await.map(|()| false),
        locked => locked.map(|()| true),
    }
}

async fn add_index(tx: &Transaction<'_>, table: &str, index: &str, statement: &str) -> Result<Next> {
    if !lock_for_change(tx, table).await? {
        return Ok(Next::Nothing);
    }
    let row = call::row(tx, WHAT, install::INDEX_STATE, &[&table, &index]).await?;
    match call::column(&row, 0, WHAT)? {
        Some(true) => return Ok(Next::Nothing),
        // A build was interrupted.
        Some(false) => run(tx, &format!("DROP INDEX {index}")).await?,
        None => {}
    }
    match call::column(&row, 1, WHAT)? {
        true => run(tx, statement).await.map(|()| Next::Nothing),
        false => Ok(Next::Concurrently(statement.replacen("INDEX", "INDEX CONCURRENTLY IF NOT EXISTS", 1))),
    }
}

async fn install(tx: &Transaction<'_>, is_pgmq_wanted: bool, report: &mut MigrateReport) -> Result<()> {
    let history = History::load(tx).await?;
    history.check()?;
    let schema = Schema::load(tx).await?;
    let layer = pgmq::Layer::load(tx, is_pgmq_wanted).await?;
    if history.is_newer() {
        return keep_newer_schema(&history, layer, report);
    }
    // The record of migrations may be lost while newer functions are still installed.
    if !history.has(FUNCTIONS_VERSION) && functions::installed_revision(tx).await? > *REVISION {
        return Err(needs_newer_program(RESTORE_RECORD));
    }
    let grantees = functions::grantees(tx).await?;
    tables::run_migrations(tx, &history, schema, report).await?;
    report.installed_functions = functions::install_if_changed(tx, &history).await?;
    if report.installed_functions {
        functions::grant(tx, &grantees).await?;
        // After an offline migration, a queue may lack a table that the new functions need.
        let is_online = (1..=LAST_OFFLINE_VERSION).all(|version| history.has(version));
        let rebuild = if is_online { install::REBUILD_QUEUES } else { install::REBUILD_AND_REPAIR };
        report.remarks.extend(call::values::<_, String>(tx, WHAT, rebuild, &[]).await?);
        run(tx, install::TRANSFER_OWNERSHIP).await?;
    }
    pgmq::install(tx, &history, layer, report).await?;
    functions::drop_unused(tx, report).await
}

/// Installs nothing. The queues are repaired by the newer functions in the database, from their newer templates.
fn keep_newer_schema(history: &History, layer: pgmq::Layer, report: &mut MigrateReport) -> Result<()> {
    if matches!(layer, pgmq::Layer::Missing { .. }) {
        return Err(needs_newer_program("install the schema pgmq"));
    }
    if !MIGRATIONS.iter().all(|migration| history.has(migration.version)) {
        return Err(needs_newer_program(RESTORE_RECORD));
    }
    (report.version, report.is_newer) = (history.last_version(), true);
    Ok(())
}

pub(super) async fn run(tx: &Transaction<'_>, statements: &str) -> Result<()> {
    tx.batch_execute(statements).await.map_err(|error| Error::db(WHAT, &error))
}
