//! The slots of a capsule take the messages that wait, and run them: `execute.rs`. A suspect runs alone: `suspect.rs`.

pub(crate) mod execute;
mod suspect;

use std::sync::Arc;

use crate::worker::run::execute::execute;
use crate::worker::shared::plan::Plan;
use crate::worker::shared::slots::Delivery;
use crate::worker::shared::wake::WakeReason;

/// Starts handlers for what waits in a capsule, as far as it has slots.
pub(crate) fn feed(plan: &Arc<Plan>, capsule: usize) {
    while let Some(delivery) = plan.capsules[capsule].begin() {
        plan.handlers.spawn(slot(plan.clone(), capsule, delivery));
    }
}

/// A slot at work: one message after the other, without a detour over the engine, until none waits.
async fn slot(plan: Arc<Plan>, capsule: usize, mut delivery: Delivery) {
    let mut turn = None;
    loop {
        // Otherwise handlers that never wait would keep the caller's other tasks off this thread.
        tokio::task::consume_budget().await;
        let (permit, has_room) = plan.capsules[capsule].permit().await;
        if has_room {
            plan.wake.up(WakeReason::SlotFree);
        }
        let is_suspect = delivery.message.is_suspect;
        // While a suspect runs, nothing else starts in this process. Otherwise the turn lasts for the next message too.
        if is_suspect || plan.turns.has_suspect() {
            turn = None;
        }
        if is_suspect {
            // The suspect's turn has ended when this returns, and only then is the fetcher woken below: it reads
            // nothing during such a turn.
            suspect::run_alone(&plan, capsule, delivery).await;
            suspect::wake_other_shards(&plan);
        } else {
            if turn.is_none() {
                turn = Some(plan.turns.take().await);
            }
            execute(&plan, capsule, delivery).await;
        }
        if let Some(permit) = permit {
            // A slot that waits for the budget must not keep a suspect from its turn.
            turn = None;
            drop(permit);
        }
        let (next, has_room) = plan.capsules[capsule].next();
        if has_room {
            plan.wake.up(WakeReason::SlotFree);
        }
        match next {
            Some(next) => delivery = next,
            None => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use chrono::Utc;
    use tokio::sync::mpsc;

    use super::*;
    use crate::message::Lease;
    use crate::message::Message;
    use crate::worker::shared::ended::{Report, Verdict};
    use crate::worker::shared::flight::{Flight, Phase};

    /// A plan whose slot has begun with a thousand messages.
    async fn busy_plan() -> (Arc<Plan>, mpsc::UnboundedReceiver<Report>) {
        let (plan, outcomes) = Plan::example();
        for id in 1..=1000 {
            plan.flights().begin(0, Flight::example(id, Phase::Waiting));
            let message = Message::example(id, Utc::now(), 0);
            plan.capsules[0].accept([Delivery { queue: 0, message }]);
        }

        feed(&plan, 0);
        tokio::task::yield_now().await;
        (plan, outcomes)
    }

    #[tokio::test]
    async fn handlers_that_never_wait_leave_the_thread_to_other_tasks() {
        let (_plan, outcomes) = busy_plan().await;

        assert!((1..1000).contains(&outcomes.len()), "{} ran before this task did", outcomes.len());
    }

    #[tokio::test]
    async fn busy_slot_gives_its_turn_to_a_suspect() {
        let (plan, outcomes) = busy_plan().await;

        let _alone = plan.turns.take_alone(|| true).await;

        assert!((1..1000).contains(&outcomes.len()), "{} ran before the suspect did", outcomes.len());
    }

    #[tokio::test]
    async fn run_that_has_ended_is_with_the_settler() {
        let (plan, mut outcomes) = Plan::example();
        for id in 1..=200 {
            let lease = Lease { id, read_ct: 1 };
            plan.flights()
                .begin(0, Flight::example(id, Phase::Running { since: Instant::now(), overdue: None }));
            std::thread::scope(|scope| {
                scope.spawn(|| plan.finish_run(0, lease, 1, Duration::ZERO, Verdict::Done));
                while !plan.flights().running().is_empty() {}
                assert!(outcomes.try_recv().is_ok(), "the {id}th run has ended, and its outcome is nowhere");
            });
            plan.flights().remove(0, lease);
        }
    }
}
