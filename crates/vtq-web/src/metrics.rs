//! `/metrics` for Prometheus. It exposes numbers and names, but never a payload or an error message.

mod findings;
mod format;
mod gauge;
mod lost;
mod quantiles;
mod schedules;
mod shards;
mod totals;
mod waiting;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::time::{Instant, timeout_at};
use vtq::admin::{DeadLetterCounts, HealthState};
use vtq::worker::WorkerHealth;

use self::format::Format;
use self::gauge::{Number, flag};
use crate::query_error::QueryError;
use crate::watch::outage::HOUR;
use crate::watch::{QueueSnapshot, Snapshot, Watch};

/// How long a scrape waits for its queries. Prometheus gives up after 10 s by default, and would then learn nothing.
const SCRAPE_LIMIT: Duration = Duration::from_secs(8);

type Value = fn(&QueueSnapshot) -> Option<f64>;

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
struct WithErrorClass {
    queue: String,
    class: String,
}

#[derive(Debug, Clone, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OfKind {
    queue: String,
    kind: String,
}

pub(crate) async fn show(State(watch): State<Arc<Watch>>, headers: HeaderMap) -> Response {
    let registry = collect(&watch).await;
    let (mut text, format) = (String::new(), Format::accepted(&headers));
    match encode(&mut text, &registry) {
        Ok(()) => {
            let headers = [(header::CONTENT_TYPE, format.content_type()), (header::VARY, "Accept")];
            (headers, format.convert(text)).into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

/// Collects the metrics that are known. A query that is too slow continues, and a later scrape gets its result.
async fn collect(watch: &Watch) -> Registry {
    let deadline = Instant::now() + SCRAPE_LIMIT;
    // This is never cached. It comes first, so that the other queries include a shard that has just returned.
    let available = watch.shard_availability().await;
    let snapshot = if available.contains(&true) { known(deadline, watch.snapshot()).await } else { None };
    let mut registry = registry(snapshot.is_some(), watch.worker.as_ref());
    let Some(snapshot) = snapshot else {
        // A single database that responds but cannot be measured counts as unavailable.
        shards::register(&mut registry, if available.len() == 1 { &[false] } else { &available }, None);
        return registry;
    };
    register_messages(&mut registry, &snapshot);
    register_health(&mut registry, &snapshot);
    register_gauges(&mut registry, &snapshot);
    if let Some(counts) = known(deadline, watch.dead_letter_counts()).await {
        register_dead_lettered(&mut registry, &counts);
    }
    let differences = known(deadline, watch.shard_differences()).await;
    shards::register(&mut registry, &available, differences.as_deref().map(Vec::as_slice));
    if let Some(totals) = known(deadline, watch.totals()).await {
        registry.register_collector(Box::new(totals::All(totals)));
    }
    if let Some(kinds) = known(deadline, watch.kind_totals()).await {
        registry.register_collector(Box::new(totals::ByKind(kinds)));
    }
    let findings = known(deadline, watch.findings()).await;
    findings::register(&mut registry, findings.as_deref().map(Vec::as_slice), &snapshot);
    if let Some(outcomes) = known(deadline, watch.schedule_outcomes()).await {
        schedules::register(&mut registry, &outcomes);
    }
    waiting::register(&mut registry, watch, &snapshot, deadline).await;
    registry.register_collector(Box::new(quantiles::All(snapshot)));
    registry
}

async fn known<T>(deadline: Instant, query: impl Future<Output = Result<T, QueryError>>) -> Option<T> {
    timeout_at(deadline, query).await.ok()?.ok()
}

/// Builds a new registry for each scrape, because the state is kept in PostgreSQL.
fn registry(is_up: bool, worker: Option<&WorkerHealth>) -> Registry {
    let mut registry = Registry::with_prefix("vtq");
    let up = Number::default();
    up.set(flag(is_up));
    registry.register("up", "Whether the database is available", up);
    if let Some(worker) = worker {
        let so_far = worker.so_far();
        for (name, help, number) in [
            ("worker_done", "Messages that this worker completed", so_far.done),
            (
                "worker_retried",
                "Failed attempts in this worker that left the message to be retried",
                so_far.retried,
            ),
            ("worker_dead", "Messages that this worker dead-lettered", so_far.dead),
            ("worker_given_back", "Messages that this worker deferred or released", so_far.given_back),
            ("worker_lost", "Leases that this worker lost", so_far.lost),
        ] {
            let counter = Counter::<u64>::default();
            counter.inc_by(number);
            registry.register(name, help, counter);
        }
    }
    registry
}

fn register_messages(registry: &mut Registry, snapshot: &Snapshot) {
    let messages = Family::<InState, Number>::default();
    for queue in snapshot.queues.iter().filter(|queue| queue.is_readable()) {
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
    registry.register("messages", "Messages by state, with dead letters in the state dead", messages);
}

fn register_health(registry: &mut Registry, snapshot: &Snapshot) {
    let states = Family::<InState, Number>::default();
    let errors = Family::<WithErrorClass, Number>::default();
    let kinds = Family::<OfKind, Number>::default();
    for QueueSnapshot { health, .. } in &snapshot.queues {
        for failing in &health.failing_kinds {
            kinds.get_or_create(&OfKind { queue: health.queue.clone(), kind: failing.kind.clone() }).set(1.0);
        }
        for state in HealthState::ALL {
            let labels = InState { queue: health.queue.clone(), state: state.as_str() };
            states.get_or_create(&labels).set(flag(health.state == *state));
        }
        if let Some(class) = &health.last_error_class {
            errors
                .get_or_create(&WithErrorClass { queue: health.queue.clone(), class: plain(class) })
                .set(1.0);
        }
    }
    registry.register("health", "1 for the queue's health state, 0 for the other states", states);
    registry.register("kind_failing", "1 for each job kind that keeps failing", kinds);
    registry.register("last_error_info", "The latest error class of a queue that is failing", errors);

    let mut each = |name: &str, help: &str, value: Value| {
        register_each(registry, name, help, snapshot.queues.iter(), value)
    };
    each("health_since_timestamp_seconds", "When the queue's health state began", |queue| {
        queue.health.since.map(|since| since.timestamp() as f64)
    });
    each("readable", "Whether the queue can be measured", |queue| Some(flag(queue.is_readable())));
    each("paused", "Whether reads are paused on all shards", |queue| {
        // A single database reports a pause even if the queue's tables cannot be read.
        let is_known = queue.is_readable() || (queue.metrics.is_paused && queue.metrics.ready.is_none());
        is_known.then(|| flag(queue.metrics.is_paused))
    });
    each("partially_paused", "Whether reads are paused on some shards only", |queue| {
        let is_partial = queue.metrics.is_partially_paused;
        (queue.is_readable() || is_partial).then(|| flag(is_partial))
    });
}

/// Registers the gauges that are absent for an unreadable queue, because their values are unknown.
fn register_gauges(registry: &mut Registry, snapshot: &Snapshot) {
    let readable = || snapshot.queues.iter().filter(|queue| queue.is_readable());
    let mut each =
        |name: &str, help: &str, value: Value| register_each(registry, name, help, readable(), value);
    each("oldest_ready_seconds", "How long the oldest ready message has been due, or 0 if none", |queue| {
        Some(queue.metrics.oldest_ready_age.unwrap_or_default().as_secs_f64())
    });
    each("sent", "Total messages sent to the queue", |queue| {
        queue.metrics.sent_total.map(|sent| sent as f64)
    });
    each("workers", "Running workers that process the queue", |queue| {
        queue.health.workers.map(|count| count as f64)
    });
    each(
        "expired_recently",
        "Expired messages that are still queued or were dead-lettered in the last 5 minutes",
        |queue| queue.health.expired.map(|count| count as f64),
    );
    each("done_last_minute", "Messages completed in the last minute", |queue| {
        queue.done_last_minute().map(|done| done as f64)
    });
    each(
        "retried_last_minute",
        "Failed attempts in the last full minute that left the message to be retried",
        |queue| Some(queue.hour.retried[HOUR - 2] as f64),
    );

    register_stuck_handlers(registry, snapshot);

    let lost = Number::default();
    lost.set(lost::count(snapshot) as f64);
    registry.register(
        "workers_lost",
        "Workers that are stalled, or that crashed and have not been replaced",
        lost,
    );
}

fn register_stuck_handlers(registry: &mut Registry, snapshot: &Snapshot) {
    let stuck = Family::<OfKind, Number>::default();
    for handler in snapshot.workers.iter().flat_map(|worker| &worker.stuck_handlers) {
        let kind = plain(handler.kind.as_deref().unwrap_or_default());
        stuck.get_or_create(&OfKind { queue: handler.queue.clone(), kind }).inc();
    }
    registry.register(
        "stuck_handlers",
        "Handlers that still run after their timeout and grace period",
        stuck,
    );
}

/// Reduces a user's text to a short label value without special characters.
fn plain(text: &str) -> String {
    text.chars().filter(|letter| letter.is_alphanumeric() || " _.:-".contains(*letter)).take(100).collect()
}

fn register_dead_lettered(registry: &mut Registry, counts: &[DeadLetterCounts]) {
    let (total, last_minute) = (Family::<Queue, Counter>::default(), Family::<Queue, Number>::default());
    for counts in counts {
        let labels = Queue { queue: counts.queue.clone() };
        total.get_or_create(&labels).inc_by(counts.total);
        last_minute.get_or_create(&labels).set(counts.last_minute as f64);
    }
    registry.register("died", "Messages that were dead-lettered, for any reason", total);
    registry.register(
        "died_last_minute",
        "Messages that were dead-lettered in the last 60 seconds",
        last_minute,
    );
}

/// Registers a gauge with one series for each queue whose value is known.
fn register_each<'a>(
    registry: &mut Registry,
    name: &str,
    help: &str,
    queues: impl Iterator<Item = &'a QueueSnapshot>,
    value: Value,
) {
    let family = Family::<Queue, Number>::default();
    for queue in queues {
        if let Some(value) = value(queue) {
            family.get_or_create(&Queue { queue: queue.name().into() }).set(value);
        }
    }
    registry.register(name, help, family);
}
