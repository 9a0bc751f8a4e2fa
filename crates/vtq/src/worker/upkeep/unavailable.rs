//! Reports the queues whose handler this worker cannot start or reach.

use std::time::Instant;

use serde_json::{Value, json};

use crate::sql::wire::Json;
use crate::sql::{self, call};
use crate::worker::connection::Session;
use crate::worker::shared::state::Shared;

#[derive(Debug, PartialEq)]
struct Entry {
    queue: usize,
    since: Instant,
    error: String,
}

/// What the database has of this worker's unavailable handlers.
#[derive(Debug, Default)]
pub(super) struct UnavailableHandlers(Vec<Entry>);

impl UnavailableHandlers {
    /// Stores the list, if it has changed.
    pub(super) async fn tick(&mut self, shared: &Shared, session: &mut Session) {
        let now = Instant::now();
        let entry_of = |queue| {
            let report = shared.availability(queue).report(now)?;
            Some(Entry { queue, since: report.since, error: report.error })
        };
        let entries: Vec<Entry> = shared.queues.current().filter_map(entry_of).collect();
        if entries == self.0 {
            return;
        }
        let to_json = |entry: &Entry| {
            json!({
                "queue": shared.queues[entry.queue].name.as_str(),
                "error": entry.error,
                "seconds": (now - entry.since).as_secs_f64(),
            })
        };
        let list = &Value::from_iter(entries.iter().map(to_json)).to_string();
        let what = "report unavailable handlers";
        let stored = session.run(what, |client| async move {
            call::rows(&*client, what, sql::RECORD_UNAVAILABLE_HANDLERS, &[&&*shared.worker_id, &Json(list)])
                .await
        });
        if stored.await.is_ok() {
            self.0 = entries;
        }
    }
}
