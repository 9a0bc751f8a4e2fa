//! Handles stuck handlers, which still run after their timeout and grace period.
//!
//! The attempt is recorded as timed out, unless its message has a key. Such a message keeps its lease while the handler runs,
//! so that no other message gets the key. The worker stops with an error when stuck handlers keep it from making progress.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::error::Result;
use crate::sql;
use crate::sql::call::{self, Caller};
use crate::sql::wire::Json;
use crate::worker::connection::Session;
use crate::worker::event::WorkerEvent;
use crate::worker::handler::cancel::CancelCause;
use crate::worker::handler::outcome::Outcome;
use crate::worker::handler::remote::Location;
use crate::worker::shared::calls::Call;
use crate::worker::shared::state::Shared;

/// The worker drops a future at the end of its grace period. This margin keeps such a handler from counting as stuck.
const MARGIN: Duration = Duration::from_secs(1);
/// How long the worker waits for a handler to return when it can run nothing else.
const FULL_LIMIT: Duration = Duration::from_secs(5);
/// How long a stuck handler may block the runtime, or keep a suspect from running in isolation.
const BLOCKED_LIMIT: Duration = Duration::from_secs(30);
/// How often an unchanged list is stored again, in case the worker's row was recreated.
const RECORD_INTERVAL: Duration = Duration::from_secs(15);

/// The stuck handlers of one engine.
#[derive(Debug, Default)]
pub(super) struct StuckHandlers {
    known: BTreeMap<u64, Stuck>,
    /// The calls in the database's list, and when it was stored.
    recorded: Option<(Vec<u64>, Instant)>,
    /// Why the worker makes no progress, and since when.
    obstacle: Option<(Obstacle, Instant)>,
    /// Whether a task has been spawned on the handlers' runtime, and has not run yet.
    is_probe_pending: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Stuck {
    call: Call,
    kind: Option<String>,
    /// Whether the attempt has been recorded as timed out, or is known to keep its lease.
    is_decided: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    AllSlots,
    NothingElse,
    Runtime,
    Isolation,
}

impl StuckHandlers {
    pub(super) async fn tick(&mut self, shared: &Shared, session: &mut Session) {
        let current = shared.calls.select(|call| is_stuck(shared, call));
        self.known.retain(|number, _| current.iter().any(|(other, _)| other == number));
        for (number, call) in current {
            let is_new = !self.known.contains_key(&number);
            let stuck = self.known.entry(number).or_insert(Stuck { call, kind: None, is_decided: false });
            let has_key = if stuck.is_decided { None } else { stuck.look_up(shared, session).await.ok() };
            if is_new {
                shared.events.emit(stuck.event(shared));
            }
            if let Some(has_key) = has_key {
                stuck.decide(shared, has_key);
            }
        }
        self.check_progress(shared);
        self.record(shared, session).await;
    }

    /// Stops the worker if the same obstacle has lasted for too long.
    fn check_progress(&mut self, shared: &Shared) {
        let mut calls = self.known.values().map(|stuck| &stuck.call);
        let Some(first) = calls.find(|call| cannot_be_stopped(shared, call)) else {
            return self.obstacle = None;
        };
        let obstacle = if (0..shared.capsules.len()).any(|capsule| is_pool_stuck(shared, capsule)) {
            Obstacle::AllSlots
        } else if shared.settings.is_once && has_only_stuck_deliveries(shared) {
            Obstacle::NothingElse
        } else if self.is_runtime_blocked(shared) {
            Obstacle::Runtime
        } else if shared.gate.has_suspect() {
            Obstacle::Isolation
        } else {
            return self.obstacle = None;
        };
        let since =
            self.obstacle.filter(|(last, _)| *last == obstacle).map_or_else(Instant::now, |(_, since)| since);
        self.obstacle = Some((obstacle, since));
        let (limit, why) = match obstacle {
            Obstacle::AllSlots => (FULL_LIMIT, "every slot of a worker pool has a stuck handler"),
            Obstacle::NothingElse => (FULL_LIMIT, "only stuck handlers are left"),
            Obstacle::Runtime => (BLOCKED_LIMIT, "stuck handlers block the async runtime"),
            Obstacle::Isolation => (BLOCKED_LIMIT, "a message must run in isolation, but a handler is stuck"),
        };
        if since.elapsed() >= limit {
            shared.give_up(format!(
                "{why}, such as the handler of {}/{}",
                shared.queues[first.queue].name, first.lease.id
            ));
        }
    }

    /// Returns whether the task of the previous call has not run, and otherwise spawns another.
    fn is_runtime_blocked(&self, shared: &Shared) -> bool {
        let is_blocked = self.is_probe_pending.swap(true, Ordering::Relaxed);
        if !is_blocked {
            let is_pending = self.is_probe_pending.clone();
            shared.handlers.spawn(async move { is_pending.store(false, Ordering::Relaxed) });
        }
        is_blocked
    }

