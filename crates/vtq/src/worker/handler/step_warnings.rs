//! The log events of steps. Working programs can cause each warning, so a process logs it once for each kind of job.

use std::collections::BTreeSet;
use std::sync::Mutex;

use tracing::warn;

use crate::events::{self, Event, log_event};
use crate::failure::Failure;
use crate::name::QueueName;
use crate::worker::mutex::lock;

const TARGET: &str = "vtq::worker";

/// Bounds the memory, because kinds come from messages.
const MAX_LOGGED: usize = 1000;

static LOGGED: Mutex<BTreeSet<(String, &'static str)>> = Mutex::new(BTreeSet::new());

pub(crate) struct Warning(&'static Event);

pub(crate) const FAILURE_REPLAYED: Warning = Warning(events::STEP_FAILURE_REPLAYED);
pub(super) const FAILURE_REPLACED: Warning = Warning(events::STEP_FAILURE_REPLACED);
pub(super) const CHILDREN_CHANGED: Warning = Warning(events::STEP_CHILDREN_CHANGED);
pub(super) const ABANDONED: Warning = Warning(events::STEP_ABANDONED);
pub(super) const NUL_REPLACED: Warning = Warning(events::STEP_NUL_REPLACED);

impl Warning {
    /// The attempt's span names the message.
    pub(crate) fn log(&self, queue: &QueueName, kind: Option<&str>, step: &str) {
        let job = format!("{queue} {}", kind.unwrap_or_default());
        let Event { name: event, text, .. } = *self.0;
        let mut logged = lock(&LOGGED);
        if logged.len() < MAX_LOGGED && logged.insert((job, event)) {
            drop(logged);
            warn!(target: TARGET, event, ?step, "{text} (repeats are not logged)");
        }
    }
}

pub(super) fn log_failed_try(step: &str, number: u32, attempts: u16, failure: &Failure) {
    let (error, class) = (failure.log_text(), failure.error_class());
    log_event!(TARGET, STEP_TRY_FAILED, step = debug(step), error = debug(&error), class; "the step failed on try {number} of {attempts}");
}
