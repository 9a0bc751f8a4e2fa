//! Changes when a queued message is due.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Serialize;

use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::sql::call::{self, Driver};
use crate::sql::param::Params;
use crate::sql::wire::Interval;

/// The new time of a rescheduled message. A `Duration` or a `DateTime` converts to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DueTime {
    /// This long from now, by the database's clock.
    In(Duration),
    /// At this time, or now if it is in the past.
    At(DateTime<Utc>),
}

impl DueTime {
    /// Returns the SQL arguments `delay` and `visible_at`.
    fn arguments(self) -> (Option<Interval>, Option<DateTime<Utc>>) {
        match self {
            Self::In(delay) => (Some(Interval(delay)), None),
            Self::At(at) => (None, Some(at)),
        }
    }
}

impl From<Duration> for DueTime {
    fn from(delay: Duration) -> Self {
        Self::In(delay)
    }
}

impl From<DateTime<Utc>> for DueTime {
    fn from(at: DateTime<Utc>) -> Self {
        Self::At(at)
    }
}

/// The outcome of [`Queue::reschedule`](crate::Queue::reschedule).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RescheduleOutcome {
    /// The message is due at the new time.
    Rescheduled,
    /// Nothing has changed, because its last delivery has no outcome yet.
    Running,
    /// Nothing has changed, because it sleeps or waits in a step.
    Suspended,
    /// It is not queued.
    Missing,
}

pub(crate) async fn reschedule<C: Driver>(
    client: &C,
    queue: &QueueName,
    id: MessageId,
    due: DueTime,
) -> Result<RescheduleOutcome> {
    let (delay, visible_at) = due.arguments();
    let what = format!("reschedule a message of queue `{queue}`");
    let params: Params<'_> = &[&queue.as_str(), &id, &delay, &visible_at];
    let outcome: String = call::value(client, &what, "SELECT vtq.reschedule($1, $2, $3, $4)", params).await?;
    Ok(outcome_of(&outcome))
}

pub(crate) async fn reschedule_by_key<C: Driver>(
    client: &C,
    queue: &QueueName,
    unique_key: &str,
    due: DueTime,
) -> Result<(RescheduleOutcome, Option<MessageId>)> {
    const STATEMENT: &str =
        "SELECT concat_ws(' ', outcome, msg_id) FROM vtq.reschedule_by_key($1, $2, $3, $4)";
    let (delay, visible_at) = due.arguments();
    let what = format!("reschedule a message of queue `{queue}`");
    let params: Params<'_> = &[&queue.as_str(), &unique_key, &delay, &visible_at];
    let answer: String = call::value(client, &what, STATEMENT, params).await?;
    let (outcome, id) = answer.split_once(' ').unwrap_or((&answer, ""));
    Ok((outcome_of(outcome), id.parse().ok()))
}

fn outcome_of(word: &str) -> RescheduleOutcome {
    match word {
        "rescheduled" => RescheduleOutcome::Rescheduled,
        "running" => RescheduleOutcome::Running,
        "suspended" => RescheduleOutcome::Suspended,
        _ => RescheduleOutcome::Missing,
    }
}
