//! The reference's tables of send options and filter keys. The database supplies the names, so a missing one fails the test.

use std::collections::BTreeSet;

use super::psql::Session;

/// Each argument of `vtq.send`, its CLI flags and its effect.
const SEND_OPTIONS: &[[&str; 3]] = &[
    ["headers", "`--header`", "Attaches a JSON object. Keys that start with `vtq_` are reserved."],
    ["delay", "`--delay`", "[Delays](enqueueing.md#delay-a-message) the first delivery by a duration."],
    ["visible_at", "`--at`", "Delays the first delivery until a time."],
    ["priority", "`--priority`", "Selects a [priority](enqueueing.md#priorities) that the queue declares."],
    ["max_attempts", "`--max-attempts`", "Overrides the queue's attempt limit."],
    ["policy", "`--backoff`", "Overrides the queue's [backoff or timeout](retries.md)."],
    ["expires_at", "`--expires-at`, `--expires-in`", "Sets a [deadline](retries.md#deadlines) for attempts."],
    ["retry_until", "`--retry-until`, `--retry-for`", "Sets a deadline for retries."],
    ["unique_key", "`--unique-key`", "Prevents [duplicates](keys.md#unique-jobs)."],
    [
        "unique_until",
        "`--unique-until`",
        "Selects [when the key is released](keys.md#when-a-key-is-released).",
    ],
    ["unique_for", "`--unique-for`", "Reserves the key for a duration after a success."],
    ["on_conflict", "`--on-conflict`", "Selects `skip`, `replace` or `error` if the key is in use."],
    ["max_wait", "`--max-wait`", "Limits the total delay of a [debounced](keys.md#debounce) message."],
    ["group_key", "`--group-key`", "Runs the key's messages [in order](keys.md#ordering-with-groups)."],
    [
        "exclusive_key",
        "`--exclusive-key`",
        "Limits the key's [concurrency](keys.md#concurrency-limits-per-key).",
    ],
];

/// Each filter key, its CLI flags and what it matches.
const FILTERS: &[[&str; 3]] = &[
    ["msg_id", "", "One ID, or an array of them"],
    ["batch_id", "`--batch-id`", "The members of a [batch](batches.md)"],
    ["min_attempts", "`--min-attempts`", "At least this many attempts"],
    ["unique_key", "`--unique-key`", "The key"],
    ["group_key", "`--group-key`", "The key"],
    ["exclusive_key", "`--exclusive-key`", "The key. The archive has no exclusive keys."],
    ["error_class", "`--class`", "The latest error since the message was sent or redriven"],
    ["error_code", "`--code`", "The code of that error"],
    [
        "error_contains",
        "`--error`",
        "Text in that error's message, ignoring case and without wildcards. A dead letter keeps 1,000 characters.",
    ],
    ["headers", "`--header`, `--kind`", "Headers that contain this JSON. `--kind` matches `vtq_kind`."],
    ["message", "`--message`", "Payloads that contain this JSON, such as `{\"customer\": 7}`"],
    ["state", "`--state`", "One state, or an array of them. The default is all queued messages."],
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

pub(super) async fn send_options(session: &Session) -> String {
    let sql = "SELECT proargnames[3:] FROM pg_proc WHERE oid = 'vtq.send'::regproc";
    let arguments: Vec<String> = session.client.query_one(sql, &[]).await.unwrap().get(0);
    let listed: Vec<&str> = SEND_OPTIONS.iter().map(|[name, ..]| *name).collect();
    assert_eq!(listed, arguments, "update SEND_OPTIONS in tests/it/docs/arguments.rs");

    let mut text = String::from("| `vtq.send` argument | `vtq send` flag | Effect |\n|---|---|---|");
    for [name, flags, effect] in SEND_OPTIONS {
        text.push_str(&format!("\n| `{name}` | {flags} | {effect} |"));
    }
    text
}

pub(super) async fn filters(session: &Session) -> String {
    let messages = keys_beside(session, "state").await;
    let dead_letters = keys_beside(session, "cause").await;
    let listed: BTreeSet<String> = FILTERS.iter().map(|[key, ..]| (*key).to_owned()).collect();
    assert_eq!(listed, &messages | &dead_letters, "update FILTERS in tests/it/docs/arguments.rs");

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
