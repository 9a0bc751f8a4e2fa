//! Finds the most common error of a queue that is failing.

use std::cmp::Reverse;

use chrono::{DateTime, TimeDelta, Utc};
use vtq::Queue;
use vtq::admin::{FailedWith, QueueHealth};

use super::outage::Outage;

/// The period in which `vtq.health` counts failures.
const HEALTH_PERIOD: TimeDelta = TimeDelta::minutes(5);

/// Lists the errors of a period, starting with the most common class. A class can consist of many rare errors.
pub(super) async fn by_class(
    queue: &Queue,
    since: DateTime<Utc>,
    until: Option<DateTime<Utc>>,
) -> vtq::Result<Vec<FailedWith>> {
    let errors = queue.errors(Some(since), until).await?;
    let of_class = |error: &FailedWith| -> u64 {
        match error.error_class {
            Some(_) => errors
                .iter()
                .filter(|other| other.error_class == error.error_class)
                .map(|other| other.deliveries)
                .sum(),
            None => error.deliveries,
        }
    };
    let mut sorted = errors.clone();
    sorted.sort_by_cached_key(|error| Reverse(of_class(error)));
    Ok(sorted)
}

/// Returns the most common error of a queue that fails as a whole.
pub(super) async fn most_common(
    queue: &Queue,
    health: &QueueHealth,
    outage: Option<&Outage>,
    now: DateTime<Utc>,
) -> Option<FailedWith> {
    if health.last_error.is_none() || !health.failing_kinds.is_empty() {
        return None;
    }
    let since = health.since?.min(now - HEALTH_PERIOD);
    let errors = match outage.filter(|outage| outage.to.is_none()) {
        // Many queues can fail at once, and each query delays the page by a round trip.
        Some(outage) => outage.errors.clone(),
        None => by_class(queue, since, None).await.ok()?,
    };
    // The health can report an error that no attempt has had, as when a handler is unavailable.
    let is_about_attempts = errors.iter().any(|error| error.error_class == health.last_error_class);
    errors.into_iter().next().filter(|_| is_about_attempts)
}
