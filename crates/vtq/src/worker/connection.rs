//! A dedicated connection for one part of the engine, which reconnects automatically.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::{Duration, Instant};

use chrono::{DateTime, Utc};
use tokio::sync::futures::Notified;
use tokio_postgres::error::DbError;

use crate::client::{CachingClient, Primary, Watch};
use crate::error::{Error, ErrorKind, Result};
use crate::sql::param::Params;
use crate::sql::{self, call};
use crate::worker::log::Events;
use crate::worker::mutex::lock;
use crate::worker::notice;
use crate::worker::plans::CachedPlans;
use crate::worker::shared::distance::RoundTrip;
use crate::worker::shared::moment::Moment;
use crate::worker::shared::state::Shared;
use crate::worker::stall::{Stalls, Statement};

/// The minimum timeout of the settler's statements. Recording a batch can take several round trips. On a slow network a
/// shorter timeout would drop a working connection, and reconnecting loses more leases than waiting does.
const MIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a worker's statement waits for a lock. A locked table must not block the other queues.
pub(super) const LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Exponential backoff from 100 ms up to a limit. Each delay is jittered to 50–100 %, so that workers do not retry at
/// the same time.
#[derive(Debug)]
pub(super) struct RetryDelay {
    next: Duration,
    max: Duration,
}

/// The backoff for errors of a single queue.
impl Default for RetryDelay {
    fn default() -> Self {
        Self::up_to(Duration::from_secs(8))
    }
}

impl RetryDelay {
    /// The backoff for reconnecting. It stays short, so that a worker resumes soon after an outage.
    pub(super) fn to_connect() -> Self {
        Self::up_to(Duration::from_millis(700))
    }

    fn up_to(max: Duration) -> Self {
        Self { next: Duration::from_millis(100), max }
    }

    pub(super) fn next(&mut self) -> Duration {
        let wait = self.next;
        self.next = (wait * 2).min(self.max);
        wait.mul_f64(rand::random_range(0.5..1.0))
    }
}

/// Waits before reconnecting. The wait ends early when another connection of this process succeeds. Other connections
/// may keep succeeding while this one is rejected, so there is also a minimum wait.
///
/// `reached` must be created before the failed attempt. If it has already fired, the wait does not end early, because
/// the server accepts connections but rejects their statements, as a standby does.
pub(super) async fn wait_to_connect(shared: &Shared, retry_delay: &mut RetryDelay, reached: Notified<'_>) {
    const MIN_WAIT: Duration = Duration::from_millis(200);
    let mut reached = std::pin::pin!(reached);
    let was_reached = reached.as_mut().enable();
    let wait = retry_delay.next();
    let queued = async {
        let _one_at_a_time = shared.connecting.lock().await;
        tokio::time::sleep(wait).await;
    };
    let on_news = async {
        tokio::time::sleep(wait.min(MIN_WAIT)).await;
        reached.await;
    };
    tokio::select! {
        () = queued => {}
        () = on_news, if !was_reached => {}
    }
}

/// The parts of the engine that have a dedicated connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Fetch,
    Schedule,
    /// Records outcomes and extends leases. It continues after the other parts have stopped.
    Settle,
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Fetch => "fetch",
            Self::Schedule => "schedule",
            Self::Settle => "settle",
        }
    }
}

/// One connection, reopened when it breaks.
pub(super) struct Session {
    shared: Arc<Shared>,
    part: Part,
    open: Option<Open>,
    /// When the last statement was sent.
    asked_at: Mutex<Moment>,
    stalls: Mutex<Stalls>,
    /// Only the fetcher measures it.
    pub(super) round_trip: RoundTrip,
    /// A time of the server, and when the statement that returned it was sent.
    server_clock: Option<(DateTime<Utc>, Moment)>,
    /// When the database stopped responding on this connection.
    lost_at: Option<Moment>,
    /// The start of an outage so long that leases may have expired. Cleared by `take_outage`.
    unavailable_since: Option<Moment>,
    /// The primary that the last connection went to, and when this session first connected to it.
    primary: Option<(Primary, Moment)>,
    /// Whether a statement has succeeded since the connection was made.
    has_worked: bool,
    retry_delay: RetryDelay,
}

/// A connection that was open when last checked.
pub(super) struct Open {
    pub(super) client: Arc<CachingClient>,
    watcher: Arc<Watcher>,
}

