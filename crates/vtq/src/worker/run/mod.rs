//! The slots of a worker pool run the waiting messages (`execute.rs`). Suspects run in isolation (`suspect.rs`).

pub(crate) mod execute;
mod permit;
mod suspect;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::select_all;
use tokio::sync::{OwnedSemaphorePermit, SemaphorePermit};

use crate::message::Isolation;
use crate::worker::attempt::{Event, Location};
use crate::worker::handler::record::AttemptRecord;
use crate::worker::run::execute::execute;
use crate::worker::shared::gate::Pass;
use crate::worker::shared::slots::Delivery;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

/// After a longer wait for its key, a message is read again, so that its deadline and its queue's limits apply.
const KEY_WAIT: Duration = Duration::from_secs(2);
/// How long a suspect stays in its queue if the worker has leased it and cannot keep it.
pub(super) const POSTPONEMENT: Duration = Duration::from_secs(10);

/// Starts handlers for a worker pool's waiting messages, while it has free slots.
pub(crate) fn feed(shared: &Arc<Shared>, capsule: usize) {
    while let Some(delivery) = shared.capsules[capsule].take_slot() {
        spawn_slot(shared, capsule, delivery);
    }
}

fn spawn_slot(shared: &Arc<Shared>, capsule: usize, mut delivery: Delivery) {
    let owned = shared.clone();
    // One task runs waiting messages one after the other, without involving the engine, until none is left.
    shared.handlers.spawn(async move {
        let mut slot = Slot {
            shared: &owned,
            capsule,
            permit: None,
            pass: None,
            began_at: Instant::now(),
            is_vacated: false,
        };
        loop {
            slot.run(delivery).await;
            let Some(next) = slot.pass_on() else { return };
            delivery = next;
        }
    });
}

/// Each attempt takes a permit if the slots are shared with other shards, and then a pass from the suspect gate.
struct Slot<'a> {
    shared: &'a Arc<Shared>,
    capsule: usize,
    permit: Option<SemaphorePermit<'a>>,
    pass: Option<Pass<'a>>,
    /// When the slot got its current message.
    began_at: Instant,
    /// Whether another task has taken the slot over, because this one waits for the end of a stuck handler's process.
    is_vacated: bool,
}

impl Slot<'_> {
    async fn run(&mut self, mut delivery: Delivery) {
        let (shared, capsule) = (self.shared, self.capsule);
        let pool = &shared.capsules[capsule];
        // Otherwise handlers that never wait would keep the caller's other tasks off this thread.
        tokio::task::consume_budget().await;
        let (permit, has_room) = pool.permit().await;
        self.permit = permit;
        if has_room {
            shared.wake.up(WakeReason::SlotFree);
        }
        let _key = match delivery.key.as_ref().map(|key| shared.keys.take(key, &delivery.attempt)) {
            Some(Err(holders)) => return wait_for_key(shared, capsule, delivery, holders),
            key => key,
        };
        let isolation = delivery.message.isolation;
        if isolation == Isolation::Process && delivery.seat.is_none() {
            match shared.gate.seats.clone().try_acquire_owned() {
                Ok(seat) => delivery.seat = Some(seat),
                Err(_) => return wait_for_seat(shared, capsule, delivery),
            }
        }
        let (is_suspect, is_strict) =
            (delivery.message.is_suspect, suspect::needs_isolation(&delivery.message));
        if pool.location == Location::Supervised {
            // The handler starts an extra process for a suspect.
            delivery.message.is_suspect = isolation == Isolation::Process;
        }
        let must_stand_aside = is_strict && shared.gate.has_sharing_suspect();
        // While a suspect runs, nothing else starts in this process. Otherwise the pass lasts for the next message too.
        if isolation == Isolation::Worker || must_stand_aside || shared.gate.has_suspect() {
            self.pass = None;
        }
        // The futures for suspects are boxed, because every slot's task would otherwise have their size.
        if must_stand_aside {
            Box::pin(suspect::stand_aside(shared, delivery)).await;
        } else if isolation == Isolation::Worker {
            Box::pin(suspect::run_alone(shared, capsule, delivery, is_strict)).await;
        } else if !is_suspect || Box::pin(suspect::start_beside(shared, &delivery.attempt, isolation)).await {
            if self.pass.is_none() {
                self.pass = Some(shared.gate.enter().await);
            }
            execute(shared, capsule, delivery, || self.vacate()).await;
        }
        if must_stand_aside || isolation > Isolation::Process {
            // The gate is open again by now. A fetcher reads nothing while it is closed.
            suspect::wake_fetchers(shared);
        }
    }

    /// Returns the next message, or frees the slot.
    fn pass_on(&mut self) -> Option<Delivery> {
        if self.is_vacated {
            return None;
        }
        // A slot that waits for a permit must not keep a suspect waiting.
        if self.permit.take().is_some() {
            self.pass = None;
        }
        let now = Instant::now();
        let (next, has_room) = self.shared.capsules[self.capsule].pass_slot_on(self.began_at, now);
        self.began_at = now;
        if has_room {
            self.shared.wake.up(WakeReason::SlotFree);
        }
        next
    }

    fn vacate(&mut self) {
        if let Some(next) = self.pass_on() {
            spawn_slot(self.shared, self.capsule, next);
        }
        (self.pass, self.is_vacated) = (None, true);
    }
}

