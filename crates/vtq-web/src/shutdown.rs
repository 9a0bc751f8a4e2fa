//! Lets the server stop without losing work: changes run to completion, and long polls end.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::api::Problem;

/// How long requests may continue after a shutdown has begun. Kubernetes kills a process after 30 s.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The state of a server's shutdown. It is cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Shutdown {
    pub(crate) begun: CancellationToken,
    /// Cancelled after [`DRAIN_TIMEOUT`].
    pub(crate) overdue: CancellationToken,
    /// The work that must finish before the process exits, even if no client waits for it.
    pub(crate) tasks: TaskTracker,
}

/// Tells a request to stop waiting, because the server is stopping or the client has disconnected.
#[derive(Debug, Clone)]
pub(crate) struct StopWaiting(pub(crate) CancellationToken);

/// Finishes a change even if its client disconnects, so that it is neither half done nor missing from the audit log.
pub(crate) async fn run_to_completion(
    State(shutdown): State<Shutdown>,
    mut request: Request,
    next: Next,
) -> Response {
    let stop_waiting = shutdown.begun.child_token();
    request.extensions_mut().insert(StopWaiting(stop_waiting.clone()));
    let _on_disconnect = stop_waiting.drop_guard();
    let is_change = !request.method().is_safe();
    // Dropping a request also cancels its statement.
    let work = shutdown.overdue.run_until_cancelled_owned(next.run(request));
    let finished = if is_change { shutdown.tasks.spawn(work).await } else { Ok(work.await) };
    match finished {
        Ok(Some(response)) => response,
        Ok(None) => Problem::stopped().into_response(),
        Err(_) => Problem::internal().into_response(),
    }
}
