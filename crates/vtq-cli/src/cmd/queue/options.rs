//! Converts queue options between the command line and SQL.

use anyhow::{Context, bail};
use clap::builder::{BoolishValueParser, TypedValueParser};
use clap::{Command, ValueEnum};
use serde_json::{Map, Value, json};

use crate::args::duration::{Limit, seconds};
use crate::args::limits::{number_or_none, rate};
use crate::args::list;
use crate::args::queue::{BackoffArgs, OptionArgs};

/// Collects the given options under their SQL names. The database validates the values.
pub(super) fn given(args: &OptionArgs) -> anyhow::Result<Map<String, Value>> {
    let limit = |limit: Option<Limit>| limit.map(|Limit(duration)| duration.map_or(Value::Null, seconds));
    if (args.chat || args.no_chat) && args.on_dead.is_none() && args.on_redrive.is_none() {
        bail!("{} requires --on-dead or --on-redrive", if args.chat { "--chat" } else { "--no-chat" });
    }
    let notice = |queue: &str, every: Option<Value>| match (queue, every, args.chat) {
        ("none", ..) => Value::Null,
        (_, None, false) => json!(queue),
        (_, None, true) => json!({ "queue": queue, "chat": true }),
        (_, Some(every), false) => json!({ "queue": queue, "every": every }),
        (_, Some(every), true) => json!({ "queue": queue, "every": every, "chat": true }),
    };
    let flags = [
        ("max_attempts", args.max_attempts.map(|number| json!(number))),
        ("visibility_timeout", args.vt.map(seconds)),
        ("timeout", limit(args.timeout)),
        ("on_ack", args.on_ack.and_then(choice)),
        ("priorities", args.priorities.as_deref().map(priorities).transpose()?),
        ("exclusive_limit", args.exclusive_limit.map(|number| json!(number))),
        ("group_on_dead", args.group_on_dead.and_then(choice)),
        ("on_dead", args.on_dead.as_deref().map(|queue| notice(queue, args.on_dead_every.map(seconds)))),
        ("on_redrive", args.on_redrive.as_deref().map(|queue| notice(queue, None))),
        ("max_unstarted", args.max_unstarted.map(|number| json!(number))),
        ("max_in_flight", args.max_in_flight.map(|number| json!(number.0))),
        ("rate", args.rate.as_ref().map(|rate| rate.0.clone())),
        ("key_rate", args.key_rate.as_ref().map(|rate| rate.0.clone())),
        ("aging", limit(args.aging)),
        ("unlogged", args.unlogged.then_some(Value::Bool(true))),
        ("circuit_breaker", args.circuit_breaker.map(Value::Bool)),
        ("compaction", args.compaction.map(Value::Bool)),
        ("auto_ddl", args.auto_ddl.map(Value::Bool)),
        ("backoff", backoff(&args.backoff)?),
        ("archive_retention", limit(args.archive_retention)),
        ("attempts_retention", limit(args.attempts_retention)),
        ("dlq_retention", limit(args.dlq_retention)),
    ];
    let mut options: Map<String, Value> =
        flags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    for word in &args.option {
        let (name, text) =
            word.split_once('=').with_context(|| format!("option {word:?} has no value: use NAME=VALUE"))?;
        // No option has a capital or a hyphen in its name.
        let name = name.trim().to_ascii_lowercase().replace('-', "_");
        let value = match name.as_str() {
            "backoff" => backoff_option(text).map_err(|why| anyhow::anyhow!("option backoff {why}"))?,
            _ => serde_json::from_str(text).or_else(|_| loose(&name, text.trim()))?,
        };
        if options.insert(name.clone(), value).is_some() {
            bail!("option {name} is given twice");
        }
    }
    Ok(options)
}

/// Returns the value of `--priorities`: a list of levels, or one range.
fn priorities(items: &[Value]) -> anyhow::Result<Value> {
    match (items.iter().find(|item| item.is_string()), items) {
        (None, _) => Ok(json!(items)),
        (Some(range), [_]) => Ok(range.clone()),
        (Some(range), _) => {
            bail!("--priorities has the range {range} and other levels: give either a list or one range")
        }
    }
}

