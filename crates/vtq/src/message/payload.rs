//! Rejects JSON that `jsonb` cannot store before it is sent, and names the path of the offending value.
//!
//! PostgreSQL would reject it too, but its error names neither the message nor the path.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::{finite, precision, reorder};
use crate::error::{Error, Result};

/// The maximum size of a message's payload or headers, as JSON text.
///
/// `jsonb` is limited to 256 MiB, and a row is copied in memory several times in transit.
pub const MAX_MESSAGE_BYTES: usize = 100 * 1024 * 1024;

/// The digits that a PostgreSQL `numeric` has before and after its point.
/// <https://www.postgresql.org/docs/current/datatype-numeric.html>
const WHOLE_DIGITS: i64 = 131_072;
const FRACTION_DIGITS: i64 = 16_383;

/// An object whose values stay JSON text. A [`Value`] would round their numbers.
pub(crate) type RawObject<'a> = BTreeMap<String, &'a RawValue>;

/// Writes a value as JSON and checks it.
pub(crate) fn encode(what: &str, value: &(impl Serialize + ?Sized)) -> Result<String> {
    let text = write(what, value)?;
    check(what, &text)?;
    Ok(text)
}

/// Writes a value as JSON, which `jsonb` may be unable to store.
pub(crate) fn write(what: &str, value: &(impl Serialize + ?Sized)) -> Result<String> {
    let text = serde_json::to_string(value)
        .map_err(|error| Error::payload(format!("{what} cannot be written as JSON: {error}")))?;
    if text.contains("null")
        && let Some((number, field)) = finite::first_other(value)
    {
        let place = field.map(|name| format!(" in the field `{name}`")).unwrap_or_default();
        return Err(Error::payload(format!(
            "{what} contains {number}{place}, but JSON has only finite numbers"
        )));
    }
    Ok(text)
}

/// Like [`encode`], but returns `None` for an object without keys, so that NULL is sent in its place.
pub(crate) fn encode_unless_empty(what: &str, object: &Map<String, Value>) -> Result<Option<String>> {
    if object.is_empty() { Ok(None) } else { encode(what, object).map(Some) }
}

/// Checks JSON text that comes from a caller: that it is JSON, and that a `jsonb` can hold it.
pub(crate) fn check_text(what: &str, text: &str) -> Result<()> {
    if let Err(error) = serde_json::from_str::<&RawValue>(text) {
        return Err(Error::payload(format!("{what} is not JSON: {error}")));
    }
    check(what, text)
}

/// Checks text that is JSON already.
fn check(what: &str, text: &str) -> Result<()> {
    if text.len() > MAX_MESSAGE_BYTES {
        return Err(Error::payload(format!(
            "{what} is {} bytes long, but the limit is {MAX_MESSAGE_BYTES}",
            text.len()
        )));
    }
    if is_plain(text) {
        return Ok(());
    }
    let mut scan = Scan::new(text);
    match scan.first_fault() {
        None if text.len().saturating_add(scan.added_digits) > MAX_MESSAGE_BYTES => {
            Err(Error::payload(format!(
                "{what} has numbers whose exponents PostgreSQL writes out as {} digits, but the limit is {MAX_MESSAGE_BYTES} bytes",
                scan.added_digits
            )))
        }
        None => Ok(()),
        Some((path, fault)) => Err(Error::payload(format!("{what} contains {fault} at {path}"))),
    }
}

/// A fast check that clears most texts: no `\uXXXX`, no exponent, and too short for a number with too many digits.
fn is_plain(text: &str) -> bool {
    let bytes = text.as_bytes();
    let is_suspicious = |one: u8, next: u8| {
        (one == b'\\') & (next == b'u') | one.is_ascii_digit() & ((next == b'e') | (next == b'E'))
    };
    // The loop has no early exit, so that the compiler can vectorise it.
    let mut found = bytes.len() > FRACTION_DIGITS as usize;
    for at in 1..bytes.len() {
        found |= is_suspicious(bytes[at - 1], bytes[at]);
    }
    !found
}

/// Deserializes stored JSON. The error is a reason that quotes no value.
pub(crate) fn decode<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    reorder::parse(text).map_err(|error| explain::<T>(text, &error))
}

/// Deserializes the payload of a typed handler. The error includes values, so it may be stored but not logged.
///
/// It also reads `null` as `{}`, so that a unit struct, whose payload is `null`, can gain optional fields.
pub(crate) fn parse_arguments<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    match reorder::parse(text) {
        Err(error) if text == "null" => serde_json::from_str("{}").map_err(|_| error),
        parsed => parsed,
    }
}

/// Says why a text is not a `T`, without quoting a value.
pub(crate) fn explain<T: DeserializeOwned>(text: &str, error: &serde_json::Error) -> String {
    reason(error) + precision::advice::<T>(text)
}

