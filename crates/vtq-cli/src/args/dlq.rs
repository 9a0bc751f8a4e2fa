//! `vtq dlq`: the dead letters.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use serde_json::Value;
use vtq::QueueName;

use super::duration::duration;
use super::filter::{DeadFilterArgs, json};
use super::message::NameArgs;
use super::number::whole;
use super::redrive::{ContinueArgs, PaceArgs, StatusArgs, StopArgs};
use super::reveal::RevealArgs;

/// Inspect, retry and purge dead letters.
#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    Causes(CausesArgs),
    List(ListArgs),
    Show(ShowArgs),
    Retry(RetryArgs),
    RetryAll(RetryAllArgs),
    Status(StatusArgs),
    Stop(StopArgs),
    Continue(ContinueArgs),
    Purge(PurgeArgs),
    Export(ExportArgs),
    Import(ImportArgs),
    Notice(NoticeArgs),
}

/// Send a test dead-letter notification.
///
/// The notification goes to the queue that is set with --on-dead, as in: vtq queue set orders --on-dead alerts
#[derive(Debug, clap::Args)]
pub(crate) struct NoticeArgs {
    /// The queue whose notification to test
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
}

/// Export dead letters as JSON, one per line.
///
/// The export lists the oldest first and includes IDs, headers, keys, timestamps, attempts and steps. `vtq dlq import` restores it,
/// for example after a purge or in another database. It includes payloads and step values, which may contain secrets. Exits with 1
/// if there are none.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq dlq export orders --file orders.ndjson && vtq dlq purge orders --all
  vtq dlq export orders --cause 3fa9c21b |
    vtq dlq import orders - --database-url postgres://test/shop")]
pub(crate) struct ExportArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// Write to this file, which must not exist yet [default: standard output]
    #[arg(long, short, value_name = "PATH")]
    pub(crate) file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) filter: DeadFilterArgs,
}

/// Import dead letters from `vtq dlq export`.
///
/// The file is imported in one transaction. Dead letters keep their IDs, and `vtq dlq retry` retries them. A dead letter is skipped
/// if it is already present, or if it was retried and is now queued or archived. Exits with 1 if the file contains none.
#[derive(Debug, clap::Args)]
pub(crate) struct ImportArgs {
    /// The destination queue, which may differ from the original queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// The file, or `-` for standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
}

/// Group dead letters by cause.
///
/// Errors that differ only in numbers, IDs and addresses have the same cause. LAST SEEN is the time since the latest dead letter,
/// which indicates whether the problem continues. Exits with 1 if there are no dead letters.
#[derive(Debug, clap::Args)]
pub(crate) struct CausesArgs {
    /// Name of the queue [default: all queues]
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: Option<QueueName>,
    /// Maximum number of causes, 1 to 10000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 20, value_parser = whole::<u16>(1, 10_000), allow_negative_numbers = true)]
    pub(crate) limit: u16,
    #[command(flatten)]
    pub(crate) filter: DeadFilterArgs,
}

/// List dead letters, newest first.
///
/// Exits with 1 if there are none.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Name of the queue [default: all queues]
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: Option<QueueName>,
    /// Maximum number of dead letters, 1 to 10000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = whole::<u16>(1, 10_000), allow_negative_numbers = true)]
    pub(crate) limit: u16,
    /// Continue from the cursor that the previous page printed
    #[arg(long, value_name = "CURSOR")]
    pub(crate) before: Option<String>,
    /// Print only the count
    #[arg(long, conflicts_with_all = ["limit", "before"])]
    pub(crate) count: bool,
    #[command(flatten)]
    pub(crate) filter: DeadFilterArgs,
}

/// Show a dead letter with its error, steps and attempts.
///
/// The payload, headers and step values may contain secrets, so they are shown only with --payload or --reveal. Exits with 1 if
/// the dead letter does not exist.
#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    /// The dead letter, as QUEUE/ID or QUEUE ID
    #[arg(required = true, num_args = 1..=2, value_name = "QUEUE/ID")]
    pub(crate) words: Vec<String>,
    /// Also show the payload, headers and step values
    #[arg(long)]
    pub(crate) payload: bool,
    #[command(flatten)]
    pub(crate) secrets: RevealArgs,
}

