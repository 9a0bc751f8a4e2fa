//! Retries dead letters as a trial or at a limited rate. The progress is stored in the database.
//!
//! Each shard stores its own part of a redrive. The parts run one after the other, so together they keep the rate.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use tokio_postgres::Row;

use crate::admin::causes::Cause;
use crate::admin::filter::RedriveFilter;
use crate::admin::history::MessageOutcome;
use crate::admin::query::{FromRow, Query};
use crate::admin::redrive::RedriveOptions;
use crate::admin::undo::Undo;
use crate::client::Vtq;
use crate::error::{Error, Result};
use crate::message::MessageId;
use crate::name::QueueName;
use crate::queue::Queue;
use crate::shards::merge::{Listed, merge_fields};
use crate::sql::call::column;
use crate::sql::param::Params;
use crate::sql::wire::{Interval, Json, RawJson};

/// Selects `vtq.redrive_status` as JSON, with the cause in the form of [`Cause`].
const STATUS: &str = "\
    SELECT to_jsonb(s) || jsonb_build_object(
        'per_ms', extract(epoch FROM s.per) * 1000, 'cause', s.cause || jsonb_build_object('letters', s.cause -> 'letter_ct')
    ) FROM vtq.redrive_status($1) AS s";

/// How fast a paced redrive retries dead letters, and when it stops. By default, it has no limits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RedrivePace {
    rate: Option<(u32, Duration)>,
    max_failures: Option<u16>,
}

impl RedrivePace {
    /// Creates a pace without limits.
    pub fn new() -> Self {
        Self::default()
    }

    /// Retries at most `number` messages per `per`.
    #[must_use]
    pub fn rate(mut self, number: u32, per: Duration) -> Self {
        self.rate = Some((number, per));
        self
    }

    /// Stops when this many (1 to 50) of 50 consecutively retried messages are dead letters again. While that many have
    /// failed an attempt, the redrive waits for their outcomes. At most 200 messages wait for their first attempt to end.
    #[must_use]
    pub fn max_failures(mut self, number: u16) -> Self {
        self.max_failures = Some(number);
        self
    }

    /// The arguments `rate`, `per` and `max_failures`.
    fn arguments(self) -> (Option<i64>, Option<Interval>, Option<i32>) {
        let (rate, per) = self.rate.map(|(number, per)| (i64::from(number), Interval(per))).unzip();
        (rate, per, self.max_failures.map(i32::from))
    }
}

/// The definition of a paced redrive, for [`Queue::redrive_start`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RedrivePlan {
    options: RedriveOptions,
    pace: RedrivePace,
    trial: Option<u16>,
    max_messages: Option<u64>,
    started_by: Option<String>,
}

impl RedrivePlan {
    /// Creates a plan that retries all matching dead letters unchanged, without a trial or a rate limit.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies these changes to the messages.
    #[must_use]
    pub fn options(mut self, options: RedriveOptions) -> Self {
        self.options = options;
        self
    }

    /// Limits the rate and the failures.
    #[must_use]
    pub fn pace(mut self, pace: RedrivePace) -> Self {
        self.pace = pace;
        self
    }

    /// Retries up to 100 messages one at a time, and stops at the first failure. The rest waits for
    /// [`Queue::redrive_continue`].
    #[must_use]
    pub fn trial(mut self, number: u16) -> Self {
        self.trial = Some(number);
        self
    }

    /// Retries at most this many messages, including the trial.
    #[must_use]
    pub fn max_messages(mut self, number: u64) -> Self {
        self.max_messages = Some(number);
        self
    }

    /// Records who started the redrive. The default is the database role.
    #[must_use]
    pub fn started_by(mut self, name: impl Into<String>) -> Self {
        self.started_by = Some(name.into());
        self
    }
}

/// The state of a paced redrive.
// Of the states of several shards, the greatest is the state of the redrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RedriveState {
    /// No dead letters are left to retry.
    Finished,
    /// The trial succeeded, and the rest waits for [`Queue::redrive_continue`].
    Tried,
    /// It retries dead letters, from [`RedriveStatus::starts_at`] on.
    Running,
    /// It retries the messages of the trial.
    Trial,
    /// It stopped for a [`RedriveStopReason`].
    Stopped,
}

