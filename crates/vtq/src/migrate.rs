//! Installs `sql/` in a database: the baseline if the database is new, each migration once, and the functions whenever
//! they have changed.

mod file;
pub(crate) mod functions;
mod history;
pub(crate) mod import;
mod pgmq;
mod report;
mod tables;

use tokio_postgres::Transaction;

use self::file::checksum;
pub use self::history::SchemaState;
use self::history::{FUNCTIONS_VERSION, History, LOCK, PGMQ_VERSION, record_sql};
pub(crate) use self::history::{VERSION, schema_state};
pub use self::report::MigrateReport;
use self::tables::{Schema, run_migrations};
use crate::connect::{NamingClient, Vtq};
use crate::error::{Error, ErrorKind, Result};
use crate::shards::merge::merged;
use crate::sql::call::{self, Caller};
use crate::sql::param::Params;
use crate::sql::{self, MIGRATIONS, Migration, SCHEMA_FILE, install};

/// The name of the operation in error messages.
const WHAT: &str = "migrate";

impl Vtq {
    /// Brings the database's schema up to what this library works with, in one transaction.
    ///
    /// It is idempotent and safe to run concurrently: callers take turns, and the later ones find nothing to do. The
    /// role needs only CREATE on the database, or an empty schema `vtq` that it owns.
    ///
    /// It also repairs what a restore, a cutover or a manual change has broken: the record of migrations, missing
    /// tables and functions, queues missing from the catalogue, and the ids of new messages.
    ///
    /// # Errors
    /// [`ErrorKind::NewerSchema`] when a newer vtq has migrated the database, or a released migration differs from this
    /// library's; [`ErrorKind::PermissionDenied`], with the GRANT that is missing. Nothing is changed then.
    pub async fn migrate(&self) -> Result<MigrateReport> {
        self.bring_up_to_date(false).await
    }

    /// Does what [`migrate`](Self::migrate) does, and installs the schema `pgmq`, which PGMQ's clients work with.
    ///
    /// From then on, `migrate` keeps that schema up to date too.
    ///
    /// # Errors
    /// As [`migrate`](Self::migrate); [`ErrorKind::Refused`] in a database that has PGMQ itself.
    pub async fn migrate_with_pgmq(&self) -> Result<MigrateReport> {
        self.bring_up_to_date(true).await
    }

    /// Migrates each database, also those that are yet to join as shards, and reports what was done in any of them.
    async fn bring_up_to_date(&self, is_pgmq_wanted: bool) -> Result<MigrateReport> {
        let mut reports = Vec::new();
        for (place, shard) in self.shards().iter().enumerate() {
            reports.push(shard.migrate_one(is_pgmq_wanted).await.map_err(|error| self.blame(place, error))?);
        }
        Ok(merged(reports))
    }

    async fn migrate_one(&self, is_pgmq_wanted: bool) -> Result<MigrateReport> {
        // Use a connection outside the pool: waiting for another migrator or a lock may exceed the statement limit.
        let mut client = self.session().await?;
        let work = client.begin();
        let answer = match migrate(&mut client, is_pgmq_wanted).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                Err(name_missing_right(&client, error).await)
            }
            answer => answer,
        };
        work.end();
        answer
    }

    /// Returns whether the database's schema is the one that this library needs.
    ///
    /// # Errors
    /// As [`migrate`](Self::migrate).
    pub async fn schema_state(&self) -> Result<SchemaState> {
        for shard in self.shards() {
            let client = shard.client().await?;
            if client.bounded("look up the schema", schema_state(&*client)).await? == SchemaState::Behind {
                return Ok(SchemaState::Behind);
            }
        }
        Ok(SchemaState::Current)
    }

    /// Returns all of the SQL that [`migrate`](Self::migrate) runs on an empty database, to read or to run by hand.
    pub fn schema_sql() -> String {
        let files = MIGRATIONS.iter().flat_map(Migration::files_for_new_database).chain(sql::FUNCTIONS);
        let mut text = String::from("BEGIN;\nSET LOCAL check_function_bodies = off;\n\n");
        let mut texts = vec![SCHEMA_FILE.text, install::BOOTSTRAP];
        texts.extend(files.map(|file| file.text));
        text.push_str(&texts.join("\n"));
        for migration in MIGRATIONS {
            text.push_str(&record_sql(migration.version, migration.name, &checksum(migration.files)));
        }
        text.push_str(&record_sql(FUNCTIONS_VERSION, "functions", &checksum(sql::FUNCTIONS)));
        text.push_str(&format!("\n{};\nCOMMIT;\n", install::CLOSE));
        text
    }

    /// Returns the SQL that [`migrate_with_pgmq`](Self::migrate_with_pgmq) runs after that of
    /// [`schema_sql`](Self::schema_sql).
    pub fn pgmq_sql() -> String {
        let texts: Vec<&str> = sql::PGMQ.iter().map(|file| file.text).collect();
        format!(
            "BEGIN;\nSET LOCAL check_function_bodies = off;\n\n{}\n\n{}{}\nCOMMIT;\n",
            install::CREATE_PGMQ,
            texts.join("\n"),
            record_sql(PGMQ_VERSION, "pgmq", &checksum(sql::PGMQ))
        )
    }
}

