//! `vtq grant` and `vtq revoke`.

use clap::ValueEnum;
use vtq::QueueName;

use super::list::Item;

/// Grant a role the privileges to use queues.
///
/// Grants only the missing privileges on the queue's tables and on the objects that all queues share. Run it as the role
/// that owns them. Run it again for each new queue, and after a queue's table is recreated.
#[derive(Debug, clap::Args)]
pub(crate) struct GrantArgs {
    /// Name of an existing role
    #[arg(value_name = "ROLE")]
    pub(crate) role: String,
    /// What the role needs to do
    #[arg(long, value_enum, value_name = "PURPOSE")]
    pub(crate) to: Purpose,
    /// The queues to grant access to. The purposes plan and serve need none
    #[arg(long = "queue", value_name = "QUEUE,...", value_delimiter = ',', value_parser = Item(str::parse::<QueueName>))]
    pub(crate) queues: Vec<QueueName>,
    /// All existing queues
    #[arg(long, conflicts_with = "queues")]
    pub(crate) all: bool,
    /// Print the SQL without running it
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Revoke a role's privileges on queues.
///
/// Revoking the role's last queue also revokes its privileges on shared objects, so that the role can be dropped. Exits
/// with 1 if the role has no privileges to revoke.
#[derive(Debug, clap::Args)]
pub(crate) struct RevokeArgs {
    /// Name of the role
    #[arg(value_name = "ROLE")]
    pub(crate) role: String,
    /// The queues to revoke access to
    #[arg(long = "queue", value_name = "QUEUE,...", value_delimiter = ',', value_parser = Item(str::parse::<QueueName>), required_unless_present = "all")]
    pub(crate) queues: Vec<QueueName>,
    /// All queues
    #[arg(long, conflicts_with = "queues")]
    pub(crate) all: bool,
    /// Print the SQL without running it
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The purpose of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Purpose {
    /// Send messages, without access to other messages
    Send,
    /// Also send with a unique key, group or exclusive key, which lets the role read and change other messages
    #[value(alias = "send_unique")]
    SendUnique,
    /// Run a worker: read messages, record outcomes, maintain the queue and run its schedules
    Work,
    /// Only send scheduled messages
    Fire,
    /// Add and remove schedules for all queues
    Plan,
    /// Inspect, send, pause, cancel, move, retry and purge
    Operate,
    /// Inspect queues and messages
    Read,
    /// Create and cancel batches in these queues, which lets the role read messages
    Batch,
    /// Verify named tokens and keep the audit log, as `vtq serve` does
    Serve,
    /// Send signals to jobs, without access to their payloads
    Signal,
}
