//! Retries dead letters, unchanged or with changes.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use tokio_postgres::Row;

use crate::admin::filter::RedriveFilter;
use crate::admin::query::FromRow;
use crate::admin::undo::{MovedReport, Undo};
use crate::error::Result;
use crate::message::{MessageId, payload};
use crate::name::QueueName;
use crate::queue::{Queue, run};
use crate::shards::merge::{Batch, Merge, merge_fields};
use crate::sql::call::{self, Caller, column};
use crate::sql::param::Params;
use crate::sql::wire::{Interval, Json};

/// Changes to apply when retrying dead letters. By default, they return to their queue immediately and unchanged.
#[derive(derive_more::Debug, Clone, Default)]
#[non_exhaustive]
pub struct RedriveOptions {
    #[debug(skip)]
    body: Option<Body>,
    pub(super) to: Option<QueueName>,
    pub(super) delay: Option<Duration>,
    #[debug(skip)]
    pub(super) restart: Option<Restart>,
    #[debug(skip)]
    pub(super) undo: Option<Undo>,
}

/// The steps that a retry discards.
#[derive(Clone)]
pub(super) enum Restart {
    FromStart,
    FromStep(String),
    Reopen(String),
}

#[derive(Clone)]
enum Body {
    Patch(Box<RawValue>),
    Whole(Box<RawValue>),
}

fn text_of(value: &Value) -> Box<RawValue> {
    to_raw_value(value).expect("a `Value` is JSON")
}

impl RedriveOptions {
    /// Creates options that change nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies a JSON merge patch (RFC 7396) to the payload. The patch replaces the keys that it contains, and a null
    /// value removes a key.
    pub fn patch(self, patch: impl Into<Value>) -> Self {
        self.patch_json(&text_of(&patch.into()))
    }

    /// Like [`patch`](Self::patch), but takes JSON text, whose numbers keep all their digits.
    pub fn patch_json(mut self, patch: &RawValue) -> Self {
        self.body = Some(Body::Patch(patch.to_owned()));
        self
    }

    /// Replaces the payload.
    pub fn message(self, message: impl Into<Value>) -> Self {
        self.message_json(&text_of(&message.into()))
    }

    /// Like [`message`](Self::message), but takes JSON text, whose numbers keep all their digits.
    pub fn message_json(mut self, message: &RawValue) -> Self {
        self.body = Some(Body::Whole(message.to_owned()));
        self
    }

    /// Sends the dead letters to another queue, as new messages.
    pub fn to(mut self, queue: QueueName) -> Self {
        self.to = Some(queue);
        self
    }

    /// Delays the messages. It cannot be combined with [`to`](Self::to).
    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay = Some(delay);
        self
    }

    /// Retries the messages without their [steps](crate::steps), so their handlers repeat all work. Earlier signals are
    /// forgotten too, and unfinished children are cancelled. [`Queue::redrive_start`] rejects this option.
    pub fn from_start(mut self) -> Self {
        self.restart = Some(Restart::FromStart);
        self
    }

    /// Like [`from_start`](Self::from_start), but it discards only this step and all later ones. Dead letters without
    /// the step are not retried.
    pub fn from_step(mut self, name: impl Into<String>) -> Self {
        self.restart = Some(Restart::FromStep(name.into()));
        self
    }

    /// Reopens the saved failures and failed waits that match a pattern, in which `*` is any text. Every successful step
    /// stays, so compensations are not undone. Dead letters without such a failure are not retried.
    /// [`Queue::redrive_start`] rejects this option.
    pub fn reopen(mut self, pattern: impl Into<String>) -> Self {
        self.restart = Some(Restart::Reopen(pattern.into()));
        self
    }

    /// Groups all calls with this timestamp into one operation for [`Queue::undo`](crate::Queue::undo). Pass the
    /// [`Vtq::now`](crate::Vtq::now) of the first call. By default, each call is a separate operation.
    pub fn together(mut self, began_at: DateTime<Utc>) -> Self {
        self.undo = Some(Undo::Together(began_at));
        self
    }

    /// Keeps no copies for [`Queue::undo`](crate::Queue::undo), except of messages whose payload is changed.
    pub fn no_undo(mut self) -> Self {
        self.undo = Some(Undo::Never);
        self
    }

    /// Returns the arguments `patch` and `message` of the SQL functions.
    pub(super) fn encode_body(&self) -> Result<(Option<String>, Option<String>)> {
        Ok(match &self.body {
            Some(Body::Patch(value)) => (Some(payload::encode("patch", value)?), None),
            Some(Body::Whole(value)) => (None, Some(payload::encode("message", value)?)),
            None => (None, None),
        })
    }
}

/// The result of retrying one batch of dead letters.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Redriven {
    /// The original ids of the retried messages, in ascending order.
    pub ids: Vec<MessageId>,
    /// The number skipped because another message has their unique key or id. It is counted only if the batch is not
    /// full.
    pub taken: u64,
}

impl FromRow for Redriven {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self { ids: column(row, "msg_ids", what)?, taken: call::count(row, "taken", what)? })
    }
}

impl Merge for Redriven {
    fn merge(&mut self, other: Self) {
        merge_fields!(self, other: ids, taken);
    }
}

