//! The keys of a message description. The database supplies the list, and every interface must have each key.

use std::fs;

use super::psql::Session;

/// Each key, its flags in `vtq send`, and its effect.
const KEYS: &[[&str; 3]] = &[
    ["queue", "", "Names the queue. It is required."],
    ["payload", "", "Is any JSON value, including null. It is required."],
    [
        "kind",
        "`--kind`",
        "Sets the [job kind](enqueueing.md#job-kinds), which is stored in the header `vtq_kind`.",
    ],
    ["headers", "`--header`", "Attaches a JSON object. Keys that start with `vtq_` are reserved."],
    ["delay", "`--delay`", "[Delays](enqueueing.md#delay-a-message) the first delivery by a duration."],
    ["visible_at", "`--at`", "Delays the first delivery until a time."],
    ["priority", "`--priority`", "Selects a [priority](enqueueing.md#priorities) that the queue declares."],
    ["max_attempts", "`--max-attempts`", "Overrides the queue's attempt limit."],
    ["backoff", "`--backoff`", "Overrides the queue's [backoff](retries.md)."],
    ["timeout", "`--timeout`", "Overrides the queue's limit for one attempt. `\"none\"` removes the limit."],
    ["expires_at", "`--expires-at`, `--expires-in`", "Sets a [deadline](retries.md#deadlines) for attempts."],
    ["retry_until", "`--retry-until`, `--retry-for`", "Sets a deadline for retries."],
    ["unique_key", "`--unique-key`", "Prevents [duplicates](keys.md#unique-jobs)."],
    [
        "unique_scope",
        "`--unique-scope`",
        "With `queue`, the key applies to [every kind](keys.md#unique-jobs).",
    ],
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
    [
        "batch_id",
        "`--batch-id`",
        "Adds the message to a [batch](batches.md), through the header `vtq_batch_id`.",
    ],
    ["keep_result", "`--keep-result`", "Stores the [result](results.md) for a duration. `true` is one day."],
];

/// A way to send other than `vtq.enqueue`. Each takes the queue and the payload as arguments.
struct Interface {
    /// Each source file, with the text at which its declarations of the options begin.
    sources: &'static [(&'static str, &'static str)],
    /// Returns the texts that can declare a key.
    declarations: fn(&str) -> Vec<String>,
    /// The keys that it lacks.
    exceptions: &'static [&'static str],
}

const INTERFACES: &[Interface] = &[
    // In the libraries, a job has a kind.
    Interface {
        sources: &[("clients/python/src/vtq/_options.py", "class SendOptions")],
        declarations: |key| vec![format!("\n    {key}: ")],
        exceptions: &["kind"],
    },
    Interface {
        sources: &[("clients/typescript/src/options.ts", "export interface SendOptions")],
        declarations: |key| vec![format!("\n  {}?: ", camel_case(key))],
        exceptions: &["kind"],
    },
    Interface {
        sources: &[("crates/vtq/src/queue/send/options.rs", "impl SendOptions")],
        declarations: |key| vec![format!("pub fn {key}(")],
        exceptions: &["kind"],
    },
    Interface {
        sources: &[
            ("crates/vtq-web/src/api/send.rs", "struct SendRequest"),
            ("crates/vtq-web/src/api/send/options.rs", "struct SendOptions"),
        ],
        declarations: |key| vec![format!(" {key}: "), format!(" {key}_seconds: ")],
        exceptions: &[],
    },
    Interface {
        sources: &[
            ("crates/vtq-cli/src/args/send.rs", "struct SendArgs"),
            ("crates/vtq-cli/src/args/send.rs", "struct KeyArgs"),
            ("crates/vtq-cli/src/args/send.rs", "struct OptionArgs"),
        ],
        declarations: |key| {
            let flags =
                KEYS.iter().filter(|[name, ..]| *name == key).flat_map(|[_, flags, _]| flags.split(", "));
            let names = flags.filter_map(|flag| flag.trim_matches('`').strip_prefix("--")).chain([key]);
            names.map(|name| format!(" {}: ", name.replace('-', "_"))).collect()
        },
        exceptions: &[],
    },
];

fn camel_case(key: &str) -> String {
    let mut words = key.split('_');
    let first = words.next().unwrap().to_owned();
    words.fold(first, |name, word| name + &word[..1].to_uppercase() + &word[1..])
}

/// Returns the block that begins with `start`. It ends at a closing brace or after two empty lines.
fn block(file: &str, start: &str) -> String {
    let text = fs::read_to_string(format!("{}/../{file}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("{file} lacks `{start}`"));
    rest.split("\n}").flat_map(|part| part.split("\n\n\n")).next().unwrap().to_owned()
}

#[test]
fn every_interface_has_every_key_except_its_exceptions() {
    for Interface { sources, declarations, exceptions } in INTERFACES {
        let source: String = sources.iter().map(|(file, start)| block(file, start)).collect();
        let options = KEYS.iter().map(|[key, ..]| *key).filter(|key| !["queue", "payload"].contains(key));

        let missing: Vec<_> =
            options.filter(|key| !declarations(key).iter().any(|text| source.contains(text))).collect();

        assert_eq!(missing, *exceptions, "the keys that {} lacks", sources[0].0);
    }
}

pub(super) async fn table(session: &Session) -> String {
    let keys: Vec<String> =
        session.client.query_one("SELECT vtq._description_keys()", &[]).await.unwrap().get(0);
    let listed: Vec<&str> = KEYS.iter().map(|[name, ..]| *name).collect();
    assert_eq!(listed, keys, "update KEYS in tests/it/docs/send_options.rs");

    let mut text = String::from("| Key of `vtq.enqueue` | `vtq send` flag | Effect |\n|---|---|---|");
    for [name, flags, effect] in KEYS {
        text.push_str(&format!("\n| `{name}` | {flags} | {effect} |"));
    }
    text
}
