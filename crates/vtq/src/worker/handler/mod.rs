//! Handlers: the user's code that runs for each message.

pub(crate) mod batch;
pub(crate) mod context;
pub(crate) mod dead_letter_hook;
pub(crate) mod gate;
pub(crate) mod kind;
pub(crate) mod middleware;
pub(crate) mod outcome;
pub(crate) mod record;
pub(crate) mod remote;
#[cfg(any(feature = "sqlx-0_8", feature = "sqlx-0_9"))]
mod sqlx;
pub(crate) mod step_errors;
pub(crate) mod step_memory;
pub(crate) mod step_options;
pub(crate) mod step_requests;
mod step_rules;
pub(crate) mod step_store;
mod step_values;
pub(crate) mod step_warnings;
mod steps;
pub(crate) mod transaction;

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{self, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;

use crate::failure::{Failure, type_name};
use crate::message::{Message, payload, precision};
use crate::queue::step::Suspension;
use crate::worker::handler::context::Context;
use crate::worker::handler::gate::Gate;
use crate::worker::handler::outcome::{IntoOutcome, Outcome};
use crate::worker::handler::record::AttemptRecord;

/// Processes messages. Handlers run on the runtime that calls [`Worker::run`](crate::worker::Worker::run), up to the
/// worker pool's concurrency.
///
/// Messages are delivered at least once, so handlers must be idempotent. A closure is usually enough; see
/// [`handler_fn`] and [`json`].
pub trait Handler: Send + Sync + 'static {
    /// Handles one message.
    ///
    /// The future is dropped if it is still running a grace period after its [`Context`] was cancelled, and
    /// when the job is [suspended](crate::steps).
    fn handle(&self, message: Message, context: Context) -> impl Future<Output = Outcome> + Send;
}

/// Creates a handler from a closure that takes the raw message.
pub fn handler_fn<F, R>(run: F) -> impl Handler
where
    F: Fn(Message, Context) -> R + Send + Sync + 'static,
    R: Future + Send + 'static,
    R::Output: IntoOutcome,
{
    HandlerFn { run }
}

/// Creates a handler from a closure that takes the deserialized payload. A message whose payload cannot be deserialized
/// is dead-lettered.
///
/// # Examples
/// ```
/// #[derive(serde::Deserialize)]
/// struct Order { id: u64 }
///
/// let handler = vtq::worker::json(|order: Order, _| async move {
///     if order.id == 0 { return Err(vtq::Failure::permanent("order 0 is no order")) }
///     Ok(())
/// });
/// # let _: &dyn std::any::Any = &handler;
/// ```
pub fn json<T, F, R>(run: F) -> impl Handler
where
    T: DeserializeOwned + Send + 'static,
    F: Fn(T, Context) -> R + Send + Sync + 'static,
    R: Future + Send + 'static,
    R::Output: IntoOutcome,
{
    JsonFn { run, body: PhantomData::<fn() -> T> }
}

struct HandlerFn<F> {
    run: F,
}

impl<F, R> Handler for HandlerFn<F>
where
    F: Fn(Message, Context) -> R + Send + Sync + 'static,
    R: Future + Send + 'static,
    R::Output: IntoOutcome,
{
    async fn handle(&self, message: Message, context: Context) -> Outcome {
        // The closure has the message already.
        let context = Context { message: None, ..context };
        (self.run)(message, context).await.into_outcome()
    }
}

struct JsonFn<F, T> {
    run: F,
    body: PhantomData<fn() -> T>,
}

impl<T, F, R> Handler for JsonFn<F, T>
where
    T: DeserializeOwned + Send + 'static,
    F: Fn(T, Context) -> R + Send + Sync + 'static,
    R: Future + Send + 'static,
    R::Output: IntoOutcome,
{
    async fn handle(&self, message: Message, context: Context) -> Outcome {
        match typed::<T>(message, context) {
            Ok((body, context)) => (self.run)(body, context).await.into_outcome(),
            Err(outcome) => outcome,
        }
    }
}

/// Deserializes the payload, and moves the raw message into the context. If the payload does not match the type, it
/// returns the outcome to record.
pub(crate) fn typed<T: DeserializeOwned>(
    message: Message,
    mut context: Context,
) -> Result<(T, Context), Outcome> {
    match payload::parse_arguments::<T>(message.body.get()) {
        Ok(body) => {
            context.message = Some(message);
            Ok((body, context))
        }
        Err(error) => {
            let advice = precision::advice::<T>(message.body.get());
            let text = |reason: &str| format!("message {} does not decode: {reason}{advice}", message.id());
            let failure = Failure::undecodable(text(&error.to_string())).class(type_name::of::<T>());
            Err(Outcome::Failed(failure.with_redacted(text(&payload::reason(&error)))))
        }
    }
}

/// A type-erased handler, so that each worker pool can have a different handler type.
pub(crate) trait AnyHandler: Send + Sync {
    fn boxed(&self, message: Message, context: Context) -> BoxFuture<'_, Outcome>;
}

impl<H: Handler> AnyHandler for H {
    fn boxed(&self, message: Message, context: Context) -> BoxFuture<'_, Outcome> {
        Box::pin(self.handle(message, context))
    }
}

impl dyn AnyHandler {
    pub(crate) fn start(&self, message: Message, mut context: Context) -> Running<'_> {
        let (gate, attempt) = (Gate::default(), context.record.clone());
        context.gate = Some(gate.0.clone());
        Running { handler: self.boxed(message, context), blocked: None, gate, attempt }
    }
}

/// A call of a handler. A suspension ends it, so that none of the handler's branches can take that for a result.
pub(crate) struct Running<'a> {
    handler: BoxFuture<'a, Outcome>,
    /// `None` until the handler has had to wait.
    blocked: Option<BoxFuture<'static, Suspension>>,
    gate: Gate,
    attempt: AttemptRecord,
}

impl Future for Running<'_> {
    type Output = Outcome;

    fn poll(self: Pin<&mut Self>, task: &mut task::Context<'_>) -> Poll<Outcome> {
        let Self { handler, blocked, gate, attempt } = self.get_mut();
        if let Poll::Ready(outcome) = handler.as_mut().poll(task) {
            // `Outcome::Deferred` cannot carry the names.
            if let Outcome::Failed(failure) = &outcome
                && failure.deferral().is_some()
                && let Some(steps) = &mut attempt.output().steps
            {
                steps.reopen = failure.0.reopen.clone().into();
            }
            return Poll::Ready(outcome);
        }
        let blocked = blocked.get_or_insert_with(|| Box::pin(gate.0.clone().until_blocked()));
        blocked.as_mut().poll(task).map(|wait| {
            attempt.output().steps.get_or_insert_default().suspension.get_or_insert(wait);
            Outcome::defer(Duration::ZERO)
        })
    }
}

impl fmt::Debug for dyn AnyHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handler")
    }
}
