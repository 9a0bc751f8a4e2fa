//! What consumers count: messages, and how long each was under way.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use vtq_dev::measure::Durations;
pub(crate) use vtq_dev::measure::histogram;

use crate::body::{Body, now_us};

/// Counts what is handled.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    handled: AtomicU64,
    latency: Durations,
}

impl Tally {
    /// How many messages were handled so far.
    pub(crate) fn handled(&self) -> u64 {
        self.handled.load(Ordering::Relaxed)
    }

    /// Counts messages that pass through no handler.
    pub(crate) fn add(&self, count: u64) {
        self.handled.fetch_add(count, Ordering::Relaxed);
    }

    /// Discards the latencies of the warm-up.
    pub(crate) fn forget_latencies(&self) {
        self.latency.forget();
    }

    /// Returns a quantile of the latency from a message's creation to its handler, in ms, or `None` if nothing was
    /// handled.
    pub(crate) fn latency_ms(&self, part: f64) -> Option<f64> {
        let latency = self.latency.all();
        (!latency.is_empty()).then(|| latency.value_at_quantile(part) as f64 / 1000.0)
    }

    fn count(&self, body: &Body) {
        let took_us = u64::try_from(now_us() - body.at).unwrap_or(0);
        self.latency.record(Duration::from_micros(took_us));
        self.handled.fetch_add(1, Ordering::Relaxed);
    }
}

type Hook = dyn Fn(&Body) + Send + Sync;

/// The handler for all peers. It counts the message.
#[derive(Clone)]
pub(crate) struct Handler {
    tally: Arc<Tally>,
    hook: Option<Arc<Hook>>,
}

/// Graphile Worker asks for this of what its jobs share.
impl fmt::Debug for Handler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handler").finish_non_exhaustive()
    }
}

impl Handler {
    pub(crate) fn new(tally: Arc<Tally>) -> Self {
        Self { tally, hook: None }
    }

    /// Also calls `hook` at the start of each run.
    pub(crate) fn on_start(mut self, hook: impl Fn(&Body) + Send + Sync + 'static) -> Self {
        self.hook = Some(Arc::new(hook));
        self
    }

    /// Handles a message.
    pub(crate) async fn handle(&self, body: Body) {
        if let Some(hook) = &self.hook {
            hook(&body);
        }
        self.tally.count(&body);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn latency_counts_from_the_creation_of_the_message() {
        let tally = Arc::new(Tally::default());
        let mut body = Body::new(0);
        body.at -= 250_000;

        Handler::new(tally.clone()).handle(body).await;

        assert_eq!(tally.handled(), 1);
        assert!(tally.latency_ms(0.99).is_some_and(|ms| (249.0..2000.0).contains(&ms)));
    }
}
