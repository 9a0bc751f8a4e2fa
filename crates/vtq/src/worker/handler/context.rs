//! The context that a handler gets with its message.

use std::sync::Arc;

use crate::connect::Vtq;
use crate::message::{Lease, Message};
use crate::name::QueueName;
use crate::worker::handler::cancel::{Cancel, CancelCause};

/// Information about a run, passed to the handler with its message.
#[derive(Debug, Clone)]
pub struct Context {
    pub(crate) queue: QueueName,
    pub(crate) worker_id: Arc<str>,
    pub(crate) max_attempts: i32,
    pub(crate) message: Option<Message>,
    pub(crate) lease: Lease,
    pub(crate) cancel: Cancel,
    /// Missing in a context that was made for a test.
    pub(crate) run: Option<Run>,
}

/// The worker behind a run.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) vtq: Vtq,
    /// The worker's number in the database.
    pub(crate) worker: i32,
}

impl Context {
    /// Makes a context for a test, without a worker and without a database.
    pub(crate) fn made_up(queue: QueueName, message: Message, cancel: Cancel) -> Self {
        Self {
            queue,
            worker_id: "test".into(),
            max_attempts: message.max_attempts,
            lease: message.lease,
            message: Some(message),
            cancel,
            run: None,
        }
    }

    /// Names the queue.
    pub fn queue(&self) -> &QueueName {
        &self.queue
    }

    /// Names the worker: host, pid and a random part.
    pub fn worker_id(&self) -> &str {
        &self.worker_id
    }

    /// Returns how many runs the message may have, by its own limit or the queue's. The run whose
    /// [`attempt`](Message::attempt) equals this number is the last: if it fails, the message goes to the dead letters.
    pub fn max_attempts(&self) -> i32 {
        self.max_attempts
    }

    /// Returns the raw message in a handler made by [`json`](crate::json) and in a [`Job`](crate::Job). Other handlers
    /// get `None`, because the message is their argument.
    pub fn message(&self) -> Option<&Message> {
        self.message.as_ref()
    }

    /// Returns the lease of the message, for a handler that settles it in a transaction of another pool or driver.
    pub fn lease(&self) -> Lease {
        self.lease
    }

    /// Returns why the run was cancelled, or `None` while it may go on.
    pub fn cancelled(&self) -> Option<CancelCause> {
        self.cancel.cause()
    }

    /// Waits until the run is to end early. A handler with long waits of its own selects on it.
    pub async fn until_cancelled(&self) -> CancelCause {
        self.cancel.wait().await
    }
}
