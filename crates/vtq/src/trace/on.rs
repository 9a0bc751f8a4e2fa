//! Tracing by OpenTelemetry. Names and attributes are those of its [conventions for messaging].
//!
//! [conventions for messaging]: https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/

use std::borrow::Cow;
use std::collections::HashMap;
use std::future::Future;

use opentelemetry_0_33::propagation::TextMapPropagator;
use opentelemetry_0_33::trace::{FutureExt, Link, SpanBuilder, SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry_0_33::{Context, KeyValue, global};
use opentelemetry_sdk_0_33::propagation::TraceContextPropagator;
use serde_json::{Map, Value};

use crate::message::Message;
use crate::name::QueueName;

/// The W3C header that identifies the parent span.
const TRACEPARENT: &str = "traceparent";

/// The span that is active where a message is sent, as the headers that a message carries: `traceparent`, and
/// `tracestate` if it says something. Empty where none is active.
pub(crate) struct Sender(HashMap<String, String>);

impl Sender {
    pub(crate) fn current() -> Self {
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject(&mut headers);
        headers.retain(|_, value: &mut String| !value.is_empty());
        Self(headers)
    }

    /// Adds the sender's span to the headers of a message, unless they name one themselves.
    pub(crate) fn inject<'a>(&self, headers: Option<&'a str>) -> Option<Cow<'a, str>> {
        if self.0.is_empty() {
            return headers.map(Cow::Borrowed);
        }
        let mut merged = match headers.map(serde_json::from_str::<Map<String, Value>>) {
            // Headers that are not an object are left for the database to reject, with a better message.
            Some(Err(_)) => return headers.map(Cow::Borrowed),
            Some(Ok(own)) if own.keys().any(|name| name.eq_ignore_ascii_case(TRACEPARENT)) => {
                return headers.map(Cow::Borrowed);
            }
            Some(Ok(own)) => own,
            None => Map::new(),
        };
        merged.extend(self.0.iter().map(|(name, value)| (name.clone(), value.as_str().into())));
        Some(Cow::Owned(Value::Object(merged).to_string()))
    }
}

/// The span of a run, in the trace in which the message was sent.
pub(crate) struct RunSpan(Context);

impl RunSpan {
    pub(crate) fn start(queue: &QueueName, message: &Message, worker_id: &str) -> Self {
        let sender = sender(message);
        let mut span = SpanBuilder::from_name(format!("process {queue}"))
            .with_kind(SpanKind::Consumer)
            .with_attributes([
                KeyValue::new("messaging.system", "vtq"),
                KeyValue::new("messaging.operation.name", "process"),
                KeyValue::new("messaging.operation.type", "process"),
                KeyValue::new("messaging.destination.name", queue.to_string()),
                KeyValue::new("messaging.message.id", message.id().to_string()),
                KeyValue::new("messaging.client.id", worker_id.to_owned()),
                KeyValue::new("messaging.vtq.message.delivery_count", i64::from(message.lease.read_ct)),
                KeyValue::new("messaging.vtq.message.attempt", i64::from(message.attempt)),
            ]);
        // The conventions require the link. The parent is optional, but most trace viewers rely on it.
        if sender.has_active_span() {
            span = span.with_links(vec![Link::with_context(sender.span().span_context().clone())]);
        }
        let span = global::tracer("vtq").build_with_context(span, &sender);
        Self(sender.with_span(span))
    }

    /// Does something in the span.
    pub(crate) fn around<T>(&self, work: impl FnOnce() -> T) -> T {
        let _active = self.0.clone().attach();
        work()
    }

    /// Makes the span active whenever the future is polled.
    pub(crate) fn follow<F: Future>(&self, run: F) -> impl Future<Output = F::Output> + use<F> {
        run.with_context(self.0.clone())
    }

    /// Ends the span, with the outcome as it stands in the attempts, and the class of the error if there was one. The
    /// error's text may quote the message, and stays in the database.
    pub(crate) fn end(self, outcome: &'static str, error: Option<&str>) {
        let span = self.0.span();
        span.set_attribute(KeyValue::new("messaging.vtq.outcome", outcome));
        if let Some(class) = error {
            span.set_attribute(KeyValue::new("error.type", class.to_owned()));
            span.set_status(Status::error(""));
        }
        span.end();
    }
}

/// Extracts the sender's trace context from the headers of a message.
fn sender(message: &Message) -> Context {
    let headers = message.headers.as_deref().map(|headers| serde_json::from_str(headers.get()));
    let Some(Ok(Value::Object(headers))) = headers else { return Context::new() };
    let texts = headers.into_iter().filter_map(|(name, value)| match value {
        Value::String(text) => Some((name.to_lowercase(), text)),
        _ => None,
    });
    let texts: HashMap<String, String> = texts.collect();
    TraceContextPropagator::new().extract_with_context(&Context::new(), &texts)
}
