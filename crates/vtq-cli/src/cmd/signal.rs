//! `vtq signal`: sends a signal to a job.

use anyhow::{Context, bail};
use serde_json::json;
use vtq::QueueName;
use vtq::steps::SignalOutcome;

use crate::args::signal::SignalArgs;
use crate::args::{Global, name};
use crate::exit::Exit;
use crate::output::{Output, clean};
use crate::support::payload;

pub(super) async fn run(global: &Global, output: Output, args: &SignalArgs) -> anyhow::Result<Exit> {
    let has_id = args.words.first().is_some_and(|word| word.contains('/'));
    if has_id && args.unique_key.is_some() {
        bail!("give an ID or --unique-key, not both, as in: vtq signal orders approved --unique-key order-7");
    }
    let length = if has_id || args.unique_key.is_some() { 1 } else { 2 };
    let (message, signal, value) = match args.words.split_at_checked(length) {
        Some((message, [signal])) => (message, signal, "null"),
        Some((message, [signal, value])) => (message, signal, value.as_str()),
        _ => bail!(
            "name one message, a signal and at most one value, as in: vtq signal orders/42 approved true"
        ),
    };
    let value = payload::value_or_read(value).context("the value of the signal is invalid")?;
    let (name, (outcome, id)) = if let Some(key) = &args.unique_key {
        let name = QueueName::new(&message[0])?;
        let sent = global.connect().await?.queue(&name)?.signal_by_key(key, signal, &value).await?;
        (name, sent)
    } else {
        let (name, id) = name::message(message)?;
        let outcome = global.connect().await?.queue(&name)?.signal(id, signal, &value).await?;
        (name, (outcome, Some(id)))
    };
    let (is_accepted, words) = match outcome {
        SignalOutcome::Stored => (true, "stored"),
        SignalOutcome::Duplicate => (true, "was already stored, and keeps its first value"),
        SignalOutcome::TooLate => (false, "is too late: the wait has timed out"),
        _ if id.is_none() => (false, "was not stored: no queued message or dead letter has this unique key"),
        _ => (false, "was not stored: the message is neither queued nor a dead letter"),
    };
    let job = id.map_or_else(|| name.to_string(), |id| format!("{name}/{id}"));
    let text = format!("{job}: signal \"{}\" {words}", clean(signal));
    let document = json!({"queue": name.as_str(), "msg_id": id, "name": signal, "outcome": outcome});
    output.done_or_remark(is_accepted, &text, &text, &document)?;
    Ok(if is_accepted { Exit::Done } else { Exit::Nothing })
}
