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
    let (delay, visible_at) = match due {
        DueTime::In(delay) => (Some(Interval(delay)), None),
        DueTime::At(at) => (None, Some(at)),
    };
    let what = format!("reschedule a message of queue `{queue}`");
    let params: Params<'_> = &[&queue.as_str(), &id, &delay, &visible_at];
    let outcome: String = call::value(client, &what, "SELECT vtq.reschedule($1, $2, $3, $4)", params).await?;
    Ok(match outcome.as_str() {
        "rescheduled" => RescheduleOutcome::Rescheduled,
        "running" => RescheduleOutcome::Running,
        "suspended" => RescheduleOutcome::Suspended,
        _ => RescheduleOutcome::Missing,
    })
}
