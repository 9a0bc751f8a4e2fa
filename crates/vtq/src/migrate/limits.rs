//! The limits of a role that can stop an index build, which allows no transaction and therefore no SET LOCAL.
//!
//! Only a connection through a pooler has them. A direct one has removed them for its session.

use futures_util::future::join3;
use tokio_postgres::Error;
use vtq_connect::is_direct;

use crate::client::CachingClient;

const LIMITS: &str = "pg_catalog.pg_settings \
    WHERE name IN ('statement_timeout', 'lock_timeout', 'transaction_timeout', 'default_transaction_read_only')";

/// Runs a statement, and lifts the limits first if the session has any.
///
/// A build that a limit stops would leave an invalid index, and dropping that waits for all readers of the table.
pub(super) async fn run_unlimited(client: &CachingClient, statement: &str) -> Result<(), Error> {
    let query = format!("SELECT EXISTS (SELECT FROM {LIMITS} AND setting NOT IN ('0', 'off'))");
    let has_limits = !is_direct(client).await? && client.query_typed_one(&query, &[]).await?.try_get(0)?;
    if has_limits { lift_around(client, statement).await } else { client.batch_execute(statement).await }
}

/// Sends a statement between the two that lift and restore the limits.
///
/// PgBouncer keeps a session for its client until all three are answered. The pause lets the others arrive in time.
/// Supavisor can drop such pipelined transactions, so this is only for a session that has limits.
async fn lift_around(client: &CachingClient, statement: &str) -> Result<(), Error> {
    // A null value restores the role's default.
    let set = |value: &str| format!("SELECT pg_catalog.set_config(name, {value}, false) FROM {LIMITS}");
    let (lift, restore) = (format!("{}; SELECT pg_catalog.pg_sleep(0.1)", set("'0'")), set("NULL"));
    let (lifted, answer, restored) =
        join3(client.batch_execute(&lift), client.batch_execute(statement), client.batch_execute(&restore))
            .await;
    lifted.and(answer).and(restored)
}
