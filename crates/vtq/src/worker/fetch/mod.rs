//! The fetcher: a loop that reads the queues in rounds, and waits in between.
//!
//! This file decides *when* the next round comes. The outcome of a round puts the fetcher into a [`State`], which says what
//! it waits for. The files below it each answer one more question:
//!
//! | file | question |
//! |---|---|
//! | `announce.rs` | Should senders notify this worker, or is polling cheaper? |
//! | `round.rs` | Which queues are read in a round, and for how many messages? |
//! | `reader.rs` | Which statements does a read of one queue take? |
//! | `position.rs` | Where in the line does that read begin? |
//! | `pace.rs` | When is the queue polled again? |
//! | `take_in.rs` | How do the messages get to the slots? |

mod announce;
mod pace;
mod position;
mod reader;
mod round;
mod take_in;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::timeout;

use crate::error::Result;
use crate::worker::event::WorkerEvent;
use crate::worker::fetch::announce::{Announced, Announcement, DEAF_POLL, HEARING_POLL};
use crate::worker::fetch::pace::Polling;
use crate::worker::fetch::round::{Readers, Round};
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

/// How long nothing must have come before the worker sleeps.
const LINGER: Duration = Duration::from_secs(1);
/// How long it sleeps while a transaction that has written to a queue is open: what that sent earlier brings no notification.
const OPEN_SEND_POLL: Duration = Duration::from_millis(50);
const SHORTEST_SLEEP: Duration = Duration::from_millis(5);
/// A worker that runs once waits for a message that is due within this time.
const ONCE_DUE_WITHIN: Duration = Duration::from_millis(100);
/// How long it waits for such messages at the most. One that is due and yet not handed out is locked by another session.
const ONCE_LONGEST_WAIT: Duration = Duration::from_secs(5);

/// What the fetcher waits for between two rounds.
///
/// ```text
///        a run ends            nothing for a second
/// Full ─────────────► Awake ────────────────────────► Asleep ──┐ the slowest poll
///      ◄─────────────       ◄────────────────────────        ◄─┘ finds nothing
///       no room left         notified, or a message due
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// No capsule has room. It waits for a run that ends, or for outcomes that are recorded.
    Full,
    /// Some capsule has room. It waits for a notification, or for the next poll of a queue.
    Awake,
    /// All have room, and nothing has come for a while. It waits for a notification, or for the next message that is due.
    Asleep,
}

/// The fetcher's loop. Ends when the worker stops.
pub(crate) async fn run(shared: Arc<Shared>) -> Result<()> {
    let mut fetcher = Fetcher {
        shared: &shared,
        readers: Readers::new(&shared),
        announcement: Announcement::new(&shared),
        idle_since: None,
    };
    if shared.settings.is_once {
        return fetcher.run_once().await;
    }
    while !shared.stop.is_cancelled() {
        let round = fetcher.round().await;
        shared.stop.run_until_cancelled(fetcher.wait(round)).await;
    }
    Ok(())
}

struct Fetcher<'a> {
    shared: &'a Shared,
    readers: Readers<'a>,
    announcement: Announcement<'a>,
    /// Since when rounds have had room and found nothing.
    idle_since: Option<Instant>,
}

