//! Reports the stuck handlers to the database, and stops the worker with an error when they keep it from making progress.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::message::Lease;
use crate::sql;
use crate::sql::call;
use crate::sql::wire::Json;
use crate::worker::attempt::STUCK_WAIT;
use crate::worker::connection::Session;
use crate::worker::handler::record::AttemptRecord;
use crate::worker::shared::report::ran;
use crate::worker::shared::state::Shared;

/// How long the worker waits for a handler to return when it can run nothing else.
const FULL_LIMIT: Duration = Duration::from_secs(5);
/// How long a stuck handler may keep a suspect from running in isolation.
const BLOCKED_LIMIT: Duration = Duration::from_secs(30);
/// How often an unchanged list is stored again, in case the worker's row was recreated.
const RECORD_INTERVAL: Duration = Duration::from_secs(15);

/// The stuck handlers of one engine.
#[derive(Debug, Default)]
pub(super) struct StuckHandlers {
    /// The leases in the database's list, and when it was stored.
    recorded: Option<(Vec<Lease>, Instant)>,
    /// Why the worker makes no progress, and since when.
    obstacle: Option<(Obstacle, Instant)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Obstacle {
    AllSlots,
    NothingElse,
    Isolation,
}

impl StuckHandlers {
    pub(super) async fn tick(&mut self, shared: &Shared, session: &mut Session) {
        let stuck = stuck_attempts(shared);
        self.check_progress(shared, &stuck);
        self.record(shared, session, &stuck).await;
    }

    /// Stops the worker if the same obstacle has lasted for too long.
    fn check_progress(&mut self, shared: &Shared, stuck: &[AttemptRecord]) {
        let Some(first) = stuck.iter().find(|attempt| !attempt.state().can_be_killed()) else {
            return self.obstacle = None;
        };
        let obstacle = if shared.settings.is_once && has_only_stuck_deliveries(shared) {
            Obstacle::NothingElse
        } else if (0..shared.capsules.len()).any(|capsule| is_pool_stuck(shared, capsule)) {
            Obstacle::AllSlots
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
            Obstacle::NothingElse => (STUCK_WAIT, "only stuck handlers are left"),
            Obstacle::Isolation => (BLOCKED_LIMIT, "a message must run in isolation, but a handler is stuck"),
        };
        if since.elapsed() >= limit {
            shared.give_up(format!(
                "{why}, such as the handler of {}/{}",
                shared.queues[first.queue].name, first.lease.id
            ));
        }
    }

    /// Stores the list for `vtq.stuck_handlers`, if it has changed.
    async fn record(&mut self, shared: &Shared, session: &mut Session, stuck: &[AttemptRecord]) {
        let leases: Vec<Lease> = stuck.iter().map(|attempt| attempt.lease).collect();
        let is_current = match &self.recorded {
            Some((recorded, at)) => *recorded == leases && at.elapsed() < RECORD_INTERVAL,
            None => stuck.is_empty(),
        };
        if is_current {
            return;
        }
        let entry = |attempt: &AttemptRecord| {
            json!({
                "queue": shared.queues[attempt.queue].name.as_str(), "msg_id": attempt.lease.id,
                "kind": attempt.kind.as_deref(), "attempt": attempt.number, "seconds": ran(&attempt.state(), Instant::now()).as_secs_f64(),
            })
        };
        let (what, list) = ("record stuck handlers", &Value::from_iter(stuck.iter().map(entry)).to_string());
        let stored = session.run(what, |client| async move {
            call::rows(&*client, what, sql::RECORD_STUCK_HANDLERS, &[&&*shared.worker_id, &Json(list)]).await
        });
        if stored.await.is_ok() {
            self.recorded = (!leases.is_empty()).then(|| (leases, Instant::now()));
        }
    }
}

fn stuck_attempts(shared: &Shared) -> Vec<AttemptRecord> {
    let mut stuck = shared.deliveries().attempts(|state| state.stuck_since().is_some());
    stuck.sort_by_key(|attempt| (attempt.queue, attempt.lease.id));
    stuck
}

/// Returns whether every slot of a worker pool has a stuck handler. The shards share the slots.
fn is_pool_stuck(shared: &Shared, capsule: usize) -> bool {
    let count = |engine: &Shared| {
        stuck_attempts(engine)
            .iter()
            .filter(|stuck| engine.queues[stuck.queue].source.capsule == capsule)
            .count()
    };
    let stuck_ct = count(shared) + shared.of_other_shards().iter().map(|other| count(other)).sum::<usize>();
    stuck_ct >= shared.capsules[capsule].concurrency
}

fn has_only_stuck_deliveries(shared: &Shared) -> bool {
    let deliveries = shared.deliveries();
    // A message that has not started may wait for the key of a stuck handler.
    let stuck = deliveries
        .attempts(|state| state.needs_outcome() && (state.stuck_since().is_some() || state.is_prefetched()));
    deliveries.len() > 0 && deliveries.len() == stuck.len()
}
