//! Reports the queues in which this worker cannot record outcomes, which makes them unhealthy.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::sql;
use crate::sql::call;
use crate::sql::wire::Json;
use crate::worker::connection::Session;
use crate::worker::mutex::lock;
use crate::worker::shared::state::Shared;

/// How long the errors must last. A deadlock or a restart of the server is over sooner.
const REPORT_AFTER: Duration = Duration::from_secs(10);

/// What the database has of this worker's errors: each queue's index, its first error and the last SQLSTATE.
#[derive(Debug, Default)]
pub(super) struct OutcomeErrors(Vec<(usize, Instant, Option<String>)>);

impl OutcomeErrors {
    /// Stores the list, if it has changed.
    pub(super) async fn tick(&mut self, shared: &Shared, session: &mut Session) {
        let of_queue = |queue: usize| {
            let (since, code) = lock(&shared.queues[queue].outcome_error).clone()?;
            (since.elapsed() >= REPORT_AFTER).then_some((queue, since, code))
        };
        let errors: Vec<_> = shared.queues.indexes().filter_map(of_queue).collect();
        if errors == self.0 {
            return;
        }
        let entry = |(queue, since, code): &(usize, Instant, Option<String>)| json!({"queue": shared.queues[*queue].name.as_str(), "code": code, "seconds": since.elapsed().as_secs_f64()});
        let (what, list) =
            ("report unrecorded outcomes", &Value::from_iter(errors.iter().map(entry)).to_string());
        let stored = session.run(what, |client| async move {
            call::rows(&*client, what, sql::RECORD_OUTCOME_ERRORS, &[&&*shared.worker_id, &Json(list)]).await
        });
        if stored.await.is_ok() {
            self.0 = errors;
        }
    }
}
