//! The outcomes of single messages of a paced redrive.

use std::time::Duration;

use vtq::admin::{Attempt, Became, Cause, RedriveFilter, RedriveStatus};
use vtq::{MessageId, Queue};

/// A message of the trial.
#[derive(Debug, Clone)]
pub(crate) struct Tried {
    pub(crate) id: MessageId,
    pub(crate) outcome: TrialOutcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TrialOutcome {
    Waiting,
    Running,
    /// It has completed, after this run time.
    Done(Option<Duration>),
    /// An attempt has failed, and it has attempts left.
    Failed,
    DeadAgain,
    /// An undo has restored the original dead letter.
    Restored,
    Removed,
}

impl Tried {
    pub(super) async fn fetch(queue: &Queue, status: &RedriveStatus) -> vtq::Result<Vec<Self>> {
        let mut tried = Vec::new();
        for found in queue.retry_outcomes(&status.trial_ids).await? {
            let outcome = match found.became {
                Became::Waiting => TrialOutcome::Waiting,
                Became::Running => TrialOutcome::Running,
                Became::Done => TrialOutcome::Done(found.took),
                Became::Failed => TrialOutcome::Failed,
                Became::Dead => match new_cause(queue, status, found.id).await? {
                    Some(_) => TrialOutcome::DeadAgain,
                    None => TrialOutcome::Restored,
                },
                _ => TrialOutcome::Removed,
            };
            tried.push(Self { id: found.id, outcome });
        }
        Ok(tried)
    }

    fn has_failed(&self) -> bool {
        matches!(self.outcome, TrialOutcome::Failed | TrialOutcome::DeadAgain)
    }
}

/// A message that has failed since it was retried.
#[derive(Debug, Clone)]
pub(crate) struct NewFailure {
    pub(crate) id: MessageId,
    /// Why it was dead-lettered again. `None` if it has attempts left.
    pub(crate) reason: Option<String>,
    /// The attempt with its error. `None` if it has left no error, or its worker has crashed.
    pub(crate) attempt: Option<Attempt>,
    /// Whether it has the ID of the retried cause.
    pub(crate) has_same_cause: bool,
}

impl NewFailure {
    pub(super) async fn fetch(
        queue: &Queue,
        status: &RedriveStatus,
        tried: &[Tried],
    ) -> vtq::Result<Option<Self>> {
        let (id, is_dead) = match tried.iter().find(|one| one.has_failed()) {
            Some(one) => (one.id, one.outcome == TrialOutcome::DeadAgain),
            None => match queue.redrive_failure().await? {
                Some(found) => (found.id, found.became == Became::Dead),
                None => return Ok(None),
            },
        };
        let dead = new_cause(queue, status, id).await?;
        if is_dead && dead.is_none() {
            return Ok(None);
        }
        let attempt = match &dead {
            Some(dead) if dead.is_crash() => None,
            _ => last_error(queue, status, id).await?,
        };
        let has_same_cause = match (&status.cause, &dead, &attempt) {
            (Some(retried), Some(dead), _) if retried.cause == dead.cause => true,
            // The message has no cause yet, or one that may differ only in its reason.
            (Some(retried), _, Some(attempt)) => {
                queue.attempt_has_cause(id, attempt.read_ct, retried).await?
            }
            _ => false,
        };
        Ok(Some(Self { id, reason: dead.map(|dead| dead.reason), attempt, has_same_cause }))
    }
}

/// Returns the cause of a message that was dead-lettered during the redrive. A restored dead letter keeps its earlier time.
async fn new_cause(queue: &Queue, status: &RedriveStatus, id: MessageId) -> vtq::Result<Option<Cause>> {
    let filter = RedriveFilter::new().ids(&[id]).dead_after(status.started_at);
    Ok(queue.dlq_causes(&filter, 1).await?.pop())
}

/// Returns the last attempt of a message that has left an error during the redrive.
async fn last_error(queue: &Queue, status: &RedriveStatus, id: MessageId) -> vtq::Result<Option<Attempt>> {
    let has_error = |attempt: &Attempt| {
        attempt.error_class.is_some() || attempt.error_code.is_some() || attempt.error_message.is_some()
    };
    let attempts = queue.attempts(id).await?;
    Ok(attempts.into_iter().rfind(|attempt| attempt.ended_at > status.started_at && has_error(attempt)))
}
