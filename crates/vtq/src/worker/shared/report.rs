//! Reports to the settler: deliveries that ended, and suspects that are about to start.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::failure::Failure;
use crate::message::Lease;
use crate::queue::result::HandlerResult;
use crate::queue::step::Suspension;
use crate::worker::attempt::Attempt;
use crate::worker::handler::outcome::Outcome;
use crate::worker::handler::record::{AttemptRecord, Blame};

/// Something for the settler to record.
#[derive(Debug)]
pub(crate) enum Report {
    Ended(Ended),
    Starting(Starting),
    /// The worker wants to stop reading for a suspect.
    IsolationWanted(oneshot::Sender<IsolationAnswer>),
    IsolationEnded,
}

/// The result of `vtq._begin_isolation`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum IsolationAnswer {
    Granted,
    /// Too many other workers isolate suspects. The latest has done so for this long.
    Refused(Duration),
}

/// A suspect that waits until its start is recorded in the database.
#[derive(Debug)]
pub(crate) struct Starting {
    pub(crate) attempt: AttemptRecord,
    /// Signalled when the start is recorded.
    pub(crate) recorded: oneshot::Sender<()>,
}

/// A finished delivery and its outcome.
#[derive(Debug, Clone)]
pub(crate) struct Ended {
    pub(crate) queue: usize,
    pub(crate) lease: Lease,
    pub(crate) attempt: i32,
    pub(crate) ran: Duration,
    pub(crate) outcome: Outcome,
    /// `None` unless the sender wants a result.
    pub(crate) result: Option<Box<HandlerResult>>,
    /// Whether its lease was lost before it ended. Then only the fact is recorded, and the message stays as it is.
    pub(crate) is_late: bool,
    /// Its part in the end of its handler process, if that has ended.
    pub(crate) blame: Option<Blame>,
    /// The delay of a released suspect that must not be read again immediately.
    pub(crate) postponed_for: Option<Duration>,
    pub(crate) has_steps: bool,
    /// Replaces the delay of a deferral.
    pub(crate) suspension: Option<Box<Suspension>>,
    /// The steps that run again after a deferral.
    pub(crate) reopen: Box<[String]>,
    /// The error to record with a deferral.
    pub(crate) caught: Option<Failure>,
    pub(crate) lacks_handler: bool,
}

impl Ended {
    pub(crate) fn of(attempt: &AttemptRecord, state: &Attempt, outcome: Outcome, now: Instant) -> Self {
        let (queue, lease, ran, blame) =
            (attempt.queue, attempt.lease, ran(state, now), attempt.output().blame);
        let (result, is_late, has_steps, suspension, reopen) = Default::default();
        Self {
            queue,
            lease,
            attempt: attempt.number,
            ran,
            outcome,
            result,
            is_late,
            blame,
            postponed_for: None,
            has_steps,
            suspension,
            reopen,
            caught: None,
            lacks_handler: attempt.output().lacks_handler,
        }
    }
}

/// Returns how long a handler has run.
pub(crate) fn ran(state: &Attempt, now: Instant) -> Duration {
    state.started_at.map_or(Duration::ZERO, |at| now.saturating_duration_since(at))
}
