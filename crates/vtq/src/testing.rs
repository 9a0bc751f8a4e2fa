//! Tests of your own handlers and jobs.
//!
//! **Without a database.** A job's `run` is a method: call it, with a [`context`] where that plays no part, or with that of
//! a made-up [`Delivery`], which has an attempt and headers and can be cancelled.
//!
//! ```
//! use vtq::testing::{self, Delivery};
//! use vtq::{CancelCause, Context, Failure, Job};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Charge { cents: i64 }
//!
//! impl Job for Charge {
//!     const QUEUE: &'static str = "charges";
//!     type State = ();
//!
//!     async fn run(self, _: &(), context: Context) -> Result<(), Failure> {
//!         if self.cents < 0 { return Err(Failure::permanent("a charge is not negative")) }
//!         context.until_cancelled().await;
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
//! assert!(Charge { cents: 1200 }.run(&(), delivery.context()).await.is_ok());
//! # }
//! ```
//!
//! A closure is a [`Handler`](crate::Handler): `handler.handle(delivery.message(), delivery.context())`.
//!
//! **With one.** The crate `vtq-dev` starts a throwaway PostgreSQL from the server programs on the machine, and removes it.
//! [`enqueued`] tells what waits in a job's queue, and a worker that runs [`once`](crate::WorkerBuilder::once) works it off.
//!
//! ```
//! use vtq::{Context, Failure, Job, Vtq, Worker, testing};
//!
//! #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
//! struct Receipt { order: i64 }
//! # impl Job for Receipt {
//! #     const QUEUE: &'static str = "receipts";
//! #     type State = ();
//! #     async fn run(self, _: &(), _: Context) -> Result<(), Failure> { Ok(()) }
//! # }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let postgres = vtq_dev::Cluster::builder().start()?;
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
use tokio_postgres::GenericClient;

use crate::connect::Vtq;
use crate::error::{Error, Result};
use crate::job::Job;
use crate::message::Message;
use crate::message::payload;
use crate::name::QueueName;
use crate::queue::manage;
use crate::sql;
use crate::sql::call;
use crate::sql::wire::RawJson;
use crate::worker::{Cancel, CancelCause, Context};

/// Makes a context for a run whose message plays no part, without a database.
pub fn context() -> Context {
    Delivery::of(&()).context()
}

/// One delivery of a message, made up for a test: the first of five, in a queue `test`.
#[derive(Debug, Clone)]
pub struct Delivery {
    queue: QueueName,
    message: Message,
    cancel: Cancel,
}

impl Delivery {
    /// Makes up a delivery of this body.
    ///
    /// # Panics
    /// For what JSON cannot hold.
    pub fn of(body: &(impl Serialize + ?Sized)) -> Self {
        let body = to_raw_value(body).expect("the body can be written as JSON");
        let queue = QueueName::new("test").expect("`test` is a name for a queue");
        Self { queue, message: Message::made_up(1, body), cancel: Cancel::default() }
    }

    /// Sets the queue.
    ///
    /// # Panics
    /// For a name against the rule.
    pub fn queue(mut self, name: &str) -> Self {
        self.queue = QueueName::new(name).expect("a name for a queue");
        self
    }

    /// Sets which run it is, 1 for the first.
    pub fn attempt(mut self, attempt: i32) -> Self {
        self.message.attempt = attempt;
        self.message.lease.read_ct = attempt;
        self
    }

    /// Sets how many runs the message may have.
    pub fn max_attempts(mut self, max_attempts: i32) -> Self {
        self.message.max_attempts = max_attempts;
        self
    }

    /// Sets the headers.
    pub fn headers(mut self, headers: &Map<String, Value>) -> Self {
        self.message.headers = Some(to_raw_value(headers).expect("an object is JSON"));
        self
    }

    /// Returns the message, as a handler gets it.
    pub fn message(&self) -> Message {
        self.message.clone()
    }

    /// Returns the context, as a handler gets it. It has no database, so that [`Context::transaction`] is refused.
    pub fn context(&self) -> Context {
        Context::made_up(self.queue.clone(), self.message(), self.cancel.clone())
    }

    /// Cancels the run that has this delivery's context, as a worker does.
    pub fn cancel(&self, cause: CancelCause) {
        self.cancel.give(cause);
    }
}

/// Returns the jobs in their queue in the order of their sends: due, delayed, to be retried or in flight.
///
/// # Errors
/// `QueueNotFound`; [`ErrorKind::InvalidPayload`](crate::ErrorKind::InvalidPayload) when a message there is no such job.
pub async fn enqueued<J: Job>(vtq: &Vtq) -> Result<Vec<J>> {
    let client = vtq.client().await?;
    client.bounded("look into a queue", enqueued_by::<J, _>(&*client)).await
}

/// As [`enqueued`], with what a transaction of your own has sent and not committed.
pub async fn enqueued_on<J: Job>(client: &impl GenericClient) -> Result<Vec<J>> {
    enqueued_by::<J, _>(client).await
}

async fn enqueued_by<J: Job, C: call::Caller>(client: &C) -> Result<Vec<J>> {
    let queue = QueueName::new(J::QUEUE)?;
    // This call is only for its error, which names a missing queue. That of the SELECT would name a table.
    manage::options(client, &queue).await?;
    let what = format!("look into queue `{queue}`");
    let bodies: Vec<RawJson> = call::values(client, &what, &sql::bodies(queue.as_str()), &[]).await?;
    bodies.iter().map(|body| decode(&queue, &body.0)).collect()
}

fn decode<J: Job>(queue: &QueueName, body: &RawValue) -> Result<J> {
    serde_json::from_str(body.get()).map_err(|error| {
        Error::payload(format!("a message of queue `{queue}` does not decode: {}", payload::reason(&error)))
    })
}
