//! Sends the step requests of a worker's handlers to the database. Those that wait for a statement share the next one.

use std::collections::hash_map::{Entry, HashMap};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::client::Vtq;
use crate::error::{Error, Result};
use crate::message::Lease;
use crate::name::QueueName;
use crate::queue::step::{self, StepRequest};
use crate::worker::mutex::lock;

/// The limits of one statement. A larger request is sent alone.
const MAX_REQUESTS: usize = 100;
const MAX_BYTES: usize = 1024 * 1024;

/// The steps as JSON text, or `None` if the lease is stale.
type Reply = Result<Option<String>>;

#[derive(Debug)]
struct Pending {
    lease: Lease,
    request: Arc<StepRequest>,
    reply: oneshot::Sender<Reply>,
}

/// The unsent requests of each queue that has a statement in flight.
#[derive(Debug, Clone)]
pub(crate) struct StepRequests {
    unsent: Arc<Mutex<HashMap<QueueName, Vec<Pending>>>>,
    stop: CancellationToken,
    stopped_at: Arc<OnceLock<Instant>>,
    drain_timeout: Duration,
}

/// Where requests go.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    pub(crate) vtq: Vtq,
    pub(crate) queue: QueueName,
    pub(crate) holder: i32,
}

impl StepRequests {
    /// `stop` is cancelled when the worker begins to stop.
    pub(crate) fn new(stop: CancellationToken, drain_timeout: Duration) -> Self {
        Self { unsent: Arc::default(), stop, stopped_at: Arc::default(), drain_timeout }
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Returns when the worker began to stop. The first call sets that time.
    pub(crate) fn stopped_at(&self) -> Instant {
        *self.stopped_at.get_or_init(Instant::now)
    }

    /// Returns whether a checkpoint of this length would end within the first half of the drain timeout.
    pub(crate) fn has_time_for(&self, length: Duration) -> bool {
        !self.is_stopping() || self.stopped_at().elapsed() + length < self.drain_timeout / 2
    }

    pub(crate) async fn send(&self, target: &Target, lease: Lease, request: Arc<StepRequest>) -> Reply {
        // These can wait for other transactions, or have a large reply, which must not delay other handlers.
        if matches!(
            *request,
            StepRequest::Start { .. }
                | StepRequest::Pair { .. }
                | StepRequest::Committed { .. }
                | StepRequest::Cancel { .. }
        ) || request.bytes() > MAX_BYTES
        {
            return target.send_alone(lease, &request).await;
        }
        loop {
            match self.send_grouped(target, lease, request.clone()).await {
                // The other replies of its group were too large.
                Ok(Some(steps)) if steps.is_empty() => {}
                reply => return reply,
            }
        }
    }

    async fn send_grouped(&self, target: &Target, lease: Lease, request: Arc<StepRequest>) -> Reply {
        let (reply, replied) = oneshot::channel();
        let pending = Pending { lease, request, reply };
        match lock(&self.unsent).entry(target.queue.clone()) {
            Entry::Occupied(mut unsent) => unsent.get_mut().push(pending),
            Entry::Vacant(idle) => {
                idle.insert(vec![pending]);
                tokio::spawn(self.clone().send_all(target.clone()));
            }
        }
        replied.await.unwrap_or_else(|_| Err(Error::unavailable("the worker has stopped")))
    }

    async fn send_all(self, target: Target) {
        while let Some(group) = self.next_group(&target.queue) {
            target.send_group(group).await;
        }
    }

    fn next_group(&self, queue: &QueueName) -> Option<Vec<Pending>> {
        let mut queues = lock(&self.unsent);
        let unsent = queues.get_mut(queue)?;
        if unsent.is_empty() {
            queues.remove(queue);
            return None;
        }
        let mut bytes = 0;
        let fits = |pending: &&Pending| {
            bytes += pending.request.bytes();
            bytes <= MAX_BYTES
        };
        let count = unsent.iter().take(MAX_REQUESTS).take_while(fits).count();
        Some(unsent.drain(..count).collect())
    }
}

impl Target {
    async fn send_group(&self, group: Vec<Pending>) {
        let requests: Vec<_> = group.iter().map(|pending| (pending.lease, &*pending.request)).collect();
        let replies: Vec<Reply> = match self.ask(&requests).await {
            Ok(replies) => replies.into_iter().map(Ok).collect(),
            Err(error) if group.len() == 1 || error.is_retryable() => {
                group.iter().map(|_| Err(error.copy())).collect()
            }
            // The database has rejected one of them.
            Err(_) => {
                join_all(requests.iter().map(|(lease, request)| self.send_alone(*lease, request))).await
            }
        };
        for (pending, reply) in group.into_iter().zip(replies) {
            // This fails if the handler was dropped.
            let _ = pending.reply.send(reply);
        }
    }

    async fn send_alone(&self, lease: Lease, request: &StepRequest) -> Reply {
        Ok(self.ask(&[(lease, request)]).await?.pop().flatten())
    }

    async fn ask(&self, requests: &[(Lease, &StepRequest)]) -> Result<Vec<Option<String>>> {
        let client = self.vtq.client().await?;
        client.bounded("record a step", step::answer(&*client, &self.queue, requests, self.holder)).await
    }
}
