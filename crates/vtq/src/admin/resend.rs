//! Sends archived messages again.

use serde::Serialize;
use tokio_postgres::Row;

use crate::admin::query::FromRow;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
use crate::sql::call::column;
use crate::sql::param::Params;

/// The outcome of [`Queue::resend`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", content = "new_msg_id", rename_all = "lowercase")]
#[non_exhaustive]
pub enum Resent {
    /// It was sent as a new message with this id.
    Sent(MessageId),
    /// It was not sent, because another message has its unique key.
    Skipped,
    /// It is not in the archive.
    Missing,
}

impl FromRow for Resent {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        let outcome: String = column(row, "outcome", what)?;
        Ok(match outcome.as_str() {
            "sent" => Self::Sent(column(row, "new_msg_id", what)?),
            "skipped" => Self::Skipped,
            _ => Self::Missing,
        })
    }
}

impl Queue {
    /// Sends an archived message again, as a new message with the header `vtq_resent_from`. The archive does not change.
    ///
    /// The new message has the original's payload, headers, priority, keys and retry settings.
    ///
    /// # SQL
    /// `vtq.resend`
    pub async fn resend(&self, id: MessageId) -> Result<Resent> {
        let statement = "SELECT new_msg_id, outcome FROM vtq.resend($1, ARRAY[$2::bigint])";
        let params: Params<'_> = &[&self.name.as_str(), &id];
        self.query("resend a message of", statement, params).on_shard_of(id).await
    }
}
