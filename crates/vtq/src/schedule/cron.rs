//! Calculates the occurrences of cron expressions, including across daylight saving time changes.

use std::fmt;

use chrono::{DateTime, Utc};
use croner::parser::CronParser;

use super::expression::{self, Expression};
use super::interval;
use super::zone::{self, Zone};
use crate::error::{Error, Result, quoted};

/// A cron expression in a time zone.
///
/// An expression has five fields: minute, hour, day of the month, month and day of the week. A six-field expression
/// starts with seconds, and a seventh field is the year. Shortcuts such as `@daily` are also accepted. If both day fields
/// are set, a day must match either one. If one of them starts with `*`, as in `*/2`, a day must match both.
///
/// An expression with explicit hours (`30 2 * * *`, `0 9-17 * * *`) follows wall-clock time, so each time occurs once per
/// day. A time that a clock change skips runs at the end of the gap. A repeated time runs only at its first occurrence.
/// An expression with `*` in the hour field follows elapsed time.
///
/// An interval, such as `@every 90m`, occurs at its multiples since the Unix epoch. Its zone must be UTC.
///
/// # Examples
/// ```
/// let cron = vtq::schedule::Cron::new("30 2 * * *", "Europe/Berlin")?;
/// let eve = "2026-03-28T12:00:00Z".parse().expect("a timestamp");
/// // On that day 02:30 is left out, and 03:00 follows 01:59.
/// assert_eq!(cron.next_after(eve).expect("a tick").to_rfc3339(), "2026-03-29T01:00:00+00:00");
/// # Ok::<(), vtq::Error>(())
/// ```
#[derive(Clone)]
pub struct Cron {
    expression: String,
    zone: Zone,
    timing: Timing,
}

#[derive(Clone)]
enum Timing {
    /// Runs follow the wall clock, each time once per day.
    WallClock(croner::Cron),
    ElapsedTime(croner::Cron),
    Interval {
        seconds: i64,
    },
}

impl Cron {
    /// Parses an expression and an IANA time zone name.
    ///
    /// The zone's rules come from the system's database or the bundled one, whichever is newer.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument) if the time zone is unknown, or if the
    /// expression is invalid, means something else in other schedulers, or never occurs (such as February 30).
    pub fn new(expression: &str, timezone: &str) -> Result<Self> {
        let zone = zone(timezone)?;
        if let Some(seconds) = interval::read(expression) {
            let seconds = seconds.map_err(|why| refusal(expression, why))?;
            if !matches!(zone.name(), "UTC" | "Etc/UTC") {
                let rule = "an interval counts elapsed time, so its zone must be UTC";
                return Err(Error::invalid(format!("timezone {} is not allowed: {rule}", quoted(timezone))));
            }
            return Ok(Self { expression: expression.into(), zone, timing: Timing::Interval { seconds } });
        }
        let read = expression::read(expression).map_err(|why| refusal(expression, &why))?;
        let cron = Self::of(expression, zone, &read)?;
        // An expression with a year is valid even if all its runs are in the past.
        let has_year = read.plain.split(' ').count() == 7;
        if !has_year && cron.next_after(Utc::now()).is_none() {
            return Err(refusal(expression, "it never occurs"));
        }
        Ok(cron)
    }

    /// Parses the expression of a schedule that is already running. If [`new`](Self::new) rejects it, `croner` reads it
    /// directly, so that the schedule keeps its meaning.
    pub(super) fn in_use(expression: &str, timezone: &str) -> Result<Self> {
        Self::new(expression, timezone).or_else(|refusal| {
            let zone = zone(timezone)?;
            Self::of(expression, zone, &Expression::unchecked(expression)).map_err(|_| refusal)
        })
    }

    fn of(expression: &str, zone: Zone, read: &Expression) -> Result<Self> {
        let parser = CronParser::builder().dom_and_dow(read.needs_both_days).build();
        let parsed = parser.parse(&read.plain).map_err(|error| {
            let why = error.to_string();
            refusal(expression, why.trim_end_matches('.'))
        })?;
        let timing = if read.names_hours { Timing::WallClock(parsed) } else { Timing::ElapsedTime(parsed) };
        Ok(Self { expression: expression.into(), zone, timing })
    }

    /// Returns the expression as it was given.
    pub fn expression(&self) -> &str {
        &self.expression
    }

    /// Returns the name of the time zone.
    pub fn timezone(&self) -> &'static str {
        self.zone.name()
    }

    /// Returns the first occurrence after a timestamp, or `None` if there are no more.
    pub fn next_after(&self, after: DateTime<Utc>) -> Option<DateTime<Utc>> {
        match &self.timing {
            Timing::WallClock(parsed) => self.next_by_wall_clock(parsed, after),
            Timing::ElapsedTime(parsed) => self.next_by_elapsed_time(parsed, after),
            Timing::Interval { seconds } => {
                DateTime::from_timestamp((after.timestamp().div_euclid(*seconds) + 1) * seconds, 0)
            }
        }
    }

    fn next_by_wall_clock(&self, parsed: &croner::Cron, after: DateTime<Utc>) -> Option<DateTime<Utc>> {
        // Find the next local time without regard to the zone, and then convert it to UTC.
        let mut wall = self.zone.wall(after);
        loop {
            wall = parsed.find_next_occurrence(&wall.and_utc(), false).ok()?.naive_utc();
            let at = self.zone.first_shown(wall)?;
            // The result is not later if this local time is a repeat, or lies in a gap whose run has already fired.
            if at > after {
                return Some(at);
            }
        }
    }

    /// Returns the next run by elapsed time. In an hour that the clock repeats, runs occur twice.
    fn next_by_elapsed_time(&self, parsed: &croner::Cron, after: DateTime<Utc>) -> Option<DateTime<Utc>> {
        let (mut from, mut counts_itself) = (after, false);
        loop {
            let offset = self.zone.offset(from);
            let wall = (from.naive_utc() + offset).and_utc();
            let next = parsed.find_next_occurrence(&wall, counts_itself).ok()? - offset;
            match self.zone.next_change(from) {
                // The UTC offset changes before this run, so search again from the change.
                Some(change) if change <= next => (from, counts_itself) = (change, true),
                _ => return Some(next),
            }
        }
    }
}

impl fmt::Debug for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cron")
            .field("expression", &self.expression)
            .field("timezone", &self.timezone())
            .finish()
    }
}

fn refusal(expression: &str, why: &str) -> Error {
    Error::invalid(format!("cron {} is not allowed: {why}", quoted(&expression::redacted(expression))))
}

fn zone(name: &str) -> Result<Zone> {
    Zone::named(name).ok_or_else(|| {
        let hint = match zone::likely(name) {
            Some(zone) => format!("did you mean {zone}?"),
            None => "use an IANA time zone name, such as Europe/Berlin or UTC".into(),
        };
        Error::invalid(format!("timezone {} is not known: {hint}", quoted(name)))
    })
}

#[cfg(test)]
mod tests;
