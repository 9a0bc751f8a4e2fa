//! The paced redrive of a queue, as the pages show it: first a small trial, then the rest at a limited rate.
//!
//! The redrive is stored in the database, so every replica and the CLI see the same one.

mod driver;

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use vtq::admin::{
    Became, Cause, MessageOutcome, RedriveFilter, RedrivePace, RedrivePlan, RedriveState, RedriveStatus,
    RedriveStopReason,
};
use vtq::{MessageId, Queue};

pub(crate) use self::driver::Driver;
use crate::words::pluralize;

/// The number of dead letters in a trial.
const TRIAL: u16 = 5;
/// A redrive stops when this many of 50 consecutively retried messages are dead letters again.
const MAX_FAILURES: u16 = 5;
/// The delay before the rest is retried, during which the user can cancel.
const COUNTDOWN: Duration = Duration::from_secs(10);
/// How long a redrive is shown after it has ended.
const SHOWN_FOR: TimeDelta = TimeDelta::minutes(10);
/// How long a redrive is shown while it waits to be continued.
const CONTINUABLE_FOR: TimeDelta = TimeDelta::days(1);

/// The action of the button that starts a trial.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Trial<'a>(pub(crate) &'a Cause);

impl Trial<'_> {
    /// Returns the number of messages. It is one if they may have crashed their worker.
    pub(crate) fn size(self) -> u16 {
        match self.0.reason.as_str() {
            "worker_died" | "never_started" => 1,
            _ => TRIAL.min(self.0.letters.try_into().unwrap_or(TRIAL)),
        }
    }

    /// Returns the number of dead letters that the redrive covers.
    pub(crate) async fn run(self, queue: &Queue, user: &str) -> vtq::Result<u64> {
        let filter = RedriveFilter::new().cause(self.0.cause.as_str());
        queue.redrive_start(&filter, &RedrivePlan::new().trial(self.size()).started_by(user)).await
    }

    /// Returns the command that does the same as `run`.
    pub(crate) fn command(self, queue: &str) -> String {
        format!("vtq dlq retry-all {queue} --cause {} --trial {}", self.0.cause, self.size())
    }
}

/// The action of the button that retries the rest.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rest {
    pub(crate) per_second: u16,
    /// Failures cannot be counted if the messages go to another queue.
    pub(crate) counts_failures: bool,
}

impl Rest {
    /// Returns `false` if the redrive has finished.
    pub(crate) async fn run(self, queue: &Queue) -> vtq::Result<bool> {
        let pace = RedrivePace::new().rate(self.per_second.into(), Duration::from_secs(1));
        let pace = if self.counts_failures { pace.max_failures(MAX_FAILURES) } else { pace };
        queue.redrive_continue(pace, COUNTDOWN).await
    }

    /// Returns the command that does the same as `run`.
    pub(crate) fn command(self, queue: &str) -> String {
        let (rate, countdown) = (self.per_second, COUNTDOWN.as_secs());
        let limit =
            if self.counts_failures { format!(" --max-failures {MAX_FAILURES}") } else { String::new() };
        format!("vtq dlq continue {queue} --rate {rate}/s{limit} --start-in {countdown}s")
    }
}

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
    pub(crate) phase: Phase,
    pub(crate) tried: Vec<Tried>,
    /// A message that has failed since it was retried.
    pub(crate) failure: Option<MessageOutcome>,
}

/// The phase of a redrive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    Trying,
    /// The trial succeeded.
    Tried,
    /// A message of the trial failed, and no more were sent.
    Failed,
    /// The rest will be sent at this time, unless the user cancels.
    Held(DateTime<Utc>),
    Going,
    Stopped(StopReason),
    Done,
}

/// Why a redrive stopped early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StopReason {
    Asked,
    FailsAgain,
    /// Queued messages are using the unique keys of all remaining dead letters.
    KeysTaken,
    /// The database returned this error.
    Refused(String),
}

/// A message of the trial.
#[derive(Debug, Clone)]
pub(crate) struct Tried {
    pub(crate) id: MessageId,
    pub(crate) outcome: MessageOutcome,
}

impl Tried {
    pub(crate) fn became(&self) -> Became {
        self.outcome.became
    }
}

impl Redrive {
    /// Fetches the queue's redrive, unless it had nothing to retry or ended long ago.
    pub(crate) async fn fetch(queue: &Queue, now: DateTime<Utc>) -> vtq::Result<Option<Self>> {
        let Some(mut status) = queue.redrive_status().await? else { return Ok(None) };
        let phase = phase(&status, now);
        let shown_for = match phase {
            Phase::Tried | Phase::Stopped(StopReason::Asked | StopReason::Refused(_)) => CONTINUABLE_FOR,
            _ => SHOWN_FOR,
        };
        if status.total == 0 || (!status.is_in_progress() && now - status.changed_at > shown_for) {
            return Ok(None);
        }
        if let Some(cause) = status.cause.as_mut() {
            // The row has no error text, and the example may no longer be a dead letter.
            let attempts = queue.attempts(cause.example).await?;
            let last = attempts.into_iter().rfind(|attempt| attempt.ended_at <= status.started_at);
            cause.error_message = last.and_then(|attempt| attempt.error_message);
        }
        let outcomes = queue.retry_outcomes(&status.trial_ids).await?;
        let tried = outcomes.into_iter().map(|outcome| Tried { id: outcome.id, outcome }).collect();
        let failure = queue.redrive_failure().await?;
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

    /// Whether the outcome of every retried message is counted.
    pub(crate) fn counts_outcomes(&self) -> bool {
        self.status.max_failures.is_some() || self.status.sent == self.tried.len() as u64
    }

    /// Returns `12 messages completed`, or `12 messages retried` if their outcomes are not counted.
    pub(crate) fn summary(&self) -> String {
        match self.counts_outcomes() {
            true => format!("{} completed", pluralize(self.status.done, "message")),
            false => format!("{} retried", pluralize(self.status.sent, "message")),
        }
    }

    /// How many are still to be retried.
    pub(crate) fn left(&self) -> u64 {
        self.status.total.saturating_sub(self.status.sent)
    }
}

fn phase(status: &RedriveStatus, now: DateTime<Utc>) -> Phase {
    match (status.state, status.stop_reason) {
        (RedriveState::Trial, _) => Phase::Trying,
        (RedriveState::Tried, _) => Phase::Tried,
        (RedriveState::Running, _) if status.starts_at > now => Phase::Held(status.starts_at),
        (RedriveState::Running, _) => Phase::Going,
        (RedriveState::Finished, _) if status.sent == 0 && status.taken > 0 => {
            Phase::Stopped(StopReason::KeysTaken)
        }
        (RedriveState::Finished, _) => Phase::Done,
        (_, Some(RedriveStopReason::TrialFailed)) => Phase::Failed,
        (_, Some(RedriveStopReason::TooManyFailures)) => Phase::Stopped(StopReason::FailsAgain),
        _ => Phase::Stopped(status.error.clone().map_or(StopReason::Asked, StopReason::Refused)),
    }
}
