//! The state of a cause, from its redrive, its reason, and what has happened since its last dead letter.

use maud::{Html, html};
use vtq::admin::{Cause, step_advice};

use super::data::PageData;
use super::retry;
use crate::redrive::Redrive;
use crate::view::{self, Visitor, health};
use crate::watch::outage::RECOVERY;
use crate::words::duration;

/// What is known about a cause.
#[derive(Debug, Clone, Copy)]
pub(super) enum CauseState<'a> {
    /// It has a redrive, whose phase says more than any of the following.
    Retried(&'a Redrive),
    /// A step could not finish, for which there is this advice.
    StepFailed(&'static str),
    Rejected,
    Crashed,
    ByOperator,
    CustomReason,
    /// An attempt has failed with its error since its last dead letter.
    StillFailing,
    /// Jobs have succeeded since its last dead letter, and its error has stopped.
    AppearsResolved,
    /// Nothing since its last dead letter shows whether it is fixed.
    Unknown,
}

impl<'a> CauseState<'a> {
    pub(super) fn of(data: &PageData<'a>, cause: &Cause, visitor: &Visitor) -> Self {
        if let Some(redrive) = data.redrive_of(cause) {
            return Self::Retried(redrive);
        }
        match (cause.reason.as_str(), cause.error_class.as_deref().and_then(step_advice)) {
            _ if cause.is_crash() => Self::Crashed,
            ("permanent_failure", Some(advice)) => Self::StepFailed(advice),
            ("permanent_failure" | "undecodable", _) => Self::Rejected,
            ("by_operator", _) => Self::ByOperator,
            ("attempts_exhausted" | "expired", _) => Self::since_last_dead_letter(data, cause, visitor),
            // Any other reason was chosen by the caller that dead-lettered the message.
            _ => Self::CustomReason,
        }
    }

    fn since_last_dead_letter(data: &PageData<'_>, cause: &Cause, visitor: &Visitor) -> Self {
        // In a queue that fails only in part, other jobs succeed between any two dead letters.
        let has_stopped = visitor.clock.since(cause.last_dead_at) >= RECOVERY;
        match data.is_still_failing {
            Some(true) => Self::StillFailing,
            Some(false) if has_stopped && data.queue.was_done_since(cause.last_dead_at) => {
                Self::AppearsResolved
            }
            _ => Self::Unknown,
        }
    }

    /// Renders the state as a heading and its explanation.
    pub(super) fn render(self, data: &PageData<'_>, cause: &Cause, visitor: &Visitor) -> Html {
        let (heading, text) = match self {
            Self::Retried(redrive) => return retry::heading(redrive, visitor),
            Self::StepFailed(advice) => ("A step could not finish", advice.to_owned()),
            Self::Rejected => (
                "A retry alone will not help",
                "The handler rejected these messages or could not decode them. Fix the handler before you retry."
                    .to_owned(),
            ),
            Self::Crashed => {
                ("These messages may crash another worker", "Retry one message first, and watch the worker.".to_owned())
            }
            Self::ByOperator => {
                ("Dead-lettered by an operator", "Check with the operator before you retry these messages.".to_owned())
            }
            Self::CustomReason => (
                "Dead-lettered with a custom reason",
                "Resolve the reported problem before you retry these messages.".to_owned(),
            ),
            Self::StillFailing => {
                let advice = advice(data, "Fix the cause before you retry.");
                ("Still failing", format!("Attempts have failed with this error since the last dead letter. {advice}"))
            }
            Self::AppearsResolved => ("Appears resolved", recovery(data, cause, visitor)),
            Self::Unknown => {
                let ago = duration(visitor.clock.since(cause.last_dead_at));
                let advice = advice(data, "A trial shows whether the cause is fixed.");
                ("Not known to be fixed", format!("The latest message was dead-lettered {ago} ago. {advice}"))
            }
        };
        html! { h2 { (heading) } p { (text) } }
    }
}

/// Returns the advice about a pause if there is any, and otherwise `usual`.
fn advice(data: &PageData<'_>, usual: &'static str) -> &'static str {
    match data.queue.metrics.is_paused {
        true => "The queue is paused.",
        false if health::advises_pause(data.queue) => "Pause the queue to stop further failures.",
        false => usual,
    }
}

fn recovery(data: &PageData<'_>, cause: &Cause, visitor: &Visitor) -> String {
    let since = visitor.clock.to_the_second(cause.last_dead_at);
    let successes = match data.queue.done_last_minute() {
        Some(done @ 1..) => format!("{} completed in the last minute.", view::were(done)),
        _ => "Other messages have completed since then.".to_owned(),
    };
    format!("No new dead letters with this cause since {since}. {successes}")
}
