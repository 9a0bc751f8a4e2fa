//! `vtq dev`.

use std::ffi::OsString;
use std::path::PathBuf;

/// Run this project's development database, or a command that uses it
///
/// Starts the project's own PostgreSQL server with vtq installed, and serves the web UI until Ctrl-C. The data and the
/// address stay the same between runs. If PostgreSQL is not installed, a private copy is downloaded with apt or conda.
///
/// With a COMMAND, sets DATABASE_URL and libpq's variables, runs the command, and exits with its exit code. The server
/// runs for as long as any `vtq dev` needs it. A database that the environment already names is never used.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  vtq dev
  vtq dev -- psql
  vtq dev -- python example.py")]
pub(crate) struct DevArgs {
    /// The project's directory [default: the nearest one in this repository with a database, or else with .git or a package manifest]
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) project: Option<PathBuf>,
    /// Delete all of the project's development data first
    #[arg(long)]
    pub(crate) reset: bool,
    /// Do not ask before --reset
    #[arg(long, short, requires = "reset")]
    pub(crate) yes: bool,
    /// Run in the background, and end the session of this process when it exits
    #[arg(long, hide = true, value_name = "PID", requires = "storage")]
    pub(crate) watched_pid: Option<u32>,
    /// The storage directory of that session
    #[arg(long, hide = true, value_name = "DIRECTORY", requires = "watched_pid")]
    pub(crate) storage: Option<PathBuf>,
    /// A command that lacks its `--`
    #[arg(hide = true)]
    pub(crate) misplaced: Vec<String>,
    /// The command to run, and its arguments
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}
