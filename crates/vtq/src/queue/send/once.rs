//! Sends for the `Idempotency-Key` of the HTTP API.

use super::description::Described;
use super::{Outgoing, SendOptions, SendReport, report, spread, with_index};
use crate::client::Vtq;
use crate::error::{Error, Result};
use crate::queue::Queue;
use crate::sql;
use crate::sql::call;
use crate::sql::param::Params;
use crate::sql::wire::Json;

impl Queue {
    /// Like [`send_batch_report`](Self::send_batch_report), for messages that all have unique keys. Returns `None` and
    /// sends nothing if a request with another `digest` has those keys. For `vtq-web`.
    #[doc(hidden)]
    pub async fn send_once(
        &self,
        messages: &[Outgoing],
        options: &SendOptions,
        digest: &str,
    ) -> Result<Option<Vec<SendReport>>> {
        let what = &format!("send to queue `{}`", self.name);
        let described = Described::new(&self.name, messages, options)?;
        let [part] = described.parts.as_slice() else {
            return Err(Error::invalid("the messages are too large for one idempotent send"));
        };
        let params: Params<'_> = &[&Json(part.as_str()), &Json(described.defaults.as_str()), &digest];
        let send = |shard: Vtq| async move {
            let client = shard.client().await?;
            let rows = client.bounded(what, call::rows(&*client, what, sql::ENQUEUE_ONCE, params)).await;
            rows.map_err(|error| with_index(messages, error))
        };
        let rows = spread::to_one_shard(&self.vtq, messages, options, send).await?;
        (!rows.is_empty()).then(|| rows.iter().map(|row| report(row, what)).collect()).transpose()
    }
}