/// The steps of a migration, in one transaction.
async fn migrate(client: &mut NamingClient, is_pgmq_wanted: bool) -> Result<MigrateReport> {
    let mut tx = client.start_transaction().await.map_err(failed)?;
    call::rows(&tx, WHAT, "SELECT pg_advisory_xact_lock($1)", &[&LOCK]).await?;

    // 1. The current state.
    let history = History::load(&tx).await?;
    history.check()?;
    let schema = Schema::load(&tx).await?;
    let layer = pgmq::Layer::load(&tx, is_pgmq_wanted).await?;
    let runners: Vec<String> = call::values(&tx, WHAT, install::RUNNERS, &[]).await?;

    // 2. The tables of the catalogue.
    let mut report = MigrateReport::new(MIGRATIONS.last().map_or(0, |last| last.version));
    let settings = "SET LOCAL check_function_bodies = off; SET LOCAL client_min_messages = warning";
    tx.batch_execute(settings).await.map_err(failed)?;
    run_migrations(&tx, &history, schema, &mut report).await?;

    // 3. The functions, including each queue's own.
    report.installed_functions = functions::install_if_changed(&tx, &history).await?;
    let params: Params<'_> = &[&report.installed_functions];
    report.remarks.extend(call::values::<_, String>(&tx, WHAT, install::REPAIR, params).await?);
    tx.batch_execute(install::HAND_OVER).await.map_err(failed)?;
    if report.installed_functions {
        report.remarks.extend(grant_all_functions(&mut tx, &runners).await?);
    }

    // 4. The schema for PGMQ's clients.
    pgmq::install(&tx, &history, layer, &mut report).await?;
    tx.commit().await.map_err(failed)?;
    Ok(report)
}

/// Grants these roles EXECUTE on the new functions too, and returns a remark for each grant that failed.
async fn grant_all_functions(tx: &mut Transaction<'_>, roles: &[String]) -> Result<Vec<String>> {
    let mut remarks = Vec::new();
    for role in roles {
        let grant = format!("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA vtq TO {role}");
        // The GRANT fails if the schema has functions of other owners. A savepoint keeps that from aborting the migration.
        let step = tx.transaction().await.map_err(failed)?;
        if step.batch_execute(&grant).await.is_ok() {
            step.commit().await.map_err(failed)?;
        } else {
            step.rollback().await.map_err(failed)?;
            remarks.push(format!("role {role} may not run all functions yet: {grant};"));
        }
    }
    Ok(remarks)
}

fn failed(error: tokio_postgres::Error) -> Error {
    Error::db(WHAT, &error)
}

/// Rewords a permission error to name the missing GRANT. Returns it unchanged if none is found.
async fn name_missing_right<C: Caller>(client: &C, error: Error) -> Error {
    match call::rows(client, "look up the rights of the role", install::MISSING_RIGHT, &[]).await {
        Ok(rows) => match rows.first().and_then(|row| row.try_get(0).ok()) {
            Some(sentence) => error.reworded(sentence),
            None => error,
        },
        Err(_) => error,
    }
}
