//! The commands that read, acknowledge, cancel, retry, move and explain messages.

use std::time::Duration;

use vtq::QueueName;

use super::duration::duration;
use super::filter::MessageFilterArgs;
use super::number::whole;
use super::reveal::RevealArgs;

/// How many messages a read or a peek takes.
fn qty() -> impl clap::builder::TypedValueParser<Value = u16> {
    whole::<u16>(1, 10_000)
}

/// Read and lease messages.
///
/// Prints one line per message: the lease (ID:READ_CT), a tab, and the payload. Pass the lease to `vtq ack`, `fail`, `extend`,
/// `defer` or `release`. A message is delivered again if its visibility timeout expires first.
///
/// Exits with 1 if no message is ready.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  vtq read orders | while IFS=$(printf '\\t') read -r lease message; do
    if handle \"$message\"; then vtq ack orders \"$lease\"
    else vtq fail orders \"$lease\"; fi
  done")]
pub(crate) struct ReadArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// Maximum number of messages, 1 to 10000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 1, value_parser = qty(), allow_negative_numbers = true)]
    pub(crate) qty: u16,
    /// Visibility timeout, 1ms to 12h [default: the queue's, 30s unless set]
    #[arg(long, alias = "visibility-timeout", value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) vt: Option<Duration>,
}

/// Show the next messages without leasing them.
///
/// Prints one line per message: QUEUE/ID, a tab, and the payload. Exits with 1 if no message is ready.
#[derive(Debug, clap::Args)]
pub(crate) struct PeekArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// Maximum number of messages, 1 to 10000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 1, value_parser = qty(), allow_negative_numbers = true)]
    pub(crate) qty: u16,
    #[command(flatten)]
    pub(crate) secrets: RevealArgs,
}

/// Acknowledge messages as completed.
///
/// Exits with 1 if a lease is stale because its message was delivered again, already has an outcome, or was cancelled. That
/// message is not changed. The others are still acknowledged.
#[derive(Debug, clap::Args)]
#[command(override_usage = "vtq ack [OPTIONS] <QUEUE> <ID:READ_CT>...")]
pub(crate) struct AckArgs {
    #[command(flatten)]
    pub(crate) leases: LeaseArgs,
}

/// The leases that a command applies to.
#[derive(Debug, clap::Args)]
pub(crate) struct LeaseArgs {
    /// A queue name followed by leases from `vtq read`, or each lease as QUEUE/ID:READ_CT
    #[arg(required = true, value_name = "QUEUE ID:READ_CT")]
    pub(crate) words: Vec<String>,
}

/// Record a failed attempt for leased messages.
///
/// Each message is retried after its backoff, or is dead-lettered if it has no attempts left.
///
/// Exits with 1 if a lease is stale. Repeating the call returns the same result and changes nothing.
#[derive(Debug, clap::Args)]
#[command(override_usage = "vtq fail [OPTIONS] <QUEUE> <ID:READ_CT>...")]
pub(crate) struct FailArgs {
    #[command(flatten)]
    pub(crate) leases: LeaseArgs,
    /// Error message to store with the attempt and the dead letter
    #[arg(long, value_name = "TEXT")]
    pub(crate) error: Option<String>,
    /// Error class, for grouping and filtering; truncated to 200 characters
    #[arg(long, value_name = "TEXT")]
    pub(crate) class: Option<String>,
    /// Retry after this delay instead of the backoff
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) retry_after: Option<Duration>,
    /// Dead-letter the messages without further attempts
    #[arg(long, conflicts_with = "retry_after")]
    pub(crate) permanent: bool,
}

/// Extend leases.
///
/// Exits with 1 if a lease is stale.
#[derive(Debug, clap::Args)]
#[command(override_usage = "vtq extend [OPTIONS] <QUEUE> <ID:READ_CT>...")]
pub(crate) struct ExtendArgs {
    #[command(flatten)]
    pub(crate) leases: LeaseArgs,
    /// New visibility timeout from now, 1ms to 12h [default: the queue's, 30s unless set]
    #[arg(long, alias = "visibility-timeout", value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) vt: Option<Duration>,
}

