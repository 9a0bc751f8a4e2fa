//! Dispatch on job kinds. The rules here also apply to the workers of other languages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::failure::Failure;
use crate::job::kindless;
use crate::message::Message;
use crate::queue::step;
use crate::worker::handler::context::Context;
use crate::worker::handler::outcome::Outcome;
use crate::worker::handler::{AnyHandler, Handler};
use crate::worker::log;

/// The delay of a message with an unknown kind doubles from 1 s up to this.
const MAX_DELAY: Duration = Duration::from_secs(60);
/// Before that, it has this delay twice for each other worker, because one may get it again. Another worker claims the turn
/// within it.
const HAND_OVER: Duration = Duration::from_millis(100);
/// How often such a message is deferred, which takes about an hour.
const MAX_DEFERRALS: u32 = 65;

/// Returns the position in `kinds` of the handler for a message. `None` stands for a handler without a kind.
///
/// A message without a kind goes to the handler without a kind, or else to the only handler.
///
/// # Errors
/// The outcome to record if no handler matches. During a rolling deployment, a newer worker may know the kind, so the
/// message is deferred at first.
pub fn select_kind<'a>(
    message: &Message,
    mut kinds: impl ExactSizeIterator<Item = Option<&'a str>>,
) -> Result<usize, Outcome> {
    let kind = message.known_kind();
    if kind.is_none() && kinds.len() == 1 {
        return Ok(0);
    }
    kinds.position(|known| known == kind.as_deref()).ok_or_else(|| unknown(message, kind.as_deref()))
}

fn unknown(message: &Message, kind: Option<&str>) -> Outcome {
    let reason = match kind {
        Some(kind) => format!("this worker has no handler for the kind `{kind}`"),
        None => "this worker has no handler for messages without a kind".to_owned(),
    };
    without_handler(message, reason)
}

fn without_handler(message: &Message, reason: String) -> Outcome {
    // The message's age would not do as the bound, because it includes delays and the time in a backlog.
    let deferrals = u32::try_from(message.lease.read_ct - message.attempt).unwrap_or(0);
    if deferrals >= MAX_DEFERRALS {
        return Outcome::Failed(Failure::new(reason).class("UnknownKind"));
    }
    Outcome::Deferred { delay: delay(deferrals, 0), reason: Some(reason) }
}

fn delay(deferrals: u32, other_workers: u32) -> Duration {
    let doubled = |count| Duration::from_secs(2_u64.saturating_pow(count)).min(MAX_DELAY);
    deferrals.checked_sub(2 * other_workers).map_or(HAND_OVER, doubled)
}

impl Context {
    /// Checks that a message without a kind may run as `kind`, the worker's only one for its queue.
    ///
    /// # Errors
    /// As [`select_kind`], if another live worker of the queue has a different kind.
    #[doc(hidden)]
    pub async fn check_assumed_kind(&self, message: &Message, kind: &str) -> Result<(), Outcome> {
        let Some(run) = &self.run else { return Ok(()) };
        match run.other_kinds.exist(&run.vtq, &self.queue, kind, run.worker).await {
            Ok(false) => Ok(()),
            Ok(true) => Err(without_handler(
                message,
                format!(
                    "the message has no kind, and another worker of its queue has a different one than `{kind}`"
                ),
            )),
            Err(error) => Err(Outcome::Deferred { delay: HAND_OVER, reason: Some(error.to_string()) }),
        }
    }

    /// Takes the error of [`select_kind`], and lets another worker try.
    /// Suspensions are deferrals too, but must not count toward its limit.
    #[doc(hidden)]
    pub async fn excuse_suspensions(&self, outcome: Outcome) -> Outcome {
        self.record.output().lacks_handler = true;
        if let (Outcome::Deferred { reason, .. }, Some(run)) = (&outcome, &self.run) {
            let deferrals = u32::try_from(self.lease.read_ct - self.record.number).unwrap_or(0);
            return Outcome::Deferred { delay: delay(deferrals, run.other_workers), reason: reason.clone() };
        }
        let (Outcome::Failed(failure), Some(run)) = (&outcome, &self.run) else { return outcome };
        let last = async {
            let client = run.vtq.client().await?;
            client.bounded("list steps", step::last_suspension(&*client, &self.queue, self.lease.id)).await
        };
        match last.await {
            Ok(Some(read_ct)) if i64::from(self.lease.read_ct - read_ct) <= i64::from(MAX_DEFERRALS) => {
                Outcome::Deferred { delay: MAX_DELAY, reason: Some(failure.message().to_owned()) }
            }
            _ => outcome,
        }
    }
}

