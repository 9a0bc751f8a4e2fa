//! `vtq dlq`: the dead letters.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use serde_json::Value;
use vtq::QueueName;

use super::filter::{DeadFilterArgs, json};
use super::length::length;
use super::limits::{Pace, pace};
use super::message::NameArgs;
use super::number::whole;

/// Look at dead letters, send them back, purge them.
#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    Causes(CausesArgs),
    List(ListArgs),
    Show(ShowArgs),
    Retry(RetryArgs),
    RetryAll(RetryAllArgs),
    Purge(PurgeArgs),
    Export(ExportArgs),
    Import(ImportArgs),
    Notice(NoticeArgs),
}

/// Send a notice as if a message had died, to see whether it arrives.
///
/// To the queue that is told of dead letters: vtq queue set orders --on-dead alerts
#[derive(Debug, clap::Args)]
pub(crate) struct NoticeArgs {
    /// The queue that tells
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
}

/// Write dead letters as JSON, one a line, whole.
///
/// With their ids, headers, keys, times and attempts, the first one to die first, so that `vtq dlq import` brings them back as they
/// were: after a purge, or in another database. They hold the messages, which may be secret. Exits with 1 when there are none.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq dlq export orders --file orders.ndjson && vtq dlq purge orders --all
  vtq dlq export orders --cause 3fa9c21b | vtq dlq import orders - --database-url postgres://test/shop")]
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

/// Bring dead letters back that `vtq dlq export` wrote: all of a file or nothing.
///
/// Each is a dead letter again as it was, with its id, and `vtq dlq retry` sends it back. One that is there does not come twice, also
/// if it was sent back since and is live or in the archive. Exits with 1 when the file holds none.
#[derive(Debug, clap::Args)]
pub(crate) struct ImportArgs {
    /// The queue that they go to; it need not be the one that they are from
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// The file; `-`: standard input
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
}

/// Show what dead letters died of: how many of each cause, since when, and one of them.
///
/// Errors that differ in nothing but numbers, ids and addresses have the same cause. QUIET FOR is how long ago the last one
/// died, and so hints at whether it is over. Exits with 1 when there are no dead letters.
#[derive(Debug, clap::Args)]
pub(crate) struct CausesArgs {
    /// Name of the queue [default: all queues]
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: Option<QueueName>,
    /// Most causes to show, 1 to 10000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 20, value_parser = whole::<u16>(1, 10_000), allow_negative_numbers = true)]
    pub(crate) limit: u16,
    #[command(flatten)]
    pub(crate) filter: DeadFilterArgs,
}

/// List dead letters, the last one to die first.
///
/// Exits with 1 when there are none.
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Name of the queue [default: all queues]
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: Option<QueueName>,
    /// Most dead letters to list, 1 to 10000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = whole::<u16>(1, 10_000), allow_negative_numbers = true)]
    pub(crate) limit: u16,
    /// List those that died before this one: the cursor that the page before ended with
    #[arg(long, value_name = "CURSOR")]
    pub(crate) before: Option<String>,
    /// Say how many there are, and list none
    #[arg(long, conflicts_with_all = ["limit", "before"])]
    pub(crate) count: bool,
    #[command(flatten)]
    pub(crate) filter: DeadFilterArgs,
}

/// Show one dead letter: why it died, and its attempts.
///
/// The message and its headers may hold secrets: they are shown with --payload only. Exits with 1 when there is no
/// such dead letter.
#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    /// The dead letter, as QUEUE/ID or QUEUE ID
    #[arg(required = true, num_args = 1..=2, value_name = "QUEUE/ID")]
    pub(crate) words: Vec<String>,
    /// Show the message and its headers too
    #[arg(long)]
    pub(crate) payload: bool,
}

/// Send dead letters back to their queue: same id, new budget of attempts.
///
/// With another body, if --patch or --body says so: `vtq undo` brings back what they were, for a day. Exits with 1 when one of
/// them is not there. The others are sent back all the same.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq dlq retry orders/17
  vtq dlq retry orders 17 --patch '{\"customer\": {\"id\": 7}, \"draft\": null}'
  vtq dlq retry orders 17 --body fixed.json --to orders_slow")]
