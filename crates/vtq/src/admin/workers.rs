//! Lists the worker processes and their states.

use std::fmt;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use tokio_postgres::Row;
use tokio_postgres::types::Json;

use crate::admin::query::{FromRow, Query};
use crate::client::Vtq;
use crate::error::Result;
use crate::message::MessageId;
use crate::shards::merge::Listed;
use crate::sql::call::column;
use crate::sql::wire::Interval;

/// How long a worker may be silent. An idle worker sends a heartbeat every minute, and polls every 40 s by default. In
/// SQL it is `vtq._silence`.
pub(crate) const SILENCE: Duration = Duration::from_secs(120);

/// A worker process, as of its last heartbeat.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct WorkerInfo {
    /// The worker id, made of the host, the pid and a random part. A restarted process has a new id.
    pub id: String,
    /// The host that it runs on.
    pub host: String,
    /// Its process id.
    pub pid: i32,
    /// Its vtq version.
    pub version: String,
    /// The queues that it processes.
    pub queues: Vec<String>,
    /// When it started.
    pub started_at: DateTime<Utc>,
    /// The time of its last heartbeat.
    pub heartbeat_at: DateTime<Utc>,
    /// The time since its last heartbeat.
    pub heartbeat_age: Duration,
    /// When it last tried to read messages. A worker can send heartbeats without reading.
    pub last_claim_at: Option<DateTime<Utc>>,
    /// The time since it last tried to read messages.
    pub last_claim_age: Option<Duration>,
    /// The number of messages that it had leased at its last heartbeat.
    pub in_flight: i32,
    /// How it detects new messages when idle: `listening`, `polling`, or `deaf` (polling because notifications do not
    /// arrive). `None` if this is not known yet.
    pub wake_up: Option<String>,
    /// Its handlers that still run after their timeout and grace period, longest first.
    pub stuck_handlers: Vec<StuckHandler>,
    /// How long it may be silent before it counts as gone or stalled.
    pub(crate) allowed_silence: Duration,
}

/// A handler that still runs after its timeout and grace period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StuckHandler {
    /// The queue.
    pub queue: String,
    /// The message id.
    #[serde(rename = "msg_id")]
    pub id: MessageId,
    /// The message's job kind.
    pub kind: Option<String>,
    /// The number of the attempt.
    pub attempt: i32,
    /// When the attempt began.
    pub started_at: DateTime<Utc>,
}

/// The state of a worker, derived from its last heartbeat and its last read.
///
/// For an idle worker whose poll interval exceeds 20 s, that interval is added to the limit of two minutes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum WorkerState {
    /// It is sending heartbeats, and is reading or processing messages.
    Running,
    /// It is sending heartbeats, but at the last one it had no leases and had not read for over two minutes.
    Stalled,
    /// It has sent no heartbeat for over two minutes. It crashed or cannot reach the database.
    Gone,
}

impl WorkerInfo {
    /// Returns whether the worker processes this queue.
    pub fn serves(&self, queue: &str) -> bool {
        self.queues.iter().any(|served| served == queue)
    }

    /// Returns the worker's state.
    pub fn state(&self) -> WorkerState {
        if self.heartbeat_age > self.allowed_silence {
            return WorkerState::Gone;
        }
        // For a worker that has never claimed, count from its start.
        let asked_at = self.last_claim_at.unwrap_or(self.started_at);
        let silence = (self.heartbeat_at - asked_at).to_std().unwrap_or_default();
        if self.in_flight == 0 && silence > self.allowed_silence {
            WorkerState::Stalled
        } else {
            WorkerState::Running
        }
    }
}

impl fmt::Display for WorkerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Running => "running",
            Self::Stalled => "stalled",
            Self::Gone => "gone",
        })
    }
}

impl FromRow for WorkerInfo {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            id: column(row, "worker_id", what)?,
            host: column(row, "host", what)?,
            pid: column(row, "pid", what)?,
            version: column(row, "version", what)?,
            queues: column(row, "queues", what)?,
            started_at: column(row, "started_at", what)?,
            heartbeat_at: column(row, "heartbeat_at", what)?,
            heartbeat_age: column::<Interval>(row, "heartbeat_age", what)?.0,
            last_claim_at: column(row, "last_claim_at", what)?,
            last_claim_age: column::<Option<Interval>>(row, "last_claim_age", what)?.map(|age| age.0),
            in_flight: column(row, "in_flight", what)?,
            wake_up: column(row, "wake_up", what)?,
            stuck_handlers: column::<Json<_>>(row, "stuck_handlers", what)?.0,
            allowed_silence: column::<Interval>(row, "allowed_silence", what)?.0,
        })
    }
}

/// A worker has the same id on all shards. Its latest heartbeat is used.
impl Listed for WorkerInfo {
    fn key(&self) -> impl Ord + use<> {
        self.id.clone()
    }

    fn add(&mut self, mut other: Self) {
        let mut stuck_handlers = std::mem::take(&mut self.stuck_handlers);
        stuck_handlers.append(&mut other.stuck_handlers);
        stuck_handlers.sort_by_key(|handler| handler.started_at);
        let (in_flight, started_at) =
            (self.in_flight + other.in_flight, self.started_at.min(other.started_at));
        if other.heartbeat_age < self.heartbeat_age {
            *self = other;
        }
        (self.in_flight, self.started_at, self.stuck_handlers) = (in_flight, started_at, stuck_handlers);
    }

    fn weight(&self) -> i64 {
        -self.started_at.timestamp_micros()
    }
}

impl Vtq {
    /// Lists the worker processes, oldest first.
    ///
    /// A worker that stopped cleanly is not listed. A crashed worker is listed for a day.
    ///
    /// # SQL
    /// `vtq.workers`, `vtq.stuck_handlers`
    pub async fn workers(&self) -> Result<Vec<WorkerInfo>> {
        let statement = "\
            SELECT worker_id, host, pid, version, queues, started_at, heartbeat_at, heartbeat_age, \
            last_claim_at, last_claim_age, in_flight, wake_up, vtq._worker_silence(worker_id) AS \
            allowed_silence, coalesce(s.handlers, '[]') AS stuck_handlers \
            FROM vtq.workers() AS w LEFT JOIN ( \
                SELECT h.worker_id AS id, jsonb_agg(h ORDER BY h.started_at) AS handlers \
                FROM vtq.stuck_handlers() AS h GROUP BY h.worker_id \
            ) AS s ON s.id = w.worker_id \
            ORDER BY w.started_at, w.worker_id COLLATE \"C\"";
        Query::new(self, "list the workers", statement, &[]).on_available().await
    }
}
