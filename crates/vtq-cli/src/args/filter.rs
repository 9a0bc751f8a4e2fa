//! The flags that select queued messages or dead letters.

use std::time::Duration;

use anyhow::Context;
use chrono::{DateTime, TimeDelta, Utc};
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser};
use serde_json::Value;
use vtq::Reason;
use vtq::admin::{MessageFilter, RedriveFilter, WAIT_REASONS};

use super::duration::duration;
use super::header::headers;
use super::list::Item;
use super::number::whole;

/// The states of queued and archived messages.
const STATES: [&str; 9] =
    ["ready", "in_flight", "delayed", "retrying", "waiting", "exhausted", "expired", "done", "superseded"];

/// The flags that both filters have.
///
/// Every flag names its group, because clap leaves the group of a struct with a flattened field empty.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
pub(crate) struct CommonArgs {
    /// Has this job kind
    #[arg(long, group = "filter", value_name = "KIND")]
    kind: Option<String>,
    /// Has had at least N attempts
    #[arg(long, group = "filter", value_name = "N", value_parser = whole::<u32>(0, i32::MAX.unsigned_abs()), allow_negative_numbers = true)]
    min_attempts: Option<u32>,
    /// Was sent at least this long ago
    #[arg(long, group = "filter", value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    older_than: Option<Duration>,
    /// Was sent within this duration, such as 10m
    #[arg(long, group = "filter", value_name = "DURATION", value_parser = duration, allow_hyphen_values = true)]
    newer_than: Option<Duration>,
    /// Is a member of this batch
    #[arg(long, group = "filter", value_name = "ID", value_parser = whole::<i64>(1, i64::MAX))]
    batch_id: Option<i64>,
    /// Has this unique key
    #[arg(long, group = "filter", value_name = "KEY")]
    unique_key: Option<String>,
    /// Belongs to this group
    #[arg(long, group = "filter", value_name = "KEY")]
    group_key: Option<String>,
    /// Has this exclusive key
    #[arg(long, group = "filter", value_name = "KEY")]
    exclusive_key: Option<String>,
    /// The last error has this class
    #[arg(long, group = "filter", value_name = "TEXT")]
    class: Option<String>,
    /// The last error has this code
    #[arg(long, group = "filter", value_name = "TEXT")]
    code: Option<String>,
    /// The last error's message contains this text, ignoring case
    #[arg(long, group = "filter", value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    error: Option<String>,
    /// Has this header; can be repeated
    #[arg(long, group = "filter", short = 'H', value_name = "NAME=VALUE")]
    header: Vec<String>,
    /// The payload contains this JSON: '{"customer": 7}'
    #[arg(long, group = "filter", value_name = "JSON", value_parser = json)]
    message: Option<Value>,
    /// Has this value, as `vtq search` finds it
    #[arg(long, group = "filter", value_name = "VALUE", allow_negative_numbers = true)]
    search: Option<String>,
}

impl CommonArgs {
    fn is_given(&self) -> bool {
        let texts =
            [&self.kind, &self.unique_key, &self.group_key, &self.exclusive_key, &self.class, &self.code];
        // `--message {}` matches every object, so it must not stand in for `--all`.
        let is_selective = |part: &Value| part.as_object().is_none_or(|part| !part.is_empty());
        texts.iter().any(|text| text.is_some())
            || self.error.is_some()
            || self.search.is_some()
            || !self.header.is_empty()
            || self.older_than.or(self.newer_than).is_some()
            || self.min_attempts.is_some()
            || self.batch_id.is_some()
            || self.message.as_ref().is_some_and(is_selective)
    }
}

/// Adds the common flags, except the ages, to a filter. The library's two filters share these methods but no trait.
macro_rules! add_common {
    ($filter:ident, $args:expr) => {
        if let Some(number) = &$args.min_attempts {
            $filter = $filter.min_attempts(*number);
        }
        if let Some(id) = $args.batch_id {
            $filter = $filter.batch_id(id);
        }
        if let Some(key) = &$args.unique_key {
            $filter = $filter.unique_key(key);
        }
        if let Some(key) = &$args.group_key {
            $filter = $filter.group_key(key);
        }
        if let Some(key) = &$args.exclusive_key {
            $filter = $filter.exclusive_key(key);
        }
        if let Some(class) = &$args.class {
            $filter = $filter.error_class(class);
        }
        if let Some(code) = &$args.code {
            $filter = $filter.error_code(code);
        }
        if let Some(text) = &$args.error {
            $filter = $filter.error_contains(text);
        }
        if let Some(value) = &$args.search {
            $filter = $filter.search(value);
        }
        if let Some(part) = &$args.message {
            $filter = $filter.message_holds(part.clone());
        }
        for (name, value) in headers(&$args.header, $args.kind.as_deref())? {
            $filter = $filter.header(name, value);
        }
    };
}

