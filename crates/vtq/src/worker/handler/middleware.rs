//! Middleware: code that runs around every handler of a worker.

use std::fmt;
use std::future::Future;
use std::sync::Arc;

use crate::message::Message;
use crate::worker::handler::context::Context;
use crate::worker::handler::outcome::Outcome;
use crate::worker::handler::{AnyHandler, Handler};

/// The remaining middleware and the handler. Passed to each [middleware](crate::worker::WorkerBuilder::middleware).
#[derive(Debug)]
pub struct Next(Arc<dyn AnyHandler>);

impl Next {
    /// Runs the remaining middleware and the handler.
    ///
    /// A handler's error is returned as [`Outcome::Failed`], except that [`Failure::defer`](crate::Failure::defer) is
    /// returned as [`Outcome::Deferred`].
    pub async fn run(self, mut message: Message, context: Context) -> Outcome {
        // The middleware may have changed the headers.
        message.parsed_kind = None;
        self.0.start(message, context).await.resolve_deferral()
    }
}

/// A type-erased middleware.
#[derive(Clone)]
pub(crate) struct Middleware(Arc<Wrap>);

type Wrap = dyn Fn(Arc<dyn AnyHandler>) -> Arc<dyn AnyHandler> + Send + Sync;

impl Middleware {
    pub(crate) fn new<F, R>(run: F) -> Self
    where
        F: Fn(Message, Context, Next) -> R + Send + Sync + 'static,
        R: Future<Output = Outcome> + Send + 'static,
    {
        let run = Arc::new(run);
        Self(Arc::new(move |inner| -> Arc<dyn AnyHandler> { Arc::new(Wrapped { run: run.clone(), inner }) }))
    }

    pub(crate) fn wrap(&self, handler: Arc<dyn AnyHandler>) -> Arc<dyn AnyHandler> {
        (self.0)(handler)
    }
}

impl fmt::Debug for Middleware {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Middleware")
    }
}

struct Wrapped<F> {
    run: Arc<F>,
    inner: Arc<dyn AnyHandler>,
}

impl<F, R> Handler for Wrapped<F>
where
    F: Fn(Message, Context, Next) -> R + Send + Sync + 'static,
    R: Future<Output = Outcome> + Send + 'static,
{
    async fn handle(&self, message: Message, context: Context) -> Outcome {
        (self.run)(message, context, Next(self.inner.clone())).await
    }
}
