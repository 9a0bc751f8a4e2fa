//! `vtq batch`.

use std::path::PathBuf;

use clap::Subcommand;
use vtq::QueueName;
use vtq::batch::{BatchId, BatchState};

use super::number::whole;

/// Track a set of messages, and send a follow-up when they are done.
///
/// A batch ends when it is sealed and none of its members is queued. It then sends --on-end, and also --on-success if all
/// members have succeeded. Each follow-up is sent exactly once, with the counts in the header vtq_batch_summary.
#[derive(Debug, Subcommand)]
pub(crate) enum BatchCommand {
    Send(Box<SendArgs>),
    /// Create an open batch and print its ID
    ///
    /// Add members with `vtq send --batch-id`, then run `vtq batch seal`.
    Create(DefinitionArgs),
    /// Seal a batch, so that it ends when no member is queued
    Seal(IdArgs),
    Show(ShowArgs),
    /// List batches, newest first
    ///
    /// Exits with 1 if there are none.
    List(ListArgs),
    /// Cancel a batch and remove its queued members
    ///
    /// Running members are removed too. The batch rejects new members and sends --on-end, but never --on-success. `vtq undo`
    /// restores the members. Exits with 1 if the batch has already succeeded, or if members stay queued because another
    /// transaction has locked them.
    Cancel(IdArgs),
}

/// Send the messages of a file as a new, sealed batch, and print its ID.
///
/// The file has the same formats as for `vtq send --file`, and is sent in one transaction. If it contains no message, no batch
/// is created and the exit code is 1.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq batch send thumbnails --file photos.ndjson \\
    --on-success mails '{\"album\": 7}'")]
pub(crate) struct SendArgs {
    /// The queue of the members
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// The file with the members, or `-` for standard input
    #[arg(long, short, value_name = "PATH")]
    pub(crate) file: PathBuf,
    /// The job kind of the members
    #[arg(long, value_name = "KIND")]
    pub(crate) kind: Option<String>,
    /// Add a text header to each member; can be repeated
    #[arg(long, short = 'H', value_name = "NAME=VALUE")]
    pub(crate) header: Vec<String>,
    #[command(flatten)]
    pub(crate) definition: DefinitionArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DefinitionArgs {
    /// A label for the batch, 1 to 200 characters
    #[arg(long, value_name = "TEXT")]
    pub(crate) name: Option<String>,
    /// Send this JSON payload to this queue when no member is queued any more
    #[arg(long, num_args = 2, value_names = ["QUEUE", "MESSAGE"], action = clap::ArgAction::Set, allow_negative_numbers = true)]
    pub(crate) on_end: Vec<String>,
    /// The job kind of --on-end
    #[arg(long, value_name = "KIND", requires = "on_end")]
    pub(crate) on_end_kind: Option<String>,
    /// Send this JSON payload to this queue when all members have succeeded
    #[arg(long, num_args = 2, value_names = ["QUEUE", "MESSAGE"], action = clap::ArgAction::Set, allow_negative_numbers = true)]
    pub(crate) on_success: Vec<String>,
    /// The job kind of --on-success
    #[arg(long, value_name = "KIND", requires = "on_success")]
    pub(crate) on_success_kind: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct IdArgs {
    /// ID of the batch
    #[arg(value_name = "ID", value_parser = whole::<BatchId>(1, BatchId::MAX))]
    pub(crate) id: BatchId,
}

/// Show a batch's state and progress.
///
/// Queued members include the running ones. Dropped members were cancelled, purged or superseded.
#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    pub(crate) batch: IdArgs,
    /// Refresh until the batch has ended, and exit with 1 if it has not succeeded
    ///
    /// On a terminal, the progress bar is redrawn in place. With --json, each change prints one line.
    #[arg(long, short)]
    pub(crate) watch: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Only batches in this state: open, sealed, ended or succeeded
    #[arg(long, value_name = "STATE")]
    pub(crate) state: Option<BatchState>,
    /// Only batches that have used this queue
    #[arg(long, value_name = "QUEUE")]
    pub(crate) queue: Option<QueueName>,
    /// Omit the batches of child jobs
    #[arg(long)]
    pub(crate) no_children: bool,
    /// The maximum number of batches, 1 to 10000
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = whole::<u16>(1, 10_000))]
    pub(crate) limit: u16,
}