/// Returns the message of a `serde` error without the offending value, which is payload and must not be logged. Names
/// from the target type are kept.
pub(crate) fn reason(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let location = match error.line() {
        0 => String::new(),
        line => format!(" at line {line} column {}", error.column()),
    };
    // A syntax error has only a position, and no value.
    let is_harmless = !error.is_data()
        || ["missing field `", "duplicate field `"].iter().any(|start| text.starts_with(start));
    if is_harmless {
        return text;
    }
    let known = ["invalid type", "invalid value", "invalid length", "unknown field", "unknown variant"];
    let Some(start) = known.iter().find(|start| text.starts_with(**start)) else {
        return format!("it does not match the expected type{location}");
    };
    // The message ends with the expected type and the position.
    match text.rfind(", expected ") {
        Some(at) => format!("{start}{}", &text[at..]),
        None => format!("{start}{location}"),
    }
}

/// Returns how deeply the arrays and objects of a checked JSON text are nested.
pub(crate) fn depth(text: &str) -> usize {
    let mut scan = Scan::new(text);
    // A checked text has no fault, so the scan runs to its end.
    scan.first_fault();
    scan.deepest
}

/// A scanner over JSON text that tracks the current path.
struct Scan<'a> {
    text: &'a str,
    bytes: &'a [u8],
    at: usize,
    path: Vec<Step>,
    /// The greatest length that `path` has had.
    deepest: usize,
    /// The sum of the exponents so far. `jsonb` prints about as many more digits.
    added_digits: usize,
}

enum Step {
    Key { start: usize, end: usize, expects_key: bool },
    Index(usize),
}

