//! Advances the redrives of all queues in the background. Any number of replicas can do this at the same time.
//!
//! Without a redrive in progress, the task queries the database only at its start and while the server has visitors. A
//! serverless database can then suspend.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use chrono::TimeDelta;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::sleep;
use vtq::Vtq;

/// The pause between steps while a redrive makes progress.
const STEP_INTERVAL: Duration = Duration::from_millis(200);
/// The pause while redrives wait, for example for a worker.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between two checks for redrives that other processes have started.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// How long outcomes are still recorded after a stop.
const OUTCOMES_FOR: TimeDelta = TimeDelta::minutes(10);

/// The background task. It ends when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Driver {
    task: OnceLock<AbortHandle>,
    signals: Arc<Signals>,
}

#[derive(Debug, Default)]
struct Signals {
    changed: Notify,
    visited: Notify,
}

impl Driver {
    /// Starts the task unless it is running. Outside a runtime this does nothing, and a later request starts it.
    pub(crate) fn start(&self, vtq: &Vtq) {
        if let Ok(runtime) = Handle::try_current() {
            self.task.get_or_init(|| runtime.spawn(run(vtq.clone(), self.signals.clone())).abort_handle());
        }
    }

    /// Makes the task check the redrives now.
    pub(crate) fn wake(&self, vtq: &Vtq) {
        self.start(vtq);
        self.signals.changed.notify_one();
    }

    /// Makes a running task check soon for redrives that other processes have started.
    pub(crate) fn note_visit(&self) {
        self.signals.visited.notify_one();
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }
}

async fn run(vtq: Vtq, signals: Arc<Signals>) {
    loop {
        let began = Instant::now();
        // The pages report errors. After an outage, a redrive continues without a visitor.
        let pause =
            step_all(&vtq).await.unwrap_or_else(|error| error.is_retryable().then_some(IDLE_INTERVAL));
        let next_round = async {
            // A slow database gets a pause that is as long as the steps took.
            sleep(pause.unwrap_or(IDLE_INTERVAL).max(began.elapsed().min(IDLE_INTERVAL))).await;
            if pause.is_none() {
                signals.visited.notified().await;
            }
        };
        tokio::select! {
            () = next_round => {}
            () = signals.changed.notified() => {}
        }
    }
}

/// Advances each redrive once, and returns the pause before the next round, or `None` if none needs one.
async fn step_all(vtq: &Vtq) -> vtq::Result<Option<Duration>> {
    let mut redrives = vtq.redrives().await?;
    redrives.retain(|redrive| redrive.is_in_progress() || redrive.pending > 0);
    if redrives.is_empty() {
        return Ok(None);
    }
    let now = vtq.now().await?;
    let mut pauses = Vec::new();
    for redrive in redrives {
        let idle = now - redrive.changed_at.max(redrive.starts_at);
        if !redrive.is_in_progress() && idle > OUTCOMES_FOR {
            continue;
        }
        pauses.push(match vtq.queue(&redrive.queue)?.redrive_step().await {
            Ok(_) if idle < TimeDelta::seconds(5) => STEP_INTERVAL,
            Ok(_) => WAIT_INTERVAL,
            Err(error) => {
                tracing::warn!(queue = redrive.queue, %error, "cannot advance the retry of dead letters");
                IDLE_INTERVAL
            }
        });
    }
    Ok(pauses.into_iter().min())
}