/// Retry dead letters by ID.
///
/// Each message returns to its queue with the same ID and a reset attempt count. --patch and --body change the payload, and
/// `vtq undo` can reverse that for 24 hours. Exits with 1 if a dead letter does not exist. The others are still retried.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq dlq retry orders/17
  vtq dlq retry orders 17 --patch '{\"customer\": {\"id\": 7}, \"draft\": null}'
  vtq dlq retry orders 17 --body fixed.json --to orders_slow")]
pub(crate) struct RetryArgs {
    #[command(flatten)]
    pub(crate) names: NameArgs,
    /// Delay the messages by this duration
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, conflicts_with = "to")]
    pub(crate) delay: Option<Duration>,
    #[command(flatten)]
    pub(crate) patch: PatchArgs,
    /// Replace the payload with the JSON in this file, or `-` for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "patch")]
    pub(crate) body: Option<PathBuf>,
    /// Send them to this queue instead, as new messages
    #[arg(long, value_name = "QUEUE")]
    pub(crate) to: Option<QueueName>,
    /// Forget the jobs' steps and signals, so that their handlers repeat all work
    #[arg(long)]
    pub(crate) from_start: bool,
    /// Forget this step and all later ones, so that the handlers repeat that work
    #[arg(long, value_name = "NAME", conflicts_with = "from_start")]
    pub(crate) from_step: Option<String>,
    /// Run the saved failures and failed waits that match this pattern again, and keep all successful steps
    ///
    /// A `*` matches any text. Compensations, such as refunds, are not undone.
    #[arg(long, value_name = "PATTERN", conflicts_with_all = ["from_start", "from_step", "with_ancestors"])]
    pub(crate) reopen: Option<String>,
    /// Also retry the dead ancestors that wait for these child jobs
    #[arg(long, conflicts_with_all = ["delay", "patch", "body", "to", "from_start", "from_step"])]
    pub(crate) with_ancestors: bool,
    /// Retry all dead letters of each job's family, in one transaction
    ///
    /// These are the job, the ancestors that wait for it, and all descendants that they wait for. The job itself need not be dead.
    #[arg(long, conflicts_with_all = ["delay", "patch", "body", "to", "from_start", "from_step", "reopen", "with_ancestors"])]
    pub(crate) family: bool,
    /// List the dead letters and the saved steps that would run again, and change nothing
    #[arg(long, conflicts_with = "with_ancestors")]
    pub(crate) dry_run: bool,
}

/// Changes to the payloads.
#[derive(Debug, clap::Args)]
pub(crate) struct PatchArgs {
    /// Change the payload with a JSON merge patch: '{"customer": {"id": 7}}'
    ///
    /// The patch replaces the keys that it names, including nested keys, and removes the keys that it sets to null (RFC 7396). It is
    /// visible in `ps` while the command runs.
    #[arg(long, value_name = "JSON", value_parser = json)]
    pub(crate) patch: Option<Value>,
}

