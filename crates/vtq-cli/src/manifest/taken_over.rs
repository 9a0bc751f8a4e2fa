//! Reports the schedules that a manifest takes from queues that it does not declare.
//!
//! Schedule names are shared by the whole database, so such a schedule may belong to another application.

use std::collections::BTreeMap;

use vtq::{ErrorKind, Vtq};

/// The queue of each stored schedule, by the schedule's name.
pub(super) type Queues = BTreeMap<String, String>;

/// Returns no schedules for a role that may not list them.
pub(super) async fn queues(vtq: &Vtq) -> vtq::Result<Queues> {
    match vtq.schedules().await {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(Queues::new()),
        stored => Ok(stored?.into_iter().map(|schedule| (schedule.name, schedule.queue)).collect()),
    }
}

/// Returns a sentence for each schedule that has left a queue for which `is_declared` is false.
pub(super) fn report(before: &Queues, after: &Queues, is_declared: impl Fn(&str) -> bool) -> Vec<String> {
    let sentences = before.iter().filter_map(|(name, old)| {
        let new = after.get(name).filter(|new| *new != old && !is_declared(old))?;
        Some(format!(
            "schedule `{name}` now sends to queue `{new}`, and no longer to `{old}`. \
             If another application needs it there, give one of the two schedules another name, and migrate both"
        ))
    });
    sentences.collect()
}
