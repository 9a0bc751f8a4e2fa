//! The fetcher: when to read, how many, from which place in the line, and how long to wait.
//!
//! It goes in rounds. A round reads each queue whose time has come (`claim.rs`), as far as its capsule has room. How the
//! round went puts the fetcher into a [`State`], which says what it waits for before the next.
//!
//! Senders notify only while the fetcher has announced that it wants them to (`announce.rs`).

pub(crate) mod announce;
pub(crate) mod claim;
pub(crate) mod once;
pub(crate) mod pace;
pub(crate) mod position;
pub(crate) mod reads;
pub(crate) mod rest;
pub(crate) mod sleep;
pub(crate) mod take_in;

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::timeout;

use crate::error::{Error, Result};
use crate::worker::connection::Session;
use crate::worker::fetch::announce::Announcement;
use crate::worker::fetch::claim::Fetched;
use crate::worker::fetch::pace::Pace;
use crate::worker::fetch::reads::QueueReads;
use crate::worker::run::feed;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::{News, WakeReason};

/// How long nothing must have come before the worker sleeps.
const LINGER: Duration = Duration::from_secs(1);
/// The most messages in one read: a bigger one would make the first of them wait.
const MOST_AT_ONCE: usize = 1000;

/// How a round of reads went.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Round {
    pub(crate) found: usize,
    /// Whether some capsule had room for more than it was given.
    any_has_room: bool,
    /// Whether every capsule had.
    all_have_room: bool,
    /// When the next queue is to be read, among those whose capsule has room.
    due: Option<Instant>,
    /// Whether every queue was read from its start, and none had as many messages as were asked for.
    is_drained: bool,
}

/// What the fetcher waits for between two rounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// No capsule has room. It waits for a run that ends, or for outcomes that are recorded.
    Full,
    /// Some capsule has room. It waits for a notification, or for the next poll of a queue (`pace.rs`).
    Awake,
    /// All have room, and nothing has come for a while. It waits for a notification, or for the next message that is
    /// due (`sleep.rs`).
    Asleep,
}

/// The fetcher's loop. Ends when the worker stops; a worker that runs once has its own in `once.rs`.
pub(crate) async fn run(shared: Arc<Shared>) -> Result<()> {
    let mut fetcher = Fetcher::new(shared.clone());
    if shared.settings.is_once {
        return fetcher.run_once().await;
    }
    while !shared.stop.is_cancelled() {
        let round = fetcher.round().await;
        shared.stop.run_until_cancelled(fetcher.wait(round)).await;
    }
    Ok(())
}

pub(crate) struct Fetcher {
    pub(crate) shared: Arc<Shared>,
    pub(crate) session: Session,
    queues: Vec<QueueReads>,
    pub(crate) idle_since: Option<Instant>,
    pub(crate) announcement: Announcement,
    /// The error that a worker that runs once ends with.
    refusal: Option<Error>,
}

impl Fetcher {
    fn new(shared: Arc<Shared>) -> Self {
        let reads = |_| QueueReads { pace: Pace::new(shared.slowdown()), ..QueueReads::default() };
        Self {
            session: Session::new(shared.clone(), "fetch"),
            queues: shared.queues.iter().map(reads).collect(),
            idle_since: None,
            announcement: Announcement::default(),
            refusal: None,
            shared,
        }
    }