/// A reference that does not keep a connection open.
#[derive(Clone)]
pub(super) struct WeakOpen {
    client: Weak<CachingClient>,
    watcher: Arc<Watcher>,
}

impl WeakOpen {
    pub(super) fn upgrade(self) -> Option<Open> {
        Some(Open { client: self.client.upgrade()?, watcher: self.watcher })
    }

    pub(super) fn is(&self, open: &Open) -> bool {
        Arc::ptr_eq(&self.watcher, &open.watcher)
    }
}

/// Observes the connection itself: its primary, its notices, its plans and its end.
struct Watcher {
    /// When the connection broke. That may be long before the next statement notices.
    broke_at: OnceLock<Moment>,
    primary: OnceLock<Primary>,
    plans: Mutex<CachedPlans>,
    events: Events,
}

impl Watch for Watcher {
    fn reached(&self, primary: &Primary) {
        let _ = self.primary.set(primary.clone());
    }

    fn ended(&self) {
        let _ = self.broke_at.set(Moment::now());
    }

    fn remarked(&self, remark: &DbError) {
        notice::emit(remark, &self.events);
    }
}

impl Open {
    pub(super) async fn new(shared: &Shared, lock_timeout: Duration) -> Result<Self> {
        let watcher = Arc::new(Watcher {
            broke_at: OnceLock::new(),
            primary: OnceLock::new(),
            plans: Mutex::default(),
            events: shared.events.clone(),
        });
        let client = shared.vtq.watched_session(watcher.clone()).await?;
        let client = client.lock_timeout(format!("{}ms", lock_timeout.as_millis().max(1)));
        Ok(Self { client: Arc::new(client), watcher })
    }

    pub(super) fn downgrade(&self) -> WeakOpen {
        WeakOpen { client: Arc::downgrade(&self.client), watcher: self.watcher.clone() }
    }

    /// Records that the session now keeps plans for a queue.
    pub(super) fn note_queue(&self, queue: usize, has_messages: bool) {
        lock(&self.watcher.plans).add(queue, has_messages, Instant::now());
    }

    /// Waits until the synchronous standby, if there is one, has everything that this server has committed.
    ///
    /// A commit that the client abandoned while it waited for the standby is still committed on this server. A retry
    /// would report those outcomes as recorded, although the messages would reappear after a failover. Each claim that
    /// is abandoned that way also uses up a delivery of messages that never ran.
    async fn confirm(&self, shared: &Shared) -> Result<()> {
        let what = "wait for the synchronous standby";
        let params: Params<'_> = &[&&*shared.worker_id];
        let written = call::rows(&*self.client, what, sql::WAIT_FOR_STANDBY, params);
        match self.client.bounded(shared.vtq.statement_limit(), what, written).await {
            Err(error) if error.is_retryable() => Err(error),
            // A permanent error is reported by the statements that follow.
            _ => Ok(()),
        }
    }
}

impl Session {
    pub(super) fn new(shared: Arc<Shared>, part: Part) -> Self {
        Self {
            shared,
            part,
            open: None,
            asked_at: Mutex::new(Moment::now()),
            stalls: Mutex::default(),
            round_trip: RoundTrip::default(),
            server_clock: None,
            lost_at: None,
            unavailable_since: None,
            primary: None,
            has_worked: false,
            retry_delay: RetryDelay::to_connect(),
        }
    }

    /// Returns the connection, connecting if necessary. Retries until it succeeds; `None` if this part is stopped first.
    pub(super) async fn client(&mut self) -> Option<Arc<CachingClient>> {
        loop {
            match &self.open {
                Some(open) if !open.client.is_closed() => return Some(open.client.clone()),
                Some(_) => self.lose(Moment::now()),
                None => {}
            }
            let shared = self.shared.clone();
            let until = if self.part == Part::Settle { &shared.close } else { &shared.stop };
            let (began, reached) = (Moment::now(), shared.vtq.reached());
            let opening = self.connect();
            let opened = match self.part {
                // The settler finishes its attempt to connect even after `until` is cancelled: it still has to record
                // the last outcomes.
                Part::Settle => opening.await,
                Part::Fetch | Part::Schedule => until.run_until_cancelled(opening).await?,
            };
            match opened {
                // This does not prove that the database is back: a standby accepts connections too. See `worked`.
                Ok(open) => {
                    self.stalls().after_login(began, began.elapsed());
                    self.adopt(open);
                }
                Err(error) => {
                    self.lose(began);
                    shared.connectivity.down(self.part.name(), &error);
                    let wait = wait_to_connect(&shared, &mut self.retry_delay, reached);
                    until.run_until_cancelled(wait).await?;
                }
            }
        }
    }

