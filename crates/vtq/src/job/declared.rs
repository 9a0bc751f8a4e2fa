//! Warns if the job types of one queue declare different options.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

use crate::queue::options::QueueOptions;

/// The job type that has last set an option, and its value, by queue and option.
type Declared = BTreeMap<(&'static str, String), (&'static str, Value)>;

static DECLARED: Mutex<Declared> = Mutex::new(BTreeMap::new());

/// Records the options that a job type has applied to its queue.
pub(super) fn record(queue: &'static str, job: &'static str, options: &QueueOptions) {
    for (option, value) in &options.0 {
        let key = (queue, option.clone());
        let earlier =
            DECLARED.lock().unwrap_or_else(PoisonError::into_inner).insert(key, (job, value.clone()));
        if let Some((other, replaced)) =
            earlier.filter(|(other, replaced)| *other != job && replaced != value)
        {
            crate::events::log_event!(
                module_path!(), OPTIONS_CONFLICT, queue, option;
                "`{job}` has set {option} to {value}, but `{other}` declares {replaced}: the job types of a queue \
                 share its options"
            );
        }
    }
}
