//! The steps of a history. A step names a message by its payload, so it keeps its meaning when other steps are removed.

use super::jobs::Name;
use super::world::{Lane, Queue};

pub(super) const SESSIONS: [&str; 3] = ["a", "b", "c"];

/// An index into [`SESSIONS`].
pub(super) type Session = usize;

#[derive(Debug, Clone)]
pub(super) enum Step {
    Begin(Session, Isolation),
    Commit(Session),
    Rollback(Session),
    Call(Session, Queue, Call),
    /// Continues the session's last `cancel_all` or `move_all` from its cursor.
    NextBatch(Session),
    PassHour,
    /// Asks for results, watches them and reports progress: see `results.sql`. It is skipped while a transaction may
    /// hold locks.
    Await,
    /// Replaces the database with its complete dump. It is skipped while a transaction is open.
    Restore,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Isolation {
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

/// A call of a public function. Durations are in hours, and `n` is the number in a payload.
#[derive(Debug, Clone)]
pub(super) enum Call {
    Send(Send),
    /// A payload number must identify one message. So `harness.sql` adds `offset` to it in the copies for the second queue.
    Publish {
        send: Send,
        receivers: &'static [Queue],
        offset: i64,
    },
    /// As for a publish, `offset` is added to the copy's payload number.
    Resend {
        n: i64,
        offset: i64,
    },
    PurgeArchived {
        n: i64,
    },
    Read {
        reader: Reader,
        qty: usize,
    },
    /// With `is_stale`, the call passes the leases of the previous deliveries.
    Settle {
        ns: Vec<i64>,
        outcome: Outcome,
        is_stale: bool,
    },
    PgmqDelete {
        n: i64,
        archives: bool,
    },
    PgmqSetVt {
        n: i64,
        delay: i64,
    },
    Sweep,
    Maintain,
    SetLimit(usize),
    SetPausing(bool),
    RunNow(Selection),
    Reschedule {
        n: i64,
        delay: i64,
    },
    RescheduleByKey {
        key: u8,
        delay: i64,
    },
    CancelWithUndo {
        n: i64,
        operation: i64,
    },
    RedriveFamily {
        n: i64,
    },
    Cancel {
        n: i64,
    },
    /// `operation` numbers the calls that can be undone.
    CancelAll {
        filter: Filter,
        qty: usize,
        operation: i64,
    },
    MoveAll {
        filter: Filter,
        qty: usize,
        operation: i64,
    },
    Redrive(Redrive),
    Purge {
        n: i64,
    },
    PurgeAll {
        filter: Filter,
        qty: usize,
        operation: i64,
    },
    Undo {
        operation: i64,
        qty: usize,
    },
    /// A call for the batch with this ID.
    Batch(i64, BatchCall),
    PurgeQueue,
    DropQueue,
    /// Creates a dropped queue again, with the name and the options that it had.
    CreateQueue,
    RenameQueue(&'static str),
    /// Starts a paced redrive. Its function is `With`. A slow one has a rate, so it needs several steps.
    StartRedrive {
        redrive: Redrive,
        is_slow: bool,
    },
    RedriveStep,
    /// A handler's request for its steps. With `is_engine`, it goes through the function that a worker calls.
    Handle {
        ns: Vec<i64>,
        request: Request,
        is_engine: bool,
        is_stale: bool,
    },
    /// `n` is that of the job. With `is_former`, the signal goes to an ID that the job no longer has.
    Signal {
        n: i64,
        is_former: bool,
        name: Name,
        value: i64,
    },
    SignalByKey {
        key: u8,
        name: Name,
        value: i64,
    },
    /// Exports a dead letter, and imports it with a new ID, without keys, and with the payload number `new_n`.
    Import {
        n: i64,
        new_n: i64,
        to_other_queue: bool,
    },
    DropSteps,
    /// The part of the maintenance that deletes steps. Unlike `Maintain`, it also runs beside open transactions.
    ExpireSteps,
}

/// `Fail` saves the failure of a checkpoint's function, and `Reopen` prepares it for a retry.
#[derive(Debug, Clone)]
pub(super) enum Request {
    Load,
    Save { name: Name, value: i64 },
    Fail { name: Name, value: i64 },
    Reopen { name: Name },
    Start { name: Name, children: Vec<(Queue, Item)> },
    Suspend { name: Name, timeout: i64, among: Vec<Name> },
    GiveUp { name: Name },
    Tried { number: i64 },
    Pass,
    CancelChildren { name: Name },
}

impl Request {
    pub(super) fn ends_delivery(&self) -> bool {
        matches!(self, Self::Suspend { .. } | Self::GiveUp { .. })
    }
}

impl Call {
    /// Whether the call has its step's queue as an argument. The others must not fail because of a rename or a drop.
    pub(super) fn names_queue(&self) -> bool {
        match self {
            Self::Publish { .. } => false,
            Self::Batch(_, call) => matches!(call, BatchCall::FanOut(_)),
            _ => true,
        }
    }

    pub(super) fn may_use_other_queue(&self) -> bool {
        match self {
            Self::Redrive(redrive) | Self::StartRedrive { redrive, .. } => redrive.to_other_queue,
            Self::Handle { request, .. } => {
                matches!(request, Request::Start { .. } | Request::CancelChildren { .. })
            }
            _ => matches!(
                self,
                Self::MoveAll { .. } | Self::Undo { .. } | Self::Signal { .. } | Self::RedriveFamily { .. }
            ),
        }
    }

    /// Whether the call may lock its queue's tables against readers.
    pub(super) fn locks_queue(&self) -> bool {
        matches!(self, Self::PurgeQueue | Self::DropQueue | Self::CreateQueue | Self::RenameQueue(_))
    }
}

#[derive(Debug, Clone)]
pub(super) enum BatchCall {
    Create,
    FanOut(Vec<Item>),
    Seal,
    Cancel { operation: i64 },
    Finish,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Send {
    /// The batch that the messages join.
    pub(super) batch: Option<i64>,
    pub(super) items: Vec<Item>,
    /// Whether to call the function that also returns the outcome.
    pub(super) reports: bool,
    pub(super) delay: Option<i64>,
    pub(super) on_conflict: Option<&'static str>,
    pub(super) unique_until: Option<&'static str>,
    pub(super) has_unique_for: bool,
    pub(super) has_max_wait: bool,
    /// Each deadline is half an hour into the hour that begins this many hours after the message is due.
    pub(super) expires_in: Option<i64>,
    pub(super) retries_for: Option<i64>,
}

pub(super) const UNIQUE_FOR: i64 = 1;
pub(super) const MAX_WAIT: i64 = 2;
pub(super) const VISIBILITY_TIMEOUT: i64 = 1;

#[derive(Debug, Clone, Copy)]
pub(super) struct Item {
    pub(super) n: i64,
    pub(super) key: Option<u8>,
    pub(super) lane: Option<Lane>,
}

/// The place in a prefetcher's read from which a message with one or two attempts left ends it.
pub(super) const FREE_SLOTS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    Client,
    /// The attempt starts only when the worker extends the lease.
    Worker,
    /// A quick claim without limits on prefetching.
    QuickClaim,
    /// A quick claim for a worker with [`FREE_SLOTS`].
    Prefetcher,
    PgmqRead,
    PgmqPop,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Ack,
    AckOne,
    Fail(i64),
    Defer(i64),
    /// A failure that uses no attempt, as after HTTP status 429. Its delay exceeds the default backoff.
    Throttle(i64),
    Release,
    /// A handler process has crashed while it ran several messages, or only this one.
    ReleaseSuspects,
    FailCulprit(i64),
    PostponeSuspects(i64),
    /// The worker was asked to stop.
    RecordStop,
    DeadLetter,
    Extend,
    /// An operator interrupts the delivery. Its worker then keeps the lease while the handler stops, and releases it.
    Interrupt,
    ExtendInterrupted,
    ReleaseInterrupted,
}

impl Outcome {
    /// The outcome of one message in a batch. A worker's batch of failures also has other outcomes.
    pub(super) fn at(self, index: usize) -> Self {
        match (self, index) {
            (Self::Fail(delay), 2) => Self::Defer(delay),
            (Self::Defer(delay), 2) if delay > 0 => Self::Throttle(delay),
            (Self::Defer(_), 1) => Self::DeadLetter,
            _ => self,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Filter {
    All,
    Group(u8),
    Key(u8),
    Payload(i64),
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Selection {
    One(i64),
    Matching(Filter),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Redrive {
    pub(super) function: RedriveFunction,
    pub(super) filter: Filter,
    pub(super) qty: usize,
    pub(super) delay: Option<i64>,
    pub(super) to_other_queue: bool,
    /// Only for the function `With`.
    pub(super) restart: Option<Restart>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Restart {
    FromStart,
    FromStep(Name),
    Reopen(Name),
}

impl Redrive {
    pub(super) fn target(&self, source: Queue) -> Queue {
        if self.to_other_queue { source.opposite() } else { source }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RedriveFunction {
    One,
    All,
    Batch,
    To,
    With { operation: i64, patches: bool },
}

/// The operation ID for a numbered operation. It must be within a day of the clock, which starts on 2030-01-01.
/// The next ID stays free for the descendants that a purge or a restart cancels.
pub(super) fn operation_id(operation: i64) -> i64 {
    (1_893_456_000 + 12 * 3600) * 1_000_000 + 2 * operation
}
