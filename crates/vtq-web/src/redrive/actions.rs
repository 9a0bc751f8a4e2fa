//! What the buttons of a paced redrive do, and the commands that do the same.

use std::time::Duration;

use vtq::Queue;
use vtq::admin::{Cause, RedriveFilter, RedrivePace, RedrivePlan};

/// The number of dead letters in a trial.
const TRIAL: u16 = 5;
/// A redrive stops when this many of 50 consecutively retried messages are dead letters again.
const MAX_FAILURES: u16 = 5;
/// The delay before the rest is retried, during which the user can cancel.
const COUNTDOWN: Duration = Duration::from_secs(10);

/// The action of the button that starts a trial.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Trial<'a>(pub(crate) &'a Cause);

impl Trial<'_> {
    /// Returns the number of messages. It is one if they may have crashed their worker.
    pub(crate) fn size(self) -> u16 {
        if self.0.is_crash() { 1 } else { TRIAL.min(self.0.letters.try_into().unwrap_or(TRIAL)) }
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
