//! Parses each field of a cron expression, and rejects ambiguous expressions.
//!
//! The rules follow crontab(5). Extensions are a leading seconds field, a trailing year field, and Quartz's `L`, `W`, `#`
//! and `?`. The result is a normalized expression, from which `croner` calculates the occurrences.

use std::collections::BTreeSet;

use crate::error::quoted;

const DAYS: [&str; 7] = ["SUNDAY", "MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY"];
const MONTHS: [&str; 12] = [
    "JANUARY",
    "FEBRUARY",
    "MARCH",
    "APRIL",
    "MAY",
    "JUNE",
    "JULY",
    "AUGUST",
    "SEPTEMBER",
    "OCTOBER",
    "NOVEMBER",
    "DECEMBER",
];
const NICKNAMES: [(&str, &str); 7] = [
    ("@hourly", "0 * * * *"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@weekly", "0 0 * * 0"),
    ("@monthly", "0 0 1 * *"),
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
];
/// The dashes that word processors, web pages and chat tools substitute for `-`.
const DASHES: [char; 6] = ['\u{2010}', '\u{2011}', '\u{2012}', '\u{2013}', '\u{2014}', '\u{2212}'];

/// One field of a cron expression.
struct Field {
    name: &'static str,
    /// A description of the allowed values.
    range: &'static str,
    lowest: u16,
    highest: u16,
    names: &'static [&'static str],
    /// The enclosing period, at which a step restarts, and its length in this field's unit.
    cycle: (&'static str, u16),
}

const SECOND: Field = plain("second", "0 to 59", 0, 59, ("minute", 60));
const MINUTE: Field = plain("minute", "0 to 59", 0, 59, ("hour", 60));
const HOUR: Field = plain("hour", "0 to 23", 0, 23, ("day", 24));
const DAY: Field = plain("day of the month", "1 to 31 or L", 1, 31, ("month", 31));
const MONTH: Field = Field { names: &MONTHS, ..plain("month", "1 to 12 or JAN to DEC", 1, 12, ("year", 12)) };
const WEEKDAY: Field =
    Field { names: &DAYS, ..plain("day of the week", "0 to 7 or SUN to SAT", 0, 7, ("week", 7)) };
const YEAR: Field = plain("year", "1 to 5000", 1, 5000, ("", u16::MAX));

const FIELDS: [&Field; 7] = [&SECOND, &MINUTE, &HOUR, &DAY, &MONTH, &WEEKDAY, &YEAR];

const fn plain(
    name: &'static str,
    range: &'static str,
    lowest: u16,
    highest: u16,
    cycle: (&'static str, u16),
) -> Field {
    Field { name, range, lowest, highest, names: &[], cycle }
}

/// An expression that has one meaning.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Expression {
    /// The same in numbers, for `croner`.
    pub(super) plain: String,
    /// Whether a day must match both the day of the month and the day of the week, rather than one of them.
    pub(super) needs_both_days: bool,
    /// Whether the hours are named, rather than counted with `*`.
    pub(super) names_hours: bool,
}

impl Expression {
    /// Passes a text to `croner` without the checks of this module.
    pub(super) fn unchecked(text: &str) -> Self {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let names_hours = match fields.as_slice() {
            [nickname] => !nickname.eq_ignore_ascii_case("@hourly"),
            [_, hours, _, _, _] | [_, _, hours, ..] => !hours.contains('*'),
            _ => false,
        };
        // As in `Field::year`, a step counts from the year 1. `croner` would count from 0.
        let plain = match fields.as_slice() {
            [earlier @ .., year] if earlier.len() == 6 => {
                format!("{} {}", earlier.join(" "), year.replace("*/", "1-5000/"))
            }
            _ => text.into(),
        };
        Self { plain, needs_both_days: false, names_hours }
    }
}

/// Parses an expression. The error names the invalid part, and suggests a fix.
pub(super) fn read(text: &str) -> Result<Expression, String> {
    let text = tidy(text);
    reject_other_tools(&text)?;
    let text = match text.starts_with('@') {
        true => nickname(&text)?.to_owned(),
        false => text.to_ascii_uppercase(),
    };
    let given: Vec<&str> = text.split(' ').filter(|word| !word.is_empty()).collect();
    let fields = match given.len() {
        5 => &FIELDS[1..6],
        6 => &FIELDS[..6],
        7 => &FIELDS[..],
        _ if is_crontab_line(&given) => return Err(COMMAND.into()),
        number => {
            return Err(format!(
                "it has {number} fields and must have 5: minute, hour, day of the month, month, day of the week. You can \
             add seconds first (6 fields) and a year last (7 fields), or use a shortcut such as @daily"
            ));
        }
    };
    if is_crontab_line(&given) {
        return Err(COMMAND.into());
    }
    reject_other_dialects(&given)?;
    let plain = fields.iter().zip(&given).map(|(field, value)| field.read(value));
    let plain = plain.collect::<Result<Vec<_>, _>>()?.join(" ");
    let [.., hours, day, _, weekday] = &given[..given.len().min(6)] else {
        unreachable!("there are five fields")
    };
    Ok(Expression {
        plain,
        // As in crontab(5), one of the two fields must match, or both if either starts with `*`.
        needs_both_days: [day, weekday].iter().any(|days| days.starts_with(['*', '?', '+'])),
        names_hours: !hours.contains('*'),
    })
}

const COMMAND: &str =
    "it has extra text after its five fields, such as a crontab command. Give only the five fields";

/// Returns the leading words that look like cron fields, for an error. The rest of a crontab line may contain a
/// password.
pub(super) fn redacted(text: &str) -> String {
    let text = tidy(text);
    let is_known = |(position, word): &(usize, &str)| {
        let is_sign = |c: char| "*,-/#?+@".contains(c);
        let is_mistake = |piece: &str| *position < 5 && piece.len() <= 9;
        let is_piece = |piece: &str| {
            piece.bytes().all(|byte| byte.is_ascii_digit()) || is_name(piece) || is_mistake(piece)
        };
        word.chars().all(|c| c.is_alphanumeric() || is_sign(c)) && word.split(is_sign).all(is_piece)
    };
    let words: Vec<&str> = text.split(' ').collect();
    let known: Vec<&str> =
        words.iter().copied().enumerate().take_while(is_known).map(|(_, word)| word).collect();
    match known.len() == words.len() {
        true => text,
        false => [known.as_slice(), &["..."]].concat().join(" "),
    }
}

fn is_name(piece: &str) -> bool {
    let piece = piece.to_ascii_uppercase();
    ["L", "W", "LW"].contains(&piece.as_str())
        || WEEKDAY.number(&piece).is_some()
        || MONTH.number(&piece).is_some()
}

/// Normalizes whitespace to one space between fields, and none within them.
fn tidy(text: &str) -> String {
    let is_invisible = |c: &char| matches!(c, '\u{200B}'..='\u{200F}' | '\u{2060}' | '\u{FEFF}');
    let text: String = text
        .chars()
        .filter(|c| !is_invisible(c))
        .map(|c| if DASHES.contains(&c) { '-' } else { c })
        .collect();
    let mut tidy = String::new();
    for word in text.split_whitespace() {
        // `5, 10` and `MON - FRI` are one field each: none begins or ends with these signs.
        let is_open = tidy.ends_with([',', '-', '/']) && !word.starts_with(['*', '?']);
        let is_continued = is_open || (word.starts_with([',', '-', '/']) && is_short(word));
        if !tidy.is_empty() && !is_continued {
            tidy.push(' ');
        }
        tidy.push_str(word);
    }
    tidy
}

/// Returns whether a word that starts with `,`, `-` or `/` continues a field, rather than being a path or a command
/// option.
fn is_short(word: &str) -> bool {
    word[1..]
        .split([',', '-', '/'])
        .all(|piece| piece.is_empty() || piece.bytes().all(|byte| byte.is_ascii_digit()) || is_name(piece))
}

fn nickname(text: &str) -> Result<&'static str, String> {
    let found = NICKNAMES.iter().find(|(name, _)| text.eq_ignore_ascii_case(name));
    found.map(|(_, plain)| *plain).ok_or_else(|| {
        let word = text.split(' ').next().unwrap_or_default().to_ascii_lowercase();
        let why = match word.as_str() {
            "@reboot" => "; schedules are stored in the database and cannot run at process startup",
            _ => "",
        };
        format!("it must be @hourly, @daily, @weekly, @monthly, @yearly, an interval such as @every 90m, or five fields{why}")
    })
}