    /// Reads for every capsule that has room.
    pub(crate) async fn round(&mut self) -> Round {
        let shared = self.shared.clone();
        if shared.gate.has_suspect() {
            // A suspect runs alone now. Its end wakes this loop.
            return Round::default();
        }
        self.take_news();
        let mut round = Round { is_drained: true, all_have_room: true, ..Round::default() };
        for (place, capsule) in shared.capsules.iter().enumerate() {
            let held = shared.flights().of(&capsule.queues);
            let mut room = capsule.room(held, shared.prefetch_factor(&capsule.queues)).min(MOST_AT_ONCE);
            if room == 0 {
                (round.is_drained, round.all_have_room) = (false, false);
                continue;
            }
            for &queue in &capsule.queues {
                if self.queues[queue].read_due.is_some_and(|due| due > Instant::now()) {
                    round.is_drained = false;
                    continue;
                }
                let Fetched { found, is_drained } = self.read(queue, room).await;
                round.found += found;
                round.is_drained &= is_drained;
                room -= found.min(room);
                if found > 0 {
                    feed(&shared, place);
                }
                if room == 0 || shared.stop.is_cancelled() {
                    break;
                }
            }
            round.all_have_room &= room > 0;
            if room > 0 {
                round.any_has_room = true;
                let now = Instant::now();
                let due = capsule.queues.iter().map(|&queue| self.queues[queue].read_due.unwrap_or(now));
                round.due = due.chain(round.due).min();
            }
        }
        self.announcement.found_ct += round.found as u64;
        if round.found > 0 {
            self.idle_since = None;
        }
        round
    }

    /// Brings forward the reads that the reasons to wake call for.
    fn take_news(&mut self) {
        if self.shared.wake.take(&[WakeReason::Missed, WakeReason::HasNews]) == Some(WakeReason::Missed) {
            self.read_all_from_start();
        }
        for (queue, (served, reads)) in self.shared.queues.iter().zip(&mut self.queues).enumerate() {
            if served.take(News::Behind) {
                reads.rewind();
            }
            if served.take(News::Unblocked) {
                reads.read_due = None;
            }
            if served.take(News::Notified) {
                let due = Instant::now() + reads.pace.notified(self.shared.pollers_of(queue));
                reads.read_due = reads.read_due.map(|read_due| read_due.min(due));
            }
        }
    }

    /// Has the next round read every queue.
    fn read_all(&mut self) {
        for reads in &mut self.queues {
            reads.read_due = None;
        }
    }

    /// Has the next round read every queue, and from its start.
    pub(crate) fn read_all_from_start(&mut self) {
        self.queues.iter_mut().for_each(QueueReads::rewind);
    }

    /// How seldom a queue in which nothing is found may be polled, while the worker is awake.
    fn slowest_poll(&self) -> Duration {
        let slowest = if self.announcement.stands() { pace::NOTIFIED } else { pace::POLLING };
        slowest.mul_f64(self.shared.slowdown()).max(if self.is_idle() {
            pace::CROWDED
        } else {
            Duration::ZERO
        })
    }

    fn is_idle(&self) -> bool {
        self.idle_since.is_some_and(|since| since.elapsed() >= LINGER)
    }

    /// Waits a while if it is the database that is in trouble; tells whether it is.
    pub(crate) async fn waits_out(&mut self, error: &Error) -> bool {
        let Some(wait) = self.session.failed(error) else { return false };
        // A server that crashed may have undone claims, and these messages lie before the read position.
        self.read_all_from_start();
        let _ = self.shared.stop.run_until_cancelled(tokio::time::sleep(wait)).await;
        true
    }

    /// The queues that can be served.
    pub(crate) fn servable(&self) -> Vec<&str> {
        let all = self.shared.queues.iter().zip(&self.queues);
        all.filter(|(_, reads)| !reads.trouble.is_reported).map(|(served, _)| served.name.as_str()).collect()
    }

    /// How long until the first queue whose last read failed is tried again.
    pub(crate) fn retry_in(&self) -> Option<Duration> {
        self.queues.iter().filter_map(QueueReads::retry_in).min()
    }

    /// Waits until a read is worth while.
    async fn wait(&mut self, round: Round) {
        // The announcement comes after the round, so that it does not delay the messages that woke the worker.
        if self.keep_announcement(round.all_have_room).await {
            return self.read_all();
        }
        match self.state_after(round) {
            State::Full => self.wait_for_room().await,
            State::Awake => self.wait_for_poll(round).await,
            State::Asleep => self.sleep().await,
        }
    }

    fn state_after(&mut self, round: Round) -> State {
        if !round.any_has_room {
            return State::Full;
        }
        if round.found == 0 {
            self.idle_since.get_or_insert_with(Instant::now);
        }
        if self.is_idle() && round.all_have_room && self.may_announce() {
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
            self.read_all_from_start();
        }
    }
}
