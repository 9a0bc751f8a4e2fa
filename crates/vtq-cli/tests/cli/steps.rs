//! `vtq signal`, `vtq dlq retry --from-start`, and the steps in `vtq explain`, `vtq dlq show` and exports.

use serde_json::json;
use vtq::admin::{RedriveFilter, RedriveOptions, RedrivePlan};
use vtq::{ErrorKind, Vtq};

use crate::support::Cli;

const STEPS: &str = "SELECT string_agg(name || ' ' || state, ', ') FROM vtq.steps('orders', 1)";

/// Returns a database where orders/1 has saved the step `log in`, and is suspended with these arguments.
async fn suspended(arguments: &str) -> Cli {
    let cli = Cli::with_queues(&["orders", "other"]).await;
    cli.sql(&format!(
        r#"SELECT vtq.send('orders', '{{"n": 1}}'); SELECT vtq.read('orders');
        SELECT vtq.step_save('orders', 1, 1, 'log in', '{{"user": "ann", "password": "hunter2", "n": 12345678901234567890.50}}');
        SELECT vtq.suspend('orders', 1, 1, {arguments})"#
    ))
    .await;
    cli
}

/// Returns a database where orders/1 is a dead letter, because its wait for `approved` has timed out.
async fn timed_out() -> Cli {
    let cli = suspended("'approved', timeout => '0'").await;
    cli.sql(
        r#"SELECT vtq.step_load('orders', msg_id, read_ct) FROM vtq.read('orders');
        SELECT vtq.step_give_up('orders', 1, 2, 'approved', '{"class": "StepTimeout"}')"#,
    )
    .await;
    cli
}

