//! Detects changes of many messages with one statement, for requests that wait for a change.

use std::collections::HashMap;

use tokio_postgres::Row;

use crate::admin::query::FromRow;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
use crate::shards::key::of_id;
use crate::shards::merge::listed;
use crate::sql::call::column;
use crate::sql::param::Params;

struct MessageText {
    id: MessageId,
    text: String,
}

impl FromRow for MessageText {
    fn from_row(row: &Row, what: &str) -> Result<Self> {
        Ok(Self { id: column(row, 0, what)?, text: column(row, 1, what)? })
    }
}

listed!(MessageText: |row| row.id);

impl Queue {
    /// Returns a text for each of these messages that is queued or dead. It changes with the message's state, delivery,
    /// due time or progress.
    #[doc(hidden)]
    pub async fn fingerprints(&self, ids: &[MessageId]) -> Result<HashMap<MessageId, String>> {
        // The name is validated, so it contains no quote.
        let name = self.name.as_str();
        // The wait reason covers changes that write no row, such as the end of a delay. The reasons that hold back a
        // whole queue can alternate constantly, while the message stays ready.
        let statement = format!(
            r#"
            SELECT m.msg_id, concat_ws(
                ' ', m.read_ct, m.ready_at, m.arrives_at, m.vt, m.progress ->> 'reported_at',
                CASE WHEN w.wait_reason IN ('paused', 'max_in_flight', 'rate', 'breaker_open') THEN 'worker' ELSE w.wait_reason END
            )
            FROM vtq.wait_reasons($1, $2) AS w
            JOIN vtq."{name}" AS m ON m.msg_id = w.msg_id
            WHERE m.msg_id = ANY ($2)
            UNION ALL
            SELECT d.msg_id, d.dead_lettered_at::text
            FROM vtq."{name}_dlq" AS d
            WHERE d.msg_id = ANY ($2)"#
        );
        let rows: Vec<MessageText> =
            self.query("check messages of", &statement, &[&name, &ids]).on_available().await?;
        Ok(rows.into_iter().map(|row| (row.id, row.text)).collect())
    }

    /// Returns the result of [`explain`](Self::explain) for each of these messages, with one statement for each shard.
    #[doc(hidden)]
    pub async fn explanations(&self, ids: &[MessageId]) -> Result<HashMap<MessageId, String>> {
        let statement = "SELECT msg_id, explanation::text FROM vtq._explain_many($1, $2)";
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids.dedup();
        let shard_ct = self.vtq.shards().len();
        let mut found = HashMap::new();
        for ids in ids.chunk_by(|one, next| of_id(*one, shard_ct) == of_id(*next, shard_ct)) {
            let params: Params<'_> = &[&self.name.as_str(), &ids];
            let rows: Vec<MessageText> =
                self.query("explain messages of", statement, params).on_shard_of(ids[0]).await?;
            found.extend(rows.into_iter().map(|row| (row.id, row.text)));
        }
        Ok(found)
    }
}
