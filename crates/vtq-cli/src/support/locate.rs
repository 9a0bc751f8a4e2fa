//! Finds the queue of a message that is given by id alone. Ids are per queue, so several queues may match.

use anyhow::bail;
use serde_json::Value;
use vtq::{MessageId, Queue, QueueName, Vtq};

use crate::args::{Global, name};

/// Where a message may be, as `vtq explain` names it.
pub(crate) const LIVE: &str = "live";
pub(crate) const DEAD: &str = "dead_letter";
pub(crate) const ANYWHERE: &str = "";

/// Parses the name of a message to inspect. A bare ID is accepted if exactly one queue has it.
pub(crate) async fn resolve(
    global: &Global,
    words: &[String],
    wanted: &str,
) -> anyhow::Result<(QueueName, MessageId)> {
    let Some(id) = number(words) else { return name::message(words) };
    match queues_with(&global.connect().await?, id, wanted).await?.as_slice() {
        [] => bail!("message {id} was not found in any queue"),
        [queue] => Ok((QueueName::new(queue)?, id)),
        several => bail!("message {id} exists in several queues: specify one of {}", named(several, id)),
    }
}

/// Rejects a bare id for a command that changes messages, and suggests `QUEUE/ID`. If the lookup fails, the command
/// reports its own error.
pub(crate) async fn reject_bare_id(global: &Global, words: &[String], wanted: &str) -> anyhow::Result<()> {
    let Some(id) = number(words) else { return Ok(()) };
    let Ok(vtq) = global.connect().await else { return Ok(()) };
    match queues_with(&vtq, id, wanted).await.unwrap_or_default().as_slice() {
        [] => Ok(()),
        found => bail!("message {id} needs a queue name: did you mean {}?", named(found, id)),
    }
}

fn number(words: &[String]) -> Option<MessageId> {
    match words {
        [word] => word.parse().ok().filter(|id| *id > 0),
        _ => None,
    }
}

fn named(queues: &[String], id: MessageId) -> String {
    queues.iter().map(|queue| format!("{queue}/{id}")).collect::<Vec<_>>().join(", ")
}

async fn queues_with(vtq: &Vtq, id: MessageId, wanted: &str) -> anyhow::Result<Vec<String>> {
    let (mut found, mut unreadable) = (Vec::new(), None);
    for name in vtq.queue_names().await? {
        match location(&vtq.queue(&name)?, id).await {
            Ok(at) if at == wanted || (wanted == ANYWHERE && at != "gone") => found.push(name.to_string()),
            Ok(_) => {}
            Err(error) => unreadable = unreadable.or(Some((name, error))),
        }
    }
    // An unreadable queue is reported only if no other queue has the message.
    match unreadable.filter(|_| found.is_empty()) {
        Some((name, error)) => {
            Err(error
                .context(format!("message {id} was not found, but queue `{name}` could not be searched")))
        }
        None => Ok(found),
    }
}

/// Tells whether a message is at `place`. Returns false if the lookup fails.
pub(crate) async fn is_at(queue: &Queue, id: MessageId, wanted: &str) -> bool {
    location(queue, id).await.is_ok_and(|at| at == wanted)
}

/// Returns the result of `vtq.explain`.
pub(crate) async fn facts(queue: &Queue, id: MessageId) -> anyhow::Result<Value> {
    Ok(serde_json::from_str(queue.explain(id).await?.get())?)
}

/// Returns the `where` field of `vtq.explain`.
async fn location(queue: &Queue, id: MessageId) -> anyhow::Result<String> {
    Ok(facts(queue, id).await?["where"].as_str().unwrap_or("gone").to_owned())
}