/// The job types of one queue.
#[derive(Debug, Clone, Default)]
pub(crate) struct Kinds {
    pub(crate) types: Vec<(Option<&'static str>, Arc<dyn AnyHandler>)>,
    /// Whether a message without a kind has run as a type that has one.
    has_assumed: Arc<AtomicBool>,
}

impl Kinds {
    pub(crate) fn of(kind: Option<&'static str>, handler: impl Handler) -> Self {
        Self { types: vec![(kind, Arc::new(handler))], has_assumed: Arc::default() }
    }

    /// Returns a kind that two job types have.
    pub(crate) fn duplicate(&self) -> Option<Option<&'static str>> {
        let kinds = || self.types.iter().map(|(kind, _)| *kind);
        kinds().find(|kind| kinds().filter(|other| other == kind).count() > 1)
    }

    /// Like [`select_kind`], but leaves a message without a kind to a job type without one that this process knows,
    /// or to another worker's.
    async fn select(&self, message: &Message, context: &Context) -> Result<&Arc<dyn AnyHandler>, Outcome> {
        let queue = &context.queue;
        let (kind, handler) = &self.types[select_kind(message, self.types.iter().map(|(kind, _)| *kind))?];
        if let Some(kind) = kind
            && message.is_without_kind()
        {
            if kindless::is_known(queue.as_str()) {
                return Err(unknown(message, None));
            }
            // A future with a database call is large, and every attempt would otherwise copy it.
            Box::pin(context.check_assumed_kind(message, kind)).await?;
            if !self.has_assumed.swap(true, Ordering::Relaxed) {
                log::kind_assumed(queue, kind);
            }
        }
        Ok(handler)
    }
}

impl Handler for Kinds {
    async fn handle(&self, message: Message, context: Context) -> Outcome {
        match self.select(&message, &context).await {
            Ok(handler) => handler.start(message, context).await,
            Err(outcome) => {
                if message.lease.read_ct == 1 {
                    log::unknown_kind(message.kind().as_deref());
                }
                context.excuse_suspensions(outcome).await
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::value::{RawValue, to_raw_value};

    use super::*;

    fn message(kind: Option<&str>) -> Message {
        let headers = kind.map(|kind| to_raw_value(&serde_json::json!({"a": 1, "vtq_kind": kind})).unwrap());
        Message { headers, ..Message::fake(1, RawValue::NULL.to_owned()) }
    }

    #[test]
    fn handler_is_selected_by_kind() {
        let (a, b) = (Some("a"), Some("b"));
        for (kind, kinds, expected) in [
            (b, &[a, b][..], Some(1)),
            (b, &[a], None),
            (b, &[None], None),
            (None, &[a], Some(0)),
            (None, &[a, None], Some(1)),
            (None, &[a, b], None),
        ] {
            assert_eq!(
                select_kind(&message(kind), kinds.iter().copied()).ok(),
                expected,
                "{kind:?} {kinds:?}"
            );
        }
    }

    #[test]
    fn unknown_kind_is_deferred_for_an_hour_and_then_fails() {
        let (mut message, mut total) = (message(Some("new")), Duration::ZERO);
        let failure = loop {
            match select_kind(&message, [Some("old")].into_iter()) {
                Err(Outcome::Deferred { delay, .. }) => total += delay,
                Err(Outcome::Failed(failure)) => break failure,
                other => panic!("{other:?}"),
            }
            message.lease.read_ct += 1;
        };

        assert_eq!(total.as_secs() / 60, 60);
        assert!(failure.message().contains("`new`") && !failure.is_permanent(), "{failure}");
    }
}
