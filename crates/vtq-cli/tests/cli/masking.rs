//! Text on a terminal masks secrets. Output for programs is exact.

use crate::support::Cli;

const PAYLOAD: &str = r#"{"user": "ann", "login": {"password": "hunter2"}}"#;

async fn with_secret() -> Cli {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&["send", "orders", PAYLOAD, "--header", "Authorization=hunter2"]).done();
    cli
}

#[track_caller]
fn assert_masked_by_default(cli: &Cli, words: &[&str]) {
    let shown = cli.run_on_terminal(words);
    assert!(shown.contains("[masked]") && shown.contains("ann") && !shown.contains("hunter2"), "{shown}");
    let with = |flag| cli.run_on_terminal(&[words, &[flag]].concat());
    for exact in [with("--reveal"), with("--json"), cli.run(words).stdout()] {
        assert!(exact.contains("hunter2") && !exact.contains("[masked]"), "{exact}");
    }
}

#[tokio::test]
async fn queued_and_cancelled_messages_are_masked() {
    let cli = with_secret().await;

    assert_masked_by_default(&cli, &["peek", "orders"]);
    assert_masked_by_default(&cli, &["messages", "orders", "--payload"]);
    assert!(cli.run(&["messages", "orders", "--reveal"]).done().contains("hunter2"));
    assert!(cli.run(&["read", "orders"]).done().contains("hunter2"));

    cli.run(&["cancel", "orders", "--message", PAYLOAD]).expect(0);
    let operation = cli.sql("SELECT 'orders/' || act FROM vtq._orders_removed").await;
    assert_masked_by_default(&cli, &["undo"]);
    assert_masked_by_default(&cli, &["undo", &operation, "--show"]);
}

#[tokio::test]
async fn dead_letters_are_masked_except_in_an_export() {
    let cli = with_secret().await;
    cli.sql("SELECT vtq.dead_letter('orders', msg_id, read_ct, 'by_operator') FROM vtq.read('orders')").await;

    assert_masked_by_default(&cli, &["dlq", "show", "orders/1", "--payload"]);
    assert!(cli.run(&["dlq", "show", "orders/1", "--reveal"]).done().contains("hunter2"));
    assert_eq!(cli.run(&["dlq", "export", "orders"]).stdout().matches("hunter2").count(), 2);
}

#[tokio::test]
async fn piping_peek_into_send_copies_a_payload_unchanged() {
    let cli = with_secret().await;

    let line = cli.run(&["peek", "orders"]).done();
    cli.run_on(&["send", "orders", "--file", "-"], line.split_once('\t').unwrap().1.as_bytes()).expect(0);

    assert_eq!(cli.sql(&format!("SELECT count(*) FROM vtq.orders WHERE message = '{PAYLOAD}'")).await, "2");
}

#[tokio::test]
async fn reveal_is_audited_by_every_command_and_warns_if_it_cannot_be() {
    let cli = with_secret().await;
    let reveal = |line: &str| cli.run(&line.split(' ').chain(["--reveal"]).collect::<Vec<_>>());

    cli.run(&["peek", "orders"]).done();
    for line in ["peek orders", "messages orders", "messages orders --common"] {
        reveal(line);
    }
    cli.sql("SELECT vtq.dead_letter('orders', msg_id, read_ct) FROM vtq.read('orders')").await;
    reveal("dlq show orders/1");
    cli.sql("SELECT vtq.dlq_purge_all('orders', '{}')").await;
    let act = cli.sql("SELECT act FROM vtq.acts('orders')").await;
    reveal(&format!("undo orders/{act} --show"));
    reveal("undo orders");

    let log = "SELECT string_agg(concat(details ->> 'command', ' ', msg_ids), ', ' ORDER BY id)
        FROM vtq.audit_log(session_user::text, 'view_secrets', 'orders')";
    assert_eq!(
        cli.sql(log).await,
        "peek {1}, messages {1}, messages --common {}, dlq show {1}, undo --show {1}, undo {}"
    );
    cli.sql("ALTER TABLE vtq._audit ADD CHECK (false) NOT VALID").await;
    let unrecorded = reveal("undo orders");
    unrecorded.expect(0);
    assert!(unrecorded.stderr().contains("not recorded in the audit log"));
}
