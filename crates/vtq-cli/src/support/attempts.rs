//! Formats a message's attempts as JSON and as a table.

use serde::Serialize;
use vtq::admin::Attempt;

use crate::output::{Cell, Table, brief, error_line, millis, timestamp};

/// An attempt, in JSON.
#[derive(Serialize)]
pub(crate) struct Document<'a> {
    #[serde(flatten)]
    attempt: &'a Attempt,
    took_ms: Option<u64>,
}

pub(crate) fn documents(attempts: &[Attempt]) -> Vec<Document<'_>> {
    attempts.iter().map(|attempt| Document { attempt, took_ms: took(attempt).map(millis) }).collect()
}

pub(crate) fn table(attempts: &[Attempt]) -> Table {
    let mut table =
        Table::new(["delivery", "attempt", "outcome", "ended", "duration", "due again", "error", "worker"])
            .spare(&["ended", "attempt", "duration", "due again", "worker"]);
    for attempt in attempts {
        // A deferred or released delivery has a reason instead of an error.
        let why = [&attempt.reason, &attempt.error_class, &attempt.error_code, &attempt.error_message];
        table.row([
            Cell::number(attempt.read_ct),
            Cell::number(attempt.attempt),
            Cell::text(&attempt.outcome),
            Cell::text(timestamp(attempt.ended_at)),
            Cell::optional(took(attempt).map(brief)),
            Cell::optional(attempt.visible_at.map(timestamp)),
            Cell::error(error_line(&why).as_deref()),
            Cell::optional(attempt.worker.as_deref()),
        ]);
    }
    table
}

fn took(attempt: &Attempt) -> Option<std::time::Duration> {
    (attempt.ended_at - attempt.started_at?).to_std().ok()
}
