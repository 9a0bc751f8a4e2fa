//! `vtq messages`.

use vtq::{MessageId, QueueName};

use super::filter::MessageFilterArgs;
use super::number::whole;
use super::reveal::RevealArgs;

/// List a queue's messages, newest first.
///
/// Lists queued messages, unless --state selects archived ones. For dead letters, use `vtq dlq list`. DUE is the due time of a
/// message, the lease expiry if it is in flight, or the time when it was archived. Exits with 1 if there are none.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq messages orders --state retrying
  vtq messages orders --message '{\"customer\": 7}' --payload
  vtq messages orders --running
  vtq messages orders --waiting
  vtq messages orders --step approved
  vtq messages orders --state ready --common
  vtq messages orders --state done --newer-than 10m --count")]
pub(crate) struct MessagesArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// Maximum number of messages, 1 to 10000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = whole::<u16>(1, 10_000), allow_negative_numbers = true)]
    pub(crate) limit: u16,
    /// Continue from the last ID of the previous page
    #[arg(long, value_name = "ID", value_parser = whole::<MessageId>(1, MessageId::MAX), allow_negative_numbers = true)]
    pub(crate) before: Option<MessageId>,
    /// Also show payloads and headers; implied by --reveal
    #[arg(long)]
    pub(crate) payload: bool,
    #[command(flatten)]
    pub(crate) secrets: RevealArgs,
    /// Print only the count
    #[arg(long, conflicts_with_all = ["limit", "before", "payload", "reveal"])]
    pub(crate) count: bool,
    /// List the messages in flight with their worker, run time and progress, longest first
    #[arg(long, conflicts_with_all = ["before", "payload", "reveal", "count"])]
    pub(crate) running: bool,
    /// List the most frequent kinds, keys, headers and payload values in a sample of the matches
    #[arg(long, conflicts_with_all = ["limit", "before", "payload", "count", "running"])]
    pub(crate) common: bool,
    /// Count the messages by why they are not running, and suspended ones by kind and step
    #[arg(long, conflicts_with_all = ["limit", "before", "payload", "reveal", "count", "running", "common"])]
    pub(crate) waiting: bool,
    #[command(flatten)]
    pub(crate) select: MessageFilterArgs,
}
