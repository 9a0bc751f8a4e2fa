//! Writes the audit log. An entry that the database cannot store goes to the log of the process.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio_util::task::TaskTracker;
use vtq::admin::Act;
use vtq::{MessageId, Outgoing, Queue, Vtq};

use crate::mutex::lock;
use crate::query_error::QueryError;

const DAY: Duration = Duration::from_secs(24 * 3600);
pub(crate) const DEFAULT_RETENTION: Duration = DAY.saturating_mul(90);
/// The longest retention of the entries of producers and workers, which are far more numerous than the others.
const TRAFFIC_RETENTION: Duration = DAY.saturating_mul(7);
/// Pages refresh themselves, so an identical view is recorded only once in this time.
const VIEW_INTERVAL: Duration = Duration::from_secs(60);
const PURGE_INTERVAL: Duration = Duration::from_secs(60);

/// Who did what.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Entry {
    pub(crate) actor: String,
    pub(crate) actor_type: &'static str,
    pub(crate) action: &'static str,
    pub(crate) queue: Option<String>,
    pub(crate) ids: Vec<MessageId>,
    pub(crate) details: Value,
    /// Whether this is the routine work of a producer or worker.
    pub(crate) is_traffic: bool,
}

impl Entry {
    /// Returns whether two traffic entries differ only in their messages.
    fn can_absorb(&self, other: &Self) -> bool {
        self.is_traffic
            && (&self.actor, self.actor_type, self.action, &self.queue, &self.details)
                == (&other.actor, other.actor_type, other.action, &other.queue, &other.details)
    }

    fn to_json(&self, retention: Duration) -> Value {
        let retention = if self.is_traffic { retention.min(TRAFFIC_RETENTION) } else { retention };
        // Details that jsonb rejects, such as a filter with a NUL character, would fail the other entries too.
        let details = match Outgoing::new(&self.details) {
            Ok(_) => self.details.clone(),
            Err(_) => json!({ "json": self.details.to_string() }),
        };
        json!({
            "actor": self.actor, "actor_type": self.actor_type, "action": self.action, "queue": self.queue,
            "msg_ids": self.ids, "details": details, "retention": retention.as_secs_f64(),
        })
    }

    fn log(&self) {
        tracing::info!(
            actor = self.actor, actor_type = self.actor_type, queue = self.queue, msg_ids = ?self.ids,
            details = %self.details, "audit: {}", self.action
        );
    }
}

/// The entries for the next statement, and the requests that wait for it.
#[derive(Debug, Default)]
struct Pending {
    entries: Vec<Entry>,
    waiters: Vec<oneshot::Sender<()>>,
    is_writing: bool,
}

/// The writer. It runs one statement at a time, so concurrent requests share a commit.
#[derive(Debug)]
pub(crate) struct Audit {
    vtq: Vtq,
    retention: Duration,
    /// A shutdown waits for these.
    tasks: TaskTracker,
    pending: Mutex<Pending>,
    recent_views: Mutex<HashMap<String, Instant>>,
    purged_at: Mutex<Option<Instant>>,
    is_failing: AtomicBool,
}

impl Audit {
    pub(crate) fn new(vtq: Vtq, retention: Duration, tasks: TaskTracker) -> Self {
        Self {
            vtq,
            retention,
            tasks,
            pending: Mutex::default(),
            recent_views: Mutex::default(),
            purged_at: Mutex::default(),
            is_failing: AtomicBool::new(false),
        }
    }

    /// Records an entry. The result completes when it is stored. Dropping the result does not cancel the write.
    pub(crate) fn record(self: &Arc<Self>, entry: Entry) -> oneshot::Receiver<()> {
        if !entry.is_traffic {
            entry.log();
        }
        let (waiter, stored) = oneshot::channel();
        let mut pending = lock(&self.pending);
        match pending.entries.iter_mut().find(|other| other.can_absorb(&entry)) {
            Some(other) => other.ids.extend(entry.ids),
            None => pending.entries.push(entry),
        }
        pending.waiters.push(waiter);
        if !std::mem::replace(&mut pending.is_writing, true) {
            self.tasks.spawn(self.clone().write_pending());
        }
        stored
    }