impl Fetcher<'_> {
    async fn round(&mut self) -> Round {
        let round = self.readers.round(self.polling()).await;
        self.announcement.count_messages(round.found);
        if round.found > 0 {
            self.idle_since = None;
        }
        round
    }

    fn polling(&self) -> Polling {
        Polling::new(self.announcement.stands(), self.is_idle(), self.shared.slowdown())
    }

    fn is_idle(&self) -> bool {
        self.idle_since.is_some_and(|since| since.elapsed() >= LINGER)
    }

    /// Waits until a read is worth while.
    async fn wait(&mut self, round: Round) {
        // The announcement comes after the round, so that it does not delay the messages that woke the worker.
        if self.announcement.review(&mut self.readers, round.all_have_room).await {
            return self.readers.make_due();
        }
        match self.state_after(round) {
            State::Full => self.wait_for_room().await,
            State::Awake => self.wait_for_poll(round).await,
            // One sleep follows the other at once, so that an idle worker runs few statements.
            State::Asleep => while self.sleep().await == State::Asleep {},
        }
    }

    fn state_after(&mut self, round: Round) -> State {
        if !round.any_has_room {
            return State::Full;
        }
        if round.found == 0 {
            self.idle_since.get_or_insert_with(Instant::now);
        }
        if self.is_idle() && round.all_have_room && self.announcement.is_allowed() {
            State::Asleep
        } else {
            State::Awake
        }
    }

    async fn wait_for_room(&self) {
        // Notifications are counted meanwhile, for senders pay for them whether this worker has room or not.
        let limit = if self.announcement.stands() { announce::COUNTED_FOR } else { Duration::MAX };
        let _ = timeout(limit, self.shared.wake.wait(WakeReason::TO_HAVE_ROOM)).await;
    }

    async fn wait_for_poll(&mut self, round: Round) {
        let wait = round.due.map_or(Duration::ZERO, |due| due.saturating_duration_since(Instant::now()));
        if wait.is_zero() {
            // A timer would take up to a millisecond, however short it is.
            return tokio::task::yield_now().await;
        }
        let reasons = if round.all_have_room { WakeReason::TO_READ_WITH_ROOM } else { WakeReason::TO_READ };
        if timeout(wait, self.shared.wake.wait(reasons)).await == Ok(WakeReason::Missed) {
            self.readers.rewind();
        }
    }

    /// Announces the sleep, reads once more, and sleeps. Returns the state that follows.
    async fn sleep(&mut self) -> State {
        let shared = self.shared;
        let default_poll = if shared.is_hearing() { HEARING_POLL } else { DEAF_POLL };
        let slowest = shared.settings.slowest_poll.unwrap_or(default_poll);
        let announced_ct = self.readers.servable().len();
        let announced = self.announcement.make(&mut self.readers, slowest).await;
        let Some(announced) = announced else { return State::Awake };

        // This round finds what was sent before the announcement, and what the outcomes recorded so far have made due.
        let _ = shared.wake.take(&[WakeReason::Recorded]);
        self.readers.rewind();
        if self.round().await.found > 0 {
            return State::Awake;
        }
        if self.readers.servable().len() > announced_ct {
            // A queue has recovered, and the announcement does not name it yet.
            return State::Asleep;
        }
        self.wait_for_news(announced, slowest).await
    }

    /// Waits for a notification, the next due time, or the slowest poll. Returns the state that follows.
    async fn wait_for_news(
        &mut self,
        Announced { due_in, is_written }: Announced,
        slowest: Duration,
    ) -> State {
        self.shared.events.emit(WorkerEvent::Asleep);
        let poll = if is_written { OPEN_SEND_POLL } else { slowest };
        let due = [due_in, self.readers.retry_in()].into_iter().flatten().min();
        let length = due.map_or(poll, |due| due.clamp(SHORTEST_SLEEP, poll));
        let reason = timeout(length, self.shared.wake.wait(WakeReason::TO_WAKE_UP)).await.ok();
        self.readers.rewind();
        if reason.is_none() && due_in.is_none_or(|due| due > length) {
            return State::Asleep;
        }
        self.idle_since = None;
        match reason {
            // The queue that has news is not to wait for reads of all the others.
            Some(WakeReason::HasNews) => self.readers.spread_polls(self.polling()),
            _ => self.readers.reset_pace(),
        }
        State::Awake
    }

    /// The loop of a worker that runs once: until nothing is left, a queue cannot be read, or the worker stops.
    async fn run_once(&mut self) -> Result<()> {
        let mut empty_since = None;
        while !self.shared.stop.is_cancelled() {
            // A run that ends may make another message due. So the last round is one that began when nothing was running.
            let may_be_last = self.shared.flights().len() == 0;
            if may_be_last {
                // Otherwise each queue waits for its own time, and they are seldom due together.
                self.readers.rewind();
            }
            let round = self.round().await;
            self.readers.check()?;
            match empty_since {
                _ if !may_be_last || round.found > 0 || !round.is_drained => empty_since = None,
                None => empty_since = Some(Instant::now()),
                Some(since) if since.elapsed() >= ONCE_LONGEST_WAIT || self.is_nothing_due().await => break,
                Some(_) => {}
            }
            self.shared.stop.run_until_cancelled(self.wait(round)).await;
        }
        Ok(())
    }

    /// Asks the database whether a message is due. An empty round does not prove that none is: it may have swept away what
    /// other messages waited for, or met another session's read of a limited queue; and one read does not admit to every lane.
    async fn is_nothing_due(&mut self) -> bool {
        let answer = self.announcement.make(&mut self.readers, Duration::ZERO).await;
        answer.is_some_and(|answer| answer.due_in.is_none_or(|due| due > ONCE_DUE_WITHIN))
    }
}
