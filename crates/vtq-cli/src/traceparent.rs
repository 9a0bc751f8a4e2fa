//! Propagates the W3C trace context between the environment, message headers and handlers.

use std::collections::HashMap;
use std::env;

use opentelemetry_0_33::Context;
use opentelemetry_0_33::propagation::TextMapPropagator;
use opentelemetry_sdk_0_33::propagation::TraceContextPropagator;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

/// The names in the headers of a message or of a request. In an environment they are written in capitals.
pub(crate) const NAMES: [&str; 2] = ["traceparent", "tracestate"];

/// Reads the parent span from the environment. Invalid values are ignored, as the specification requires.
pub(crate) fn of_environment() -> Context {
    let set = |name: &str| Some((name.to_owned(), env::var(name.to_uppercase()).ok()?));
    let found: HashMap<String, String> = NAMES.into_iter().filter_map(set).collect();
    TraceContextPropagator::new().extract_with_context(&Context::new(), &found)
}

/// Names the span that is active: in a handler that of its run, or, while no spans are exported, that of the sender.
pub(crate) fn active() -> HashMap<String, String> {
    let mut names = HashMap::new();
    TraceContextPropagator::new().inject(&mut names);
    names.retain(|_, value: &mut String| !value.is_empty());
    names
}

/// Names the active span in the headers of a message, in place of the sender's. Without one they stay as they are.
pub(crate) fn inject_active(headers: &mut Option<Box<RawValue>>) {
    let active = active();
    if active.is_empty() {
        return;
    }
    let own = headers.as_deref().and_then(|own| serde_json::from_str(own.get()).ok());
    let mut named: Map<String, Value> = own.unwrap_or_default();
    named.retain(|name, _| !NAMES.contains(&name.to_lowercase().as_str()));
    named.extend(active.into_iter().map(|(name, value)| (name, value.into())));
    *headers = Some(to_raw_value(&named).expect("an object is JSON"));
}
