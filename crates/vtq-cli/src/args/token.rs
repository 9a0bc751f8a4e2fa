//! `vtq token` and `vtq audit`.

use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use vtq::admin::Scope;
use vtq::worker::QueuePattern;
use vtq::{MessageId, QueueName};

use super::duration::duration;
use super::list::Item;
use super::number::whole;

/// Manage tokens for the HTTP API and the web UI
#[derive(Debug, clap::Subcommand)]
pub(crate) enum TokenCommand {
    Create(CreateArgs),
    /// List tokens with their scopes and queues
    List,
    /// Revoke a token
    ///
    /// When the command returns, every running server rejects the token. Exits with 1 if there is no such token.
    Revoke {
        /// The token's name
        name: String,
    },
}

/// Create a token and print its secret
///
/// The secret is printed only once, because the database stores only its hash. The scopes are:
///
/// view: see queues, statistics and the state of messages.
///
/// read: view, and read payloads, results and error messages.
///
/// send: send messages and signals, and publish.
///
/// work: lease messages and record their outcomes.
///
/// operate: view, pause, resume, retry, cancel, move and purge.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq token create github --scope send --queue webhooks
  vtq token create shop --scope send,work --queue 'shop_*'
  vtq token create edge --scope send --topic 'order.*'
  vtq token create ann@example.com --scope read,operate")]
pub(crate) struct CreateArgs {
    /// A unique name, which the audit log records
    pub(crate) name: String,
    /// The token's permissions
    #[arg(long = "scope", value_name = "SCOPE,...", value_delimiter = ',', value_parser = Item(scope()), required = true)]
    pub(crate) scopes: Vec<Scope>,
    /// Limit the token to these queues, or to patterns such as 'shop_*' [default: all queues and topics]
    #[arg(long = "queue", value_name = "QUEUE,...", value_delimiter = ',', value_parser = Item(str::parse::<QueuePattern>))]
    pub(crate) queues: Vec<QueuePattern>,
    /// Limit the token to publishing to these topic patterns, and to the queues of --queue
    #[arg(long = "topic", value_name = "PATTERN,...", value_delimiter = ',')]
    pub(crate) topics: Vec<String>,
}

fn scope() -> impl TypedValueParser<Value = Scope> {
    PossibleValuesParser::new(Scope::ALL.iter().map(|scope| scope.as_str())).try_map(|name| {
        Scope::ALL.iter().copied().find(|scope| scope.as_str() == name).ok_or("unknown scope")
    })
}

/// Search the audit log of the HTTP API and the web UI
///
/// Lists who changed a queue and who viewed a payload or an error message, newest first. Exits with 1 if no entry matches.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq audit --actor ann@example.com --since 7d
  vtq audit --queue orders --id 42")]
pub(crate) struct AuditArgs {
    /// Only entries of this token, user or database role
    #[arg(long, value_name = "NAME")]
    pub(crate) actor: Option<String>,
    /// Only this action, such as pause, dlq_purge or view_payload
    #[arg(long)]
    pub(crate) action: Option<String>,
    /// Only entries about this queue
    #[arg(long)]
    pub(crate) queue: Option<QueueName>,
    /// Only entries that name this message
    #[arg(long, requires = "queue", value_parser = whole::<MessageId>(1, MessageId::MAX), allow_negative_numbers = true)]
    pub(crate) id: Option<MessageId>,
    /// Only entries that are newer than this
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) since: Option<Duration>,
    /// Maximum number of entries, 1 to 10000
    #[arg(long, short = 'n', value_name = "N", default_value_t = 50, value_parser = whole::<u16>(1, 10_000), allow_negative_numbers = true)]
    pub(crate) limit: u16,
    /// Continue from the last entry of the previous page
    #[arg(long, value_name = "ENTRY", value_parser = whole::<i64>(1, i64::MAX), allow_negative_numbers = true)]
    pub(crate) before: Option<i64>,
}
