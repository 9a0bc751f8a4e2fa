//! Registers job types with a worker.

use std::future::Future;
use std::sync::Arc;

use super::{Job, kindless, published};
use crate::admin::dead_letters::DeadLetterDetail;
use crate::message::{Message, payload};
use crate::worker::{Capsule, Context, Handler, IntoOutcome, Outcome, WorkerBuilder, typed};

impl WorkerBuilder {
    /// Registers a job type. The job types of one queue share a concurrency of 10. Pass the state by value, or in an
    /// [`Arc`] to share it with other job types.
    ///
    /// To change the concurrency, use `capsule(Capsule::job::<Charge>(shop).concurrency(20))`.
    pub fn job<J: Job>(self, state: impl Into<Arc<J::State>>) -> Self {
        self.capsule(Capsule::job::<J>(state))
    }

    /// Adds a final-failure handler, which runs after this worker has dead-lettered a job of this type for any reason.
    ///
    /// It runs at most once per dead letter, after the commit, for up to a minute. Up to 32 run concurrently. A stopping
    /// worker waits for them up to its [grace period](Self::grace), and logs those that it loses. A handler is not retried,
    /// and does not run if the worker crashes first or the payload cannot be decoded. For a guaranteed message, use
    /// [`QueueOptions::on_dead`](crate::QueueOptions::on_dead).
    pub fn on_dead_letter<J: Job, R: Future<Output = ()> + Send + 'static>(
        self,
        run: impl Fn(J, DeadLetterDetail) -> R + Send + Sync + 'static,
    ) -> Self {
        kindless::note(J::QUEUE, J::KIND);
        self.on_dead_letter_of((J::QUEUE, J::KIND), move |letter| {
            match payload::parse_arguments(letter.body.get()) {
                Ok(job) => Box::pin(run(job, letter)),
                Err(_) => Box::pin(async {}),
            }
        })
    }
}

impl Capsule {
    /// Creates a worker pool that processes a job's queue with [`run`](Job::run). The default concurrency is 10.
    pub fn job<J: Job>(state: impl Into<Arc<J::State>>) -> Self {
        kindless::note(J::QUEUE, J::KIND);
        Self::of_job(J::QUEUE, J::KIND, JobHandler::<J> { state: state.into() })
    }
}

struct JobHandler<J: Job> {
    state: Arc<J::State>,
}

impl<J: Job> Handler for JobHandler<J> {
    async fn handle(&self, message: Message, context: Context) -> Outcome {
        let is_published = message.topic().is_some();
        let (job, context) = match typed::<J>(message, context) {
            Ok(decoded) => decoded,
            Err(outcome) => return outcome,
        };
        if is_published && let Err(failure) = published::check_job(&job) {
            return Outcome::Failed(failure);
        }
        job.run(&self.state, context).await.into_outcome()
    }
}
