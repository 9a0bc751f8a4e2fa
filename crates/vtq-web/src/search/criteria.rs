//! The criteria of a search, and their three forms: URL parameters, CLI flags and the library's filters.

use chrono::{DateTime, TimeDelta, Utc};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use vtq::admin::{MessageFilter, RedriveFilter, WAIT_REASONS};
use vtq::{KIND_HEADER, shell_word};

use crate::exact_json::ExactJson;

/// The value of the parameter `state` that selects dead letters.
pub(crate) const DEAD: &str = "dead";
/// The characters that are escaped in a URL parameter.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.');

/// The parameters of a URL or a form, in order. A name may occur several times.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(transparent)]
pub(crate) struct Params(pub(crate) Vec<(String, String)>);

impl Params {
    /// Returns the values of a parameter. Empty values come from empty form fields and are omitted.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, value)| key == name && !value.is_empty()).map(|(_, value)| &**value)
    }

    pub(crate) fn get<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.all(name).last()
    }

    #[must_use]
    pub(crate) fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.0.push((name.to_owned(), value.to_string()));
        self
    }

    /// Appends the parameters to a path.
    pub(crate) fn url(&self, path: &str) -> String {
        let pair =
            |(name, value): &(String, String)| format!("{name}={}", utf8_percent_encode(value, ESCAPED));
        let query: Vec<String> = self.0.iter().map(pair).collect();
        if query.is_empty() { path.to_owned() } else { format!("{path}?{}", query.join("&")) }
    }
}

/// A filter. Its URL parameter has the name of its CLI flag, with underscores.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    pub(crate) example: &'static str,
    /// Whether the matches reveal something about payloads, so that the filter requires read access.
    pub(crate) is_sensitive: bool,
    /// Whether it is only for dead letters, or only for messages. `None` is for both.
    is_for_dead_letters: Option<bool>,
}

impl Field {
    const fn new(name: &'static str, label: &'static str, example: &'static str) -> Self {
        Self { name, label, example, is_sensitive: false, is_for_dead_letters: None }
    }

    const fn sensitive(self) -> Self {
        Self { is_sensitive: true, ..self }
    }

    const fn for_dead_letters(self) -> Self {
        Self { is_for_dead_letters: Some(true), ..self }
    }

    const fn for_messages(self) -> Self {
        Self { is_for_dead_letters: Some(false), ..self }
    }

    /// Whether a search of dead letters, or else of messages, can have this filter.
    pub(crate) fn applies(&self, is_dead: bool) -> bool {
        self.is_for_dead_letters.is_none_or(|only| only == is_dead)
    }
}