/// Postpone leased messages without using an attempt.
///
/// Exits with 1 if a lease is stale.
#[derive(Debug, clap::Args)]
#[command(override_usage = "vtq defer [OPTIONS] --delay <DURATION> <QUEUE> <ID:READ_CT>...")]
pub(crate) struct DeferArgs {
    #[command(flatten)]
    pub(crate) leases: LeaseArgs,
    /// How long until they are due again
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) delay: Duration,
    /// Reason to record
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
}

/// Release leased messages without using an attempt.
///
/// The messages become ready immediately. Exits with 1 if a lease is stale.
#[derive(Debug, clap::Args)]
#[command(override_usage = "vtq release [OPTIONS] <QUEUE> <ID:READ_CT>...")]
pub(crate) struct ReleaseArgs {
    #[command(flatten)]
    pub(crate) leases: LeaseArgs,
    /// Reason to record
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
}

/// The messages that a command applies to.
#[derive(Debug, clap::Args)]
pub(crate) struct NameArgs {
    /// Messages as QUEUE/ID, or a queue name followed by IDs
    #[arg(required = true, value_name = "QUEUE/ID")]
    pub(crate) words: Vec<String>,
}

/// Selects messages by filter instead of by ID.
#[derive(Debug, clap::Args)]
pub(crate) struct ManyArgs {
    /// Select all queued messages
    #[arg(long, conflicts_with = "filter")]
    pub(crate) all: bool,
    /// Stop after N messages
    #[arg(long, short = 'n', value_name = "N", value_parser = whole::<u64>(1, u64::MAX), allow_negative_numbers = true)]
    pub(crate) limit: Option<u64>,
    /// Print the number of matches, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) select: MessageFilterArgs,
}

impl ManyArgs {
    /// Tells whether a queue was meant, and not single messages.
    pub(crate) fn is_given(&self) -> bool {
        self.all || self.select.is_given()
    }
}

/// Cancel queued or running messages by ID or filter.
///
/// A worker that is processing a cancelled message finds out at its next heartbeat. To preview the matches, run `vtq messages` with
/// the same filters. The command cancels the messages that exist when it starts, oldest first, in transactions of 1000. If it is
/// interrupted, run it again to continue.
///
/// Exits with 1 if a named message is not queued, or if nothing matches. To delete dead letters, use `vtq dlq purge`.
#[derive(Debug, clap::Args)]
#[command(
    visible_alias = "discard",
    override_usage = "\
vtq cancel [OPTIONS] <QUEUE/ID>...
       vtq cancel [OPTIONS] <QUEUE> [--state <STATE>] [--message <JSON>] ...
       vtq cancel [OPTIONS] <QUEUE> --all"
)]
pub(crate) struct CancelArgs {
    #[command(flatten)]
    pub(crate) names: NameArgs,
    /// Do not ask for confirmation of --all
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Do not keep the 24-hour copy for `vtq undo`
    #[arg(long)]
    pub(crate) no_undo: bool,
    #[command(flatten)]
    pub(crate) many: ManyArgs,
}

/// Move queued messages to another queue by ID or filter.
///
/// Each becomes a new message with a reset attempt count and the header vtq_moved_from. It keeps its keys, deadlines and due time.
/// A message is not moved if it is in flight, or if its unique key is taken in the destination. Groups are ordered only within one
/// queue, so pause the queue and let running messages finish before you move a group.
///
/// Messages are moved oldest first, in transactions of 1000. If the command is interrupted, run it again to continue. Exits with 1
/// if a named message was not moved, or if none was. To move dead letters, use `vtq dlq retry-all --to`.
#[derive(Debug, clap::Args)]
#[command(override_usage = "\
vtq move [OPTIONS] <QUEUE/ID>... --to <QUEUE>
       vtq move [OPTIONS] <QUEUE> --to <QUEUE> [--state <STATE>] ...
       vtq move [OPTIONS] <QUEUE> --to <QUEUE> --all")]
