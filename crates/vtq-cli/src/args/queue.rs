//! `vtq queue`, `vtq pause`, `vtq resume`.

use std::time::Duration;

use chrono::{DateTime, Utc};
use clap::builder::{BoolishValueParser, NonEmptyStringValueParser, PossibleValue, PossibleValuesParser};
use clap::{Subcommand, ValueEnum};
use vtq::{Backoff, QueueName};

use super::duration::{Limit, duration, limit, timestamp};
use super::limits::{NumberOrNone, RateOrNone, number_or_none, rate};
use super::list::Item;
use super::number::whole;

/// Create, change, drop and list queues.
#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// Create a queue, or repair one with a missing table
    ///
    /// If the queue exists with the same options, nothing changes. If its options differ, the command fails. To change options,
    /// use `vtq queue set`.
    ///
    /// A name is 1 to 47 bytes of a-z, 0-9, `_` and `-`, begins with a letter or a digit, and does not end in _dlq,
    /// _archive or _attempts.
    Create(SetArgs),
    /// Change the options of one queue, or the defaults for all
    ///
    /// Changes take effect immediately and also apply to queued messages. With --all, they apply to every existing and future queue
    /// that does not override them.
    Set(ChangeArgs),
    /// Rename a queue
    ///
    /// The queue keeps its messages, schedules, privileges and settings, and still receives dead-letter notifications from other
    /// queues. Workers that use the old name log the new name. Restart them with it.
    #[command(visible_alias = "mv")]
    Rename(RenameArgs),
    /// Remove all queued and running messages
    ///
    /// `vtq undo` can restore them for 24 hours. Dead letters are kept. To delete those, use `vtq dlq purge QUEUE --all`. To remove only
    /// some messages, use `vtq cancel QUEUE` with a filter.
    #[command(visible_aliases = ["clear", "empty"], alias = "flush")]
    Purge(PurgeArgs),
    /// Drop a queue and all its data
    ///
    /// This permanently deletes its messages, dead letters, archive and attempt history.
    Drop(DropArgs),
    /// List the queues and their main options
    List,
    /// Show a queue's options and statistics
    ///
    /// Each option is listed with its source. Statistics cover the last hour, day and week. DONE counts completed messages, FAILED
    /// counts failed attempts that allowed a retry, and DEAD counts attempts that dead-lettered the message. WAIT is the time from
    /// due to started, and RUN is the handler's run time. Both are shown as percentiles.
    ///
    /// A further table lists the job kinds of the shortest period that has any. With --json, `kinds` has all three periods.
    Show(ShowArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct SetArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) name: QueueName,
    #[command(flatten)]
    pub(crate) options: OptionArgs,
}

#[derive(Debug, clap::Args)]
#[command(override_usage = "\
vtq queue set [OPTIONS] <QUEUE>
       vtq queue set [OPTIONS] --all")]
pub(crate) struct ChangeArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", required_unless_present = "all", conflicts_with = "all")]
    pub(crate) name: Option<QueueName>,
    /// Change the defaults for all queues
    #[arg(long)]
    pub(crate) all: bool,
    /// Reset these options to their defaults
    ///
    /// For example, --unset max-attempts,timeout.
    #[arg(long, value_name = "OPTION,...", value_delimiter = ',', value_parser = Item(NonEmptyStringValueParser::new()))]
    pub(crate) unset: Vec<String>,
    #[command(flatten)]
    pub(crate) options: OptionArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RenameArgs {
    /// The current name
    #[arg(value_name = "OLD")]
    pub(crate) old: QueueName,
    /// The new name
    #[arg(value_name = "NEW")]
    pub(crate) new: QueueName,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PurgeArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) name: QueueName,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Delete permanently, without a copy for `vtq undo`
    #[arg(long)]
    pub(crate) no_undo: bool,
    /// Print the number of messages, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Default, clap::Args)]
