//! The slots of a worker pool run the waiting messages (`execute.rs`). Suspects run in isolation (`suspect.rs`).

pub(crate) mod execute;
mod suspect;

use std::sync::Arc;

use crate::worker::run::execute::execute;
use crate::worker::shared::slots::Delivery;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

/// Starts handlers for a worker pool's waiting messages, while it has free slots.
pub(crate) fn feed(shared: &Arc<Shared>, capsule: usize) {
    while let Some(delivery) = shared.capsules[capsule].take_slot() {
        shared.handlers.spawn(slot(shared.clone(), capsule, delivery));
    }
}

/// The task of one slot: runs waiting messages one after the other, without involving the engine, until none is left.
///
/// Each attempt takes a permit if the slots are shared with other shards, and then a pass from the suspect gate.
async fn slot(shared: Arc<Shared>, capsule: usize, mut delivery: Delivery) {
    let mut pass = None;
    loop {
        // Otherwise handlers that never wait would keep the caller's other tasks off this thread.
        tokio::task::consume_budget().await;
        let (permit, has_room) = shared.capsules[capsule].permit().await;
        if has_room {
            shared.wake.up(WakeReason::SlotFree);
        }
        let is_suspect = delivery.message.is_suspect;
        let must_stand_aside =
            suspect::needs_isolation(&delivery.message) && shared.gate.has_sharing_suspect();
        // While a suspect runs, nothing else starts in this process. Otherwise the pass lasts for the next message too.
        if is_suspect || must_stand_aside || shared.gate.has_suspect() {
            drop(pass.take());
        }
        if must_stand_aside {
            suspect::stand_aside(&shared, delivery).await;
            suspect::wake_other_shards(&shared);
        } else if is_suspect {
            // The gate is open again when this returns, and only then is the fetcher woken below: it reads nothing
            // while the gate is closed.
            suspect::run_alone(&shared, capsule, delivery).await;
            suspect::wake_other_shards(&shared);
        } else {
            if pass.is_none() {
                pass = Some(shared.gate.enter().await);
            }
            execute(&shared, capsule, delivery).await;
        }
        if let Some(permit) = permit {
            // A slot that waits for a permit must not keep a suspect waiting.
            drop(pass.take());
            drop(permit);
        }
        let (next, has_room) = shared.capsules[capsule].pass_slot_on();
        if has_room {
            shared.wake.up(WakeReason::SlotFree);
        }
        match next {
            Some(next) => delivery = next,
            None => return,
        }
    }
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
            shared.capsules[0].accept([Delivery { attempt, message }]);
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
            let ended = Ended::of(&attempt, &attempt.state(), Outcome::Done);
            std::thread::scope(|scope| {
                scope.spawn(|| shared.report_run(&attempt, ended));
                while attempt.state().is_awaited() {}
                assert!(outcomes.try_recv().is_ok(), "the {id}th run has ended, and its outcome is nowhere");
            });
            shared.deliveries().remove(0, attempt.lease);
        }
    }
}
