//! The configuration of a worker.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;

use crate::client::Vtq;
use crate::duration::brief;
use crate::error::{Error, Result};
use crate::message::Message;
use crate::name::QueueName;
use crate::worker::attempt::Location;
use crate::worker::availability::Availability;
use crate::worker::event::WorkerEvent;
use crate::worker::handler::context::Context;
use crate::worker::handler::dead_letter_hook::DeadLetterHook;
use crate::worker::handler::kind::Kinds;
use crate::worker::handler::middleware::{Middleware, Next};
use crate::worker::handler::outcome::Outcome;
use crate::worker::handler::remote::Readiness;
use crate::worker::handler::{AnyHandler, Handler};
use crate::worker::log::Events;
use crate::worker::other_kinds::QueueKinds;
use crate::worker::pattern::QueuePattern;

/// The cap on timeouts. `Duration::MAX` would overflow an `Instant`, but 100 years does not.
const LONGEST: Duration = Duration::from_secs(36_500 * 86_400);

/// A worker pool: queues that share a handler and a concurrency limit. The queues are read in priority order.
#[derive(Debug, Clone)]
pub struct Capsule {
    pub(super) queues: Vec<String>,
    /// The only queues that its patterns may match, if there is such a limit.
    pub(super) allowed: Option<Vec<QueuePattern>>,
    pub(super) concurrency: usize,
    pub(super) location: Location,
    pub(super) holds_spares: bool,
    pub(super) can_revoke: Arc<AtomicBool>,
    pub(super) availability: Availability,
    pub(super) handler: Arc<dyn AnyHandler>,
    /// The job types that the handler dispatches to. It is empty for any other handler.
    pub(super) jobs: Kinds,
    /// What other workers learn about its jobs.
    pub(super) kinds: Vec<QueueKinds>,
    has_custom_concurrency: bool,
}

impl Capsule {
    /// Creates a worker pool with a concurrency of 10. A queue is read only while the queues before it are empty.
    ///
    /// An entry with a `*`, such as `tenant_*`, is a pattern. It matches existing and future queues on which the role
    /// has worker privileges. Those queues take turns, and share the pool's concurrency. A queue belongs to the pool
    /// that lists its name, or else to the matching pattern with the most other characters than `*`. In a tie, the
    /// first pattern wins.
    pub fn new<Q: AsRef<str>>(queues: impl IntoIterator<Item = Q>, handler: impl Handler) -> Self {
        let queues = queues.into_iter().map(|queue| queue.as_ref().to_owned()).collect();
        Self {
            queues,
            allowed: None,
            concurrency: 10,
            location: Location::Local,
            holds_spares: false,
            can_revoke: Arc::default(),
            availability: Availability::default(),
            handler: Arc::new(handler),
            jobs: Kinds::default(),
            kinds: Vec::new(),
            has_custom_concurrency: false,
        }
    }

    /// Limits the pool's patterns to queues that also match one of these. For `vtq start --socket-fd`.
    #[doc(hidden)]
    pub fn allow_only(mut self, queues: Vec<QueuePattern>) -> Self {
        self.allowed = Some(queues);
        self
    }

    /// Declares where the handler runs. For `vtq start`.
    #[doc(hidden)]
    pub fn location(mut self, location: Location) -> Self {
        self.location = location;
        self
    }

    /// Declares that the handler enforces the concurrency itself, and can hold further messages. For `vtq start`.
    #[doc(hidden)]
    pub fn holds_spares(mut self, holds_spares: bool) -> Self {
        self.holds_spares = holds_spares;
        self
    }

    /// Supplies the flag that shows whether the handler can take spares back from a blocked process. For `vtq start`.
    #[doc(hidden)]
    pub fn can_revoke(mut self, can_revoke: Arc<AtomicBool>) -> Self {
        self.can_revoke = can_revoke;
        self
    }

    /// Supplies the state in which the handler reports that it is unavailable. For `vtq start`.
    #[doc(hidden)]
    pub fn availability(mut self, availability: Availability) -> Self {
        self.availability = availability;
        self
    }