/// Selects messages. A message must match all filters.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Filters")]
#[group(id = "filter")]
pub(crate) struct MessageFilterArgs {
    /// Is in one of these states, such as ready,delayed
    ///
    /// Queued messages are ready, in_flight, delayed, retrying, waiting (for their group or exclusive key), exhausted or expired.
    /// The last two are about to be dead-lettered. Archived messages are done or superseded.
    #[arg(long, group = "filter", value_name = "STATE", value_delimiter = ',', value_parser = Item(PossibleValuesParser::new(STATES)), hide_possible_values = true)]
    pub(crate) state: Vec<String>,
    /// Is not running for this reason, such as suspended or key_rate
    #[arg(long, group = "filter", value_name = "REASON", value_parser = PossibleValuesParser::new(WAIT_REASONS))]
    pub(crate) wait_reason: Option<String>,
    /// Is suspended on this step
    #[arg(long, group = "filter", value_name = "NAME")]
    pub(crate) step: Option<String>,
    #[command(flatten)]
    pub(crate) common: CommonArgs,
}

impl MessageFilterArgs {
    /// Tells whether any flag narrows the selection.
    pub(crate) fn is_given(&self) -> bool {
        !self.state.is_empty() || self.wait_reason.is_some() || self.step.is_some() || self.common.is_given()
    }

    /// Builds the library's filter. Ages count back from `now`.
    pub(crate) fn at(&self, now: DateTime<Utc>) -> anyhow::Result<MessageFilter> {
        let mut filter = self.state.iter().fold(MessageFilter::new(), MessageFilter::state);
        filter = self.wait_reason.iter().fold(filter, MessageFilter::wait_reason);
        filter = self.step.iter().fold(filter, MessageFilter::step);
        if let Some(age) = self.common.older_than {
            filter = filter.sent_before(ago(now, "--older-than", age)?);
        }
        if let Some(age) = self.common.newer_than {
            filter = filter.sent_after(ago(now, "--newer-than", age)?);
        }
        add_common!(filter, self.common);
        Ok(filter)
    }

    /// Builds the filter, and excludes messages that are sent after `now`.
    pub(crate) fn until(&self, now: DateTime<Utc>) -> anyhow::Result<MessageFilter> {
        let filter = self.at(now)?;
        Ok(if self.common.older_than.is_none() { filter.sent_before(now) } else { filter })
    }
}

/// Selects dead letters. A dead letter must match all filters.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Filters", mut_args = dead_letter_help)]
#[group(id = "filter")]
pub(crate) struct DeadFilterArgs {
    /// Was dead-lettered for this reason
    #[arg(long, group = "filter", value_name = "REASON", value_parser = Reason::NAMES)]
    pub(crate) reason: Option<String>,
    /// Has this cause, as listed by `vtq dlq causes`
    #[arg(long, group = "filter", value_name = "CAUSE", value_parser = cause)]
    pub(crate) cause: Option<String>,
    #[command(flatten)]
    pub(crate) common: CommonArgs,
}

impl DeadFilterArgs {
    /// Tells whether any flag narrows the selection.
    pub(crate) fn is_given(&self) -> bool {
        self.reason.is_some() || self.cause.is_some() || self.common.is_given()
    }

    /// Builds the library's filter. Ages count back from `now`.
    pub(crate) fn at(&self, now: DateTime<Utc>) -> anyhow::Result<RedriveFilter> {
        let mut filter = RedriveFilter::new();
        if let Some(reason) = &self.reason {
            filter = filter.reason(reason);
        }
        if let Some(cause) = &self.cause {
            filter = filter.cause(cause);
        }
        if let Some(age) = self.common.older_than {
            filter = filter.dead_before(ago(now, "--older-than", age)?);
        }
        if let Some(age) = self.common.newer_than {
            filter = filter.dead_after(ago(now, "--newer-than", age)?);
        }
        add_common!(filter, self.common);
        Ok(filter)
    }

    /// Builds the filter, and excludes messages that are dead-lettered after `now`.
    pub(crate) fn until(&self, now: DateTime<Utc>) -> anyhow::Result<RedriveFilter> {
        let filter = self.at(now)?;
        Ok(if self.common.older_than.is_none() { filter.dead_before(now) } else { filter })
    }

    /// The remark to print when no dead letter was found.
    pub(crate) fn no_match(&self) -> &'static str {
        match self.is_given() {
            true => "there are no dead letters that match",
            false => "there are no dead letters",
        }
    }
}

/// Rewords the help of the age flags, because the age of a dead letter counts from when it was dead-lettered.
fn dead_letter_help(arg: clap::Arg) -> clap::Arg {
    match arg.get_id().as_str() {
        "older_than" => arg.help("Was dead-lettered at least this long ago"),
        "newer_than" => arg.help("Was dead-lettered within this duration, such as 10m"),
        _ => arg,
    }
}

/// Returns `now - age`. The error names `option`.
fn ago(now: DateTime<Utc>, option: &str, age: Duration) -> anyhow::Result<DateTime<Utc>> {
    let then = TimeDelta::from_std(age).ok().and_then(|age| now.checked_sub_signed(age));
    then.with_context(|| format!("{option} {age:?} is out of range"))
}

/// The eight hex digits of a cause.
fn cause(text: &str) -> Result<String, String> {
    match text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => Ok(text.to_ascii_lowercase()),
        false => Err("a cause has eight hex digits: `vtq dlq causes` lists them".into()),
    }
}

/// Parses a JSON argument.
pub(super) fn json(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))
}
