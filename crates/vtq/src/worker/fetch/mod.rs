//! The fetcher: a loop that reads the queues in rounds, and waits in between.
//!
//! | after a round in which | it waits for |
//! |---|---|
//! | no capsule had room left | a run that ends |
//! | there was room | a notification, or the next poll |
//! | nothing has come for a second | nothing: it announces a sleep, and reads once more |
//! | that last read found nothing | a notification, or the next message that is due |
//!
//! This file has the loop. Each of the others answers one question:
//!
//! | file | question |
//! |---|---|
//! | `fetcher.rs` | Which queues are read in a round, and for how many messages? |
//! | `reader.rs` | Which statements does a read of one queue take? |
//! | `take_in.rs` | How do the messages get to the slots? |
//! | `plan.rs` | When is the queue read again (`pace.rs`), and where in the line (`position.rs`)? |
//! | `sweep.rs` | When is it swept? |
//! | `announce.rs` | Should senders notify this worker, or is polling cheaper? |
//! | `sleep.rs` | How does it sleep without missing a message? |

mod announce;
mod fetcher;
mod pace;
mod plan;
mod position;
mod reader;
mod sleep;
mod sweep;
mod take_in;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::timeout;

use crate::error::Result;
use crate::worker::fetch::fetcher::{Fetcher, Round};
use crate::worker::fetch::plan::Plan;
use crate::worker::fetch::sleep::Outlook;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason::{HasNews, Missed, Recorded, SlotFree};

/// A worker that runs once waits for a message that is due within this time.
const ONCE_DUE_WITHIN: Duration = Duration::from_millis(100);
/// How long it waits for such messages at the most. One that is due and yet not handed out is locked by another session.
const ONCE_LONGEST_WAIT: Duration = Duration::from_secs(5);

/// What a round is run for.
#[derive(Debug, Clone, Copy)]
enum State {
    Awake,
    /// A sleep is announced. It begins if this round finds nothing.
    FallingAsleep(Outlook),
}

/// The fetcher's loop. Ends when the worker stops.
pub(crate) async fn run(shared: Arc<Shared>) -> Result<()> {
    let mut fetcher = Fetcher::new(&shared);
    if shared.settings.is_once {
        return run_once(fetcher).await;
    }
    let mut state = State::Awake;
    while !shared.stop.is_cancelled() {
        let round = fetcher.round().await;
        state = shared.stop.run_until_cancelled(wait(&mut fetcher, state, round)).await.unwrap_or(state);
    }
    Ok(())
}

/// Waits until another round is worth while, and returns the state in which that runs.
async fn wait(fetcher: &mut Fetcher<'_>, state: State, round: Round) -> State {
    if let State::FallingAsleep(outlook) = state
        && round.found == 0
    {
        let has_work = sleep::sleep(fetcher, outlook).await;
        // One sleep follows the other at once, so that an idle worker runs few statements.
        return if has_work { State::Awake } else { fall_asleep(fetcher).await };
    }
    // The announcement comes after the round, so that it does not delay the messages that woke the worker.
    if sleep::update_announcement(fetcher, round.all_have_room).await {
        // Messages may have been sent meanwhile for which no notification comes.
        fetcher.plans().for_each(Plan::make_due);
    } else if !round.any_has_room {
        wait_for_room(fetcher).await;
    } else if round.all_have_room && fetcher.is_idle() && fetcher.announcement.is_allowed() {
        return fall_asleep(fetcher).await;
    } else {
        wait_for_poll(fetcher, round).await;
    }
    State::Awake
}

async fn fall_asleep(fetcher: &mut Fetcher<'_>) -> State {
    sleep::prepare(fetcher).await.map_or(State::Awake, State::FallingAsleep)
}

/// Waits for a run that ends, or for outcomes to be recorded, since too many unrecorded ones leave no room either.
async fn wait_for_room(fetcher: &Fetcher<'_>) {
    // Notifications are counted meanwhile, for senders pay for them whether this worker has room or not.
    let limit = if fetcher.announcement.stands() { announce::COUNTED_FOR } else { Duration::MAX };
    let _ = timeout(limit, fetcher.shared.wake.wait(&[SlotFree, Recorded])).await;
}

/// Waits for a notification, for the next poll of a queue, or for room in a capsule that has none.
async fn wait_for_poll(fetcher: &mut Fetcher<'_>, round: Round) {
    let wait = round.due.map_or(Duration::ZERO, |due| due.saturating_duration_since(Instant::now()));
    if wait.is_zero() {
        // A timer would take up to a millisecond, however short it is.
        return tokio::task::yield_now().await;
    }
    let reasons: &[_] =
        if round.all_have_room { &[Missed, HasNews] } else { &[Missed, HasNews, SlotFree, Recorded] };
    if timeout(wait, fetcher.shared.wake.wait(reasons)).await == Ok(Missed) {
        fetcher.rewind();
    }
}

/// The loop of a worker that runs once: until nothing is left, a queue cannot be read, or the worker stops.
async fn run_once(mut fetcher: Fetcher<'_>) -> Result<()> {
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
            Some(since) if since.elapsed() >= ONCE_LONGEST_WAIT || is_nothing_due(&mut fetcher).await => {
                break;
            }
            Some(_) => {}
        }
        shared.stop.run_until_cancelled(wait(&mut fetcher, State::Awake, round)).await;
    }
    Ok(())
}

/// Asks the database whether a message is due. An empty round does not prove that none is: it may have swept away what
/// other messages waited for, or met another session's read of a limited queue; and one read does not admit to every lane.
async fn is_nothing_due(fetcher: &mut Fetcher<'_>) -> bool {
    let outlook = sleep::announce(fetcher, Duration::ZERO).await;
    outlook.is_some_and(|outlook| outlook.due_in.is_none_or(|due| due > ONCE_DUE_WITHIN))
}