    /// Declares the kinds that the handler has for each queue or pattern. For `vtq start`.
    #[doc(hidden)]
    pub fn kinds(mut self, kinds: Vec<(QueuePattern, Vec<String>)>) -> Self {
        let entry = |(queue, kinds): (QueuePattern, Vec<String>)| QueueKinds {
            name: queue.to_string(),
            kinds: kinds.into_iter().map(Some).collect(),
        };
        self.kinds = kinds.into_iter().map(entry).collect();
        self
    }

    /// Creates a worker pool for one job type.
    pub(crate) fn of_job(queue: &str, kind: Option<&'static str>, handler: impl Handler) -> Self {
        let jobs = Kinds::of(kind, handler);
        let kinds = vec![QueueKinds { name: queue.to_owned(), kinds: vec![kind.map(str::to_owned)] }];
        Self { jobs: jobs.clone(), kinds, ..Self::new([queue], jobs) }
    }

    /// Returns whether both pools run job types of the same queue.
    fn can_merge(&self, other: &Self) -> bool {
        self.queues == other.queues && !self.jobs.types.is_empty() && !other.jobs.types.is_empty()
    }

    fn merge(&mut self, other: Self) {
        if other.has_custom_concurrency {
            (self.concurrency, self.has_custom_concurrency) = (other.concurrency, true);
        }
        self.jobs.types.extend(other.jobs.types);
        self.kinds.extend(other.kinds);
        self.handler = Arc::new(self.jobs.clone());
    }

    /// Sets how many handlers may run concurrently, from 1 to 10000. Default: 10.
    pub fn concurrency(mut self, concurrency: usize) -> Self {
        (self.concurrency, self.has_custom_concurrency) = (concurrency, true);
        self
    }
}

/// How an idle worker learns that messages have arrived.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub enum WakeUp {
    /// Use LISTEN on a dedicated connection. This is the default.
    #[default]
    Listen,
    /// Use LISTEN through a separate, direct connection. LISTEN does not work through a transaction pooler.
    ListenAt(Vtq),
    /// Only poll.
    Poll,
}

/// The configuration of a worker. Created by [`Worker::builder`](crate::Worker::builder).
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is built"]
pub struct WorkerBuilder {
    pub(super) vtq: Vtq,
    pub(super) capsules: Vec<Capsule>,
    pub(super) middleware: Vec<Middleware>,
    pub(super) dead_letter_hooks: Vec<DeadLetterHook>,
    pub(super) settings: Settings,
}

/// The settings of a worker.
#[derive(Debug, Clone)]
pub(super) struct Settings {
    pub(super) visibility_timeout: Option<Duration>,
    pub(super) renew_interval: Option<Duration>,
    pub(super) drain_timeout: Duration,
    pub(super) grace: Duration,
    pub(crate) readiness: Option<watch::Receiver<Readiness>>,
    pub(super) declared: Arc<OnceLock<serde_json::Value>>,
    pub(super) slowest_poll: Option<Duration>,
    pub(super) wake_up: WakeUp,
    pub(super) is_once: bool,
    pub(super) has_breaker: bool,
    pub(super) has_spans: bool,
    pub(super) events: Events,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            visibility_timeout: None,
            renew_interval: None,
            drain_timeout: Duration::from_secs(20),
            grace: Duration::from_secs(5),
            readiness: None,
            declared: Arc::default(),
            slowest_poll: None,
            wake_up: WakeUp::default(),
            is_once: false,
            has_breaker: true,
            has_spans: true,
            events: Events::default(),
        }
    }
}

impl WorkerBuilder {
    pub(super) fn new(vtq: Vtq) -> Self {
        Self {
            vtq,
            capsules: Vec::new(),
            middleware: Vec::new(),
            dead_letter_hooks: Vec::new(),
            settings: Settings::default(),
        }
    }

    /// Adds a worker pool. The [job types](Capsule::job) of one queue share a pool, with the concurrency that was set last.
    pub fn capsule(mut self, capsule: Capsule) -> Self {
        match self.capsules.iter_mut().find(|pool| pool.can_merge(&capsule)) {
            Some(pool) => pool.merge(capsule),
            None => self.capsules.push(capsule),
        }
        self
    }

