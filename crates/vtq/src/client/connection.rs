//! A dedicated connection outside the pool.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio_postgres::{AsyncMessage, Client, Notification};

use crate::error::{Error, Result};

/// The capacity of the notification channel.
const NOTIFICATIONS_KEPT: usize = 64;

/// A dedicated connection outside the pool.
///
/// `client` makes progress only while `connection` is polled, which may happen on any runtime. Use it for `LISTEN`, or
/// for a connection that must outlive the pool's runtime.
#[derive(Debug)]
pub struct Dedicated {
    /// Sends statements.
    pub client: Client,
    /// Performs the I/O, and yields notices and notifications.
    pub connection: Connection,
}

/// The half of a connection that performs the I/O, with or without TLS.
///
/// It is a stream of the server's asynchronous messages, which ends when the client is dropped or after an error.
#[derive(derive_more::Debug)]
#[debug("{_0:?}")]
#[must_use = "nothing happens on a connection that is not polled"]
pub struct Connection(pub(super) vtq_connect::Connection);

impl Dedicated {
    /// Spawns the connection as a task on the current runtime.
    ///
    /// The receiver yields notifications, and closes with the connection. It buffers 64 notifications and drops any more.
    pub fn spawn(self) -> (Client, mpsc::Receiver<Notification>) {
        self.spawn_with_buffer(NOTIFICATIONS_KEPT)
    }

    pub(crate) fn spawn_with_buffer(mut self, capacity: usize) -> (Client, mpsc::Receiver<Notification>) {
        let (sender, receiver) = mpsc::channel(capacity);
        tokio::spawn(async move {
            while let Some(Ok(message)) = self.connection.next().await {
                if let AsyncMessage::Notification(notification) = message {
                    // The notification is dropped if the channel is full or closed.
                    let _ = sender.try_send(notification);
                }
            }
        });
        (self.client, receiver)
    }
}

impl Connection {
    /// Performs pending I/O, and returns the next asynchronous message from the server.
    pub fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<AsyncMessage>>> {
        self.0.poll_next_unpin(context).map_err(|e| Error::db("keep the connection open", &e))
    }
}

impl Stream for Connection {
    type Item = Result<AsyncMessage>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_message(context)
    }
}
