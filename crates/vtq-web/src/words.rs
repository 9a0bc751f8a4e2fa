//! Formats numbers, durations and timestamps for display.

use std::fmt;
use std::iter::Sum;
use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Formats a number with thousands separators: `1,243`.
pub(crate) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (position, digit) in digits.char_indices() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count that may be an estimate or unknown: `1,243`, `~1,243`, `–`.
pub(crate) fn approximate_count(number: Option<u64>, is_estimated: bool) -> String {
    match number {
        None => "–".to_owned(),
        Some(number) if is_estimated => format!("~{}", count(number)),
        Some(number) => count(number),
    }
}

/// Rounds an estimate to two significant digits.
pub(crate) fn rounded(number: u64) -> u64 {
    let unit = 10_u64.pow(number.checked_ilog10().unwrap_or(0).saturating_sub(1));
    (number + unit / 2) / unit * unit
}

/// A number of messages that may come from a sample. It is then shown rounded and marked: `~60,000`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Count {
    pub(crate) number: u64,
    pub(crate) is_estimated: bool,
}

impl Count {
    /// Like `pluralize`.
    pub(crate) fn of(self, thing: &str) -> String {
        format!("{self} {thing}{}", if self.number == 1 { "" } else { "s" })
    }
}

impl From<u64> for Count {
    fn from(number: u64) -> Self {
        Self { number, is_estimated: false }
    }
}

impl Sum for Count {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |sum, count| Self {
            number: sum.number.saturating_add(count.number),
            is_estimated: sum.is_estimated || count.is_estimated,
        })
    }
}

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_estimated && self.number > 0 {
            true => write!(f, "~{}", count(rounded(self.number))),
            false => f.write_str(&count(self.number)),
        }
    }
}

/// Formats a number for use in a sentence. Numbers up to twelve are spelled out.
pub(crate) fn number(number: u64) -> String {
    const WORDS: [&str; 13] = [
        "no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten", "eleven",
        "twelve",
    ];
    usize::try_from(number)
        .ok()
        .and_then(|at| WORDS.get(at))
        .map_or_else(|| count(number), |&word| word.to_owned())
}

/// `1 message`, `1,243 messages`.
pub(crate) fn pluralize(number: u64, thing: &str) -> String {
    format!("{} {thing}{}", count(number), if number == 1 { "" } else { "s" })
}

/// Capitalizes the first letter.
pub(crate) fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// Formats a duration like [`vtq::brief`], but rounds to the nearest tenth below 10 s, and shows `0 ms` below 1 ms.
pub(crate) fn duration(duration: Duration) -> String {
    match duration.as_secs() {
        0 => format!("{} ms", duration.as_millis()),
        1..10 if (50..950).contains(&duration.subsec_millis()) => format!("{:.1} s", duration.as_secs_f64()),
        1..10 => format!("{:.0} s", duration.as_secs_f64()),
        _ => vtq::brief(duration),
    }
}

/// The current time and the visitor's time zone.
#[derive(Debug, Clone)]
pub(crate) struct Clock {
    now: Timestamp,
    zone: TimeZone,
}

impl Clock {
    /// `zone` is an IANA name from the browser. An unknown name falls back to UTC.
    pub(crate) fn new(now: DateTime<Utc>, zone: Option<&str>) -> Self {
        let zone = zone.and_then(|name| TimeZone::get(name).ok()).unwrap_or(TimeZone::UTC);
        Self { now: timestamp(now), zone }
    }

    /// Formats a timestamp as `02:41` if it is today, `Sat 14:02` within a week, and `15 Dec` otherwise.
    pub(crate) fn when(&self, at: DateTime<Utc>) -> String {
        self.write(at, "%H:%M")
    }

    /// Like `when`, but with seconds: `03:04:51`.
    pub(crate) fn to_the_second(&self, at: DateTime<Utc>) -> String {
        self.write(at, "%H:%M:%S")
    }

    /// Formats `02:52:04.118`, for lists in which the date is obvious.
    pub(crate) fn to_the_millisecond(&self, at: DateTime<Utc>) -> String {
        self.local(at).strftime("%H:%M:%S%.3f").to_string()
    }

    /// Formats the current time with the zone's abbreviation: `03:07:12 CET`.
    pub(crate) fn now(&self) -> String {
        self.now.to_zoned_datetime(self.zone.clone()).strftime("%H:%M:%S %Z").to_string()
    }

    /// Writes these timestamps in the visitor's zone, wherever a text has them in the format of `vtq._iso`.
    pub(crate) fn localized(
        &self,
        text: &str,
        timestamps: impl IntoIterator<Item = DateTime<Utc>>,
    ) -> String {
        timestamps.into_iter().fold(text.to_owned(), |text, at| {
            text.replace(&at.to_rfc3339_opts(SecondsFormat::Micros, true), &self.when(at))
        })
    }

