//! `vtq doctor`.

use serde_json::Value;
use vtq_tests::own_cluster;

use crate::support::{Cli, bare, run};

/// The server of the tests is not durable, which doctor rightly calls an error: this one is.
#[tokio::test(flavor = "multi_thread")]
async fn exit_code_reflects_the_findings() {
    let cluster = own_cluster(|builder| builder.durable());
    let url = cluster.url();
    let vtq = |args: &[&str]| {
        let mut command = bare(args);
        command.env("DATABASE_URL", &url);
        run(command)
    };

    let missing = vtq(&["doctor"]);
    missing.expect(1);
    assert!(missing.stdout().ends_with("\n       vtq migrate"), "{}", missing.stdout());
    vtq(&["migrate"]).done();
    vtq(&["queue", "create", "orders"]).done();
    assert!(vtq(&["doctor"]).done().ends_with("/postgres: no problems found"));
    assert_eq!(vtq(&["doctor", "--quiet"]).done(), "");
    assert_eq!(vtq(&["doctor", "--json"]).done(), "[]");

    vtq(&["pause", "orders"]).done();
    assert!(vtq(&["doctor"]).done().starts_with("note  queue orders: paused since "));
    vtq(&["send", "orders", "1"]).done();
    let waiting = vtq(&["doctor", "orders"]);
    waiting.expect(1);
    assert!(waiting.stdout().starts_with("warning  queue orders: paused since "), "{}", waiting.stdout());
    assert!(waiting.stdout().ends_with("\n         vtq resume orders"), "{}", waiting.stdout());
}

#[tokio::test]
async fn json_output_has_the_same_findings() {
    let cli = Cli::with_queues(&["mails", "orders"]).await;
    cli.sql("DROP TABLE vtq.orders_dlq").await;

    let ran = cli.run(&["doctor", "--json"]);

    ran.expect(1);
    let found = ran.json();
    let tables: Vec<&Value> =
        found.as_array().unwrap().iter().filter(|found| found["object"] == "table vtq.orders_dlq").collect();
    assert_eq!(tables.len(), 1, "{found}");
    assert_eq!(tables[0]["severity"], "error");
    assert_eq!(tables[0]["remedy"], "SELECT vtq.create_queue('orders');");
    assert!(!cli.run(&["doctor", "mails"]).stdout().contains("orders"));
}

#[tokio::test]
async fn doctor_fails_if_it_cannot_run_its_checks() {
    let cli = Cli::with_queues(&["orders"]).await;

    assert!(cli.run(&["doctor", "ordres"]).failed().contains("did you mean `orders`?"));
    let away = run(bare(&["doctor", "--database-url", "postgres://u@127.0.0.1:1/d"])).failed();
    assert!(away.contains("cannot connect"), "{away}");
}

#[tokio::test]
async fn unknown_duration_is_not_printed_as_a_unit_alone() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("SELECT vtq.send('orders', '1'); UPDATE vtq.orders SET priority = 7").await;
    cli.run(&["queue", "set", "orders", "--timeout", "none"]).expect(0);

    let (doctor, lint) = (cli.run(&["doctor"]).stdout(), cli.run(&["lint", "--drain", "30s"]).stdout());

    assert!(doctor.contains("it has 1 message ready\n") && doctor.contains("vtq start"), "{doctor}");
    assert!(lint.contains("timeout is none and the drain"), "{lint}");
}
