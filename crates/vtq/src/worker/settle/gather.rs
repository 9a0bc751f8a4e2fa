//! Delays acknowledgements briefly to batch them. Many small batches would cost more than the messages themselves.

use std::time::Duration;

use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;

use crate::worker::handler::outcome::Outcome;
use crate::worker::settle::record::BATCH;
use crate::worker::shared::report::{Ended, Report};
use crate::worker::shared::state::Shared;

/// How long the first success waits for others that finish soon after it.
const WAIT: Duration = Duration::from_millis(5);
/// The minimum time between two small batches of acks. Otherwise, at low message rates, each ack would cost the server
/// a wake-up and a commit.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// A batch of this size is recorded without further delay.
const EAGER: usize = 100;

/// Waits for more outcomes to record with those `received`, if that is worthwhile. New outcomes are collected every 5
/// ms, since one of them may be urgent. `last_batch_at` is when the previous batch was gathered.
pub(super) async fn gather(
    shared: &Shared,
    received: &mut Vec<Report>,
    reports: &mut UnboundedReceiver<Report>,
    last_batch_at: Option<Instant>,
) {
    if !can_wait(shared, received, reports.len()) {
        return gather_while_busy(shared, received, reports).await;
    }
    let next_at = last_batch_at.map(|at| at + MIN_INTERVAL);
    let mut is_first = true;
    while can_wait(shared, received, reports.len()) {
        let is_too_soon = next_at.is_some_and(|at| at > Instant::now());
        let are_more_running = || received.len() + reports.len() < shared.deliveries().len();
        if !(is_too_soon || is_first && are_more_running()) {
            return;
        }
        is_first = false;
        let waited = shared.close.run_until_cancelled(tokio::time::sleep(WAIT)).await;
        received.extend(std::iter::from_fn(|| reports.try_recv().ok()).take(BATCH));
        if waited.is_none() {
            return;
        }
    }
}

/// Gathers successes on which other messages depend. They wait only while their handlers still have prefetched messages.
async fn gather_while_busy(
    shared: &Shared,
    received: &mut Vec<Report>,
    reports: &mut UnboundedReceiver<Report>,
) {
    let deadline = Instant::now() + WAIT;
    let mut checked = 0;
    while checked < received.len()
        && received[checked..].iter().all(|report| is_busy(shared, report, received.len()))
    {
        checked = received.len();
        let _ = tokio::time::timeout_at(deadline, reports.recv_many(received, BATCH)).await;
    }
}

/// Whether a success may wait in a batch of `count` outcomes, because its handlers have other work. Half of a
/// `max_in_flight` is recorded while the other half runs.
fn is_busy(shared: &Shared, report: &Report, count: usize) -> bool {
    let Report::Ended(Ended { queue, lease, outcome: Outcome::Done, result: None, is_late: false, .. }) =
        *report
    else {
        return false;
    };
    count < shared.in_flight_share(&[queue]).map_or(EAGER, |share| EAGER.min(share / 2))
        && shared.capsules[shared.queues[queue].source.capsule].has_waiting()
        && !shared.deliveries().get(queue, lease).is_some_and(|delivery| delivery.is_last_attempt)
}

