//! Reads one queue: the claim, and the statements that must precede it.

use std::time::{Duration, Instant};

use crate::client::CachingClient;
use crate::error::{Error, Result};
use crate::queue::outlook::Upcoming;
use crate::queue::read::{self, Claim, ClaimForm, ClaimTerms, Claimed, Positions, ReadOptions};
use crate::queue::settle;
use crate::sql::param::Params;
use crate::sql::{self, call};
use crate::worker::backoff::QueueBackoff;
use crate::worker::connection::Session;
use crate::worker::fetch::accept::accept;
use crate::worker::fetch::lookahead::{Leases, Lookahead};
use crate::worker::fetch::planner::{Read, ReadReport, Remainder};
use crate::worker::fetch::position::{Cursor, Lookback, ReadFrom};
use crate::worker::fetch::probe::{Allowance, Prober};
use crate::worker::fetch::sweep::Sweeper;
use crate::worker::mutex::lock;
use crate::worker::shared::breaker::Permit;
use crate::worker::shared::moment::Moment;
use crate::worker::shared::served::ServedQueue;
use crate::worker::shared::state::Shared;
use crate::worker::stall::{Statement, longest_claim_delay};

/// How long to use plain reads for a queue that lacks its quick claim, before trying the quick claim again.
const WITHOUT_QUICK_CLAIM: Duration = Duration::from_secs(60);
/// The longest time between the probes of a locked table.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// The parameters of a claim.
struct Request {
    positions: Option<Positions>,
    qty: usize,
    kind: ReadKind,
}

/// How a claim's positions were chosen.
#[derive(Clone, Copy, PartialEq)]
enum ReadKind {
    Planned(ReadFrom),
    /// The circuit breaker is open.
    Permitted(Permit),
}

