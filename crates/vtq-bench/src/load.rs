//! Runs producer and consumer tasks. If one ends early, the measurement fails with its error.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::body::Body;
use crate::peer::{Consume, Peer, Producer};
use crate::tally::Tally;

/// Unthrottled producers pause above this backlog, so that it cannot grow without bound.
const MAX_WAITING: i64 = 5000;

/// The tasks of a measurement, and the token that stops them.
#[derive(Debug, Default)]
pub(crate) struct Load {
    tasks: JoinSet<Result<()>>,
    pub(crate) stop: CancellationToken,
    /// Messages that were sent or are being sent.
    sent: Arc<AtomicI64>,
}

impl Load {
    /// Adds a consumer.
    pub(crate) fn consume(&mut self, peer: Peer, consume: Consume) {
        self.tasks.spawn(peer.consume(consume));
    }

    /// Adds a producer that sends batch after batch, as long as not too many wait.
    pub(crate) fn flat_out(&mut self, producer: Producer, batch: usize, tally: Arc<Tally>) {
        let (stop, sent) = (self.stop.clone(), self.sent.clone());
        self.tasks.spawn(async move {
            while !stop.is_cancelled() {
                let handled = i64::try_from(tally.handled())?;
                if sent.load(Ordering::Relaxed) - handled > MAX_WAITING {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                    continue;
                }
                let first = sent.fetch_add(i64::try_from(batch)?, Ordering::Relaxed);
                producer.send(Body::batch(first, batch)).await?;
            }
            Ok(())
        });
    }

    /// Counts sent messages as handled, for measurements without a consumer.
    pub(crate) fn count_sent(&mut self, tally: Arc<Tally>) {
        let (stop, sent) = (self.stop.clone(), self.sent.clone());
        self.tasks.spawn(async move {
            while !stop.is_cancelled() {
                tally.add(u64::try_from(sent.load(Ordering::Relaxed))?.saturating_sub(tally.handled()));
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Ok(())
        });
    }

    /// Adds a producer that sends a batch at each tick of a clock, and catches up when it was late.
    pub(crate) fn steadily(
        &mut self,
        producer: Producer,
        every: Duration,
        batch: usize,
        on_sent: impl Fn(i64, usize) + Send + Sync + 'static,
    ) {
        let (stop, sent) = (self.stop.clone(), self.sent.clone());
        self.tasks.spawn(async move {
            let mut clock = tokio::time::interval(every);
            clock.set_missed_tick_behavior(MissedTickBehavior::Burst);
            while stop.run_until_cancelled(clock.tick()).await.is_some() {
                let first = sent.fetch_add(i64::try_from(batch)?, Ordering::Relaxed);
                producer.send(Body::batch(first, batch)).await?;
                on_sent(first, batch);
            }
            Ok(())
        });
    }

    /// Runs the tasks for `span`.
    pub(crate) async fn work(&mut self, span: Duration) -> Result<()> {
        tokio::select! {
            Some(ended) = self.tasks.join_next() => {
                ended??;
                bail!("a producer or a consumer ended before it was told to")
            }
            () = tokio::time::sleep(span) => Ok(()),
        }
    }

    /// Runs the tasks until `is_done`, or for at most `limit`.
    pub(crate) async fn work_until(&mut self, limit: Duration, is_done: impl Fn() -> bool) -> Result<()> {
        let until = Instant::now() + limit;
        loop {
            let left = until.saturating_duration_since(Instant::now());
            if is_done() || left.is_zero() {
                return Ok(());
            }
            self.work(left.min(Duration::from_millis(5))).await?;
        }
    }

    /// As [`end`](Self::end), and returns how many messages were sent.
    pub(crate) async fn end_and_count(self) -> Result<u64> {
        let sent = self.sent.clone();
        self.end().await?;
        Ok(u64::try_from(sent.load(Ordering::Relaxed))?)
    }

    /// Stops the tasks, and waits for their end.
    pub(crate) async fn end(mut self) -> Result<()> {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            ended??;
        }
        Ok(())
    }
}

/// Cuts `count` into batches of `size`. The last one has the rest.
pub(crate) fn batches(count: usize, size: usize) -> impl Iterator<Item = usize> {
    (0..count).step_by(size).map(move |before| size.min(count - before))
}