/// Adds the options of `--unset`, which may use the SQL name or the flag name.
pub(super) fn unset(options: &mut Map<String, Value>, names: &[String]) -> anyhow::Result<()> {
    for name in names {
        let name = name.trim().trim_start_matches("--").to_ascii_lowercase().replace('-', "_");
        let name = if name == "vt" { "visibility_timeout".to_owned() } else { name };
        // These are reset with null, because "default" is a valid queue name.
        let value =
            if vtq::QueueOptions::NOTICES.contains(&name.as_str()) { Value::Null } else { json!("default") };
        if options.insert(name.clone(), value).is_some() {
            bail!("option {name} is both set and unset");
        }
    }
    Ok(())
}

/// Parses a value that is not JSON, like the flag of the same name or else as text, so that -o on_ack=delete needs no
/// nested quotes. Durations are passed as text for the database to parse.
fn loose(name: &str, text: &str) -> anyhow::Result<Value> {
    let refuse = |why| anyhow::anyhow!("option {name} {text:?}: {why}");
    match name {
        // "default" resets the option.
        "rate" | "key_rate" | "max_in_flight" | "priorities" if text == "default" => Ok(json!(text)),
        "rate" | "key_rate" => rate(text).map(|rate| rate.0).map_err(refuse),
        "max_in_flight" => number_or_none(text).map(|number| json!(number.0)).map_err(refuse),
        "circuit_breaker" | "compaction" | "auto_ddl" | "unlogged" => {
            let parsed = BoolishValueParser::new().parse_ref(&Command::new("vtq"), None, text.as_ref());
            Ok(parsed.map_or_else(|_| json!(text), Value::Bool))
        }
        "priorities" => Ok(serde_json::from_str(&format!("[{text}]")).unwrap_or_else(|_| json!(text))),
        _ => Ok(json!(text)),
    }
}

/// Completes a partly given backoff from the present one, so that setting one part keeps the others.
pub(super) fn complete_backoff(given: &mut Map<String, Value>, present: &Map<String, Value>) {
    let (Some(Value::Object(given)), Some(Value::Object(present))) =
        (given.get_mut("backoff"), present.get("backoff"))
    else {
        return;
    };
    for (part, value) in present {
        given.entry(part.clone()).or_insert_with(|| value.clone());
    }
}

/// Keeps the chat text of notices whose flag names their present queue. A value of `--option` is taken as it is.
pub(super) fn keep_chat(given: &mut Map<String, Value>, present: &Map<String, Value>, args: &OptionArgs) {
    for (option, queue) in [("on_dead", &args.on_dead), ("on_redrive", &args.on_redrive)] {
        let has_chat = |old: &Value| old["chat"] == true && old["queue"].as_str() == queue.as_deref();
        if args.no_chat || !present.get(option).is_some_and(has_chat) {
            continue;
        }
        match given.get_mut(option) {
            Some(new @ Value::Object(_)) => new["chat"] = json!(true),
            Some(new @ Value::String(_)) => *new = json!({ "queue": queue, "chat": true }),
            _ => {}
        }
    }
}

/// Formats an option's value for display.
pub(super) fn shown(options: &Map<String, Value>, name: &str) -> String {
    match options.get(name) {
        Some(value) => part(name, value),
        None => text(None),
    }
}

/// Formats a value, as a duration if the option is one.
fn part(name: &str, value: &Value) -> String {
    const DURATION_SUFFIXES: [&str; 8] =
        ["timeout", "retention", "aging", "base", "max", "delays", "every", "interval"];
    let is_duration = DURATION_SUFFIXES.iter().any(|end| name.ends_with(end));
    let duration = value.as_f64().and_then(|seconds| std::time::Duration::try_from_secs_f64(seconds).ok());
    match (value, duration) {
        (Value::Array(values), _) if is_duration => {
            format!("[{}]", values.iter().map(|value| part(name, value)).collect::<Vec<_>>().join(", "))
        }
        (Value::Array(levels), _) if name == "priorities" => {
            vtq::QueueOptions::priority_range(levels).unwrap_or_else(|| text(Some(value)))
        }
        (_, Some(duration)) if is_duration => crate::output::brief(duration),
        _ => text(Some(value)),
    }
}

fn text(value: Option<&Value>) -> String {
    match value {
        None | Some(Value::Null) => "none".into(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(values)) => values.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
        Some(Value::Object(parts)) => parts
            .iter()
            .map(|(name, value)| format!("{name} {}", part(name, value)))
            .collect::<Vec<_>>()
            .join(", "),
        Some(other) => other.to_string(),
    }
}

