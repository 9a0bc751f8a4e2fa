//! Erases completed messages.

use crate::admin::bulk::BatchReport;
use crate::admin::filter::MessageFilter;
use crate::error::Result;
use crate::message::MessageId;
use crate::queue::Queue;
use crate::sql::param::Params;

/// Erasing completed messages.
impl Queue {
    /// Permanently deletes up to `qty` (1 to 10000) matching archived messages, with their results, attempts and steps.
    /// Call it in a loop, like [`cancel_all`](Self::cancel_all).
    ///
    /// # SQL
    /// `vtq.archive_purge`
    pub async fn archive_purge(
        &self,
        filter: &MessageFilter,
        qty: u16,
        after: Option<MessageId>,
    ) -> Result<BatchReport> {
        let statement = "\
            SELECT purged AS done, 0::bigint AS locked, 0::bigint AS in_flight, 0::bigint AS taken, last_msg_id \
            FROM vtq.archive_purge($1, $2, $4, $3)";
        let params: Params<'_> = &[&self.name.as_str(), &filter.encode()?, &after];
        self.query("purge the archive of", statement, params).in_turn(qty).await
    }
}
