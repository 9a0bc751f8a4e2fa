//! A worker under `vtq dev`, and the queries of "Inspect queues with psql" on what it leaves.

use std::{env, fs};

use vtq_tests::code_blocks;

use crate::machine::{Machine, stdout_of};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/webhooks.ndjson");

/// Of every four messages, the first waits for a retry, and the second is dead-lettered.
const WORK: &str = r#"
    psql -Xc "SELECT vtq.create_queue('emails', '{\"backoff\": {\"base\": 3600, \"max\": 3600}}')"
    vtq send emails --file "$0"
    vtq start --queues emails --once --exec 'case $((VTQ_MSG_ID % 4)) in 1) exit 1;; 2) exit 65;; esac'"#;

/// Returns the values in the result of the page's first query that contains this text.
fn query(machine: &Machine, text: &str) -> Vec<String> {
    let blocks = code_blocks(include_str!("../../../../docs/manual/psql.md"), "sql");
    let sql = blocks.iter().find(|sql| sql.contains(text)).unwrap();
    machine.sql(sql).split('|').map(str::to_owned).collect()
}

/// `VTQ_TEST_WEBHOOKS` names another file with one message on each line.
#[tokio::test]
async fn queries_of_the_manual_account_for_every_message_after_a_restart() {
    let file = env::var("VTQ_TEST_WEBHOOKS").unwrap_or_else(|_| SAMPLE.to_owned());
    let sent = fs::read_to_string(&file).unwrap().lines().count();
    let [retrying, dead] = [1, 2].map(|remainder| (1..=sent).filter(|id| id % 4 == remainder).count());
    let machine = Machine::new();

    stdout_of(&mut machine.dev(&["--", "sh", "-ec", WORK, &file]));
    machine.until_stopped().await;

    assert_eq!(query(&machine, "metrics_all").join(" "), format!("emails 0 0 0 {retrying} 0 {dead} {sent}"));
    assert_eq!(query(&machine, "emails_archive"), [(sent - retrying - dead).to_string()]);
    assert_eq!(query(&machine, "dlq_causes")[0], dead.to_string());
}