    /// Returns the time elapsed since a timestamp.
    pub(crate) fn since(&self, at: DateTime<Utc>) -> Duration {
        Duration::try_from(self.now.duration_since(timestamp(at))).unwrap_or_default()
    }

    /// Returns the time remaining until a timestamp.
    pub(crate) fn until(&self, at: DateTime<Utc>) -> Duration {
        Duration::try_from(timestamp(at).duration_since(self.now)).unwrap_or_default()
    }

    fn write(&self, at: DateTime<Utc>, time: &str) -> String {
        let (then, now) = (self.local(at), self.now.to_zoned_datetime(self.zone.clone()));
        let days = (now.date() - then.date()).get_days().abs();
        match days {
            0 => then.strftime(time).to_string(),
            1..=6 => then.strftime(&format!("%a {time}")).to_string(),
            _ if then.year() == now.year() => then.strftime("%-d %b").to_string(),
            _ => then.strftime("%-d %b %Y").to_string(),
        }
    }

    fn local(&self, at: DateTime<Utc>) -> jiff::ZonedDateTime {
        timestamp(at).to_zoned_datetime(self.zone.clone())
    }
}

/// Converts a timestamp. PostgreSQL's far-future values are clamped to the maximum.
fn timestamp(at: DateTime<Utc>) -> Timestamp {
    Timestamp::from_microsecond(at.timestamp_micros()).unwrap_or(Timestamp::MAX)
}

/// Returns a worker's ID without its random part: `HOST:PID`. The name of a SQL worker is unchanged.
pub(crate) fn worker_name(id: &str) -> &str {
    id.rsplit_once(':').filter(|(name, _)| name.contains(':')).map_or(id, |(name, _)| name)
}

/// Returns a message's state, or a list of states, in the words of the pages.
pub(crate) fn state_name(state: &str) -> String {
    state.replace('_', " ").replace("superseded", "replaced").replace(',', " or ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations_are_formatted() {
        assert_eq!([0, 999, 1_243, 1_000_000].map(count), ["0", "999", "1,243", "1,000,000"]);
        assert_eq!([0, 5, 12, 13].map(number), ["no", "five", "twelve", "13"]);
        assert_eq!([pluralize(1, "message"), pluralize(2, "message")], ["1 message", "2 messages"]);
        let durations = [84, 400, 1_200, 12_000, 60_000, 75_000, 31_620_000, 90_000_000, 259_200_000];
        assert_eq!(
            durations.map(|millis| duration(Duration::from_millis(millis))),
            ["84 ms", "400 ms", "1.2 s", "12 s", "1 min", "1 min 15 s", "8 h 47 min", "1 day 1 h", "3 days"]
        );
        let more = [1_020, 1_980, 300_000_000].map(|millis| duration(Duration::from_millis(millis)));
        assert_eq!(more, ["1 s", "2 s", "3 days 11 h"]);
    }

    #[test]
    fn timestamps_are_short_and_in_the_viewers_time_zone() {
        let at = |text: &str| text.parse::<DateTime<Utc>>().unwrap();
        let clock = Clock::new(at("2026-12-21T03:07:12Z"), Some("Europe/Berlin"));

        assert_eq!(clock.now(), "04:07:12 CET");
        assert_eq!(clock.when(at("2026-12-21T02:41:30Z")), "03:41");
        assert_eq!(clock.when(at("2026-12-19T13:02:00Z")), "Sat 14:02");
        assert_eq!(clock.when(at("2026-12-01T13:02:00Z")), "1 Dec");
        assert_eq!(clock.when(at("2025-12-01T13:02:00Z")), "1 Dec 2025");
        assert_eq!(clock.to_the_second(at("2026-12-21T02:41:30Z")), "03:41:30");
        assert_eq!(Clock::new(at("2026-12-21T03:07:12Z"), Some("<b>")).now(), "03:07:12 UTC");
    }

    #[test]
    fn only_the_given_timestamps_of_a_text_are_in_the_viewers_time_zone() {
        let clock = Clock::new("2026-12-21T03:07:12Z".parse().unwrap(), Some("Europe/Berlin"));
        let due = "2026-12-21T02:00:00.5Z".parse().unwrap();

        let text =
            clock.localized("step 2026-12-21T01:00:00Z ends at 2026-12-21T02:00:00.500000Z, in 3 s", [due]);

        assert_eq!(text, "step 2026-12-21T01:00:00Z ends at 03:00, in 3 s");
    }
}
