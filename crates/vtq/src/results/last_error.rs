//! Adds the handler's error to the results of dead letters.

use std::collections::HashMap;

use super::job_result::{JobResult, ResultState};
use crate::client::Vtq;
use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::sql::call::column;

const LAST_ERRORS: &str = "
    SELECT i.msg_id, e.error_class, e.error_code, e.error_message
    FROM unnest($2::bigint[]) AS i (msg_id),
        jsonb_to_record(vtq._error_of_result($1, i.msg_id)) AS e (error_class text, error_code text, error_message text)";

/// Runs no statement unless one of the results, which must all belong to this shard, is dead.
pub(super) async fn add(shard: &Vtq, queue: &QueueName, results: &mut [JobResult], what: &str) -> Result<()> {
    let dead = results.iter_mut().filter(|result| result.state == ResultState::Dead);
    let mut dead: HashMap<MessageId, &mut JobResult> = dead.map(|result| (result.msg_id, result)).collect();
    if dead.is_empty() {
        return Ok(());
    }
    let ids: Vec<MessageId> = dead.keys().copied().collect();
    for row in shard.rows(what, LAST_ERRORS, &[&queue.as_str(), &ids]).await? {
        if let Some(result) = dead.get_mut(&column::<MessageId>(&row, "msg_id", what)?) {
            result.error_class = column(&row, "error_class", what)?;
            result.error_code = column(&row, "error_code", what)?;
            result.error_message = column(&row, "error_message", what)?;
        }
    }
    Ok(())
}
