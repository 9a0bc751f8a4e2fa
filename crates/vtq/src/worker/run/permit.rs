//! A worker needs a permit to isolate a suspect, so that the workers of a queue do not all stop reading at once.

use std::sync::Weak;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use crate::worker::shared::report::{IsolationAnswer, Report};
use crate::worker::shared::state::Shared;

const MIN_DELAY: Duration = Duration::from_millis(100);
const MAX_DELAY: Duration = Duration::from_secs(10);

/// Other workers count the isolation until this is dropped.
#[derive(Debug)]
pub(super) struct IsolationPermit(mpsc::UnboundedSender<Report>);

impl IsolationPermit {
    /// Asks for a permit. The error is how long to wait before asking again.
    pub(super) async fn request(shared: &Shared) -> Result<Self, Duration> {
        // An isolation stops all shards, so every worker must ask the same one.
        let engines = shared.shard.iter().filter_map(|shard| shard.engines.get()).flatten();
        let first = engines.filter_map(Weak::upgrade).find(|engine| engine.is_connected());
        let permit = Self(first.as_deref().unwrap_or(shared).reports.clone());
        let (sender, answer) = oneshot::channel();
        // This fails if the settler has stopped. The suspect's start then cannot be recorded either.
        let _ = permit.0.send(Report::IsolationWanted(sender));
        match answer.await {
            // A worker that runs once would exit and leave the suspect.
            Ok(IsolationAnswer::Refused(age)) if !shared.settings.is_once => Err(delay(age)),
            _ => Ok(permit),
        }
    }
}

impl Drop for IsolationPermit {
    fn drop(&mut self) {
        let _ = self.0.send(Report::IsolationEnded);
    }
}

/// The delay grows with the age of the isolation in the way. So short suspects follow each other closely, and long ones
/// cause few requests.
fn delay(age: Duration) -> Duration {
    age.mul_f64(rand::random_range(0.5..1.0)).clamp(MIN_DELAY, MAX_DELAY)
}