/// Reads one queue.
pub(super) struct Reader<'a> {
    shared: &'a Shared,
    queue: usize,
    served: &'a ServedQueue,
    cursor: Cursor,
    lookback: Lookback,
    lookahead: Lookahead,
    pub(super) sweeper: Sweeper,
    pub(super) prober: Prober<'a>,
    backoff: QueueBackoff,
    /// The start of an outage or suspension in which leases may have expired. They are renewed before the next claim.
    unavailable_since: Option<Moment>,
    /// Whether the last claim returned a suspect. Suspects run one at a time, so the next claim asks for only one message.
    has_suspects: bool,
    /// When the queue's quick claim or front sequence was last found missing. That happens if another role owns the
    /// queue's functions and has not rebuilt them since an upgrade.
    lacked_quick_claim: Option<Instant>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(shared: &'a Shared, queue: usize) -> Self {
        Self {
            shared,
            queue,
            served: &shared.queues[queue],
            cursor: Cursor::default(),
            lookback: Lookback::default(),
            lookahead: Lookahead::default(),
            sweeper: Sweeper::default(),
            prober: Prober::new(shared, queue),
            backoff: QueueBackoff::default(),
            unavailable_since: None,
            has_suspects: false,
            lacked_quick_claim: None,
        }
    }

    /// When the next read is due after an error, or while the circuit breaker is open.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.backoff.retry_at.max(lock(&self.served.breaker).next_read())
    }

    /// Makes the next read begin at the start of the queue.
    pub(super) fn rewind(&mut self) {
        self.lookback.rewind();
    }

    /// Claims up to `room` messages and queues them for the slots. Returns `None` if nothing was read, because a
    /// suspect is running in isolation, a quick claim failed, or the circuit breaker is open.
    pub(super) async fn read(
        &mut self,
        session: &mut Session,
        client: &CachingClient,
        read: Read,
        room: usize,
    ) -> Result<Option<ReadReport>> {
        if read.follows_check {
            self.rewind();
        }
        let room = read.limit.map_or(room, |limit| room.min(limit));
        self.renew_lapsed(session, client).await?;
        let Some(request) = self.request(session, client, room).await? else { return Ok(None) };
        let _claiming = self.shared.claiming.lock().await;
        // A suspect may have closed the gate since the round began, and it would not wait for a claim that starts now.
        if !self.shared.may_read() {
            return Ok(None);
        }
        let (asked_at, leased_at) = (Instant::now(), Moment::now());
        let form = self.form(&request, read);
        let Some(Claim { mut claimed, outlook }) = self.claim(session, client, &request, form).await? else {
            return Ok(None);
        };
        session.worked();
        let remainder = match form {
            ClaimForm::WithOutlook => self.remainder(outlook.as_deref(), &claimed),
            ClaimForm::Plain | ClaimForm::Quick => None,
        };

        match request.kind {
            ReadKind::Planned(from) => {
                // The upper bound keeps a wrong number in the database from causing an overflow.
                let readers =
                    if read.is_in_series { self.shared.workers_of(self.queue).clamp(1, 1000) } else { 1 };
                let result = self.cursor.advance(&claimed, request.qty);
                self.lookback.note(from, result, Instant::now(), asked_at.elapsed() * readers);
            }
            ReadKind::Permitted(permit) => self.prober.after_read(permit, claimed.len()),
        }
        if claimed.iter().any(read::Claimed::needs_look_up) {
            // The messages are leased, and must be registered after an error too.
            let _ =
                session.bounded("look up keys", read::look_up(client, &self.served.name, &mut claimed)).await;
        }
        self.has_suspects = claimed.iter().any(|one| one.message.is_suspect);
        if self.has_suspects {
            self.look_up_suspects(session, client, &mut claimed).await;
        }
        self.backoff.end(self.shared, self.queue);
        let found = claimed.len();
        accept(self.shared, self.queue, claimed, leased_at);
        let must_look_back = read.is_in_series && self.lookback.is_start_next();
        Ok(Some(ReadReport { found, is_full: found == request.qty, must_look_back, remainder }))
    }

    fn remainder(&mut self, outlook: Option<&[Upcoming]>, claimed: &[Claimed]) -> Option<Remainder> {
        let (shared, queue) = (self.shared, self.queue);
        let new_ids: Vec<_> = claimed.iter().map(|one| one.message.id()).collect();
        let is_held = |id| shared.deliveries().has(queue, id);
        let leases =
            Leases { new_ids: &new_ids, duration: shared.visibility_timeout(queue), is_held: &is_held };
        self.lookahead.after_read(outlook, &leases, Instant::now())
    }

    async fn look_up_suspects(&self, session: &Session, client: &CachingClient, claimed: &mut [Claimed]) {
        let suspects = claimed.iter_mut().map(|one| &mut one.message).filter(|message| message.is_suspect);
        let suspects = suspects.map(|message| {
            // The messages are leased and must be registered, so after an error each counts as a last attempt
            // that has crashed a process.
            message.crash_ct = 1;
            message.unstarted_ct = message.max_attempts;
            (message.id(), message)
        });
        let look_up = read::look_up_suspects(client, &self.served.name, suspects.collect());
        let _ = session.bounded("look up suspects", look_up).await;
    }

    /// Looks for a lock or a paused pooler, which a claim must not be the first to meet. The claim reports other errors.
    pub(super) async fn probe_locks(&self, session: &mut Session, client: &CachingClient) -> Result<()> {
        let name = self.served.name.as_str();
        let what = format!("read queue `{name}`");
        let params: Params<'_> = &[&name];
        let probe = call::value(client, &what, sql::PROBE_LOCKS, params);
        match session.bounded_as(Statement::Probe, &what, probe).await {
            Ok(time) => session.set_server_time(time),
            Err(error) if error.is_retryable() => return Err(error),
            Err(_) => {}
        }
        Ok(())
    }

    /// Shortens the backoff after a probe has failed. A probe hardly delays other queues.
    pub(super) fn probe_again_soon(&mut self) {
        self.backoff.retry_at = self.backoff.retry_at.min(Some(Instant::now() + PROBE_INTERVAL));
    }

    /// After an outage, extends the leases that expired during it, so that their workers have time to reconnect. See
    /// `vtq._renew_lapsed`.
    async fn renew_lapsed(&mut self, session: &Session, client: &CachingClient) -> Result<()> {
        let Some(since) = self.expired_since() else { return Ok(()) };
        // If the commit waited long for a standby, the renewed leases may be about to expire, so renew them again.
        for _ in 0..2 {
            let began = Instant::now();
            // An idle worker may notice an outage only when the first lease expires.
            let away = since.elapsed() + self.shared.visibility_timeout(self.queue);
            let renewal = settle::renew_lapsed(client, &self.served.name, away, self.shared.holder());
            session.bounded_as(Statement::Renewal, "renew leases", renewal).await?;
            if began.elapsed() < Statement::Renewal.stall() {
                break;
            }
        }
        self.unavailable_since = None;
        self.backoff.since = self.backoff.since.map(|_| Moment::now());
        Ok(())
    }

    /// The start of an outage or of this queue's errors, if renewals may have failed for half a lease or longer.
    pub(super) fn expired_since(&self) -> Option<Moment> {
        self.unavailable_since
            .or(self.backoff.since.filter(|since| since.elapsed() >= self.shared.half_lease()))
    }

    /// Decides where to read and how much. `None`: the circuit breaker allows no read now.
    async fn request(
        &mut self,
        session: &Session,
        client: &CachingClient,
        room: usize,
    ) -> Result<Option<Request>> {
        let room = if self.has_suspects { 1 } else { room };
        Ok(match session.bounded("check the circuit breaker", self.prober.allowance(client, room)).await? {
            Allowance::Unlimited => {
                if self.cursor.set_priorities(&lock(&self.served.setting).priorities) {
                    self.rewind();
                }
                let from = self.lookback.next(Instant::now());
                let positions = self.cursor.positions(from);
                Some(Request { positions, qty: room, kind: ReadKind::Planned(from) })
            }
            Allowance::Limited { permit, positions, qty } => {
                // The breaker's reads skip messages, so the first ordinary read must begin at the start.
                self.rewind();
                Some(Request { positions, qty, kind: ReadKind::Permitted(permit) })
            }
            Allowance::Nothing => {
                self.backoff.end(self.shared, self.queue);
                None
            }
        })
    }

    fn form(&self, request: &Request, read: Read) -> ClaimForm {
        let has_position = matches!(request.kind, ReadKind::Planned(ReadFrom::Position | ReadFrom::Recent));
        // Under a limit, the quick claim would only call the read.
        let is_limited = lock(&self.served.setting).max_in_flight.is_some();
        // An occasional read would not repay the memory for the plans of a second function.
        let is_quick = has_position
            && read.is_in_series
            && !is_limited
            && self.lacked_quick_claim.is_none_or(|at| at.elapsed() >= WITHOUT_QUICK_CLAIM);
        let is_planned = matches!(request.kind, ReadKind::Planned(_));
        if is_quick {
            ClaimForm::Quick
        } else if read.may_replace_check && is_planned && self.lookahead.is_useful(Instant::now()) {
            ClaimForm::WithOutlook
        } else {
            ClaimForm::Plain
        }
    }

    /// Runs the claim. `None`: a quick claim failed, and a plain read has to follow.
    async fn claim(
        &mut self,
        session: &Session,
        client: &CachingClient,
        request: &Request,
        form: ClaimForm,
    ) -> Result<Option<Claim>> {
        let is_quick = form == ClaimForm::Quick;
        let lease = self.shared.visibility_timeout(self.queue);
        let options = ReadOptions::new().qty(request.qty).visibility_timeout(lease);
        // With empty positions, a read begins at the start and omits its sweep. The outlook shows if that was needed.
        let without_sweep =
            (form == ClaimForm::WithOutlook && self.lookahead.was_clear).then(Positions::default);
        let positions = request.positions.as_ref().or(without_sweep.as_ref());
        let delay = longest_claim_delay(lease, self.shared.vtq.statement_limit());
        let deadline = session.server_time().map(|now| now + delay);
        let terms = ClaimTerms {
            positions,
            holder: self.shared.holder(),
            worker_id: &self.shared.worker_id,
            form,
            deadline,
        };
        let claim = read::claim(client, &self.served.name, &options, terms);
        match session.bounded("read", claim).await {
            Err(error) if is_quick && error.is_lock_timeout() => {
                // The claim was rolled back, and other workers may have moved the front past its messages. A read
                // from the start finds them, and waits for locks.
                self.rewind();
                Ok(None)
            }
            Err(error) if is_quick && (error.is_missing_function() || error.is_missing_relation()) => {
                self.lacked_quick_claim = Some(Instant::now());
                Ok(None)
            }
            claimed => claimed.map(Some),
        }
    }

    pub(super) fn record_outage(&mut self, since: Moment) {
        self.unavailable_since.get_or_insert(since);
    }

    /// Skips the renewal of leases after an outage, because the queue has none.
    pub(super) fn forget_outage(&mut self) {
        self.unavailable_since = None;
    }

    /// Postpones the next read after an error, and returns whether the error is persistent.
    pub(super) fn note_error(&mut self, error: &Error) -> bool {
        // The queue itself may be missing, and may be recreated with all its functions.
        self.lacked_quick_claim = None;
        if error.is_lock_timeout() {
            self.record_outage(Moment::now());
        }
        self.backoff.note(self.shared, self.queue, error)
    }

    pub(super) fn has_failed(&self) -> bool {
        self.backoff.retry_at.is_some()
    }
}
