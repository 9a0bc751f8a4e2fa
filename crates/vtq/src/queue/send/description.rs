//! Converts messages and their options to the JSON arguments of `vtq.enqueue`.

use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};
use serde_json::{Map, Value};

use super::headers::Headers;
use super::key::{Keys, OnConflict, UniqueScope, UniqueUntil};
use super::options::SendOptions;
use super::outgoing::Outgoing;
use crate::error::Result;
use crate::message::payload;
use crate::name::QueueName;

/// A `jsonb` value has at most 256 MiB, and can be larger than its text.
const MAX_PART_BYTES: usize = 128 * 1024 * 1024;

/// The arguments of `vtq.enqueue`, as JSON text.
pub(crate) struct Described {
    /// Arrays of descriptions. There is more than one only if the messages do not fit into a `jsonb` value.
    pub(crate) parts: Vec<String>,
    pub(crate) defaults: String,
}

impl Described {
    pub(crate) fn new(queue: &QueueName, messages: &[Outgoing], options: &SendOptions) -> Result<Self> {
        let parts = parts(messages, &Headers::of(options)?, MAX_PART_BYTES);
        Ok(Self { parts, defaults: payload::encode("options", &defaults(queue, options))? })
    }
}

/// Returns an array of descriptions that need no defaults.
pub(crate) fn standalone(queue: &QueueName, messages: &[Outgoing], options: &SendOptions) -> Result<String> {
    let (headers, defaults) = (Headers::of(options)?, payload::encode("options", &defaults(queue, options))?);
    // Of two equal keys, the later one counts.
    let describe = |message| {
        let array = parts(std::slice::from_ref(message), &headers, usize::MAX).concat();
        format!("{},{}", &defaults[..defaults.len() - 1], &array[2..array.len() - 1])
    };
    Ok(format!("[{}]", messages.iter().map(describe).collect::<Vec<_>>().join(",")))
}

fn parts(messages: &[Outgoing], headers: &Headers, max_bytes: usize) -> Vec<String> {
    let (mut parts, mut part) = (Vec::new(), String::from("["));
    for message in messages {
        if part.len() > 1 && part.len() + message.body.len() > max_bytes {
            parts.push(std::mem::replace(&mut part, String::from("[")) + "]");
        }
        // The payload and the headers are already JSON text, and parsing them could round their numbers.
        part.extend([if part.len() > 1 { "," } else { "" }, r#"{"payload":"#, &message.body]);
        if let Some(headers) = headers.of_message(message) {
            part.extend([r#","headers":"#, &headers]);
        }
        for (name, key) in keys(&message.keys) {
            part.push_str(&format!(r#","{name}":{key}"#));
        }
        part.push('}');
    }
    parts.push(part + "]");
    parts
}

fn keys(keys: &Keys) -> impl Iterator<Item = (&'static str, Value)> {
    [("unique_key", &keys.unique), ("group_key", &keys.group), ("exclusive_key", &keys.exclusive)]
        .into_iter()
        .filter_map(|(name, key)| Some((name, key.as_deref()?.into())))
}

fn defaults(queue: &QueueName, options: &SendOptions) -> Map<String, Value> {
    let all = std::iter::once(("queue", queue.as_str().into())).chain(given_options(options));
    all.map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Returns the options that are set, except the headers, as the keys and values of a description.
pub(crate) fn given_options(options: &SendOptions) -> impl Iterator<Item = (&'static str, Value)> {
    let seconds = |duration: Duration| Value::from(duration.as_micros() as f64 / 1e6);
    let time = |at: DateTime<Utc>| Value::from(at.to_rfc3339_opts(SecondsFormat::Micros, true));
    let given = [
        ("delay", options.delay.map(seconds)),
        ("visible_at", options.visible_at.map(time)),
        ("priority", options.priority.map(Value::from)),
        ("max_attempts", options.max_attempts.map(Value::from)),
        ("backoff", options.backoff.clone()),
        ("timeout", options.timeout.map(|limit| limit.map_or("none".into(), seconds))),
        ("expires_at", options.expires_at.map(time)),
        ("retry_until", options.retry_until.map(time)),
        ("unique_scope", options.unique_scope.map(UniqueScope::text).map(Value::from)),
        ("unique_until", options.unique_until.map(UniqueUntil::text).map(Value::from)),
        ("unique_for", options.unique_for.map(seconds)),
        ("on_conflict", options.on_conflict.map(OnConflict::text).map(Value::from)),
        ("max_wait", options.max_wait.map(seconds)),
        ("batch_id", options.batch_id.map(Value::from)),
        ("keep_result", options.keep_result.map(seconds)),
    ];
    let given = given.into_iter().filter_map(|(name, value)| Some((name, value?)));
    given.chain(keys(&options.keys))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_that_exceed_one_value_are_split_in_order() {
        let message = |text| Outgoing::from_json(text).unwrap();
        let messages = [message("1.50"), message("null").unique_key("a\""), message("3")];
        let headers = Headers::of(&SendOptions::new()).unwrap();

        assert_eq!(
            parts(&messages, &headers, 30),
            [r#"[{"payload":1.50},{"payload":null,"unique_key":"a\""}]"#, r#"[{"payload":3}]"#]
        );
        assert_eq!(parts(&[], &headers, 30), ["[]"]);
    }
}
