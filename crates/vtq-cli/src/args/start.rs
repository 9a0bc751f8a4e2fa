//! `vtq start`.

mod command;
mod final_statuses;
mod queues;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use clap::ValueEnum;
use vtq::ConnectOptions;
use vtq::worker::WakeUp;

use self::command::command;
pub(crate) use self::final_statuses::FinalStatuses;
pub(crate) use self::queues::{CapsuleArg, Queues};
use super::Global;
use super::duration::duration;
use super::secret::Secret;

/// Run a worker that calls a command or URL for each message.
///
/// Messages are delivered at least once, so handlers must be idempotent.
///
/// On SIGTERM, SIGINT or SIGHUP, the worker stops reading, releases messages that have not started, and waits up to
/// --drain-timeout for running handlers. A second signal makes it exit immediately.
///
/// Exit codes: 0 after a clean shutdown; 2 on an error; 3 if handlers were interrupted (their messages are released) or
/// outcomes could not be recorded; 130 after a second signal.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("handler").required(true)))]
#[command(override_usage = "vtq start [OPTIONS] --queues <QUEUES> <--exec|--pipe|--url> <HANDLER>")]
pub(crate) struct StartArgs {
    /// Queues to process and their concurrency, such as "critical: 5; default, mailers: 10"
    ///
    /// Separate worker pools with `;`. Each pool is a comma-separated list of queues, optionally followed by `:` and
    /// the number of messages to process concurrently (default: 10). List the queues in priority order: a queue is read
    /// only while the queues before it are empty. This option can be repeated.
    ///
    /// A pattern such as 'tenant_*: 20' matches existing and future queues, which take turns and share the concurrency. A
    /// queue belongs to the pool that lists its name, or else to the most specific pattern.
    #[arg(long, alias = "queue", required = true, value_name = "QUEUES")]
    pub(crate) queues: Vec<Queues>,

    /// Run this command for each message, with the payload on standard input
    ///
    /// The command runs through `sh -c`, so pipes, `&&` and variables work. Its environment contains VTQ_MSG_ID,
    /// VTQ_READ_CT, VTQ_ATTEMPT, VTQ_MAX_ATTEMPTS, VTQ_QUEUE and VTQ_HEADERS (JSON, {} if there are none). TRACEPARENT
    /// is set if the message has a trace context. On the last attempt, VTQ_ATTEMPT equals VTQ_MAX_ATTEMPTS.
    /// VTQ_BATCH_ID is empty unless the message is a member of a batch.
    ///
    /// Exit code 0 acknowledges the message, and 75 defers it (see --defer). Codes 65 (undecodable) and 100 (permanent
    /// failure) dead-letter it. Any other code or a signal fails the attempt, and the message is retried.
    ///
    /// If SIGTERM, SIGINT or SIGHUP stops the command together with the worker, the message is released, even after exit
    /// code 0. A command that finishes despite a supervisor's signal must reply {"outcome": "done"}.
    ///
    /// On failure, vtq extracts the error from standard error, such as the last line of a Python traceback. It also
    /// stores the first 4 KiB and last 11 KiB of that output. To choose the outcome or the error, print a --pipe reply
    /// as the last line of standard output or standard error: {"outcome": "retry", "retry_after": 60, "error": {"class":
    /// "Declined", "code": "do_not_honor", "message": "card declined"}}. The reply also decides with exit code 0.
    ///
    /// If the sender waits for a result, standard output is that result. To report progress, print a line such as
    /// {"progress": {"percent": 40, "note": "resizing"}}.
    ///
    /// Each command runs in a separate process group. After a timeout, a lost lease or the drain timeout, the group
    /// receives SIGTERM, and SIGKILL after --grace. When the command exits or vtq is killed, any processes left in the
    /// group are killed. To keep a process running, start it with `setsid` and redirect its output.
    #[arg(long, group = "handler", value_name = "COMMAND", value_parser = command)]
    #[arg(help_heading = "Handler")]
    pub(crate) exec: Option<String>,

    /// Keep this command running and send it messages as JSON lines
    ///
    /// The command runs through `sh -c`. vtq starts processes on demand, and each handles one message at a time. For
    /// each message, vtq writes one line to standard input: {"msg_id", "read_ct", "attempt", "max_attempts", "queue",
    /// "headers", "message"}.
    ///
    /// The process replies with one line on standard output, such as {"outcome": "done"}. The other outcomes are
    /// "retry" with "retry_after" (seconds) and "error"; "defer" with "delay" (seconds) and "reason"; and "permanent"
    /// or "undecodable" with "error". An error is a string, or an object with "class", "code", "message" and "detail".
    /// Include "msg_id" so that vtq cannot mistake a late line for the reply to the next message.
    ///
    /// A "done" reply can have a "result". Before its reply, the process can print progress lines, as with --exec.
    ///
    /// A reply has no other keys, and is on a line of its own, so print a newline before it. Empty lines are ignored,
    /// and all other lines are printed as logs. The process must flush each reply, and exit when its input closes. If it
    /// crashes or sends an invalid reply, vtq replaces it and retries the message.
    ///
    /// An attempt and its timeout begin when the process reads the message. If a new process exits before that, or reads
    /// nothing for 5 minutes, vtq releases the message and backs off. With --once, it exits with 2 after six such
    /// failures in a row.
    #[arg(long, group = "handler", value_name = "COMMAND", value_parser = command)]
    #[arg(help_heading = "Handler")]
    pub(crate) pipe: Option<String>,