pub(crate) struct RetryArgs {
    #[command(flatten)]
    pub(crate) names: NameArgs,
    /// Hold them back for this long first
    #[arg(long, value_name = "LENGTH", value_parser = length, allow_hyphen_values = true, conflicts_with = "to")]
    pub(crate) delay: Option<Duration>,
    #[command(flatten)]
    pub(crate) patch: PatchArgs,
    /// Put the JSON of this file in place of their body; `-`: of standard input
    #[arg(long, value_name = "FILE", conflicts_with = "patch")]
    pub(crate) body: Option<PathBuf>,
    /// Send them to this queue instead, as new messages of it
    #[arg(long, value_name = "QUEUE")]
    pub(crate) to: Option<QueueName>,
}

/// What changes about the bodies.
#[derive(Debug, clap::Args)]
pub(crate) struct PatchArgs {
    /// Change the body by a JSON merge patch: '{"customer": {"id": 7}}'
    ///
    /// The keys that it names are replaced, inside objects too, and those that are null there are removed (RFC 7396). It shows in
    /// `ps` while the command runs.
    #[arg(long, value_name = "JSON", value_parser = json)]
    pub(crate) patch: Option<Value>,
}

/// Send all dead letters back, or all that fit a filter.
///
/// All that died before the command was started, in batches of 1000 that are a transaction each, the oldest first.
/// Interrupted, it leaves what it has done; started again, it goes on. For a day `vtq undo` makes those that still wait dead
/// letters again. Exits with 1 when there was nothing to send back.
#[derive(Debug, clap::Args)]
pub(crate) struct RetryAllArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", required_unless_present = "all_queues", conflicts_with = "all_queues")]
    pub(crate) queue: Option<QueueName>,
    /// Those of every queue
    #[arg(long)]
    pub(crate) all_queues: bool,
    /// Send back only so many, the oldest, and tell what becomes of them; 1 to 100
    ///
    /// Waits until each of them has run once. Exits with 1 when one failed again.
    #[arg(long, value_name = "N", conflicts_with_all = ["all_queues", "dry_run"], value_parser = whole::<u16>(1, 100), allow_negative_numbers = true)]
    pub(crate) trial: Option<u16>,
    /// Send them to this queue instead, as new messages of it
    ///
    /// The header vtq_moved_from says which dead letter a message was.
    #[arg(long, value_name = "QUEUE", conflicts_with_all = ["all_queues", "trial"])]
    pub(crate) to: Option<QueueName>,
    #[command(flatten)]
    pub(crate) patch: PatchArgs,
    /// Send back no more than so many in a length of time, evenly: 50/s, 100/1m
    #[arg(long, value_name = "N/LENGTH", conflicts_with_all = ["trial", "dry_run"], value_parser = pace)]
    pub(crate) rate: Option<Pace>,
    /// Keep no copy for `vtq undo`
    #[arg(long, conflicts_with = "patch")]
    pub(crate) no_undo: bool,
    /// Stop after so many
    #[arg(long, short = 'n', value_name = "N", conflicts_with = "trial", value_parser = whole::<u64>(1, u64::MAX), allow_negative_numbers = true)]
    pub(crate) limit: Option<u64>,
    /// Say how many it would be, and do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) filter: DeadFilterArgs,
}

/// Remove dead letters.
///
/// Single ones by name, those of a queue that fit a filter or died long ago, or all of a queue. Of a queue, in batches of
/// 10000 that are a transaction each, the oldest first, and none that dies after the command was started. `vtq undo` takes them
/// back for a day.
///
/// Exits with 1 when one that is named is not there, or when there was nothing to purge.
#[derive(Debug, clap::Args)]
#[command(override_usage = "\
vtq dlq purge [OPTIONS] <QUEUE/ID>...
       vtq dlq purge [OPTIONS] <QUEUE> [--older-than <LENGTH>] [--cause <CAUSE>] [--reason <REASON>] ...
       vtq dlq purge [OPTIONS] <QUEUE> --all")]
pub(crate) struct PurgeArgs {
    #[command(flatten)]
    pub(crate) names: NameArgs,
    /// All dead letters of the queue; asks first, or needs --yes
    #[arg(long, conflicts_with = "filter")]
    pub(crate) all: bool,
    /// Stop after so many
    #[arg(long, short = 'n', value_name = "N", value_parser = whole::<u64>(1, u64::MAX), allow_negative_numbers = true)]
    pub(crate) limit: Option<u64>,
    /// Do not ask
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Keep nothing for `vtq undo`: they are gone for good, and their room is free
    #[arg(long)]
    pub(crate) no_undo: bool,
    /// Say how many it would be, and do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) filter: DeadFilterArgs,
}
