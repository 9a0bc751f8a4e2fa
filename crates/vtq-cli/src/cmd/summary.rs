//! The end of a command that acts on all that fit.

use serde::Serialize;
use serde_json::json;
use vtq::Queue;

use crate::exit::Exit;
use crate::interrupt::Interrupt;
use crate::output::{Output, messages};

/// Prints what a command did with all that fit, and tells whether it came to its end.
pub(super) fn print_summary(
    output: Output,
    interrupt: &Interrupt,
    number: u64,
    is_dry_run: bool,
    text: &str,
    document: &impl Serialize,
) -> anyhow::Result<Exit> {
    match is_dry_run {
        // The number is what was asked for, so that --quiet does not silence it.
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
