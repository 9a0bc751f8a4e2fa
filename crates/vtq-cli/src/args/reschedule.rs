//! `vtq reschedule`.

use std::time::Duration;

use chrono::{DateTime, Utc};

use super::duration::{duration, timestamp};

/// Change when a queued message is due.
///
/// The message keeps its ID, attempts and keys. Exits with 1 if it is running, suspended or not queued.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("due").required(true), after_help = "\
Examples:
  vtq reschedule orders/42 --delay 2h
  vtq reschedule orders --unique-key order-7 --delay 2h
  vtq reschedule orders/42 --at 2036-01-31T08:00:00Z")]
#[command(override_usage = "\
vtq reschedule [OPTIONS] <QUEUE/ID>... --delay <DURATION>
       vtq reschedule [OPTIONS] <QUEUE/ID>... --at <TIMESTAMP>
       vtq reschedule [OPTIONS] <QUEUE> --unique-key <KEY> ...")]
pub(crate) struct RescheduleArgs {
    /// The message, as QUEUE/ID or as a queue followed by an ID
    #[arg(value_name = "QUEUE/ID", required = true)]
    pub(crate) name: Vec<String>,
    /// Reschedule the newest queued message with this unique key. Name only the queue, without an ID
    #[arg(long, value_name = "KEY")]
    pub(crate) unique_key: Option<String>,
    /// Make it due this long from now, at most 36500d
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, group = "due")]
    pub(crate) delay: Option<Duration>,
    /// Make it due at this RFC 3339 timestamp; a past timestamp means now
    #[arg(long, value_name = "TIMESTAMP", value_parser = timestamp, group = "due")]
    pub(crate) at: Option<DateTime<Utc>>,
}
