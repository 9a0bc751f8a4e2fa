//! Writes to standard output and standard error, and detects a closed pipe.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::thread;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tokio::sync::oneshot;

use super::clean::{clean, clean_lines};

/// Standard output was closed by its reader, such as `head`. The command then exits successfully.
#[derive(Debug)]
pub(crate) struct BrokenPipe;

impl fmt::Display for BrokenPipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("standard output was closed")
    }
}

impl std::error::Error for BrokenPipe {}

/// Prints to standard output, with its line breaks and tabs.
pub(crate) fn print(text: &str) -> anyhow::Result<()> {
    print_raw(&clean_lines(text))
}

/// Prints without escaping control characters.
pub(super) fn print_raw(text: &str) -> anyhow::Result<()> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(BrokenPipe.into()),
        Err(error) => Err(anyhow::Error::new(error).context("cannot write to standard output")),
    }
}

/// Waits until the reader of standard output, such as `head`, closes the pipe.
pub(crate) async fn stdout_closed() {
    let (gone, is_gone) = oneshot::channel();
    // `poll` reports errors and hangups even with an empty event mask.
    thread::spawn(move || {
        let stdout = io::stdout();
        let ended = poll(&mut [PollFd::new(stdout.as_fd(), PollFlags::empty())], PollTimeout::NONE);
        if ended.is_ok() {
            let _ = gone.send(());
        }
    });
    if is_gone.await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Prints one line to standard error, with the prefix `vtq:`.
pub(crate) fn print_error(text: &str) {
    // Write errors are ignored, because there is nowhere to report them.
    // A single write keeps the line whole beside the output of other processes.
    let _ = io::stderr().write_all(format!("vtq: {}\n", clean(text)).as_bytes());
}

/// Asks for confirmation. Returns `None` if there is no terminal.
pub(crate) fn ask(question: &str) -> anyhow::Result<Option<bool>> {
    if !(io::stdin().is_terminal() && io::stderr().is_terminal()) {
        return Ok(None);
    }
    let _ = write!(io::stderr().lock(), "{} [y/N] ", clean(question));
    let mut answer = String::new();
    if io::stdin().read_line(&mut answer)? == 0 {
        // The terminal has not echoed a line break.
        let _ = writeln!(io::stderr().lock());
    }
    Ok(Some(matches!(answer.trim(), "y" | "Y" | "yes")))
}