    /// Adds middleware, which runs around every handler of this worker. The first middleware is the outermost.
    ///
    /// It receives each message, calls [`Next::run`] or skips the handler, and returns the outcome to record. It runs
    /// within the attempt's timeout, and once for each message of a [batch handler](crate::worker::batch_fn). A panic
    /// unwinds through it. Its outcome is ignored after a timeout, and after
    /// [`Transaction::done`](crate::worker::Transaction::done).
    ///
    /// # Examples
    /// ```
    /// use vtq::worker::{Outcome, WorkerBuilder};
    ///
    /// fn ignore_duplicates(builder: WorkerBuilder) -> WorkerBuilder {
    ///     builder.middleware(|message, context, next| async move {
    ///         match next.run(message, context).await {
    ///             Outcome::Failed(failure) if failure.error_code() == Some("23505") => Outcome::Done,
    ///             outcome => outcome,
    ///         }
    ///     })
    /// }
    /// ```
    pub fn middleware<F, R>(mut self, run: F) -> Self
    where
        F: Fn(Message, Context, Next) -> R + Send + Sync + 'static,
        R: Future<Output = Outcome> + Send + 'static,
    {
        self.middleware.push(Middleware::new(run));
        self
    }

    /// Wraps the handler of each worker pool in the middleware.
    pub(super) fn apply_middleware(mut self) -> Self {
        for middleware in self.middleware.drain(..).rev() {
            for capsule in &mut self.capsules {
                capsule.handler = middleware.wrap(capsule.handler.clone());
            }
        }
        self
    }

    /// Sets the visibility timeout, from 1 ms to 12 h. Default: each queue's setting, which defaults to 30 s.
    pub fn visibility_timeout(mut self, duration: Duration) -> Self {
        self.settings.visibility_timeout = Some(duration);
        self
    }

    /// Sets the interval between lease extensions. Default and maximum: one third of the visibility timeout.
    pub fn heartbeat(mut self, interval: Duration) -> Self {
        self.settings.renew_interval = Some(interval);
        self
    }

    /// Sets how long the worker waits for running handlers at shutdown. Default: 20 s.
    pub fn drain_timeout(mut self, limit: Duration) -> Self {
        self.settings.drain_timeout = limit.min(LONGEST);
        self
    }

    /// Sets how long a cancelled handler may take to return before its future is dropped. Default: 5 s.
    ///
    /// A handler that blocks its thread beyond its timeout and this period is [stuck](WorkerEvent::HandlerStuck).
    pub fn grace(mut self, limit: Duration) -> Self {
        self.settings.grace = limit.min(LONGEST);
        self
    }

    /// Makes the worker read only while a handler process is ready. For `vtq start`.
    #[doc(hidden)]
    pub fn readiness(mut self, readiness: watch::Receiver<Readiness>) -> Self {
        self.settings.readiness = Some(readiness);
        self
    }

    /// Makes the worker show doctor what its application declares, once that is known. For `vtq start`.
    #[doc(hidden)]
    pub fn declared(mut self, values: Arc<OnceLock<serde_json::Value>>) -> Self {
        self.settings.declared = values;
        self
    }

    /// Sets the longest interval between polls of a sleeping worker, which bounds the delay that a missed notification
    /// causes. Default: 40 s while notifications arrive, otherwise 1 s.
    ///
    /// Above 20 s, an idle worker also postpones its heartbeat, its maintenance and its search for new schedules until
    /// the next poll. With [`WakeUp::Poll`], it also closes its connections and the unused ones of the pool, so that a
    /// serverless database can suspend.
    pub fn slowest_poll(mut self, interval: Duration) -> Self {
        self.settings.slowest_poll = Some(interval.min(LONGEST));
        self
    }

    /// Sets how an idle worker detects new messages. Default: [`WakeUp::Listen`].
    pub fn wake_up(mut self, wake_up: WakeUp) -> Self {
        self.settings.wake_up = wake_up;
        self
    }

    /// Sets whether this worker slows down when every attempt in a queue fails, as during an outage. Default: `true`.
    ///
    /// While the circuit breaker is open, the worker tries one message per second until one succeeds. It delays a due
    /// message by at most 10 minutes, and every failure counts as an attempt. The queue option `circuit_breaker` turns
    /// the breaker off for all workers.
    ///
    /// A worker that runs [`once`](Self::once) has no circuit breaker.
    pub fn circuit_breaker(mut self, is_on: bool) -> Self {
        self.settings.has_breaker = is_on;
        self
    }

