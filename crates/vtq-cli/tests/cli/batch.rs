//! `vtq batch`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::{Value, json};

use crate::support::Cli;

#[tokio::test]
async fn members_of_exec_add_members_and_a_dead_one_is_found_by_its_batch() {
    let cli = Cli::with_queues(&["pages", "reports"]).await;
    cli.run(&["send", "pages", "0"]).done();
    let create =
        ["batch", "create", "--name", "crawl", "--on-end", "reports", "-1", "--on-end-kind", "summary"];
    assert_eq!(cli.run(&create).done().trim(), "1");
    cli.run(&["send", "pages", "1", "--batch-id", "1"]).done();
    cli.run(&["batch", "seal", "1"]).done();
    let vtq = env!("CARGO_BIN_EXE_vtq");
    let handler = format!(r#"[ "$(cat)" = 1 ] || exit 100; '{vtq}' send pages 2 --batch-id "$VTQ_BATCH_ID""#);

    cli.run(&["start", "--queues", "pages", "--once", "--exec", &handler]).expect(0);

    let shown = cli.run(&["batch", "show", "1", "--watch"]);
    shown.expect(1);
    assert!(shown.stdout().contains(&format!("{} 2/2 (100%)", "█".repeat(30))), "{}", shown.stdout());
    assert!(shown.stderr().contains("vtq dlq list pages --batch-id 1"), "{}", shown.stderr());
    let dead = cli.run(&["dlq", "list", "pages", "--batch-id", "1", "--json"]).json();
    assert_eq!(json!([dead[0]["msg_id"], dead[1]]), json!([3, null]));
    assert!(cli.run(&["explain", "pages/3"]).done().contains("retry of 1 dead letter"));
    assert_eq!(cli.sql("SELECT (message, headers ->> 'vtq_kind') FROM vtq.reports").await, "(-1,summary)");
}

#[tokio::test]
async fn watch_reports_each_change_until_the_batch_succeeds() {
    let cli = Cli::with_queues(&["pages"]).await;
    cli.sql("SELECT vtq.fan_out('pages', '{1,2}')").await;
    let mut watch =
        cli.command(&["batch", "show", "1", "--watch", "--json"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();

    for queued in [2, 1] {
        assert_eq!(serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap()["queued"], queued);
        cli.sql("SELECT vtq.ack_one('pages', msg_id, read_ct) FROM vtq.read('pages')").await;
    }
    cli.sql("SELECT vtq.batch_finish()").await;

    assert!(lines.last().unwrap().unwrap().contains(r#""state":"succeeded""#));
    assert!(watch.wait().unwrap().success());
    cli.run(&["batch", "cancel", "1"]).expect(1);
}

#[tokio::test]
async fn a_file_becomes_a_batch_only_if_all_of_it_is_valid() {
    let cli = Cli::with_queues(&["pages"]).await;
    let send = ["batch", "send", "pages", "--file", "/dev/stdin", "--kind", "crawl", "--json"];

    cli.run_on(&send, format!("{}{{broken\n", "1\n".repeat(1500)).as_bytes()).expect(2);
    cli.run_on(&send, b"").expect(1);
    cli.run_on(&[&send[..], &["--on-success", "gone", "1"]].concat(), b"1\n").expect(2);
    cli.run(&["batch", "list"]).expect(1);
    let id = cli.run_on(&send, "1\n".repeat(1500).as_bytes()).json()["batch_id"].to_string();

    let listed = cli.run(&["batch", "list", "--state", "sealed", "--queue", "pages", "--json"]).json();
    assert_eq!(listed[0]["queued"], 1500);
    assert_eq!(
        cli.sql("SELECT count(*) FROM vtq.pages WHERE headers ->> 'vtq_kind' = 'crawl'").await,
        "1500"
    );
    assert!(cli.run(&["batch", "cancel", &id]).done().contains("1500 messages removed"));
    assert!(cli.run(&["batch", "show", "99"]).failed().contains("batch 99 does not exist"));
}

#[tokio::test]
async fn members_can_come_from_standard_input() {
    let cli = Cli::with_queues(&["pages"]).await;

    cli.run_on(&["batch", "send", "pages", "--file", "-"], b"1\n2\n").expect(0);

    assert_eq!(cli.run(&["batch", "show", "1", "--json"]).json()["total"], 2);
}

#[tokio::test]
async fn batch_size_for_one_message_suggests_the_batch_id() {
    let cli = Cli::with_queues(&["pages"]).await;

    let ran = cli.run(&["send", "pages", "1", "--batch", "3"]);

    ran.expect(0);
    assert!(ran.stderr().contains("use --batch-id"), "{}", ran.stderr());
}

#[tokio::test]
async fn cancel_exits_with_1_while_a_locked_member_stays_queued() {
    let cli = Cli::with_queues(&["pages"]).await;
    cli.sql("SELECT vtq.fan_out('pages', '{1,2}')").await;
    let reader = cli.db.client().await;
    reader.batch_execute("BEGIN; SELECT vtq.read('pages')").await.unwrap();

    let ran = cli.run(&["batch", "cancel", "1"]);

    ran.expect(1);
    assert!(ran.stderr().contains("1 message skipped"), "{}", ran.stderr());
    reader.batch_execute("COMMIT").await.unwrap();
    assert!(cli.run(&["batch", "cancel", "1"]).done().contains("1 message removed"));
}
