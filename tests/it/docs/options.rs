//! The reference's table of queue options. The database supplies the names and the defaults.

use std::collections::BTreeMap;

use super::psql::Session;

/// Each option's name, allowed values and meaning. An option that is missing here fails the test.
const OPTIONS: &[[&str; 3]] = &[
    [
        "visibility_timeout",
        "1 ms to 12 h",
        "How long a read leases a message, unless the read specifies a duration.",
    ],
    ["max_attempts", "1 to 32,767", "The number of attempts, including the first."],
    [
        "backoff",
        "see [Retries](retries.md#configure-the-backoff)",
        "The delay before a retry, with durations in seconds.",
    ],
    ["timeout", "1 ms to 365 days, or null", "How long an attempt may run before its worker cancels it."],
    [
        "circuit_breaker",
        "boolean",
        "Whether workers use the [circuit breaker](retries.md#circuit-breaker) for this queue.",
    ],
    [
        "priorities",
        "1 to 16 distinct smallints, or a range of up to 256",
        "The priority levels, most urgent first.",
    ],
    [
        "aging",
        "1 ms to 36,500 days, or null",
        "How long a message may be ready before it overtakes higher priorities.",
    ],
    [
        "exclusive_limit",
        "1 to 10,000",
        "The [concurrency](keys.md#concurrency-limits-per-key) of each exclusive key.",
    ],
    [
        "group_on_dead",
        "`continue`, `pause`",
        "Whether a dead letter blocks its [group](keys.md#ordering-with-groups).",
    ],
    ["max_in_flight", "1 to 1,000,000, or null", "The number of messages in flight across all workers."],
    [
        "rate",
        "`limit` of 1 to 1,000,000 and `interval` of 1 ms to 365 days, or null",
        "The queue's [rate limit](keys.md#rate-limits).",
    ],
    ["key_rate", "as for `rate`", "The rate limit of each group or exclusive key."],
    ["on_ack", "`archive`, `delete`", "Whether completed messages are archived."],
    [
        "on_dead",
        "a queue name, an object with `queue`, `every` and `chat`, or null",
        "The queue that receives notifications about [dead letters](dead-letters.md#alerts-for-dead-letters).",
    ],
    ["on_redrive", "as for `on_dead`", "The queue that receives notifications about retried dead letters."],
    [
        "max_unstarted",
        "1 to 32,767",
        "How many deliveries in a row may be lost before their handler starts. The last one dead-letters the message. They also count toward `max_attempts`.",
    ],
    [
        "archive_retention",
        "1 s to 36,500 days, or null",
        "How long completed messages are [kept](backups.md#maintenance).",
    ],
    [
        "attempts_retention",
        "1 s to 36,500 days, or null",
        "How long the attempts of finished messages are kept.",
    ],
    ["dlq_retention", "1 s to 36,500 days, or null", "How long dead letters are kept."],
    [
        "auto_ddl",
        "boolean",
        "Whether maintenance may run [DDL](backups.md#logical-replication-and-bluegreen-deployments).",
    ],
    ["compaction", "boolean", "Enables [compaction](backups.md#compaction), which puts backups at risk."],
    [
        "unlogged",
        "boolean, fixed at creation",
        "Writes no WAL for queued messages. A server crash or a failover empties the queue.",
    ],
];

pub(super) async fn table(session: &Session) -> String {
    let rows = session.client.query("SELECT option, value::text FROM vtq.defaults()", &[]).await.unwrap();
    let mut defaults: BTreeMap<String, String> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
    let mut text = String::from("| Option | Default | Values | Meaning |\n|---|---|---|---|");
    for [name, values, meaning] in OPTIONS {
        let default = defaults.remove(*name).unwrap_or_else(|| panic!("queue option {name} does not exist"));
        text.push_str(&format!("\n| `{name}` | `{default}` | {values} | {meaning} |"));
    }
    assert!(defaults.is_empty(), "queue options missing from tests/it/docs/options.rs: {defaults:?}");
    text
}
