//! The phase of a paced redrive. The CLI and the web UI both show it, in the same words.

use std::fmt;

use chrono::{DateTime, Utc};

use crate::admin::paced_redrive::{RedriveState, RedriveStatus, RedriveStopReason};

/// The state of a paced redrive, together with its recorded outcomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RedrivePhase {
    /// It retries the messages of the trial.
    Trial,
    /// Every message of the trial has completed, and the rest waits to be continued.
    TrialSucceeded,
    /// Like `TrialSucceeded`, but some messages were removed before they had an outcome.
    TrialEnded {
        /// The messages that have completed.
        done: u64,
        /// The messages of the trial.
        sent: u64,
    },
    /// A message of the trial has failed.
    TrialFailed,
    /// It continues at this time, unless it is stopped.
    Scheduled(DateTime<Utc>),
    /// It retries dead letters.
    Running,
    /// An operator has stopped or undone it.
    StoppedOnRequest,
    /// Too many messages are dead letters again.
    TooManyFailures,
    /// Too many messages have failed an attempt, and their last attempts did not come in time.
    TooManyRetrying,
    /// The database returned [`RedriveStatus::error`].
    StoppedByError,
    /// Queued messages have the unique keys of all dead letters.
    KeysInUse,
    /// No dead letters are left to retry.
    Finished(RedriveOutcomes),
}

/// The outcomes of the dead letters that a paced redrive has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RedriveOutcomes {
    sent: u64,
    /// `None` if the outcomes of some retried messages are not recorded.
    done: Option<u64>,
    failed: u64,
    pending: u64,
    skipped: u64,
}

impl RedriveStatus {
    /// Returns the phase at the database's time `now`.
    #[doc(hidden)]
    pub fn phase(&self, now: DateTime<Utc>) -> RedrivePhase {
        match self.state {
            RedriveState::Trial => RedrivePhase::Trial,
            RedriveState::Tried if self.done == self.sent => RedrivePhase::TrialSucceeded,
            RedriveState::Tried => RedrivePhase::TrialEnded { done: self.done, sent: self.sent },
            RedriveState::Running if self.starts_at > now => RedrivePhase::Scheduled(self.starts_at),
            RedriveState::Running => RedrivePhase::Running,
            RedriveState::Stopped => self.stopped_phase(),
            RedriveState::Finished if self.sent == 0 && self.taken > 0 => RedrivePhase::KeysInUse,
            RedriveState::Finished => RedrivePhase::Finished(self.outcomes()),
        }
    }

    fn stopped_phase(&self) -> RedrivePhase {
        match self.stop_reason {
            Some(RedriveStopReason::TrialFailed) => RedrivePhase::TrialFailed,
            Some(RedriveStopReason::TooManyFailures) if Some(self.failed) < self.max_failures => {
                RedrivePhase::TooManyRetrying
            }
            Some(RedriveStopReason::TooManyFailures) => RedrivePhase::TooManyFailures,
            Some(RedriveStopReason::Error) => RedrivePhase::StoppedByError,
            Some(RedriveStopReason::Requested) | None => RedrivePhase::StoppedOnRequest,
        }
    }

    /// Returns the outcomes so far.
    #[doc(hidden)]
    pub fn outcomes(&self) -> RedriveOutcomes {
        let is_recorded = self.max_failures.is_some() || self.sent == self.trial_ids.len() as u64;
        RedriveOutcomes {
            sent: self.sent,
            done: is_recorded.then_some(self.done),
            failed: self.failed,
            pending: self.pending,
            skipped: self.taken,
        }
    }
}

impl RedriveOutcomes {
    /// Whether the outcome of every retried message is recorded.
    pub fn are_recorded(&self) -> bool {
        self.done.is_some()
    }
}

impl fmt::Display for RedrivePhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Trial => "trial running",
            Self::TrialSucceeded => "trial succeeded",
            Self::TrialEnded { done, sent } => return write!(f, "trial ended: {done} of {sent} completed"),
            Self::TrialFailed => "stopped because the trial failed",
            Self::Scheduled(_) => "waiting to start",
            Self::Running => "running",
            Self::StoppedOnRequest => "stopped on request",
            Self::TooManyFailures => "stopped after too many failures",
            Self::TooManyRetrying => "stopped after too many failures of messages that have attempts left",
            Self::StoppedByError => "stopped by an error",
            Self::KeysInUse => "nothing retried, because the unique keys are in use",
            Self::Finished(outcomes) => return write!(f, "finished: {outcomes}"),
        })
    }
}

/// `58 completed, 2 failed again`, or `60 retried` if the outcomes are not recorded.
impl fmt::Display for RedriveOutcomes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.done {
            Some(done) => write!(f, "{done} completed")?,
            None => write!(f, "{} retried", self.sent)?,
        }
        let others = [(self.failed, "failed again"), (self.pending, "pending"), (self.skipped, "skipped")];
        for (number, outcome) in others.into_iter().filter(|(number, _)| *number > 0) {
            write!(f, ", {number} {outcome}")?;
        }
        Ok(())
    }
}
