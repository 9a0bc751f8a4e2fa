//! Tracks the handlers that have not returned. A handler can outlive its lease, and then still occupies a slot.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::message::Lease;
use crate::worker::handler::cancel::Cancel;
use crate::worker::mutex::lock;

/// One call of a handler.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    pub(crate) queue: usize,
    pub(crate) lease: Lease,
    pub(crate) attempt: i32,
    pub(crate) timeout: Duration,
    pub(crate) cancel: Cancel,
}

/// The calls that have a timeout, by a number that is never used again.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    running: Mutex<HashMap<u64, Call>>,
    next_number: AtomicU64,
}

/// Removes its call when it is dropped.
#[derive(Debug)]
pub(crate) struct Registration<'a>(&'a Calls, u64);

impl Calls {
    pub(crate) fn register(&self, call: Call) -> Registration<'_> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        lock(&self.running).insert(number, call);
        Registration(self, number)
    }

    /// Returns the calls that meet a condition, with their numbers.
    pub(crate) fn select(&self, is_wanted: impl Fn(&Call) -> bool) -> Vec<(u64, Call)> {
        let running = lock(&self.running);
        running
            .iter()
            .filter(|(_, call)| is_wanted(call))
            .map(|(number, call)| (*number, call.clone()))
            .collect()
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        lock(&self.0.running).remove(&self.1);
    }
}
