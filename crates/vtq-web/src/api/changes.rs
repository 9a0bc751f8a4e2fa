//! Notifies the requests that wait for a message to change. One task for each queue checks all watched messages with one
//! statement, and holds no connection between its checks.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::{MutexGuard, watch};
use tokio::time::{Instant, sleep};
use vtq::{MessageId, Queue};

use super::long_poll::interval_for;
use crate::mutex::lock;

/// A task rests for at least this multiple of the time that its last check took.
const REST_FACTOR: u32 = 4;
const MAX_COUNTED_TIME: Duration = Duration::from_millis(500);

/// The watched messages of one server.
#[derive(Debug, Default)]
pub(super) struct Changes {
    queues: Mutex<HashMap<String, Weak<Watched>>>,
}

/// The watched messages of one queue.
#[derive(Debug, Default)]
struct Watched {
    messages: Mutex<HashMap<MessageId, watch::Sender<Seen>>>,
    turn: tokio::sync::Mutex<()>,
}

/// What the last check has found.
#[derive(Debug, PartialEq, Eq)]
enum Seen {
    /// No check has run yet.
    Nothing,
    /// The check failed. The woken requests get the error from their own queries.
    Failure,
    /// `None` for a message that is neither queued nor dead.
    Fingerprint(Option<String>),
}

/// One request's interest in a message.
pub(super) struct Subscription {
    queue: Arc<Watched>,
    seen: watch::Receiver<Seen>,
}

impl Subscription {
    /// Waits until the message may have changed since the subscription began, or since the last call.
    pub(super) async fn changed(&mut self) {
        // A sender is dropped only when it has no receiver.
        let _ = self.seen.changed().await;
    }

    /// Waits for permission to query. The requests of a queue take turns, so that a burst does not occupy the pool.
    pub(super) async fn turn(&self) -> MutexGuard<'_, ()> {
        self.queue.turn.lock().await
    }
}

impl Changes {
    pub(super) fn subscribe(self: &Arc<Self>, queue: &Queue, id: MessageId) -> Subscription {
        let watched = self.watched(queue);
        let seen = lock(&watched.messages)
            .entry(id)
            .or_insert_with(|| watch::Sender::new(Seen::Nothing))
            .subscribe();
        Subscription { queue: watched, seen }
    }

    fn watched(self: &Arc<Self>, queue: &Queue) -> Arc<Watched> {
        let mut queues = lock(&self.queues);
        if let Some(watched) = queues.get(queue.name().as_str()).and_then(Weak::upgrade) {
            return watched;
        }
        let watched = Arc::default();
        queues.insert(queue.name().to_string(), Arc::downgrade(&watched));
        tokio::spawn(self.clone().check_while_watched(queue.clone(), Arc::downgrade(&watched)));
        watched
    }

    async fn check_while_watched(self: Arc<Self>, queue: Queue, watched: Weak<Watched>) {
        let mut rest = interval_for(1);
        loop {
            sleep(rest).await;
            let Some(watched) = watched.upgrade() else { break };
            let began = Instant::now();
            watched.check(&queue).await;
            // A check that has waited for a lock must not delay the next one for long.
            let cost = began.elapsed().min(MAX_COUNTED_TIME);
            rest = interval_for(lock(&self.queues).len()).max(cost * REST_FACTOR);
        }
        lock(&self.queues).retain(|_, watched| watched.strong_count() > 0);
    }
}

impl Watched {
    async fn check(&self, queue: &Queue) {
        let ids: Vec<MessageId> = {
            let mut messages = lock(&self.messages);
            messages.retain(|_, sender| !sender.is_closed());
            messages.keys().copied().collect()
        };
        let mut found = queue.fingerprints(&ids).await;
        let messages = lock(&self.messages);
        for id in ids {
            let seen = found.as_mut().map_or(Seen::Failure, |found| Seen::Fingerprint(found.remove(&id)));
            let sender = &messages[&id];
            if seen == Seen::Failure || *sender.borrow() != seen {
                sender.send_replace(seen);
            }
        }
    }
}
