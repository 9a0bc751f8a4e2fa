//! Decides whether a line of a `--pipe` process is meant as a reply. Such a line may still be an invalid reply.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::value::RawValue;
use vtq::MessageId;

use crate::runner::reply::{self, OUTCOMES, Reply};

/// The keys in which JSON loggers put the level.
const LEVEL_KEYS: [&str; 8] =
    ["level", "levelname", "level_name", "log.level", "severity", "@level", "Level", "LogLevel"];
/// The keys that JSON loggers add to every entry, apart from its level. A text or a name may describe a step.
const LOGGER_KEYS: [&str; 7] = ["time", "timestamp", "@timestamp", "ts", "asctime", "pid", "hostname"];
/// How many bytes of a line that is not JSON are searched for the keys of a reply.
const HEAD: usize = 1024;
/// How many opening braces are tried as the start of a trailing reply. Each may need a pass over the line.
const MAX_BRACES: usize = 16;

/// A hash of the keys of an object, and of its outcome. A logger may send the replies for only some outcomes.
pub(super) type Keys = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// An object with `outcome`.
    Reply,
    /// An object with a log level and a valid `outcome`.
    LogEntry(Keys),
    Other,
}

pub(super) fn kind(line: &[u8]) -> Kind {
    if !line.trim_ascii_start().starts_with(b"{") {
        return Kind::Other;
    }
    let Ok(object) = reply::parse_as::<BTreeMap<String, Box<RawValue>>>(line) else {
        // A reply with wrong quotes must fail now, and not at the timeout.
        return if names_outcome(&first_words(line)) { Kind::Reply } else { Kind::Other };
    };
    let Some(outcome) = object.get("outcome") else { return Kind::Other };
    if !LEVEL_KEYS.iter().any(|key| object.contains_key(*key)) {
        return Kind::Reply;
    }
    if !serde_json::from_str::<String>(outcome.get()).is_ok_and(|name| OUTCOMES.contains(&&*name)) {
        return Kind::Other;
    }
    let mut hasher = DefaultHasher::new();
    object.keys().for_each(|key| key.hash(&mut hasher));
    outcome.get().hash(&mut hasher);
    Kind::LogEntry(hasher.finish())
}

/// Returns whether a log entry contains nothing but an outcome. Any other content, even an error, may describe a step of the job.
pub(super) fn has_only_outcome(line: &[u8]) -> bool {
    let known: [&[&str]; 3] = [&["outcome", "msg_id"], &LEVEL_KEYS, &LOGGER_KEYS];
    let is_known = |key: &str| known.iter().any(|keys| keys.contains(&key));
    reply::parse_as::<BTreeMap<String, Box<RawValue>>>(line)
        .is_ok_and(|object| object.keys().all(|key| is_known(key)))
}

/// Returns whether a line that is too long to keep begins like a reply.
pub(super) fn begins_like_reply(line: &[u8]) -> bool {
    let words = first_words(line);
    names_outcome(&words)
        || matches!(words[..], ["result" | "error", ..] | ["msg_id", _, "result" | "error", ..])
}

/// Returns the reply at the end of a line, as after a log fragment without a newline. A log line may also quote one.
pub(super) fn trailing_reply(line: &[u8], id: MessageId) -> Option<&[u8]> {
    let braces = (0..line.len()).filter(|at| line[*at] == b'{').take(MAX_BRACES);
    braces.map(|at| &line[at..]).find(|rest| Reply::in_last_line(rest, id).is_some())
}

/// Returns the words between the brace that opens the line and the next brace.
fn first_words(line: &[u8]) -> Vec<&str> {
    let rest = line.trim_ascii_start().strip_prefix(b"{").unwrap_or_default();
    let length = rest.iter().take(HEAD).take_while(|byte| !b"{}".contains(byte)).count();
    let words = rest[..length].split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_');
    words.filter(|word| !word.is_empty()).filter_map(|word| std::str::from_utf8(word).ok()).collect()
}

fn names_outcome(words: &[&str]) -> bool {
    words.windows(2).any(|pair| pair[0] == "outcome" && OUTCOMES.contains(&pair[1]))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn is_reply(line: &[u8]) -> bool {
        kind(line) != Kind::Other
    }

    #[test]
    fn oversized_reply_is_recognized_by_its_beginning() {
        for line in [r#"{"outcome":"done","result":"x"#, r#"{"msg_id": 7, "result": {"#, r#"{"result":["#] {
            assert!(begins_like_reply(line.as_bytes()), "{line}");
        }
        for line in ["result", r#"{"level":"error","result":"x"#, r#"{"msg_id":7,"read_ct":1,"#] {
            assert!(!begins_like_reply(line.as_bytes()), "{line}");
        }
    }

    #[test]
    fn every_valid_reply_is_recognized_unless_it_is_nested() {
        let fields: [&[u8]; 10] = [
            br#""outcome":"done""#,
            br#" "\u006futcome" : "r\u0065try" "#,
            br#""outcome":"sent""#,
            br#""level":30"#,
            br#""msg_id":7"#,
            br#""progress":{"percent":1}"#,
            br#""result":{"outcome":"defer","n":1e999}"#,
            br#""\udce9":"} \udce9 {""#,
            b"\"error\":\"caf\xe9\"",
            b"'",
        ];
        let seed = 1;
        let mut random = StdRng::seed_from_u64(seed);
        for _ in 0..2000 {
            let count = random.random_range(0..5);
            let chosen: Vec<_> = (0..count).map(|_| fields[random.random_range(0..fields.len())]).collect();
            let line = [b"{", &chosen.join(&b',')[..], b"}"].concat();
            let case = format!("seed {seed}: {}", line.escape_ascii());

            let nested = [br#"{"payload":"#, &line[..], b"}"].concat();
            assert!(!is_reply(&nested) && trailing_reply(&nested, 7).is_none(), "{case}");
            if reply::outcome(&line, 7, Duration::ZERO).is_ok() {
                let glued = [b"{} working...", &line[..]].concat();
                assert!(is_reply(&line) && !is_reply(&glued), "{case}");
                assert_eq!(trailing_reply(&glued, 7), Some(&line[..]), "{case}");
            }
        }
    }
}
