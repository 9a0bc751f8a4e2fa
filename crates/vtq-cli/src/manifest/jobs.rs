//! Checks the default options of an application's jobs, so that a migration fails instead of the first send.

use anyhow::{Context, bail};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio_postgres::types::Type;
use vtq::Vtq;

/// A send without messages checks its options, and writes nothing. The duration of `keep_result` is checked only by the
/// request for a result, which has no effect for an ID that does not exist.
const CHECK: &str = "
    SELECT (SELECT count(*) FROM vtq.enqueue('[]', $1)),
        CASE WHEN jsonb_typeof($1 -> 'keep_result') = 'number' THEN
            vtq.request_result($1 ->> 'queue', 0, make_interval(secs => ($1 -> 'keep_result')::float8))
        END";
/// The class of SQLSTATEs for invalid values.
const DATA_EXCEPTION: &str = "22";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JobEntry {
    queue: String,
    kind: String,
    /// Keys of `vtq.enqueue`.
    options: Map<String, Value>,
}

/// Fails for the first job whose options `vtq.enqueue` rejects. The queues must exist.
pub(super) async fn check(jobs: &[JobEntry], vtq: &Vtq) -> anyhow::Result<()> {
    // The queues of a pattern can have different options, and may not exist yet.
    let mut jobs = jobs.iter().filter(|job| !job.queue.contains('*')).peekable();
    let Some(shard) = jobs.peek().and(vtq.shards().first()) else { return Ok(()) };
    let (client, _notifications) = shard.dedicated().await?.spawn();
    for JobEntry { queue, kind, options } in jobs {
        let mut description = options.clone();
        // These are valid or not depending on the time of the send.
        description.retain(|key, _| !matches!(key.as_str(), "visible_at" | "expires_at" | "retry_until"));
        description.insert("queue".to_owned(), queue.as_str().into());
        let Err(error) = client.query_typed(CHECK, &[(&Value::Object(description), Type::JSONB)]).await
        else {
            continue;
        };
        // Any other error of the server is not about the options: the role may not be allowed to send, for example.
        let error = error.as_db_error().context("cannot check the jobs' options: the connection was lost")?;
        if error.code().code().starts_with(DATA_EXCEPTION) {
            bail!("job `{kind}` in queue `{queue}` cannot be enqueued: {}", error.message());
        }
    }
    Ok(())
}
