//! The JSON lines protocol of `--pipe`: requests and replies. An `--exec` command may also print a reply.
//!
//! A `result` frame of the worker protocol is parsed as a reply. It has further keys, so only [`line`] rejects those.

pub(super) mod line;

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use vtq::worker::Outcome;
use vtq::{Context, Message, MessageId};

use super::run_result::{ErrorInfo, RunResult};
use crate::output::unquoted;

/// The valid outcomes of a reply.
const OUTCOMES: [&str; 5] = ["done", "retry", "defer", "permanent", "undecodable"];

/// The longest delay that the database accepts.
const MAX_WAIT: Duration = Duration::from_secs(36_500 * 86_400);

/// JSON allows these characters in a string, but some readers end a line at them, such as Java's `Scanner`.
const LINE_SEPARATORS: [(char, &str); 3] =
    [('\u{85}', r"\u0085"), ('\u{2028}', r"\u2028"), ('\u{2029}', r"\u2029")];

#[derive(Serialize)]
struct Request<'a> {
    msg_id: MessageId,
    read_ct: i32,
    attempt: i32,
    max_attempts: i32,
    queue: &'a str,
    headers: Option<&'a RawValue>,
    message: &'a RawValue,
}

/// Writes a message as one line.
pub(super) fn request(message: &Message, context: &Context) -> Vec<u8> {
    let request = Request {
        msg_id: message.id(),
        read_ct: message.lease.read_ct,
        attempt: message.attempt,
        max_attempts: context.max_attempts(),
        queue: context.queue().as_str(),
        headers: message.headers.as_deref(),
        message: &message.body,
    };
    let mut line = serde_json::to_string(&request).expect("a request is always serializable");
    for (separator, escaped) in LINE_SEPARATORS {
        if line.contains(separator) {
            line = line.replace(separator, escaped);
        }
    }
    // PostgreSQL prints jsonb on one line, and escapes the line breaks in strings.
    line.push('\n');
    line.into_bytes()
}

/// A command's reply for one message.
#[derive(Debug, Default, Deserialize)]
pub(super) struct Reply {
    outcome: String,
    msg_id: Option<MessageId>,
    retry_after: Option<f64>,
    delay: Option<f64>,
    reason: Option<String>,
    error: Option<Value>,
    #[serde(default, deserialize_with = "any_json")]
    result: Option<Box<RawValue>>,
    /// Only in a frame: why the handler's return value cannot be written as JSON. It replaces `result`.
    result_error: Option<Value>,
    /// Only in a frame: whether a deferral follows an error.
    has_failed: Option<Value>,
}

/// Keeps a JSON null, which `Option` would treat as a missing key.
fn any_json<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}

/// Replaces escaped lone surrogates, which Python emits for non-UTF-8 file names and serde_json rejects.
fn without_lone_surrogates(line: &[u8]) -> Vec<u8> {
    const REPLACEMENT: &[u8] = br"\ufffd";
    let unit = |at: usize| {
        let digits = line.get(at..at + 6)?.strip_prefix(br"\u")?;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    };
    let mut clean = Vec::with_capacity(line.len());
    let mut at = 0;
    while at < line.len() {
        let (length, is_half) = match unit(at) {
            Some(0xd800..=0xdbff) if matches!(unit(at + 6), Some(0xdc00..=0xdfff)) => (12, false),
            Some(0xd800..=0xdfff) => (6, true),
            // An escaped backslash does not begin another escape.
            _ if line[at] == b'\\' => (2, false),
            _ => (1, false),
        };
        let end = line.len().min(at + length);
        clean.extend_from_slice(if is_half { REPLACEMENT } else { &line[at..end] });
        at = end;
    }
    clean
}

fn parse(line: &[u8]) -> serde_json::Result<Reply> {
    parse_as(line)
}

pub(super) fn parse_as<T: DeserializeOwned>(line: &[u8]) -> serde_json::Result<T> {
    // Invalid Unicode in an error text must not invalidate the reply.
    serde_json::from_slice(line).or_else(|_| {
        serde_json::from_slice(&without_lone_surrogates(String::from_utf8_lossy(line).as_bytes()))
    })
}

/// Describes an error without quoting the reply, which may contain the payload.
fn describe(error: &serde_json::Error) -> String {
    let column = error.column();
    match error.classify() {
        serde_json::error::Category::Data => {
            format!("the reply has a missing or invalid field (column {column}): see `vtq start --help`")
        }
        _ => format!("the reply is not JSON (column {column})"),
    }
}

/// Parses a reply. The error never quotes it.
pub(super) fn outcome(line: &[u8], id: MessageId, defer: Duration) -> Result<RunResult, String> {
    let reply = parse(line).map_err(|error| describe(&error))?;
    if let Some(other) = reply.msg_id.filter(|other| *other != id) {
        return Err(format!("the reply is for message {other}, but the request was for message {id}"));
    }
    reply.ended(defer, ErrorInfo::default())
}