/// Why a paced redrive stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RedriveStopReason {
    /// [`Queue::redrive_stop`] was called.
    Requested,
    /// The database returned [`RedriveStatus::error`].
    Error,
    /// The failures reached [`RedrivePace::max_failures`].
    TooManyFailures,
    /// A message of the trial failed.
    TrialFailed,
}

/// The state and the progress of a paced redrive.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RedriveStatus {
    /// The name of the queue.
    #[serde(alias = "queue_name")]
    pub queue: String,
    /// Identifies the redrive, and its operation for [`Queue::undo`].
    pub act: i64,
    /// The current state.
    pub state: RedriveState,
    /// Why it stopped.
    pub stop_reason: Option<RedriveStopReason>,
    /// The error that stopped it.
    pub error: Option<String>,
    /// The cause that the filter names, as it was at the start. It has no error text.
    pub cause: Option<Cause>,
    /// The size of the trial.
    pub trial: Option<u64>,
    /// The messages that the trial has retried, in order.
    pub trial_ids: Vec<MessageId>,
    /// The maximum number of messages per [`per_ms`](Self::per_ms).
    pub rate: Option<u64>,
    /// The period of the rate, in milliseconds.
    pub per_ms: f64,
    /// See [`RedrivePace::max_failures`].
    pub max_failures: Option<u64>,
    /// The queue that receives the messages, if it is not their own.
    pub to_queue: Option<String>,
    /// The number of dead letters to retry.
    #[serde(alias = "total_ct")]
    pub total: u64,
    /// The number retried so far, including the trial.
    #[serde(alias = "sent_ct")]
    pub sent: u64,
    /// The number that completed. Outcomes are counted in a trial, and with `max_failures`.
    #[serde(alias = "done_ct")]
    pub done: u64,
    /// The number that are dead letters again, or have failed an attempt in the trial.
    #[serde(alias = "failed_ct")]
    pub failed: u64,
    /// The number whose outcome is awaited.
    #[serde(alias = "pending_ct")]
    pub pending: u64,
    /// The number skipped because another message has their unique key or id.
    #[serde(alias = "taken_ct")]
    pub taken: u64,
    /// Who started it.
    pub started_by: String,
    /// When it was started.
    pub started_at: DateTime<Utc>,
    /// When it starts or continues to retry messages.
    pub starts_at: DateTime<Utc>,
    /// When its state or its counts last changed.
    pub changed_at: DateTime<Utc>,
    /// Whether it is in progress, and a process has advanced it within 30 seconds.
    pub is_advancing: bool,
}

impl RedriveStatus {
    /// Whether it still needs calls of [`Queue::redrive_step`] to retry messages.
    pub fn is_in_progress(&self) -> bool {
        matches!(self.state, RedriveState::Trial | RedriveState::Running)
    }

    /// Merges the parts of one queue's shards. A shard may still have a part of an older redrive.
    fn of_parts(parts: impl IntoIterator<Item = Self>) -> Option<Self> {
        parts.into_iter().reduce(|mut whole, part| {
            if whole.act != part.act {
                return if whole.act > part.act { whole } else { part };
            }
            merge_fields!(whole, part: total, sent, done, failed, pending, taken);
            whole.trial = whole.trial.zip(part.trial).map(|(one, other)| one + other);
            whole.trial_ids.extend(part.trial_ids);
            whole.state = whole.state.max(part.state);
            whole.stop_reason = whole.stop_reason.max(part.stop_reason);
            whole.error = whole.error.or(part.error);
            whole.starts_at = whole.starts_at.max(part.starts_at);
            whole.changed_at = whole.changed_at.max(part.changed_at);
            match (&mut whole.cause, part.cause) {
                (Some(cause), Some(other)) => cause.add(other),
                (cause, other) => *cause = cause.take().or(other),
            }
            if whole.rate.is_none() || part.state == RedriveState::Running {
                (whole.rate, whole.per_ms, whole.max_failures) = (part.rate, part.per_ms, part.max_failures);
            }
            whole.is_advancing = (whole.is_advancing || part.is_advancing) && whole.is_in_progress();
            whole
        })
    }
}

impl FromRow for RedriveStatus {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        serde_json::from_str(column::<RawJson>(row, 0, what)?.0.get())
            .map_err(|error| Error::payload(format!("cannot {what}: {error}")))
    }
}

