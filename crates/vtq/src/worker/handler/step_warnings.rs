//! The log events of steps. Working programs can cause each warning, so a process logs it once for each kind of job.

use std::collections::BTreeSet;
use std::sync::Mutex;

use tracing::warn;

use crate::failure::Failure;
use crate::name::QueueName;
use crate::worker::mutex::lock;

const TARGET: &str = "vtq::worker";

/// Bounds the memory, because kinds come from messages.
const MAX_LOGGED: usize = 1000;

static LOGGED: Mutex<BTreeSet<(String, &'static str)>> = Mutex::new(BTreeSet::new());

/// An event, and the text that follows the name of its step.
pub(crate) struct Warning(&'static str, &'static str);

pub(crate) const FAILURE_REPLAYED: Warning = Warning(
    "step_failure_replayed",
    "has returned its saved failure, and no step has run in this delivery. To run it again, set save_failure(false)",
);
pub(super) const FAILURE_REPLACED: Warning = Warning(
    "step_failure_replaced",
    "has succeeded after its saved failure, which later deliveries no longer see. Give it attempts, or a new name in each round",
);
pub(super) const CHILDREN_CHANGED: Warning = Warning(
    "step_children_changed",
    "has started other children in an earlier delivery, and returns their results. Compute the list in a step",
);
pub(super) const ABANDONED: Warning = Warning(
    "step_abandoned",
    "was dropped while it ran, and the handler has continued. A later delivery runs it again: put the timeout inside its function",
);
pub(super) const SLEEP_BESIDE_WAIT: Warning = Warning(
    "step_sleep_beside_wait",
    "is a sleep beside a wait, and only one of them begins at a time. Use the timeout of wait or wait_any instead",
);

impl Warning {
    /// The attempt's span names the message.
    pub(crate) fn log(&self, queue: &QueueName, kind: Option<&str>, step: &str) {
        let job = format!("{queue} {}", kind.unwrap_or_default());
        let Self(event, text) = *self;
        let mut logged = lock(&LOGGED);
        if logged.len() < MAX_LOGGED && logged.insert((job, event)) {
            drop(logged);
            warn!(target: TARGET, event, ?step, "the step {text} (repeats are not logged)");
        }
    }
}

pub(super) fn log_failed_try(step: &str, number: u32, attempts: u16, failure: &Failure) {
    let (error, class) = (failure.log_text(), failure.error_class());
    warn!(target: TARGET, event = "step_try_failed", ?step, ?error, class, "the step failed on try {number} of {attempts}");
}
