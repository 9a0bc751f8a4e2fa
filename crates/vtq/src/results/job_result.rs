//! The state and the result of one message.

use chrono::{DateTime, Utc};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio_postgres::Row;

use crate::error::{Error, ErrorKind, Result, quoted};
use crate::message::{MessageId, payload};
use crate::sql::call::column;
use crate::sql::wire::RawJson;

/// The state and the result of a message.
///
/// `Debug` omits the result and the error, because they may quote the payload.
#[derive(derive_more::Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct JobResult {
    /// The message ID.
    pub msg_id: MessageId,
    /// Whether the message has ended, and how.
    pub state: ResultState,
    /// The handler's result as JSON text, if the message is done and its handler has set one.
    #[debug(skip)]
    pub result: Option<Box<RawValue>>,
    /// Why there is no result, unless the message is pending or done. For a dead letter, it includes the handler's error.
    #[debug(skip)]
    pub error: Option<String>,
    /// The class of the last error of a [`Dead`](ResultState::Dead) message. Like the next two fields, it is `None` if
    /// the role may not read the message's attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_class: Option<String>,
    /// The [code](crate::Failure::code) of that error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_code: Option<String>,
    /// The message of that error, as the handler has given it.
    #[debug(skip)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_message: Option<String>,
    /// When the message ended, by the database's clock.
    pub ended_at: Option<DateTime<Utc>>,
}

/// Whether a message has ended, and how. A redrive or an undo makes a message pending again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
#[serde(into = "&'static str")]
#[non_exhaustive]
pub enum ResultState {
    /// The message is queued: it is waiting, running, or due to be retried.
    Pending,
    /// The message was acknowledged.
    Done,
    /// The message was dead-lettered.
    Dead,
    /// The message was cancelled.
    Cancelled,
    /// The message was purged from its queue.
    Purged,
    /// A newer message with the same unique key superseded it.
    Superseded,
    /// The message was moved to another queue, where it has a new ID.
    Moved,
    /// The message was acknowledged, but its result was too large or could not be stored as `jsonb`.
    InvalidResult,
    /// The message does not exist, no result was requested for it, or its result has expired.
    Unknown,
}

impl ResultState {
    /// Returns the state's name in SQL and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Done => "done",
            Self::Dead => "dead",
            Self::Cancelled => "cancelled",
            Self::Purged => "purged",
            Self::Superseded => "superseded",
            Self::Moved => "moved",
            Self::InvalidResult => "invalid_result",
            Self::Unknown => "unknown",
        }
    }

    fn of(name: &str) -> Self {
        use ResultState::{Cancelled, Dead, Done, InvalidResult, Moved, Pending, Purged, Superseded};
        let known = [Pending, Done, Dead, Cancelled, Purged, Superseded, Moved, InvalidResult];
        known.into_iter().find(|state| state.as_str() == name).unwrap_or(Self::Unknown)
    }
}

impl From<ResultState> for &'static str {
    fn from(state: ResultState) -> Self {
        state.as_str()
    }
}

impl JobResult {
    /// Deserializes the result. A message that is done without one has the result `null`.
    ///
    /// # Errors
    /// [`ErrorKind::Timeout`] if the message is pending, [`ErrorKind::Refused`] if it has ended but is not done, and
    /// [`ErrorKind::InvalidPayload`] if the result does not match the type. The error for a dead letter names the class and
    /// the code of its last error, and has its [message](Error::job_message).
    pub fn value<T: DeserializeOwned>(&self) -> Result<T> {
        let id = self.msg_id;
        match self.state {
            ResultState::Done => payload::decode(self.result.as_deref().map_or("null", RawValue::get))
                .map_err(|reason| {
                    Error::payload(format!("the result of message {id} cannot be decoded: {reason}"))
                }),
            ResultState::Pending => {
                Err(Error::new(ErrorKind::Timeout, format!("message {id} has no result yet: it is pending")))
            }
            state => {
                let named = [("class", &self.error_class), ("code", &self.error_code)];
                let details: String = named
                    .into_iter()
                    .filter_map(|(name, value)| Some(format!(", error {name} {}", quoted(value.as_ref()?))))
                    .collect();
                let text = format!("message {id} has no result: its state is {}{details}", state.as_str());
                Err(Error::new(ErrorKind::Refused, text).with_job_message(self.error_message.clone()))
            }
        }
    }

    pub(super) fn from_rows(rows: &[Row], what: &str) -> Result<Vec<Self>> {
        rows.iter().map(|row| Self::from_row(row, what)).collect()
    }

    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self {
            msg_id: column(row, "msg_id", what)?,
            state: ResultState::of(&column::<String>(row, "state", what)?),
            result: column::<Option<RawJson>>(row, "result", what)?.map(|json| json.0),
            error: column(row, "error", what)?,
            error_class: None,
            error_code: None,
            error_message: None,
            ended_at: column(row, "ended_at", what)?,
        })
    }
}