/// Passes on the result in a reply, if the sender wants one.
pub(super) fn set_result(line: &[u8], context: &Context) {
    if !context.wants_result() {
        return;
    }
    match parse(line) {
        Ok(Reply { result_error: Some(Value::String(reason)), .. }) => context.reject_result(reason),
        Ok(Reply { result: Some(result), .. }) => context.set_result(&result),
        _ => {}
    }
}

/// Passes on the error of a deferral that has `has_failed`.
pub(super) fn set_caught(line: &[u8], context: &Context) {
    if let Ok(reply @ Reply { has_failed: Some(Value::Bool(true)), .. }) = parse(line)
        && let Ok(error_info) = reply.error_info()
    {
        context.set_caught(reply.with_other_fields(error_info).into_failure());
    }
}

/// Returns the stack trace in a reply, or else its error message.
pub(super) fn error_text(line: &[u8]) -> String {
    let error = parse(line).ok().and_then(|reply| reply.error_info().ok()).unwrap_or_default();
    error.detail.or(error.message).unwrap_or_default()
}

impl Reply {
    /// Parses the last line that an `--exec` command printed, if it is a reply.
    ///
    /// That line may also be the command's result, so it needs a valid outcome and no other message's ID.
    pub(super) fn in_last_line(last_line: &[u8], id: MessageId) -> Option<Self> {
        #[derive(Deserialize)]
        struct Named {
            outcome: String,
        }

        if line::kind(last_line) != line::Kind::Reply {
            return None;
        }
        let Named { outcome } = parse_as(last_line).ok()?;
        if !OUTCOMES.contains(&outcome.as_str()) {
            return None;
        }
        match parse(last_line) {
            Ok(reply) => reply.msg_id.is_none_or(|other| other == id).then_some(reply),
            Err(_) if outcome == "done" => None,
            // The command has said that its work is not done, so a mistake in another field must not complete the job.
            Err(error) => Some(Self { error: Some(describe(&error).into()), ..Self::to_retry() }),
        }
    }

    /// Returns the default reply for a command that failed without printing one.
    pub(super) fn to_retry() -> Self {
        Self { outcome: "retry".to_owned(), ..Self::default() }
    }

    pub(super) fn outcome(&self) -> &str {
        &self.outcome
    }

    pub(super) fn is_done(&self) -> bool {
        self.outcome == "done"
    }

    pub(super) fn result(&self) -> Option<&RawValue> {
        self.result.as_deref()
    }

    /// Overrides the reply's outcome.
    pub(super) fn with_outcome(self, outcome: &str) -> Self {
        Self { outcome: outcome.to_owned(), ..self }
    }

    /// Converts the reply to the attempt's result. `known` supplies the error fields that the reply omits.
    pub(super) fn ended(self, defer: Duration, known: ErrorInfo) -> Result<RunResult, String> {
        let error_info = self.with_other_fields(self.error_info()?.or(known));
        Ok(match self.outcome.as_str() {
            "done" => RunResult::done(),
            "defer" => {
                let delay = wait("delay", self.delay)?.unwrap_or(defer);
                RunResult::other(
                    "deferred",
                    Outcome::Deferred { delay, reason: self.reason.or(error_info.message) },
                )
            }
            "retry" => {
                let (word, failure) = (error_info.word("failed"), error_info.into_failure());
                RunResult::failed(
                    word,
                    match wait("retry_after", self.retry_after)? {
                        Some(wait) => failure.retry_after(wait),
                        None => failure,
                    },
                )
            }
            "permanent" => {
                RunResult::failed(error_info.word("permanent"), error_info.into_failure().into_permanent())
            }
            "undecodable" => RunResult::failed(error_info.word("undecodable"), error_info.into_undecodable()),
            _ => {
                return Err(
                    "the reply's outcome must be done, retry, defer, permanent or undecodable".to_owned()
                );
            }
        })
    }

    /// Appends the error object to the detail if it has fields that vtq has no column for, as `vtq._clean_error` does.
    fn with_other_fields(&self, error_info: ErrorInfo) -> ErrorInfo {
        let Some(error) = self.error.as_ref().filter(|error| has_other_fields(error)) else {
            return error_info;
        };
        let text = error.to_string();
        if error_info.message.is_none() {
            return ErrorInfo { message: Some(text), ..error_info };
        }
        let earlier = error_info.detail.as_ref().map(|detail| format!("{detail}\n")).unwrap_or_default();
        ErrorInfo { detail: Some(earlier + &text), ..error_info }
    }

