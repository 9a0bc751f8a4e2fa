//! The way from stored text to a response. Each method checks the scope and the queue, and notes the view.

use std::borrow::Cow;

use serde_json::Value;
use vtq::admin::mask_secrets;
use vtq::{MessageId, QueueName};

use super::Access;
use super::fields::{Class, Field, classify};

/// Reveals the stored text of some messages to a caller who may read it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reveal<'a> {
    access: &'a Access,
    /// `None` for text from any queue.
    queue: Option<&'a str>,
    ids: &'a [MessageId],
}

impl Access {
    /// Reveals the stored text of these messages. `ids` is empty for text that describes the queue as a whole.
    pub(crate) fn reveal<'a>(&'a self, queue: &'a str, ids: &'a [MessageId]) -> Reveal<'a> {
        Reveal { access: self, queue: Some(queue), ids }
    }

    /// Reveals stored text of the queue in the request's path. Without one, it needs access to all queues.
    pub(crate) fn reveal_in_path(&self) -> Reveal<'_> {
        Reveal { access: self, queue: self.queue.as_ref().map(QueueName::as_str), ids: &[] }
    }
}

impl Reveal<'_> {
    /// Returns whether the response may depend on a field, as it does with a filter on that field.
    pub(crate) fn allows(self, field: Field) -> bool {
        self.access.reveals(field.action(), self.queue, self.ids)
    }

    /// Returns the value if the caller may see it. A missing value is not a view.
    pub(crate) fn text<T>(self, field: Field, value: Option<T>) -> Option<T> {
        value.filter(|_| self.allows(field))
    }

    /// Returns JSON text with its secrets masked. Shorten it afterwards, because masking needs the keys.
    pub(crate) fn masked(self, field: Field, json: &str) -> Option<Cow<'_, str>> {
        self.allows(field).then(|| mask_secrets(json))
    }

    /// Returns JSON text unchanged. If it contains a secret, the audit log also records `view_secrets`.
    pub(crate) fn exact(self, field: Field, json: &str) -> Option<&str> {
        if let Cow::Owned(_) = self.masked(field, json)? {
            self.access.reveals("view_secrets", self.queue, self.ids);
        }
        Some(json)
    }

    /// Returns whether the caller may see the sentence `why` of this result of `vtq.explain`.
    pub(crate) fn allows_explanation(self, facts: &Value) -> bool {
        quotable(facts).is_none_or(|field| self.allows(field))
    }

    /// Sets each value of a document to null that the caller may not see, such as the keys in `vtq.explain`.
    ///
    /// A key that `fields.rs` does not list needs the scope `read`, and its secrets are masked.
    pub(crate) fn document(self, mut document: Value) -> Value {
        self.screen("", &mut document);
        document
    }

    fn screen(self, parent: &str, value: &mut Value) {
        let is_explained = value["why"].is_null()
            || classify(parent, "why") != Class::Explanation
            || self.allows_explanation(value);
        let entries = match value {
            Value::Array(items) => return items.iter_mut().for_each(|item| self.screen(parent, item)),
            Value::Object(entries) => entries,
            _ => return,
        };
        for (key, value) in entries.iter_mut().filter(|(_, value)| !value.is_null()) {
            match classify(parent, key) {
                Class::Public => self.screen(key, value),
                Class::Settings => {}
                Class::Explanation if is_explained => {}
                Class::Explanation => *value = Value::Null,
                Class::Stored(field) => {
                    let json = value.to_string();
                    match self.masked(field, &json) {
                        Some(Cow::Borrowed(_)) => {}
                        Some(Cow::Owned(masked)) => {
                            *value = serde_json::from_str(&masked).unwrap_or_default();
                        }
                        None => *value = Value::Null,
                    }
                }
            }
        }
    }
}

/// Returns the stored text that the sentence `why` of `vtq.explain` may quote.
fn quotable(facts: &Value) -> Option<Field> {
    if facts["where"].as_str().is_some_and(|place| place != "live") {
        return None;
    }
    let sources = ["group_key", "exclusive_key", "circuit_breaker", "waits_for"];
    let is_explanation = !facts["where"].is_null();
    (sources.iter().any(|key| !facts[key].is_null()) || !is_explanation).then_some(Field::Error)
}
