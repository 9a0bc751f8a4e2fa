//! Recording the events of a worker.

use std::sync::{Arc, Mutex};

use vtq::worker::WorkerEvent;

/// Everything that a worker told.
#[derive(Debug, Clone, Default)]
pub struct Events(Arc<Mutex<Vec<WorkerEvent>>>);

impl Events {
    /// Records an event; to be called from `on_event`.
    pub fn push(&self, event: &WorkerEvent) {
        self.0.lock().expect("the events").push(event.clone());
    }

    /// How many of the events match.
    pub fn count(&self, is_meant: impl Fn(&WorkerEvent) -> bool) -> usize {
        self.0.lock().expect("the events").iter().filter(|event| is_meant(event)).count()
    }

    /// What `pick` takes from the events, in their order.
    pub fn picked<T>(&self, pick: impl Fn(&WorkerEvent) -> Option<T>) -> Vec<T> {
        self.0.lock().expect("the events").iter().filter_map(pick).collect()
    }

    /// Whether the worker went to sleep after it told that its listener hears again.
    pub fn has_slept_since_hearing(&self) -> bool {
        let events = self.0.lock().expect("the events");
        let mut since = events.iter().skip_while(|event| !matches!(event, WorkerEvent::ListenerHears));
        since.any(|event| matches!(event, WorkerEvent::Asleep))
    }

    /// The part and the error of each report that the database is gone.
    pub fn losses(&self) -> Vec<String> {
        let told = |event: &WorkerEvent| match event {
            WorkerEvent::DatabaseLost { part, error } => Some(format!("{part}: {error}")),
            _ => None,
        };
        self.picked(told)
    }
}
