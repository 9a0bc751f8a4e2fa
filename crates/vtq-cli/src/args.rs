//! Defines and parses the command line. The doc comments of the argument types are the `--help` text.

pub(crate) mod archive;
pub(crate) mod batch;
pub(crate) mod bench;
pub(crate) mod demo;
pub(crate) mod dev;
pub(crate) mod dlq;
pub(crate) mod doctor;
pub(crate) mod duration;
pub(crate) mod filter;
mod global;
pub(crate) mod grant;
pub(crate) mod header;
mod help;
mod hint;
pub(crate) mod import;
pub(crate) mod limits;
pub(crate) mod lint;
pub(crate) mod list;
pub(crate) mod message;
pub(crate) mod messages;
pub(crate) mod name;
pub(crate) mod number;
pub(crate) mod queue;
pub(crate) mod redrive;
pub(crate) mod reschedule;
pub(crate) mod resend;
pub(crate) mod result;
pub(crate) mod reveal;
pub(crate) mod schedule;
pub(crate) mod search;
pub(crate) mod secret;
pub(crate) mod send;
pub(crate) mod serve;
pub(crate) mod shards;
pub(crate) mod signal;
pub(crate) mod start;
pub(crate) mod token;
pub(crate) mod topic;
mod typo;
pub(crate) mod undo;
mod usage;

pub(crate) use self::global::{CHOOSE_ONE, Color, Global, NO_DATABASE};
pub(crate) use self::usage::Usage;
use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::{FromArgMatches, Parser, Subcommand};

use crate::environment::is_set;

/// A message queue inside PostgreSQL.
///
/// Each message is a row. Reading a message hides it for a visibility timeout, and the worker acknowledges it on success.
/// A failed message is retried after a backoff. If the worker crashes, the message is delivered again after the timeout.
/// A message that fails too often moves to the dead-letter queue with its error.
#[derive(Debug, Parser)]
#[command(name = "vtq", version, disable_help_subcommand = false)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    #[command(alias = "migrate-up")]
    Migrate(MigrateArgs),
    #[command(subcommand)]
    Import(import::ImportCommand),
    #[command(subcommand)]
    Queue(queue::QueueCommand),
    Pause(queue::PauseArgs),
    Resume(queue::ResumeArgs),
    Grant(grant::GrantArgs),
    Revoke(grant::RevokeArgs),
    #[command(subcommand)]
    Schedule(schedule::ScheduleCommand),
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    #[command(subcommand)]
    Shards(shards::ShardsCommand),
    Demo(demo::DemoArgs),
    Dev(dev::DevArgs),
    Send(send::SendArgs),
    #[command(subcommand)]
    Batch(batch::BatchCommand),
    Start(start::StartArgs),
    Serve(serve::ServeArgs),
    #[command(subcommand)]
    Token(token::TokenCommand),
    Audit(token::AuditArgs),
    Health(serve::HealthArgs),
    Mcp(serve::McpArgs),
    Read(message::ReadArgs),
    Peek(message::PeekArgs),
    Ack(message::AckArgs),
    Fail(message::FailArgs),
    Extend(message::ExtendArgs),
    Defer(message::DeferArgs),
    Release(message::ReleaseArgs),
    Queues(QueuesArgs),
    Status(StatusArgs),
    Doctor(doctor::DoctorArgs),
    Messages(messages::MessagesArgs),
    Search(search::SearchArgs),
    Keys(message::KeysArgs),
    Explain(message::ExplainArgs),
    Result(result::ResultArgs),
    Lint(lint::LintArgs),
    Backoff(lint::BackoffArgs),
    Attempts(message::AttemptsArgs),
    Cancel(message::CancelArgs),
    Retry(message::RetryArgs),
    Move(message::MoveArgs),
    Resend(resend::ResendArgs),
    Reschedule(reschedule::RescheduleArgs),
    Signal(signal::SignalArgs),
    #[command(subcommand)]
    Dlq(dlq::DlqCommand),
    #[command(subcommand)]
    Archive(archive::ArchiveCommand),
    Undo(undo::UndoArgs),
    Maintain(MaintainArgs),
    Bench(bench::BenchArgs),
    Completions(CompletionsArgs),
}

/// Apply retention and create archive partitions now
///
/// Workers do this periodically for their queues, so you only need it for queues that have no worker. Only one session
/// maintains a queue at a time. The command also compacts queues that have compaction enabled. If a step fails, the
/// other steps still take effect and the exit code is 2.
#[derive(Debug, clap::Args)]
pub(crate) struct MaintainArgs {
    /// The queues [default: all]
    #[arg(value_name = "QUEUE")]
    pub(crate) queues: Vec<vtq::QueueName>,
}