    /// Stores the list for `vtq.stuck_handlers`, if it has changed.
    async fn record(&mut self, shared: &Shared, session: &mut Session) {
        let is_current = match &self.recorded {
            Some((numbers, at)) => self.known.keys().eq(numbers) && at.elapsed() < RECORD_INTERVAL,
            None => self.known.is_empty(),
        };
        if is_current {
            return;
        }
        let (what, list) = ("record stuck handlers", self.known.values().map(|stuck| stuck.json(shared)));
        let list = &Value::from_iter(list).to_string();
        let stored = session.run(what, |client| async move {
            call::rows(&*client, what, sql::RECORD_STUCK_HANDLERS, &[&&*shared.worker_id, &Json(list)]).await
        });
        if stored.await.is_ok() {
            self.recorded =
                (!self.known.is_empty()).then(|| (self.known.keys().copied().collect(), Instant::now()));
        }
    }
}

impl Stuck {
    /// Looks up the message's kind, and returns whether it has a key.
    async fn look_up(&mut self, shared: &Shared, session: &mut Session) -> Result<bool> {
        let call = &self.call;
        let found = session.run("look up a stuck message", |client| async move {
            kind_and_key(&*client, shared, call).await
        });
        let (kind, has_key) = found.await?;
        self.kind = kind;
        Ok(has_key)
    }

    fn decide(&mut self, shared: &Shared, has_key: bool) {
        let Call { queue, lease, timeout, .. } = self.call;
        self.is_decided = true;
        if !has_key && self.call.cancel.cause() == Some(CancelCause::Interrupted) {
            shared.end(queue, lease, self.ran(), Outcome::released("interrupted"));
        } else if !has_key {
            shared.end(queue, lease, self.ran(), Outcome::Failed(shared.timed_out(Some(timeout))));
        } else if cannot_be_stopped(shared, &self.call) {
            shared.deliveries().set_stuck(queue, lease);
        }
    }

    fn ran(&self) -> Duration {
        self.call.cancel.started_at().map_or(Duration::ZERO, |at| at.elapsed())
    }

    fn event(&self, shared: &Shared) -> WorkerEvent {
        let Call { queue, lease, attempt, .. } = self.call;
        let queue = shared.queues[queue].name.clone();
        WorkerEvent::HandlerStuck { queue, lease, attempt, kind: self.kind.clone(), ran: self.ran() }
    }

    fn json(&self, shared: &Shared) -> Value {
        let Call { queue, lease, attempt, .. } = self.call;
        let (queue, seconds) = (shared.queues[queue].name.as_str(), self.ran().as_secs_f64());
        json!({"queue": queue, "msg_id": lease.id, "kind": self.kind, "attempt": attempt, "seconds": seconds})
    }
}

async fn kind_and_key(client: &impl Caller, shared: &Shared, call: &Call) -> Result<(Option<String>, bool)> {
    let (what, statement) =
        ("look up a stuck message", sql::per_queue::kind_and_key(&shared.queues[call.queue].name));
    match call::rows(client, what, &statement, &[&call.lease.id]).await {
        Ok(rows) => rows
            .first()
            .map_or(Ok((None, false)), |row| Ok((call::column(row, 0, what)?, call::column(row, 1, what)?))),
        Err(error) if error.is_retryable() => Err(error),
        // The queue was renamed, so the message may have a key.
        Err(_) => Ok((None, true)),
    }
}

fn location(shared: &Shared, call: &Call) -> Location {
    shared.capsules[shared.queues[call.queue].source.capsule].location
}

fn cannot_be_stopped(shared: &Shared, call: &Call) -> bool {
    location(shared, call) != Location::Supervised
}

/// A handler in another process reports this itself, because only it knows which job blocks that process.
fn is_stuck(shared: &Shared, call: &Call) -> bool {
    let limit = call.timeout + shared.settings.grace + MARGIN;
    if location(shared, call) == Location::Local
        && call.cancel.started_at().is_some_and(|at| at.elapsed() >= limit)
    {
        call.cancel.set_stuck();
    }
    call.cancel.is_stuck()
}

/// Returns whether every slot of a worker pool has a stuck handler. The shards share the slots.
fn is_pool_stuck(shared: &Shared, capsule: usize) -> bool {
    let count = |engine: &Shared| {
        engine
            .calls
            .select(|call| call.cancel.is_stuck() && engine.queues[call.queue].source.capsule == capsule)
            .len()
    };
    let stuck_ct = count(shared) + shared.of_other_shards().iter().map(|other| count(other)).sum::<usize>();
    stuck_ct >= shared.capsules[capsule].concurrency
}

fn has_only_stuck_deliveries(shared: &Shared) -> bool {
    let deliveries = shared.deliveries();
    deliveries.len() > 0 && deliveries.len() == deliveries.stuck_ct()
}
