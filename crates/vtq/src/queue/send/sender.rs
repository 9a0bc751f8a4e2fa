//! Sends for a token of the HTTP API, which may read the results of its own messages.

use super::description::Described;
use super::{Outgoing, SendOptions, SendReport, report, spread, with_index};
use crate::client::Vtq;
use crate::error::{Error, Result};
use crate::message::MessageId;
use crate::queue::Queue;
use crate::sql::call;
use crate::sql::param::Params;
use crate::sql::wire::Json;

impl Queue {
    /// Like [`send_batch_report`](Self::send_batch_report), but records `sender` with the results. For `vtq-web`.
    #[doc(hidden)]
    pub async fn send_as(
        &self,
        messages: &[Outgoing],
        options: &SendOptions,
        sender: &str,
    ) -> Result<Vec<SendReport>> {
        let what = &format!("send to queue `{}`", self.name);
        let statement = "SELECT msg_id, outcome FROM vtq._enqueue_as($1, $2, $3)";
        let described = Described::new(&self.name, messages, options)?;
        let [part] = described.parts.as_slice() else {
            return Err(Error::invalid("the messages are too large for one send"));
        };
        let params: Params<'_> = &[&Json(part.as_str()), &Json(described.defaults.as_str()), &sender];
        let send = |shard: Vtq| async move {
            let client = shard.client().await?;
            let rows = client.bounded(what, call::rows(&*client, what, statement, params)).await;
            rows.map_err(|error| with_index(messages, error))
        };
        let rows = spread::to_one_shard(&self.vtq, messages, options, send).await?;
        rows.iter().map(|row| report(row, what)).collect()
    }

    /// Returns whether `sender` has sent this message, and its result is still kept. For `vtq-web`.
    #[doc(hidden)]
    pub async fn is_sender(&self, id: MessageId, sender: &str) -> Result<bool> {
        let what = &format!("look up results in queue `{}`", self.name);
        let statement = "SELECT vtq._is_sender($1, $2, $3)";
        let params: Params<'_> = &[&self.name.as_str(), &id, &sender];
        let shard = self.vtq.of_id(id).await?;
        let client = shard.client().await?;
        client.bounded(what, call::value(&*client, what, statement, params)).await
    }
}
