//! The spans of runs, sent to a collector by OTLP: where `OTEL_EXPORTER_OTLP_ENDPOINT` says so, and set up by the
//! [variables] that all programs share.
//!
//! [variables]: https://opentelemetry.io/docs/specs/otel/protocol/exporter/

use std::env;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use opentelemetry_0_33::global;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk_0_33::Resource;
use opentelemetry_sdk_0_33::trace::SdkTracerProvider;
use tokio::runtime::Handle;

use super::log::{Line, Log};
use crate::environment::variable;

/// How long a request may take, unless a variable says otherwise. The specification's default.
const LIMIT: Duration = Duration::from_secs(10);
/// How long the last spans may take at the worker's end.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The span exporter, or `None` if tracing is not configured.
#[derive(Debug)]
pub(super) struct Traces(Option<SdkTracerProvider>);

impl Traces {
    /// Begins to trace, if the environment says where to.
    pub(super) fn start(log: &Log) -> anyhow::Result<Self> {
        let endpoint = variable("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")
            .or_else(|| variable("OTEL_EXPORTER_OTLP_ENDPOINT"));
        let is_disabled = env::var("OTEL_TRACES_EXPORTER").is_ok_and(|name| name.trim() == "none")
            || env::var("OTEL_SDK_DISABLED").is_ok_and(|word| word.trim().eq_ignore_ascii_case("true"));
        let Some(endpoint) = endpoint.filter(|_| !is_disabled) else { return Ok(Self(None)) };
        let protocol = variable("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL")
            .or_else(|| variable("OTEL_EXPORTER_OTLP_PROTOCOL"));
        if let Some(other) = protocol.filter(|name| name != "http/protobuf") {
            let text = format!("OTEL_EXPORTER_OTLP_PROTOCOL is {other}: spans are sent by http/protobuf");
            log.emit(Line::warn("traces", text));
        }
        let exporter = SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpBinary)
            .with_http_client(Collector::new(&endpoint, log)?)
            .build()
            .context("cannot send spans by OTLP")?;
        let resource = Resource::builder();
        let has_name = env::var("OTEL_SERVICE_NAME").is_ok()
            || env::var("OTEL_RESOURCE_ATTRIBUTES").is_ok_and(|all| all.contains("service.name="));
        let resource = if has_name { resource } else { resource.with_service_name("vtq") };
        let traces = SdkTracerProvider::builder()
            .with_batch_exporter(exporter)
            .with_resource(resource.build())
            .build();
        global::set_tracer_provider(traces.clone());
        Ok(Self(Some(traces)))
    }

    /// Sends what has not been sent yet.
    pub(super) async fn end(self) {
        if let Some(traces) = self.0 {
            // Shutdown blocks on the exporter's thread, which needs this runtime. Failures are already logged.
            let _ = tokio::task::spawn_blocking(move || traces.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
        }
    }
}

/// The exporter's HTTP client. It runs requests on our runtime, because the exporter's thread has none.
#[derive(Debug)]
struct Collector {
    client: reqwest::Client,
    runtime: Handle,
    log: Log,
    is_lost: AtomicBool,
}

impl Collector {
    fn new(endpoint: &str, log: &Log) -> anyhow::Result<Self> {
        let limit =
            variable("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT").or_else(|| variable("OTEL_EXPORTER_OTLP_TIMEOUT"));
        let limit = limit.and_then(|limit| limit.trim().parse().ok()).map_or(LIMIT, Duration::from_millis);
        let is_plain = endpoint.trim().starts_with("http:");
        let client = super::url::client(is_plain).timeout(limit).build();
        let client = client.context("cannot set up the HTTP client for OTEL_EXPORTER_OTLP_ENDPOINT")?;
        Ok(Self { client, runtime: Handle::current(), log: log.clone(), is_lost: AtomicBool::new(false) })
    }

    /// Tells once that the collector is away, and once that it is back.
    fn emit(&self, place: &str, trouble: Option<String>) {
        let was_lost = self.is_lost.swap(trouble.is_some(), Ordering::Relaxed);
        let line = match trouble {
            Some(why) if !was_lost => {
                Line::warn("traces_lost", format!("spans cannot be sent to {place}: {why}"))
            }
            None if was_lost => Line::info("traces_back", format!("spans are sent to {place} again")),
            _ => return,
        };
        self.log.emit(line);
    }
}

#[async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        // Log only the host and port, because the rest of the URL may hold credentials.
        let place = request.uri().authority().map_or("", |authority| authority.as_str());
        let place = place.rsplit('@').next().unwrap_or_default().to_owned();
        let client = self.client.clone();
        let answer = self.runtime.spawn(async move { client.send_bytes(request).await }).await?;
        let trouble = match &answer {
            Ok(answer) if answer.status().is_success() => None,
            Ok(answer) => Some(format!("it answers {}", answer.status())),
            Err(error) => Some(match error.downcast_ref::<reqwest::Error>() {
                Some(error) if error.is_timeout() => "no answer in time".to_owned(),
                Some(error) if error.is_connect() => "cannot connect".to_owned(),
                _ => "the connection broke off".to_owned(),
            }),
        };
        self.emit(&place, trouble);
        answer
    }
}
