//! The reference's table of filter keys. The database supplies the names, so a missing one fails the test.

use std::collections::BTreeSet;

use super::psql::Session;

/// Each filter key, its CLI flags and what it matches.
const FILTERS: &[[&str; 3]] = &[
    ["msg_id", "", "One ID, or an array of them"],
    ["batch_id", "`--batch-id`", "The members of a [batch](batches.md)"],
    ["min_attempts", "`--min-attempts`", "At least this many attempts"],
    ["unique_key", "`--unique-key`", "The key"],
    ["group_key", "`--group-key`", "The key"],
    ["exclusive_key", "`--exclusive-key`", "The key"],
    ["error_class", "`--class`", "The latest error since the message was sent or redriven"],
    ["error_code", "`--code`", "The code of that error"],
    [
        "error_contains",
        "`--error`",
        "Text in that error's message, ignoring case and without wildcards. A dead letter keeps 1,000 characters.",
    ],
    ["headers", "`--header`, `--kind`", "Headers that contain this JSON. `--kind` matches `vtq_kind`."],
    ["message", "`--message`", "Payloads that contain this JSON, such as `{\"customer\": 7}`"],
    [
        "search",
        "`--search`",
        "A value in the payload, headers, keys, ID or last error, as [`vtq search`](monitoring.md#search-all-queues-for-a-value) finds it",
    ],
    ["state", "`--state`", "One state, or an array of them. The default is all queued messages."],
    ["wait_reason", "`--wait-reason`", "A [wait reason](monitoring.md#why-a-job-is-not-running)"],
    ["step", "`--step`", "Jobs that are suspended on the step with this name"],
    ["is_due", "", "Messages that are due, or with `false`, not yet due"],
    ["sent_before", "`--older-than`", "The send time. The key takes a timestamp, and the flag a duration."],
    ["sent_after", "`--newer-than`", "The send time"],
    ["cause", "`--cause`", "The ID of a [cause](dead-letters.md#find-out-why-messages-failed)"],
    ["reason", "`--reason`", "A [reason](dead-letters.md#reasons)"],
    [
        "dead_before",
        "`--older-than`",
        "The dead-letter time. The key takes a timestamp, and the flag a duration.",
    ],
    ["dead_after", "`--newer-than`", "The dead-letter time"],
];

pub(super) async fn table(session: &Session) -> String {
    let messages = keys_beside(session, "state").await;
    let dead_letters = keys_beside(session, "cause").await;
    let listed: BTreeSet<String> = FILTERS.iter().map(|[key, ..]| (*key).to_owned()).collect();
    assert_eq!(listed, &messages | &dead_letters, "update FILTERS in tests/it/docs/filters.rs");

    let mut text = String::from("| Key | CLI flag | Applies to | Matches |\n|---|---|---|---|");
    for [key, flags, matches] in FILTERS {
        let scope = match (messages.contains(*key), dead_letters.contains(*key)) {
            (true, true) => "Both",
            (true, false) => "Messages",
            (false, _) => "Dead letters",
        };
        text.push_str(&format!("\n| `{key}` | {flags} | {scope} | {matches} |"));
    }
    text
}

/// Returns the valid keys of the filter that has `key`, from the function that validates that filter.
async fn keys_beside(session: &Session, key: &str) -> BTreeSet<String> {
    let sql = r"
        SELECT keys
        FROM pg_proc AS p, CAST(substring(p.prosrc, 'keys CONSTANT text\[\] := ''([^'']*)''') AS text[]) AS keys
        WHERE p.pronamespace = 'vtq'::regnamespace AND p.prosrc LIKE '%vtq._check_filter(%' AND $1 = ANY (keys)";
    session.client.query_one(sql, &[&key]).await.unwrap().get::<_, Vec<String>>(0).into_iter().collect()
}
