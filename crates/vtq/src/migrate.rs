//! Installs `sql/` in a database: the baseline if the database is new, each migration once, and the functions whenever
//! they have changed. `step.rs` has the transactions of an upgrade, and `runner.rs` their order.

mod abandon;
mod digest;
mod file;
pub(crate) mod functions;
mod history;
pub(crate) mod import;
mod limits;
mod old_workers;
mod options;
mod owner;
mod pgmq;
mod report;
mod revision;
mod runner;
mod script;
mod step;
mod tables;
mod waits;

use self::file::checksum;
pub use self::history::SchemaState;
use self::history::{FUNCTIONS_VERSION, PGMQ_VERSION, record_sql};
pub(crate) use self::history::{VERSION, is_schema_newer, schema_state};
pub use self::options::MigrateOptions;
pub use self::report::MigrateReport;
use self::revision::REVISION;
use self::runner::Runner;
use crate::client::Vtq;
use crate::error::{Error, ErrorKind, Result};
use crate::shards::merge::merged;
use crate::sql::call::{self, Caller};
use crate::sql::{self, MIGRATIONS, Migration, SCHEMA_FILE, install};

impl Vtq {
    /// Installs or upgrades the vtq schema, while the queues stay in use.
    ///
    /// It is idempotent and safe to run concurrently, and continues an interrupted upgrade. The role needs only CREATE
    /// on the database, or an empty schema `vtq` that it owns.
    ///
    /// It also repairs what a restore, a cutover or a manual change has broken: the record of migrations, missing
    /// tables and functions, queues missing from the catalogue, and the ids of new messages.
    ///
    /// If a newer vtq has migrated the database and still supports this one, only the queues are repaired, by the
    /// database's own functions. Older functions are never installed.
    ///
    /// # Errors
    /// [`ErrorKind::NewerSchema`] if the schema no longer supports this library, or a released migration differs from
    /// this library's. [`ErrorKind::PermissionDenied`] names the missing GRANT. [`ErrorKind::Timeout`] names a session
    /// that has blocked the upgrade for ten minutes. [`ErrorKind::Refused`] names the running workers that are older than
    /// the previous release. After an error, the installed functions still work.
    pub async fn migrate(&self) -> Result<MigrateReport> {
        self.migrate_with(&MigrateOptions::new()).await
    }

    /// Like [`migrate`](Self::migrate), but also installs the schema `pgmq` for PGMQ clients.
    ///
    /// From then on, `migrate` keeps that schema up to date too.
    ///
    /// # Errors
    /// As [`migrate`](Self::migrate); [`ErrorKind::Refused`] in a database that has PGMQ itself;
    /// [`ErrorKind::NewerSchema`] if the schema `pgmq` is missing in a database that a newer vtq has migrated.
    pub async fn migrate_with_pgmq(&self) -> Result<MigrateReport> {
        self.migrate_with(&MigrateOptions::new().pgmq(true)).await
    }

    /// Like [`migrate`](Self::migrate), with options. With shards, it reports what was done in any of them.
    ///
    /// # Errors
    /// As [`migrate_with_pgmq`](Self::migrate_with_pgmq).
    pub async fn migrate_with(&self, options: &MigrateOptions) -> Result<MigrateReport> {
        let mut reports = Vec::new();
        for (position, shard) in self.shards().iter().enumerate() {
            reports.push(
                shard.migrate_one(options).await.map_err(|error| self.with_shard_number(position, error))?,
            );
        }
        Ok(merged(reports))
    }

    async fn migrate_one(&self, options: &MigrateOptions) -> Result<MigrateReport> {
        let mut runner = Runner::connect(self, options).await?;
        match runner.run().await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                Err(name_missing_privilege(runner.client(), error).await)
            }
            answer => answer,
        }
    }

    /// Returns whether the database's schema supports this library. With shards, all of them must.
    ///
    /// # Errors
    /// As [`migrate`](Self::migrate).
    pub async fn schema_state(&self) -> Result<SchemaState> {
        let mut state = SchemaState::Current;
        for (position, shard) in self.shards().iter().enumerate() {
            let client = shard.client().await?;
            let found = client.bounded("look up the schema", schema_state(&*client)).await;
            if found.map_err(|error| self.with_shard_number(position, error))? == SchemaState::Behind {
                state = SchemaState::Behind;
            }
        }
        Ok(state)
    }

    /// Returns whether [`migrate`](Self::migrate) would repair a function of a current schema. For the CLI.
    #[doc(hidden)]
    pub async fn has_changed_functions(&self) -> Result<bool> {
        for shard in self.shards().iter() {
            let client = shard.client().await?;
            if !is_schema_newer(&*client).await? && !functions::changed(&*client).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns all of the SQL that [`migrate`](Self::migrate) runs on an empty database, to read or to run by hand.
    ///
    /// The script begins and commits a transaction, so do not run it inside another one.
    pub fn schema_sql() -> String {
        let files = MIGRATIONS.iter().flat_map(Migration::files_for_new_database).chain(sql::FUNCTIONS);
        let mut text = String::from("BEGIN;\nSET LOCAL check_function_bodies = off;\n\n");
        let mut texts = vec![SCHEMA_FILE.text, install::BOOTSTRAP, install::ADD_REVISION_COLUMNS];
        texts.extend(files.map(|file| file.text));
        text.push_str(&texts.join("\n"));
        text.push_str(&format!("\n{}\n", functions::verification_sql(sql::FUNCTIONS)));
        for migration in MIGRATIONS {
            text.push_str(&record_sql(migration.version, migration.name, &checksum(migration.files)));
        }
        text.push_str(&record_sql(FUNCTIONS_VERSION, "functions", &checksum(sql::FUNCTIONS)));
        text.push_str(install::KEEP_INDEX_PARTIAL);
        text.push_str(&format!("\n{}\nCOMMIT;\n", functions::closing_sql()));
        text
    }

    /// Returns a script that upgrades the schema of an earlier release, such as `0.7.0`, or installs it for `none`.
    ///
    /// The script is one statement without a COMMIT, so another migration tool can run it. Unlike
    /// [`migrate`](Self::migrate), it blocks all queues until its transaction ends.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidArgument`] for an unknown release.
    pub fn upgrade_sql(release: &str, options: &MigrateOptions) -> Result<String> {
        script::generate(release, options)
    }

    /// Returns the SQL that [`migrate_with_pgmq`](Self::migrate_with_pgmq) runs in addition to
    /// [`schema_sql`](Self::schema_sql).
    pub fn pgmq_sql() -> String {
        let texts: Vec<&str> = sql::PGMQ.iter().map(|file| file.text).collect();
        format!(
            "BEGIN;\nSET LOCAL check_function_bodies = off;\n\n{}\n{}\n\n{}\n{}{}\nCOMMIT;\n",
            install::require_revision(*REVISION),
            install::CREATE_PGMQ,
            texts.join("\n") + &functions::verification_sql(sql::PGMQ),
            functions::pgmq_closing_sql(),
            record_sql(PGMQ_VERSION, "pgmq", &checksum(sql::PGMQ))
        )
    }
}

/// Rewords a permission error to name the missing GRANT. Returns it unchanged if none is found.
async fn name_missing_privilege<C: Caller>(client: &C, error: Error) -> Error {
    match call::rows(client, "look up the role's privileges", install::MISSING_PRIVILEGE, &[]).await {
        Ok(rows) => match rows.first().and_then(|row| row.try_get(0).ok()) {
            Some(sentence) => error.with_message(sentence),
            None => error,
        },
        Err(_) => error,
    }
}
