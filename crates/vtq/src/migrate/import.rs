//! Imports the queues of a PGMQ installation while its clients keep running.
//!
//! Messages are copied first, and one transaction then switches over, so an interrupted import does not affect clients.
//! Their calls block during that transaction and then use vtq's tables, even from inside a PGMQ function that was
//! already running, because it looks tables up by name.

use std::time::Duration;

use tokio_postgres::GenericClient;

use super::abandon::abandon_sql;
use super::file::run_file;
use super::history::{LOCK, PGMQ_VERSION, forget, is_schema_newer, needs_newer_program};
use super::pgmq;
use crate::client::{CachingClient, Vtq};
use crate::error::{Error, ErrorKind, Result};
use crate::sql::call::{self, Caller};
use crate::sql::{self, import};

const WHAT: &str = "import from PGMQ";
/// The SQLSTATEs of a lock timeout and a deadlock, which mean that a client is using a queue.
const IN_USE: [&str; 2] = ["55P03", "40P01"];
const SETTINGS: &str = "\
SET LOCAL statement_timeout = 0; SET LOCAL check_function_bodies = off; SET LOCAL client_min_messages = warning";
/// Messages that are copied in one transaction.
const BATCH: i32 = 20_000;
/// The delay before the next try, during which the blocked clients run.
const PAUSE: Duration = Duration::from_secs(1);

/// A queue imported from PGMQ.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImportedQueue {
    /// Its PGMQ name.
    pub name: String,
    /// The number of queued messages.
    pub messages: u64,
}

/// The result of an import.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ImportReport {
    /// The queues in order of name.
    pub queues: Vec<ImportedQueue>,
    /// What the application has added to PGMQ, and the remaining manual steps, one sentence each.
    pub remarks: Vec<String>,
}

/// From PGMQ to vtq, or back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Import,
    Undo,
}

impl Direction {
    /// Returns whether there is nothing left to do, or an error if the switch is impossible.
    fn is_done(self, found: PgmqSchema) -> Result<bool> {
        let refuse = |why: &str| Err(Error::new(ErrorKind::Refused, why.to_owned()));
        match (self, found) {
            (Self::Import, PgmqSchema::Theirs) | (Self::Undo, PgmqSchema::Ours { is_imported: true }) => {
                Ok(false)
            }
            (Self::Import, PgmqSchema::Ours { .. }) => Ok(true),
            (Self::Import, PgmqSchema::Nothing) => Err(pgmq_not_found()),
            (Self::Undo, PgmqSchema::Theirs) => Ok(true),
            (Self::Undo, _) => refuse(
                "cannot restore PGMQ: the schema pgmq_before_vtq, in which an import keeps it, does not exist",
            ),
        }
    }
}

/// The contents of schema `pgmq`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PgmqSchema {
    Nothing,
    Theirs,
    Ours { is_imported: bool },
}

impl Vtq {
    /// Imports the queues of a PGMQ installation, with their messages, archives and privileges.
    ///
    /// PGMQ clients keep running while the queued messages are copied. They are then blocked briefly while the remaining
    /// changes are copied, and use vtq afterwards. `patience` limits how long they are blocked while the import waits for
    /// a transaction that uses a queue. After that, the import unblocks them and tries again. `progress` is called with
    /// the number of messages in each copied batch. The original schema is kept as `pgmq_before_vtq`.
    ///
    /// An interrupted call does not affect the clients, and the next call resumes it. If the import is already
    /// complete, the report is empty. Call [`migrate`](Self::migrate) first.
    ///
    /// # Errors
    /// [`ErrorKind::Refused`] if PGMQ is not installed, a vtq queue with the name of a PGMQ queue already has
    /// messages, or the application has added something that cannot be kept. The clients then keep using PGMQ.
    pub async fn import_pgmq(
        &self,
        patience: Duration,
        mut progress: impl FnMut(u64),
    ) -> Result<ImportReport> {
        let mut client = self.session().await?;
        let work = client.begin();
        let answer = match prepare(&mut client, &mut progress).await {
            Ok(()) => switch_with_retries(&mut client, Direction::Import, patience, &mut progress).await,
            Err(error) => Err(error),
        };
        work.end();
        answer
    }

    /// Restores PGMQ's schema with the current contents of its queues, including queues created since the import.
    ///
    /// Messages that vtq's workers have archived go to PGMQ's archives. The queues are removed from vtq, together with
    /// their recorded attempts. `patience` and `progress` are as in [`import_pgmq`](Self::import_pgmq).
    ///
    /// # Errors
    /// [`ErrorKind::Refused`] if nothing was imported, `pgmq_before_vtq` has been dropped, or a queue has dead letters.
    /// Nothing is changed in that case.
    pub async fn undo_import_pgmq(
        &self,
        patience: Duration,
        mut progress: impl FnMut(u64),
    ) -> Result<ImportReport> {
        let mut client = self.session().await?;
        let work = client.begin();
        let answer = switch_with_retries(&mut client, Direction::Undo, patience, &mut progress).await;
        work.end();
        answer
    }

