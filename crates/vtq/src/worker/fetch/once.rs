//! The fetcher's loop in a worker that runs once. It never sleeps.

use std::time::{Duration, Instant};

use crate::error::Result;
use crate::worker::fetch::fetcher::Fetcher;
use crate::worker::fetch::sleep;

/// The worker waits for a message that is due within this time.
const DUE_WITHIN: Duration = Duration::from_millis(100);
/// How long it waits for such messages at the most. One that is due and yet not handed out is locked by another session.
const LONGEST_WAIT: Duration = Duration::from_secs(5);

/// Reads until nothing is left, a queue cannot be read, or the worker stops.
pub(super) async fn run(mut fetcher: Fetcher<'_>) -> Result<()> {
    let shared = fetcher.shared;
    let mut empty_since = None;
    while !shared.stop.is_cancelled() {
        // A run that ends may make another message due. So the last round is one that began when nothing was running.
        let may_be_last = shared.flights().len() == 0;
        if may_be_last {
            // Otherwise each queue waits for its own time, and they are seldom due together.
            fetcher.rewind();
        }
        let round = fetcher.round().await;
        if let Some(error) = fetcher.permanent_error.take() {
            return Err(error);
        }
        match empty_since {
            _ if !may_be_last || round.found > 0 || !round.is_drained => empty_since = None,
            None => empty_since = Some(Instant::now()),
            Some(since) if since.elapsed() >= LONGEST_WAIT || is_nothing_due(&mut fetcher).await => {
                break;
            }
            Some(_) => {}
        }
        if !sleep::update_announcement(&mut fetcher, round.all_have_room).await {
            fetcher.wait_after(round).await;
        }
    }
    Ok(())
}

/// Asks the database whether a message is due. An empty round does not prove that none is: it may have swept away what
/// other messages waited for, or met another session's read of a limited queue; and one read does not admit to every lane.
async fn is_nothing_due(fetcher: &mut Fetcher<'_>) -> bool {
    let outlook = sleep::announce(fetcher, Duration::ZERO).await;
    outlook.is_some_and(|outlook| outlook.due_in.is_none_or(|due| due > DUE_WITHIN))
}
