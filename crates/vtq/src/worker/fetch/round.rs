//! A round: each queue whose time has come is read, as far as its capsule has room. All reads share one connection.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::connect::NamingClient;
use crate::error::{Error, Result};
use crate::worker::connection::Session;
use crate::worker::fetch::pace::Polling;
use crate::worker::fetch::reader::{Fetched, Reader};
use crate::worker::run::feed;
use crate::worker::shared::state::Shared;
use crate::worker::shared::wake::WakeReason;

/// The most messages in one read: a bigger one would make the first of them wait.
const MOST_AT_ONCE: usize = 1000;

/// How a round went.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Round {
    pub(super) found: usize,
    /// Whether some capsule had room for more than it was given.
    pub(super) any_has_room: bool,
    /// Whether every capsule had.
    pub(super) all_have_room: bool,
    /// When the next queue is to be read, among those whose capsule has room.
    pub(super) due: Option<Instant>,
    /// Whether every queue was read from its start, and none had as many messages as were asked for.
    pub(super) is_drained: bool,
}

/// A [`Reader`] for each queue, and their connection.
pub(super) struct Readers<'a> {
    shared: &'a Arc<Shared>,
    pub(super) session: Session,
    readers: Vec<Reader<'a>>,
    /// The last error that waiting cannot mend.
    permanent_error: Option<Error>,
}

impl<'a> Readers<'a> {
    pub(super) fn new(shared: &'a Arc<Shared>) -> Self {
        Self {
            shared,
            session: Session::new(shared.clone(), "fetch"),
            readers: (0..shared.queues.len()).map(|queue| Reader::new(shared, queue)).collect(),
            permanent_error: None,
        }
    }

    /// Reads for every capsule that has room.
    pub(super) async fn round(&mut self, polling: Polling) -> Round {
        if self.shared.gate.has_suspect() {
            // A suspect runs alone now. Its end wakes the fetcher.
            return Round::default();
        }
        if self.shared.wake.take(&[WakeReason::Missed, WakeReason::HasNews]) == Some(WakeReason::Missed) {
            self.rewind();
        }
        self.readers.iter_mut().for_each(Reader::take_news);
        let mut round = Round { is_drained: true, all_have_room: true, ..Round::default() };
        for capsule in 0..self.shared.capsules.len() {
            self.fill(capsule, polling, &mut round).await;
        }
        round
    }

    /// Reads the queues of a capsule in their order, until it has no room left.
    async fn fill(&mut self, capsule: usize, polling: Polling, round: &mut Round) {
        let shared = self.shared;
        let slots = &shared.capsules[capsule];
        let held = shared.flights().of(&slots.queues);
        let mut room = slots.room(held, shared.prefetch_factor(&slots.queues)).min(MOST_AT_ONCE);
        for &queue in &slots.queues {
            if room == 0 || shared.stop.is_cancelled() {
                round.is_drained = false;
                break;
            }
            let Fetched { found, is_drained } = self.read(queue, room, polling).await.unwrap_or_default();
            round.found += found;
            round.is_drained &= is_drained;
            room -= found.min(room);
            if found > 0 {
                feed(shared, capsule);
            }
        }
        round.all_have_room &= room > 0;
        if room > 0 {
            round.any_has_room = true;
            round.due = slots.queues.iter().map(|&queue| self.readers[queue].due()).chain(round.due).min();
        }
    }

    /// Reads one queue and sweeps it, as far as either is due. `None`: it was not read.
    async fn read(&mut self, queue: usize, room: usize, polling: Polling) -> Option<Fetched> {
        if self.readers[queue].due() > Instant::now() {
            return None;
        }
        let client = self.connect().await?;
        let fetched = match self.readers[queue].read(&mut self.session, &client, room, polling).await {
            Ok(fetched) => fetched?,
            Err(error) => {
                self.back_off(queue, error).await;
                return None;
            }
        };
        if self.readers[queue].is_sweep_due(fetched)
            && let Some(client) = self.connect().await
            && let Err(error) = self.readers[queue].sweep(&self.session, &client).await
        {
            self.back_off(queue, error).await;
        }
        Some(fetched)
    }

    /// Returns the connection. If this process was cut off, or stood still, for so long that leases may have lapsed, each
    /// reader learns of it first.
    async fn connect(&mut self) -> Option<Arc<NamingClient>> {
        let client = self.session.client(&self.shared.stop).await?;
        let absences = [self.session.take_absence(), self.shared.standstills.take(self.shared.half_lease())];
        if let Some(since) = absences.into_iter().flatten().max_by_key(|since| since.elapsed()) {
            self.readers.iter_mut().for_each(|reader| reader.note_absence(since));
        }
        Some(client)
    }

    /// An error of the database holds up all queues, an error of one queue only that one.
    async fn back_off(&mut self, queue: usize, error: Error) {
        if !self.wait_if_outage(&error).await && self.readers[queue].note_error(&error) {
            self.keep_if_permanent(error);
        }
    }

    /// Waits a while if the error says that the database is away; returns whether it does.
    pub(super) async fn wait_if_outage(&mut self, error: &Error) -> bool {
        let Some(wait) = self.session.failed(error) else { return false };
        // A server that crashed may have undone claims, and these messages lie before the read position.
        self.rewind();
        self.shared.stop.run_until_cancelled(tokio::time::sleep(wait)).await;
        true
    }

    pub(super) fn keep_if_permanent(&mut self, error: Error) {
        if !error.is_retryable() {
            self.permanent_error = Some(error);
        }
    }

    /// Fails if there was an error that waiting cannot mend. A worker that runs once ends with it; any other tries on.
    pub(super) fn check(&mut self) -> Result<()> {
        self.permanent_error.take().map_or(Ok(()), Err)
    }

    /// The queues that can be served.
    pub(super) fn servable(&self) -> Vec<&'a str> {
        self.readers.iter().filter_map(Reader::name_if_servable).collect()
    }

    /// How long until the first queue whose last read failed is tried again.
    pub(super) fn retry_in(&self) -> Option<Duration> {
        self.readers.iter().filter_map(Reader::retry_in).min()
    }

    /// Has the next round read every queue.
    pub(super) fn make_due(&mut self) {
        self.readers.iter_mut().for_each(Reader::make_due);
    }

    /// Has the next round read every queue, and from its start.
    pub(super) fn rewind(&mut self) {
        self.readers.iter_mut().for_each(Reader::rewind);
    }

    /// Forgets how often messages came.
    pub(super) fn reset_pace(&mut self) {
        self.readers.iter_mut().for_each(Reader::reset_pace);
    }

    /// Has all queues polled at the slowest pace, each at another time.
    pub(super) fn spread_polls(&mut self, polling: Polling) {
        self.readers.iter_mut().for_each(|reader| reader.poll_slowly(polling));
    }
}
