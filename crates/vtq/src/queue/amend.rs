//! Redrives dead letters with changes, and shows the copies kept of the originals.

use std::time::Duration;

use chrono::{DateTime, Utc};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::Result;
use crate::message::{MessageId, payload};
use crate::name::QueueName;
use crate::queue::filter::RedriveFilter;
use crate::queue::undo::Undo;
use crate::sql::call::{self, Caller, column};
use crate::sql::param::Params;
use crate::sql::wire::{Interval, Json, RawJson};

/// What changes about dead letters that go back. Default: nothing, they go back into their queue as they are, at once.
#[derive(derive_more::Debug, Clone, Default)]
#[non_exhaustive]
pub struct RedriveOptions {
    #[debug(skip)]
    body: Option<Body>,
    to: Option<QueueName>,
    delay: Option<Duration>,
    #[debug(skip)]
    undo: Option<Undo>,
}

#[derive(Clone)]
enum Body {
    Patch(Value),
    Whole(Value),
}

impl RedriveOptions {
    /// Starts with no change.
    pub fn new() -> Self {
        Self::default()
    }

    /// Changes the body by a JSON merge patch (RFC 7396): the keys that it names are replaced, those that are null there go.
    pub fn patch(mut self, patch: impl Into<Value>) -> Self {
        self.body = Some(Body::Patch(patch.into()));
        self
    }

    /// Puts this body in place of the old one.
    pub fn message(mut self, message: impl Into<Value>) -> Self {
        self.body = Some(Body::Whole(message.into()));
        self
    }

    /// Sends them into another queue, as new messages of it.
    pub fn to(mut self, queue: QueueName) -> Self {
        self.to = Some(queue);
        self
    }

    /// Holds them back for this long first. Not together with [`to`](Self::to).
    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay = Some(delay);
        self
    }

    /// Makes all calls with this instant one act for [`Queue::undo`](crate::Queue::undo): when the first of them began, by
    /// [`Vtq::now`](crate::Vtq::now). Default: each call is one.
    pub fn together(mut self, began_at: DateTime<Utc>) -> Self {
        self.undo = Some(Undo::Together(began_at));
        self
    }

    /// Keeps no copy for [`Queue::undo`](crate::Queue::undo). Those that get another body are kept all the same.
    pub fn no_undo(mut self) -> Self {
        self.undo = Some(Undo::Never);
        self
    }
}

/// What became of one batch of dead letters that were to go back.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Redriven {
    /// Those that went, by the ids that they had, in ascending order.
    pub ids: Vec<MessageId>,
    /// How many stay, since another message has their unique key or id. Only a batch that is not full counts them.
    pub taken: u64,
}

/// A message as it was before an act removed or changed it.
#[derive(derive_more::Debug, Clone)]
#[non_exhaustive]
pub struct KeptMessage {
    /// The message.
    pub id: MessageId,
    /// Its headers, as JSON text.
    #[debug(skip)]
    pub headers: Option<Box<RawValue>>,
    /// Its body, as JSON text.
    #[debug(skip)]
    pub body: Box<RawValue>,
}

/// Sends one batch of dead letters back with a change.
pub(crate) async fn redrive_with<C: Caller>(
    client: &C,
    queue: &QueueName,
    qty: u16,
    filter: &RedriveFilter,
    options: &RedriveOptions,
) -> Result<Redriven> {
    let (mut patch, mut message) = (None, None);
    match &options.body {
        Some(Body::Patch(value)) => patch = Some(payload::encode("patch", value)?),
        Some(Body::Whole(value)) => message = Some(payload::encode("message", value)?),
        None => {}
    }
    let act = options.undo.unwrap_or(Undo::Alone).act();
    let params: Params<'_> = &[
        &queue.as_str(),
        &filter.encode()?,
        &patch.as_deref().map(Json),
        &message.as_deref().map(Json),
        &options.to.as_ref().map(QueueName::as_str),
        &options.delay.map(Interval),
        &i32::from(qty),
        &act,
    ];
    let what = format!("redrive in queue `{queue}`");
    let row = call::row(client, &what, crate::sql::REDRIVE_WITH, params).await?;
    Ok(Redriven { ids: column(&row, "msg_ids", &what)?, taken: call::count(&row, "taken", &what)? })
}

/// Shows the messages of an act as they were, a page at a time.
pub(crate) async fn kept<C: Caller>(
    client: &C,
    queue: &QueueName,
    act: i64,
    qty: u16,
    after: Option<MessageId>,
) -> Result<Vec<KeptMessage>> {
    let params: Params<'_> = &[&queue.as_str(), &act, &i32::from(qty), &after];
    let what = format!("show what was removed from queue `{queue}`");
    let rows = call::rows(client, &what, crate::sql::KEPT, params).await?;
    let message = |row| {
        Ok(KeptMessage {
            id: column(row, "msg_id", &what)?,
            headers: column::<Option<RawJson>>(row, "headers", &what)?.map(|json| json.0),
            body: column::<RawJson>(row, "message", &what)?.0,
        })
    };
    rows.iter().map(message).collect()
}