/// Paced redrives. A queue has one at a time.
impl Queue {
    /// Starts a paced redrive of the dead letters that match now, and returns their number. It makes progress only
    /// while some process calls [`redrive_step`](Self::redrive_step).
    ///
    /// # Errors
    /// [`ErrorKind::Refused`](crate::ErrorKind::Refused) while another redrive of the queue is in progress.
    /// [`ErrorKind::InvalidArgument`](crate::ErrorKind::InvalidArgument) with [`RedriveOptions::from_start`] or
    /// [`RedriveOptions::from_step`].
    ///
    /// # SQL
    /// `vtq.redrive_start`
    pub async fn redrive_start(&self, filter: &RedriveFilter, plan: &RedrivePlan) -> Result<u64> {
        if plan.options.restart.is_some() {
            return Err(Error::invalid(
                "reopen, from_start or from_step is not allowed in a trial or a paced redrive: use redrive_with",
            ));
        }
        let began_at = match plan.options.undo {
            Some(Undo::Together(began_at)) => began_at,
            _ => self.vtq.now().await?,
        };
        let shards = self.vtq.all().await?;
        if shards.len() == 1 {
            return self.start_part(shards[0].clone(), filter, plan, began_at).await;
        }
        let parts = self.redrive_parts().await?;
        if RedriveStatus::of_parts(parts.iter().map(|(_, part)| part.clone()))
            .is_some_and(|old| old.is_advancing)
        {
            // This shard rejects the call before any other shard is changed.
            if let Some((shard, _)) = parts.into_iter().find(|(_, part)| part.is_advancing) {
                self.start_part(shard, filter, plan, began_at).await?;
            }
        }
        self.redrive_stop().await?;
        let (mut rest, mut total) = (plan.clone(), 0);
        for (position, shard) in shards.into_iter().enumerate() {
            let share = match self.start_part(shard.clone(), filter, &rest, began_at).await {
                Ok(share) => share,
                Err(error) => {
                    if position > 0 {
                        // The stop reaches the earlier shards, even if it then fails on this one.
                        let _ = self.redrive_stop().await;
                    }
                    return Err(self.vtq.with_shard_number(position, error));
                }
            };
            total += share;
            rest.trial = rest.trial.map(|trial| trial.saturating_sub(share.try_into().unwrap_or(u16::MAX)));
            rest.max_messages = rest.max_messages.map(|limit| limit - share);
        }
        Ok(total)
    }