#[tokio::test]
async fn signal_resumes_a_job_and_keeps_its_first_value() {
    let cli = suspended("'approved'").await;

    let stored = cli.run(&["signal", "orders", "1", "approved", "-12345678901234567890.50"]).done();
    let repeated = cli.run(&["signal", "orders/1", "approved", "2", "--json"]);
    cli.run(&["signal", "orders/1", "empty"]).done();
    cli.run_on(&["signal", "orders/1", "piped", "-"], b"[1]\n").done();

    assert_eq!(stored, r#"orders/1: signal "approved" stored"#);
    repeated.expect(0);
    assert_eq!(
        repeated.json(),
        json!({"queue": "orders", "msg_id": 1, "name": "approved", "outcome": "duplicate"})
    );
    let values = "SELECT string_agg(value::text, ' ') FROM vtq.steps('orders', 1) WHERE kind = 'signal'";
    assert_eq!(cli.sql(values).await, "-12345678901234567890.50 null [1]");
    assert_eq!(cli.sql("SELECT read_ct FROM vtq.read('orders')").await, "2");
}

#[tokio::test]
async fn signal_that_is_late_misaddressed_or_invalid_fails() {
    let cli = suspended("'approved', timeout => '0'").await;
    cli.sql("SELECT vtq.step_load('orders', msg_id, read_ct) FROM vtq.read('orders')").await;

    assert!(cli.run(&["signal", "orders/1", "approved"]).nothing().contains("too late"));
    let unknown = cli.run(&["signal", "orders/2", "approved", "--json"]);
    unknown.expect(1);
    assert_eq!(unknown.json()["outcome"], "unknown");
    for (words, sentence) in [
        (&["orders/1"][..], "a signal and at most one value"),
        (&["orders", "1", "a", "1", "2"], "a signal and at most one value"),
        (&["orders", "x", "a"], "is not a message ID"),
        (&["orders/1", "a", "yes"], "needs double quotes"),
        (&["orders/1", ""], "1 to 200 characters"),
        (&["orders/1", "log in"], "has the kind checkpoint"),
    ] {
        let error = cli.run(&[&["signal"], words].concat()).failed();
        assert!(error.contains(sentence), "{error}");
    }
}

#[tokio::test]
async fn role_that_only_signals_is_complete_and_can_be_revoked() {
    let cli = suspended("'approved'").await;
    let role = format!("{}_signaller", cli.db.name());
    cli.sql(&format!("DROP ROLE IF EXISTS {role}; CREATE ROLE {role}")).await;
    let findings = format!("SELECT string_agg(says, ' ') FROM vtq.doctor() WHERE object = 'role {role}'");

    cli.run(&["grant", &role, "--to", "signal", "--queue", "orders"]).done();

    assert_eq!(
        cli.sql(&format!("SET ROLE {role}; SELECT vtq.signal('orders', 1, 'approved')")).await,
        "stored"
    );
    assert_eq!(cli.sql(&findings).await, "");
    cli.run(&["revoke", &role, "--queue", "orders"]).done();
    // This fails while the role has any privilege.
    cli.sql(&format!("DROP ROLE {role}")).await;
}

#[tokio::test]
async fn explain_lists_the_steps_and_says_what_the_job_waits_for() {
    let cli = Cli::with_queues(&["orders", "other"]).await;
    let waits = [
        ("", "'nap', 'sleep', '1 h'", r#"sleeping in step "nap"; the sleep ends at"#),
        ("", "'ok'", r#"waiting for the signal "ok"; the wait times out at"#),
        (", exclusive_key => 'k'", "'ok'", r#"waiting for the signal "ok"; the wait times out at"#),
        (", expires_at => now() + '1 h'", "'ok'", r#"waiting for the signal "ok"; the message expires at"#),
        ("", "'kids', 'children'", r#"waiting for the child jobs of step "kids"; the wait times out at"#),
        ("", "'z', 'any', among => '{a,kids}'", r#"waiting in step "z" for the first of several steps"#),
    ];
    for (id, (options, wait, why)) in (1..).zip(waits) {
        cli.sql(&format!(
            r#"SELECT vtq.send('orders', '1'{options}); SELECT vtq.read('orders');
            SELECT vtq.step_start('orders', {id}, 1, 'kids', '[{{"queue": "other", "payload": 1}}]');
            SELECT vtq.step_save('orders', {id}, 1, E'a\x1bb', '"private"'); SELECT vtq.suspend('orders', {id}, 1, {wait})"#
        ))
        .await;

        let name = format!("orders/{id}");
        let (text, facts) =
            (cli.run(&["explain", &name]).done(), cli.run(&["explain", &name, "--json"]).json());

        assert!(text.contains(why) && text.contains("checkpoint") && !text.contains('\u{1b}'), "{text}");
        assert!(!facts.to_string().contains("private"), "{facts}");
        assert_eq!(facts["state"], if options.contains("key") { "waiting" } else { "delayed" });
        assert_eq!(Some(facts["waits_for"]["name"].as_str().unwrap()), wait.split('\'').nth(1));
        assert_eq!(
            (&facts["steps"][0]["name"], &facts["steps"][0]["batch_id"]),
            (&json!("kids"), &json!(id))
        );
    }

    cli.run(&["signal", "orders/6", "a"]).done();
    let facts = cli.run(&["explain", "orders/6", "--json"]).json();
    assert!(facts["state"] == "ready" && facts.get("waits_for").is_none(), "{facts}");
    assert!(cli.run(&["explain", "other/1", "--json"]).json().get("steps").is_none());
}

#[tokio::test]
async fn dlq_show_lists_the_steps_and_treats_their_values_as_the_payload() {
    let cli = timed_out().await;
    cli.run(&["signal", "orders/1", "api token", r#""hunter2""#]).done();
    let show = |flags: &[&str]| cli.run_on_terminal(&[&["dlq", "show", "orders/1"], flags].concat());

    let (plain, masked) = (show(&[]), show(&["--payload"]));

    assert!(plain.contains("log in") && plain.contains("waits again with a new timeout"), "{plain}");
    assert!(!plain.contains(r#""ann""#) && !show(&["--json"]).contains("hunter2"), "{plain}");
    assert!(masked.contains(r#""ann""#) && !masked.contains("hunter2"), "{masked}");
    assert_eq!(show(&["--reveal"]).matches("hunter2").count(), 2);
    let document = cli.run(&["dlq", "show", "orders/1", "--payload", "--json"]).json();
    assert_eq!(document["steps"][1]["name"], "approved");
    assert_eq!(document["step_values"]["api token"], "hunter2");
}

#[tokio::test]
async fn export_and_import_carry_the_steps_unchanged() {
    let cli = timed_out().await;
    let exported = cli.run(&["dlq", "export", "orders"]).stdout();

    cli.run_on(&["dlq", "import", "other", "-"], exported.as_bytes()).expect(0);

    assert!(exported.contains("hunter2") && exported.contains("12345678901234567890.50"), "{exported}");
    let steps = |queue| format!("SELECT jsonb_agg(s) FROM vtq.steps('{queue}', 1) AS s");
    assert_eq!(cli.sql(&steps("other")).await, cli.sql(&steps("orders")).await);
}

#[tokio::test]
async fn retry_from_the_start_hides_the_steps_until_it_is_undone() {
    let cli = timed_out().await;
    let queued = |queue| {
        format!(
            "SELECT concat(message, ' ', vt > now(), ' ', (SELECT count(*) FROM vtq.steps('{queue}', msg_id))) FROM vtq.{queue}"
        )
    };
    for (line, queue, expected) in [
        ("retry orders/1", "orders", r#"{"n": 1} f 0"#),
        (r#"retry orders/1 --patch {"n":2} --delay 1h"#, "orders", r#"{"n": 2} t 0"#),
        ("retry orders/1 --body - --to other", "other", "7 f 0"),
        ("retry-all orders", "orders", r#"{"n": 1} f 0"#),
    ] {
        let words: Vec<_> = ["dlq"].into_iter().chain(line.split(' ')).chain(["--from-start"]).collect();

        let hint = cli.run_on(&words, b"7").stderr();

        assert_eq!(cli.sql(&queued(queue)).await, expected, "{line}: {hint}");
        cli.run(&["undo", hint.split_once("vtq undo ").unwrap().1]).done();
        assert_eq!(cli.sql(STEPS).await, "log in done, approved open", "{line}");
    }

    cli.run(&["dlq", "retry", "orders/1", "--patch", "{}"]).expect(0);
    assert_eq!(cli.sql(&queued("orders")).await, r#"{"n": 1} f 2"#);
}

#[tokio::test]
async fn retry_from_the_start_cannot_be_paced() {
    let cli = timed_out().await;
    let queue = Vtq::connect(cli.db.url()).await.unwrap().queue("orders").unwrap();
    let plan = RedrivePlan::new().options(RedriveOptions::new().from_start());

    for (flag, value) in [("--trial", "1"), ("--rate", "1/s"), ("--max-failures", "1")] {
        let error = cli.run(&["dlq", "retry-all", "orders", "--from-start", flag, value]).failed();
        assert!(error.contains(&format!("'--from-start' cannot be used with '{flag}")), "{error}");
    }
    let error = queue.redrive_start(&RedriveFilter::new(), &plan).await.unwrap_err();

    assert_eq!(error.kind(), ErrorKind::InvalidArgument);
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders_dlq").await, "1");
}

#[tokio::test]
async fn retry_from_a_step_keeps_the_earlier_steps() {
    let cli = timed_out().await;
    let missing = cli.run(&["dlq", "retry", "orders/1", "--from-step", "nope"]).stderr();
    assert!(missing.contains("has no step \"nope\""), "{missing}");

    for command in [["retry", "orders/1"], ["retry-all", "orders"]] {
        let hint = cli.run(&["dlq", command[0], command[1], "--from-step", "approved"]).stderr();

        assert_eq!(cli.sql(STEPS).await, "log in done");
        cli.run(&["undo", hint.split_once("vtq undo ").unwrap().1]).done();
        assert_eq!(cli.sql(STEPS).await, "log in done, approved open");
    }
}

#[tokio::test]
async fn signal_can_name_its_job_by_unique_key() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql("SELECT vtq.send('orders', '1', unique_key => 'order 7')").await;

    let stored = cli.run(&["signal", "orders", "approved", "1", "--unique-key", "order 7"]).done();

    assert_eq!(stored, r#"orders/1: signal "approved" stored"#);
    assert!(cli.run(&["signal", "orders", "approved", "--unique-key", "8"]).nothing().contains("unique key"));
    assert!(cli.run(&["signal", "orders/1", "approved", "--unique-key", "8"]).failed().contains("not both"));
}

#[tokio::test]
async fn retry_reopens_a_saved_failure_with_a_warning() {
    let cli = timed_out().await;
    cli.sql("SELECT vtq._save_failure('orders', 1, vtq._step_run(d), 'ship', '{}') FROM vtq.orders_dlq AS d")
        .await;

    for command in [["retry", "orders/1"], ["retry-all", "orders"]] {
        let remarks = cli.run(&["dlq", command[0], command[1], "--reopen", "s*"]).stderr();

        assert!(remarks.contains("are not undone"), "{remarks}");
        assert_eq!(cli.sql(STEPS).await, "log in done, approved open");
        cli.run(&["undo", remarks.split_once("vtq undo ").unwrap().1]).done();
        assert_eq!(cli.sql(STEPS).await, "log in done, approved open, ship failed");
    }
}

#[tokio::test]
async fn dry_run_lists_the_steps_that_would_repeat_and_changes_nothing() {
    let cli = timed_out().await;
    cli.sql("SELECT vtq._save_failure('orders', 1, vtq._step_run(d), 'ship', '{}') FROM vtq.orders_dlq AS d")
        .await;
    let names = |text: &str| text.split('"').skip(1).step_by(2).collect::<Vec<_>>().join(", ");

    for (flag, steps) in [
        ("--from-start", "log in, approved, ship"),
        ("--from-step=log in", "log in, approved, ship"),
        ("--from-step=ship", "ship"),
        ("--reopen=*", "ship"),
        ("--to=other", ""),
    ] {
        let one = cli.run(&["dlq", "retry", "orders/1", "--dry-run", flag]);
        let all = cli.run(&["dlq", "retry-all", "orders", "--dry-run", flag]);

        one.expect(0);
        assert_eq!([names(&one.stdout()), names(&all.stderr())], [steps; 2], "{flag}");
        assert!(all.stdout().starts_with("1 dead letter would be"), "{flag}");
    }
    assert_eq!(cli.run(&["dlq", "retry", "orders/1", "--dry-run"]).done(), "orders/1 would be retried");
    assert!(
        cli.run(&["dlq", "retry", "orders/1", "--dry-run", "--from-step=x"])
            .nothing()
            .contains("no matching step")
    );
    assert_eq!(cli.sql("SELECT count(*) FROM vtq.orders_dlq").await, "1");
}

#[tokio::test]
async fn family_is_listed_and_retried_by_one_command() {
    let cli = Cli::with_queues(&["orders", "other"]).await;
    cli.sql(
        r#"SELECT vtq.send('orders', '1'); SELECT vtq.read('orders');
        SELECT vtq.step_start('orders', 1, 1, 'parts', '[{"queue": "other", "payload": 1}, {"queue": "other", "payload": 2}]');
        SELECT vtq.dead_letter('other', msg_id, read_ct) FROM vtq.read('other', qty => 2);
        SELECT vtq.batch_finish(); SELECT vtq.step_give_up('orders', 1, 1, 'parts')"#,
    )
    .await;

    let listed = cli.run(&["dlq", "retry", "other/2", "--family", "--dry-run", "--json"]).json();
    let retried = cli.run(&["dlq", "retry", "other/2", "orders/1", "--family"]).done();

    assert_eq!(listed["would_send_back"], json!(["orders/1", "other/1", "other/2"]));
    assert_eq!(retried, "other/1 retried\nother/2 retried\norders/1 retried");
    assert!(cli.run(&["dlq", "retry", "orders/1", "--family"]).nothing().contains("no dead letter"));
}

#[tokio::test]
async fn cancelled_job_is_restored_on_request_and_keeps_sleeping() {
    let cli = suspended("'trial', 'sleep', '14 days'").await;
    cli.run(&["cancel", "orders", "--search", "1"]).expect(0);
    assert!(cli.run(&["retry", "orders/1"]).nothing().contains("vtq retry --restore orders/1"));

    assert_eq!(cli.run(&["retry", "--restore", "orders/1"]).done(), "orders/1 restored");

    assert_eq!(
        cli.sql("SELECT name FROM vtq.steps('orders', 1) WHERE due_at > now() + '13 days'").await,
        "trial"
    );
    assert!(cli.run(&["retry", "--restore", "orders/2"]).nothing().contains("not cancelled with a copy"));
    assert!(cli.run(&["retry", "--restore", "orders", "--all"]).failed().contains("takes no filter"));
}

#[tokio::test]
async fn failed_step_is_shown_although_it_is_not_saved() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.sql(
        r#"SELECT vtq.send('orders', '1', max_attempts => 1); SELECT vtq.read('orders');
        SELECT vtq._suspend_many('orders', '[{"msg_id": 1, "read_ct": 1, "verb": "fail", "reopen": ["ship"], "error": {}}]', NULL)"#,
    )
    .await;

    for command in [&["explain", "orders/1"][..], &["dlq", "show", "orders/1"]] {
        let text = cli.run(command).done();
        assert!(text.lines().any(|line| line.starts_with("ship") && line.contains("failed")), "{text}");
    }
}
