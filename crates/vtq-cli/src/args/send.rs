//! `vtq send`.

use std::path::PathBuf;
use std::time::Duration;

use chrono::{DateTime, Utc};
use clap::ValueEnum;
use serde_json::Value;
use vtq::QueueName;

use super::duration::{duration, timestamp};
use super::list::backoff;
use super::number::whole;

/// The default number of messages per statement.
pub(crate) const DEFAULT_BATCH: u32 = 1000;

/// Send messages from an argument, a file or standard input.
///
/// A message is any JSON value. With MESSAGE, the command prints the ID. With --unique-key, it also prints the result: `sent`,
/// `skipped`, `replaced` or `superseded` (sent, and an older message that was waiting for a retry was archived). For a file or
/// standard input, it prints the number of messages sent.
///
/// The input can be one message per line, multi-line JSON values, or one array of messages. It can be UTF-8 or UTF-16 with a byte order mark,
/// and may be compressed with gzip. Blank lines are skipped. The --json output of `vtq read`, `vtq peek` and `vtq dlq show
/// --payload` is also accepted: its payloads are sent with their headers.
///
/// With --file, all messages are validated first and then sent in one transaction. Exits with 1 if the file contains none.
///
/// From standard input, a batch is sent atomically when it reaches --batch or the input pauses. An invalid message stops the
/// command, and the error reports how many were sent and how to resume. During a database restart or switchover, a batch that
/// was not stored is retried for up to 60 seconds.
///
/// Payloads are stored as `jsonb`, which preserves values but not formatting. Keys are reordered, the last duplicate key wins,
/// and 1e2 becomes 100. Send a signed payload as a string: `jq -Rs . < body.json | vtq send hooks`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq send orders '{\"order\": 7}'
  vtq send orders --delay 5m --header traceparent=\"$TRACEPARENT\" '{\"order\": 7}'
  vtq send orders --file orders.ndjson
  vtq send mails '{\"user\": 7}' --unique-key digest/7 --on-conflict replace \\
    --delay 5m --max-wait 1h
  vtq send thumbnails '{\"image\": \"cat.png\"}' --wait 30s
  tail -F orders.log | vtq send orders")]
pub(crate) struct SendArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// The JSON payload, or `-` to read messages from standard input
    ///
    /// Arguments are visible in `ps`, so send secrets through a file or standard input.
    #[arg(value_name = "MESSAGE", conflicts_with = "file", allow_negative_numbers = true)]
    pub(crate) message: Option<String>,
    /// Send all messages in this file atomically, or `-` for standard input
    #[arg(long, short, value_name = "PATH")]
    pub(crate) file: Option<PathBuf>,
    /// Start at this line of the input
    #[arg(long, value_name = "N", default_value_t = 1, hide_default_value = true, value_parser = whole::<u64>(1, u64::MAX))]
    pub(crate) from_line: u64,
    /// Start at this message, for an array or a line with several messages
    #[arg(long, value_name = "N", default_value_t = 1, hide_default_value = true, value_parser = whole::<u64>(1, u64::MAX))]
    pub(crate) from_message: u64,
    /// The layout of the input
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t = Format::Auto)]
    pub(crate) format: Format,
    /// Add the messages to this batch; see `vtq batch create`
    #[arg(long, value_name = "ID", value_parser = whole::<i64>(1, i64::MAX))]
    pub(crate) batch_id: Option<i64>,
    /// Messages per statement
    ///
    /// 1 to 100000. A statement is also limited to 8 MiB. This is unrelated to --batch-id.
    #[arg(long, value_name = "N", default_value_t = DEFAULT_BATCH, value_parser = whole::<u32>(1, 100_000))]
    pub(crate) batch: u32,
    /// Wait up to this long for the message's result, and print it in place of the ID
    ///
    /// Exits with 1 if the message ends without a result, for example as a dead letter. Exits with 4 if the time runs out. The
    /// message then stays queued, and `vtq result` can wait for it again.
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, conflicts_with = "file", requires = "message")]
    pub(crate) wait: Option<Duration>,
    /// Ask for a result, and keep it for this long after the message has ended, 1s to 365d [default with --wait: 1d]
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) keep_result: Option<Duration>,
    #[command(flatten)]
    pub(crate) options: OptionArgs,
    #[command(flatten)]
    pub(crate) keys: KeyArgs,
}

/// Values of --format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Detect whether the input is one array or a sequence of messages
    Auto,
    /// Send each line unchanged, even if it is an array or an exported row
    Lines,
    /// Send each element of one array unchanged
    Array,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Message keys")]
