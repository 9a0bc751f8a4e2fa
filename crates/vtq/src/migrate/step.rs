//! The steps of a migration. Each is one transaction, which is safe to repeat.
//!
//! A step waits only for its first lock that a send needs. If another one is taken, the step is rolled back. It takes
//! such locks in its last statement, with [`and_commit`]. No step takes locks for each of the queues.

use futures_util::future::{join, join3};
use tokio_postgres::Transaction;

use super::abandon::rows_in_pieces;
use super::file::{checksum, run_file};
use super::history::{FUNCTIONS_VERSION, History, REBUILD_VERSION, forget, needs_newer_program, record};
use super::report::MigrateReport;
use super::revision::REVISION;
use super::tables::{self, Schema};
use super::{functions, old_workers, pgmq};
use crate::error::{Error, Result};
use crate::sql::call;
use crate::sql::param::Params;
use crate::sql::{File, MIGRATIONS, Migration, install};

/// The name of the operation in error messages.
pub(super) const WHAT: &str = "migrate";
const RESTORE_RECORD: &str = "restore the record of migrations";
/// The file with `vtq._table_changes`.
const TABLES_FILE: &str = "core/tables";
/// From this revision, the functions need none of the privileges that `vtq._revoke_retired_privileges` revokes.
pub(super) const RETIRING_REVISION: i32 = 6;
pub(super) const SETTINGS: &str =
    "SET LOCAL check_function_bodies = off; SET LOCAL client_min_messages = warning";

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
    /// Replaces all shared functions at once, so that callers see a single release. It also runs the other migrations, and
    /// lists the queues whose functions are left to rebuild.
    Install,
    RebuildQueue(String),
    /// Drops unused functions, and lists the queues that the catalog has lost.
    CleanUp,
    RestoreQueue(String),
    /// Also completes the installation, and lists the queues.
    RepairCatalog,
    RepairQueue(String),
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
    /// The steps that follow the migrations and the changes of tables.
    pub(super) const CLOSING: [Self; 3] = [Self::Install, Self::CleanUp, Self::RepairCatalog];

    pub(super) fn of_migration(migration: &'static Migration) -> impl Iterator<Item = Self> {
        migration
            .files
            .iter()
            .map(move |file| Self::RunFile(migration, file))
            .chain([Self::Record(migration)])
    }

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
            Self::RebuildQueue(queue) => format!("replace the functions of queue {queue}"),
            Self::CleanUp => "drop unused functions".to_owned(),
            Self::RepairCatalog => "repair the catalog".to_owned(),
            Self::RestoreQueue(queue) | Self::RepairQueue(queue) => format!("repair queue {queue}"),
        }
    }

    /// Completes the sentence "3 of 7 …".
    pub(super) fn progress(&self) -> &'static str {
        match self {
            Self::AddColumns { .. } | Self::AddIndex { .. } => "table changes are done",
            Self::RebuildQueue(_) => "queues have their new functions",
            _ => "queues are checked",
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
                    and_commit(tx, run(tx, &format!("LOCK ONLY {table}; {NO_WAIT}; {statement}"))).await?;
                }
            }
            Self::AddIndex { table, index, statement } => {
                return add_index(tx, table, index, statement).await;
            }
            Self::RunFile(migration, file) if file.table().is_some() => {
                tables::create_online(tx, migration, file).await?;
            }
            Self::RunFile(_, file) => and_commit(tx, run_file(tx, file.name, file.text)).await?,
            Self::Record(migration) => {
                if !History::load(tx).await?.has(migration.version) {
                    record(tx, migration.version, migration.name, &checksum(migration.files)).await?;
                }
                report.applied.push((migration.version, migration.name));
            }
            Self::Install => return install(tx, is_pgmq_wanted, report).await,
            Self::RebuildQueue(queue) => repair(tx, install::REBUILD_QUEUE, &[queue], report).await?,
            Self::CleanUp => {
                if !report.is_newer {
                    functions::drop_unused(tx).await?;
                }
                return step_per_queue(tx, install::LOST_QUEUES, Self::RestoreQueue).await;
            }
            Self::RestoreQueue(queue) => repair(tx, install::RESTORE_QUEUE, &[queue], report).await?,
            Self::RepairCatalog => {
                // A role that does not own the schema may run a migration that has nothing to do.
                if !report.is_newer && History::load(tx).await?.has(REBUILD_VERSION) {
                    run(tx, install::RECORD_UNRECORDED_SUCCESSES).await?;
                    forget(tx, REBUILD_VERSION).await?;
                }
                repair(tx, install::REPAIR_CATALOG, &[], report).await?;
                return step_per_queue(tx, install::QUEUES, Self::RepairQueue).await;
            }
            Self::RepairQueue(queue) => {
                let is_rebuilt = report.installed_functions;
                repair(tx, install::REPAIR_QUEUE, &[queue, &is_rebuilt], report).await?;
            }
        }
        Ok(Next::Nothing)
    }
}

