//! `vtq schedule`.

use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use serde_json::Value;
use vtq::QueueName;

use super::duration::duration;
use super::list::backoff;
use super::number::whole;
use super::queue::PauseOptions;

/// Send messages on a cron schedule or at an interval.
///
/// The queue's workers send each scheduled run once. Workers of other queues also send them if their role has the privileges.
#[derive(Debug, Subcommand)]
pub(crate) enum ScheduleCommand {
    Add(Box<AddArgs>),
    /// List schedules with their next run and state
    ///
    /// The state is `active`, `paused`, `failing` (sending fails and is retried), `new` (no worker has checked it yet), `ended`
    /// (it has no future runs) or `held` (its application no longer declares it). Exits with 1 if there are no schedules.
    List(ListArgs),
    /// List a schedule's recent runs and their outcomes, newest first
    ///
    /// A run that was sent is `pending`, `running`, `done` or `dead`, unless its message was removed. One that was not sent is
    /// `missed`, `paused` or `overlap`. Runs are kept for a day, and the latest 20 for longer. Exits with 1 if there are none.
    Runs(RunsArgs),
    Pause(PauseArgs),
    /// Resume a paused schedule
    ///
    /// The runs that were due during the pause are skipped, unless the schedule has --missed all.
    Resume(NameArgs),
    /// Send a schedule's message now and print its ID
    ///
    /// Fails if a queued message has the schedule's unique key.
    Run(NameArgs),
    /// Remove a schedule
    ///
    /// Messages that it has already sent are kept. Exits with 1 if the schedule does not exist.
    Remove(NameArgs),
}

/// Add or update a schedule.
///
/// You can run this command on every deployment. An existing schedule keeps its pause and counts. It also keeps its next run,
/// unless --cron or --timezone changes. Omitted options, including --timezone, are reset to their defaults. The output reports
/// changes to --cron, --timezone, --queue, --missed, --grace and the keys.
///
/// An expression with fixed hours, such as `30 2 * * *`, follows local time and runs once per day, even when daylight saving
/// time changes. An expression with `*` in the hour field follows elapsed time.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("timing").required(true), after_help = "\
Examples:
  vtq schedule add nightly --cron '30 2 * * *' --timezone Europe/Berlin \\
    --queue reports --message '{\"kind\": \"daily\"}'
  vtq schedule add poll --every 90m --queue feeds --message '{}' \\
    --unique-key poll
  vtq schedule add bills --cron '0 8 1 * *' --queue bills --message '{}' \\
    --missed all --cap 12")]
#[command(override_usage = "\
vtq schedule add [OPTIONS] <NAME> --queue <QUEUE> --message <MESSAGE>
           <--cron <EXPRESSION>|--every <DURATION>>")]
pub(crate) struct AddArgs {
    /// Name of the schedule, 1 to 100 bytes
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// Cron expression: minute, hour, day of month, month, day of week
    ///
    /// With six fields, the first is seconds. @hourly, @daily, @weekly, @monthly, @yearly and `@every 90m` are also accepted.
    /// If both day fields are set, a day must match either. If one of them begins with `*`, as in `*/2`, a day must match both.
    #[arg(long, value_name = "EXPRESSION", group = "timing")]
    pub(crate) cron: Option<String>,
    /// Interval between runs, from 1s to 365d
    ///
    /// Runs are due at its multiples since the Unix epoch, so the first one can come at once. A month is 30 days.
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true, group = "timing")]
    pub(crate) every: Option<Duration>,
    /// IANA time zone of the expression
    #[arg(long, value_name = "ZONE", default_value = "UTC")]
    pub(crate) timezone: String,
    /// Name of the queue to send to
    #[arg(long, value_name = "QUEUE")]
    pub(crate) queue: QueueName,
    /// The JSON payload, or `-` for standard input
    ///
    /// Arguments are visible in `ps`, so pass secrets on standard input.
    #[arg(long, value_name = "MESSAGE", allow_negative_numbers = true)]
    pub(crate) message: String,
    /// What to do with missed runs [default: once]
    ///
    /// A run is missed if no worker was running, or its queue did not exist. Only `all` sends the runs of a pause.
    #[arg(long, value_enum, value_name = "ACTION")]
    pub(crate) missed: Option<MissedArg>,
    /// With --missed all, send only the N latest missed runs, 1 to 1000 [default: 100]
    #[arg(long, value_name = "N", value_parser = whole::<u16>(1, 1000))]
    pub(crate) cap: Option<u16>,
    /// How late a run may be before it counts as missed [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) grace: Option<Duration>,
    #[command(flatten)]
    pub(crate) options: OptionArgs,
    #[command(flatten)]
    pub(crate) keys: KeyArgs,
}

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Overlapping runs")]
pub(crate) struct KeyArgs {
    /// Skip a run while a queued message has this key, such as the previous run
    ///
    /// `vtq schedule list` counts the skipped runs under OVERLAPS.
    #[arg(long, value_name = "KEY")]
    pub(crate) unique_key: Option<String>,
    /// Make each run wait for the earlier messages of this group
    #[arg(long, value_name = "KEY", conflicts_with = "exclusive_key")]
    pub(crate) group_key: Option<String>,
    /// Key that limits concurrency to the queue's --exclusive-limit, without ordering
    #[arg(long, value_name = "KEY")]
    pub(crate) exclusive_key: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum MissedArg {
    /// Skip them and continue with the next run
    Skip,
    /// Send one message for all of them
    Once,
    /// Send a message for each
    All,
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
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) delay: Option<Duration>,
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
    /// Expire each message this long after it is sent
    #[arg(long, value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    pub(crate) expires_in: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// With --json, include payloads and headers, which may contain secrets
    #[arg(long)]
    pub(crate) payload: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct NameArgs {
    /// Name of the schedule
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RunsArgs {
    /// Name of the schedule
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    /// Maximum number of rows, 1 to 10000
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = whole::<u16>(1, 10_000))]
    pub(crate) limit: u16,
}

/// Pause a schedule.
///
/// Pausing a paused schedule replaces the reason and the end time.
#[derive(Debug, clap::Args)]
pub(crate) struct PauseArgs {
    /// Name of the schedule
    #[arg(value_name = "NAME")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) pause: PauseOptions,
}
