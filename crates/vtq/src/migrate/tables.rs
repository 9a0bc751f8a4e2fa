//! Creates the schema and its tables: the baseline for a new database, and then each migration that has not run.

use tokio_postgres::GenericClient;

use super::file::{checksum, run_file};
use super::history::{History, record};
use super::report::MigrateReport;
use crate::error::{Error, ErrorKind, Result};
use crate::sql::call::{self, Caller};
use crate::sql::{self, BASELINE_VERSION, MIGRATIONS, Migration, SCHEMA_FILE, install};

/// Creates the schema and the record of migrations, as far as they are missing.
pub(super) async fn create_schema<C: GenericClient>(client: &C, schema: Schema) -> Result<()> {
    let text = match schema {
        Schema::Missing => SCHEMA_FILE.text.to_owned(),
        Schema::Empty | Schema::Ours => SCHEMA_FILE.text.replacen(install::CREATE_SCHEMA, "", 1),
    };
    run_file(client, SCHEMA_FILE.name, &(text + install::BOOTSTRAP)).await
}

/// Brings the tables up to date, and writes down each migration. Those that the baseline stands for are written down
/// too, so that a new database and an upgraded one have the same record.
pub(super) async fn run_migrations<C: GenericClient + Caller>(
    client: &C,
    history: &History,
    schema: Schema,
    report: &mut MigrateReport,
) -> Result<()> {
    let is_new = schema != Schema::Ours;
    if is_new {
        for file in sql::baseline() {
            run_file(client, file.name, file.text).await?;
        }
    }
    for migration in MIGRATIONS {
        let (version, name) = (migration.version, migration.name);
        let is_on_record = history.has(version);
        let run = match is_new && version <= BASELINE_VERSION {
            true => Vec::new(),
            false => apply(client, migration, schema, is_on_record).await?,
        };
        if is_on_record {
            if !run.is_empty() {
                let tables = run.join(", ");
                report.remarks.push(format!("{tables} was missing, and is there again without its rows"));
            }
            continue;
        }
        match is_new || !run.is_empty() {
            true => report.applied.push((version, name)),
            false => report.recorded.push((version, name)),
        }
        record(client, version, name, &checksum(migration.files)).await?;
    }
    Ok(())
}

/// Runs what a database lacks of a migration, and returns the names of what was run.
///
/// A table is created if it is missing, also when the record says that it is there. Any other step runs if the record
/// does not know it, and the schema does not show that it has run.
async fn apply<C: GenericClient + Caller>(
    client: &C,
    migration: &Migration,
    schema: Schema,
    is_on_record: bool,
) -> Result<Vec<&'static str>> {
    let what = "migrate";
    let mut run = Vec::new();
    for file in migration.files {
        let has_run = match file.table() {
            Some(table) => call::value(client, what, install::HAS_TABLE, &[&table]).await?,
            None => is_on_record || (schema == Schema::Ours && is_there(client, migration).await?),
        };
        if !has_run {
            run_file(client, file.name, file.text).await?;
            run.push(file.table().unwrap_or(file.name));
        }
    }
    Ok(run)
}

async fn is_there<C: Caller>(client: &C, migration: &Migration) -> Result<bool> {
    call::value(client, "look up the schema", &format!("SELECT {}", migration.is_there), &[]).await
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
        let what = "look up the schema";
        let row = call::row(client, what, install::SCHEMA, &[]).await?;
        let (exists, is_ours): (bool, bool) = (call::column(&row, 0, what)?, call::column(&row, 1, what)?);
        let table: Option<String> = call::column(&row, 2, what)?;
        let function: Option<String> = call::column(&row, 3, what)?;
        match (exists, is_ours, table.or(function)) {
            (false, ..) => Ok(Self::Missing),
            (true, true, _) => Ok(Self::Ours),
            (true, false, None) => Ok(Self::Empty),
            (true, false, Some(theirs)) => Err(Error::new(
                ErrorKind::Refused,
                format!(
                    "the database has a schema vtq that is not from vtq: it holds {theirs}. Give it another name: \
                     ALTER SCHEMA vtq RENAME TO ...; or, if nobody needs it, DROP SCHEMA vtq CASCADE;"
                ),
            )),
        }
    }
}
