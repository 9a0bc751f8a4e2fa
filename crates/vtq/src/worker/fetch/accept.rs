//! Passes the messages of a read to the worker pools.

use std::time::{Duration, Instant};

use crate::message::Message;
use crate::queue::read::Claimed;
use crate::worker::handler::cancel::Cancel;
use crate::worker::handler::outcome::Outcome;
use crate::worker::shared::held::{Begun, HeldDelivery, Phase};
use crate::worker::shared::moment::Moment;
use crate::worker::shared::report::{Ended, Report};
use crate::worker::shared::slots::Delivery;
use crate::worker::shared::state::Shared;

/// Registers the messages of a read as held deliveries, and queues them for a slot.
pub(super) fn accept(shared: &Shared, queue: usize, claimed: Vec<Claimed>, leased_at: Moment) {
    let begun = begin(shared, queue, claimed, leased_at);
    shared.capsules[shared.queues[queue].source.capsule].accept(begun);
}

/// Registers the messages of a read as held deliveries. Returns the ones that are to run.
fn begin(shared: &Shared, queue: usize, mut claimed: Vec<Claimed>, leased_at: Moment) -> Vec<Delivery> {
    claimed.iter_mut().for_each(|one| one.message.parse_kind());
    let leased_for = shared.visibility_timeout(queue);
    let read_at = Instant::now();
    let due_for = |message: &Message| {
        let read_at = message.last_read_at.unwrap_or(message.ready_at);
        (read_at - message.ready_at).to_std().unwrap_or_default()
    };
    let delivery = |Claimed { message, has_lane }: &Claimed| HeldDelivery {
        lease: message.lease,
        enqueued_at: message.enqueued_at,
        ready_at: message.ready_at,
        attempt: message.attempt,
        is_last_attempt: message.is_last_attempt(),
        cancel: Cancel::default(),
        phase: Phase::Waiting,
        is_start_recorded: false,
        has_lane: *has_lane,
        batch_id: message.batch_id(),
        kind: message.parsed_kind.clone(),
        leased_at,
        leased_for,
        due_for: due_for(message),
        read_at,
        waited: None,
    };
    let hows: Vec<Begun> = {
        let mut deliveries = shared.deliveries();
        claimed.iter().map(|one| deliveries.begin(queue, delivery(one))).collect()
    };
    let mut begun = Vec::with_capacity(claimed.len());
    for (Claimed { message, .. }, how) in claimed.into_iter().zip(hows) {
        if matches!(how, Begun::Overtook | Begun::ReusedLease) {
            shared.lease_lost(queue, message.lease.id);
        }
        match how {
            Begun::New | Begun::Overtook => begun.push(Delivery { queue, message }),
            Begun::Held => {}
            Begun::ReusedLease => {
                let outcome =
                    Outcome::released("the queue was recreated, and an older delivery has the same lease");
                let ended = Ended::new(queue, message.lease, message.attempt, Duration::ZERO, outcome);
                let _ = shared.reports.send(Report::Ended(ended));
            }
        }
    }
    begun
}
