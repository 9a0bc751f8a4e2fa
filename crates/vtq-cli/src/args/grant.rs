//! `vtq grant` and `vtq revoke`.

use clap::ValueEnum;
use vtq::worker::QueuePattern;

use super::list::Item;

/// Grant a role the privileges to use queues or topics.
///
/// Grants only the missing privileges on the queue's tables and on the objects that all queues share. Run it as the role
/// that owns them. Run it again after a queue's table is recreated.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq grant shop_worker --to work,batch --queue 'shop_*'
  vtq grant shop --to publish --topic 'order.*'")]
pub(crate) struct GrantArgs {
    /// Name of an existing role
    #[arg(value_name = "ROLE")]
    pub(crate) role: String,
    /// What the role needs to do
    #[arg(long, value_enum, value_name = "PURPOSE,...", value_delimiter = ',', required = true)]
    pub(crate) to: Vec<Purpose>,
    /// Queue names, or patterns such as 'shop_*', which also cover later queues
    ///
    /// The purposes publish and serve need none. Without a queue, plan covers all.
    #[arg(long = "queue", value_name = "QUEUE,...", value_delimiter = ',', value_parser = Item(str::parse::<QueuePattern>))]
    pub(crate) queues: Vec<QueuePattern>,
    /// The topic patterns of the purpose publish
    #[arg(long = "topic", value_name = "PATTERN,...", value_delimiter = ',')]
    pub(crate) topics: Vec<String>,
    /// All queues, including later ones
    #[arg(long, conflicts_with = "queues")]
    pub(crate) all: bool,
    /// Print the SQL without running it
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// Revoke a role's privileges on queues or topics.
///
/// Revoking the role's last grant also revokes its privileges on shared objects, so that the role can be dropped. Exits
/// with 1 if the role has no privileges to revoke.
#[derive(Debug, clap::Args)]
pub(crate) struct RevokeArgs {
    /// Name of the role
    #[arg(value_name = "ROLE")]
    pub(crate) role: String,
    /// Queue names, or patterns, which also end the grants for later queues
    #[arg(long = "queue", value_name = "QUEUE,...", value_delimiter = ',', value_parser = Item(str::parse::<QueuePattern>), required_unless_present_any = ["all", "topics"])]
    pub(crate) queues: Vec<QueuePattern>,
    /// Topic patterns as they were granted, or '#' for all topics
    #[arg(long = "topic", value_name = "PATTERN,...", value_delimiter = ',')]
    pub(crate) topics: Vec<String>,
    /// All queues and topics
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
    /// Manage schedules and subscriptions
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
    /// Publish to the topics of --topic, without a grant on their subscribers
    Publish,
}
