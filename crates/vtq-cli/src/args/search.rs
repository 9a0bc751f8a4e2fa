//! `vtq search`.

use std::time::Duration;

use vtq::QueueName;

use super::duration::duration;
use super::number::whole;

/// Find a value, such as an order number, in all queues and states.
///
/// Searches the payloads, headers, keys, IDs and last errors of queued messages, dead letters and archived messages. The value
/// matches an equal number, or a whole word of a string in any case. The command lists what it has not searched. Exits with 1 if
/// there are no matches.
///
/// To list, retry or cancel all matches, pass the value to the filter --search of the other commands.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq search 4711
  vtq search ann@example.com --queue mails --time-limit 1m")]
pub(crate) struct SearchArgs {
    /// The value
    #[arg(value_name = "VALUE", allow_negative_numbers = true)]
    pub(crate) value: String,
    /// Search only this queue; can be repeated
    #[arg(long, value_name = "QUEUE")]
    pub(crate) queue: Vec<QueueName>,
    /// Stop after this many matches, 1 to 1000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = whole::<u16>(1, 1000), allow_negative_numbers = true)]
    pub(crate) limit: u16,
    /// Stop after this time, at most 5m
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, default_value = "10s")]
    pub(crate) time_limit: Duration,
}
