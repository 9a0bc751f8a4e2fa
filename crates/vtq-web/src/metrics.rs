//! `/metrics`, as Prometheus reads it. It has numbers and names of queues, never a message or the text of an error.

mod totals;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use vtq::{WorkerHealth, WorkerState};

use crate::watch::outage::HOUR;
use crate::watch::{QueueSnapshot, Snapshot, Watch};

const TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

type Number = Gauge<f64, AtomicU64>;

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Queue {
    queue: String,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct InState {
    queue: String,
    state: &'static str,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Quantile {
    queue: String,
    quantile: &'static str,
}

pub(crate) async fn show(State(watch): State<Arc<Watch>>) -> Response {
    let snapshot = watch.snapshot().await.ok();
    let mut text = String::new();
    let mut registry = registry(snapshot.as_deref(), watch.worker.as_ref());
    if let Ok(totals) = watch.totals().await {
        registry.register_collector(Box::new(totals::All(totals)));
    }
    match encode(&mut text, &registry) {
        Ok(()) => ([(header::CONTENT_TYPE, TYPE)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Builds a new registry for each scrape, because the state is kept in PostgreSQL.
fn registry(snapshot: Option<&Snapshot>, worker: Option<&WorkerHealth>) -> Registry {
    let mut registry = Registry::with_prefix("vtq");
    let up = Number::default();
    up.set(f64::from(u8::from(snapshot.is_some())));
    registry.register("up", "Whether the database answers", up);
    if let Some(worker) = worker {
        let so_far = worker.so_far();
        for (name, help, number) in [
            ("worker_done", "Messages that this worker has handled", so_far.done),
            ("worker_retried", "Runs of this worker that failed and had a run left", so_far.retried),
            ("worker_dead", "Messages that went to the dead letters in this worker", so_far.dead),
            ("worker_given_back", "Deliveries that this worker gave back", so_far.given_back),
            ("worker_lost", "Leases that this worker lost", so_far.lost),
        ] {
            let counter = Counter::<u64>::default();
            counter.inc_by(number);
            registry.register(name, help, counter);
        }
    }
    let Some(snapshot) = snapshot else { return registry };

    let messages = Family::<InState, Number>::default();
    for queue in &snapshot.queues {
        let metrics = &queue.metrics;
        for (state, number) in [
            ("ready", metrics.ready),
            ("in_flight", metrics.in_flight),
            ("delayed", metrics.delayed),
            ("retrying", metrics.retrying),
            ("waiting", metrics.waiting),
            ("exhausted", metrics.exhausted),
            ("expired", metrics.expired),
            ("dead", metrics.dead),
        ] {
            if let Some(number) = number {
                messages.get_or_create(&InState { queue: queue.name().into(), state }).set(number as f64);
            }
        }
    }
    registry.register("messages", "Messages by state; those that are dead are dead letters", messages);

    let mut each = |name: &str, help: &str, value: fn(&QueueSnapshot) -> Option<f64>| {
        let family = Family::<Queue, Number>::default();
        for queue in &snapshot.queues {
            if let Some(value) = value(queue) {
                family.get_or_create(&Queue { queue: queue.name().into() }).set(value);
            }
        }
        registry.register(name, help, family);
    };
    each("oldest_ready_seconds", "How long the first ready message has been due; 0: none is", |queue| {
        Some(queue.metrics.oldest_ready_age.unwrap_or_default().as_secs_f64())
    });
    each("sent", "Messages ever sent", |queue| queue.metrics.sent_total.map(|sent| sent as f64));
    each("paused", "Whether reads are paused", |queue| Some(f64::from(u8::from(queue.metrics.is_paused))));
    each("readable", "Whether the queue can be measured", |queue| {
        Some(f64::from(u8::from(queue.metrics.error.is_none())))
    });
    each("workers", "Running workers that serve the queue", |queue| Some(queue.workers as f64));
    each("done_last_minute", "Messages that were done within the last minute", |queue| {
        queue.done_last_minute().map(|done| done as f64)
    });
    each(
        "retried_last_minute",
        "Deliveries that failed in the last full minute and had a run left",
        |queue| Some(queue.hour.retried[HOUR - 2] as f64),
    );
    each("died_last_minute", "Messages that died in the last full minute", |queue| {
        Some(queue.hour.died[HOUR - 2] as f64)
    });

    let (ran, waited) = (Family::<Quantile, Number>::default(), Family::<Quantile, Number>::default());
    for queue in &snapshot.queues {
        let Some(throughput) = &queue.throughput else { continue };
        for (family, lengths) in [(&ran, throughput.ran), (&waited, throughput.waited)] {
            for (quantile, length) in
                lengths.into_iter().flat_map(|(half, most)| [("0.5", half), ("0.95", most)])
            {
                family
                    .get_or_create(&Quantile { queue: queue.name().into(), quantile })
                    .set(length.as_secs_f64());
            }
        }
    }
    registry.register("run_seconds", "How long messages ran that were done within the last minute", ran);
    registry.register("wait_seconds", "How long they had waited for their first run", waited);

    let gone = Number::default();
    gone.set(snapshot.workers.iter().filter(|worker| worker.state() != WorkerState::Running).count() as f64);
    registry.register("workers_lost", "Workers that hang or were killed, within the last day", gone);
    registry
}