pub(crate) struct OptionArgs {
    /// Maximum attempts per message, including the first [default: 10]
    ///
    /// 1 to 32767. The message is dead-lettered when its last attempt fails.
    #[arg(long, visible_alias = "max-retries", value_name = "N", value_parser = whole::<u16>(1, 32767))]
    pub(crate) max_attempts: Option<u16>,
    /// Visibility timeout: how long a read hides a message [default: 30s]
    ///
    /// 1ms to 12h. Workers extend the lease while they process a message, so this is the delay before redelivery after a crash.
    #[arg(long, alias = "visibility-timeout", value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) vt: Option<Duration>,
    /// Time limit for one attempt, or none [default: 15m]
    #[arg(long, value_name = "DURATION|none", value_parser = limit, allow_hyphen_values = true)]
    pub(crate) timeout: Option<Limit>,
    /// What to do with completed messages [default: archive]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub(crate) on_ack: Option<OnAck>,
    /// Priority levels, in delivery order [default: 0]
    ///
    /// 1 to 16 distinct integers, such as 10,0, or a range of up to 256, such as 100..-100. A message with any other priority is rejected.
    #[arg(long, value_name = "N,...", value_delimiter = ',', value_parser = Item(priority), allow_hyphen_values = true)]
    pub(crate) priorities: Option<Vec<serde_json::Value>>,
    /// Maximum concurrent messages per exclusive key [default: 1]
    #[arg(long, value_name = "N", value_parser = whole(1_u32, 10_000), help_heading = "Limits")]
    pub(crate) exclusive_limit: Option<u32>,
    /// What a group does when one of its messages is dead-lettered [default: continue]
    #[arg(long, value_enum, value_name = "ACTION", help_heading = "Limits")]
    pub(crate) group_on_dead: Option<GroupOnDead>,
    /// Queue to notify when a message is dead-lettered, or none [default: none]
    #[arg(long, value_name = "QUEUE|none", help_heading = "Dead letters")]
    pub(crate) on_dead: Option<String>,
    /// Notify at most once per cause within this duration [default: for every message]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "on_dead", help_heading = "Dead letters")]
    pub(crate) on_dead_every: Option<Duration>,
    /// Queue to notify when a dead letter is retried, or none [default: none]
    #[arg(long, value_name = "QUEUE|none", help_heading = "Dead letters")]
    pub(crate) on_redrive: Option<String>,
    /// With --on-dead or --on-redrive, add the text for a Slack or Discord webhook
    ///
    /// The setting stays until you name another queue or pass --no-chat.
    #[arg(long, help_heading = "Dead letters")]
    pub(crate) chat: bool,
    /// With --on-dead or --on-redrive, turn --chat off
    #[arg(long, conflicts_with = "chat", help_heading = "Dead letters")]
    pub(crate) no_chat: bool,
    /// Dead-letter a message after this many deliveries that never started [default: 5]
    #[arg(long, value_name = "N", value_parser = whole::<u16>(1, 32767), help_heading = "Dead letters")]
    pub(crate) max_unstarted: Option<u16>,
    /// Maximum concurrent messages across all workers, or none [default: none]
    #[arg(long, value_name = "N|none", value_parser = number_or_none, help_heading = "Limits")]
    pub(crate) max_in_flight: Option<NumberOrNone>,
    /// Maximum delivery rate, such as 100/1m, or none [default: none]
    #[arg(long, value_name = "N/DURATION|none", value_parser = rate, help_heading = "Limits")]
    pub(crate) rate: Option<RateOrNone>,
    /// Maximum delivery rate per group or exclusive key, or none [default: none]
    #[arg(long, value_name = "N/DURATION|none", value_parser = rate, help_heading = "Limits")]
    pub(crate) key_rate: Option<RateOrNone>,
    /// How long a ready message waits before it overtakes higher priorities, or none [default: 1h]
    #[arg(long, value_name = "DURATION|none", value_parser = limit, allow_hyphen_values = true)]
    pub(crate) aging: Option<Limit>,
    /// Write no WAL for queued messages, which is faster but loses them if the server crashes
    ///
    /// This can only be set when the queue is created.
    #[arg(long)]
    pub(crate) unlogged: bool,
    /// Let workers slow down while every attempt fails [default: true]
    ///
    /// false disables the circuit breaker in all workers of the queue.
    #[arg(long, value_name = "true|false", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    pub(crate) circuit_breaker: Option<bool>,
    /// Truncate and refill a bloated queue table; a concurrent backup can miss its messages [default: false]
    #[arg(long, value_name = "true|false", value_parser = BoolishValueParser::new(), hide_possible_values = true, help_heading = "Maintenance")]
    pub(crate) compaction: Option<bool>,
    /// Let vtq create and drop archive partitions, and compact [default: true, but a published archive keeps its partitions]
    ///
    /// Set it to false while the database must not see DDL, for example during a blue/green deployment.
    #[arg(long, value_name = "true|false", value_parser = BoolishValueParser::new(), hide_possible_values = true, help_heading = "Maintenance")]
    pub(crate) auto_ddl: Option<bool>,
    #[command(flatten)]
    pub(crate) backoff: BackoffArgs,
    /// How long to keep completed messages; none keeps them indefinitely [default: 7d]
    #[arg(long, value_name = "DURATION|none", value_parser = limit, help_heading = "Retention")]
    pub(crate) archive_retention: Option<Limit>,
    /// How long to keep the attempt history; none keeps it indefinitely [default: 30d]
    #[arg(long, value_name = "DURATION|none", value_parser = limit, help_heading = "Retention")]
    pub(crate) attempts_retention: Option<Limit>,
    /// How long to keep dead letters; none keeps them indefinitely [default: none]
    #[arg(long, value_name = "DURATION|none", value_parser = limit, help_heading = "Retention")]
    pub(crate) dlq_retention: Option<Limit>,
    /// Set any option by its SQL name, with a JSON or text value
    ///
    /// For example, -o max_attempts=8. With `set`, -o NAME=null restores the default.
    #[arg(short, long = "option", value_name = "NAME=VALUE")]
    pub(crate) option: Vec<String>,
}