/// Whether these outcomes may wait for more. `others` is the number still in the channel. Only successes may wait, and
/// only if no other message depends on them through a lane or a tight `max_in_flight`. A last attempt never waits,
/// because a crash would dead-letter its message. Neither does a message whose sender waits for its result.
fn can_wait(shared: &Shared, received: &[Report], others: usize) -> bool {
    if received.is_empty() || received.len() + others >= EAGER {
        return false;
    }
    let deliveries = shared.deliveries();
    received.iter().all(|report| {
        let Report::Ended(Ended {
            queue, lease, outcome: Outcome::Done, result: None, is_late: false, ..
        }) = *report
        else {
            return false;
        };
        shared.in_flight_share(&[queue]).is_none_or(|share| share >= deliveries.len() + EAGER)
            && !deliveries
                .get(queue, lease)
                .is_some_and(|delivery| delivery.has_lane || delivery.is_last_attempt)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::mutex::lock;
    use crate::worker::shared::held::HeldDelivery;

    fn ended(id: i64, outcome: Outcome) -> Report {
        let attempt = HeldDelivery::example(id).record;
        Report::Ended(Ended::of(&attempt, &attempt.state(), outcome, std::time::Instant::now()))
    }

    /// An engine with `count` messages in flight. With `has_lane` the first of them is in a lane.
    fn shared(count: i64, has_lane: bool) -> std::sync::Arc<Shared> {
        let (shared, _) = Shared::example();
        for id in 1..=count {
            let delivery = HeldDelivery { has_lane: has_lane && id == 1, ..HeldDelivery::example(id) };
            shared.hold(delivery);
        }
        shared
    }

    /// Calls `gather` with the first outcome, sends the others a few milliseconds apart, and returns the size of the
    /// batch.
    async fn gathered(shared: &Shared, outcomes: Vec<Report>, last_batch_at: Option<Instant>) -> usize {
        let (sender, mut reports) = tokio::sync::mpsc::unbounded_channel();
        let mut outcomes = outcomes.into_iter();
        let mut received: Vec<Report> = outcomes.next().into_iter().collect();
        for (outcome, after) in outcomes.zip([1, 6, 11, 16]) {
            let sender = sender.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_millis(after)).await;
                let _ = sender.send(outcome);
            });
        }
        gather(shared, &mut received, &mut reports, last_batch_at).await;
        received.len()
    }

    fn done(count: i64) -> Vec<Report> {
        (1..=count).map(|id| ended(id, Outcome::Done)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_success_waits_for_others_in_flight() {
        assert_eq!(gathered(&shared(2, false), done(2), None).await, 2);
        assert_eq!(gathered(&shared(1, false), done(2), None).await, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_success_soon_after_a_record_waits_though_nothing_else_is_in_flight() {
        assert_eq!(gathered(&shared(1, false), done(4), Some(Instant::now())).await, 4);

        let long_ago = Instant::now().checked_sub(MIN_INTERVAL);
        assert_eq!(gathered(&shared(1, false), done(4), long_ago).await, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_ends_the_wait_of_the_others() {
        let mut outcomes = done(2);
        outcomes.push(ended(3, Outcome::Released { reason: None }));
        outcomes.push(ended(4, Outcome::Done));

        assert_eq!(gathered(&shared(4, false), outcomes, Some(Instant::now())).await, 3);
    }

    #[tokio::test(start_paused = true)]
    async fn success_in_a_lane_waits_only_while_messages_are_prefetched() {
        let shared = shared(2, true);
        assert_eq!(gathered(&shared, done(2), None).await, 1);

        let message = crate::Message::example(3, chrono::Utc::now(), 0);
        shared.capsules[0].accept([crate::worker::shared::slots::Delivery::new(Default::default(), message)]);
        assert_eq!(gathered(&shared, done(3), None).await, 2);
    }

    #[tokio::test]
    async fn full_batch_does_not_wait() {
        assert!(can_wait(&shared(200, false), &[ended(1, Outcome::Done)], EAGER - 2));
        assert!(!can_wait(&shared(200, false), &[ended(1, Outcome::Done)], EAGER - 1));
        // Nothing was received before this, as after a renewal.
        assert!(!can_wait(&shared(3, false), &[], 1));
    }

    #[tokio::test]
    async fn success_waits_while_max_in_flight_has_room_for_another_batch() {
        for (limit, is_waiting) in [(2 + EAGER, true), (1 + EAGER, false)] {
            let shared = shared(2, false);
            lock(&shared.queues[0].setting).max_in_flight = Some(limit);

            assert_eq!(can_wait(&shared, &[ended(1, Outcome::Done)], 0), is_waiting);
        }
    }

    #[tokio::test]
    async fn outcome_that_blocks_other_messages_does_not_wait() {
        let capped = shared(2, false);
        lock(&capped.queues[0].setting).max_in_flight = Some(1);

        assert!(!can_wait(&shared(2, true), &[ended(1, Outcome::Done)], 0));
        assert!(!can_wait(&capped, &[ended(1, Outcome::Done)], 0));
        assert!(!can_wait(&shared(2, false), &[ended(1, Outcome::Released { reason: None })], 0));
    }
}