    async fn connect(&self) -> Result<Open> {
        let open = Open::new(&self.shared, self.lock_timeout()).await?;
        self.confirmed(open).await
    }

    /// After a lost connection, the next one first waits for the synchronous standby.
    pub(super) async fn confirmed(&self, open: Open) -> Result<Open> {
        if self.lost_at.is_some() {
            open.confirm(&self.shared).await?;
        }
        Ok(open)
    }

    /// Switches to a new connection.
    pub(super) fn adopt(&mut self, open: Open) {
        if let Some(primary) = open.watcher.primary.get() {
            self.shared.connectivity.reached(primary);
            // After a failover it is unknown when renewals began to be lost, because the old primary may have kept
            // responding to this part. So the outage counts from the first connection to the old primary.
            if let Some((_, since)) = self.primary.take_if(|(known, _)| known.timeline != primary.timeline) {
                self.unavailable_since = Some(since);
            }
            self.primary.get_or_insert_with(|| (primary.clone(), Moment::now()));
        }
        self.open = Some(open);
    }

    /// How long statements wait for a lock. The settler also sends the lease renewals, which must be in time even after
    /// such a wait.
    fn lock_timeout(&self) -> Duration {
        if self.part == Part::Settle {
            LOCK_TIMEOUT.min(self.shared.renew_interval() / 2)
        } else {
            LOCK_TIMEOUT
        }
    }

    /// Drops a connection that has been unusable since `at` or earlier.
    fn lose(&mut self, at: Moment) {
        self.has_worked = false;
        let broke_at = self.open.take().and_then(|open| open.watcher.broke_at.get().copied());
        self.lost_at.get_or_insert(broke_at.unwrap_or(at));
    }

