//! The worker engine, through its public face.

mod accounting;
#[cfg(feature = "all-tests")]
mod asleep;
#[cfg(feature = "all-tests")]
mod batch;
#[cfg(feature = "all-tests")]
mod breaker;
#[cfg(feature = "all-tests")]
mod cancellation;
#[cfg(feature = "all-tests")]
mod dead_letter_hooks;
#[cfg(feature = "all-tests")]
mod doctor;
#[cfg(feature = "all-tests")]
mod fan_out;
#[cfg(feature = "all-tests")]
mod fleet;
mod interrupt;
#[cfg(feature = "all-tests")]
mod job;
#[cfg(feature = "all-tests")]
mod job_defaults;
#[cfg(feature = "all-tests")]
mod job_kinds;
#[cfg(feature = "all-tests")]
mod job_results;
mod leases;
#[cfg(feature = "all-tests")]
mod limits;
#[cfg(feature = "all-tests")]
mod locks;
#[cfg(feature = "all-tests")]
mod log;
#[cfg(feature = "all-tests")]
mod long_poll;
#[cfg(feature = "all-tests")]
mod many_queues;
#[cfg(feature = "all-tests")]
mod middleware;
#[cfg(feature = "all-tests")]
mod once;
mod outages;
mod outcomes;
#[cfg(feature = "all-tests")]
mod ownership;
#[cfg(feature = "all-tests")]
mod patterns;
#[cfg(feature = "all-tests")]
mod poison;
#[cfg(feature = "all-tests")]
mod prefetch;
#[cfg(feature = "all-tests")]
mod pressure;
#[cfg(feature = "all-tests")]
mod rename;
#[cfg(feature = "all-tests")]
mod results;
mod role;
mod schedules;
#[cfg(feature = "all-tests")]
mod sessions;
#[cfg(feature = "all-tests")]
mod shutdown;
mod signal;
#[cfg(feature = "all-tests")]
mod stalls;
#[cfg(feature = "all-tests")]
mod stats;
#[cfg(feature = "all-tests")]
mod step_conflicts;
#[cfg(feature = "all-tests")]
mod step_failures;
#[cfg(feature = "all-tests")]
mod steps;
mod stuck;
#[cfg(feature = "all-tests")]
mod suspension;
#[cfg(feature = "all-tests")]
mod trace;
#[cfg(feature = "all-tests")]
mod transaction;
#[cfg(feature = "all-tests")]
mod values;
mod wake_up;
#[cfg(feature = "all-tests")]
mod wrapped_failures;

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_postgres::Client;
use vtq::worker::{Handler, Stopped, WorkerBuilder};
use vtq::{Lease, Outgoing, Queue, QueueOptions, ReadOptions, SendOptions, Vtq, Worker};
use vtq_tests::{Events, TestDb};

/// A lease for handlers to outlast. It survives a stall of 4 s. Tests that need no renewal in time use `LONG_LEASE`.
const SHORT_LEASE: Duration = Duration::from_secs(6);
/// The duration of a handler that outlasts `SHORT_LEASE`.
const LONG_JOB: Duration = Duration::from_secs(8);
/// A lease that does not lapse within a test.
const LONG_LEASE: Duration = Duration::from_secs(60);

/// A database with a queue `q`, and what looks into it.
pub(crate) struct Fixture {
    pub(crate) db: TestDb,
    pub(crate) vtq: Vtq,
    pub(crate) queue: Queue,
    pub(crate) client: Client,
}

impl Fixture {
    pub(crate) async fn new(options: QueueOptions) -> Self {
        let db = TestDb::with_queue().await;
        let vtq = Vtq::connect(db.url()).await.unwrap();
        let queue = vtq.queue("q").unwrap();
        queue.set(&options).await.unwrap();
        let client = db.client().await;
        Self { db, vtq, queue, client }
    }

    /// Starts a worker on `q` in a task of its own.
    pub(crate) fn start(
        &self,
        handler: impl Handler,
        setup: impl FnOnce(WorkerBuilder) -> WorkerBuilder,
    ) -> Running {
        self.start_with(handler, 4, setup)
    }