impl Batch for Redriven {
    fn used(&self) -> u64 {
        self.ids.used()
    }
}

/// Retrying dead letters.
impl Queue {
    /// Retries one dead letter. It keeps its id, and its attempts are reset. Returns `false` if there is no such dead
    /// letter.
    ///
    /// # SQL
    /// `vtq.redrive`
    pub async fn redrive(&self, id: MessageId, delay: Option<Duration>) -> Result<bool> {
        run!(self.vtq.of_id(id).await?, "retry dead letters of", redrive, &self.name, id, delay)
    }

    /// Retries up to `qty` (1 to 10000) dead letters, oldest first. Returns their number. Repeat the call until it
    /// returns 0.
    ///
    /// # SQL
    /// `vtq.redrive_all`
    pub async fn redrive_all(&self, qty: u16, filter: &RedriveFilter) -> Result<u64> {
        let statement = "SELECT vtq.redrive_all($1, $3, $2)";
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?];
        self.query("retry dead letters of", statement, params).in_turn(qty).await
    }

    /// Like [`redrive_all`](Self::redrive_all), but returns the ids. Pass them to [`outcomes`](Self::outcomes) to track
    /// the retries.
    ///
    /// # SQL
    /// `vtq.redrive_batch`
    pub async fn redrive_batch(&self, qty: u16, filter: &RedriveFilter) -> Result<Vec<MessageId>> {
        let statement = "SELECT vtq.redrive_batch($1, $3, $2)";
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?];
        self.query("retry dead letters of", statement, params).in_turn(qty).await
    }

    /// Retries up to `qty` (1 to 10000) dead letters with changes, oldest first. Repeat the call until it moves none.
    ///
    /// For 24 hours, [`undo`](Self::undo) can restore the messages that are still waiting, and [`kept`](Self::kept) lists
    /// the originals.
    ///
    /// # SQL
    /// `vtq.redrive_with`, `vtq.redrive_from_start`, `vtq.redrive_from_step`, `vtq.redrive_reopening`
    pub async fn redrive_with(
        &self,
        qty: u16,
        filter: &RedriveFilter,
        options: &RedriveOptions,
    ) -> Result<Redriven> {
        let (statement, step) = match &options.restart {
            None => ("SELECT msg_ids, taken FROM vtq.redrive_with($1, $2, $3, $4, $5, $6, $8, $7)", None),
            Some(Restart::FromStart) => {
                ("SELECT msg_ids, taken FROM vtq.redrive_from_start($1, $2, $3, $4, $5, $6, $8, $7)", None)
            }
            Some(Restart::FromStep(name)) => (
                "SELECT msg_ids, taken FROM vtq.redrive_from_step($1, $2, $8, $3, $4, $5, $6, $9, $7)",
                Some(name.as_str()),
            ),
            Some(Restart::Reopen(pattern)) => (
                "SELECT msg_ids, taken FROM vtq.redrive_reopening($1, $2, $8, $3, $4, $5, $6, $9, $7)",
                Some(pattern.as_str()),
            ),
        };
        let (patch, message) = options.encode_body()?;
        let params: Params<'_> = &[
            &self.name.as_str(),
            &filter.encode()?,
            &patch.as_deref().map(Json),
            &message.as_deref().map(Json),
            &options.to.as_ref().map(QueueName::as_str),
            &options.delay.map(Interval),
            &options.undo.unwrap_or(Undo::Alone).act(),
            &step,
        ];
        let params = &params[..params.len() - usize::from(step.is_none())];
        self.query("retry dead letters of", statement, params).in_turn(qty).await
    }

    /// Moves up to `qty` (1 to 10000) dead letters to another queue as new messages, oldest first. Repeat the call until
    /// it moves none.
    ///
    /// The header `vtq_moved_from` identifies the original dead letter.
    ///
    /// # SQL
    /// `vtq.redrive_to`
    pub async fn redrive_to(&self, to: &QueueName, qty: u16, filter: &RedriveFilter) -> Result<MovedReport> {
        let statement = "SELECT moved, taken FROM vtq.redrive_to($1, $2, $4, $3)";
        let params: Params<'_> = &[&self.name.as_str(), &to.as_str(), &filter.encode()?];
        self.query("move dead letters of", statement, params).in_turn(qty).await
    }

    /// Counts the dead letters that cannot be retried because another message has their unique key.
    ///
    /// # SQL
    /// `vtq.redrive_taken`
    pub async fn redrive_taken(&self, filter: &RedriveFilter) -> Result<u64> {
        let statement = "SELECT vtq.redrive_taken($1, $2)";
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?];
        self.query("count key conflicts in", statement, params).on_all().await
    }
}

/// Retries one dead letter.
pub(crate) async fn redrive<C: Caller>(
    client: &C,
    queue: &QueueName,
    id: MessageId,
    delay: Option<Duration>,
) -> Result<bool> {
    let statement = "SELECT vtq.redrive($1, $2, $3)";
    let params: Params<'_> = &[&queue.as_str(), &id, &delay.map(Interval)];
    call::value(client, &format!("retry dead letters of queue `{queue}`"), statement, params).await
}