    async fn start_part(
        &self,
        shard: Vtq,
        filter: &RedriveFilter,
        plan: &RedrivePlan,
        began_at: DateTime<Utc>,
    ) -> Result<u64> {
        let statement =
            "SELECT vtq.redrive_start($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)";
        let (rate, per, max_failures) = plan.pace.arguments();
        let (patch, message) = plan.options.encode_body()?;
        let params: Params<'_> = &[
            &self.name.as_str(),
            &filter.encode()?,
            &plan.trial.map(i32::from),
            &rate,
            &per,
            &max_failures,
            &plan.max_messages.map(|limit| i64::try_from(limit).unwrap_or(i64::MAX)),
            &patch.as_deref().map(Json),
            &message.as_deref().map(Json),
            &plan.options.to.as_ref().map(QueueName::as_str),
            &plan.options.delay.map(Interval),
            &began_at.timestamp_micros(),
            &(plan.options.undo != Some(Undo::Never)),
            &plan.started_by.as_deref(),
        ];
        self.query("retry dead letters of", statement, params).on(shard).await
    }

    /// Advances the redrive, and returns its status. Call it a few times per second while it
    /// [is in progress](RedriveStatus::is_in_progress). Concurrent callers share the rate and the limits.
    ///
    /// # SQL
    /// `vtq.redrive_step`
    pub async fn redrive_step(&self) -> Result<Option<RedriveStatus>> {
        let params: Params<'_> = &[&self.name.as_str()];
        let step = self.query("retry dead letters of", "SELECT vtq.redrive_step($1)", params);
        let parts = self.redrive_parts().await?;
        let Some(whole) = RedriveStatus::of_parts(parts.iter().map(|(_, part)| part.clone())) else {
            return Ok(None);
        };
        // After a stop, a step only records outcomes.
        let is_next = |part: &RedriveStatus| match whole.is_in_progress() {
            true => part.state == whole.state,
            false => part.pending > 0 && !part.is_in_progress(),
        };
        match parts.into_iter().find(|(_, part)| part.act == whole.act && is_next(part)) {
            Some((shard, _)) => step.on::<()>(shard).await?,
            None => return Ok(Some(whole)),
        }
        self.redrive_status().await
    }

    /// Stops the redrive. Messages that it has retried stay in the queue. Returns `false` if none is in progress.
    ///
    /// # SQL
    /// `vtq.redrive_stop`
    pub async fn redrive_stop(&self) -> Result<bool> {
        let params: Params<'_> = &[&self.name.as_str()];
        self.any_shard(&self.query("stop the redrive of", "SELECT vtq.redrive_stop($1)", params)).await
    }

    /// Retries the rest after a trial or a stop, once `start_in` has passed. If the redrive is running, this only changes
    /// its pace. A limit that `pace` omits is kept. Returns `false` if the redrive has finished.
    ///
    /// # Errors
    /// [`ErrorKind::Refused`](crate::ErrorKind::Refused) if there is no redrive, or its trial is running or has failed.
    ///
    /// # SQL
    /// `vtq.redrive_continue`
    pub async fn redrive_continue(&self, pace: RedrivePace, start_in: Duration) -> Result<bool> {
        let (rate, per, max_failures) = pace.arguments();
        let statement = "SELECT vtq.redrive_continue($1, $2, $3, $4, $5)";
        let params: Params<'_> = &[&self.name.as_str(), &rate, &per, &max_failures, &Interval(start_in)];
        let query = self.query("continue the redrive of", statement, params);
        // A shard whose trial is running or has failed rejects the call before any other shard is changed.
        let is_blocked = |part: &RedriveStatus| {
            part.state == RedriveState::Trial || part.stop_reason == Some(RedriveStopReason::TrialFailed)
        };
        if let Some((shard, _)) = self.redrive_parts().await?.into_iter().find(|(_, part)| is_blocked(part)) {
            query.on::<()>(shard).await?;
        }
        self.any_shard(&query).await
    }

    /// Returns the queue's latest paced redrive.
    ///
    /// # SQL
    /// `vtq.redrive_status`
    pub async fn redrive_status(&self) -> Result<Option<RedriveStatus>> {
        Ok(RedriveStatus::of_parts(self.redrive_parts().await?.into_iter().map(|(_, part)| part)))
    }

    /// Returns a message of the latest paced redrive that has failed since it was retried.
    #[doc(hidden)]
    pub async fn redrive_failure(&self) -> Result<Option<MessageOutcome>> {
        let params: Params<'_> = &[&self.name.as_str()];
        let query = self.query("show the redrive of", "SELECT * FROM vtq._redrive_failure($1)", params);
        let found = self.vtq.on_all(|shard| query.on::<Option<MessageOutcome>>(shard)).await?;
        Ok(found.into_iter().flatten().next())
    }

    /// Returns the shards that have a redrive, in order, each with its part.
    async fn redrive_parts(&self) -> Result<Vec<(Vtq, RedriveStatus)>> {
        let params: Params<'_> = &[&self.name.as_str()];
        let query = &self.query("show the redrive of", STATUS, params);
        let part = |shard: Vtq| async move {
            Ok(query.on::<Option<RedriveStatus>>(shard.clone()).await?.map(|part| (shard, part)))
        };
        Ok(self.vtq.on_all(part).await?.into_iter().flatten().collect())
    }

    /// Runs a query on all shards, and returns whether any returned true.
    async fn any_shard(&self, query: &Query<'_>) -> Result<bool> {
        Ok(self.vtq.on_all(|shard| query.on::<bool>(shard)).await?.contains(&true))
    }
}

impl Vtq {
    /// Returns the latest paced redrive of each queue, in order of name.
    ///
    /// # SQL
    /// `vtq.redrive_status`
    pub async fn redrives(&self) -> Result<Vec<RedriveStatus>> {
        let params: Params<'_> = &[&None::<&str>];
        let query = Query::new(self, "list redrives", STATUS, params);
        let mut queues = BTreeMap::<String, Vec<RedriveStatus>>::new();
        for part in self.on_all(|shard| query.on::<Vec<RedriveStatus>>(shard)).await?.into_iter().flatten() {
            queues.entry(part.queue.clone()).or_default().push(part);
        }
        Ok(queues.into_values().filter_map(RedriveStatus::of_parts).collect())
    }
}
