//! `vtq messages`.

use vtq::{MessageId, QueueName};

use super::filter::MessageFilterArgs;
use super::number::whole;

/// List the messages of a queue, the last one sent first.
///
/// Live ones, unless --state asks for archived ones; dead letters have `vtq dlq list`. DUE is when a message is or was due; of
/// one in flight, when its lease ends; of an archived one, when it was archived. Exits with 1 when there are none.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq messages orders --state retrying
  vtq messages orders --message '{\"customer\": 7}' --payload
  vtq messages orders --state done --newer-than 10m --count")]
pub(crate) struct MessagesArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// Most messages to list, 1 to 10000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = whole::<u16>(1, 10_000), allow_negative_numbers = true)]
    pub(crate) limit: u16,
    /// List those that were sent before this one: the id that the page before ended with
    #[arg(long, value_name = "ID", value_parser = whole::<MessageId>(1, MessageId::MAX), allow_negative_numbers = true)]
    pub(crate) before: Option<MessageId>,
    /// Show the messages and their headers too, which may hold secrets
    #[arg(long)]
    pub(crate) payload: bool,
    /// Say how many there are, and list none
    #[arg(long, conflicts_with_all = ["limit", "before", "payload"])]
    pub(crate) count: bool,
    #[command(flatten)]
    pub(crate) select: MessageFilterArgs,
}
