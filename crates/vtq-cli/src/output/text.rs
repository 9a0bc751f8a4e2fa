//! Formats timestamps, durations, counts and error messages for display.

use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};
use serde_json::Value;
use unicode_segmentation::UnicodeSegmentation;
use unicode_width::UnicodeWidthStr;
pub(crate) use vtq::brief;

/// Formats a timestamp in UTC, to the second.
pub(crate) fn timestamp(at: DateTime<Utc>) -> String {
    at.to_rfc3339_opts(SecondsFormat::Secs, true)
}

/// Formats a duration in one unit, rounded down: `90s`, `5m`, `6d`.
pub(crate) fn age(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / length)
}

/// Formats a timestamp as `6d ago` or `in 5m`.
pub(super) fn relative(at: DateTime<Utc>, now: DateTime<Utc>) -> String {
    let seconds = (at - now).num_seconds();
    let distance = age(Duration::from_secs(seconds.unsigned_abs()));
    if seconds > 0 { format!("in {distance}") } else { format!("{distance} ago") }
}

/// Cuts a text, so that it takes at most `width` terminal columns with its ellipsis.
pub(super) fn ellipsize(text: &str, width: usize) -> String {
    let mut taken = 0;
    let kept = text.graphemes(true).take_while(|grapheme| {
        taken += grapheme.width();
        taken < width
    });
    kept.chain(["…"]).collect()
}

/// Returns ` until TIMESTAMP` for a pause with an end time, and an empty string otherwise.
pub(crate) fn until(end: Option<DateTime<Utc>>) -> String {
    end.map(|at| format!(" until {}", timestamp(at))).unwrap_or_default()
}

/// Converts a duration to milliseconds, for a `_ms` key in JSON.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// `1 message`, `2 messages`.
pub(crate) fn messages(number: u64) -> String {
    format!("{number} message{}", if number == 1 { "" } else { "s" })
}

/// `1 dead letter`, `2 dead letters`.
pub(crate) fn letters(number: u64) -> String {
    format!("{number} dead letter{}", if number == 1 { "" } else { "s" })
}

/// Says why a message is not running: `key_rate`, `suspended on signal "approved"`.
pub(crate) fn wait_reason(reason: &str, step_kind: Option<&str>, step: Option<&str>) -> String {
    step_kind
        .map(|kind| if kind == "failure" { "the backoff of step" } else { kind })
        .zip(step)
        .map_or_else(|| reason.to_owned(), |(kind, step)| format!("{reason} on {kind} \"{step}\""))
}

/// Truncates a text for a row of a piped table. `--wide` and `--json` print the full text.
pub(crate) fn truncate(text: &str) -> String {
    const SHOWN: usize = 80;
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Joins those parts of an error that are known, as in `class: message`. Returns `None` if none is.
pub(crate) fn error_line(parts: &[&Option<String>]) -> Option<String> {
    let mut parts: Vec<&str> = parts.iter().filter_map(|part| part.as_deref()).collect();
    // A command's failure has the class "exit 1" and the code "exit-1".
    parts.dedup_by(|code, class| code.replace('-', " ") == *class);
    (!parts.is_empty()).then(|| parts.join(": "))
}

/// Returns an error's summary, for a sentence that people read.
pub(crate) fn short_error(error: &str) -> String {
    vtq::shorten_errors(&[vtq::error_summary(error)], 200).remove(0)
}

/// Formats a JSON value, without the quotes if it is a string.
pub(crate) fn unquoted(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_line_omits_a_code_that_repeats_the_class() {
        let [class, code, text] = ["exit 1", "exit-1", "down"].map(|part| Some(part.to_owned()));

        assert_eq!(error_line(&[&class, &code, &text]).unwrap(), "exit 1: down");
    }

    #[test]
    fn duration_is_shown_in_two_units() {
        for (millis, text) in [
            (0, "0 s"),
            (350, "350 ms"),
            (1_999, "1.9 s"),
            (12_500, "12 s"),
            (60_000, "1 min"),
            (61_000, "1 min 1 s"),
            (3_600_000, "1 h"),
            (7_980_000, "2 h 13 min"),
            (90_000_000, "1 day 1 h"),
            (8_640_000_000, "100 days"),
        ] {
            assert_eq!(brief(Duration::from_millis(millis)), text);
        }
        assert_eq!(brief(Duration::from_micros(3)), "<1 ms");
    }
}
