//! Handlers that process messages in batches, with a separate outcome for each message.

use std::future::Future;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::oneshot;

use crate::failure::Failure;
use crate::message::Message;
use crate::worker::handler::Handler;
use crate::worker::handler::context::Context;
use crate::worker::handler::outcome::Outcome;
use crate::worker::mutex::lock;
use crate::worker::panic::{self, Panic};

/// Creates a handler from a closure that takes up to `size` messages and returns one outcome per message, in the same
/// order.
///
/// A batch starts when it is full, or `linger` after its first message arrives. Each message keeps a separate lease,
/// attempt count, timeout and backoff, so only the failed messages are retried. The worker pool's concurrency counts
/// messages. It must be at least `size` for batches to fill.
///
/// If the closure panics or returns the wrong number of outcomes, every message in the batch fails. A retry that is a
/// message's last attempt therefore runs in a separate batch, so that another message cannot dead-letter it.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use vtq::worker::Outcome;
/// use vtq::Failure;
///
/// let handler = vtq::worker::batch_fn(100, Duration::from_millis(20), |batch| async move {
///     batch.iter().map(|(message, _)| match message.decode::<u64>() {
///         Ok(_) => Outcome::Done,
///         Err(error) => Outcome::Failed(Failure::undecodable(error.to_string())),
///     }).collect()
/// });
/// # let _: &dyn std::any::Any = &handler;
/// ```
pub fn batch_fn<F, R>(size: usize, linger: Duration, run: F) -> impl Handler
where
    F: Fn(Vec<(Message, Context)>) -> R + Send + Sync + 'static,
    R: Future<Output = Vec<Outcome>> + Send + 'static,
{
    BatchFn { size: size.max(1), linger, run: Arc::new(run), open: Arc::default() }
}

struct BatchFn<F> {
    size: usize,
    linger: Duration,
    run: Arc<F>,
    open: Arc<Mutex<Open>>,
}

/// The batch that is being filled.
#[derive(Default)]
struct Open {
    /// Incremented for each batch, so that the timer of an earlier batch does not start this one.
    number: u64,
    members: Vec<Member>,
}

struct Member {
    message: Message,
    context: Context,
    answer: oneshot::Sender<Result<Outcome, Panic>>,
}

impl Open {
    fn take(&mut self) -> Vec<Member> {
        self.number += 1;
        std::mem::take(&mut self.members)
    }
}

impl<F, R> Handler for BatchFn<F>
where
    F: Fn(Vec<(Message, Context)>) -> R + Send + Sync + 'static,
    R: Future<Output = Vec<Outcome>> + Send + 'static,
{
    async fn handle(&self, message: Message, context: Context) -> Outcome {
        let (answer, answered) = oneshot::channel();
        let mut first_of = None;
        let full = if message.attempt > 1 && message.is_last_attempt() {
            Some(vec![Member { message, context, answer }])
        } else {
            let mut open = lock(&self.open);
            open.members.push(Member { message, context, answer });
            if open.members.len() == 1 {
                first_of = Some(open.number);
            }
            (open.members.len() >= self.size).then(|| open.take())
        };
        match (full, first_of) {
            (Some(members), _) => drop(tokio::spawn(work(self.run.clone(), members))),
            (None, Some(number)) => {
                let (open, run, linger) = (self.open.clone(), self.run.clone(), self.linger);
                tokio::spawn(async move {
                    tokio::time::sleep(linger).await;
                    let members = {
                        let mut open = lock(&open);
                        if open.number == number { open.take() } else { Vec::new() }
                    };
                    work(run, members).await;
                });
            }
            (None, None) => {}
        }
        match answered.await {
            Ok(Ok(outcome)) => outcome,
            // Resume the panic, so that the attempt is recorded as panicked.
            Ok(Err(panic)) => std::panic::resume_unwind(Box::new(panic)),
            Err(_) => Outcome::Failed(Failure::new("the batch was dropped").class("batch")),
        }
    }
}

/// Runs one batch, without the messages that were cancelled while it filled.
async fn work<F, R>(run: Arc<F>, mut members: Vec<Member>)
where
    F: Fn(Vec<(Message, Context)>) -> R + Send + Sync + 'static,
    R: Future<Output = Vec<Outcome>> + Send + 'static,
{
    members.retain(|member| !member.answer.is_closed());
    if members.is_empty() {
        return;
    }
    let (mut answers, batch): (Vec<_>, Vec<_>) =
        members.into_iter().map(|member| (member.answer, (member.message, member.context))).unzip();
    let expected = batch.len();
    let attempts: Vec<_> = batch.iter().map(|(_, context)| context.record.clone()).collect();
    let ran = tokio::select! {
        biased;
        ran = panic::catch_async(async move { run(batch).await }) => ran,
        // The worker has dropped the handlers of all members.
        _ = join_all(answers.iter_mut().map(oneshot::Sender::closed)) => return,
    };
    // A closure that has seen one cancellation may have stopped its work on every member.
    if attempts.iter().any(|attempt| attempt.seen_cause().is_some()) {
        for attempt in &attempts {
            attempt.reveal_cause();
        }
    }
    let outcomes: Vec<Result<Outcome, Panic>> = match ran {
        Ok(outcomes) if outcomes.len() == expected => outcomes.into_iter().map(Ok).collect(),
        Ok(outcomes) => {
            let message =
                format!("the batch handler returned {} outcomes for {expected} messages", outcomes.len());
            let failure = || Ok(Outcome::Failed(Failure::new(message.clone()).class("batch")));
            (0..expected).map(|_| failure()).collect()
        }
        Err(panic) => (0..expected).map(|_| Err(panic.clone())).collect(),
    };
    for (answer, outcome) in answers.into_iter().zip(outcomes) {
        // This fails if the attempt was cancelled in the meantime, which drops the receiver.
        let _ = answer.send(outcome);
    }
}