/// Parses the value of the option `backoff`. `null` and `default` reset it.
fn backoff_option(text: &str) -> Result<Value, String> {
    match text.trim() {
        "null" => Ok(Value::Null),
        "default" | "\"default\"" => Ok(json!("default")),
        text => list::backoff(text),
    }
}

fn backoff(args: &BackoffArgs) -> anyhow::Result<Option<Value>> {
    if let Some(text) = &args.backoff {
        return backoff_option(text).map(Some).map_err(|why| anyhow::anyhow!("--backoff {why}"));
    }
    let jitter =
        args.jitter.as_deref().map(|text| serde_json::from_str(text).unwrap_or_else(|_| json!(text)));
    let parts = [
        ("kind", args.backoff_kind.as_deref().map(Value::from)),
        ("base", args.backoff_base.map(seconds)),
        ("max", args.backoff_max.map(seconds)),
        ("jitter", jitter),
        ("on_deadline", args.on_deadline.and_then(choice)),
    ];
    let parts: Map<String, Value> =
        parts.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    Ok((!parts.is_empty()).then_some(Value::Object(parts)))
}

/// Returns the name of a flag's value, which is also its name in SQL.
fn choice(value: impl ValueEnum) -> Option<Value> {
    Some(value.to_possible_value()?.get_name().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_become_options_by_their_names_in_sql() {
        let args = OptionArgs {
            timeout: Some(Limit(None)),
            vt: Some(std::time::Duration::from_millis(1500)),
            priorities: Some(vec![json!(10), json!(0)]),
            option: vec!["on_ack=delete".into(), "max_attempts=8".into()],
            ..OptionArgs::default()
        };

        let options = given(&args).expect("these are options");

        let expected = json!({
            "timeout": null, "priorities": [10, 0], "on_ack": "delete", "max_attempts": 8, "visibility_timeout": 1.5
        });
        assert_eq!(Value::Object(options).to_string(), expected.to_string());
    }

    #[test]
    fn an_option_by_its_name_is_read_as_its_flag_is() {
        let option = ["rate = 100/1m", "PRIORITIES=10, 0", "max-in-flight=none", "archive_retention=7 days"];
        let args = OptionArgs { option: option.map(String::from).to_vec(), ..OptionArgs::default() };

        let options = given(&args).expect("these are options");

        let expected = json!({
            "rate": {"limit": 100, "interval": 60}, "priorities": [10, 0], "max_in_flight": null,
            "archive_retention": "7 days"
        });
        assert_eq!(Value::Object(options), expected);
        let wrong = OptionArgs { option: vec!["rate=often".into()], ..OptionArgs::default() };
        assert!(given(&wrong).is_err_and(|error| error.to_string().starts_with("option rate \"often\": ")));
    }

    #[test]
    fn nested_durations_are_shown_with_units() {
        let options = json!({
            "on_dead": {"queue": "alerts", "every": 60}, "backoff": {"kind": "list", "delays": [1, 5], "jitter": 0.15},
            "rate": {"limit": 100, "interval": 60}, "max_attempts": 5, "timeout": null
        });
        let shown = |name| shown(options.as_object().unwrap(), name);

        assert_eq!(shown("on_dead"), "every 1 min, queue alerts");
        assert_eq!(shown("backoff"), "delays [1 s, 5 s], jitter 0.15, kind list");
        assert_eq!(shown("rate"), "interval 1 min, limit 100");
        assert_eq!((shown("max_attempts"), shown("timeout")), ("5".into(), "none".into()));
    }

    #[test]
    fn duplicate_option_is_rejected() {
        let args = OptionArgs {
            max_attempts: Some(3),
            option: vec!["max_attempts=8".into()],
            ..OptionArgs::default()
        };
        assert!(given(&args).is_err_and(|error| error.to_string().contains("given twice")));
    }

    #[test]
    fn a_part_of_a_backoff_keeps_the_others() {
        let mut given = Map::from_iter([("backoff".to_owned(), json!({"base": 1}))]);
        let present = Map::from_iter([("backoff".to_owned(), json!({"kind": "fixed", "base": 5}))]);

        complete_backoff(&mut given, &present);

        assert_eq!(given["backoff"], json!({"kind": "fixed", "base": 1}));
    }
}
