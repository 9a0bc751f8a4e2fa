//! The messages that each queue has completed in the last hour.

use std::collections::HashMap;
use std::sync::Arc;

use chrono::{DateTime, Utc};
use vtq::Vtq;

use super::history::PERIODS;
use super::outage::{HOUR, Hour};
use super::snapshot::{QueueSnapshot, Snapshot};

/// The completions of all queues.
#[derive(Debug, Default)]
pub(crate) struct Completions(HashMap<String, Minutes>);

#[derive(Debug, Default)]
struct Minutes {
    counts: Vec<(DateTime<Utc>, u64)>,
    is_estimated: bool,
}

/// The completions of one queue, in the minutes of its [`Hour`].
#[derive(Debug)]
pub(crate) struct Completed {
    pub(crate) minutes: [u64; HOUR],
    pub(crate) is_estimated: bool,
}

impl Completed {
    pub(crate) fn total(&self) -> u64 {
        self.minutes.iter().sum()
    }
}

impl Completions {
    pub(super) async fn fetch(vtq: Vtq, snapshot: Arc<Snapshot>) -> vtq::Result<Self> {
        let from = Hour::until(snapshot.at).from;
        let mut queues = HashMap::<String, Minutes>::new();
        for row in vtq.reported_completions(from).await? {
            queues.entry(row.queue).or_default().counts.push((row.minute, row.done));
        }
        // SQL workers need not report statistics. For their queues, `vtq.figures` reads a bounded sample of the archive.
        let [hour, ..] = PERIODS;
        for queue in snapshot.queues.iter().filter(|queue| queue.was_done_since(from)) {
            if !queues.contains_key(queue.name())
                && let Ok(steps) = vtq.queue(queue.name())?.figures(hour.length, hour.step).await
            {
                let counts = steps.iter().map(|step| (step.began_at, step.done)).collect();
                let is_estimated = steps.iter().any(|step| step.is_estimated);
                queues.insert(queue.name().to_owned(), Minutes { counts, is_estimated });
            }
        }
        Ok(Self(queues))
    }

    /// Returns `None` for a queue that is unreadable, or whose completed messages leave no record.
    pub(crate) fn of(&self, queue: &QueueSnapshot) -> Option<Completed> {
        let throughput = queue.throughput.as_ref()?;
        let known = self.0.get(queue.name());
        let mut completed =
            Completed { minutes: [0; HOUR], is_estimated: known.is_some_and(|known| known.is_estimated) };
        for (minute, done) in known.iter().flat_map(|known| &known.counts) {
            if let Some(position) = queue.hour.position(*minute) {
                completed.minutes[position] = *done;
            }
        }
        // The snapshot knows of a queue's first completions before its workers report them.
        if completed.total() == 0 {
            completed.minutes[HOUR - 1] = throughput.done?;
            completed.is_estimated = throughput.is_estimated;
        }
        Some(completed)
    }
}
