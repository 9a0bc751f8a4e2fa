//! Runs the files of `sql/`, and computes their checksums.

use std::sync::LazyLock;

use sha2::{Digest, Sha256};
use tokio_postgres::GenericClient;

use crate::error::{Error, Result};
use crate::sql::{self, File};

/// The checksum of the functions of schema `vtq`. They are over a megabyte, and every schema check needs it.
pub(super) static FUNCTIONS_CHECKSUM: LazyLock<String> = LazyLock::new(|| checksum(sql::FUNCTIONS));

/// The checksum of the functions of schema `pgmq`.
pub(super) static PGMQ_CHECKSUM: LazyLock<String> = LazyLock::new(|| checksum(sql::PGMQ));

pub(super) async fn run_file<C: GenericClient>(client: &C, name: &str, text: &str) -> Result<()> {
    client.batch_execute(text).await.map_err(|error| Error::db(format!("run sql/{name}.sql"), &error))
}

pub(super) fn checksum(files: &[File]) -> String {
    let parts: Vec<&str> = files.iter().flat_map(|file| [file.name, "\0", file.text, "\0"]).collect();
    hex_digest(&parts)
}

/// SHA-256 of the parts one after the other, as hexadecimal digits.
pub(super) fn hex_digest(parts: &[&str]) -> String {
    let mut digest = Sha256::new();
    parts.iter().for_each(|part| digest.update(part));
    digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}