    /// Adds the keys of `outcome` to the details of a stored entry.
    pub(crate) async fn complete(&self, entry: &Entry, outcome: &Value) {
        tracing::info!(actor = entry.actor, queue = entry.queue, %outcome, "audit: {} finished", entry.action);
        if let Err(error) = self.vtq.complete_audit(&entry.to_json(self.retention), outcome).await {
            tracing::warn!("{}", QueryError::from(error));
        }
    }

    /// Returns whether a view must be recorded, because no identical one was recorded recently.
    pub(crate) fn is_new_view(&self, view: &Entry) -> bool {
        let mut recent = lock(&self.recent_views);
        let key = format!("{view:?}");
        if recent.get(&key).is_some_and(|at| at.elapsed() < VIEW_INTERVAL) {
            return false;
        }
        // Forgetting a view only records it once more.
        if recent.len() >= 10_000 {
            recent.clear();
        }
        recent.insert(key, Instant::now());
        true
    }

    async fn write_pending(self: Arc<Self>) {
        loop {
            let Pending { entries, waiters, .. } = {
                let mut pending = lock(&self.pending);
                let is_writing = !pending.entries.is_empty();
                std::mem::replace(&mut *pending, Pending { is_writing, ..Pending::default() })
            };
            if entries.is_empty() {
                return;
            }
            self.write(&entries).await;
            for waiter in waiters {
                let _ = waiter.send(());
            }
        }
    }

    async fn write(&self, entries: &[Entry]) {
        let rows: Value = entries.iter().map(|entry| entry.to_json(self.retention)).collect();
        let cause = match self.vtq.write_audit(&rows).await {
            Ok(true) => {
                self.is_failing.store(false, Ordering::Relaxed);
                return self.purge_if_due();
            }
            Ok(false) => {
                "the database is read-only, or the role needs `vtq grant ROLE --to serve`".to_owned()
            }
            Err(error) => QueryError::from(error).to_string(),
        };
        if !self.is_failing.swap(true, Ordering::Relaxed) {
            tracing::warn!("audit entries go only to this log: {cause}");
        }
        // The other entries were logged when they were recorded.
        entries.iter().filter(|entry| entry.is_traffic).for_each(Entry::log);
    }

    fn purge_if_due(&self) {
        let mut purged_at = lock(&self.purged_at);
        if purged_at.is_some_and(|at| at.elapsed() < PURGE_INTERVAL) {
            return;
        }
        *purged_at = Some(Instant::now());
        let vtq = self.vtq.clone();
        tokio::spawn(async move {
            loop {
                match vtq.purge_audit().await {
                    Ok(0) => return,
                    Ok(_) => {}
                    Err(error) => return tracing::warn!("{}", QueryError::from(error)),
                }
            }
        });
    }
}

/// Lists the operations that can be undone. Those that ran through a server have their token or user in place of its role.
pub(crate) async fn acts_by_actor(vtq: &Vtq, queue: &Queue) -> vtq::Result<Vec<Act>> {
    let mut acts = queue.acts().await?;
    if acts.is_empty() {
        return Ok(acts);
    }
    // The first shard stores the audit log, and may be unavailable.
    let actors =
        vtq.audit_actors(&acts.iter().map(|act| act.id).collect::<Vec<_>>()).await.unwrap_or_default();
    for act in &mut acts {
        if let Some(actor) = actors.get(&act.id.to_string()).and_then(Value::as_str) {
            actor.clone_into(&mut act.role);
        }
    }
    Ok(acts)
}

/// Returns `vtq.explain`. If an operation has removed the message, its token or user replaces the role in the same way.
pub(crate) async fn explain_by_actor(vtq: &Vtq, queue: &Queue, id: MessageId) -> vtq::Result<Value> {
    let mut facts: Value = serde_json::from_str(queue.explain(id).await?.get()).unwrap_or_default();
    if let Some(act) = facts["operation"]["act"].as_i64()
        && let Some(actor) = vtq.audit_actors(&[act]).await.unwrap_or_default().remove(&act.to_string())
    {
        facts["operation"]["role"] = actor;
    }
    Ok(facts)
}
