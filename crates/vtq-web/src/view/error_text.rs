//! Labels for errors. An error's text may quote a payload, so visitors without read access see only its class and code.

use maud::{Html, html};
use vtq::admin::{Cause, FailedWith};
use vtq::{Reason, error_summary, shorten_errors};

use super::Visitor;
use crate::access::Field;
use crate::watch::outage::Outage;
use crate::words::{capitalize, number};

/// The maximum length of an error's summary in a label, in characters.
const LABEL_LENGTH: usize = 120;

/// Labels a cause with its error, or with its reason if it has no error.
pub(super) fn cause_name(cause: &Cause, visitor: &Visitor) -> String {
    cause_names(&[cause], visitor).remove(0)
}

/// Labels the causes of a list, so that different errors look different.
pub(super) fn cause_names(causes: &[&Cause], visitor: &Visitor) -> Vec<String> {
    let reveal = visitor.access.reveal_in_path();
    let lines =
        short_lines(causes.iter().map(|cause| reveal.text(Field::Error, cause.error_message.as_deref())));
    let name = |(cause, line): (&&Cause, String)| {
        label_of_line(cause.error_class.as_deref(), cause.error_code.as_deref(), &line)
            .unwrap_or_else(|| capitalize(Reason::in_words(&cause.reason)))
    };
    causes.iter().zip(lines).map(name).collect()
}

/// Returns an error's class and summary if the visitor may read it, and otherwise its class and code.
pub(super) fn name(
    class: &Option<String>,
    code: &Option<String>,
    text: &Option<String>,
    visitor: &Visitor,
) -> Option<String> {
    let text = visitor.access.reveal_in_path().text(Field::Error, text.as_deref());
    label(class.as_deref(), code.as_deref(), text)
}

/// Like `name`, for a text that has passed the guard.
pub(super) fn label(class: Option<&str>, code: Option<&str>, text: Option<&str>) -> Option<String> {
    label_of_line(class, code, &short_lines([text]).remove(0))
}

/// Returns a line for each error of a list. The texts must have passed the guard. A missing one gets an empty line.
pub(super) fn short_lines<'a>(texts: impl IntoIterator<Item = Option<&'a str>>) -> Vec<String> {
    let summary = |text: Option<&str>| cut(&error_summary(text.unwrap_or_default()), usize::MAX);
    shorten_errors(&texts.into_iter().map(summary).collect::<Vec<_>>(), LABEL_LENGTH)
}

/// Like `label`, for one of the `short_lines`.
pub(super) fn label_of_line(class: Option<&str>, code: Option<&str>, line: &str) -> Option<String> {
    if line.is_empty() { kind(class, code) } else { Some(with_class(class, line)) }
}

/// Puts an error's class before a text, unless the text already starts with it.
pub(super) fn with_class(class: Option<&str>, text: &str) -> String {
    match class.map(|class| cut(class, 60)) {
        Some(class) if !class.is_empty() && text != class && !text.starts_with(&format!("{class}: ")) => {
            format!("{class}: {text}")
        }
        _ => text.to_owned(),
    }
}

/// Renders the beginning of a heading that leads with an error's class.
pub(super) fn class_prefix(class: Option<&str>) -> Html {
    html! { @if let Some(class) = class.filter(|class| !class.is_empty()) { bdi { (cut(class, 60)) } ": " } }
}

/// Returns the class and code of an error, which do not quote the payload.
pub(super) fn kind(class: Option<&str>, code: Option<&str>) -> Option<String> {
    let parts: Vec<&str> = [class, code].into_iter().flatten().collect();
    (!parts.is_empty()).then(|| cut(&parts.join(" "), 120))
}

/// Describes the errors of an outage as the end of a sentence: `, most with the error “HTTP 503”`.
pub(super) fn with_errors(outage: &Outage, visitor: &Visitor) -> Html {
    let all: u64 = outage.errors.iter().map(|error| error.deliveries).sum();
    let first = outage.errors.first().and_then(|error| Some((error, failed_with(error, visitor)?)));
    html! {
        @if let Some((error, name)) = first {
            @match 100 * error.deliveries / all.max(1) {
                100.. => { ", with the error " }
                90.. => { ", nearly all with the error " }
                50.. => { ", most with the error " }
                _ => { ", with " (number(outage.errors.len() as u64)) " different errors, such as " }
            }
            "“" bdi { (name) } "”"
        }
    }
}

pub(super) fn failed_with(error: &FailedWith, visitor: &Visitor) -> Option<String> {
    name(&error.error_class, &error.error_code, &error.error_message, visitor)
}

/// Truncates text to `most` characters and an ellipsis, and removes control and bidirectional formatting characters.
pub(super) fn cut(text: &str, most: usize) -> String {
    let turns = |letter: &char| matches!(letter, '\u{202A}'..='\u{202E}' | '\u{2066}'..='\u{2069}');
    let mut letters = text.chars().filter(|letter| !letter.is_control() && !turns(letter));
    let mut cut: String = letters.by_ref().take(most).collect();
    if letters.next().is_some() {
        cut.push('…');
    }
    cut
}

/// Like `cut`, but keeps the whole text with its lines and their indentation.
pub(super) fn lines(text: &str) -> String {
    let clean = |line: &str| cut(&line.replace('\t', "    "), usize::MAX);
    text.trim_end().lines().map(clean).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn class_is_not_repeated() {
        assert_eq!(with_class(Some("KeyError"), "KeyError: 7"), "KeyError: 7");
        assert_eq!(with_class(Some("Key"), "KeyError: 7"), "Key: KeyError: 7");
    }

    #[test]
    fn truncated_text_is_marked_and_cannot_reorder_other_text() {
        assert_eq!(cut("tracker said 503", 120), "tracker said 503");
        assert_eq!(cut("äöü", 2), "äö…");
        assert_eq!(cut("a\u{202E}b\u{1b}[31m", 9), "ab[31m");
    }
}
