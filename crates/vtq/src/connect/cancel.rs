//! A statement that nobody waits for any more is cancelled in the server, as psql does on Ctrl-C.

use std::future::Future;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use deadpool_postgres::ClientWrapper;
use tokio::runtime::Handle;
use tokio_postgres::{CancelToken, NoTls};
use tokio_util::task::TaskTracker;

use super::backend::is_direct;
use super::connection::Dedicated;
use super::dial::dial;
use super::settings::Settings;

/// How long the server may take to accept a request to cancel.
const LIMIT: Duration = Duration::from_secs(3);

/// Requests to cancel that are on their way, of all handles of this process.
static UNDER_WAY: LazyLock<TaskTracker> = LazyLock::new(TaskTracker::new);

/// Asks the server to stop what a connection is doing. Best effort, and soon over where the server does not answer.
pub(super) async fn cancel(token: &CancelToken, settings: &Settings) {
    let asked = async {
        match settings.load_tls() {
            Ok(Some(tls)) => token.cancel_query(tls).await,
            Ok(None) => token.cancel_query(NoTls).await,
            // There was a connection, so the files have changed since; this one goes without.
            Err(_) => Ok(()),
        }
    };
    let _ = tokio::time::timeout(LIMIT, Box::pin(asked)).await;
}

/// Cancels what a connection is doing, and waits until it has ended.
///
/// Not through a pooler: PgBouncer 1.18 ends itself when the driver hangs up before the request was passed on.
pub(super) async fn cancel_and_wait(client: &ClientWrapper, settings: &Arc<Settings>) {
    // Where a statement has a name, somebody has found out that nobody is in between.
    if client.statement_cache.size() == 0 && !connects_directly(settings).await {
        return;
    }
    cancel(&client.cancel_token(), settings).await;
    // The server ignores a request that has overtaken its statement.
    let cancel_again = async {
        loop {
            tokio::time::sleep(LIMIT / 6).await;
            cancel(&client.cancel_token(), settings).await;
        }
    };
    tokio::select! {
        // Its turn comes when the statement before it has ended.
        _ = tokio::time::timeout(LIMIT, client.simple_query("")) => {}
        () = cancel_again => {}
    }
}

/// Tells by a connection of its own whether nobody is in between: the one that is busy cannot be asked.
async fn connects_directly(settings: &Arc<Settings>) -> bool {
    let look = async {
        let Dedicated { client, mut connection } = dial(settings).await.ok()?;
        connection.drive(is_direct(&client)).await.ok()
    };
    tokio::time::timeout(LIMIT, Box::pin(look)).await.ok().flatten().unwrap_or(false)
}

/// Leaves a request to cancel to a task. Without a runtime nothing can be sent any more.
pub(super) fn in_background(request: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = Handle::try_current() {
        UNDER_WAY.spawn_on(request, &runtime);
    }
}

/// Asks the server to stop what a connection is doing, where nobody is in between.
pub(super) async fn cancel_if_direct(statement: &CancelToken, settings: &Arc<Settings>) {
    if connects_directly(settings).await {
        cancel(statement, settings).await;
    }
}

/// Waits until no request to cancel is on its way, or for a few seconds.
pub(super) async fn all_cancelled() {
    UNDER_WAY.close();
    // Others may go on cancelling.
    let _ = tokio::time::timeout(LIMIT * 4, UNDER_WAY.wait()).await;
}