    /// POST each message to this URL
    ///
    /// Requests have the headers Vtq-Msg-Id, Vtq-Read-Ct, Vtq-Attempt, Vtq-Max-Attempts, Vtq-Queue and Vtq-Headers
    /// (ASCII JSON, {} if there are none). A member of a batch also has Vtq-Batch-Id.
    ///
    /// A 2xx response acknowledges the message. Statuses 400, 410 and 422 dead-letter it (see --final). After any other
    /// status, or no response, the message is retried after its backoff, or after a longer Retry-After of up to 1 day.
    /// Status 429 uses no attempt until the 300th delivery, and gets the default backoff. Redirects are not followed.
    /// The first 4 KiB of an error response are stored with the attempt.
    ///
    /// If the URL contains a secret, set VTQ_URL instead, because `ps` shows command lines. VTQ_URL_SECRET signs the
    /// requests as Standard Webhooks, with each whsec_ secret that it lists. VTQ_URL_HEADERS adds one `Name: value` per line.
    #[arg(long, group = "handler", env = "VTQ_URL", hide_env_values = true, value_name = "URL")]
    #[arg(help_heading = "Handler")]
    pub(crate) url: Option<Secret>,

    /// Send messages to the parent process, through this inherited Unix socket
    ///
    /// The Python and TypeScript packages use this option. The manual describes it under "Worker protocol".
    #[arg(long, group = "handler", value_name = "FD", value_parser = clap::value_parser!(i32).range(0..))]
    #[arg(help_heading = "Handler", hide_short_help = true)]
    pub(crate) socket_fd: Option<i32>,

    /// Run the handlers in processes of this program, and replace a process when a handler is stuck
    ///
    /// This option must be the last, because all later arguments belong to the program. The program speaks the worker
    /// protocol. The worker commands of the Python and TypeScript packages use this option.
    #[arg(long, group = "handler", value_name = "PROGRAM", num_args = 1.., allow_hyphen_values = true)]
    #[arg(help_heading = "Handler", hide_short_help = true)]
    pub(crate) spawn: Option<Vec<OsString>>,

    /// Number of --spawn processes, which share the concurrency and the database connections [default: 1]
    #[arg(long, requires = "spawn", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    #[arg(help_heading = "Handler processes", hide_short_help = true)]
    pub(crate) processes: Option<u16>,

    /// Replace a handler process after this many jobs
    ///
    /// For the handler processes of --spawn, 1 is exact. Larger values are approximate, because a process gets further
    /// jobs until its replacement is ready. With --pipe, every value is exact.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(help_heading = "Handler processes", hide_short_help = true)]
    pub(crate) max_jobs: Option<u64>,

    /// Replace a handler process whose resident memory exceeds this many mebibytes. Its running jobs finish first
    ///
    /// This applies to --spawn and --pipe. With --pipe, vtq measures the command's whole process group between jobs.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    #[arg(help_heading = "Handler processes", hide_short_help = true)]
    pub(crate) max_memory_mb: Option<u64>,

    /// Restart the worker when a Python, JavaScript or TypeScript file under the current directory changes
    ///
    /// Use this in development. Running jobs get one second to finish, and are then released without using an attempt.
    #[arg(long, requires = "spawn")]
    #[arg(help_heading = "Handler processes", hide_short_help = true)]
    pub(crate) reload: bool,

    /// Stop when the parent process exits. The command of the TypeScript package stays the parent of the worker
    #[arg(long, requires = "spawn", hide = true)]
    pub(crate) exit_with_parent: bool,

    /// Pass this signal, such as SIGUSR1, on to the handler processes. The caller must have set it to be ignored
    #[arg(long, requires = "spawn", hide = true, value_name = "SIGNAL")]
    pub(crate) forward: Vec<nix::sys::signal::Signal>,

    /// HTTP statuses that dead-letter a message without a retry [default: 400,410,422]
    ///
    /// Accepts numbers (404,410), ranges (400-499), classes (4xx) or `none`. List only statuses that indicate a bad
    /// message. During a deployment, a receiver may return 404 or 401 for every message.
    #[arg(long = "final", requires = "url", value_name = "STATUSES")]
    #[arg(help_heading = "Handler", hide_short_help = true)]
    pub(crate) finals: Option<FinalStatuses>,