/// Keeps a message, without a slot, until a handler of this worker has given up its key.
fn wait_for_key(shared: &Arc<Shared>, capsule: usize, delivery: Delivery, holders: Vec<AttemptRecord>) {
    let (engine, attempt, since) = (shared.clone(), delivery.attempt.clone(), Instant::now());
    park(shared, capsule, delivery, async move {
        select_all(
            holders.iter().map(|holder| Box::pin(holder.until(|state| (!state.has_key()).then_some(())))),
        )
        .await;
        if since.elapsed() >= KEY_WAIT {
            engine.apply(&attempt, Event::Release("a cancelled handler had its key"));
        }
        None
    });
}

/// Keeps a suspect, without a slot, until it may have an extra process. If too many wait, it returns to its queue.
fn wait_for_seat(shared: &Arc<Shared>, capsule: usize, delivery: Delivery) {
    let place = shared.capsules[capsule].waiting_suspects.clone().try_acquire_owned();
    // A worker that runs once would exit before a postponed message is due.
    if place.is_err() && !shared.settings.is_once {
        shared.apply(&delivery.attempt, Event::Postpone(POSTPONEMENT));
        return;
    }
    let seats = shared.gate.seats.clone();
    park(shared, capsule, delivery, async move {
        let _place = place;
        seats.acquire_owned().await.ok()
    });
}

/// Returns a message to the front of its pool when `ready` completes, with the seat that it yields.
fn park(
    shared: &Arc<Shared>,
    capsule: usize,
    mut delivery: Delivery,
    ready: impl Future<Output = Option<OwnedSemaphorePermit>> + Send + 'static,
) {
    shared.apply(&delivery.attempt, Event::Parked { deadline: delivery.message.expires_at });
    let owned = shared.clone();
    shared.handlers.spawn(async move {
        if let Some(seat) = suspect::while_prefetched(&delivery.attempt, ready).await {
            delivery.seat = seat;
            owned.capsules[capsule].accept_first(delivery);
            feed(&owned, capsule);
        }
    });
}

#[cfg(test)]
mod tests {
    use chrono::Utc;
    use tokio::sync::mpsc;

    use super::*;
    use crate::message::Message;
    use crate::worker::handler::outcome::Outcome;
    use crate::worker::shared::held::HeldDelivery;
    use crate::worker::shared::report::{Ended, Report};

    /// An engine whose only slot has started on a thousand waiting messages.
    async fn busy() -> (Arc<Shared>, mpsc::UnboundedReceiver<Report>) {
        let (shared, outcomes) = Shared::example();
        for id in 1..=1000 {
            let attempt = shared.hold(HeldDelivery::example(id));
            let message = Message::example(id, Utc::now(), 0);
            shared.capsules[0].accept([Delivery::new(attempt, message)]);
        }

        feed(&shared, 0);
        tokio::task::yield_now().await;
        (shared, outcomes)
    }

    #[tokio::test]
    async fn handlers_that_never_wait_leave_the_thread_to_other_tasks() {
        let (_shared, outcomes) = busy().await;

        assert!((1..1000).contains(&outcomes.len()), "{} ran before this task did", outcomes.len());
    }

    #[tokio::test]
    async fn busy_slot_makes_way_for_a_suspect() {
        let (shared, outcomes) = busy().await;

        let _alone = shared.gate.enter_alone(|| true).await;

        assert!((1..1000).contains(&outcomes.len()), "{} ran before the suspect did", outcomes.len());
    }

    #[tokio::test]
    async fn finished_attempt_is_passed_on_for_recording() {
        let (shared, mut outcomes) = Shared::example();
        for id in 1..=200 {
            let attempt = shared.hold(HeldDelivery::example(id));
            assert!(shared.begin(&attempt));
            let ended = Ended::of(&attempt, &attempt.state(), Outcome::Done, Instant::now());
            std::thread::scope(|scope| {
                scope.spawn(|| shared.report_run(&attempt, ended, Instant::now()));
                while attempt.state().is_awaited() {}
                assert!(outcomes.try_recv().is_ok(), "the {id}th run has ended, and its outcome is nowhere");
            });
            shared.deliveries().remove(0, attempt.lease);
        }
    }
}
