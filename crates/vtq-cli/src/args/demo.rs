//! `vtq demo`.

use std::path::PathBuf;

/// Run a demo with retries, dead letters and worker crashes
///
/// Starts a temporary PostgreSQL server, sends sample webhooks through a queue, and prints their outcomes. The server is
/// removed at the end. If you specify a database, the demo uses it instead and leaves a queue named `demo` in it.
/// It uses a database from DATABASE_URL or PGHOST only with --yes, or after you confirm that on a terminal.
#[derive(Debug, clap::Args)]
pub(crate) struct DemoArgs {
    /// Send the messages in this file, one JSON value per line, instead of the built-in sample
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Keep the temporary server running until Ctrl-C, so that you can explore it
    #[arg(long)]
    pub(crate) keep: bool,
    /// Use the specified database without confirmation, and drop its queue `demo` if that exists
    #[arg(long, short)]
    pub(crate) yes: bool,
    /// Run as the worker process, and take this many milliseconds per message
    #[arg(long, hide = true, value_name = "MS")]
    pub(crate) worker_child: Option<u64>,
}