    /// Returns a sentence for each item that the application has added to PGMQ, and that an import keeps.
    ///
    /// It changes nothing, and needs no schema `vtq`.
    ///
    /// # Errors
    /// [`ErrorKind::Refused`] if PGMQ is not installed, or an item cannot be kept. The error names all such items.
    pub async fn review_pgmq_import(&self) -> Result<Vec<String>> {
        let mut client = self.session().await?;
        if Direction::Import.is_done(PgmqSchema::load(&client).await?)? {
            return Ok(Vec::new());
        }
        review(&mut client).await
    }

    /// Returns the queues that [`import_pgmq`](Self::import_pgmq) would import.
    ///
    /// # Errors
    /// As [`import_pgmq`](Self::import_pgmq).
    pub async fn importable_from_pgmq(&self) -> Result<Vec<ImportedQueue>> {
        let client = self.session().await?;
        if Direction::Import.is_done(PgmqSchema::load(&client).await?)? {
            return Ok(Vec::new());
        }
        let names: Vec<String> = call::values(&client, WHAT, import::QUEUES, &[]).await?;
        let counts: Option<String> = call::value(&client, WHAT, import::COUNTS, &[&names]).await?;
        let Some(counts) = counts else { return Ok(Vec::new()) };
        let mut queues = Vec::new();
        for row in call::rows(&client, WHAT, &counts, &[]).await? {
            let messages: i64 = call::column(&row, 1, WHAT)?;
            queues.push(ImportedQueue {
                name: call::column(&row, 0, WHAT)?,
                messages: messages.unsigned_abs(),
            });
        }
        queues.sort_by_key(|queue| queue.name.to_lowercase());
        Ok(queues)
    }
}

impl PgmqSchema {
    async fn load<C: Caller>(client: &C) -> Result<Self> {
        let row = call::row(client, WHAT, import::STATE, &[]).await?;
        let (has_meta, is_ours, is_kept): (bool, bool, bool) =
            (call::column(&row, 0, WHAT)?, call::column(&row, 1, WHAT)?, call::column(&row, 2, WHAT)?);
        Ok(match (is_ours, has_meta) {
            (true, _) => Self::Ours { is_imported: is_kept },
            (false, true) => Self::Theirs,
            (false, false) => Self::Nothing,
        })
    }
}

/// An import installs this program's functions and writes to the tables directly, so it needs this program's schema.
async fn check_not_newer<C: Caller>(client: &C) -> Result<()> {
    match is_schema_newer(client).await? {
        true => Err(needs_newer_program(WHAT)),
        false => Ok(()),
    }
}

fn pgmq_not_found() -> Error {
    Error::new(
        ErrorKind::Refused,
        "the database has no PGMQ to import from: there is no table pgmq.meta".to_owned(),
    )
}

/// Lists the application's additions, in a transaction that is rolled back.
async fn review(client: &mut CachingClient) -> Result<Vec<String>> {
    let db = |error: tokio_postgres::Error| Error::db(WHAT, &error);
    let tx = client.start_transaction().await.map_err(db)?;
    run(&tx, SETTINGS).await?;
    install_tools(&tx).await?;
    let remarks = call::values(&tx, WHAT, import::REVIEW, &[&false]).await?;
    tx.rollback().await.map_err(db)?;
    Ok(remarks)
}

/// Copies the current messages while PGMQ's clients keep running. Each batch is a transaction, and continues after the
/// last one, even if an earlier call copied that.
async fn prepare(client: &mut CachingClient, progress: &mut impl FnMut(u64)) -> Result<()> {
    let db = |error: tokio_postgres::Error| Error::db(WHAT, &error);
    if Direction::Import.is_done(PgmqSchema::load(client).await?)? {
        return Ok(());
    }
    check_not_newer(client).await?;
    review(client).await?;
    let names: Vec<String> = call::values(client, WHAT, import::QUEUES, &[]).await?;
    for name in &names {
        let mut is_prepared = false;
        loop {
            let tx = client.start_transaction().await.map_err(db)?;
            run(&tx, &format!("{SETTINGS}; {}", abandon_sql())).await?;
            install_tools(&tx).await?;
            if !is_prepared {
                call::rows(&tx, WHAT, import::PREPARE_QUEUE, &[name]).await?;
                is_prepared = true;
            }
            let copied: i64 = call::value(&tx, WHAT, import::COPY_BATCH, &[name, &BATCH]).await?;
            run(&tx, import::DROP_TOOLS).await?;
            tx.commit().await.map_err(db)?;
            progress(copied.unsigned_abs());
            if copied < i64::from(BATCH) {
                break;
            }
        }
    }
    Ok(())
}

/// Repeats [`switch`] until it gets its locks, and lets PGMQ's clients run between tries.
async fn switch_with_retries(
    client: &mut CachingClient,
    direction: Direction,
    patience: Duration,
    progress: &mut impl FnMut(u64),
) -> Result<ImportReport> {
    loop {
        match switch(client, direction, patience, progress).await {
            Err(error) if error.code().is_some_and(|code| IN_USE.contains(&code)) => {
                tracing::warn!(
                    "timed out waiting for a client that is using a queue; unblocking the other clients before trying again"
                );
                tokio::time::sleep(PAUSE).await;
            }
            answer => return answer,
        }
    }
}