/// Rejects the prefixes and wrappers of other schedulers.
fn reject_other_tools(text: &str) -> Result<(), String> {
    let upper = text.to_ascii_uppercase();
    let why = match &upper {
        text if text.starts_with("CRON_TZ=") || text.starts_with("TZ=") => {
            "set the time zone separately, with `timezone`"
        }
        text if text.starts_with("RATE(") => "rate( ) is for AWS; every 5 minutes is */5 * * * *",
        text if text.starts_with("CRON(") => AWS,
        _ => return Ok(()),
    };
    Err(why.into())
}

const AWS: &str = "AWS syntax is not supported. Remove `cron( )` and the year, and write the days of the \
                   week as names, as in 0 12 * * MON-FRI";

/// Rejects expressions that other schedulers interpret differently from cron.
fn reject_other_dialects(given: &[&str]) -> Result<(), String> {
    if given.len() == 5 || !given.iter().any(|value| value.contains('?')) {
        return Ok(());
    }
    // `?` is valid only in a day field, so its position reveals the field order of AWS.
    if given.len() == 6 && (given[2].contains('?') || given[4].contains('?')) {
        return Err(AWS.into());
    }
    let days = given[5];
    let (theirs, ours) = (named(days, 6), named(days, 0));
    // Quartz has no day 0.
    if theirs == ours || days.split(['-', ',']).any(|day| day == "0") {
        return Ok(());
    }
    Err(format!(
        "{} {} is {theirs} in Quartz, where Sunday is 1, and {ours} in cron: write the names",
        WEEKDAY.name,
        quoted(days)
    ))
}

