//! What `vtq migrate --manifest` checks and reports.

use serde_json::{Value, json};

use crate::support::Cli;

/// Returns the standard error of a migration that has this exit code.
fn migrate(cli: &Cli, manifest: &Value, code: i32) -> String {
    let ran = cli.run_on(&["migrate", "--manifest", "-"], manifest.to_string().as_bytes());
    ran.expect(code);
    ran.stderr()
}

#[tokio::test]
async fn deleted_options_and_subscriptions_without_a_handler_are_reported_and_kept() {
    let cli = Cli::with_queues(&["other"]).await;
    let schedule =
        |name, queue| json!({"name": name, "cron": "@yearly", "queue": queue, "kind": "k", "payload": "1"});
    let before = json!({
        "protocol": 2,
        "queues": [{"name": "mails", "options": {"max_attempts": 3, "visibility_timeout": 45}}],
        "subscriptions": [{"queue": "mails", "pattern": "a.*", "kind": "k"}],
        "schedules": [schedule("kept", "mails"), schedule("deleted", "mails"), schedule("foreign", "other")]
    });
    let after = json!({
        "protocol": 2,
        "queues": [{"name": "mails", "options": {"max_attempts": 3}}],
        "schedules": [schedule("kept", "mails")]
    });

    assert_eq!(migrate(&cli, &before, 0), "vtq: added the schedule foreign", "only its queue is not new");
    let report = migrate(&cli, &after, 0);

    for line in report.lines() {
        let command = line.split_once("run: vtq ").unwrap().1.replace('\'', "");
        cli.run(&command.split(' ').collect::<Vec<_>>()).expect(0);
    }
    assert_eq!(report.lines().count(), 2, "{report}");
    assert_eq!(migrate(&cli, &after, 0), "");
}

#[tokio::test]
async fn only_an_application_with_a_handler_is_told_to_remove_settings() {
    let cli = Cli::with_queues(&[]).await;
    let owner = json!({
        "protocol": 2,
        "queues": [{"name": "reports", "kinds": ["k"], "options": {"max_in_flight": 2}}],
        "subscriptions": [{"queue": "reports", "pattern": "a.*", "kind": "k"}],
        "schedules": [{"name": "nightly", "cron": "@daily", "queue": "reports", "kind": "k", "payload": "1"}]
    });
    let with_handler_in = |queue: &str| json!({"protocol": 2, "queues": [{"name": "reports", "kinds": []}, {"name": queue, "kinds": ["k"]}]});
    migrate(&cli, &owner, 0);

    assert_eq!(migrate(&cli, &with_handler_in("mails"), 0), "");
    assert_eq!(migrate(&cli, &with_handler_in("rep*"), 0).lines().count(), 1);
}

#[tokio::test]
async fn schedule_of_another_application_fails_the_migration() {
    let cli = Cli::with_queues(&[]).await;
    let manifest = |queue: &str, other: &str| {
        let schedule =
            json!({"name": "nightly", "cron": "@daily", "queue": queue, "kind": "k", "payload": "1"});
        json!({"protocol": 2, "queues": [{"name": queue}, {"name": other}], "schedules": [schedule]})
    };

    assert_eq!(migrate(&cli, &manifest("reports", "mails"), 0), "");
    assert_eq!(
        migrate(&cli, &manifest("mails", "reports"), 0),
        "vtq: changed the schedule nightly: queue from \"reports\" to \"mails\"",
        "both queues are the application's"
    );
    let error = migrate(&cli, &manifest("invoices", "refunds"), 2);

    assert!(error.contains("`nightly` belongs to another application, which uses queue `mails`"), "{error}");
    assert_eq!(cli.sql("SELECT queue FROM vtq.schedule_list()").await, "mails");
    assert_eq!(cli.sql("SELECT count(*) FROM vtq._queue WHERE queue = 'invoices'").await, "0");
    cli.run(&["schedule", "remove", "nightly"]).expect(0);
    migrate(&cli, &manifest("invoices", "refunds"), 0);
}

#[tokio::test]
async fn application_without_handlers_moves_its_schedule_without_a_warning() {
    let cli = Cli::with_queues(&[]).await;
    let manifest = |queue: &str| {
        let schedule = json!({"name": "tick", "cron": "@daily", "queue": queue, "kind": "k", "payload": "1"});
        let queues = ["a", "b"].map(|name| json!({"name": name, "kinds": []}));
        json!({"protocol": 2, "queues": queues, "schedules": [schedule]})
    };
    migrate(&cli, &manifest("a"), 0);

    let report = migrate(&cli, &manifest("b"), 0);

    assert_eq!(report, "vtq: changed the schedule tick: queue from \"a\" to \"b\"");
}

#[tokio::test]
async fn job_options_that_no_send_can_use_fail_the_migration() {
    let cli = Cli::with_queues(&[]).await;
    let manifest = |options: Value| {
        let jobs =
            ["tenant_*", "mails"].map(|queue| json!({"queue": queue, "kind": "k", "options": options}));
        json!({"protocol": 2, "queues": [{"name": "mails"}], "jobs": jobs})
    };

    for (options, rule) in [
        (json!({"priority": 1}), "priority 1 is not a level"),
        (json!({"max_attempts": 0}), "max_attempts 0 is not allowed"),
        (json!({"backoff": {"base": "10m"}}), "backoff key \"base\""),
        (json!({"keep_result": 0}), "from 00:00:01 to 365 days"),
    ] {
        let error = migrate(&cli, &manifest(options), 2);
        assert!(error.contains("job `k` in queue `mails`") && error.contains(rule), "{error}");
    }
    // The unique key may be given at the call.
    let usable = json!({"on_conflict": "replace", "keep_result": 60, "expires_at": "2001-01-01T00:00:00Z"});
    assert_eq!(migrate(&cli, &manifest(usable), 0), "");
    assert_eq!(cli.sql("SELECT sent_total::text FROM vtq.metrics('mails')").await, "0");
}

#[tokio::test]
async fn many_additions_are_summarized() {
    let cli = Cli::with_queues(&["mails"]).await;
    let subscriptions: Vec<_> =
        (0..25).map(|number| json!({"queue": "mails", "pattern": format!("t{number}")})).collect();

    let report = migrate(&cli, &json!({"protocol": 2, "queues": [], "subscriptions": subscriptions}), 0);

    assert!(report.lines().count() == 11 && report.contains("added 15 more"), "{report}");
}