/// Install or upgrade vtq's schema.
///
/// Creates the schema `vtq` with its tables and functions. It requires the CREATE privilege on the database and no
/// extension. It is safe to run repeatedly and concurrently. Queues stay in use during an upgrade, and an interrupted
/// upgrade continues where it stopped.
#[derive(Debug, clap::Args)]
pub(crate) struct MigrateArgs {
    /// Report whether a migration is needed, without applying it
    #[arg(long, conflicts_with_all = ["sql", "pgmq"])]
    pub(crate) dry_run: bool,
    /// Print the SQL for an empty database, without running it
    ///
    /// Use this to review the SQL or to have an administrator run it. It needs no connection.
    #[arg(long)]
    pub(crate) sql: bool,
    /// With --sql, print a script that upgrades from this release, such as 0.7.0
    ///
    /// The script has no COMMIT, so a migration tool can run it. It blocks all queues until its transaction ends. Use
    /// `none` for a database without vtq.
    #[arg(long, value_name = "RELEASE", requires = "sql", conflicts_with_all = ["dry_run", "manifest"])]
    pub(crate) from: Option<String>,
    /// Also install the schema pgmq, for PGMQ clients
    ///
    /// The schema has PGMQ's functions and tables. Later migrations update it without this option. An existing PGMQ
    /// installation is not changed. To replace one, use `vtq import pgmq`.
    #[arg(long)]
    pub(crate) pgmq: bool,
    /// Also create the queues, subscriptions and schedules in this JSON file, or - for standard input
    ///
    /// The Python and TypeScript packages use this option. Existing ones are updated.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["sql", "dry_run"])]
    pub(crate) manifest: Option<std::path::PathBuf>,
    /// Fail when other sessions have blocked the migration for this long
    #[arg(long, value_name = "DURATION", value_parser = duration::duration, default_value = "10m")]
    pub(crate) timeout: std::time::Duration,
}

/// Show each queue's message counts, latency and health.
///
/// READY messages can be read now. IN FLIGHT messages are leased. DELAYED messages are not due yet. RETRYING messages
/// failed and wait for their next attempt. DEAD counts dead letters. EXHAUSTED and EXPIRED appear when messages are about
/// to be dead-lettered. OLDEST is the age of the oldest ready message, which shows how far behind the workers are.
///
/// STATE is healthy, paused, no worker, breaker open, failing, falling behind or unreadable. --wide adds the start of the
/// problem and its cause. A value that cannot be read is shown as `?`.
///
/// DONE/MIN counts the messages completed in the last minute. WAIT and RUN are the 95th percentiles of their wait time and
/// run time. `vtq queue show QUEUE` has statistics for the last hour, day and week. A narrow terminal omits the less
/// important columns. --wide includes all of them.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq queues --watch
  vtq queues orders --watch --json | jq -c '.[] | [.queue, .ready, .dead]'")]
pub(crate) struct QueuesArgs {
    /// The queues [default: all]
    #[arg(value_name = "QUEUE")]
    pub(crate) queues: Vec<vtq::QueueName>,
    /// Count exactly, which scans the tables
    ///
    /// By default, counts above 5000 are estimated and marked with `~`, so that the command is fast on large queues.
    #[arg(long)]
    pub(crate) exact: bool,
    /// Refresh every two seconds, until Ctrl-C
    ///
    /// On a terminal, the table is redrawn in place. With --json, each refresh prints one line.
    #[arg(long, short)]
    pub(crate) watch: bool,
}

/// List workers with their queues and state.
///
/// HEARTBEAT shows that the process is alive. LAST CLAIM shows that it still polls for messages. STATE combines the two.
///
/// A `running` worker is polling or processing messages. A `stalled` worker sends heartbeats, but has no messages and has
/// not polled for over two minutes: it hangs, or its --poll is longer than that. A `gone` worker has sent no heartbeat
/// for over two minutes: it crashed or cannot reach the database.
///
/// Queues that need attention, such as one with an open circuit breaker, are listed below the workers.
///
/// A worker that stops cleanly is removed from the list. A crashed worker stays listed for a day. Exits with 1 if there
/// are no workers.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example, for a script or a monitor:
  vtq status orders mails --check > /dev/null || alert")]
pub(crate) struct StatusArgs {
    /// List only the workers of these queues [default: all]
    #[arg(value_name = "QUEUE")]
    pub(crate) queues: Vec<vtq::QueueName>,
    /// Exit with 1 unless each named queue has a running worker; without names, unless any worker is running
    ///
    /// An idle worker with a --poll of over two minutes counts as stalled.
    #[arg(long)]
    pub(crate) check: bool,
}

/// Print a shell completion script.
///
/// For bash: `vtq completions bash > ~/.local/share/bash-completion/completions/vtq`.
#[derive(Debug, clap::Args)]
pub(crate) struct CompletionsArgs {
    /// The shell
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

/// Parses the command line. The error is a one-line message or a help text.
pub(crate) fn parse() -> Result<Args, Usage> {
    let words: Vec<_> = std::env::args_os().collect();
    let refuse = |error: clap::Error| Usage::of(&command(), error, &words);
    let matches = without_blank_variables(command()).try_get_matches_from(&words).map_err(|error| {
        // Render the help from the unmodified command, so that it lists blank variables too.
        let help = || command().try_get_matches_from(&words).err();
        refuse(if error.kind() == ErrorKind::DisplayHelp { help().unwrap_or(error) } else { error })
    })?;
    let mut args = Args::from_arg_matches(&matches).map_err(refuse)?;
    args.global.choose_databases(&matches).map_err(Usage::Wrong)?;
    Ok(args)
}

/// Makes clap ignore the variables that are set but blank.
fn without_blank_variables(command: clap::Command) -> clap::Command {
    let given = |arg: clap::Arg| match arg.get_env() {
        Some(name) if std::env::var_os(name).is_some() && !is_set(name) => arg.env(Resettable::Reset),
        _ => arg,
    };
    command.mut_args(given).mut_subcommands(without_blank_variables)
}

/// Builds the complete command, including its help.
pub(crate) fn command() -> clap::Command {
    help::arrange(<Args as clap::CommandFactory>::command())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_command_line_is_consistent() {
        super::command().debug_assert();
    }
}
