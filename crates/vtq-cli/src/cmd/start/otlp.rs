//! Exports the span of each attempt to an OTLP collector. A tracing problem causes a warning, and never stops the worker.

mod config;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use async_trait::async_trait;
use opentelemetry_0_33::{KeyValue, global};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk_0_33::Resource;
use opentelemetry_sdk_0_33::resource::TelemetryResourceDetector;
use opentelemetry_sdk_0_33::trace::{BatchSpanProcessor, SdkTracerProvider};
use tokio::runtime::Handle;
use vtq::events;

use self::config::Config;
use crate::environment::variable;
use crate::runner::log::{Line, Log};

/// How long to wait for the remaining spans to be exported at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The span exporter, or `None` if tracing is not configured.
#[derive(Debug)]
pub(super) struct Traces(Option<SdkTracerProvider>);

impl Traces {
    /// Starts tracing if the environment configures an exporter.
    pub(super) fn start(log: &Log) -> Self {
        let warn = |text| log.emit(Line::new(events::TRACES, text));
        let (config, warnings) = Config::read(&variable);
        warnings.into_iter().for_each(warn);
        let Some(config) = config else { return Self(None) };
        match provider(config, log) {
            Ok(provider) => {
                global::set_tracer_provider(provider.clone());
                Self(Some(provider))
            }
            Err(error) => {
                warn(format!("tracing is off: {error:#}"));
                Self(None)
            }
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Exports the remaining spans.
    pub(super) async fn end(self) {
        if let Some(traces) = self.0 {
            // Shutdown blocks on the exporter's thread, which needs this runtime. Failures are already logged.
            let _ = tokio::task::spawn_blocking(move || traces.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
        }
    }
}

fn provider(config: Config, log: &Log) -> anyhow::Result<SdkTracerProvider> {
    let exporter = SpanExporter::builder()
        .with_http()
        .with_protocol(Protocol::HttpBinary)
        .with_http_client(Collector::new(&config, log)?)
        .with_endpoint(config.endpoint)
        .with_headers(config.headers)
        .with_timeout(config.timeout)
        .build()
        // The exporter's error quotes the endpoint, which may contain credentials.
        .ok()
        .context("the OTLP exporter rejects the endpoint")?;
    let resource = Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_attributes(config.resource.into_iter().map(|(key, value)| KeyValue::new(key, value)));
    Ok(SdkTracerProvider::builder()
        .with_span_processor(BatchSpanProcessor::new(exporter, config.batch))
        .with_sampler(config.sampler)
        .with_resource(resource.build())
        .build())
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
    fn new(config: &Config, log: &Log) -> anyhow::Result<Self> {
        let mut client =
            crate::runner::url::client(config.endpoint.scheme() == "http").timeout(config.timeout);
        if let Some(roots) = &config.roots {
            client = client.tls_certs_only(roots.clone());
        }
        if let Some(identity) = &config.identity {
            client = client.identity(identity.clone());
        }
        let client = client.build().context("cannot set up TLS for the collector")?;
        Ok(Self { client, runtime: Handle::current(), log: log.clone(), is_lost: AtomicBool::new(false) })
    }

    /// Logs once when exports start to fail, and once when they recover.
    fn emit(&self, endpoint: &str, problem: Option<String>) {
        let was_lost = self.is_lost.swap(problem.is_some(), Ordering::Relaxed);
        let line = match problem {
            Some(why) if !was_lost => {
                Line::new(events::TRACES_LOST, format!("spans cannot be sent to {endpoint}: {why}"))
            }
            None if was_lost => Line::new(events::TRACES_BACK, format!("sending spans to {endpoint} again")),
            _ => return,
        };
        self.log.emit(line);
    }
}

#[async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        // Log only the host and port, because the rest of the URL may hold credentials.
        let endpoint = request.uri().authority().map_or("", |authority| authority.as_str());
        let endpoint = endpoint.rsplit('@').next().unwrap_or_default().to_owned();
        let client = self.client.clone();
        let answer = self.runtime.spawn(async move { client.send_bytes(request).await }).await?;
        let problem = match &answer {
            Ok(answer) if answer.status().is_success() => None,
            Ok(answer) => Some(format!("the collector returned {}", answer.status())),
            Err(error) => Some(match error.downcast_ref::<reqwest::Error>() {
                Some(error) if error.is_timeout() => "the request timed out".to_owned(),
                Some(error) if error.is_connect() => {
                    // Only the outermost error quotes the URL.
                    let cause = anyhow::Chain::new(error).skip(1).last();
                    format!("cannot connect{}", cause.map(|cause| format!(": {cause}")).unwrap_or_default())
                }
                _ => "the connection was lost".to_owned(),
            }),
        };
        self.emit(&endpoint, problem);
        answer
    }
}