    /// Sets whether attempts get spans. For `vtq start`, which knows whether it has a tracer provider.
    #[doc(hidden)]
    pub fn spans(mut self, is_on: bool) -> Self {
        self.settings.has_spans = is_on;
        self
    }

    /// Makes the worker stop when no message is ready or running. Messages blocked by a queue limit stay queued.
    pub fn once(mut self) -> Self {
        self.settings.is_once = true;
        self
    }

    /// Sets a hook that is called for each event. It runs on the engine's thread, and must not block.
    pub fn on_event(self, hook: impl Fn(&WorkerEvent) + Send + Sync + 'static) -> Self {
        self.on_event_with_cause(move |event, _| hook(event))
    }

    /// Like [`on_event`](Self::on_event), but also passes the [`Error`] of a failed statement. A worker has one hook, so
    /// the later of the two calls applies.
    ///
    /// The error accompanies `QueueTrouble`, `SchedulesRefused` and `FiguresRefused`. It accompanies
    /// `MaintenanceRefused` unless only individual steps failed.
    pub fn on_event_with_cause(
        mut self,
        hook: impl Fn(&WorkerEvent, Option<&Error>) + Send + Sync + 'static,
    ) -> Self {
        self.settings.events = Events::new(hook);
        self
    }

    pub(super) fn check(&self) -> Result<()> {
        if self.capsules.is_empty() {
            return Err(Error::config("a worker needs at least one queue"));
        }
        let mut seen: Vec<QueuePattern> = Vec::new();
        for capsule in &self.capsules {
            if capsule.queues.is_empty() {
                return Err(Error::config("a worker pool needs at least one queue"));
            }
            if !(1..=10_000).contains(&capsule.concurrency) {
                return Err(Error::config(format!(
                    "concurrency {} of `{}` is not allowed: it must be from 1 to 10000",
                    capsule.concurrency,
                    capsule.queues.join(", ")
                )));
            }
            for queue in &capsule.queues {
                let name: QueuePattern = queue.parse()?;
                if let Some(kind) = capsule.jobs.duplicate() {
                    let kind = kind.map_or_else(|| "no kind".to_owned(), |kind| format!("the kind `{kind}`"));
                    return Err(Error::config(format!(
                        "two job types of queue `{name}` have {kind}: each needs a different `Job::KIND`"
                    )));
                }
                if seen.contains(&name) {
                    return Err(Error::config(format!("queue `{name}` is listed more than once")));
                }
                seen.push(name);
            }
        }
        let settings = &self.settings;
        if let WakeUp::ListenAt(other) = &settings.wake_up
            && other.shards().len() != self.vtq.shards().len()
        {
            return Err(Error::config(format!(
                "each of the {} shards needs one listen URL, but got {}",
                self.vtq.shards().len(),
                other.shards().len()
            )));
        }
        let range = Duration::from_millis(1)..=Duration::from_secs(12 * 3600);
        if let Some(duration) = settings.visibility_timeout.filter(|duration| !range.contains(duration)) {
            return Err(Error::config(format!(
                "visibility timeout {} is not allowed: it must be from 1 ms to 12 h",
                brief(duration)
            )));
        }
        if settings.renew_interval.is_some_and(|interval| interval.is_zero()) {
            return Err(Error::config("heartbeat 0 s is not allowed: it must be greater than zero"));
        }
        if let Some(poll) = settings.slowest_poll.filter(|poll| *poll < Duration::from_millis(10)) {
            return Err(Error::config(format!(
                "poll interval {} is not allowed: it must be at least 10 ms",
                brief(poll)
            )));
        }
        Ok(())
    }
}

/// Checks the renewal interval against a queue's visibility timeout, which is known only after connecting.
pub(super) fn check_renew_interval(
    queue: &QueueName,
    renew_interval: Duration,
    visibility_timeout: Duration,
) -> Result<()> {
    if renew_interval.saturating_mul(3) > visibility_timeout {
        return Err(Error::config(format!(
            "heartbeat {} is too slow for queue `{queue}`, whose visibility timeout is \
             {}: it must be at most one third of the timeout",
            brief(renew_interval),
            brief(visibility_timeout)
        )));
    }
    Ok(())
}
