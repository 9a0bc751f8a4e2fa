//! Starts a process that is independent of this one.
//!
//! This process may become the user's command, which must have no children that it did not start: some programs wait
//! for all of theirs. So a shell starts the process and exits. A separate process group keeps Ctrl-C away from it.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use super::lock::Lock;
use crate::Error;

pub(super) const SHELL: &str = "/bin/sh";

/// A shell replaces the standard input of a background command, so the lock passes through descriptor 3. The ignored
/// signals let a watcher survive `pkill vtq`. PostgreSQL installs its own handlers.
const SCRIPT: &str = r#"trap '' HUP TERM; cd /; exec 3<&0; "$@" <&3 3<&- 2>&1 &"#;

/// Runs the program and the arguments of `command` through `shell`, which sets the user and the environment. The
/// process gets `lock` as its standard input.
pub(super) fn spawn(
    mut shell: Command,
    command: &Command,
    lock: &Lock,
    log: Option<File>,
) -> Result<(), Error> {
    let run = || {
        let status = shell
            .args(["-c", SCRIPT, "sh"])
            .arg(command.get_program())
            .args(command.get_args())
            .stdin(lock.for_child()?)
            .stdout(log.map_or_else(Stdio::null, Stdio::from))
            .stderr(Stdio::null())
            .process_group(0)
            .status()?;
        if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
    };
    run().map_err(Error::on("start", Path::new(command.get_program())))
}
