//! The PGMQ-compatible functions in schema `pgmq`. They are installed on request, and kept up to date from then on.

use tokio_postgres::GenericClient;

use super::file::{PGMQ_CHECKSUM, run_file};
use super::functions;
use super::history::{History, PGMQ_VERSION, forget, record};
use super::report::MigrateReport;
use crate::error::{Error, ErrorKind, Result};
use crate::sql::call::{self, Caller};
use crate::sql::{self, install};

/// What a migration has to do in schema `pgmq`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layer {
    /// The functions are neither installed nor requested.
    Unwanted,
    /// The functions are requested, and the schema is missing or empty.
    Missing { has_schema: bool },
    /// vtq's functions are installed.
    Ours,
}

impl Layer {
    /// Queries the state of the schema, and fails if installing would collide with the real PGMQ.
    pub(super) async fn load<C: Caller>(client: &C, is_wanted: bool) -> Result<Self> {
        let what = "look up the schema pgmq";
        let row = call::row(client, what, install::PGMQ, &[]).await?;
        let (has_schema, is_ours): (bool, bool) =
            (call::column(&row, 0, what)?, call::column(&row, 1, what)?);
        let theirs: Option<String> = call::column(&row, 2, what)?;
        match (is_ours, theirs) {
            (true, _) => Ok(Self::Ours),
            (false, _) if !is_wanted => Ok(Self::Unwanted),
            (false, None) => Ok(Self::Missing { has_schema }),
            (false, Some(theirs)) => Err(Error::new(
                ErrorKind::Refused,
                format!(
                    "PGMQ is installed in schema pgmq ({theirs}), so vtq cannot install its functions there. \
                     Run `vtq import pgmq` to import its queues and messages"
                ),
            )),
        }
    }
}

/// Installs the shared functions, if they or vtq's functions have changed, and updates the report.
pub(super) async fn install<C: GenericClient + Caller>(
    client: &C,
    history: &History,
    layer: Layer,
    report: &mut MigrateReport,
) -> Result<()> {
    match layer {
        Layer::Unwanted if history.has(PGMQ_VERSION) => {
            // The schema was dropped.
            return forget(client, PGMQ_VERSION).await;
        }
        Layer::Unwanted => return Ok(()),
        Layer::Ours
            if !report.installed_functions && history.checksum_of(PGMQ_VERSION) == Some(&PGMQ_CHECKSUM) =>
        {
            return Ok(());
        }
        Layer::Missing { has_schema: false } => run_file(client, "pgmq", install::CREATE_PGMQ).await?,
        Layer::Missing { .. } | Layer::Ours => {}
    }
    install_files(client).await?;
    report.installed_pgmq = true;
    Ok(())
}

/// Installs the functions into an existing schema `pgmq`, and records their checksum.
pub(super) async fn install_files<C: GenericClient + Caller>(client: &C) -> Result<()> {
    for file in sql::PGMQ {
        functions::install(client, file).await?;
    }
    run_file(client, "pgmq", &functions::pgmq_closing_sql()).await?;
    record(client, PGMQ_VERSION, "pgmq", &PGMQ_CHECKSUM).await
}
