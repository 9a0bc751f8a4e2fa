//! Shows other workers which job kinds this one has, and asks for theirs.
//!
//! A message without a kind runs as a worker's only job. If another worker has a different job, it may be meant for that one.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::{Duration, Instant};

use serde::Serialize;
use tokio::sync::Mutex;

use crate::client::Vtq;
use crate::error::Result;
use crate::message::payload;
use crate::name::QueueName;
use crate::sql::call::{self, Caller};
use crate::sql::wire::Json;

/// How long an answer is reused, so that a stream of messages without a kind does not cost a statement each.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The kinds that a worker pool has for a queue or a pattern. `None` stands for a job without a kind.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct QueueKinds {
    pub(crate) name: String,
    pub(crate) kinds: Vec<Option<String>>,
}

/// One worker's kinds, and what it knows about the other workers' kinds.
#[derive(Debug, Clone)]
pub(crate) struct OtherKinds(Arc<State>);

#[derive(Debug)]
struct State {
    own: Vec<QueueKinds>,
    /// The worker's number at the last write. A row that was recreated has a new one.
    recorded_for: AtomicI32,
    answers: Mutex<HashMap<QueueName, (Instant, bool)>>,
}

impl OtherKinds {
    pub(crate) fn new(own: Vec<QueueKinds>) -> Self {
        Self(Arc::new(State { own, recorded_for: AtomicI32::new(0), answers: Mutex::default() }))
    }

    /// Stores the worker's kinds in its row, unless that has them.
    pub(crate) async fn record(&self, client: &impl Caller, worker_id: &str, holder: i32) -> Result<()> {
        if self.0.own.is_empty() || self.0.recorded_for.load(Ordering::Relaxed) == holder {
            return Ok(());
        }
        let kinds = payload::encode("the worker's kinds", &self.0.own)?;
        let statement = "SELECT vtq._record_worker_kinds($1, $2)";
        call::rows(client, "record the worker's kinds", statement, &[&worker_id, &Json(kinds.as_str())])
            .await?;
        self.0.recorded_for.store(holder, Ordering::Relaxed);
        Ok(())
    }

    /// Returns whether another live worker of the queue has a different kind.
    pub(crate) async fn exist(&self, vtq: &Vtq, queue: &QueueName, kind: &str, holder: i32) -> Result<bool> {
        // Concurrent callers wait for one statement.
        let mut answers = self.0.answers.lock().await;
        if let Some((_, exist)) = answers.get(queue).filter(|(at, _)| at.elapsed() < MAX_AGE) {
            return Ok(*exist);
        }
        let (what, statement) = ("compare the workers' kinds", "SELECT vtq._has_other_kind($1, $2, $3)");
        let exist = match vtq.values::<bool>(what, statement, &[&queue.as_str(), &kind, &holder]).await {
            Ok(values) => values.contains(&true),
            // No worker can register while their table is locked, and one that is not known does not count as live.
            Err(error) if error.is_lock_timeout() => answers.get(queue).is_some_and(|(_, exist)| *exist),
            Err(error) => return Err(error),
        };
        answers.insert(queue.clone(), (Instant::now(), exist));
        Ok(exist)
    }
}
