//! `vtq signal`: sends a signal to a job.

use anyhow::{Context, bail};
use serde_json::json;
use vtq::steps::SignalOutcome;

use crate::args::signal::SignalArgs;
use crate::args::{Global, name};
use crate::exit::Exit;
use crate::output::{Output, clean};
use crate::support::payload;

pub(super) async fn run(global: &Global, output: Output, args: &SignalArgs) -> anyhow::Result<Exit> {
    let length = if args.words.first().is_some_and(|word| word.contains('/')) { 1 } else { 2 };
    let (message, signal, value) = match args.words.split_at_checked(length) {
        Some((message, [signal])) => (message, signal, "null"),
        Some((message, [signal, value])) => (message, signal, value.as_str()),
        _ => bail!(
            "name one message, a signal and at most one value, as in: vtq signal orders/42 approved true"
        ),
    };
    let (name, id) = name::message(message)?;
    let value = payload::value_or_read(value).context("the value of the signal is invalid")?;
    let outcome = global.connect().await?.queue(&name)?.signal(id, signal, &value).await?;
    let (is_accepted, words) = match outcome {
        SignalOutcome::Stored => (true, "stored"),
        SignalOutcome::Duplicate => (true, "was already stored, and keeps its first value"),
        SignalOutcome::TooLate => (false, "is too late: the wait has timed out"),
        _ => (false, "was not stored: the message is neither queued nor a dead letter"),
    };
    let text = format!("{name}/{id}: signal \"{}\" {words}", clean(signal));
    let document = json!({"queue": name.as_str(), "msg_id": id, "name": signal, "outcome": outcome});
    output.done_or_remark(is_accepted, &text, &text, &document)?;
    Ok(if is_accepted { Exit::Done } else { Exit::Nothing })
}