    /// Delay for a deferred message when the handler specifies none
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "30s")]
    #[arg(help_heading = "Handler", hide_short_help = true)]
    pub(crate) defer: Duration,

    /// How to forward the output of commands
    ///
    /// vtq forwards the standard output and standard error of --exec and --pipe, except the replies and progress of --pipe.
    /// Use `hide` if commands print sensitive data, and `raw` if they print colors or data for another program.
    #[arg(long, value_enum, value_name = "MODE", default_value = "show")]
    #[arg(help_heading = "Monitoring", hide_short_help = true)]
    pub(crate) output: Output,

    /// Exit when no message is ready or running
    ///
    /// Messages blocked by a queue limit stay queued.
    #[arg(long)]
    pub(crate) once: bool,

    /// Keep reading at full speed when every attempt fails
    ///
    /// By default the circuit breaker opens, and this worker tries one message per second until one succeeds. The
    /// breaker delays a due message by at most 10 minutes, and does not refund attempts. --once implies this flag.
    #[arg(long)]
    #[arg(help_heading = "Reading", hide_short_help = true)]
    pub(crate) no_circuit_breaker: bool,

    /// Visibility timeout. The lease is extended while the handler runs. Default: the queue's setting
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    #[arg(help_heading = "Leases and shutdown", hide_short_help = true)]
    pub(crate) vt: Option<Duration>,

    /// Interval between lease extensions. Default and maximum: one third of the visibility timeout
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    #[arg(help_heading = "Leases and shutdown", hide_short_help = true)]
    pub(crate) heartbeat: Option<Duration>,

    /// How long to wait for running handlers at shutdown
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "20s")]
    #[arg(help_heading = "Leases and shutdown", hide_short_help = true, overrides_with = "drain_timeout")]
    pub(crate) drain_timeout: Duration,

    /// How long a cancelled handler may continue. A command gets SIGKILL this long after SIGTERM
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "5s")]
    #[arg(help_heading = "Leases and shutdown", hide_short_help = true, overrides_with = "grace")]
    pub(crate) grace: Duration,

    /// Direct database URL for LISTEN, which does not work through a transaction pooler
    ///
    /// With shards, specify one URL per shard, separated by spaces.
    #[arg(long, env = "VTQ_LISTEN_URL", hide_env_values = true, value_name = "URL")]
    #[arg(help_heading = "Reading", hide_short_help = true)]
    pub(crate) listen_url: Option<Secret>,

    /// Poll for messages instead of using LISTEN
    #[arg(long, conflicts_with = "listen_url")]
    #[arg(help_heading = "Reading", hide_short_help = true)]
    pub(crate) no_listen: bool,

    /// Maximum poll interval of an idle worker. Default: 40s, or 1s without notifications
    ///
    /// This limits the delay that a missed notification can cause. Above 20s, an idle worker also postpones its
    /// heartbeat, maintenance and the check for new schedules until its next poll. With --no-listen, it also closes
    /// its connections, so that a serverless database can suspend.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    #[arg(help_heading = "Reading", hide_short_help = true)]
    pub(crate) poll: Option<Duration>,

    /// Serve /livez, /readyz, Prometheus /metrics and the web UI on this address
    ///
    /// The web UI shows only statistics, and requires the token in VTQ_TOKEN. /metrics needs no token.
    #[arg(long, env = "VTQ_HTTP", value_name = "ADDRESS:PORT")]
    #[arg(help_heading = "Monitoring")]
    pub(crate) http: Option<SocketAddr>,

    /// Format of the log on standard error. Default: text, or json with --json
    ///
    /// The log contains message IDs and error classes, but no payloads, headers or handler error messages. Use -v to
    /// log every attempt, or -q to log only warnings.
    #[arg(long, value_enum, value_name = "FORMAT")]
    #[arg(help_heading = "Monitoring")]
    pub(crate) log: Option<Format>,
}

impl StartArgs {
    pub(crate) fn log_format(&self, global: &Global) -> Format {
        self.log.unwrap_or(if global.json { Format::Json } else { Format::Text })
    }

    /// Returns how an idle worker detects new messages.
    pub(crate) fn wake_up(&self, shards: usize) -> anyhow::Result<WakeUp> {
        Ok(match &self.listen_url {
            _ if self.no_listen => WakeUp::Poll,
            Some(url) => {
                let handle = |url| ConnectOptions::from_url(url)?.lazy();
                let listener = match shards {
                    1 => handle(url.as_str()),
                    _ => super::list::urls(url.as_str())
                        .map(handle)
                        .collect::<Result<Vec<_>, _>>()
                        .and_then(vtq::Vtq::sharded),
                };
                WakeUp::ListenAt(listener.context("--listen-url")?)
            }
            None => WakeUp::Listen,
        })
    }
}

/// How to forward the output of commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// Forward each line, with control characters escaped.
    Show,
    /// Forward the output unchanged.
    Raw,
    /// Discard the output.
    Hide,
}

/// The log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}
