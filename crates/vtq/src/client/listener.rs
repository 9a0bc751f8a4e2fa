//! Opens a connection for LISTEN, unless other clients share its session.
//!
//! A transaction pooler accepts LISTEN, but delivers no notifications. The session keeps listening for the pooler's other
//! clients, and UNLISTEN may reach a different session. So the pooler has to be detected before LISTEN runs.

use std::time::Duration;

use tokio::time::timeout;
use vtq_connect::is_direct;

use super::connection::Dedicated;
use super::pool::Vtq;
use crate::error::{Error, Result};

const WHAT: &str = "check for a pooler";
/// How long the check may take. A pooler may let a statement wait for a session without any limit.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// An idle transaction pooler fails the first round. A busy one can pass a few by chance.
const ROUNDS: usize = 10;

impl Vtq {
    /// Opens a dedicated connection for LISTEN. Returns `None` behind a transaction pooler. For `vtq bench`.
    #[doc(hidden)]
    pub async fn listener(&self) -> Result<Option<Dedicated>> {
        let mut listener = self.dedicated().await?;
        let has_own_session = timeout(CHECK_TIMEOUT, self.has_own_session(&mut listener)).await;
        Ok(has_own_session.map_err(|_| Error::timeout(WHAT, CHECK_TIMEOUT))??.then_some(listener))
    }

    /// Returns whether a connection is direct, or goes through a pooler that reserves a session for it.
    async fn has_own_session(&self, listener: &mut Dedicated) -> Result<bool> {
        let Dedicated { client, connection } = &mut *listener;
        if connection.0.drive(is_direct(client)).await.map_err(|error| Error::db(WHAT, &error))? {
            return Ok(true);
        }
        let mut other = self.dedicated().await?;
        let own = backend_pid(listener).await?;
        for _ in 0..ROUNDS {
            // The listener asks twice in a row. Otherwise a pooler could alternate between two sessions.
            if backend_pid(&mut other).await? == own
                || backend_pid(listener).await? != own
                || backend_pid(listener).await? != own
            {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

async fn backend_pid(Dedicated { client, connection }: &mut Dedicated) -> Result<i32> {
    let pid = async { client.query_typed_one("SELECT pg_catalog.pg_backend_pid()", &[]).await?.try_get(0) };
    connection.0.drive(pid).await.map_err(|error| Error::db(WHAT, &error))
}
