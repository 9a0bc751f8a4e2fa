//! The events that a worker emits, for users' logs and for tests.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};

use crate::message::{BatchId, Lease, MessageId};
use crate::name::QueueName;
use crate::worker::ending::Ending;
use crate::worker::handler::record::CancelCause;

/// An event in a worker. Events never contain a payload, a header or a password.
///
/// Every event is also logged through `tracing`, with the target `vtq::worker`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum WorkerEvent {
    /// The worker has started.
    Started {
        /// The host name, the process ID and a random suffix.
        worker_id: Arc<str>,
    },
    /// A handler was started.
    RunStarted {
        /// The queue.
        queue: QueueName,
        /// The delivery.
        lease: Lease,
        /// The number of this attempt.
        attempt: i32,
    },
    /// A message runs in isolation, because its previous delivery recorded no outcome and may have crashed the worker.
    /// That applies after two such deliveries in a row, or before its last attempt. No other message starts in this
    /// process meanwhile.
    RunsAlone {
        /// The queue.
        queue: QueueName,
        /// The message.
        id: MessageId,
    },
    /// A message must not overlap with the running handlers, because a crash could dead-letter one of the messages. The
    /// worker reads nothing until those handlers finish.
    #[non_exhaustive]
    AwaitsIsolation {
        /// The queue.
        queue: QueueName,
        /// The message.
        id: MessageId,
        /// The queues and IDs of up to ten running messages.
        running: Vec<(QueueName, MessageId)>,
    },
    /// A trace header of a message is invalid, and the handler runs without it. Emitted at most once per minute.
    #[non_exhaustive]
    InvalidTraceHeader {
        /// The queue.
        queue: QueueName,
        /// The message.
        id: MessageId,
        /// `traceparent` or `tracestate`.
        header: &'static str,
    },
    /// An attempt failed. Emitted before the attempt's [`Settled`](Self::Settled) event. If the lease was lost before
    /// the attempt finished, no `Settled` event follows.
    #[non_exhaustive]
    Failed {
        /// The queue.
        queue: QueueName,
        /// The delivery.
        lease: Lease,
        /// The number of the attempt.
        attempt: i32,
        /// The handler's error with its causes. Text that quotes the message, such as a decoding error, is omitted here
        /// and stored only with the attempt.
        error: String,
        /// The error's type, or the class that the handler gave it.
        class: Option<String>,
        /// The resulting state of the message.
        ending: Ending,
        /// When the message is due again, by the database's clock.
        visible_at: Option<DateTime<Utc>>,
    },
    /// An attempt finished, and the database has recorded its outcome.
    Settled {
        /// The queue.
        queue: QueueName,
        /// The delivery.
        lease: Lease,
        /// The number of the attempt.
        attempt: i32,
        /// The result of the attempt.
        ending: Ending,
        /// How long the handler ran.
        ran: Duration,
    },
    /// The worker lost a lease, because the message was redelivered, dead-lettered or cancelled.
    LeaseLost {
        /// The queue.
        queue: QueueName,
        /// The message.
        id: MessageId,
    },
    /// The worker asked a handler to stop early.
    Cancelled {
        /// The queue.
        queue: QueueName,
        /// The message.
        id: MessageId,
        /// The reason for the cancellation.
        cause: CancelCause,
    },
    /// A handler still runs after its timeout and grace period, and occupies a slot. Its attempt is recorded as timed out.
    /// If the message has a key, that happens only when the handler returns, so that no other message gets the key.
    #[non_exhaustive]
    HandlerStuck {
        /// The queue.
        queue: QueueName,
        /// The delivery.
        lease: Lease,
        /// The number of the attempt.
        attempt: i32,
        /// The message's job kind.
        kind: Option<String>,
        /// How long the handler has run.
        ran: Duration,
    },
    /// A connection was lost during a statement, and the worker reconnects immediately. Emitted only once, because this
    /// is harmless and may recur. If reconnecting fails, [`DatabaseLost`](Self::DatabaseLost) follows.
    ConnectionCut {
        /// Which part of the worker noticed.
        part: &'static str,
        /// The error.
        error: String,
    },
    /// A standby was promoted, and the worker now uses it. Emitted only if `target_session_attrs` asks for a primary.
    PrimaryChanged {
        /// The previous address, as `host:port`.
        from: String,
        /// The new address. It equals `from` if a proxy or DNS name points to the primary.
        to: String,
        /// The new primary's timeline ID, as shown by `patronictl list`.
        timeline: u32,
    },
    /// The database is unavailable. Emitted once per outage.
    DatabaseLost {
        /// Which part of the worker noticed, such as `fetch` (reading) or `settle` (recording outcomes).
        part: &'static str,
        /// The error.
        error: String,
    },
    /// The database is available again.
    DatabaseBack {
        /// Which part of the worker is connected again.
        part: &'static str,
        /// The duration of the outage.
        after: Duration,
    },
    /// The listener is not receiving notifications, because its connection was lost or a pooler drops them. The worker
    /// polls instead. Repeated disconnections that recover immediately are reported only once.
    ListenerDeaf {
        /// The error.
        reason: String,
    },
    /// The listener receives notifications again.
    ListenerHears,
    /// The queues that match the worker's patterns have changed. Also emitted after the first search, even if it finds
    /// none. Each shard reports its queues separately.
    #[non_exhaustive]
    QueuesChanged {
        /// The queues that the worker processes from now on.
        added: Vec<QueueName>,
        /// The queues that were dropped or renamed, or on which the role has lost its privileges.
        removed: Vec<QueueName>,
    },
    /// The worker cannot process a queue. Emitted once, when the errors begin.
    QueueTrouble {
        /// The queue.
        queue: QueueName,
        /// The database error.
        error: String,
    },
    /// A statement that reads can do without has failed permanently. Emitted once per queue and error.
    #[non_exhaustive]
    StatementFailed {
        /// The queue.
        queue: QueueName,
        /// The database error.
        error: String,
    },
    /// The worker can process a queue again.
    QueueBack {
        /// The queue.
        queue: QueueName,
    },
    /// A message cannot be dead-lettered, because its queue has no dead-letter table. It stays hidden in the queue, and
    /// is not delivered again.
    Unburied {
        /// The queue.
        queue: QueueName,
        /// The message.
        id: MessageId,
        /// The database error.
        error: String,
    },
    /// A queue is paused: reads return nothing. Emitted at startup, and within a minute of a pause that begins later.
    QueuePaused {
        /// The queue.
        queue: QueueName,
        /// When the pause expires.
        until: Option<DateTime<Utc>>,
        /// The reason that was specified for the pause.
        reason: Option<String>,
    },
    /// A paused queue was resumed.
    QueueResumed {
        /// The queue.
        queue: QueueName,
    },
    /// This worker opened a queue's circuit breaker, because every attempt fails. It now reads about one message per
    /// second, plus messages that have been due for 10 minutes. Every failure still counts as an attempt.
    #[non_exhaustive]
    QueueRests {
        /// The queue.
        queue: QueueName,
        /// The last error, as in [`Failed`](Self::Failed).
        error: String,
        /// Its type, or the class that the handler gave it.
        class: Option<String>,
    },
    /// This worker closed a queue's circuit breaker, because an attempt succeeded, the queue is empty, or the queue
    /// option `circuit_breaker` was turned off.
    #[non_exhaustive]
    QueueGoesOn {
        /// The queue.
        queue: QueueName,
        /// How long the breaker was open.
        after: Duration,
    },
    /// Maintenance of a queue, or one of its steps, failed. It is emitted again only when the error changes.
    MaintenanceRefused {
        /// The queue.
        queue: QueueName,
        /// The database error, often a missing privilege.
        error: String,
    },
    /// A schedule sent a message.
    ScheduleFired {
        /// The schedule.
        name: String,
        /// The time of the scheduled run.
        tick_at: DateTime<Utc>,
        /// The message.
        id: MessageId,
    },
    /// A schedule skipped a run, because a queued message has its unique key.
    ScheduleOverlap {
        /// The schedule.
        name: String,
        /// The time of the skipped run.
        tick_at: DateTime<Utc>,
        /// The message that has the key.
        id: MessageId,
    },
    /// A schedule skipped runs that were not sent in time. Runs during a pause are not reported.
    ScheduleMissed {
        /// The schedule.
        name: String,
        /// The time of the first of these runs.
        tick_at: DateTime<Utc>,
        /// Their number.
        missed: u64,
    },
    /// This worker has held a schedule, because its application no longer declares it.
    ScheduleHeld {
        /// The schedule.
        name: String,
    },
    /// This worker has removed a subscription, because its application no longer declares it.
    SubscriptionRemoved {
        /// The queue.
        queue: QueueName,
        /// The pattern, followed by the kind in parentheses.
        subscription: String,
    },
    /// A schedule failed to send its message. Emitted again only when the error changes.
    ScheduleTrouble {
        /// The schedule.
        name: String,
        /// The error.
        error: String,
    },
    /// A schedule that had failed works again.
    ScheduleBack {
        /// The schedule.
        name: String,
    },
    /// This worker cannot read schedules, so another worker must run them. Emitted once.
    SchedulesRefused {
        /// The database error, often a missing privilege.
        error: String,
    },
    /// This worker cannot end a batch or send its follow-ups. Emitted once per error, however many batches have it.
    #[non_exhaustive]
    BatchTrouble {
        /// The first batch with this error.
        id: BatchId,
        /// The missing grant, or the database error.
        error: String,
    },
    /// The database rejected this worker's statistics, so they omit its attempts. Emitted once.
    #[non_exhaustive]
    FiguresRefused {
        /// The database error, often a missing privilege.
        error: String,
    },
    /// This worker dead-lettered messages without running them, because their workers crashed or they expired.
    #[non_exhaustive]
    FoundDead {
        /// The queue.
        queue: QueueName,
        /// The reason recorded in the dead letters, such as `worker_died`.
        reason: String,
        /// The number of messages.
        dead: u64,
        /// The IDs of the first 100 messages.
        ids: Vec<MessageId>,
    },
    /// A sweep dead-lettered messages that could no longer run. Emitted after their [`FoundDead`](Self::FoundDead)
    /// event.
    Swept {
        /// The queue.
        queue: QueueName,
        /// The number of messages.
        dead: u64,
    },
    /// The worker is idle, and waits for a notification or its next poll.
    Asleep,
    /// The worker has stopped reading, and waits for running handlers.
    Stopping {
        /// How many handlers are running.
        running: usize,
    },
    /// Outcomes cannot be recorded until other transactions release their locks on the messages. Emitted once per outcome.
    #[non_exhaustive]
    OutcomesLocked {
        /// The queue.
        queue: QueueName,
        /// The messages.
        ids: Vec<MessageId>,
    },
}
