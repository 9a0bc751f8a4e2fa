//! Fires the schedules and runs the maintenance of the queues that HTTP clients are reading, as a worker would.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use vtq::{ErrorKind, Vtq};

use crate::mutex::lock;
use crate::query_error::QueryError;

/// How long a queue counts as being read after a request. A client makes none while it processes a message.
const LINGER: Duration = Duration::from_secs(300);
/// How often the list of queues is checked, which needs no query.
const TICK: Duration = Duration::from_millis(500);
/// How soon a new schedule is found.
const SCHEDULE_INTERVAL: Duration = Duration::from_secs(5);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(30);

/// The queues that are being read. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Upkeep {
    read_at: Arc<Mutex<HashMap<String, Instant>>>,
}

impl Upkeep {
    pub(crate) fn note_read(&self, queue: &str) {
        lock(&self.read_at).insert(queue.to_owned(), Instant::now());
    }

    fn queues(&self) -> Vec<String> {
        let mut read_at = lock(&self.read_at);
        read_at.retain(|_, at| at.elapsed() < LINGER);
        read_at.keys().cloned().collect()
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self, vtq: Vtq) {
        tokio::join!(self.fire_schedules(&vtq), self.maintain(&vtq));
    }

    async fn fire_schedules(&self, vtq: &Vtq) {
        let (mut next_at, mut covered, mut last_error) = (Instant::now(), Vec::new(), None);
        loop {
            sleep(TICK).await;
            let queues = self.queues();
            let is_new = |queue| !covered.contains(queue);
            if queues.is_empty() || Instant::now() < next_at && !queues.iter().any(is_new) {
                continue;
            }
            let result = vtq.fire_schedules_of(&queues.iter().map(String::as_str).collect::<Vec<_>>()).await;
            let due_in = result.as_ref().ok().copied().flatten().unwrap_or(SCHEDULE_INTERVAL);
            (next_at, covered) = (Instant::now() + due_in.min(SCHEDULE_INTERVAL), queues);
            report("cannot fire schedules", result.err(), &mut last_error);
        }
    }

    async fn maintain(&self, vtq: &Vtq) {
        let mut maintained: HashMap<String, (Instant, Option<QueryError>)> = HashMap::new();
        loop {
            sleep(TICK).await;
            maintained.retain(|_, (next_at, _)| next_at.elapsed() < LINGER);
            for name in self.queues() {
                let Ok(queue) = vtq.queue(&name) else { continue };
                let (next_at, last_error) = maintained.entry(name).or_insert((Instant::now(), None));
                if Instant::now() >= *next_at {
                    report("cannot maintain a queue", queue.maintain_every_shard().await.err(), last_error);
                    *next_at = Instant::now() + MAINTENANCE_INTERVAL;
                }
            }
        }
    }
}

/// Logs an error once, however often it recurs. The clients' own requests report an outage or a dropped queue.
fn report(what: &str, error: Option<vtq::Error>, last: &mut Option<QueryError>) {
    let is_lasting = |error: &vtq::Error| !error.is_retryable() && error.kind() != ErrorKind::QueueNotFound;
    let error = error.filter(is_lasting).map(QueryError::from);
    if let Some(error) = error.as_ref().filter(|error| last.as_ref() != Some(error)) {
        tracing::warn!("{what}: {error}");
    }
    *last = error;
}
