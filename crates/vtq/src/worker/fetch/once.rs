//! The fetcher's loop in a worker that runs once. It never sleeps.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crate::error::Result;
use crate::worker::fetch::fetcher::Fetcher;

/// The worker waits for a message that is due within this time.
const DUE_WITHIN: Duration = Duration::from_millis(100);
/// The longest total wait for such messages. A message that is due but never returned is locked by another session.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// Reads until nothing is left, a queue cannot be read, or the worker stops.
pub(super) async fn run(mut fetcher: Fetcher<'_>) -> Result<()> {
    let shared = fetcher.shared;
    let mut empty_since = None;
    while !shared.stop.is_cancelled() {
        // A finished attempt may make another message due, so the last round must begin when nothing is running.
        let may_be_last = shared.deliveries().is_idle();
        if may_be_last {
            fetcher.distrust();
            shared.queues.is_stale.store(true, Ordering::SeqCst);
        }
        let found = fetcher.round().await;
        if let Some(error) = fetcher.permanent_error.take() {
            return Err(error);
        }
        // One empty round is not enough: its sweep may have unblocked other messages.
        let is_empty = may_be_last && found == Some(0) && fetcher.planner.all_have_room();
        let is_nothing_due = !fetcher.planner.has_message_by(Instant::now() + DUE_WITHIN);
        match empty_since {
            _ if !is_empty => empty_since = None,
            None => empty_since = Some(Instant::now()),
            Some(since) if since.elapsed() >= LONGEST_WAIT || is_nothing_due => {
                break;
            }
            Some(_) => {}
        }
        if !(is_empty && is_nothing_due) {
            fetcher.wait_for_round().await;
        }
    }
    Ok(())
}
