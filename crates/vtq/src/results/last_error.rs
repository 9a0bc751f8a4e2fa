//! Adds the handler's error to the results of dead letters.

use std::collections::HashMap;

use super::job_result::{JobResult, ResultState};
use crate::client::Vtq;
use crate::error::Result;
use crate::message::MessageId;
use crate::name::QueueName;
use crate::sql::call::column;

/// `docs/internals/results.md` explains this statement.
const LAST_ERRORS: &str = "
    SELECT r.msg_id, e.error_class, e.error_code, e.error_message
    FROM vtq._current_name($1) AS q (name), unnest($2::bigint[], $3::text[]) AS r (msg_id, error), LATERAL (
        SELECT a.* FROM vtq.attempts(q.name, r.msg_id) AS a
        WHERE has_table_privilege(to_regclass('vtq.' || quote_ident(q.name || '_attempts')), 'SELECT')
            AND coalesce(a.error_class, a.error_code, a.error_message) IS NOT NULL
            AND strpos(r.error, left(coalesce(a.error_message, ''), 100)) > 0
        ORDER BY a.read_ct DESC
        LIMIT 1
    ) AS e";

/// Runs no statement unless one of the results, which must all belong to this shard, is dead.
pub(super) async fn add(shard: &Vtq, queue: &QueueName, results: &mut [JobResult], what: &str) -> Result<()> {
    let dead = results.iter_mut().filter(|result| result.state == ResultState::Dead);
    let mut dead: HashMap<MessageId, &mut JobResult> = dead.map(|result| (result.msg_id, result)).collect();
    if dead.is_empty() {
        return Ok(());
    }
    let (ids, errors): (Vec<_>, Vec<_>) = dead.iter().map(|(id, result)| (*id, result.error.clone())).unzip();
    for row in shard.rows(what, LAST_ERRORS, &[&queue.as_str(), &ids, &errors]).await? {
        if let Some(result) = dead.get_mut(&column::<MessageId>(&row, "msg_id", what)?) {
            result.error_class = column(&row, "error_class", what)?;
            result.error_code = column(&row, "error_code", what)?;
            result.error_message = column(&row, "error_message", what)?;
        }
    }
    Ok(())
}
