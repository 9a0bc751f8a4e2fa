//! Turns the server's notices into events: the dead letters that a sweep has found, the scheduled runs that were
//! skipped, and holds. The results of those calls omit them. The section "Errors" of sql/README.md defines the fields.

use tokio_postgres::error::DbError;

use crate::message::MessageId;
use crate::name::QueueName;
use crate::worker::event::WorkerEvent;
use crate::worker::log::Events;

/// The messages that were dead-lettered for one reason.
#[derive(Debug, PartialEq)]
struct Entry<'a> {
    reason: &'a str,
    count: u64,
    ids: Vec<MessageId>,
}

/// Emits the events that a notice reports, if any.
pub(super) fn emit(notice: &DbError, events: &Events) {
    match (notice.schema(), notice.constraint()) {
        (Some("vtq"), Some("dead_lettered")) => emit_dead_letters(notice, events),
        (Some("vtq"), Some("schedule_overlap")) => {
            if let Some(event) = notice.detail().and_then(overlap) {
                events.emit(event);
            }
        }
        (Some("vtq"), Some("schedule_missed")) => {
            if let Some(event) = notice.detail().and_then(missed) {
                events.emit(event);
            }
        }
        (Some("vtq"), Some("schedule_held")) => {
            if let Some(name) = notice.detail() {
                events.emit(WorkerEvent::ScheduleHeld { name: name.to_owned() });
            }
        }
        (Some("vtq"), Some("subscription_removed")) => {
            if let (Some(Ok(queue)), Some(name)) = (notice.table().map(QueueName::new), notice.detail()) {
                events.emit(WorkerEvent::SubscriptionRemoved { queue, subscription: name.to_owned() });
            }
        }
        _ => {}
    }
}

/// Reads a DETAIL such as `2030-01-01T00:00:00.000000Z 7 nightly`.
fn overlap(detail: &str) -> Option<WorkerEvent> {
    let (tick_at, rest) = detail.split_once(' ')?;
    let (id, name) = rest.split_once(' ')?;
    Some(WorkerEvent::ScheduleOverlap {
        name: name.to_owned(),
        tick_at: tick_at.parse().ok()?,
        id: id.parse().ok()?,
    })
}

/// Reads a DETAIL of the same form, whose number counts the runs.
fn missed(detail: &str) -> Option<WorkerEvent> {
    let (tick_at, rest) = detail.split_once(' ')?;
    let (count, name) = rest.split_once(' ')?;
    Some(WorkerEvent::ScheduleMissed {
        name: name.to_owned(),
        tick_at: tick_at.parse().ok()?,
        missed: count.parse().ok()?,
    })
}

fn emit_dead_letters(notice: &DbError, events: &Events) {
    let Some(queue) = notice.table().and_then(|table| table.strip_suffix("_dlq")) else { return };
    let (Ok(queue), Some(detail)) = (QueueName::new(queue), notice.detail()) else { return };
    for Entry { reason, count, ids } in parse(detail) {
        events.emit(WorkerEvent::FoundDead {
            queue: queue.clone(),
            reason: reason.to_owned(),
            dead: count,
            ids,
        });
    }
}

/// Parses a DETAIL such as `expired 1: 3; worker_died 2: 7, 8`. Skips malformed entries.
fn parse(detail: &str) -> impl Iterator<Item = Entry<'_>> {
    detail.split("; ").filter_map(|entry| {
        let (head, ids) = entry.split_once(": ")?;
        let (reason, count) = head.split_once(' ')?;
        let ids = ids.split(", ").map(|id| id.parse().ok()).collect::<Option<_>>()?;
        Some(Entry { reason, count: count.parse().ok()?, ids })
    })
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    const REASONS: [&str; 3] = ["expired", "max_attempts", "worker_died"];
    const MALFORMED: [&str; 8] = [
        "",
        "expired",
        "expired 1",
        "expired: 1",
        "expired x: 1",
        "expired -1: 1",
        "expired 1: ",
        "expired 2: 1, é",
    ];

    #[test]
    fn parse_returns_exactly_the_well_formed_entries() {
        for seed in 0..500 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut texts, mut expected) = (Vec::new(), Vec::new());
            for _ in 0..random.random_range(0..6) {
                if random.random_bool(0.3) {
                    texts.push(MALFORMED[random.random_range(0..MALFORMED.len())].to_owned());
                    continue;
                }
                let reason = REASONS[random.random_range(0..REASONS.len())];
                let count: u64 = random.random_range(1..200);
                let ids: Vec<MessageId> =
                    (0..count.min(100)).map(|_| random.random_range(1..=MessageId::MAX)).collect();
                let listed: Vec<String> = ids.iter().map(ToString::to_string).collect();
                texts.push(format!("{reason} {count}: {}", listed.join(", ")));
                expected.push(Entry { reason, count, ids });
            }
            let detail = texts.join("; ");
            assert_eq!(parse(&detail).collect::<Vec<_>>(), expected, "seed {seed}: {detail}");
        }
    }
}