    /// Extracts the error fields from the reply.
    fn error_info(&self) -> Result<ErrorInfo, String> {
        let error_info = match &self.error {
            None | Some(Value::Null) => ErrorInfo::default(),
            Some(Value::String(text)) => ErrorInfo { message: Some(text.clone()), ..ErrorInfo::default() },
            Some(Value::Object(fields)) => {
                let text = |name| fields.get(name).filter(|value| !value.is_null()).map(unquoted);
                ErrorInfo {
                    class: text("class"),
                    code: text("code"),
                    message: text("message"),
                    detail: text("detail"),
                }
            }
            Some(_) => return Err("the reply's error must be a string or an object".to_owned()),
        };
        let message = error_info.message.or_else(|| self.reason.clone());
        Ok(ErrorInfo { message, ..error_info })
    }
}

fn has_other_fields(error: &Value) -> bool {
    let is_other = |name: &String| !["class", "code", "message", "detail"].contains(&name.as_str());
    error.as_object().is_some_and(|fields| fields.keys().any(is_other))
}

fn wait(field: &str, seconds: Option<f64>) -> Result<Option<Duration>, String> {
    let Some(seconds) = seconds else { return Ok(None) };
    match Duration::try_from_secs_f64(seconds) {
        Ok(wait) if wait <= MAX_WAIT => Ok(Some(wait)),
        _ => Err(format!("the reply's {field} must be a number of seconds from 0 to {}", MAX_WAIT.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Result<RunResult, String> {
        outcome(line.as_bytes(), 7, Duration::from_secs(30))
    }

    #[test]
    fn each_outcome_is_understood() {
        for line in [
            r#"{"outcome":"done"}"#,
            r#"{"msg_id":7,"outcome":"retry","retry_after":0.5,"error":"no luck"}"#,
            r#"{"type":"result","id":3,"outcome":"done","wants_outcome":true,"overrides_timeout":true}"#,
            r#"{"outcome":"permanent","error":{"class":"KeyError","code":17,"message":"id","detail":null}}"#,
            r#"{"outcome":"undecodable"}"#,
        ] {
            assert!(read(line).is_ok(), "{line}");
        }
        let deferred = |line| match read(line).map(|ended| ended.outcome) {
            Ok(Outcome::Deferred { delay, reason }) => (delay.as_secs_f64(), reason),
            other => panic!("{other:?}"),
        };
        assert_eq!(deferred(r#"{"outcome":"defer"}"#), (30.0, None));
        assert_eq!(
            deferred(r#"{"outcome":"defer","delay":1.5,"reason":"busy"}"#),
            (1.5, Some("busy".into()))
        );
    }

    #[test]
    fn only_the_error_class_is_logged() {
        let why = |line| read(line).ok().and_then(|ended| ended.why);

        assert_eq!(
            why(r#"{"outcome":"retry","error":{"class":"ValueError"}}"#).as_deref(),
            Some("ValueError")
        );
        assert_eq!(why(r#"{"outcome":"retry","error":{"class":"{\"a\":1}"}}"#).as_deref(), Some("failed"));
        assert_eq!(why(r#"{"outcome":"retry","error":"S3CRET"}"#).as_deref(), Some("failed"));
    }

    #[test]
    fn a_bad_reply_is_described_and_not_quoted() {
        for (line, words) in [
            ("S3CRET", "not JSON"),
            (r#"{"outcome":"S3CRET"}"#, "outcome must be done"),
            (r#"{"outcome":7}"#, "missing or invalid field"),
            (r#"{}"#, "missing or invalid field"),
            (r#"{"outcome":"done","msg_id":8}"#, "for message 8"),
            (r#"{"outcome":"retry","retry_after":-1}"#, "retry_after"),
            (r#"{"outcome":"defer","delay":1e300}"#, "delay"),
            (r#"{"outcome":"retry","error":["S3CRET"]}"#, "a string or an object"),
        ] {
            let fault = read(line).expect_err(line);
            assert!(fault.contains(words) && !fault.contains("S3CRET"), "{line}: {fault}");
        }
    }

    #[test]
    fn error_with_invalid_utf_8_keeps_its_outcome() {
        let ended = outcome(b"{\"outcome\":\"permanent\",\"error\":\"caf\xe9\"}", 7, Duration::ZERO).unwrap();

        assert!(matches!(ended.outcome, Outcome::Failed(_)), "{ended:?}");
        assert_eq!(ended.why.as_deref(), Some("permanent"));
    }

    #[test]
    fn halves_of_surrogate_pairs_are_replaced_and_nothing_else() {
        for (line, clean) in [
            (r#""caf\udce9.txt""#, r#""caf\ufffd.txt""#),
            (r#""\ud83d\ude00 \ud83d \ud83d""#, r#""\ud83d\ude00 \ufffd \ufffd""#),
            (r#""\\udce9 \u00e9 \n""#, r#""\\udce9 \u00e9 \n""#),
            (r"\", r"\"),
        ] {
            assert_eq!(String::from_utf8(without_lone_surrogates(line.as_bytes())).unwrap(), clean);
        }
        let line = br#"{"outcome":"permanent","error":"caf\udce9.txt"}"#;
        assert!(outcome(line, 7, Duration::ZERO).is_ok());
    }
}
