//! The definition of a batch: its name and its follow-ups.

use serde_json::{Map, Value};

use crate::error::{Error, Result};
use crate::job::{Job, messages};
use crate::message::{KIND_HEADER, payload};
use crate::name::QueueName;
use crate::queue::send::Outgoing;
use crate::sql::wire::Json;
use crate::trace::Sender;

/// The name and the follow-ups of a new batch.
#[derive(Debug, Clone, Default)]
pub struct Batch {
    pub(super) name: Option<String>,
    on_end: Option<FollowUp>,
    on_success: Option<FollowUp>,
}

impl Batch {
    /// Creates a definition without a name or follow-ups.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a label of 1 to 200 characters. It need not be unique.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets the message that is sent when the batch is sealed and no member is queued, whatever their outcomes.
    pub fn on_end(mut self, follow_up: FollowUp) -> Self {
        self.on_end = Some(follow_up);
        self
    }

    /// Sets the message that is sent when the batch is sealed and all members have succeeded. That can happen after the end,
    /// when dead members are retried.
    pub fn on_success(mut self, follow_up: FollowUp) -> Self {
        self.on_success = Some(follow_up);
        self
    }

    /// Returns the arguments `on_end` and `on_success` of the SQL functions.
    pub(super) fn follow_ups(&self) -> [Option<Json<String>>; 2] {
        [&self.on_end, &self.on_success].map(|follow_up| follow_up.as_ref().map(FollowUp::encode))
    }
}

/// A message that a batch sends. Its handler gets the counts from
/// [`Context::batch_summary`](crate::Context::batch_summary).
#[derive(Debug, Clone)]
pub struct FollowUp {
    queue: QueueName,
    message: Outgoing,
    priority: Option<i16>,
    max_attempts: Option<u16>,
    policy: Map<String, Value>,
}

impl FollowUp {
    /// Creates a follow-up that sends a message to a queue.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument) if the name is invalid or the message has a key.
    pub fn new(queue: impl AsRef<str>, message: Outgoing) -> Result<Self> {
        if message.has_keys() {
            return Err(Error::invalid("a follow-up cannot have a unique key, a group or an exclusive key"));
        }
        let queue = QueueName::new(queue.as_ref())?;
        Ok(Self { queue, message, priority: None, max_attempts: None, policy: Map::new() })
    }

    /// Creates a follow-up that enqueues a job, with the [options](Job::send_defaults) of its type.
    ///
    /// # Errors
    /// As [`Outgoing::new`]. [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument) if the job has a key, or an
    /// option other than its attempts, backoff, timeout, priority and headers.
    pub fn job<J: Job>(job: &J) -> Result<Self> {
        let mut declared = messages::Sender::FollowUp.options(Some(job))?;
        declared.headers.extend(J::KIND.map(|kind| (KIND_HEADER.to_owned(), kind.into())));
        let headers = payload::encode_unless_empty("headers", &declared.headers)?;
        Ok(Self {
            priority: declared.priority,
            max_attempts: declared.max_attempts,
            policy: declared.policy(),
            ..Self::new(J::QUEUE, Outgoing { headers, ..Outgoing::new(job)? })?
        })
    }

    /// Sets the priority. Default: 0, or the queue's last level if it has no level 0.
    pub fn priority(mut self, priority: i16) -> Self {
        self.priority = Some(priority);
        self
    }

    /// Sets the maximum number of attempts, including the first, 1 to 32767. Default: the queue's.
    pub fn max_attempts(mut self, max_attempts: u16) -> Self {
        self.max_attempts = Some(max_attempts);
        self
    }

    /// Builds the JSON as text, so that the payload's numbers keep all their digits.
    fn encode(&self) -> Json<String> {
        let sender = Sender::current();
        Json(format!(
            r#"{{"queue":{},"message":{},"headers":{},"priority":{},"max_attempts":{},"policy":{}}}"#,
            Value::from(self.queue.as_str()),
            self.message.body,
            sender.inject(self.message.headers.as_deref()).as_deref().unwrap_or("null"),
            Value::from(self.priority),
            Value::from(self.max_attempts),
            Value::from((!self.policy.is_empty()).then(|| self.policy.clone())),
        ))
    }
}
