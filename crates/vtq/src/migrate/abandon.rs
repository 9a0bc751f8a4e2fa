//! Makes the server end the transaction of a migration that has frozen or lost its network.

use std::time::Duration;

use futures_util::future::join;
use tokio_postgres::{Row, Transaction};

use crate::error::{Error, Result};

/// The server ends a migration's transaction if its client is silent for this long.
pub(super) const ABANDON_AFTER: Duration = Duration::from_secs(3);

/// Returns the settings that apply [`ABANDON_AFTER`]. The second one covers a TCP client that stops reading a result.
pub(super) fn abandon_sql() -> String {
    let limit = ABANDON_AFTER.as_millis();
    format!("SET LOCAL idle_in_transaction_session_timeout = {limit}; SET LOCAL tcp_user_timeout = {limit}")
}

/// How many rows certainly fit into a socket's buffer.
const PIECE: usize = 50;

/// Reads a result that grows with the number of queues, in pieces.
///
/// No timeout ends a server's wait to write to a full Unix socket, or to a pooler.
pub(super) async fn rows_in_pieces(tx: &Transaction<'_>, what: &str, query: &str) -> Result<Vec<Row>> {
    let failed = |error| Error::db(what, &error);
    let declare = format!("DECLARE pieces NO SCROLL CURSOR FOR {query}");
    let fetch = format!("FETCH {PIECE} FROM pieces");
    let (declared, mut piece) = join(tx.batch_execute(&declare), tx.query_typed(&fetch, &[])).await;
    declared.map_err(failed)?;
    let mut rows = Vec::new();
    loop {
        let fetched = piece.map_err(failed)?;
        let is_last = fetched.len() < PIECE;
        rows.extend(fetched);
        if is_last {
            return Ok(rows);
        }
        piece = tx.query_typed(&fetch, &[]).await;
    }
}