/// Switches the clients from PGMQ to vtq or back, in one transaction.
async fn switch(
    client: &mut CachingClient,
    direction: Direction,
    patience: Duration,
    progress: &mut impl FnMut(u64),
) -> Result<ImportReport> {
    let db = |error: tokio_postgres::Error| Error::db(WHAT, &error);
    let tx = client.start_transaction().await.map_err(db)?;
    tx.batch_execute(&abandon_sql()).await.map_err(db)?;
    call::rows(&tx, WHAT, "SELECT pg_advisory_xact_lock($1)", &[&LOCK]).await?;
    if direction.is_done(PgmqSchema::load(&tx).await?)? {
        return Ok(ImportReport::default());
    }
    check_not_newer(&tx).await?;
    let settings =
        format!("SET LOCAL lock_timeout = {}; {SETTINGS}", patience.as_millis().clamp(1, 3_600_000));
    tx.batch_execute(&settings).await.map_err(db)?;
    let report = match direction {
        Direction::Import => take_over(&tx).await?,
        Direction::Undo => restore(&tx, progress).await?,
    };
    run(&tx, import::DROP_TOOLS).await?;
    tx.commit().await.map_err(db)?;
    Ok(report)
}

async fn take_over<C: GenericClient>(tx: &C) -> Result<ImportReport> {
    lock(tx, import::LOCK).await?;
    let listed = call::values(tx, WHAT, import::QUEUES, &[]).await?;
    install_tools(tx).await?;
    let mut remarks: Vec<String> = call::values(tx, WHAT, import::REVIEW, &[&false]).await?;
    run(tx, import::RENAME_SCHEMA).await?;
    run(tx, import::MOVE_TYPES).await?;
    pgmq::install_files(tx).await?;
    run(tx, import::RETURN_OWN_OBJECTS).await?;
    run(tx, import::DROP_EXTENSION).await?;
    run(tx, import::COPY_SCHEMA_PRIVILEGES).await?;
    let queues = move_all(tx, listed, import::TAKE_QUEUE, &mut |_| ()).await?;
    run(tx, import::TAKE_SETTINGS).await?;
    let left_behind: Vec<String> = call::values(tx, WHAT, import::LEFT_BEHIND, &[]).await?;
    remarks.extend(left_behind);
    Ok(ImportReport { queues, remarks })
}

async fn restore<C: GenericClient>(tx: &C, progress: &mut impl FnMut(u64)) -> Result<ImportReport> {
    lock(tx, import::LOCK_IMPORTED).await?;
    install_tools(tx).await?;
    call::rows(tx, WHAT, import::REVIEW, &[&true]).await?;
    run(tx, import::CHANGE_BACK).await?;
    run(tx, import::MOVE_TYPES_BACK).await?;
    run(tx, import::RETURN_OWN_OBJECTS_BACK).await?;
    let listed = call::values(tx, WHAT, import::IMPORTED_QUEUES, &[]).await?;
    let queues = move_all(tx, listed, import::RESTORE_QUEUE, progress).await?;
    run(tx, import::RESTORE_SETTINGS).await?;
    run(tx, import::DROP_IMPORTED).await?;
    forget(tx, PGMQ_VERSION).await?;
    Ok(ImportReport { queues, remarks: Vec::new() })
}

/// Locks the queues until the transaction ends. `list` is the query that builds the LOCK statement.
async fn lock<C: GenericClient>(tx: &C, list: &str) -> Result<()> {
    run(tx, import::LOCK_LIST).await?;
    let statement: Option<String> = call::value(tx, WHAT, list, &[]).await?;
    match statement {
        Some(statement) => run(tx, &statement).await,
        None => Ok(()),
    }
}

async fn move_all<C: GenericClient>(
    tx: &C,
    names: Vec<String>,
    one: &str,
    progress: &mut impl FnMut(u64),
) -> Result<Vec<ImportedQueue>> {
    let mut queues = Vec::new();
    for name in names {
        let messages: i64 = call::value(tx, WHAT, one, &[&name]).await?;
        progress(messages.unsigned_abs());
        queues.push(ImportedQueue { name, messages: messages.unsigned_abs() });
    }
    Ok(queues)
}

async fn run<C: GenericClient>(tx: &C, statements: &str) -> Result<()> {
    tx.batch_execute(statements).await.map_err(|error| Error::db(WHAT, &error))
}

/// Installs the import functions into the session's temporary schema, with the layer's functions that they need.
async fn install_tools<C: GenericClient>(client: &C) -> Result<()> {
    for file in sql::PGMQ.iter().filter(|file| matches!(file.name, "pgmq/name" | "pgmq/additions")) {
        run_file(client, file.name, &file.text.replace("pgmq.", "pg_temp.")).await?;
    }
    for file in sql::IMPORT {
        run_file(client, file.name, file.text).await?;
    }
    Ok(())
}
