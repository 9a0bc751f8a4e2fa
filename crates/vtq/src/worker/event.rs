//! What a worker tells about itself, for users' logs and for tests.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};

use crate::message::{Lease, MessageId};
use crate::name::QueueName;
use crate::worker::handler::cancel::CancelCause;

/// Something that happened in a worker. None holds a payload, a header or a password.
///
/// All of it is also told by `tracing`, with the target `vtq::worker`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum WorkerEvent {
    /// The worker began.
    Started {
        /// Host, pid and a random part.
        worker_id: Arc<str>,
    },
    /// A handler was started.
    RunStarted {
        /// The queue.
        queue: QueueName,
        /// The delivery.
        lease: Lease,
        /// The attempt that it is.
        attempt: i32,
    },
    /// Nothing else starts in this process until this run has ended, or for 5 s: the delivery before it left no
    /// outcome, so the message may be what killed its worker.
    RunsAlone {
        /// The queue.
        queue: QueueName,
        /// The message.
        id: MessageId,
    },
    /// A run failed: why, and what became of the message. Told before its [`Settled`](Self::Settled), which a run whose
    /// lease was lost before it ended does not have.
    #[non_exhaustive]
    Failed {
        /// The queue.
        queue: QueueName,
        /// The delivery.
        lease: Lease,
        /// The attempt that it was.
        attempt: i32,
        /// The error with its causes, in the handler's words. What quotes the message, as the reason why one does not
        /// decode would, is left out, and kept with the attempt.
        error: String,
        /// The error's type, or the class that the handler gave it.
        class: Option<String>,
        /// What became of the message.
        ending: Ending,
        /// When it is due again, by the database's clock.
        visible_at: Option<DateTime<Utc>>,
    },
    /// A run ended, and the database has recorded how.
    Settled {
        /// The queue.
        queue: QueueName,
        /// The delivery.
        lease: Lease,
        /// The attempt that it was.
        attempt: i32,
        /// How it ended.
        ending: Ending,
        /// How long the handler ran.
        ran: Duration,
    },
    /// A lease was found gone: another delivery has happened, or the message was cancelled.
    LeaseLost {
        /// The queue.
        queue: QueueName,
        /// The message.
        id: MessageId,
    },
    /// A run was told to end early.
    Cancelled {
        /// The queue.
        queue: QueueName,
        /// The message.
        id: MessageId,
        /// Why.
        cause: CancelCause,
    },
    /// A connection broke in the middle of a statement. Told once, for it may happen again and again and does no harm:
    /// the worker connects again at once. Where it cannot, the database is away.
    ConnectionCut {
        /// Which part of the worker noticed.
        part: &'static str,
        /// What it said.
        error: String,
    },
    /// A standby was promoted, and the worker goes on with it. Told where `target_session_attrs` asks for a primary.
    PrimaryChanged {
        /// The address that the worker used until now, as `host:port`.
        from: String,
        /// The one that it uses now; the same where a proxy or a name leads to the primary.
        to: String,
        /// PostgreSQL's number for the history that the new primary writes, as `patronictl list` shows it.
        timeline: u32,
    },
    /// The database is away; told once, when it goes.
    DatabaseLost {
        /// Which part of the worker noticed: `fetch`, `settle` or `listen`.
        part: &'static str,
        /// What it said.
        error: String,
    },
    /// The database is back.
    DatabaseBack {
        /// Which part of the worker is connected again.
        part: &'static str,
        /// How long it was away.
        after: Duration,
    },
    /// The listener hears nothing: its connection broke, or a pooler swallows notifications. The worker polls. Of a
    /// connection that breaks again and is there again at once, only the first time is told.
    ListenerDeaf {
        /// Why.
        reason: String,
    },
    /// The listener hears again.
    ListenerHears,
    /// A queue cannot be served; told once, when it begins.
    QueueTrouble {
        /// The queue.
        queue: QueueName,
        /// What the database said.
        error: String,
    },
    /// A queue can be served again.
    QueueBack {
        /// The queue.
        queue: QueueName,
    },
    /// A message should be a dead letter, and its queue has no table for them. It stays in the queue, hidden, and is
    /// not run again.
    Unburied {
        /// The queue.
        queue: QueueName,
        /// The message.
        id: MessageId,
        /// What the database said.
        error: String,
    },
    /// A queue is paused: reads return nothing. Told at the start, and within a minute of a pause that begins later.
    QueuePaused {
        /// The queue.
        queue: QueueName,
        /// When the pause ends by itself.
        until: Option<DateTime<Utc>>,
        /// Why, in the words of whoever paused it.
        reason: Option<String>,
    },
    /// The pause of a queue has ended.
    QueueResumed {
        /// The queue.
        queue: QueueName,
    },
    /// Everything in a queue fails, so it rests in this worker: one message is tried now and then, and no failure but a
    /// message's first costs an attempt.
    #[non_exhaustive]
    QueueRests {
        /// The queue.
        queue: QueueName,
        /// The error of the run that failed last, as in [`Failed`](Self::Failed).
        error: String,
        /// Its type, or the class that the handler gave it.
        class: Option<String>,
    },
    /// A message has succeeded in a queue that rested, and the others go on.
    #[non_exhaustive]
    QueueGoesOn {
        /// The queue.
        queue: QueueName,
        /// How long it rested.
        after: Duration,
    },
    /// Retention and the like cannot run, and no waiting mends that; told once for a queue.
    MaintenanceRefused {
        /// The queue.
        queue: QueueName,
        /// What the database said: often which rights the worker's role lacks.
        error: String,
    },
    /// A schedule sent a message.
    ScheduleFired {
        /// The schedule.
        name: String,
        /// The tick.
        tick_at: DateTime<Utc>,
        /// The message.
        id: MessageId,
    },
    /// A schedule cannot send; told once for each reason.
    ScheduleTrouble {
        /// The schedule.
        name: String,
        /// Why.
        error: String,
    },
    /// A schedule can send again.
    ScheduleBack {
        /// The schedule.
        name: String,
    },
    /// The worker's role may not look at schedules: others have to fire them. Told once.
    SchedulesRefused {
        /// What the database said.
        error: String,
    },
    /// What this worker has done is in no figures: the database does not take them. Told once.
    #[non_exhaustive]
    FiguresRefused {
        /// What the database said: often which rights the worker's role lacks.
        error: String,
    },
    /// This worker came upon messages that are dead without a run that failed: their workers died, or they expired.
    #[non_exhaustive]
    FoundDead {
        /// The queue.
        queue: QueueName,
        /// Why, as it stands in the dead letters, such as `worker_died`.
        reason: String,
        /// How many.
        dead: u64,
        /// The first hundred of them.
        ids: Vec<MessageId>,
    },
    /// A sweep moved messages to the dead letters because they could no longer run. Told after their
    /// [`FoundDead`](Self::FoundDead).
    Swept {
        /// The queue.
        queue: QueueName,
        /// How many.
        dead: u64,
    },
    /// The worker waits for a notification, because there is nothing to do.
    Asleep,
    /// The worker takes no more messages and waits for those that run.
    Stopping {
        /// How many handlers are running.
        running: usize,
    },
}

/// How a run ended, and what became of its message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Ending {
    /// Handled.
    Done,
    /// Failed, and due again.
    Retried,
    /// Given back for later, or at once; it does not count.
    GivenBack,
    /// Dead: no run is left, or a retry cannot mend it.
    Dead,
    /// Failed or given back, and in the archive: a newer message with its unique key goes before it.
    Superseded,
    /// The lease was gone when it was to be settled; nothing was recorded.
    LeaseLost,
    /// The connection broke before the answer came, and when asked again the lease was gone: the first try has settled
    /// it, or the message was delivered again.
    Unknown,
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Done => "done",
            Self::Retried => "retry",
            Self::GivenBack => "given back",
            Self::Dead => "dead",
            Self::Superseded => "superseded",
            Self::LeaseLost => "lease lost",
            Self::Unknown => "unknown",
        })
    }
}
