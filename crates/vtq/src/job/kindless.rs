//! The queues for which this process knows a job type without a kind.
//!
//! A message without a kind belongs to that type, so it must not run as another one, even in a worker that lacks the type.

use std::collections::BTreeSet;
use std::sync::{PoisonError, RwLock};

static QUEUES: RwLock<BTreeSet<&'static str>> = RwLock::new(BTreeSet::new());

/// Records that the process uses a job type with this queue and kind.
pub(super) fn note(queue: &'static str, kind: Option<&str>) {
    if kind.is_none() && !is_known(queue) {
        QUEUES.write().unwrap_or_else(PoisonError::into_inner).insert(queue);
    }
}

pub(crate) fn is_known(queue: &str) -> bool {
    QUEUES.read().unwrap_or_else(PoisonError::into_inner).contains(queue)
}
