//! The limits of a role that can stop an index build, which allows no transaction and therefore no SET LOCAL.
//!
//! Only a connection through a pooler has them. A direct one has removed them for its session.

use std::time::Duration;

use futures_util::future::join3;
use tokio_postgres::Error;
use vtq_connect::is_direct;

use crate::client::CachingClient;

const LIMITS: &str = "pg_catalog.pg_settings \
    WHERE name IN ('statement_timeout', 'lock_timeout', 'transaction_timeout', 'default_transaction_read_only')";

/// Returns the earliest time at which a limit can stop a statement.
pub(super) async fn shortest(client: &CachingClient) -> Result<Option<Duration>, Error> {
    if is_direct(client).await? {
        return Ok(None);
    }
    let query = format!(
        "SELECT pg_catalog.min(CASE setting WHEN 'on' THEN 0 ELSE setting::integer END) \
        FROM {LIMITS} AND setting NOT IN ('0', 'off')"
    );
    let milliseconds: Option<i32> = client.query_typed_one(&query, &[]).await?.try_get(0)?;
    Ok(milliseconds.map(|number| Duration::from_millis(number.unsigned_abs().into())))
}

/// Sends a statement between the two that lift and restore the limits.
///
/// PgBouncer keeps a session for its client until all three are answered. The pause lets the others arrive in time.
/// Supavisor can drop such pipelined transactions, so this is only for a build that cannot finish otherwise.
pub(super) async fn run_without(client: &CachingClient, statement: &str) -> Result<(), Error> {
    // A null value restores the role's default.
    let set = |value: &str| format!("SELECT pg_catalog.set_config(name, {value}, false) FROM {LIMITS}");
    let (lift, restore) = (format!("{}; SELECT pg_catalog.pg_sleep(0.1)", set("'0'")), set("NULL"));
    let (lifted, answer, restored) =
        join3(client.batch_execute(&lift), client.batch_execute(statement), client.batch_execute(&restore))
            .await;
    lifted.and(answer).and(restored)
}