/// Retry all dead letters, or those that match a filter.
///
/// Retries the dead letters that exist when the command starts, oldest first, in transactions of 1000. If it is interrupted, run
/// it again to continue. For 24 hours, `vtq undo` can return messages that are still waiting to the dead-letter queue. Exits with 1
/// if there is nothing to retry, or if the retry was stopped.
///
/// With --trial, --rate or --max-failures, the progress is stored in the database: see `vtq dlq status`, `stop` and `continue`.
#[derive(Debug, clap::Args)]
pub(crate) struct RetryAllArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", required_unless_present = "all_queues", conflicts_with = "all_queues")]
    pub(crate) queue: Option<QueueName>,
    /// Retry the dead letters of every queue
    #[arg(long)]
    pub(crate) all_queues: bool,
    /// Retry only the N oldest and report their outcomes, 1 to 100
    ///
    /// Retries them one at a time. Stops at the first failure, and then exits with 1.
    #[arg(long, value_name = "N", conflicts_with_all = ["all_queues", "dry_run", "pace"], value_parser = whole::<u16>(1, 100), allow_negative_numbers = true)]
    pub(crate) trial: Option<u16>,
    /// Send them to this queue instead, as new messages
    ///
    /// The header vtq_moved_from identifies the original dead letter.
    #[arg(long, value_name = "QUEUE", conflicts_with_all = ["all_queues", "trial", "max_failures"])]
    pub(crate) to: Option<QueueName>,
    #[command(flatten)]
    pub(crate) patch: PatchArgs,
    /// Forget the jobs' steps and signals, so that their handlers repeat all work
    ///
    /// It cannot be combined with --trial, --rate or --max-failures.
    #[arg(long, conflicts_with_all = ["trial", "rate", "max_failures"])]
    pub(crate) from_start: bool,
    /// Forget this step and all later ones, so that the handlers repeat that work
    ///
    /// Dead letters without the step are not retried. It cannot be combined with --trial, --rate or --max-failures.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["from_start", "trial", "rate", "max_failures"])]
    pub(crate) from_step: Option<String>,
    /// Run the saved failures and failed waits that match this pattern again, and keep all successful steps
    ///
    /// A `*` matches any text. Compensations, such as refunds, are not undone. Dead letters without such a failure are not
    /// retried. It cannot be combined with --trial, --rate or --max-failures.
    #[arg(long, value_name = "PATTERN", conflicts_with_all = ["from_start", "from_step", "trial", "rate", "max_failures"])]
    pub(crate) reopen: Option<String>,
    #[command(flatten)]
    pub(crate) pace: PaceArgs,
    /// Keep no copy for `vtq undo`
    #[arg(long, conflicts_with = "patch")]
    pub(crate) no_undo: bool,
    /// Stop after N dead letters
    #[arg(long, short = 'n', value_name = "N", conflicts_with = "trial", value_parser = whole::<u64>(1, u64::MAX), allow_negative_numbers = true)]
    pub(crate) limit: Option<u64>,
    /// Print the number of matches and the saved steps that would run again, and change nothing
    #[arg(long, conflicts_with = "pace")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) filter: DeadFilterArgs,
}

/// Delete dead letters by ID, by filter, or all of them.
///
/// With a filter, --all or --all-queues, the command deletes the dead letters that exist when it starts, oldest first, in
/// transactions of 10000. `vtq undo` can restore each queue's dead letters for 24 hours.
///
/// Exits with 1 if a named dead letter does not exist, or if there is nothing to purge.
#[derive(Debug, clap::Args)]
#[command(override_usage = "\
vtq dlq purge [OPTIONS] <QUEUE/ID>...
       vtq dlq purge [OPTIONS] <QUEUE> [--older-than <DURATION>] ...
       vtq dlq purge [OPTIONS] <QUEUE> --all
       vtq dlq purge [OPTIONS] --all-queues")]
pub(crate) struct PurgeArgs {
    /// Messages as QUEUE/ID, or a queue name followed by IDs
    #[arg(value_name = "QUEUE/ID", required_unless_present = "all_queues", conflicts_with = "all_queues")]
    pub(crate) words: Vec<String>,
    /// Purge the dead letters of every queue; without a filter, requires confirmation or --yes
    #[arg(long)]
    pub(crate) all_queues: bool,
    /// Purge all dead letters of the queue; requires confirmation or --yes
    #[arg(long, conflicts_with = "filter")]
    pub(crate) all: bool,
    /// Stop after N dead letters
    #[arg(long, short = 'n', value_name = "N", value_parser = whole::<u64>(1, u64::MAX), allow_negative_numbers = true)]
    pub(crate) limit: Option<u64>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Delete permanently, without a copy for `vtq undo`
    #[arg(long)]
    pub(crate) no_undo: bool,
    /// Print the number of matches, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) filter: DeadFilterArgs,
}
