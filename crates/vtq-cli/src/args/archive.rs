//! `vtq archive`.

use vtq::QueueName;

use super::filter::MessageFilterArgs;

/// Erase completed messages.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum ArchiveCommand {
    Purge(PurgeArgs),
}

/// Erase completed messages with their results, attempts and steps.
///
/// This cannot be undone. The command takes the filters of `vtq messages`, but selects only done and superseded messages. It works
/// in transactions of 1000 messages. If it is interrupted, run it again to continue. Exits with 1 if nothing matches.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq archive purge orders --message '{\"customer\": 7}' --dry-run
  vtq archive purge orders --all --yes")]
pub(crate) struct PurgeArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// Select all archived messages
    #[arg(long, conflicts_with = "filter")]
    pub(crate) all: bool,
    /// With --all, do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Print the number of matches, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) select: MessageFilterArgs,
}
