//! Helpers for testing your handlers and jobs.
//!
//! **Without a database.** Call a job's `run` method directly. Pass [`context`] if the context does not matter. To set
//! the attempt or headers, or to test cancellation, use a fake [`Delivery`].
//!
//! ```
//! use vtq::testing::{self, Delivery};
//! use vtq::worker::CancelCause;
//! use vtq::{Context, Failure, Job};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Charge { cents: i64 }
//!
//! impl Job for Charge {
//!     const QUEUE: &'static str = "charges";
//!     const KIND: Option<&'static str> = Some("charge");
//!     type State = ();
//!
//!     async fn run(self, _: &(), context: Context) -> Result<(), Failure> {
//!         if self.cents < 0 { return Err(Failure::permanent("a charge is not negative")) }
//!         context.check_cancelled()?;
//!         Ok(())
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! let refused = Charge { cents: -1 }.run(&(), testing::context()).await.unwrap_err();
//! assert_eq!(refused.message(), "a charge is not negative");
//!
//! let delivery = Delivery::of(&Charge { cents: 1200 }).attempt(5);
//! delivery.cancel(CancelCause::Shutdown);
//! assert!(Charge { cents: 1200 }.run(&(), delivery.context()).await.is_err());
//! # }
//! ```
//!
//! A closure is a [`Handler`](crate::worker::Handler): `handler.handle(delivery.message(), delivery.context())`.
//!
//! **With a database.** The crate `vtq-dev` starts a temporary PostgreSQL server, and removes it afterwards. [`enqueued`]
//! lists the jobs in a queue, and a worker built with [`once`](crate::worker::WorkerBuilder::once) processes them.
//!
//! ```
//! use vtq::{Context, Failure, Job, Vtq, Worker, testing};
//!
//! #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
//! struct Receipt { order: i64 }
//! # impl Job for Receipt {
//! #     const QUEUE: &'static str = "receipts";
//! #     const KIND: Option<&'static str> = Some("receipt");
//! #     type State = ();
//! #     async fn run(self, _: &(), _: Context) -> Result<(), Failure> { Ok(()) }
//! # }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let postgres = vtq_dev::Cluster::builder().fetch_if_missing().start()?;
//! let vtq = Vtq::connect(&postgres.url()).await?;
//! vtq.migrate().await?;
//! vtq.create::<Receipt>().await?;
//!
//! vtq.enqueue(&Receipt { order: 7 }).await?;                 // or whatever is to be tested
//! assert_eq!(testing::enqueued::<Receipt>(&vtq).await?, [Receipt { order: 7 }]);
//!
//! let stopped = Worker::builder(&vtq).job::<Receipt>(()).once().build()?.run(std::future::pending()).await?;
//! assert_eq!(stopped.done, 1);
//! # Ok(()) }
//! ```
//!
//! A cluster takes about a second to start. Tests that share one, in a `static` `LazyLock`, need a database each.

use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value};

use crate::admin::queues;
use crate::client::Vtq;
use crate::error::{Error, Result};
use crate::failure::Failure;
use crate::job::Job;
use crate::message::Message;
use crate::message::payload;
use crate::name::QueueName;
use crate::queue::on::AsClient;
use crate::queue::step::Stored;
use crate::sql;
use crate::sql::call;
use crate::sql::wire::RawJson;
use crate::worker::{AttemptRecord, CancelCause, Context, Event};

/// Creates a context without a database, for tests in which the message does not matter.
pub fn context() -> Context {
    Delivery::of(&()).context()
}

/// A fake delivery for tests. By default, it is attempt 1 of 10 in the queue `test`.
#[derive(Debug, Clone)]
pub struct Delivery {
    queue: QueueName,
    message: Message,
    record: AttemptRecord,
}

impl Delivery {
    /// Creates a delivery with this payload.
    ///
    /// # Panics
    /// If the payload cannot be serialized to JSON.
    pub fn of(body: &(impl Serialize + ?Sized)) -> Self {
        let body = to_raw_value(body).expect("the body can be written as JSON");
        let queue = QueueName::new("test").expect("`test` is a name for a queue");
        Self { queue, message: Message::fake(1, body), record: AttemptRecord::default() }
    }

    /// Sets the queue.
    ///
    /// # Panics
    /// If the name is invalid.
    pub fn queue(mut self, name: &str) -> Self {
        self.queue = QueueName::new(name).expect("the queue name must be valid");
        self
    }

    /// Sets the attempt number, starting at 1.
    pub fn attempt(mut self, attempt: i32) -> Self {
        self.message.attempt = attempt;
        self.message.lease.read_ct = attempt;
        self
    }

    /// Sets the maximum number of attempts.
    pub fn max_attempts(mut self, max_attempts: i32) -> Self {
        self.message.max_attempts = max_attempts;
        self
    }

