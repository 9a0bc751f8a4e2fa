//! `vtq resend`.

/// Send completed messages again, from the archive.
///
/// Each becomes a new message with the header vtq_resent_from, and the command prints its name. It keeps its payload, headers,
/// priority, keys and retry settings. It has no deadlines, and belongs to no batch.
///
/// Exits with 1 if a message is not in the archive, or if its unique key is taken. To retry dead letters, use `vtq dlq retry`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq resend orders/42
  vtq resend orders 42 43 44")]
pub(crate) struct ResendArgs {
    /// The messages, as QUEUE/ID or as a queue followed by IDs
    #[arg(value_name = "QUEUE/ID", required = true)]
    pub(crate) names: Vec<String>,
}