/// Every filter, in the order of the form.
pub(crate) const FIELDS: &[Field] = &[
    Field::new("kind", "Kind", ""),
    Field::new("class", "Error class", ""),
    Field::new("error", "Error text", "").sensitive(),
    Field::new("code", "Error code", ""),
    Field::new("wait_reason", "Wait reason", "such as suspended").for_messages(),
    Field::new("step", "Suspended on step", "").sensitive().for_messages(),
    Field::new("min_attempts", "Minimum attempts", ""),
    Field::new("newer_than", "Newer than", "such as 10m"),
    Field::new("older_than", "Older than", "such as 2d"),
    Field::new("message", "Payload contains", r#"{"customer": 7}"#).sensitive(),
    Field::new("search", "Value anywhere", "such as 4711").sensitive(),
    Field::new("header", "Header", "NAME=VALUE").sensitive(),
    Field::new("unique_key", "Unique key", "").sensitive(),
    Field::new("group_key", "Group", "").sensitive(),
    Field::new("exclusive_key", "Exclusive key", "").sensitive(),
    Field::new("batch_id", "Batch", ""),
    Field::new("reason", "Reason", "such as worker_died").for_dead_letters(),
    Field::new("cause", "Cause", "").for_dead_letters(),
];

/// A search as the visitor typed it. [`Search::filter`] validates it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Search {
    /// `None` searches all queues.
    pub(crate) queue: Option<String>,
    /// [`DEAD`], or states as `--state` takes them. `None` selects all queued messages.
    pub(crate) state: Option<String>,
    values: Vec<(&'static Field, String)>,
}

/// The library's filter for a search.
#[derive(Debug, Clone)]
pub(crate) enum Filter {
    Messages(MessageFilter),
    DeadLetters(RedriveFilter),
}

/// Calls a method that both filters have.
macro_rules! on_both {
    ($filter:expr, $method:ident($($argument:expr),*)) => {
        match $filter {
            Filter::Messages(filter) => Filter::Messages(filter.$method($($argument),*)),
            Filter::DeadLetters(filter) => Filter::DeadLetters(filter.$method($($argument),*)),
        }
    };
}

impl Filter {
    /// Narrows the filter to these messages.
    pub(crate) fn ids(self, ids: &[vtq::MessageId]) -> Self {
        on_both!(self, ids(ids))
    }

    fn before(self, at: DateTime<Utc>) -> Self {
        match self {
            Self::Messages(filter) => Self::Messages(filter.sent_before(at)),
            Self::DeadLetters(filter) => Self::DeadLetters(filter.dead_before(at)),
        }
    }

    fn after(self, at: DateTime<Utc>) -> Self {
        match self {
            Self::Messages(filter) => Self::Messages(filter.sent_after(at)),
            Self::DeadLetters(filter) => Self::DeadLetters(filter.dead_after(at)),
        }
    }

    /// Adds one condition. The error is a sentence without its subject.
    fn and(self, name: &str, value: &str, now: DateTime<Utc>) -> Result<Self, String> {
        let invalid = |rule: &str| format!("is “{value}”: {rule}");
        let ago = || {
            let age = vtq::input::duration::duration(value).map_err(|rule| invalid(&rule))?;
            let at = TimeDelta::from_std(age).ok().and_then(|age| now.checked_sub_signed(age));
            at.ok_or_else(|| invalid("the duration is too long"))
        };
        Ok(match (name, self) {
            ("kind", filter) => on_both!(filter, header(KIND_HEADER, value)),
            ("class", filter) => on_both!(filter, error_class(value)),
            ("error", filter) => on_both!(filter, error_contains(value)),
            ("search", filter) => on_both!(filter, search(value)),
            ("code", filter) => on_both!(filter, error_code(value)),
            ("unique_key", filter) => on_both!(filter, unique_key(value)),
            ("group_key", filter) => on_both!(filter, group_key(value)),
            ("exclusive_key", filter) => on_both!(filter, exclusive_key(value)),
            ("newer_than", filter) => filter.after(ago()?),
            ("older_than", filter) => filter.before(ago()?),
            ("min_attempts", filter) => {
                let number = value.parse().map_err(|_| invalid("expected an integer, 0 or more"))?;
                on_both!(filter, min_attempts(number))
            }
            ("batch_id", filter) => {
                let id = value.parse().map_err(|_| invalid("expected a batch ID"))?;
                on_both!(filter, batch_id(id))
            }
            ("header", filter) => {
                let (name, value) = vtq::input::header(value)?;
                on_both!(filter, header(name, value))
            }
            ("message", filter) => match ExactJson::parse(value) {
                Ok(ExactJson::Object(part)) if part.is_empty() => {
                    return Err(invalid("name at least one key"));
                }
                Ok(part) => on_both!(filter, message_holds_json(&part.text())),
                Err(error) => return Err(format!("is not valid JSON: {error}")),
            },
            ("reason", Self::DeadLetters(filter)) if vtq::Reason::NAMES.contains(&value) => {
                Self::DeadLetters(filter.reason(value))
            }
            ("reason", Self::DeadLetters(_)) => {
                return Err(invalid(&format!("expected one of {}", vtq::Reason::NAMES.join(", "))));
            }
            ("cause", Self::DeadLetters(filter)) => Self::DeadLetters(filter.cause(value.to_lowercase())),
            ("wait_reason", Self::Messages(filter)) if WAIT_REASONS.contains(&value) => {
                Self::Messages(filter.wait_reason(value))
            }
            ("wait_reason", Self::Messages(_)) => {
                return Err(invalid(&format!("expected one of {}", WAIT_REASONS.join(", "))));
            }
            ("step", Self::Messages(filter)) => Self::Messages(filter.step(value)),
            (_, Self::DeadLetters(_)) => return Err("applies only to queued messages: clear it".to_owned()),
            _ => return Err("applies only to dead letters: clear it, or search dead letters".to_owned()),
        })
    }
}

impl Search {
    pub(crate) fn new(queue: Option<&str>, state: Option<&str>) -> Self {
        Self { queue: queue.map(Into::into), state: state.map(Into::into), values: Vec::new() }
    }

    /// Reads a search from parameters, and ignores those that are not filters. Only `header` can be repeated.
    pub(crate) fn read(params: &Params) -> Self {
        let mut search = Self::new(params.get("queue"), params.get("state"));
        for field in FIELDS {
            let values: Vec<&str> = match field.name {
                "header" => params.all(field.name).collect(),
                name => params.get(name).into_iter().collect(),
            };
            search.values.extend(values.into_iter().map(|value| (field, value.to_owned())));
        }
        search
    }

    /// Sets a filter.
    #[must_use]
    pub(crate) fn with(&self, name: &str, value: impl ToString) -> Self {
        Self::read(&self.params().with(name, value))
    }

    /// Adds to what the payload must contain.
    #[must_use]
    pub(crate) fn with_payload(&self, part: ExactJson) -> Self {
        let known = self.params().get("message").and_then(|json| ExactJson::parse(json).ok());
        self.with("message", both(known, part).text())
    }

    /// Returns the same search in another state, without the filters that do not apply there.
    #[must_use]
    pub(crate) fn in_state(&self, state: Option<&str>) -> Self {
        let mut search = Self { state: state.map(Into::into), ..self.clone() };
        search.values.retain(|(field, _)| field.applies(state == Some(DEAD)));
        search
    }

    pub(crate) fn values<'a>(&'a self, field: &'a Field) -> impl Iterator<Item = &'a str> {
        self.values.iter().filter(move |(known, _)| known.name == field.name).map(|(_, value)| &**value)
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.state.as_deref() == Some(DEAD)
    }

    /// Whether the matches may include archived messages, which cannot be changed.
    pub(crate) fn is_archived(&self) -> bool {
        self.states().any(|state| matches!(state, "done" | "superseded"))
    }

    /// Whether a filter requires read access.
    pub(crate) fn is_sensitive(&self) -> bool {
        self.values.iter().any(|(field, _)| field.is_sensitive)
    }

    fn states(&self) -> impl Iterator<Item = &str> {
        self.state.iter().filter(|_| !self.is_dead()).flat_map(|states| states.split(',')).map(str::trim)
    }

    /// Builds the filter. Ages count back from `now`. The error is a sentence for the visitor.
    pub(crate) fn filter(&self, now: DateTime<Utc>) -> Result<Filter, String> {
        self.narrow(self.unfiltered(), now)
    }

    /// Like `filter`, but excludes what is sent or dead-lettered after `now`.
    pub(crate) fn filter_until(&self, now: DateTime<Utc>) -> Result<Filter, String> {
        self.narrow(self.unfiltered().before(now), now)
    }

    fn unfiltered(&self) -> Filter {
        match self.is_dead() {
            true => Filter::DeadLetters(RedriveFilter::new()),
            false => Filter::Messages(self.states().fold(MessageFilter::new(), MessageFilter::state)),
        }
    }

    fn narrow(&self, filter: Filter, now: DateTime<Utc>) -> Result<Filter, String> {
        self.values.iter().try_fold(filter, |filter, (field, value)| {
            filter.and(field.name, value, now).map_err(|problem| format!("“{}” {problem}.", field.label))
        })
    }

    /// Returns the CLI's flags for the state and the filters, each after a space.
    pub(crate) fn flags(&self) -> String {
        let state = self.state.iter().filter(|_| !self.is_dead()).map(|state| ("state", state));
        let flag = |(name, value): (&str, &String)| {
            // The CLI would take a separate value that starts with a hyphen for a flag.
            let separator = if value.starts_with('-') { '=' } else { ' ' };
            format!(" --{}{separator}{}", name.replace('_', "-"), shell_word(value))
        };
        state.chain(self.values.iter().map(|(field, value)| (field.name, value))).map(flag).collect()
    }

    pub(crate) fn params(&self) -> Params {
        let named = [("queue", &self.queue), ("state", &self.state)];
        let named = named.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        let values = self.values.iter().map(|(field, value)| (field.name, value));
        Params(named.chain(values).map(|(name, value)| (name.to_owned(), value.clone())).collect())
    }

    /// Describes the search for the audit log, without the values that may be part of a payload.
    pub(crate) fn for_audit(&self) -> Value {
        let values = self.values.iter().map(|(field, value)| {
            (field.name, if field.is_sensitive { "[omitted]" } else { value.as_str() })
        });
        self.state.as_deref().map(|state| ("state", state)).into_iter().chain(values).collect()
    }

    /// Returns the path to which bulk operations are posted.
    pub(crate) fn bulk_path(&self) -> String {
        match &self.queue {
            Some(queue) => format!("/q/{}/bulk", utf8_percent_encode(queue, ESCAPED)),
            None => "/search/bulk".to_owned(),
        }
    }

    /// Returns the address of the results, without the path prefix.
    pub(crate) fn url(&self) -> String {
        self.url_with(Params::default())
    }

    /// Like `url`, with additional parameters.
    pub(crate) fn url_with(&self, more: Params) -> String {
        let mut params = self.params();
        params.0.extend(more.0);
        let Some(queue) = &self.queue else { return params.url("/search") };
        params.0.retain(|(name, _)| name != "queue" && !(name == "state" && self.is_dead()));
        let list = if self.is_dead() { "letters" } else { "messages" };
        params.url(&format!("/q/{}/{list}", utf8_percent_encode(queue, ESCAPED)))
    }
}

/// Returns the JSON that a document contains if it contains both of these.
fn both(one: Option<ExactJson>, other: ExactJson) -> ExactJson {
    match (one, other) {
        (Some(ExactJson::Object(mut one)), ExactJson::Object(other)) => {
            for (key, value) in other {
                let known = one.remove(&key);
                one.insert(key, both(known, value));
            }
            ExactJson::Object(one)
        }
        (Some(ExactJson::Array(one)), ExactJson::Array(other)) => {
            ExactJson::Array(one.into_iter().chain(other).collect())
        }
        (_, other) => other,
    }
}

#[cfg(test)]
mod tests {
    use axum::extract::Query;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn any_search_survives_its_url_and_is_validated_without_a_panic() {
        const PARTS: [&str; 14] = ["a", "1", "&", "=", "+", " ", "%", "#", "'", "é", "{", "}", "-", "dead"];
        let mut random = StdRng::seed_from_u64(37);
        for _ in 0..500 {
            let mut search = Search::default();
            for _ in 0..random.random_range(0..5) {
                let field = FIELDS.get(random.random_range(0..=FIELDS.len()));
                let length = random.random_range(1..4);
                let value: String = (0..length).map(|_| PARTS[random.random_range(0..PARTS.len())]).collect();
                search = search.with(field.map_or("state", |field| field.name), value);
            }

            let params: Query<Params> = Query::try_from_uri(&search.url().parse().unwrap()).unwrap();

            assert_eq!(Search::read(&params), search);
            if let Err(problem) = search.filter(Utc::now()) {
                assert!(FIELDS.iter().any(|field| problem.contains(field.label)), "{problem}");
            }
        }
    }

    #[test]
    fn flags_are_quoted_for_a_shell() {
        let search =
            Search::new(None, Some("ready,delayed")).with("group_key", "-7").with("error", "it's $x");

        assert_eq!(search.flags(), r" --state 'ready,delayed' --error 'it'\''s $x' --group-key=-7");
    }
}
