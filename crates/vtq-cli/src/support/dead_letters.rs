//! Points to a queue's dead letters when a command for queued messages has found none.

use vtq::admin::Exact;
use vtq::{Queue, QueueName};

use crate::output::{Output, letters};

/// What to do with a queue's dead letters.
#[derive(Clone, Copy)]
pub(crate) enum Next<'a> {
    Inspect,
    Retry,
    Purge,
    /// Into this queue.
    Move(&'a QueueName),
}

/// Names the command for a queue's dead letters, if it has any. If they cannot be counted, there is no hint.
pub(crate) async fn mention(output: Output, queue: &Queue, next: Next<'_>) {
    let dead = queue.metrics(Exact::No).await.ok().and_then(|metrics| metrics.dead);
    let Some(dead) = dead.filter(|dead| *dead > 0) else { return };
    let name = queue.name();
    let (verb, command) = match next {
        Next::Inspect => ("inspect", format!("causes {name}")),
        Next::Retry => ("retry", format!("retry-all {name}")),
        Next::Purge => ("remove", format!("purge {name} --all")),
        Next::Move(to) => ("move", format!("retry-all {name} --to {to}")),
    };
    output.advise(&format!("{name} has {}. To {verb} dead letters, run: vtq dlq {command}", letters(dead)));
}
