//! Serves the requests that wait for a message to change. One task for each queue checks and explains their messages
//! together, and holds no connection between its checks.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};
use vtq::{MessageId, Queue};

use super::long_poll::interval_for;
use crate::mutex::lock;

/// A task rests for at least this multiple of the time that its last check took.
const REST_FACTOR: u32 = 4;
const MAX_COUNTED_TIME: Duration = Duration::from_millis(500);
/// The most requests whose messages one statement explains.
const BATCH_SIZE: usize = 100;

/// The watched messages of one server.
#[derive(Debug, Default)]
pub(super) struct Changes {
    queues: Mutex<HashMap<String, Weak<Watched>>>,
}

/// A handle to the task of one queue. The task ends when the handle is dropped.
#[derive(Debug)]
pub(super) struct Watched {
    requests: mpsc::UnboundedSender<Request>,
    /// Held by a request that runs a query itself, so that a burst does not occupy the pool.
    pub(super) turn: tokio::sync::Mutex<()>,
}

/// What a check has found about a message.
pub(super) struct Seen {
    /// `None` for a message that is neither queued nor dead. It is older than the explanation, so no change is missed.
    fingerprint: Option<String>,
    /// The result of `vtq.explain`.
    pub(super) explanation: String,
}

/// When a request gets its reply.
pub(super) enum When {
    Now,
    /// At the first regular check that finds a difference. After a failure, nothing is known, so that is the next one.
    ChangedFrom(Option<Seen>),
}

struct Request {
    id: MessageId,
    when: When,
    reply: oneshot::Sender<Seen>,
}

impl Watched {
    /// Returns a message's status. `None` means that a statement failed.
    /// The caller then gets the error from its own query.
    pub(super) async fn see(&self, id: MessageId, when: When) -> Option<Seen> {
        let (reply, seen) = oneshot::channel();
        self.requests.send(Request { id, when, reply }).ok()?;
        seen.await.ok()
    }
}

impl Changes {
    pub(super) fn watch(self: &Arc<Self>, queue: &Queue) -> Arc<Watched> {
        let mut queues = lock(&self.queues);
        if let Some(watched) = queues.get(queue.name().as_str()).and_then(Weak::upgrade) {
            return watched;
        }
        let (requests, received) = mpsc::unbounded_channel();
        let watched = Arc::new(Watched { requests, turn: tokio::sync::Mutex::default() });
        queues.insert(queue.name().to_string(), Arc::downgrade(&watched));
        tokio::spawn(self.clone().serve(queue.clone(), received));
        watched
    }

    async fn serve(self: Arc<Self>, queue: Queue, mut received: mpsc::UnboundedReceiver<Request>) {
        let mut requests = Vec::new();
        let mut next_check = Instant::now() + interval_for(1);
        while timeout_at(next_check, received.recv_many(&mut requests, BATCH_SIZE)).await != Ok(0) {
            requests.retain(|request| !request.reply.is_closed());
            let began = Instant::now();
            let checks_all = began >= next_check;
            let due =
                requests.extract_if(.., |request| checks_all || matches!(request.when, When::Now)).collect();
            let changed = check(&queue, due, &mut requests).await;
            if checks_all {
                // A check that has waited for a lock must not delay the next one for long.
                let cost = began.elapsed().min(MAX_COUNTED_TIME);
                next_check = Instant::now() + interval_for(lock(&self.queues).len()).max(cost * REST_FACTOR);
            }
            explain(&queue, changed).await;
        }
        lock(&self.queues).retain(|_, watched| watched.strong_count() > 0);
    }
}

/// Returns the requests that need a reply, with the fingerprints of their messages. The others join `waiting`.
async fn check(
    queue: &Queue,
    due: Vec<Request>,
    waiting: &mut Vec<Request>,
) -> Vec<(Request, Option<String>)> {
    let mut changed = Vec::new();
    let ids: Vec<_> = due.iter().map(|request| request.id).collect();
    if ids.is_empty() {
        return changed;
    }
    let Ok(found) = queue.fingerprints(&ids).await else { return changed };
    for request in due {
        let fingerprint = found.get(&request.id);
        match &request.when {
            When::ChangedFrom(Some(known)) if known.fingerprint.as_ref() == fingerprint => {
                waiting.push(request)
            }
            _ => changed.push((request, fingerprint.cloned())),
        }
    }
    changed
}

/// Replies to the requests with new explanations of their messages.
async fn explain(queue: &Queue, mut changed: Vec<(Request, Option<String>)>) {
    while !changed.is_empty() {
        let ids: Vec<_> = changed.iter().take(BATCH_SIZE).map(|(request, _)| request.id).collect();
        let Ok(found) = queue.explanations(&ids).await else { return };
        for (request, fingerprint) in changed.drain(..ids.len()) {
            if let Some(explanation) = found.get(&request.id) {
                let _ = request.reply.send(Seen { fingerprint, explanation: explanation.clone() });
            }
        }
    }
}