    pub(super) fn stalls(&self) -> MutexGuard<'_, Stalls> {
        lock(&self.stalls)
    }

    /// Returns and clears the start of an outage or a stall in which leases may have expired.
    pub(super) fn take_outage(&mut self) -> Option<Moment> {
        self.record_outage();
        self.unavailable_since.take().or(self.stalls().take())
    }

    fn record_outage(&mut self) {
        let limit = self.shared.half_lease();
        if let Some(since) = self.lost_at.take_if(|since| since.elapsed() >= limit) {
            self.unavailable_since.get_or_insert(since);
        }
    }

    /// Drops the connection. The next call of `client` makes a new one.
    pub(super) fn disconnect(&mut self) {
        self.open = None;
    }

    pub(super) fn open(&self) -> Option<&Open> {
        self.open.as_ref()
    }

    pub(super) fn note_queue(&self, queue: usize, has_messages: bool) {
        self.open.iter().for_each(|open| open.note_queue(queue, has_messages));
    }

    /// Returns when the connection keeps too much of the server's memory.
    pub(super) fn replace_at(&self, now: Instant) -> Option<Instant> {
        let open = self.open.as_ref().filter(|open| !open.client.is_closed())?;
        lock(&open.watcher.plans).replace_at(now)
    }

    /// Drops the connection if that time has come, and returns whether it has.
    pub(super) fn close_if_large(&mut self) -> bool {
        let now = Instant::now();
        let is_large = self.replace_at(now).is_some_and(|at| at <= now);
        self.open.take_if(|_| is_large).is_some()
    }

    /// Runs an operation, connecting first if necessary, and updates the connection's state from the result.
    pub(super) async fn run<T, Operation>(
        &mut self,
        what: &str,
        operation: impl FnOnce(Arc<CachingClient>) -> Operation,
    ) -> Result<T>
    where
        Operation: Future<Output = Result<T>>,
    {
        let client = self.client().await.ok_or_else(|| Error::unavailable("the worker has stopped"))?;
        let answer = self.bounded(what, operation(client)).await;
        match &answer {
            Ok(_) => self.worked(),
            Err(error) => _ = self.failed(error),
        }
        answer
    }

    /// Awaits an operation on the connection, with the statement limit as its timeout.
    ///
    /// The settler also sends the lease renewals, so its timeout is at most the renewal interval, or `MIN_TIMEOUT` if
    /// that is longer.
    pub(super) async fn bounded<T>(
        &self,
        what: &str,
        operation: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.bounded_as(Statement::Other, what, operation).await
    }

    /// Like [`bounded`](Self::bounded), for a statement with its own threshold for a stall.
    pub(super) async fn bounded_as<T>(
        &self,
        statement: Statement,
        what: &str,
        operation: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let mut limit = self.shared.vtq.statement_limit();
        if self.part == Part::Settle {
            limit = limit.min(self.shared.renew_interval().max(MIN_TIMEOUT));
        }
        let began = Moment::now();
        *lock(&self.asked_at) = began;
        let answer = match &self.open {
            Some(open) => open.client.bounded(limit, what, operation).await,
            None => tokio::time::timeout(limit, operation).await.map_err(|_| Error::timeout(what, limit))?,
        };
        // A lock timeout concerns only one queue, whose reader handles it.
        if !answer.as_ref().is_err_and(Error::is_lock_timeout) {
            self.stalls().after_statement(statement, began, began.elapsed());
        }
        answer
    }

    /// Records the server's time, as the last statement has returned it.
    pub(super) fn set_server_time(&mut self, time: DateTime<Utc>) {
        self.server_clock = Some((time, *lock(&self.asked_at)));
    }

    /// Estimates the server's time. The estimate is too late by the delay of that statement.
    pub(super) fn server_time(&self) -> Option<DateTime<Utc>> {
        self.server_clock.map(|(time, asked_at)| time + asked_at.elapsed())
    }

    /// Handles an error. If the database or the network is at fault, returns how long to wait before the next try. If
    /// only the statement is at fault, returns `None`: other statements may still succeed.
    ///
    /// The connection is dropped after a timeout, because the next statement would queue behind the stuck one. It is
    /// also dropped if the server has become read-only: another host may be the primary now.
    pub(super) fn failed(&mut self, error: &Error) -> Option<Duration> {
        if !matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Timeout) {
            return None;
        }
        let is_cut = error.is_closed() && self.has_worked;
        let asked_at = *lock(&self.asked_at);
        self.lose(asked_at);
        if is_cut {
            // Reconnecting usually succeeds immediately.
            self.shared.connectivity.cut(self.part.name(), error);
            return Some(Duration::ZERO);
        }
        self.shared.connectivity.down(self.part.name(), error);
        Some(self.retry_delay.next())
    }

    /// Records that a statement succeeded, which ends any outage.
    pub(super) fn worked(&mut self) {
        self.record_outage();
        self.lost_at = None;
        self.has_worked = true;
        self.retry_delay = RetryDelay::to_connect();
        self.shared.connectivity.up(self.part.name());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The backoff after many failed attempts, as in a long outage.
    fn tried() -> RetryDelay {
        let mut retry_delay = RetryDelay::to_connect();
        for _ in 0..10 {
            retry_delay.next();
        }
        retry_delay
    }

    #[tokio::test(start_paused = true)]
    async fn database_that_is_back_is_found_within_a_second() {
        let (shared, _outcomes) = Shared::example();
        let began = tokio::time::Instant::now();

        wait_to_connect(&shared, &mut tried(), shared.vtq.reached()).await;

        assert!(began.elapsed() < Duration::from_secs(1));
    }

    #[tokio::test(start_paused = true)]
    async fn connections_of_a_worker_take_turns_retrying_an_unavailable_database() {
        let (shared, _outcomes) = Shared::example();
        let began = tokio::time::Instant::now();

        let part = || async { wait_to_connect(&shared, &mut tried(), shared.vtq.reached()).await };
        tokio::join!(part(), part(), part());

        assert!(began.elapsed() >= Duration::from_millis(3 * 350));
    }

    #[tokio::test(start_paused = true)]
    async fn success_of_another_connection_ends_the_wait() {
        let (shared, _outcomes) = Shared::example();
        let _others = shared.connecting.lock().await;
        let news = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            shared.vtq.tell_reached();
        };

        let (has_ended, ()) = tokio::join!(ends(&shared, shared.vtq.reached()), news);

        assert!(has_ended);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_of_the_failed_try_does_not_end_the_wait() {
        let (shared, _outcomes) = Shared::example();
        let _others = shared.connecting.lock().await;
        let reached = shared.vtq.reached();

        shared.vtq.tell_reached();

        assert!(!ends(&shared, reached).await);
    }

    /// Whether `wait_to_connect` returns within a minute.
    async fn ends(shared: &Shared, reached: Notified<'_>) -> bool {
        tokio::time::timeout(Duration::from_secs(60), wait_to_connect(shared, &mut tried(), reached))
            .await
            .is_ok()
    }
}
