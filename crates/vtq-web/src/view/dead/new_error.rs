//! Compares the error of a retried message with the cause that it had.

use maud::{Html, html};
use vtq::Reason;
use vtq::admin::Cause;

use crate::access::Field;
use crate::redrive::{NewFailure, Redrive};
use crate::view::{Visitor, error_text};
use crate::words::capitalize;

/// Renders a failure since the start of the redrive, if there is one.
pub(super) fn sentence(redrive: &Redrive, visitor: &Visitor) -> Html {
    let Some(failure) = &redrive.failure else { return Html::default() };
    html! {
        p {
            a href=(format!("/q/{}/{}", redrive.status.queue, failure.id)) { "Message " (failure.id) }
            @if failure.reason.is_some() { " is a dead letter again" } @else { " has attempts left after a failure" }
            (comparison(redrive, visitor))
        }
    }
}

/// Returns the end of a sentence about the new failure: ` with the same error: “HTTP 503”`.
pub(super) fn comparison(redrive: &Redrive, visitor: &Visitor) -> String {
    let Some(failure) = &redrive.failure else { return String::new() };
    let Some(new) = Error::of_failure(failure, visitor) else { return String::new() };
    match redrive.cause() {
        None => format!(" with the error “{}”", new.label()),
        Some(_) if failure.has_same_cause => format!(" with the same error: “{}”", new.label()),
        Some(cause) => {
            let [new, old] = contrasting_labels([new, Error::of_cause(cause, visitor)]);
            format!(" with a different error: “{new}”, instead of “{old}”")
        }
    }
}

/// The parts of an error that the visitor may see. Without any, the dead-letter reason stands for it.
#[derive(Debug, Clone, Copy)]
struct Error<'a> {
    class: Option<&'a str>,
    code: Option<&'a str>,
    text: Option<&'a str>,
    reason: &'a str,
}

impl<'a> Error<'a> {
    fn of_cause(cause: &'a Cause, visitor: &Visitor) -> Self {
        Self {
            class: cause.error_class.as_deref(),
            code: cause.error_code.as_deref(),
            text: visitor.access.reveal_in_path().text(Field::Error, cause.error_message.as_deref()),
            reason: &cause.reason,
        }
    }

    fn of_failure(failure: &'a NewFailure, visitor: &Visitor) -> Option<Self> {
        let reason = failure.reason.as_deref();
        let Some(attempt) = &failure.attempt else {
            return Some(Self { class: None, code: None, text: None, reason: reason? });
        };
        Some(Self {
            class: attempt.error_class.as_deref(),
            code: attempt.error_code.as_deref(),
            text: visitor.access.reveal_in_path().text(Field::Error, attempt.error_message.as_deref()),
            reason: reason.unwrap_or("failed"),
        })
    }

    fn label(self) -> String {
        self.label_with(&error_text::short_lines([self.text]).remove(0))
    }

    fn label_with(self, line: &str) -> String {
        error_text::label_of_line(self.class, self.code, line)
            .unwrap_or_else(|| capitalize(Reason::in_words(self.reason)))
    }
}

/// Labels two errors by the part in which they differ.
fn contrasting_labels([one, other]: [Error<'_>; 2]) -> [String; 2] {
    let lines = error_text::short_lines([one.text, other.text]);
    if lines[0] == lines[1] && one.code != other.code {
        return [one.label_with(""), other.label_with("")];
    }
    [one.label_with(&lines[0]), other.label_with(&lines[1])]
}
