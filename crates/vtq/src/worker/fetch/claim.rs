//! One read of one queue: what has to be done before it, the claim, and what follows from its answer.

use std::time::{Duration, Instant};

use crate::connect::NamingClient;
use crate::error::{Error, Result};
use crate::queue::read::{self, Claimed, ReadOptions};
use crate::queue::{dead_letter, settle};
use crate::worker::event::WorkerEvent;
use crate::worker::fetch::Fetcher;
use crate::worker::fetch::position::{ReadFrom, ReadResult};
use crate::worker::fetch::rest::Trial;
use crate::worker::shared::moment::Moment;
use crate::worker::shared::mutex::lock;

const LEAST_BETWEEN_SWEEPS: Duration = Duration::from_secs(1);
const MOST_BETWEEN_SWEEPS: Duration = Duration::from_secs(10);
/// The least time between two sweeps that will most likely find nothing.
const BETWEEN_SPARE_SWEEPS: Duration = Duration::from_secs(120);
/// How long a quick claim waits for a row. Most claims are quick, which costs the server less: see `sql/read.sql`.
const SHORT_LOCK_WAIT: &str = "50ms";
/// Half of the time that `vtq._renew_lapsed` gives to a lease.
const SLOW_RENEWAL: Duration = Duration::from_secs(5);

/// What a read of one queue came to; nothing where it could not be read.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Fetched {
    pub(super) found: usize,
    /// Whether the queue was read from its start, and had fewer messages than were asked for.
    pub(super) is_drained: bool,
}

impl Fetcher {
    /// Reads one queue, and sweeps it when that is due.
    pub(super) async fn read(&mut self, queue: usize, room: usize) -> Fetched {
        if let Some(next_try) = self.queues[queue].trouble.waits_until().or_else(|| self.rests_until(queue)) {
            self.queues[queue].read_due = Some(next_try);
            return Fetched::default();
        }
        let stop = self.shared.stop.clone();
        let Some(client) = self.session.client(&stop).await else { return Fetched::default() };
        let claimed = match self.renew_lapsed(queue, &client).await {
            Ok(()) => self.claim(queue, room, &client).await,
            Err(error) => Err(error),
        };
        match claimed {
            Ok(Some(fetched)) => {
                // A read from the start that found fewer messages than it asked for has swept already, in SQL, unless
                // the queue is paused or its limit is reached.
                let later = if fetched.is_drained { BETWEEN_SPARE_SWEEPS } else { Duration::ZERO };
                self.sweep(queue, later).await;
                fetched
            }
            Ok(None) => Fetched::default(),
            Err(error) => {
                self.trouble(queue, error).await;
                Fetched::default()
            }
        }
    }

    /// Claims messages, from the read position or from further back when that is due, and takes them in. Answers nothing
    /// where a suspect has its turn or another session a lock: then it is to be tried again.
    async fn claim(&mut self, queue: usize, room: usize, client: &NamingClient) -> Result<Option<Fetched>> {
        let shared = self.shared.clone();
        let levels = lock(&shared.queues[queue].setting).priorities.clone();
        let reads = &mut self.queues[queue];
        reads.set_levels(levels);
        let read_from = reads.lookback.next(Instant::now());
        let usual = read_from.positions(&reads.positions);
        let trial = self.trial(queue, room, client).await?;
        let is_trial = trial.is_some();
        let Trial { positions, qty } = trial.unwrap_or(Trial { positions: usual, qty: room });
        let reads = &mut self.queues[queue];
        let qty = if reads.has_suspects { 1 } else { qty };
        let _claiming = shared.claiming.lock().await;
        // A suspect may have got its turn since the round began. It does not wait for a claim that begins now.
        if shared.gate.has_suspect() {
            return Ok(None);
        }
        // These times are taken only once there is a connection: an outage counts neither for the read nor for the
        // leases.
        let (asked_at, leased_at) = (Instant::now(), Moment::now());
        *lock(&shared.last_claim) = Some(asked_at);
        let waits_for_locks = std::mem::take(&mut reads.waits_for_locks);
        let options = ReadOptions::new().qty(qty).visibility_timeout(shared.visibility_timeout(queue));
        let (name, lock_timeout) =
            (&shared.queues[queue].name, (!waits_for_locks).then_some(SHORT_LOCK_WAIT));
        let claim = read::claim(client, name, &options, positions.as_ref(), shared.holder(), lock_timeout);
        let messages = match self.session.bounded("read", claim).await {
            Err(error) if error.is_lock_timeout() && !waits_for_locks => {
                self.queues[queue].gave_up_on_a_lock();
                return Ok(None);
            }
            messages => messages?,
        };
        self.session.worked();
        let found = messages.len();
        if is_trial {
            self.note_trial(queue, &messages);
        } else {
            self.plan_next_read(queue, read_from, qty, &messages, asked_at);
        }
        self.take_in(queue, messages, leased_at);
        Ok(Some(Fetched { found, is_drained: read_from == ReadFrom::Start && found < qty && !is_trial }))
    }

