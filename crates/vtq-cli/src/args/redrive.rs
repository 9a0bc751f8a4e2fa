//! `vtq dlq status`, `vtq dlq stop` and `vtq dlq continue`: the trial or rate-limited retry of a queue.

use std::time::Duration;

use vtq::QueueName;
use vtq::admin::RedrivePace;

use super::duration::duration;
use super::limits::{Pace, pace};
use super::number::whole;

/// The limits of a paced redrive.
#[derive(Debug, clap::Args)]
#[group(id = "pace", multiple = true)]
pub(crate) struct PaceArgs {
    /// Limit the rate of retries, such as 50/s or 100/1m
    #[arg(long, value_name = "N/DURATION", value_parser = pace)]
    pub(crate) rate: Option<Pace>,
    /// Stop when N of 50 retried messages in a row are dead letters again, 1 to 50
    ///
    /// The command then waits for the outcomes, so a worker must be running. A failed attempt does not count if a later
    /// one succeeds.
    #[arg(long, value_name = "N", value_parser = whole::<u16>(1, 50), allow_negative_numbers = true)]
    pub(crate) max_failures: Option<u16>,
}

impl PaceArgs {
    pub(crate) fn is_given(&self) -> bool {
        self.rate.is_some() || self.max_failures.is_some()
    }

    pub(crate) fn pace(&self) -> RedrivePace {
        let pace = self.max_failures.into_iter().fold(RedrivePace::new(), RedrivePace::max_failures);
        self.rate.map_or(pace, |rate| pace.rate(rate.number, rate.per))
    }
}

/// Show the progress of trials and rate-limited retries.
///
/// Lists the latest one of each queue, whether `vtq dlq retry-all` or the web UI started it. Exits with 1 if there is none.
#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// Name of the queue [default: all queues]
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: Option<QueueName>,
}

/// Stop a trial or a rate-limited retry.
///
/// Messages that were already retried stay in the queue. Exits with 1 if no retry is in progress.
#[derive(Debug, clap::Args)]
pub(crate) struct StopArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
}

/// Retry the remaining dead letters after a trial or a stop.
///
/// The retry keeps its filter and its changes, and any limit that you omit. If it is already running, the command applies the
/// new limits and follows it. Ctrl-C stops the retry. Exits with 1 if nothing was left, or if the retry was stopped.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq dlq retry-all orders --cause 3fa9c21b --trial 5 &&
    vtq dlq continue orders --rate 50/s --max-failures 5")]
pub(crate) struct ContinueArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    #[command(flatten)]
    pub(crate) pace: PaceArgs,
    /// Wait this long before the first message, up to a day
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) start_in: Option<Duration>,
}