/// Replaces weekday numbers with names. The number 0 is `shift` days after Sunday.
fn named(days: &str, shift: usize) -> String {
    let mut text = String::new();
    let mut before = ' ';
    for c in days.chars() {
        match c.to_digit(8) {
            // A digit after `#` or `/` is a count, not a day.
            Some(day) if !['#', '/'].contains(&before) => {
                text.push_str(&DAYS[(day as usize + shift) % 7][..3])
            }
            _ => text.push(c),
        }
        before = c;
    }
    text
}

/// Whether five good fields are followed by words that no expression has.
fn is_crontab_line(given: &[&str]) -> bool {
    let is_foreign = |word: &&str| {
        !word.contains('?')
            && !FIELDS.iter().any(|field| field.read(word).is_ok())
            && !word.starts_with(|c: char| c.is_ascii_digit() || c == '*')
    };
    given.len() > 5
        && FIELDS[1..6].iter().zip(given).all(|(field, value)| field.read(value).is_ok())
        && given[5..].iter().any(is_foreign)
}

impl Field {
    /// Reads a field into numbers.
    fn read(&self, value: &str) -> Result<String, String> {
        let is_for_days = [DAY.name, WEEKDAY.name].contains(&self.name);
        let value = value.strip_prefix('+').filter(|_| self.name == WEEKDAY.name).unwrap_or(value);
        if value == "*" || value == "?" && is_for_days {
            return Ok("*".into());
        }
        let items: Vec<&str> = value.split(',').filter(|item| !item.is_empty()).collect();
        if items.is_empty() {
            return Err(self.rule(value));
        }
        let mut numbers = BTreeSet::new();
        let mut plain = Vec::new();
        for item in items {
            match self.special(item) {
                Some(special) => plain.push(special),
                None if self.name == YEAR.name => {
                    plain.push(self.year(item).ok_or_else(|| self.rule(value))?)
                }
                None => numbers.extend(self.numbers(item, value)?),
            }
        }
        plain.extend(numbers.iter().map(u16::to_string));
        Ok(plain.join(","))
    }

    fn rule(&self, value: &str) -> String {
        let why = match (self.name, value) {
            (_, value) if value.starts_with('H') && self.names.is_empty() => {
                "; the Jenkins H syntax is not supported"
            }
            ("hour", value) if value.split([',', '-']).any(|hour| hour == "24") => "; midnight is 0",
            _ => "",
        };
        format!(
            "{} {} must be {}, or a list, a range or a step of such values, or *{why}",
            self.name,
            quoted(value),
            self.range
        )
    }