    /// The same, with a number of slots.
    pub(crate) fn start_with(
        &self,
        handler: impl Handler,
        concurrency: usize,
        setup: impl FnOnce(WorkerBuilder) -> WorkerBuilder,
    ) -> Running {
        let capsule = vtq::worker::Capsule::new(["q"], handler).concurrency(concurrency);
        self.start_custom(|builder| setup(builder.capsule(capsule)))
    }

    /// Starts a worker that has only the worker pools that `setup` adds.
    fn start_custom(&self, setup: impl FnOnce(WorkerBuilder) -> WorkerBuilder) -> Running {
        let events = Events::default();
        let seen = events.clone();
        let builder = Worker::builder(&self.vtq).on_event(move |event| seen.push(event));
        let worker = setup(builder).build().unwrap();
        let health = worker.health();
        let (stop, stopped) = oneshot::channel::<()>();
        let task = tokio::spawn(worker.run(async move {
            let _ = stopped.await;
        }));
        Running { task, stop: Some(stop), events, health }
    }

    /// Lets the lease of a message lapse and reads it, in one transaction: a heartbeat in between would renew the lease.
    async fn take_over(&self, id: i64) -> Lease {
        let mut client = self.db.client().await;
        let transaction = client.transaction().await.unwrap();
        vtq_tests::make_visible(transaction.client(), "q", id).await;
        let options = ReadOptions::new().visibility_timeout(LONG_LEASE);
        let read = self.queue.on(&transaction).read(&options).await.unwrap();
        transaction.commit().await.unwrap();
        assert_eq!(read.len(), 1);
        read[0].lease
    }

    /// Sends one batch with a message for each body.
    async fn send_all(&self, bodies: impl IntoIterator<Item = impl Serialize>) {
        let batch: Vec<Outgoing> = bodies.into_iter().map(|body| Outgoing::new(&body).unwrap()).collect();
        self.queue.send_batch(&batch, &SendOptions::new()).await.unwrap();
    }

    /// How many messages are in the queue.
    async fn live(&self) -> i64 {
        self.number("SELECT count(*) FROM vtq.q").await
    }

    /// How many messages are in the archive.
    async fn archived(&self) -> i64 {
        self.number("SELECT count(*) FROM vtq.q_archive").await
    }

    /// How many messages are in the dead letters.
    async fn dead(&self) -> i64 {
        self.number("SELECT count(*) FROM vtq.q_dlq").await
    }

    /// One number out of the database.
    pub(crate) async fn number(&self, sql: &str) -> i64 {
        self.client.query_one(sql, &[]).await.unwrap().get(0)
    }

    /// One text out of the database.
    pub(crate) async fn text(&self, sql: &str) -> String {
        self.client.query_one(sql, &[]).await.unwrap().get(0)
    }
}

/// A worker at work.
pub(crate) struct Running {
    task: JoinHandle<vtq::Result<Stopped>>,
    stop: Option<oneshot::Sender<()>>,
    pub(crate) events: Events,
    health: vtq::worker::WorkerHealth,
}

impl Running {
    pub(crate) fn begin_stop(&mut self) {
        self.stop.take();
    }

    pub(crate) async fn stop(mut self) -> Stopped {
        self.begin_stop();
        self.ended().await
    }

    /// Waits for a worker that stops by itself, or was told to.
    pub(crate) async fn ended(self) -> Stopped {
        tokio::time::timeout(Duration::from_secs(60), self.task)
            .await
            .expect("the worker ends")
            .unwrap()
            .unwrap()
    }

    /// Ends the worker as a kill would: nothing is given back.
    pub(crate) fn kill(self) {
        self.task.abort();
    }
}

/// Waits, at most half a minute, until something is so.
pub(crate) async fn until(what: &str, is_so: impl AsyncFnMut() -> bool) {
    vtq_tests::wait_until(Duration::from_secs(30), what, is_so).await;
}

/// A handler that waits for a permit, and so runs as long as the test likes.
pub(crate) fn gated(gate: Arc<tokio::sync::Semaphore>) -> impl Handler {
    vtq::worker::handler_fn(move |_, _| pass(gate.clone()))
}

async fn pass(gate: Arc<tokio::sync::Semaphore>) {
    gate.acquire().await.unwrap().forget();
}
