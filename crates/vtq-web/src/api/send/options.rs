//! The options of a send, as JSON.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::Deserialize;
use serde_json::Value;
use utoipa::ToSchema;

use crate::api::extract::{optional_seconds, seconds, set};
use crate::api::problem::Problem;

/// Options for all messages of a send. Unset options come from the queue.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SendOptions {
    /// Delays the message.
    #[schema(minimum = 0)]
    delay_seconds: Option<f64>,
    /// When the message becomes due. It cannot be combined with a delay.
    visible_at: Option<DateTime<Utc>>,
    /// One of the queue's priority levels.
    #[schema(minimum = -32768, maximum = 32767)]
    priority: Option<i16>,
    #[schema(minimum = 1, maximum = 32767)]
    max_attempts: Option<u16>,
    backoff: Option<Backoff>,
    /// The time limit of one attempt, or 0 for no limit.
    #[schema(minimum = 0)]
    timeout_seconds: Option<f64>,
    /// The message does not start after this time.
    expires_at: Option<DateTime<Utc>>,
    /// The message is not retried after this time.
    retry_until: Option<DateTime<Utc>>,
    unique_scope: Option<UniqueScope>,
    unique_until: Option<UniqueUntil>,
    /// How long the unique key stays in use after the message succeeds.
    #[schema(minimum = 0)]
    unique_for_seconds: Option<f64>,
    on_conflict: Option<OnConflict>,
    /// How long replacements can postpone a delayed message.
    #[schema(minimum = 0)]
    max_wait_seconds: Option<f64>,
    /// Asks for the message's result, and keeps it for this long after the message has ended.
    #[schema(minimum = 1, maximum = 31536000)]
    keep_result_seconds: Option<f64>,
    /// Adds the message to this batch.
    pub(super) batch_id: Option<i64>,
}

/// Whether a unique key applies to the messages of one kind, or to all of the queue. Default: `kind`.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum UniqueScope {
    Kind,
    Queue,
}

/// When a unique key is released.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum UniqueUntil {
    Done,
    Started,
}

/// What happens if the unique key is in use. Default: `skip`.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum OnConflict {
    Skip,
    Replace,
    Error,
}

/// The delays between attempts, in seconds. It has the same keys as the queue option.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Backoff {
    kind: BackoffKind,
    /// Required for every kind except `list`.
    #[schema(minimum = 0)]
    base: Option<f64>,
    #[schema(minimum = 0)]
    max: Option<f64>,
    /// Required for the kind `list`.
    delays: Option<Vec<f64>>,
    /// A fraction from 0 to 1, `"none"`, `"equal"` or `"full"`.
    jitter: Option<Value>,
    on_deadline: Option<OnDeadline>,
}

#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum BackoffKind {
    Exponential,
    Linear,
    Fixed,
    List,
}

/// What happens if a retry would come after the message's deadline.
#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum OnDeadline {
    Dead,
    Clamp,
}

impl SendOptions {
    /// Returns whether the send can affect which token may read a result.
    pub(super) fn needs_sender(&self) -> bool {
        self.keep_result_seconds.is_some() || matches!(self.on_conflict, Some(OnConflict::Replace))
    }

    pub(super) fn convert(&self) -> Result<vtq::SendOptions, Problem> {
        use vtq::SendOptions as To;
        let timeout = optional_seconds("timeout_seconds", self.timeout_seconds)?;
        let unique_scope = self.unique_scope.map(|scope| match scope {
            UniqueScope::Kind => vtq::UniqueScope::Kind,
            UniqueScope::Queue => vtq::UniqueScope::Queue,
        });
        let unique_until = self.unique_until.map(|until| match until {
            UniqueUntil::Done => vtq::UniqueUntil::Done,
            UniqueUntil::Started => vtq::UniqueUntil::Started,
        });
        let on_conflict = self.on_conflict.map(|choice| match choice {
            OnConflict::Skip => vtq::OnConflict::Skip,
            OnConflict::Replace => vtq::OnConflict::Replace,
            OnConflict::Error => vtq::OnConflict::Error,
        });
        let mut to = To::new();
        to = set(to, optional_seconds("delay_seconds", self.delay_seconds)?, To::delay);
        to = set(to, self.visible_at, To::visible_at);
        to = set(to, self.priority, To::priority);
        to = set(to, self.max_attempts, To::max_attempts);
        to = set(to, self.backoff.as_ref().map(Backoff::convert).transpose()?, To::backoff);
        to = set(to, timeout.map(|limit| (limit > Duration::ZERO).then_some(limit)), To::timeout);
        to = set(to, self.expires_at, To::expires_at);
        to = set(to, self.retry_until, To::retry_until);
        to = set(to, unique_scope, To::unique_scope);
        to = set(to, unique_until, To::unique_until);
        to = set(to, optional_seconds("unique_for_seconds", self.unique_for_seconds)?, To::unique_for);
        to = set(to, on_conflict, To::on_conflict);
        to = set(to, optional_seconds("max_wait_seconds", self.max_wait_seconds)?, To::max_wait);
        to = set(to, optional_seconds("keep_result_seconds", self.keep_result_seconds)?, To::keep_result);
        Ok(set(to, self.batch_id, To::batch_id))
    }
}

impl Backoff {
    fn convert(&self) -> Result<vtq::Backoff, Problem> {
        use vtq::Backoff as To;
        let to = match (self.kind, optional_seconds("backoff.base", self.base)?, &self.delays) {
            (BackoffKind::Exponential, Some(base), None) => To::exponential(base),
            (BackoffKind::Linear, Some(base), None) => To::linear(base),
            (BackoffKind::Fixed, Some(base), None) => To::fixed(base),
            (BackoffKind::List, None, Some(delays)) => {
                let delays = delays.iter().map(|delay| seconds("backoff.delays", *delay));
                To::list(delays.collect::<Result<Vec<_>, _>>()?)
            }
            _ => {
                return Err(Problem::invalid(
                    "a backoff needs only `delays` for the kind list, and otherwise `base`",
                ));
            }
        };
        let on_deadline = self.on_deadline.map(|choice| match choice {
            OnDeadline::Dead => vtq::OnDeadline::Dead,
            OnDeadline::Clamp => vtq::OnDeadline::Clamp,
        });
        let to = set(to, optional_seconds("backoff.max", self.max)?, To::max);
        let to = set(to, self.jitter.as_ref().map(jitter).transpose()?, To::jitter);
        Ok(set(to, on_deadline, To::on_deadline))
    }
}

fn jitter(value: &Value) -> Result<vtq::Jitter, Problem> {
    match (value.as_str(), value.as_f64()) {
        (Some("none"), _) => Ok(vtq::Jitter::None),
        (Some("equal"), _) => Ok(vtq::Jitter::Equal),
        (Some("full"), _) => Ok(vtq::Jitter::Full),
        (_, Some(fraction)) => Ok(vtq::Jitter::Fraction(fraction)),
        _ => {
            Err(Problem::invalid(r#"backoff.jitter must be a number from 0 to 1, "none", "equal" or "full""#))
        }
    }
}
