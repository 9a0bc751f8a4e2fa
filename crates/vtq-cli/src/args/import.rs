//! `vtq import`: taking over another queue's messages.

use std::time::Duration;

use clap::Subcommand;

use super::duration::duration;

/// Import queues and messages from PGMQ.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    Pgmq(PgmqArgs),
}

/// Replace PGMQ, keeping its queues, archives and privileges
///
/// Topics are imported too, and PGMQ clients keep working unchanged. The command first copies the messages. It then blocks clients
/// briefly, copies the latest changes, and switches to vtq. If it is interrupted, PGMQ keeps working and the next run continues.
///
/// PGMQ's tables and functions are kept in the schema pgmq_before_vtq, so that --undo can restore them.
#[derive(Debug, clap::Args)]
pub(crate) struct PgmqArgs {
    /// List the queues and your additions to them, and change nothing
    #[arg(long, conflicts_with = "undo")]
    pub(crate) dry_run: bool,
    /// Restore PGMQ, with the current contents of its queues
    ///
    /// PGMQ has no dead-letter queues, so retry or purge dead letters first.
    #[arg(long)]
    pub(crate) undo: bool,
    /// How long clients may be blocked while the import waits for a busy queue
    ///
    /// After this time, the import lets the clients proceed and tries again a second later, until it can lock all queues. Use a value
    /// above your clients' longest poll, because a poll holds a lock on its queue.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) patience: Duration,
}
