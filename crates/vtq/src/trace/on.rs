//! OpenTelemetry tracing. Names and attributes follow its [conventions for messaging].
//!
//! [conventions for messaging]: https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::sync::Arc;

use futures_util::future::Either;
use opentelemetry_0_33::propagation::TextMapPropagator;
use opentelemetry_0_33::trace::{
    FutureExt, Link, SpanBuilder, SpanKind, Status, TraceContextExt, TraceState, Tracer,
};
use opentelemetry_0_33::{Context, KeyValue, global};
use opentelemetry_sdk_0_33::propagation::TraceContextPropagator;
use serde_json::value::{RawValue, to_raw_value};

use crate::message::Message;
use crate::name::QueueName;

/// The W3C header that identifies the parent span.
const TRACEPARENT: &str = "traceparent";
/// The W3C header with vendor-specific trace data.
const TRACESTATE: &str = "tracestate";
/// The longest `tracestate` that is propagated. W3C asks for at least 512 bytes, and HTTP servers reject long headers.
const MAX_TRACESTATE_BYTES: usize = 2048;

/// The span that is active during a send, as message headers: `traceparent`, and `tracestate` unless it is empty. There
/// are no headers if no span is active.
pub(crate) struct Sender(HashMap<String, String>);

impl Sender {
    pub(crate) fn current() -> Self {
        let mut headers = HashMap::new();
        TraceContextPropagator::new().inject(&mut headers);
        headers.retain(|name: &String, value: &mut String| {
            !value.is_empty() && (name != TRACESTATE || is_valid_tracestate(value))
        });
        Self(headers)
    }

    /// Adds the sender's span to the headers of a message, unless they name one themselves.
    pub(crate) fn inject<'a>(&self, headers: Option<&'a str>) -> Option<Cow<'a, str>> {
        if self.0.is_empty() {
            return headers.map(Cow::Borrowed);
        }
        let mut merged = match headers.map(serde_json::from_str::<BTreeMap<String, Box<RawValue>>>) {
            // Headers that are not an object are left for the database to reject, with a better message.
            Some(Err(_)) => return headers.map(Cow::Borrowed),
            Some(Ok(own)) if own.keys().any(|name| name.eq_ignore_ascii_case(TRACEPARENT)) => {
                return headers.map(Cow::Borrowed);
            }
            Some(Ok(own)) => own,
            None => BTreeMap::new(),
        };
        merged.extend(
            self.0.iter().filter_map(|(name, value)| Some((name.clone(), to_raw_value(value).ok()?))),
        );
        serde_json::to_string(&merged).ok().map(Cow::Owned)
    }
}

/// The span of a run, in the trace in which the message was sent.
pub(crate) struct RunSpan {
    /// `None` if there is no span to activate.
    context: Option<Context>,
    invalid_header: Option<&'static str>,
}

impl RunSpan {
    pub(crate) fn start(queue: &QueueName, message: &Message, worker_id: &Arc<str>) -> Self {
        let (sender, invalid_header) = sender(message);
        let mut span = SpanBuilder::from_name(["process ", queue.as_str()].concat())
            .with_kind(SpanKind::Consumer)
            .with_attributes([
                KeyValue::new("messaging.system", "vtq"),
                KeyValue::new("messaging.operation.name", "process"),
                KeyValue::new("messaging.operation.type", "process"),
                KeyValue::new("messaging.destination.name", queue.0.clone()),
                KeyValue::new("messaging.message.id", message.id().to_string()),
                KeyValue::new("messaging.client.id", worker_id.clone()),
                KeyValue::new("messaging.vtq.message.delivery_count", i64::from(message.lease.read_ct)),
                KeyValue::new("messaging.vtq.message.attempt", i64::from(message.attempt)),
            ]);
        // The conventions require the link. The parent is optional, but most trace viewers rely on it.
        if sender.has_active_span() {
            span = span.with_links(vec![Link::with_context(sender.span().span_context().clone())]);
        }
        let span = global::tracer("vtq").build_with_context(span, &sender);
        Self { context: Some(sender.with_span(span)), invalid_header }
    }

    /// Only propagates the sender's span. Without a tracer provider, [`Self::start`] does the same at a higher cost.
    pub(crate) fn of_sender(message: &Message) -> Self {
        let (sender, invalid_header) = sender(message);
        Self { context: sender.has_active_span().then_some(sender), invalid_header }
    }

    /// Returns the name of a trace header of the message that was ignored because it is invalid.
    pub(crate) fn invalid_header(&self) -> Option<&'static str> {
        self.invalid_header
    }

    /// Runs a closure in the span.
    pub(crate) fn around<T>(&self, work: impl FnOnce() -> T) -> T {
        let _active = self.context.clone().map(Context::attach);
        work()
    }

    /// Makes the span active whenever the future is polled.
    pub(crate) fn follow<F: Future>(&self, run: F) -> impl Future<Output = F::Output> + use<F> {
        match &self.context {
            Some(context) => Either::Left(run.with_context(context.clone())),
            None => Either::Right(run),
        }
    }

    /// Ends the span with the attempt's outcome and any error class. The error text is omitted, because it may quote the
    /// payload.
    pub(crate) fn end(self, outcome: &'static str, error: Option<&str>) {
        let Some(span) = self.context.as_ref().map(Context::span) else { return };
        span.set_attribute(KeyValue::new("messaging.vtq.outcome", outcome));
        if let Some(class) = error {
            span.set_attribute(KeyValue::new("error.type", class.to_owned()));
            span.set_status(Status::error(""));
        }
        span.end();
    }
}

/// Extracts the sender's trace context from the headers of a message. Also returns the name of an invalid header.
fn sender(message: &Message) -> (Context, Option<&'static str>) {
    // The search avoids parsing the headers of messages without a trace.
    let is_name = |part: &[u8]| part.eq_ignore_ascii_case(TRACEPARENT.as_bytes());
    let headers = message.headers.as_deref().map(RawValue::get);
    let headers = headers.filter(|text| text.as_bytes().windows(TRACEPARENT.len()).any(is_name));
    let headers = headers.and_then(|text| serde_json::from_str(text).ok());
    let Some::<HashMap<String, &RawValue>>(headers) = headers else { return (Context::new(), None) };
    let header = |wanted: &str| {
        let (_, value) = headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
        // A value that is not a string is validated as its JSON text, and so is rejected.
        let text = serde_json::from_str::<Option<String>>(value.get());
        text.unwrap_or_else(|_| Some(value.get().to_owned())).filter(|text| !text.is_empty())
    };
    let Some(parent) = header(TRACEPARENT) else { return (Context::new(), None) };
    let mut valid = HashMap::from([(TRACEPARENT.to_owned(), parent)]);
    let mut invalid = None;
    match header(TRACESTATE) {
        Some(state) if is_valid_tracestate(&state) => valid.extend([(TRACESTATE.to_owned(), state)]),
        Some(_) => invalid = Some(TRACESTATE),
        None => {}
    }
    let context = TraceContextPropagator::new().extract_with_context(&Context::new(), &valid);
    let invalid = if context.has_active_span() { invalid } else { Some(TRACEPARENT) };
    (context, invalid)
}

/// The SDK's parser checks the structure, but accepts characters that an HTTP header cannot contain.
fn is_valid_tracestate(state: &str) -> bool {
    state.len() <= MAX_TRACESTATE_BYTES
        && state.bytes().all(|byte| matches!(byte, b' '..=b'~' | b'\t'))
        && state.parse::<TraceState>().is_ok()
}