    /// After an outage, lengthens the leases that lapsed meanwhile, so that workers have time to come back for what
    /// they hold: see `sql/settle/late.sql`.
    async fn renew_lapsed(&mut self, queue: usize, client: &NamingClient) -> Result<()> {
        self.note_absence();
        let Some(since) = self.queues[queue].lapsed_since(self.shared.half_lease()) else { return Ok(()) };
        let (name, holder) = (&self.shared.queues[queue].name, self.shared.holder());
        // If the commit waited long for a standby, the renewed leases may be about to lapse: they are renewed once more.
        for _ in 0..2 {
            let began = Instant::now();
            let renewal = settle::renew_lapsed(client, name, since.elapsed(), holder);
            self.session.bounded("renew leases", renewal).await?;
            if began.elapsed() < SLOW_RENEWAL {
                break;
            }
        }
        let reads = &mut self.queues[queue];
        (reads.away_since, reads.trouble.since) = (None, reads.trouble.since.map(|_| Moment::now()));
        Ok(())
    }

    /// Takes note for every queue if this process was cut off, or stood still, for so long that leases may have lapsed.
    fn note_absence(&mut self) {
        let absences = [self.session.take_absence(), self.shared.standstills.take(self.shared.half_lease())];
        if let Some(since) = absences.into_iter().flatten().max_by_key(|since| since.elapsed()) {
            for reads in &mut self.queues {
                reads.away_since.get_or_insert(since);
            }
        }
    }

    /// Takes note of how a read went, which decides on the next one.
    fn plan_next_read(
        &mut self,
        queue: usize,
        read_from: ReadFrom,
        qty: usize,
        claimed: &[Claimed],
        asked_at: Instant,
    ) {
        let (slowest, pollers) = (self.slowest_poll(), self.shared.pollers_of(queue));
        let reads = &mut self.queues[queue];
        let is_full = claimed.len() == qty;
        let result = match is_full {
            false => ReadResult::Short,
            true if reads.is_before_its_position(claimed) => ReadResult::Behind,
            true => ReadResult::Full,
        };
        // The upper bound is far more workers than ever serve a queue. It keeps a wrong number in the database from
        // causing an overflow.
        let took = asked_at.elapsed() * self.shared.workers_of(queue).clamp(1, 1000);
        reads.lookback.note(read_from, result, Instant::now(), took);
        if !claimed.is_empty() {
            reads.pace.found(claimed.len(), is_full, self.announcement.stands());
        } else if reads.pace.found_nothing(slowest) && read_from == ReadFrom::Position {
            // What was sent may have committed after a later message, and then lies before the read position.
            reads.lookback.step_back();
            reads.read_due = None;
            return;
        }
        reads.read_due = (!is_full).then(|| Instant::now() + reads.pace.poll(pollers));
    }

    /// Sweeps the queue once that is overdue by `later`. The reads of a busy queue never sweep.
    async fn sweep(&mut self, queue: usize, later: Duration) {
        if self.queues[queue].sweep_due.is_some_and(|due| due + later > Instant::now()) {
            return;
        }
        let shared = self.shared.clone();
        let Some(client) = self.session.client(&shared.stop).await else { return };
        self.note_absence();
        if self.queues[queue].lapsed_since(shared.half_lease()).is_some() {
            // Leases that lapsed meanwhile still belong to their workers: the next read lengthens them before anything
            // else.
            return;
        }
        let now = Instant::now();
        let name = &shared.queues[queue].name;
        let swept = self.session.bounded("sweep", dead_letter::sweep(&*client, name, 1000)).await;
        let took = now.elapsed();
        // All workers that take turns may together spend a hundredth of the time on the sweeps of all queues.
        let pollers = shared.pollers_of(queue);
        let wait = (took * 100 * pollers * shared.queues.len() as u32)
            .clamp(LEAST_BETWEEN_SWEEPS * pollers, MOST_BETWEEN_SWEEPS);
        self.queues[queue].sweep_due = Some(Instant::now() + wait);
        match swept {
            Ok(swept) if swept.dead > 0 => {
                shared.events.emit(WorkerEvent::Swept { queue: name.clone(), dead: swept.dead });
            }
            Ok(_) => {}
            Err(error) => self.trouble(queue, error).await,
        }
    }

    /// Waits before the next try. An error of the queue, not of the database, holds up this queue alone.
    async fn trouble(&mut self, queue: usize, error: Error) {
        if self.waits_out(&error).await {
            return;
        }
        let reads = &mut self.queues[queue];
        let lasts = reads.trouble.note(&self.shared, queue, &error);
        reads.read_due = reads.trouble.retry_at;
        if lasts {
            self.refuse(error);
        }
    }
}
