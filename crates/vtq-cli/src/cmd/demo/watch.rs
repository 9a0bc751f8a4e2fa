//! Waits until the queue is empty, and restarts workers that crash.

use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::{MissedTickBehavior, interval};
use vtq::admin::Exact;

use super::database::Database;
use super::progress::Progress;
use super::supervisor::Supervisor;
use crate::support::metrics::live_count;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The demo fails after this long without progress. Its leases and backoffs are much shorter.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Runs workers until no message is left in the queue.
pub(super) async fn until_settled(
    database: &Database,
    supervisor: &mut Supervisor,
    progress: &Progress,
) -> anyhow::Result<()> {
    let metrics = database.queue.metrics(Exact::Yes).await?;
    progress.work(metrics.sent_total.unwrap_or_default());
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut left = u64::MAX;
    let mut moved = Instant::now();
    let mut pid = supervisor.start()?;
    loop {
        tokio::select! {
            killed = supervisor.killed() => {
                killed?;
                let (number, next) = (supervisor.started, supervisor.started + 1);
                progress.lost(&format!("worker {number} (pid {pid}) crashed on a message; worker {next} takes over"));
                pid = supervisor.start()?;
            }
            _ = ticks.tick() => {
                let metrics = database.queue.metrics(Exact::Yes).await?;
                progress.show(&metrics);
                let live = live_count(&metrics);
                if live == 0 {
                    return Ok(());
                }
                if live != left {
                    (left, moved) = (live, Instant::now());
                }
                ensure!(moved.elapsed() < STUCK_AFTER, "{live} messages have been waiting for {}", crate::output::brief(STUCK_AFTER));
            }
        }
    }
}
