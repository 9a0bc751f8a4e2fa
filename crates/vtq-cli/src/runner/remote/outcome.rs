//! Tells the application which outcome the database has recorded for an attempt, so that it can run its hooks.
//!
//! The process that ran the job gets the frame if it still can, because it has the handler's exception.

use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::timeout;
use vtq::admin::DeadLetterDetail;
use vtq::worker::{Ending, Outcome};
use vtq::{Context, Lease, Message, MessageId, QueueName, events};

use super::frame::{Error, Job, Outbound, Recorded};
use super::process::{Call, Company, Link, Reply, Work};
use super::{Remote, Sent, Target};
use crate::runner::log::Line;

/// How long the hooks for one outcome may run.
const HOOK_TIMEOUT: Duration = Duration::from_secs(60);

/// The fields of an attempt that a handler process receives.
#[derive(Debug)]
pub(super) struct Attempt {
    queue: QueueName,
    kind: String,
    pub(super) msg_id: MessageId,
    read_ct: i32,
    number: i32,
    max_attempts: i32,
    holder_and_shard: (i32, usize),
    wants_result: bool,
    enqueued_at: DateTime<Utc>,
    headers: Option<Box<RawValue>>,
    pub(super) payload: Box<RawValue>,
}

/// The call that ran an attempt.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) process: u64,
    pub(super) job_id: u64,
    /// Keeps the process until the outcome is reported.
    #[expect(dead_code, reason = "it is held, not read")]
    pub(super) link: Option<Arc<Link>>,
}

impl AsRef<str> for Attempt {
    fn as_ref(&self) -> &str {
        self.payload.get()
    }
}

impl Attempt {
    pub(super) fn new(message: Message, kind: String, context: &Context) -> Self {
        let Message { lease: Lease { id, read_ct }, attempt, enqueued_at, headers, body, .. } = message;
        Self {
            queue: context.queue().clone(),
            kind,
            msg_id: id,
            read_ct,
            number: attempt,
            max_attempts: context.max_attempts(),
            holder_and_shard: context.holder_and_shard().unwrap_or_default(),
            wants_result: context.wants_result(),
            enqueued_at,
            headers,
            payload: body,
        }
    }

    pub(super) fn frame(&self, id: u64) -> Job<'_> {
        Job {
            id,
            queue: self.queue.as_str(),
            kind: &self.kind,
            msg_id: self.msg_id.to_string(),
            read_ct: self.read_ct,
            attempt: self.number,
            max_attempts: self.max_attempts,
            holder: self.holder_and_shard.0,
            shard: self.holder_and_shard.1,
            wants_result: self.wants_result,
            enqueued_at: self.enqueued_at,
            headers: self.headers.as_deref().map(RawValue::get),
            limit: None,
            revocable: false,
        }
    }
}

impl Remote {
    /// Arranges for the report of an attempt's outcome, once that is recorded.
    pub(super) async fn report_outcome(
        &self,
        attempt: Arc<Attempt>,
        context: &Context,
        origin: Option<Origin>,
    ) {
        let (remote, recorded) = (self.clone(), context.on_recorded());
        let permit = self.0.reports.pending.clone().acquire_owned().await;
        tokio::spawn(async move {
            let (ending, outcome) =
                recorded.await.map_or((Ending::LeaseLost, None), |(ending, outcome)| (ending, Some(outcome)));
            let error = outcome.and_then(|outcome| error_of(&outcome, ending));
            // Only the job's process can have anything to report without an error.
            if error.is_some() || origin.is_some() {
                remote.0.reports.run(remote.report(&attempt, name(ending), error.as_ref(), origin)).await;
            }
            drop(permit);
        });
    }

    /// Reports a message that the worker has dead-lettered without running it.
    pub(crate) async fn report_swept(&self, queue: QueueName, letter: DeadLetterDetail) {
        #[derive(Deserialize, Default)]
        struct Headers {
            vtq_dead_letter: Block,
        }
        #[derive(Deserialize, Default)]
        struct Block {
            reason: String,
            attempts: i32,
            max_attempts: i32,
        }
        let Headers { vtq_dead_letter: block } =
            serde_json::from_str(letter.headers.get()).unwrap_or_default();
        let attempt = Attempt {
            queue,
            kind: letter.kind().unwrap_or_default(),
            msg_id: letter.id,
            read_ct: letter.read_ct,
            number: block.attempts,
            max_attempts: block.max_attempts,
            holder_and_shard: (0, 0),
            wants_result: false,
            enqueued_at: letter.enqueued_at,
            headers: Some(letter.headers),
            payload: letter.body,
        };
        let message = format!("the job was dead-lettered with the reason {}", block.reason);
        let error = Error { class: block.reason, message };
        self.0.reports.run(self.report(&Arc::new(attempt), "dead", Some(&error), None)).await;
    }

    /// Sends an `outcome` frame, and waits for the hooks. They run at most once, because they may have crashed the process.
    async fn report(
        &self,
        attempt: &Arc<Attempt>,
        outcome: &'static str,
        error: Option<&Error>,
        origin: Option<Origin>,
    ) {
        let target = origin.as_ref().map_or(Target::Any, |origin| Target::Preferably(origin.process));
        for _ in 0..3 {
            let sending = self.dispatch_later(target, |process, id| {
                let work = Work::Hooks { limit: HOOK_TIMEOUT + self.0.grace, started_at: None };
                let sent = Sent::new(
                    process,
                    id,
                    Call { work, company: Company::Shared, limit: None, is_revocable: false },
                );
                let job_id =
                    origin.as_ref().filter(|origin| origin.process == process.id).map(|origin| origin.job_id);
                let frame = Outbound::Outcome(Recorded { job: attempt.frame(id), job_id, outcome, error });
                process.writer.send_with(&frame, Some(attempt.clone()));
                job_id.into_iter().for_each(|job_id| process.set_reported(job_id));
                sent
            });
            let Some(sent) = sending.await else { break };
            match timeout(HOOK_TIMEOUT, sent.reply).await {
                Ok(Ok(Reply::Result(..))) => return,
                Ok(Ok(Reply::NotStarted(_))) => {}
                _ => break,
            }
        }
        if error.is_some() {
            let Attempt { queue, msg_id, .. } = &**attempt;
            let text = format!("{queue}/{msg_id}: the hooks for its outcome ({outcome}) did not finish");
            self.0.log.emit(Line::new(events::HOOKS_UNFINISHED, text).queue(queue).with("msg_id", *msg_id));
        }
    }
}

fn error_of(outcome: &Outcome, ending: Ending) -> Option<Error> {
    let (class, message) = match outcome {
        // The handler has acknowledged its message in a transaction.
        _ if ending == Ending::Done => return None,
        Outcome::Failed(failure) => (failure.error_class().unwrap_or("failed"), failure.message()),
        Outcome::Deferred { .. } if ending == Ending::Dead => {
            ("expired", "the job was deferred past its deadline")
        }
        _ => return None,
    };
    Some(Error { class: class.to_owned(), message: message.to_owned() })
}

fn name(ending: Ending) -> &'static str {
    match ending {
        Ending::Done => "done",
        Ending::Retried => "retry",
        Ending::GivenBack => "released",
        Ending::Dead => "dead",
        Ending::Superseded => "superseded",
        Ending::LeaseLost => "lease_lost",
        _ => "unknown",
    }
}
