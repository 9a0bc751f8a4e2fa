//! `vtq grant` and `vtq revoke`.

use serde_json::json;

use crate::support::Cli;

#[tokio::test]
async fn grant_gives_what_its_dry_run_prints() {
    let cli = Cli::with_queues(&["mails", "orders"]).await;
    let role = format!("{}_worker", cli.db.name());
    cli.sql(&format!("DROP ROLE IF EXISTS {role}")).await;
    cli.sql(&format!("CREATE ROLE {role}")).await;
    let line = ["grant", &role, "--to", "work", "--queue", "mails,orders"];

    let dry = cli.run(&[&line[..], &["--dry-run"]].concat()).done();
    let may = format!("SELECT has_table_privilege('{role}', 'vtq.orders', 'UPDATE')");
    assert_eq!(cli.sql(&may).await, "f");
    let done = cli.run(&line).done();

    assert_eq!(cli.sql(&may).await, "t");
    assert_eq!(done, dry);
    assert_eq!(dry.matches("GRANT USAGE ON SCHEMA vtq").count(), 1, "{dry}");
    assert!(dry.lines().all(|line| line.ends_with(&format!(" TO {role};"))), "{dry}");
    let again = cli.run(&line);
    again.expect(0);
    assert_eq!(again.stderr(), format!("vtq: role `{role}` already has the required privileges"));
    let for_later = cli.run(&["grant", &role, "--to", "work", "--all"]).done();
    assert!(for_later.contains("'work', '*'"), "{for_later}");
    let json = cli.run(&["grant", &role, "--to", "work", "--all", "--json"]).json();
    assert_eq!(json, json!({"role": role, "queues": ["mails", "orders"], "granted": true, "statements": []}));

    let revoked = cli.run(&["revoke", &role, "--queue", "mails"]).done();

    assert!(revoked.lines().count() > 3 && !revoked.contains("orders"), "{revoked}");
    assert_eq!(cli.sql(&may).await, "t", "the other queue keeps its worker");
    let dry = cli.run(&["revoke", &role, "--all", "--dry-run"]).done();
    assert_eq!(cli.run(&["revoke", &role, "--all"]).done(), dry);
    let nothing = cli.run(&["revoke", &role, "--all"]).nothing();
    assert_eq!(nothing, format!("role `{role}` has no privileges to revoke"));
    // PostgreSQL refuses this while anything is granted to it.
    cli.sql(&format!("DROP ROLE {role}")).await;
    assert!(cli.run(&["revoke", &role, "--all"]).failed().contains("does not exist"));
}

#[tokio::test]
async fn one_command_gives_a_role_its_future_queues_and_its_topics() {
    let cli = Cli::with_queues(&["audit"]).await;
    let role = format!("{}_shop", cli.db.name());
    cli.sql(&format!("CREATE ROLE {role}; SELECT vtq.subscribe('audit', '#')")).await;
    let url = format!("{}?options=-c%20role%3D{role}", cli.db.url());
    let as_role = |args: &[&str]| cli.run(&[args, &["--database-url", &url]].concat());
    let publish = ["topic", "publish", "order.paid", "7", "--unique-key", "paid/7", "--unique-for", "1d"];

    cli.run(&["grant", &role, "--to", "send,plan,publish", "--queue", "shop_*", "--topic", "order.*"]).done();
    cli.run(&["queue", "create", "shop_mails"]).done();

    as_role(&["send", "shop_mails", "1"]).done();
    as_role(&["schedule", "add", "daily", "--cron", "0 1 * * *", "--queue", "shop_mails", "--message", "1"])
        .done();
    assert_eq!([as_role(&publish).done(), as_role(&publish).done()], ["audit/1"; 2]);
    cli.run(&["revoke", &role, "--topic", "order.*"]).done();
    assert!(as_role(&publish).failed().contains("lacks the grant publish"));
    assert!(cli.run(&["grant", &role, "--to", "publish"]).failed().contains("--topic"));
    cli.run(&["revoke", &role, "--queue", "shop_*"]).done();
    cli.sql(&format!("DROP ROLE {role}")).await;
}

#[tokio::test]
async fn grant_rejects_unknown_arguments_in_one_sentence() {
    let cli = Cli::with_queues(&["orders"]).await;

    for (args, sentence) in [
        (
            ["grant", "nobody", "--to", "work", "--queue", "orders"],
            "role \"nobody\" does not exist: create it with",
        ),
        (["grant", "postgres", "--to", "work", "--queue", "ordres"], "did you mean `orders`?"),
        (["grant", "postgres", "--to", "wrk", "--queue", "orders"], "a similar value exists: 'work'"),
    ] {
        let refusal = cli.run(&args).failed();
        assert!(refusal.contains(sentence), "{refusal}");
    }
    assert!(cli.run(&["grant", "postgres", "--to", "work"]).failed().contains("--queue <QUEUE,...>"));
}

#[tokio::test]
async fn grant_accepts_the_sql_spelling_of_a_purpose() {
    let cli = Cli::with_queues(&["orders"]).await;
    let statements =
        |purpose| cli.run(&["grant", "pg_monitor", "--to", purpose, "--all", "--dry-run"]).done();

    assert!(statements("send_unique").contains("GRANT"));
    assert_eq!(statements("send_unique"), statements("send-unique"));
}

#[tokio::test]
async fn pausing_all_queues_means_those_of_the_operator() {
    let cli = Cli::with_queues(&["shop", "billing"]).await;
    let role = format!("{}_operator", cli.db.name());
    cli.sql(&format!("CREATE ROLE {role}; SELECT vtq.grant('shop', '{role}', 'operate')")).await;
    let url = format!("{}?options=-c%20role%3D{role}", cli.db.url());
    let paused = "SELECT string_agg(queue, ' ') FROM vtq._queue WHERE paused_until IS NOT NULL";

    cli.run(&["pause", "--all", "--database-url", &url]).done();
    assert_eq!(cli.sql(paused).await, "shop");

    cli.run(&["pause", "billing"]).done();
    cli.run(&["resume", "--all", "--database-url", &url]).done();
    assert_eq!(cli.sql(paused).await, "billing");
}