/// Sends a statement together with the COMMIT, so that its locks end even if this process freezes or loses its network.
///
/// The statement must send its request on its first poll. After an error, COMMIT rolls back. The chained transaction
/// holds no locks, and the runner ends it.
async fn and_commit<T>(tx: &Transaction<'_>, statement: impl Future<Output = Result<T>>) -> Result<T> {
    let (answer, committed) = join(statement, run(tx, "COMMIT AND CHAIN")).await;
    let answer = answer?;
    committed.map(|()| answer)
}

/// Runs a statement that returns remarks.
async fn repair(
    tx: &Transaction<'_>,
    statement: &str,
    params: Params<'_>,
    report: &mut MigrateReport,
) -> Result<()> {
    report.add_remarks(and_commit(tx, call::values(tx, WHAT, statement, params)).await?);
    Ok(())
}

async fn step_per_queue(tx: &Transaction<'_>, queues: &str, step: fn(String) -> Step) -> Result<Next> {
    let rows = rows_in_pieces(tx, WHAT, queues).await?;
    rows.iter().map(|row| call::column(row, 0, WHAT).map(step)).collect::<Result<_>>().map(Next::Steps)
}

/// Looks up what is installed, and fails if this program must not change it.
async fn inspect(tx: &Transaction<'_>, is_pgmq_wanted: bool) -> Result<(History, Schema, pgmq::Layer)> {
    let (history, schema, layer) =
        join3(History::load(tx), Schema::load(tx), pgmq::Layer::load(tx, is_pgmq_wanted)).await;
    let history = history?;
    history.check()?;
    let (schema, layer) = (schema?, layer?);
    if schema == Schema::Ours && !history.has_our_functions() && !history.is_newer() {
        run(tx, &old_workers::refusal_sql()).await?;
    }
    Ok((history, schema, layer))
}

async fn plan(tx: &Transaction<'_>, is_pgmq_wanted: bool) -> Result<Next> {
    let (history, schema, _) = inspect(tx, is_pgmq_wanted).await?;
    let (mut tables, mut migrations) = (Vec::new(), Vec::new());
    if schema != Schema::Ours || history.is_newer() || !history.has(FUNCTIONS_VERSION) {
        return Ok(Next::Plan { tables, migrations });
    }
    for migration in tables::online_migrations(tx, &history).await? {
        migrations.extend(Step::of_migration(migration));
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
    functions::install_ahead(tx, TABLES_FILE).await?;
    let rows = rows_in_pieces(tx, WHAT, install::TABLE_CHANGES).await?;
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
    let drop = match call::column(&row, 0, WHAT)? {
        Some(true) => return Ok(Next::Nothing),
        // A build was interrupted.
        Some(false) => format!("DROP INDEX {index};"),
        None => String::new(),
    };
    if call::column(&row, 1, WHAT)? {
        return and_commit(tx, run(tx, &format!("{drop}{statement}"))).await.map(|()| Next::Nothing);
    }
    and_commit(tx, run(tx, &drop)).await?;
    Ok(Next::Concurrently(statement.replacen("INDEX", "INDEX CONCURRENTLY IF NOT EXISTS", 1)))
}

async fn install(tx: &Transaction<'_>, is_pgmq_wanted: bool, report: &mut MigrateReport) -> Result<Next> {
    let (history, schema, layer) = inspect(tx, is_pgmq_wanted).await?;
    if history.is_newer() {
        return keep_newer_schema(&history, layer, report).map(|()| Next::Nothing);
    }
    let previous_revision = functions::installed_revision(tx).await?;
    // The record of migrations may be lost while newer functions are still installed.
    if !history.has(FUNCTIONS_VERSION) && previous_revision > *REVISION {
        return Err(needs_newer_program(RESTORE_RECORD));
    }
    let grantees = functions::grantees(tx).await?;
    tables::run_migrations(tx, &history, schema, report).await?;
    report.installed_functions = functions::install_if_changed(tx, &history).await?;
    pgmq::install(tx, &history, layer, report).await?;
    let is_installed = report.installed_functions || report.installed_pgmq;
    if is_installed {
        record(tx, REBUILD_VERSION, "per-queue functions", "").await?;
    } else if !history.has(REBUILD_VERSION) {
        return Ok(Next::Nothing);
    }
    // These statements take locks that other sessions need, so they come last.
    let mut locking = Vec::new();
    if report.installed_functions {
        functions::grant(tx, &grantees).await?;
        tables::grant_new_tables(tx, &history, previous_revision).await?;
        functions::retire_unused(tx).await?;
        if (RETIRING_REVISION..*REVISION).contains(&previous_revision) {
            run(tx, install::REVOKE_RETIRED_PRIVILEGES).await?;
        }
        locking.push(install::PREPARE_QUEUES);
    }
    if report.installed_pgmq {
        locking.push(install::DEFINE_BINDINGS);
    }
    if !locking.is_empty() {
        and_commit(tx, run(tx, &locking.join("; "))).await?;
    }
    // A migration that has installed nothing itself completes an interrupted one.
    report.installed_functions |= !is_installed;
    step_per_queue(tx, install::QUEUES, Step::RebuildQueue).await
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