    /// Days that depend on the month: `L`, `LW`, `15W`, `FRI#2`, `5L`.
    fn special(&self, item: &str) -> Option<String> {
        if self.name == DAY.name {
            let day =
                item.strip_suffix('W').and_then(|day| self.number(day)).filter(|day| (1..=31).contains(day));
            return ["L", "LW"]
                .contains(&item)
                .then(|| item.into())
                .or_else(|| day.map(|day| format!("{day}W")));
        }
        if self.name != WEEKDAY.name {
            return None;
        }
        let (days, nth) = match item.split_once('#') {
            Some((days, nth)) => (days, nth),
            None => (item.strip_suffix('L').filter(|day| self.number(day).is_some())?, "L"),
        };
        let days = self.numbers(days, item).ok().filter(|_| ["1", "2", "3", "4", "5", "L"].contains(&nth))?;
        Some(days.iter().map(|day| format!("{day}#{nth}")).collect::<Vec<_>>().join(","))
    }

    /// Parses a year item into `first-last/step`, since a list of years would be too long.
    fn year(&self, item: &str) -> Option<String> {
        let (range, step) = item.split_once('/').unwrap_or((item, "1"));
        let (first, last) = match range {
            "*" => (self.lowest, self.highest),
            _ => match range.split_once('-') {
                Some((first, last)) => (self.number(first)?, self.number(last)?),
                None if item.contains('/') => (self.number(range)?, self.highest),
                None => (self.number(range)?, self.number(range)?),
            },
        };
        let step = step.parse::<u16>().ok().filter(|step| *step > 0)?;
        let is_right = self.lowest <= first && first <= last && last <= self.highest;
        is_right.then(|| format!("{first}-{last}/{step}"))
    }

    /// Expands a number, a range or a step into its values.
    fn numbers(&self, item: &str, value: &str) -> Result<Vec<u16>, String> {
        let rule = || self.rule(value);
        let (range, step) = item.split_once('/').map_or((item, None), |(range, step)| (range, Some(step)));
        let step = step
            .map(|step| step.parse::<u16>().ok().filter(|step| *step > 0).ok_or_else(rule))
            .transpose()?;
        let (cycle, length) = self.cycle;
        if step.is_some_and(|step| step > length) {
            return Err(format!(
                "{} {} steps past the end of the {cycle}, and steps restart each {cycle}, so it would run once per {cycle}",
                self.name,
                quoted(value)
            ));
        }
        let is_weekday = self.name == WEEKDAY.name;
        let highest = if is_weekday { 6 } else { self.highest };
        let known = |text: &str| {
            self.number(text).filter(|number| (self.lowest..=self.highest).contains(number)).ok_or_else(rule)
        };
        let (first, last) = match range.split_once('-') {
            _ if range == "*" => (self.lowest, highest),
            Some((first, last)) => (known(first)?, known(last)?),
            None if step.is_some() => (known(range)?, highest),
            None => (known(range)?, known(range)?),
        };
        // Sunday is 0 and 7, whichever the range needs.
        let (first, last) = match (first, last) {
            (7, last) if is_weekday && last < 7 => (0, last),
            (first, 0) if is_weekday && first > 0 => (first, 7),
            both => both,
        };
        let length = highest + 1 - self.lowest;
        let is_named = range.contains(|c: char| c.is_ascii_alphabetic());
        let last = match last < first {
            false => last,
            // A range of names, such as FRI-MON or NOV-FEB, wraps around.
            true if is_named => last + length,
            true => return Err(self.reversed(value, (first, highest), (self.lowest, last))),
        };
        let numbers = (first..=last).step_by(step.unwrap_or(1).into());
        Ok(numbers.map(|number| (number - self.lowest) % length + self.lowest).collect())
    }

    fn reversed(&self, value: &str, one: (u16, u16), other: (u16, u16)) -> String {
        let part = |(first, last): (u16, u16)| match first == last {
            true => first.to_string(),
            false => format!("{first}-{last}"),
        };
        let (one, other) = (part(one), part(other));
        format!("{} {} ends before it begins: write {one},{other} if that is meant", self.name, quoted(value))
    }

    /// Parses a number, or a name abbreviated to three or more characters.
    fn number(&self, text: &str) -> Option<u16> {
        let is_name = |name: &&str| text.len() >= 3 && name.starts_with(text);
        match self.names.iter().position(is_name) {
            Some(position) => Some(self.lowest + u16::try_from(position).ok()?),
            None if text.bytes().all(|byte| byte.is_ascii_digit()) => text.parse().ok(),
            None => None,
        }
    }
}

#[cfg(test)]
mod tests;
