//! How a worker pool asks for an extra process.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::process::Link;

/// A suspect that needs an extra process. If the request is dropped, the suspect is released.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) needs_fresh: bool,
    /// Receives the ID of the process, which gets no other job while the link exists.
    pub(super) answer: oneshot::Sender<(u64, Arc<Link>)>,
}
