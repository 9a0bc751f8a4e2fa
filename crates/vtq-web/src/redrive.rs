//! The paced redrive of a queue, as the pages show it: first a small trial, then the rest at a limited rate.
//!
//! The redrive is stored in the database, so every replica and the CLI see the same one.

mod actions;
mod driver;
mod outcomes;

use chrono::{DateTime, TimeDelta, Utc};
use vtq::Queue;
use vtq::admin::{Cause, RedriveFilter, RedrivePhase, RedriveStatus};

pub(crate) use self::actions::{Rest, Trial};
pub(crate) use self::driver::Driver;
pub(crate) use self::outcomes::{NewFailure, TrialOutcome, Tried};

/// How long a redrive is shown after it has ended.
const SHOWN_FOR: TimeDelta = TimeDelta::minutes(10);
/// How long a redrive is shown while it waits to be continued.
const CONTINUABLE_FOR: TimeDelta = TimeDelta::days(1);

/// Returns a filter for the dead letters counted in a cause. Its time bounds also keep the database from scanning all
/// others.
pub(crate) fn filter_for(cause: &Cause) -> RedriveFilter {
    let instant = TimeDelta::microseconds(1);
    RedriveFilter::new()
        .cause(cause.cause.as_str())
        .dead_after(cause.first_dead_at - instant)
        .dead_before(cause.last_dead_at + instant)
}

/// The latest redrive of a queue.
#[derive(Debug, Clone)]
pub(crate) struct Redrive {
    pub(crate) status: RedriveStatus,
    pub(crate) phase: RedrivePhase,
    pub(crate) tried: Vec<Tried>,
    /// A message that has failed since it was retried.
    pub(crate) failure: Option<NewFailure>,
}

impl Redrive {
    /// Fetches the queue's redrive, unless it had nothing to retry or ended long ago.
    pub(crate) async fn fetch(queue: &Queue, now: DateTime<Utc>) -> vtq::Result<Option<Self>> {
        let Some(mut status) = queue.redrive_status().await? else { return Ok(None) };
        let phase = status.phase(now);
        let shown_for = if awaits_continuation(phase) { CONTINUABLE_FOR } else { SHOWN_FOR };
        if status.total == 0 || (!status.is_in_progress() && now - status.changed_at > shown_for) {
            return Ok(None);
        }
        if let Some(cause) = status.cause.as_mut().filter(|cause| !cause.is_crash()) {
            // The row has no error text, and the example may no longer be a dead letter.
            let attempts = queue.attempts(cause.example).await?;
            let last = attempts.into_iter().rfind(|attempt| attempt.ended_at <= status.started_at);
            cause.error_message = last.and_then(|attempt| attempt.error_message);
        }
        let tried = Tried::fetch(queue, &status).await?;
        let failure = NewFailure::fetch(queue, &status, &tried).await?;
        Ok(Some(Self { status, phase, tried, failure }))
    }

    /// The cause at the start of the redrive. One that the CLI started may have none.
    pub(crate) fn cause(&self) -> Option<&Cause> {
        self.status.cause.as_ref()
    }

    /// The ID of the cause, or an empty string.
    pub(crate) fn cause_id(&self) -> &str {
        self.cause().map_or("", |cause| &cause.cause)
    }

    /// Whether the redrive is running or about to start.
    pub(crate) fn is_active(&self) -> bool {
        self.status.is_in_progress()
    }

    /// How many are still to be retried.
    pub(crate) fn left(&self) -> u64 {
        self.status.total.saturating_sub(self.status.sent)
    }
}

/// Whether the next step is to retry the rest. After a failure, it is a new trial.
pub(crate) fn awaits_continuation(phase: RedrivePhase) -> bool {
    use RedrivePhase::{StoppedByError, StoppedOnRequest, TrialEnded, TrialSucceeded};
    matches!(phase, TrialSucceeded | TrialEnded { .. } | StoppedOnRequest | StoppedByError)
}
