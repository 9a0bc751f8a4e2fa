//! The final line of commands that process many messages.

use serde::Serialize;
use serde_json::json;
use vtq::Queue;

use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::{Output, messages};

/// Prints the result of a bulk command, and returns its exit code.
pub(super) fn print_summary(
    output: Output,
    interrupt: &Interrupt,
    number: u64,
    is_dry_run: bool,
    text: &str,
    document: &impl Serialize,
) -> anyhow::Result<Exit> {
    match is_dry_run {
        // The count is the result of a dry run, so `--quiet` does not suppress it.
        true => output.result(text, document)?,
        false => output.done(text, document)?,
    }
    if interrupt.is_requested() && !is_dry_run {
        output.remark("interrupted: the rest is as it was");
        return Ok(Exit::Interrupted);
    }
    Ok(if number == 0 { Exit::Nothing } else { Exit::Done })
}

/// Says how many were sent.
pub(super) fn print_sent(output: Output, queue: &Queue, sent: u64) -> anyhow::Result<()> {
    let text = format!("{} sent to {}", messages(sent), queue.name());
    output.done(&text, &json!({"queue": queue.name().as_str(), "sent": sent}))
}