#[derive(Debug, Default, clap::Args)]
#[command(next_help_heading = "Backoff")]
pub(crate) struct BackoffArgs {
    /// How the delay grows with each failure [default: exponential]
    ///
    /// For a list of delays, use --backoff.
    #[arg(long, value_name = "KIND", value_parser = backoff_kinds())]
    pub(crate) backoff_kind: Option<String>,
    /// Delay after the first failure [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) backoff_base: Option<Duration>,
    /// Maximum delay, including jitter [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) backoff_max: Option<Duration>,
    /// Random variation of the delay: a fraction in either direction, none, equal or full [default: 0.15]
    ///
    /// `equal` uses 50% to 100% of the delay. `full` uses 0% to 100%.
    #[arg(long, value_name = "JITTER")]
    pub(crate) jitter: Option<String>,
    /// What to do when a retry would be due after the message's deadline [default: dead]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub(crate) on_deadline: Option<OnDeadline>,
    /// The complete backoff: a list of delays, or JSON with durations in seconds
    ///
    /// For example 10s,1m,5m, whose last delay repeats, or '{"kind": "list", "delays": [1, 10, 60], "jitter": "none"}'.
    #[arg(long, value_name = "DURATION,...|JSON", conflicts_with_all = ["backoff_kind", "backoff_base", "backoff_max", "jitter", "on_deadline"])]
    pub(crate) backoff: Option<String>,
}

/// The backoff kinds that flags can configure. A list of delays needs `--backoff`.
fn backoff_kinds() -> PossibleValuesParser {
    let kinds = Backoff::KINDS.iter().filter(|(_, words)| !words.contains("{delays}"));
    kinds.map(|(name, words)| PossibleValue::new(*name).help(words.replace(['{', '}'], ""))).into()
}

/// What a group does when one of its messages is dead-lettered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum GroupOnDead {
    /// Continue with the next message
    Continue,
    /// Wait until the dead letter is retried or purged
    Pause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnDeadline {
    /// Dead-letter the message immediately, with its error
    Dead,
    /// Shorten the delay to allow one last attempt
    Clamp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum OnAck {
    /// Keep them in the queue's archive, which is partitioned by day
    Archive,
    /// Delete them
    Delete,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DropArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE")]
    pub(crate) name: QueueName,
    /// Drop the queue without confirmation, even if it contains messages
    #[arg(long, short)]
    pub(crate) yes: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", required_unless_present = "all", conflicts_with = "all")]
    pub(crate) name: Option<QueueName>,
    /// Show the defaults for all queues
    #[arg(long)]
    pub(crate) all: bool,
}

/// Pause delivery from a queue.
///
/// Messages in flight continue, and new messages can still be sent. `vtq queues` shows the pause and its reason. Pausing a
/// paused queue replaces the reason and the end time.
#[derive(Debug, clap::Args)]
pub(crate) struct PauseArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", required_unless_present = "all", conflicts_with = "all")]
    pub(crate) name: Option<QueueName>,
    /// Every queue that is not paused yet
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) pause: PauseOptions,
}

/// The reason and the end of a pause, of a queue or a schedule.
#[derive(Debug, clap::Args)]
pub(crate) struct PauseOptions {
    /// Reason to show with the pause
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
    /// Resume after this duration [default: never]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, conflicts_with = "until")]
    pub(crate) duration: Option<Duration>,
    /// Resume at this RFC 3339 timestamp [default: never]
    #[arg(long, value_name = "TIMESTAMP", value_parser = timestamp)]
    pub(crate) until: Option<DateTime<Utc>>,
}

/// Resume a paused queue.
#[derive(Debug, clap::Args)]
pub(crate) struct ResumeArgs {
    /// Name of the queue
    #[arg(value_name = "QUEUE", required_unless_present = "all", conflicts_with = "all")]
    pub(crate) name: Option<QueueName>,
    /// Every queue that is paused
    #[arg(long)]
    pub(crate) all: bool,
    /// With --all, resume only the queues that were paused with this reason
    #[arg(long, value_name = "TEXT", requires = "all")]
    pub(crate) reason: Option<String>,
}

/// Parses an item of `--priorities`. A range stays text, which the database checks.
fn priority(text: &str) -> Result<serde_json::Value, String> {
    if text.contains("..") { Ok(text.into()) } else { whole(i16::MIN, i16::MAX)(text).map(Into::into) }
}
