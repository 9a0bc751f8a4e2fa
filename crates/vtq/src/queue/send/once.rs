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
    /// Like [`send_batch_report`](Self::send_batch_report), unless `sender` has used `key` before. A repetition returns
    /// the first IDs. Returns `None` and sends nothing if that request had another `digest`. For `vtq-web`.
    #[doc(hidden)]
    pub async fn send_idempotently(
        &self,
        messages: &[Outgoing],
        options: &SendOptions,
        (sender, key): (&str, &str),
        digest: &str,
    ) -> Result<Option<Vec<SendReport>>> {
        let what = &format!("send to queue `{}`", self.name);
        let described = Described::new(&self.name, messages, options)?;
        let [part] = described.parts.as_slice() else {
            return Err(Error::invalid("the messages are too large for one idempotent send"));
        };
        let message_key = messages.iter().find_map(|message| spread::key_of(message, options));
        let shard_key = message_key.unwrap_or(key);
        let params: Params<'_> =
            &[&Json(part.as_str()), &Json(described.defaults.as_str()), &sender, &key, &digest, &shard_key];
        let send = |shard: Vtq| async move {
            let client = shard.client().await?;
            let rows = client.bounded(what, call::rows(&*client, what, sql::ENQUEUE_ONCE, params)).await;
            rows.map_err(|error| with_index(messages, error))
        };
        // A repetition must reach the shard of the first request.
        let rows = if message_key.is_none() && options.batch_id.is_none() {
            send(self.vtq.shard_for(Some(key)).await?).await?
        } else {
            spread::to_one_shard(&self.vtq, messages, options, send).await?
        };
        (!rows.is_empty()).then(|| rows.iter().map(|row| report(row, what)).collect()).transpose()
    }
}
