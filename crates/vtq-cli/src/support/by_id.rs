//! Applies a command to messages that are named by id, and reports those that it did not match.

use serde_json::{Value, json};
use vtq::{MessageId, Queue, QueueName, Vtq};

use super::locate::facts;
use crate::args::Global;
use crate::args::name::{self, OfQueue};
use crate::exit::Exit;
use crate::output::Output;

/// The words with which a command reports the messages that it has changed (`done`) and those that it has not (`not`).
#[derive(Clone, Copy)]
pub(crate) struct Wording {
    pub(crate) done: &'static str,
    /// The JSON key that lists the changed messages.
    pub(crate) key: &'static str,
    pub(crate) not: &'static str,
    /// Where to look for an unmatched message: `locate::LIVE` or `locate::DEAD`.
    pub(crate) location: &'static str,
    /// The hint for messages that are found there. `{}` is replaced with their names.
    pub(crate) instead: &'static str,
}

/// Applies `operation` to each named message. A missing message does not stop the others.
pub(crate) async fn each(
    global: &Global,
    output: Output,
    names: &[String],
    words: Wording,
    operation: impl AsyncFn(&Queue, MessageId) -> vtq::Result<bool>,
) -> anyhow::Result<Exit> {
    let names = name::messages(names)?;
    each_of(&global.connect().await?, output, names, words, operation).await
}

/// Like [`each`], with an open connection and parsed names.
pub(crate) async fn each_of(
    vtq: &Vtq,
    output: Output,
    names: Vec<OfQueue<MessageId>>,
    words: Wording,
    operation: impl AsyncFn(&Queue, MessageId) -> vtq::Result<bool>,
) -> anyhow::Result<Exit> {
    let (mut done, mut not, mut elsewhere) = (Vec::new(), Vec::new(), Vec::new());
    let mut undoable = Vec::new();
    for (name, ids) in names {
        let queue = vtq.queue(&name)?;
        for id in ids {
            let is_done = operation(&queue, id).await?;
            // If the lookup fails, there is no hint.
            if !is_done && let Ok(facts) = facts(&queue, id).await {
                if facts["where"] == words.location {
                    elsewhere.push(format!("{name}/{id}"));
                } else {
                    undoable.extend(restore_hint(&name, id, &facts["operation"], words));
                }
            }
            (if is_done { &mut done } else { &mut not }).push(format!("{name}/{id}"));
        }
    }
    let document = json!({words.key: done, "unmatched": not});
    if output.is_json() || !done.is_empty() {
        let lines: Vec<String> = done.iter().map(|name| format!("{name} {}", words.done)).collect();
        output.done(&lines.join("\n"), &document)?;
    }
    if not.is_empty() {
        return Ok(Exit::Done);
    }
    let mut remark = format!("{}: {}", words.not, not.join(", "));
    if !elsewhere.is_empty() {
        remark = format!("{remark}; {}", words.instead.replace("{}", &elsewhere.join(" ")));
    }
    output.remark(&(remark + &undoable.concat()));
    Ok(Exit::Nothing)
}

/// Says how to restore a message, if `operation` of `vtq.explain` has removed it.
fn restore_hint(queue: &QueueName, id: MessageId, operation: &Value, words: Wording) -> Option<String> {
    let act = operation["act"].as_i64()?;
    let undo = format!("; {queue}/{id} was removed, and `vtq undo {queue}/{act}` restores it");
    match operation["verb"] == "cancel" {
        // That has just failed.
        true if words.key == "restored" => None,
        true => Some(format!("{undo}; to restore only this job, run `vtq retry --restore {queue}/{id}`")),
        false => Some(undo),
    }
}
