//! Decides by its keys whether a line of a command's output is a reply. A reply may still have invalid values.
//!
//! A reply is one JSON object that has `outcome`, and no key outside the protocol. Every logger adds a key of its own,
//! so no log line is a reply.

use std::fmt;

use serde::de::{IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer as _};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::runner) enum Kind {
    Reply,
    /// An object with `outcome`, and the first of its keys that no reply has.
    ExtraKey(String),
    Other,
}

#[derive(Deserialize)]
#[serde(field_identifier, rename_all = "snake_case")]
enum Key {
    Outcome,
    MsgId,
    Result,
    Error,
    RetryAfter,
    Delay,
    Reason,
    Extra(String),
}

/// The keys that have been found in an object.
#[derive(Default)]
struct Keys {
    has_outcome: bool,
    has_optional_key: bool,
    is_closed: bool,
    extra: Option<String>,
}

impl<'de> Visitor<'de> for &mut Keys {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        while let Some(key) = object.next_key()? {
            match key {
                Key::Outcome => self.has_outcome = true,
                Key::Extra(name) => self.extra = self.extra.take().or(Some(name)),
                _ => self.has_optional_key = true,
            }
            object.next_value::<IgnoredAny>()?;
        }
        Ok(())
    }
}

impl Keys {
    /// Adds the keys of a line, up to its first error.
    fn read(&mut self, line: &[u8]) -> serde_json::Result<()> {
        let mut json = serde_json::Deserializer::from_slice(line);
        json.deserialize_map(&mut *self)?;
        self.is_closed = true;
        json.end()
    }
}

pub(in crate::runner) fn kind(line: &[u8]) -> Kind {
    let mut keys = Keys::default();
    match keys.read(line) {
        _ if !keys.has_outcome => Kind::Other,
        Ok(()) => keys.extra.map_or(Kind::Reply, Kind::ExtraKey),
        // A value such as NaN makes the reply invalid. As a log line, it would leave its job waiting until the timeout.
        Err(error) if is_before_end(&error, line) && !keys.is_closed && keys.extra.is_none() => Kind::Reply,
        Err(_) => Kind::Other,
    }
}

/// A line that is cut off inside a number also has a syntax error, but at its end.
fn is_before_end(error: &serde_json::Error, line: &[u8]) -> bool {
    error.is_syntax() && error.column() < line.len()
}

/// Returns whether the beginning of a line that is too long to keep has only the keys of a reply.
pub(in crate::runner) fn begins_like_reply(beginning: &[u8]) -> bool {
    let mut keys = Keys::default();
    let is_unfinished = keys.read(beginning).is_err_and(|error| error.is_eof());
    is_unfinished && (keys.has_outcome || keys.has_optional_key) && keys.extra.is_none()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::seq::{IndexedRandom, SliceRandom};
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::runner::reply;

    const OUTCOME_FIELDS: [&[u8]; 3] =
        [br#""outcome":"done""#, br#" "\u006futcome" : "r\u0065try" "#, br#""outcome": "defer""#];
    const OPTIONAL_FIELDS: [&[u8]; 6] = [
        br#""msg_id":7"#,
        br#""result":{"outcome":"permanent","level":30,"n":1e999}"#,
        b"\"error\":\"caf\xe9\"",
        br#""retry_after":0.5"#,
        br#""delay":null"#,
        br#""reason":"} \udce9 \",\"level\":{""#,
    ];
    const EXTRA_FIELDS: [(&str, &[u8]); 7] = [
        ("level", br#""level":30"#),
        ("event", br#""\u0065vent":"download""#),
        ("progress", br#""progress":{"percent":1}"#),
        ("payload", br#""payload":{"outcome":"done"}"#),
        ("Outcome", br#""Outcome":"done""#),
        ("has_failed", br#""has_failed":true"#),
        ("", br#""":null"#),
    ];

    /// Returns an object with random fields in a random order, and its kind.
    fn random_object(random: &mut StdRng) -> (Vec<u8>, Kind) {
        let outcome = OUTCOME_FIELDS.choose(random).copied().filter(|_| random.random_bool(0.8));
        let mut fields: Vec<_> = outcome.into_iter().map(|field| (None, field)).collect();
        fields.extend(OPTIONAL_FIELDS.map(|field| (None, field)).iter().filter(|_| random.random_bool(0.4)));
        let extra_fields = EXTRA_FIELDS.map(|(name, field)| (Some(name), field));
        fields.extend(extra_fields.iter().filter(|_| random.random_bool(0.1)));
        fields.shuffle(random);
        let kind = match (outcome, fields.iter().find_map(|(name, _)| *name)) {
            (None, _) => Kind::Other,
            (Some(_), None) => Kind::Reply,
            (Some(_), Some(name)) => Kind::ExtraKey(name.to_owned()),
        };
        let fields: Vec<_> = fields.into_iter().map(|(_, field)| field).collect();
        ([b"{", &fields.join(&b',')[..], b"}"].concat(), kind)
    }

    #[test]
    fn only_a_whole_line_with_the_keys_of_a_reply_is_a_reply() {
        let seed = 1;
        let mut random = StdRng::seed_from_u64(seed);
        for _ in 0..2000 {
            let (object, expected) = random_object(&mut random);
            let case = format!("seed {seed}: {}", object.escape_ascii());
            let between = |before: &[u8], after: &[u8]| kind(&[before, &object, after].concat());

            assert_eq!(between(b"", b""), expected, "{case}");
            assert_eq!(between(b" \t", b" \r\n"), expected, "{case}");
            // The frames of the worker protocol have extra keys, and are parsed in the same way.
            let is_parsed = reply::outcome(&object, 7, Duration::ZERO).is_ok();
            assert_eq!(is_parsed, expected != Kind::Other, "{case}");
            for other in [
                between(b"working...", b""),
                between(b"", b" sent"),
                between(&object, b""),
                between(b"[", b"]"),
                between(br#"{"result":"#, b"}"),
                kind(&object[..random.random_range(0..object.len())]),
            ] {
                assert_eq!(other, Kind::Other, "{case}");
            }
        }
    }

    #[test]
    fn reply_with_a_value_that_is_not_json_is_still_a_reply() {
        for (line, expected) in [
            (r#"{"msg_id": 7, "outcome": "done", "result": NaN}"#, Kind::Reply),
            (r#"{"outcome": "retry", "error": "no file "a.txt""}"#, Kind::Reply),
            (r#"{"outcome": "done", "took": NaN}"#, Kind::Other),
            (r#"{"level": "info", "outcome": "done", "result": NaN}"#, Kind::Other),
            ("{'outcome': 'done'}", Kind::Other),
        ] {
            assert_eq!(kind(line.as_bytes()), expected, "{line}");
        }
    }

    #[test]
    fn oversized_reply_is_recognized_by_its_beginning() {
        for line in [r#"{"outcome":"done","result":"x"#, r#"{"msg_id": 7, "result": {"#, r#"{"result":["#] {
            assert!(begins_like_reply(line.as_bytes()), "{line}");
        }
        for line in [
            "result",
            " ",
            r#"{"level":"error","result":"x"#,
            r#"{"outcome":"done","event":"x"#,
            r#"{"msg_id":7,"read_ct":1,"#,
            r#"{"outcome":"done"} x"#,
        ] {
            assert!(!begins_like_reply(line.as_bytes()), "{line}");
        }
    }
}