type Fault = (String, &'static str);

impl<'a> Scan<'a> {
    fn new(text: &'a str) -> Self {
        Self { text, bytes: text.as_bytes(), at: 0, path: Vec::new(), deepest: 0, added_digits: 0 }
    }

    /// The text is valid JSON, so only strings and numbers need to be checked.
    fn first_fault(&mut self) -> Option<Fault> {
        while let Some(&byte) = self.bytes.get(self.at) {
            match byte {
                b'{' => self.path.push(Step::Key { start: 0, end: 0, expects_key: true }),
                b'[' => self.path.push(Step::Index(0)),
                b'}' | b']' => {
                    self.deepest = self.deepest.max(self.path.len());
                    self.path.pop();
                }
                b',' => self.next_member(),
                b':' => {
                    if let Some(Step::Key { expects_key, .. }) = self.path.last_mut() {
                        *expects_key = false;
                    }
                }
                b'"' => {
                    let start = self.at + 1;
                    let fault = self.string();
                    self.name_key(start);
                    if let Some(fault) = fault {
                        return Some((self.location(), fault));
                    }
                    continue;
                }
                b'-' | b'0'..=b'9' => {
                    if self.number() {
                        let fault = "a number that is out of range for PostgreSQL's numeric";
                        return Some((self.location(), fault));
                    }
                    continue;
                }
                _ => {}
            }
            self.at += 1;
        }
        None
    }

    fn next_member(&mut self) {
        match self.path.last_mut() {
            Some(Step::Index(index)) => *index += 1,
            Some(Step::Key { expects_key, .. }) => *expects_key = true,
            None => {}
        }
    }

    fn name_key(&mut self, from: usize) {
        let to = self.at - 1;
        if let Some(Step::Key { start, end, expects_key: true }) = self.path.last_mut() {
            (*start, *end) = (from, to);
        }
    }

    /// Advances `at` past the closing quote.
    fn string(&mut self) -> Option<&'static str> {
        let mut fault = None;
        self.at += 1;
        while self.bytes[self.at] != b'"' {
            if self.bytes[self.at] != b'\\' {
                self.at += 1;
                continue;
            }
            if self.bytes[self.at + 1] != b'u' {
                self.at += 2;
                continue;
            }
            let unit = self.unit(self.at);
            self.at += 6;
            fault = fault.or(match unit {
                0 => Some("a NUL character (\\u0000), which jsonb cannot store,"),
                0xD800..=0xDBFF if self.follows_low_surrogate() => {
                    self.at += 6;
                    None
                }
                0xD800..=0xDFFF => Some("an unpaired surrogate"),
                _ => None,
            });
        }
        self.at += 1;
        fault
    }

    fn follows_low_surrogate(&self) -> bool {
        self.bytes[self.at..].starts_with(b"\\u") && (0xDC00..=0xDFFF).contains(&self.unit(self.at))
    }

    /// The code unit of the `\uXXXX` at a place; 0xFFFF where there is none.
    fn unit(&self, at: usize) -> u32 {
        let digits = self.text.get(at + 2..at + 6);
        digits.and_then(|digits| u32::from_str_radix(digits, 16).ok()).unwrap_or(0xFFFF)
    }

    /// Advances `at` past the number, and returns whether it is out of range.
    fn number(&mut self) -> bool {
        let start = self.at;
        let is_part = |byte: &u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
        self.at += self.bytes[start..].iter().take_while(|byte| is_part(byte)).count();
        let token = &self.text[start..self.at];
        let (mantissa, exponent) = token.split_once(['e', 'E']).unwrap_or((token, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let Ok(exponent) = exponent.parse::<i64>() else { return true };
        self.added_digits = self.added_digits.saturating_add(exponent.unsigned_abs() as usize);
        let whole = whole.trim_start_matches('-').len() as i64;
        let Some(before) = whole.checked_add(exponent) else { return true };
        let Some(after) = (fraction.len() as i64).checked_sub(exponent) else { return true };
        before > WHOLE_DIGITS || after > FRACTION_DIGITS
    }

    fn location(&self) -> String {
        let mut location = String::from("$");
        for step in &self.path {
            match step {
                Step::Index(index) => location.push_str(&format!("[{index}]")),
                // Keys are safe to show, but may be very long.
                Step::Key { start, end, .. } => {
                    let key: String = self.text[*start..*end].chars().take(60).collect();
                    location.push_str(&format!(".{key}"));
                }
            }
        }
        location
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(text: &str) -> Option<String> {
        check_text("message", text).err().map(|error| error.to_string())
    }

    #[test]
    fn limit_applies_to_the_numbers_as_jsonb_prints_them() {
        let numbers = |count| format!("[{}]", vec!["1e131071"; count].join(","));

        assert_eq!(refusal(&numbers(700)), None);
        assert!(refusal(&numbers(9000)).unwrap().contains("writes out as 1179639000 digits"));
    }

    #[test]
    fn values_that_jsonb_can_store_are_accepted() {
        for text in [
            "null",
            "-0.5e-3",
            r#""\\u0000""#,
            r#"{"a":["\ud83d\ude00","é\n\"x\""]}"#,
            "123456789012345678901234567890.123456789",
            "1e400",
            "[]",
        ] {
            assert_eq!(refusal(text), None, "{text}");
        }
    }

    #[test]
    fn invalid_value_is_reported_with_its_path() {
        for (text, location) in [
            (r#"{"a":1,"b":{"c":[1,"x\u0000"]}}"#, "$.b.c[1]"),
            (r#"{"ok":"","k\u0000":1}"#, r"$.k\u0000"),
            (r#"["\ud83d"]"#, "$[0]"),
            (r#"["\ud83dx\ude00"]"#, "$[0]"),
            (r#"{"n":[0,1e999999]}"#, "$.n[1]"),
            ("1e99999999999999999999", "$"),
            ("1e-20000", "$"),
        ] {
            let refusal = refusal(text).unwrap_or_else(|| panic!("{text} passed"));
            assert!(refusal.ends_with(&format!(" at {location}")), "{text}: {refusal}");
        }
    }

    #[test]
    fn a_number_is_counted_whatever_the_length_of_the_text() {
        let fraction = |digits: usize| format!("0.{}", "1".repeat(digits));
        assert_eq!(refusal(&fraction(16_383)), None);
        assert!(refusal(&fraction(16_384)).is_some());
        assert!(refusal(&"1".repeat(131_073)).is_some());
        assert!(refusal("1E999999").is_some());
    }

    #[test]
    fn invalid_json_reports_the_position() {
        assert_eq!(
            refusal("{\"a\":}").as_deref(),
            Some("message is not JSON: expected value at line 1 column 6")
        );
        assert!(refusal("").is_some());
        assert!(refusal("1 2").is_some());
    }

    #[test]
    fn type_mismatch_is_reported_without_the_value() {
        #[derive(Debug, serde::Deserialize)]
        #[serde(deny_unknown_fields, rename_all = "lowercase")]
        enum Shape {
            Round { size: u8 },
        }
        let cases = [
            (r#"{"round": {"size": "S3CRET, expected x"}}"#, "invalid type, expected u8 at line 1 column 39"),
            (r#"{"round": {"size": 300}}"#, "invalid value, expected u8 at line 1 column 22"),
            (r#"{"S3CRET": {}}"#, "unknown variant, expected `round` at line 1 column 9"),
            (r#"{"round": {"S3CRET": 1}}"#, "unknown field, expected `size` at line 1 column 19"),
            (r#"{"round": {}}"#, "missing field `size` at line 1 column 12"),
            (r#"{"round": "#, "EOF while parsing a value at line 1 column 10"),
        ];

        for (text, expected) in cases {
            let error = serde_json::from_str::<Shape>(text).map(|Shape::Round { size }| size).unwrap_err();
            assert_eq!(reason(&error), expected, "{text}");
        }
        let own: serde_json::Error = serde::de::Error::custom("S3CRET is no number");
        assert_eq!(reason(&own), "it does not match the expected type");
    }
}