    /// Sets the headers.
    pub fn headers(mut self, headers: &Map<String, Value>) -> Self {
        self.message.headers = Some(to_raw_value(headers).expect("an object is JSON"));
        self
    }

    /// Supplies a finished [step](crate::steps): a checkpoint, a signal, or the results of children.
    ///
    /// # Panics
    /// If the value cannot be serialized to JSON.
    pub fn step(self, name: &str, value: &(impl Serialize + ?Sized)) -> Self {
        let value = serde_json::to_string(value).expect("the value can be written as JSON");
        self.supply(name, Stored::done(None, value))
    }

    /// Makes the wait for this [step](crate::steps) time out.
    pub fn timed_out(self, name: &str) -> Self {
        let step = Stored { state: "timed_out".to_owned(), ..Stored::done(None, "null".to_owned()) };
        self.supply(name, step)
    }

    fn supply(self, name: &str, step: Stored) -> Self {
        self.context().steps(|steps| {
            steps.known.insert(name.to_owned(), step.clone());
            steps.memory.steps.insert(name.to_owned(), step);
        });
        self
    }

    /// Ends the delivery with what its handler has returned, as a worker would. Call it before [`replay`](Self::replay),
    /// so that a step whose error has failed the attempt runs again.
    ///
    /// # Errors
    /// The handler's failure, or an error of a step that ends the delivery even if the handler has handled it.
    pub fn finish(&self, returned: Result<(), Failure>) -> Result<(), Failure> {
        self.context().steps(|steps| {
            steps.errors.fatal.clone().map_or(returned, Err).inspect_err(|failure| {
                if !failure.is_permanent() {
                    steps.memory.reopen(&failure.0.reopen);
                }
            })
        })
    }

    /// Returns the next delivery of the same job. It has the steps that this one has saved, and shows what runs again.
    pub fn replay(&self) -> Self {
        let mut next = Self { record: AttemptRecord::default(), ..self.clone() };
        next.message.lease.read_ct += 1;
        let memory = self.context().steps(|steps| steps.memory.clone());
        next.context().steps(|steps| steps.memory = memory);
        next
    }

    /// Returns the result that the handler has [set](Context::set_result), if any.
    ///
    /// # Panics
    /// If that result cannot be stored.
    pub fn result(&self) -> Option<Value> {
        let result = self.record.output().result.clone()?;
        assert_eq!(result.error, None, "the result cannot be stored");
        Some(serde_json::from_str(&result.json?).expect("the result is JSON"))
    }

    /// Returns the message to pass to a handler.
    pub fn message(&self) -> Message {
        self.message.clone()
    }

    /// Returns the context to pass to a handler. It has no database, so [`Context::transaction`] fails.
    pub fn context(&self) -> Context {
        Context::fake(self.queue.clone(), self.message(), self.record.clone())
    }

    /// Cancels this delivery's context, as a worker would.
    pub fn cancel(&self, cause: CancelCause) {
        self.record.report(Event::Cancel(cause));
    }
}

/// Returns the jobs in a job type's queue, in send order. This includes ready, delayed, retrying and in-flight jobs.
/// Messages of another [kind](Job::KIND) are omitted.
///
/// # Errors
/// `QueueNotFound`, or [`ErrorKind::InvalidPayload`](crate::ErrorKind::InvalidPayload) if a message is not a `J`.
pub async fn enqueued<J: Job>(vtq: &Vtq) -> Result<Vec<J>> {
    let client = vtq.client().await?;
    client.bounded("list the jobs of a queue", enqueued_by::<J, _>(&*client)).await
}

/// Like [`enqueued`], but on your own connection or transaction, so it includes your uncommitted sends.
pub async fn enqueued_on<J: Job>(client: &impl AsClient) -> Result<Vec<J>> {
    enqueued_by::<J, _>(client.as_client()).await
}

async fn enqueued_by<J: Job, C: call::Caller>(client: &C) -> Result<Vec<J>> {
    let queue = QueueName::new(J::QUEUE)?;
    // This call is only for its error, which names a missing queue. The SELECT would name a table instead.
    queues::options(client, &queue).await?;
    let what = format!("list the jobs of queue `{queue}`");
    let bodies: Vec<RawJson> = call::values(client, &what, &sql::bodies(queue.as_str()), &[&J::KIND]).await?;
    bodies.iter().map(|body| decode(&queue, &body.0)).collect()
}

fn decode<J: Job>(queue: &QueueName, body: &RawValue) -> Result<J> {
    payload::parse_arguments(body.get()).map_err(|error| {
        let reason = payload::explain::<J>(body.get(), &error);
        Error::payload(format!("a message of queue `{queue}` cannot be decoded: {reason}"))
    })
}