pub(crate) struct KeyArgs {
    /// Send only if no queued message of this kind has this key; see --on-conflict
    #[arg(long, value_name = "KEY", conflicts_with = "file", requires = "message")]
    pub(crate) unique_key: Option<String>,
    /// Which messages the unique key applies to [default: kind]
    ///
    /// With `kind`, messages of different kinds can have the same key. With `queue`, they share it.
    #[arg(long, value_name = "SCOPE", requires = "unique_key")]
    pub(crate) unique_scope: Option<UniqueScope>,
    /// When the unique key is released [default: done; with --on-conflict replace: started]
    ///
    /// `done` releases it when the message is completed, dead-lettered or cancelled. `started` releases it at the first delivery,
    /// and a newer message then supersedes any retry.
    #[arg(long, value_name = "WHEN", requires = "unique_key")]
    pub(crate) unique_until: Option<UniqueUntil>,
    /// Keep the unique key for this long after success, at most 36500d
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, requires = "unique_key")]
    pub(crate) unique_for: Option<Duration>,
    /// What to do when the unique key is taken [default: skip]
    ///
    /// `skip` sends nothing. `replace` updates the waiting message's payload, headers and times, or runs after a running one.
    /// `error` exits with 2.
    #[arg(long, value_name = "ACTION", requires = "unique_key")]
    pub(crate) on_conflict: Option<OnConflict>,
    /// Maximum total postponement by later sends, with --on-conflict replace and --delay
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, requires_all = ["unique_key", "delay"])]
    pub(crate) max_wait: Option<Duration>,
    /// Group whose messages run one at a time, in order
    #[arg(long, value_name = "KEY", conflicts_with = "exclusive_key")]
    pub(crate) group_key: Option<String>,
    /// Key that limits concurrency to the queue's --exclusive-limit, without ordering
    #[arg(long, value_name = "KEY")]
    pub(crate) exclusive_key: Option<String>,
}

/// Values of --unique-scope.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum UniqueScope {
    Kind,
    Queue,
}

/// Values of --unique-until.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum UniqueUntil {
    Done,
    Started,
}

/// Values of --on-conflict.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum OnConflict {
    Skip,
    Replace,
    Error,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Message options")]
pub(crate) struct OptionArgs {
    /// The job kind, which selects the handler in a Rust, Python or TypeScript worker
    #[arg(long, value_name = "KIND")]
    pub(crate) kind: Option<String>,
    /// Add a text header to each message, also as NAME: VALUE; can be repeated
    #[arg(long, short = 'H', value_name = "NAME=VALUE")]
    pub(crate) header: Vec<String>,
    /// Delay the messages by this duration, at most 36500d [default: no delay]
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, conflicts_with = "at")]
    pub(crate) delay: Option<Duration>,
    /// Delay the messages until this RFC 3339 timestamp; a past timestamp means no delay
    #[arg(long, value_name = "TIMESTAMP", value_parser = timestamp)]
    pub(crate) at: Option<DateTime<Utc>>,
    /// One of the queue's priority levels [default: 0, or the queue's last]
    #[arg(long, value_name = "N", value_parser = whole(i16::MIN, i16::MAX), allow_negative_numbers = true)]
    pub(crate) priority: Option<i16>,
    /// Maximum attempts, including the first, 1 to 32767 [default: the queue's]
    #[arg(long, alias = "max-retries", value_name = "N", value_parser = whole::<u16>(1, 32767), allow_negative_numbers = true)]
    pub(crate) max_attempts: Option<u16>,
    /// Retry delays: a list, or JSON with durations in seconds [default: the queue's]
    ///
    /// The last delay of a list repeats. JSON overrides only the keys that it has, as in '{"kind": "fixed", "base": 30}'.
    #[arg(long, value_name = "DURATION,...|JSON", value_parser = backoff)]
    pub(crate) backoff: Option<Value>,
    /// Time limit for each attempt [default: the queue's]
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) timeout: Option<Duration>,
    /// Expire each message this long after it is sent
    ///
    /// An expired message is dead-lettered with the reason `expired`. A running attempt is allowed to finish.
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, conflicts_with = "expires_at")]
    pub(crate) expires_in: Option<Duration>,
    /// Expire the messages at this RFC 3339 timestamp
    #[arg(long, value_name = "TIMESTAMP", value_parser = timestamp)]
    pub(crate) expires_at: Option<DateTime<Utc>>,
    /// Stop retrying a message this long after it is sent
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, conflicts_with = "retry_until")]
    pub(crate) retry_for: Option<Duration>,
    /// Stop retrying the messages at this RFC 3339 timestamp
    #[arg(long, value_name = "TIMESTAMP", value_parser = timestamp)]
    pub(crate) retry_until: Option<DateTime<Utc>>,
}