pub(crate) struct MoveArgs {
    #[command(flatten)]
    pub(crate) names: NameArgs,
    /// The destination queue
    #[arg(long, value_name = "QUEUE")]
    pub(crate) to: QueueName,
    /// Do not keep the 24-hour copy for `vtq undo`
    #[arg(long)]
    pub(crate) no_undo: bool,
    #[command(flatten)]
    pub(crate) many: ManyArgs,
}

/// Make delayed or retrying messages due now.
///
/// Select messages by ID or filter. They keep their IDs and attempt counts. To preview the matches, run `vtq messages` with the
/// same filters. Messages are changed oldest first, in transactions of 1000. If the command is interrupted, run it again to
/// continue.
///
/// A job's sleep ends only if you select the job by ID, with --step, or with --wait-reason suspended.
///
/// Exits with 1 if a named message is neither delayed nor retrying, or if nothing matches. To retry dead letters, use `vtq dlq
/// retry`.
#[derive(Debug, clap::Args)]
#[command(
    visible_alias = "run-now",
    override_usage = "\
vtq retry [OPTIONS] <QUEUE/ID>...
       vtq retry [OPTIONS] <QUEUE> [--class <TEXT>] [--message <JSON>] ...
       vtq retry [OPTIONS] <QUEUE> --all"
)]
pub(crate) struct RetryArgs {
    #[command(flatten)]
    pub(crate) names: NameArgs,
    /// Instead stop the handlers of the named running messages, and run them again without using an attempt
    #[arg(long)]
    pub(crate) interrupt: bool,
    /// Instead restore the named cancelled messages, with their child jobs
    ///
    /// This needs the copy that a cancellation keeps for 24 hours. Each message keeps its due time, and a sleep continues.
    #[arg(long, conflicts_with = "interrupt")]
    pub(crate) restore: bool,
    #[command(flatten)]
    pub(crate) many: ManyArgs,
}

/// List the unique, group and exclusive keys in use.
///
/// Shows the message that holds each key and the number that wait for it, highest first. Exits with 1 if there are none.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq keys orders
  vtq keys orders customer/7")]
pub(crate) struct KeysArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// Show only this key, of any kind
    #[arg(value_name = "KEY")]
    pub(crate) key: Option<String>,
    /// Maximum number of keys, 1 to 1000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = whole::<u16>(1, 1000), allow_negative_numbers = true)]
    pub(crate) limit: u16,
}

/// Show a message's state, history and why it is waiting.
///
/// Shows where the message is, when its state changes next, which worker has leased it, its steps, and every unsuccessful
/// delivery. Each setting is listed with its source: the message, the queue or the default. Exits with 1 if there is no record
/// of the message.
#[derive(Debug, clap::Args)]
#[command(override_usage = "\
vtq explain [OPTIONS] <QUEUE/ID>...
       vtq explain [OPTIONS] <QUEUE> --unique-key <KEY>")]
pub(crate) struct ExplainArgs {
    /// The message, as QUEUE/ID or QUEUE ID
    #[arg(required = true, num_args = 1..=2, value_name = "QUEUE/ID")]
    pub(crate) words: Vec<String>,
    /// Show the newest message with this unique key, preferring a queued one. Name only the queue, without an ID
    #[arg(long, value_name = "KEY")]
    pub(crate) unique_key: Option<String>,
}

/// List a message's unsuccessful deliveries.
///
/// The history is kept for the queue's attempts_retention, even if the message is dead-lettered and retried. Exits with 1 if
/// there are none.
#[derive(Debug, clap::Args)]
pub(crate) struct AttemptsArgs {
    /// The message, as QUEUE/ID or QUEUE ID
    #[arg(required = true, num_args = 1..=2, value_name = "QUEUE/ID")]
    pub(crate) words: Vec<String>,
}
