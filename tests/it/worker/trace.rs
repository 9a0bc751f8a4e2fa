//! OpenTelemetry: the trace of whoever sends goes on in the run.

use std::future::Future;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use opentelemetry_0_33::trace::{
    FutureExt, Link, SpanContext, SpanId, SpanKind, Status, TraceContextExt, TraceFlags, TraceId, Tracer,
};
use opentelemetry_0_33::{Context, global};
use opentelemetry_sdk_0_33::error::OTelSdkResult;
use opentelemetry_sdk_0_33::trace::{Sampler, SdkTracerProvider, SpanData, SpanExporter};
use serde_json::json;
use tracing_subscriber::layer::SubscriberExt;
use vtq::worker::handler_fn;
use vtq::{Failure, Outgoing, QueueOptions, SendOptions};
use vtq_tests::wait_until;

use super::Fixture;

/// All spans that have ended in this process.
static SPANS: Mutex<Vec<SpanData>> = Mutex::new(Vec::new());

#[derive(Debug)]
struct Memory;

impl SpanExporter for Memory {
    fn export(&self, batch: Vec<SpanData>) -> impl Future<Output = OTelSdkResult> + Send {
        SPANS.lock().unwrap().extend(batch);
        std::future::ready(Ok(()))
    }
}

/// Sets the tracer of this process. It records what has a parent alone, and so nothing of the other tests.
fn tracer() -> opentelemetry_sdk_0_33::trace::SdkTracer {
    use opentelemetry_0_33::trace::TracerProvider;
    static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();
    let provider = PROVIDER.get_or_init(|| {
        let sampler = Sampler::ParentBased(Box::new(Sampler::AlwaysOff));
        let provider =
            SdkTracerProvider::builder().with_sampler(sampler).with_simple_exporter(Memory).build();
        global::set_tracer_provider(provider.clone());
        provider
    });
    provider.tracer("test")
}

/// A span of somebody else, as if it had come with a request.
fn request() -> (SpanContext, Context) {
    let (trace, span) = (TraceId::from(rand::random::<u128>() | 1), SpanId::from(rand::random::<u64>() | 1));
    let request = SpanContext::new(trace, span, TraceFlags::SAMPLED, true, "shop=7".parse().unwrap());
    (request.clone(), Context::new().with_remote_span_context(request))
}

fn spans_of(request: &SpanContext) -> Vec<SpanData> {
    let spans = SPANS.lock().unwrap();
    spans.iter().filter(|span| span.span_context.trace_id() == request.trace_id()).cloned().collect()
}

fn attribute(span: &SpanData, name: &str) -> Option<String> {
    span.attributes.iter().find(|pair| pair.key.as_str() == name).map(|pair| pair.value.to_string())
}

#[tokio::test]
async fn each_attempt_is_a_span_in_the_trace_of_the_sender() {
    let tracer = tracer();
    let fixture = Fixture::new(QueueOptions::new()).await;
    let (request, active) = request();
    let id = fixture.queue.send(&1).with_context(active).await.unwrap();

    let handler = handler_fn(move |message, _| {
        let tracer = tracer.clone();
        async move {
            tracer.start("charge");
            match message.attempt {
                1 => Err(Failure::new("S3CRET").class("Declined").retry_after(Duration::ZERO)),
                _ => Ok(()),
            }
        }
    });
    let worker = fixture.start(handler, |builder| builder);
    wait_until(Duration::from_secs(60), "four spans", async || spans_of(&request).len() == 4).await;
    worker.stop().await;

    let spans = spans_of(&request);
    let runs: Vec<_> = spans.iter().filter(|span| span.name == "process q").collect();
    let [first, second] = runs[..] else { panic!("{spans:#?}") };
    for (run, attempt) in [(first, "1"), (second, "2")] {
        assert_eq!(run.parent_span_id, request.span_id());
        assert_eq!(run.span_kind, SpanKind::Consumer);
        assert_eq!(run.links.links, [Link::with_context(request.clone())]);
        assert_eq!(attribute(run, "messaging.system").unwrap(), "vtq");
        assert_eq!(attribute(run, "messaging.destination.name").unwrap(), "q");
        assert_eq!(attribute(run, "messaging.message.id").unwrap(), id.to_string());
        assert_eq!(attribute(run, "messaging.vtq.message.attempt").unwrap(), attempt);
        let is_its = |span: &&SpanData| span.parent_span_id == run.span_context.span_id();
        assert_eq!(spans.iter().find(is_its).expect("a span of the handler").name, "charge");
    }
    assert_eq!(attribute(first, "messaging.vtq.outcome").unwrap(), "failed");
    assert_eq!(attribute(first, "error.type").unwrap(), "Declined");
    assert_eq!(first.status, Status::error(""));
    assert_eq!(attribute(second, "messaging.vtq.outcome").unwrap(), "done");
    assert_eq!(second.status, Status::Unset);
    assert!(!format!("{spans:?}").contains("S3CRET"));
}

#[tokio::test]
async fn tracing_span_in_a_handler_is_a_child_of_the_attempt() {
    let layer = tracing_opentelemetry::layer().with_tracer(tracer());
    let _logging = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    let fixture = Fixture::new(QueueOptions::new()).await;
    let (request, active) = request();
    fixture.queue.send(&1).with_context(active).await.unwrap();

    let worker = fixture
        .start(handler_fn(|_, _| async { tracing::info_span!("charge").in_scope(|| ()) }), |builder| builder);
    let ended = async || spans_of(&request).iter().any(|span| span.name == "process q");
    wait_until(Duration::from_secs(60), "the end of the run's span", ended).await;
    worker.stop().await;

    let spans = spans_of(&request);
    let named = |name: &str| spans.iter().find(|span| span.name == name).expect(name);
    let (process, run, charge) = (named("process q"), named("run"), named("charge"));
    assert_eq!(charge.parent_span_id, run.span_context.span_id());
    assert_eq!(run.parent_span_id, process.span_context.span_id());
}

#[tokio::test]
async fn message_carries_the_active_span_unless_it_has_a_trace_header() {
    let fixture = Fixture::new(QueueOptions::new()).await;
    let (request, active) = request();
    let traceparent = format!("00-{}-{}-01", request.trace_id(), request.span_id());
    let theirs = json!({"Traceparent": "theirs"});
    let own = |headers: &serde_json::Value| {
        Outgoing::new(&1).unwrap().headers(headers.as_object().unwrap()).unwrap()
    };

    fixture.queue.send(&1).await.unwrap();
    let options = SendOptions::new().header("k", "v");
    let batch = [Outgoing::new(&1).unwrap(), own(&json!({"n": 1.50})), own(&theirs)];
    let sent = async {
        fixture.queue.send_batch(&batch, &options).await.unwrap();
        fixture.queue.send_copy([Outgoing::new(&1).unwrap()]).await.unwrap();
    };
    sent.with_context(active).await;

    let rows = fixture.client.query("SELECT headers FROM vtq.q ORDER BY msg_id", &[]).await.unwrap();
    let headers: Vec<Option<serde_json::Value>> = rows.iter().map(|row| row.get(0)).collect();
    let expected = [
        None,
        Some(json!({"k": "v", "traceparent": traceparent, "tracestate": "shop=7"})),
        Some(json!({"n": 1.50, "traceparent": traceparent, "tracestate": "shop=7"})),
        Some(theirs),
        Some(json!({"traceparent": traceparent, "tracestate": "shop=7"})),
    ];
    assert_eq!(headers, expected);
}
