//! `vtq dlq`.

use serde_json::json;

use crate::support::Cli;

const CENSUS: &str =
    "SELECT (SELECT count(*) FROM vtq.orders_dlq) || ' ' || (SELECT count(*) FROM vtq.orders)";

#[tokio::test]
async fn dead_letters_are_listed_newest_first_in_pages() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.make_dead("orders", 3).await;
    cli.make_dead("mails", 2).await;
    // All at once: the order must hold among equals too.
    cli.sql("UPDATE vtq.orders_dlq SET dead_lettered_at = '2026-01-01'").await;
    cli.sql("UPDATE vtq.mails_dlq SET dead_lettered_at = '2026-01-01'").await;
    let expected = ["mails/2", "mails/1", "orders/3", "orders/2", "orders/1"];

    let mut seen: Vec<String> = Vec::new();
    let mut before: Option<String> = None;
    for _ in 0..5 {
        let cursor: Vec<&str> = before.iter().flat_map(|cursor| ["--before", cursor]).collect();
        let page = cli.run(&[&["dlq", "list", "--limit", "1", "--json"], &cursor[..]].concat()).json();
        seen.push(format!("{}/{}", page[0]["queue"].as_str().unwrap(), page[0]["msg_id"]));
        before = Some(page[0]["cursor"].as_str().unwrap().to_owned());
    }

    assert_eq!(seen, expected);
    assert_eq!(
        cli.run(&["dlq", "list", "--before", &before.unwrap()]).nothing(),
        "there are no dead letters"
    );
    let text = cli.run(&["dlq", "list", "orders", "--limit", "2"]);
    text.expect(0);
    assert!(
        text.stdout().contains("permanent_failure") && text.stdout().contains("no way"),
        "{}",
        text.stdout()
    );
    assert!(text.stderr().contains("there may be more: --before 2026-01-01T00:00:00.000000Z,orders/2"));
    assert!(cli.run(&["dlq", "list", "--before", "yesterday"]).failed().contains("is not a cursor"));
}

#[tokio::test]
async fn a_broken_queue_hides_no_dead_letter_of_the_others() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.make_dead("orders", 1).await;
    cli.sql("DROP TABLE vtq.mails_dlq").await;

    let listed = cli.run(&["dlq", "list"]);

    listed.expect(2);
    assert!(listed.stdout().contains("orders/1"), "{}", listed.stdout());
    assert_eq!(
        listed.stderr(),
        "vtq: queue \"mails\" has no table vtq.mails_dlq: recreate it with: vtq queue create mails"
    );
}

#[tokio::test]
async fn broken_queue_does_not_prevent_retrying_the_others() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.make_dead("orders", 2).await;
    cli.sql("DROP TABLE vtq.mails_dlq").await;

    let dry = cli.run(&["dlq", "retry-all", "--all-queues", "--dry-run"]);
    let sent = cli.run(&["dlq", "retry-all", "--all-queues"]);

    for (ran, words) in [(dry, "2 dead letters would be retried"), (sent, "2 dead letters retried")] {
        ran.expect(2);
        assert_eq!(ran.stdout(), words);
        assert_eq!(
            ran.stderr(),
            "vtq: queue \"mails\" has no table vtq.mails_dlq: recreate it with: vtq queue create mails"
        );
    }
    assert_eq!(cli.sql(CENSUS).await, "0 2");
}

#[tokio::test]
async fn list_has_the_columns_needed_for_triage() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 1).await;

    let letter = cli.run(&["dlq", "list", "orders", "--json"]).json()[0].take();

    assert_eq!(letter["reason"], "permanent_failure");
    assert_eq!(
        (&letter["attempts"], &letter["read_ct"], &letter["redrives"]),
        (&json!(1), &json!(1), &json!(0))
    );
    assert_eq!((&letter["error_class"], &letter["error_message"]), (&json!("Broken"), &json!("no way")));
}

#[tokio::test]
async fn failure_is_an_error_and_never_an_empty_list() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.sql("DROP TABLE vtq.orders_dlq").await;

    for args in [
        &["dlq", "list"][..],
        &["dlq", "list", "orders"],
        &["dlq", "list", "nowhere"],
        &["dlq", "retry", "orders/1"],
        &["dlq", "retry-all", "orders"],
        &["dlq", "retry-all", "--all-queues"],
        &["dlq", "purge", "orders", "--all", "--yes"],
        &["dlq", "show", "orders/1"],
    ] {
        cli.run(args).failed();
    }
}

#[tokio::test]
async fn payload_is_shown_only_on_request() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.run(&["send", "orders", r#"{"token": "S3CRET", "n": 12345678901234567890.10}"#, "-H", "auth=S3CRET"])
        .done();
    cli.run(&["read", "orders"]).done();
    cli.run(&["fail", "orders", "1:1", "--permanent", "--error", "line 1\nline 2\u{1b}[31m"]).done();

    let text = cli.run(&["dlq", "show", "orders/1"]).done();
    let json = cli.run(&["dlq", "show", "orders", "1", "--json"]).done();
    let whole_text = cli.run(&["dlq", "show", "orders/1", "--payload"]).done();
    let whole = cli.run(&["dlq", "show", "orders/1", "--payload", "--json"]).done();

    assert!(
        !text.contains("S3CRET")
            && !json.contains("S3CRET")
            && !cli.run(&["dlq", "list"]).done().contains("S3CRET")
    );
    assert!(text.contains("permanent_failure") && text.contains("DELIVERY"), "{text}");
    assert!(text.contains("line 1 line 2") && !text.contains('\u{1b}'), "{text}");
    assert!(whole_text.contains("12345678901234567890.10"), "{whole_text}");
    assert!(whole.contains(r#""message":{"n": 12345678901234567890.10, "token": "S3CRET"}"#), "{whole}");
    assert!(whole.contains(r#""headers":{"auth": "S3CRET""#), "{whole}");
    assert_eq!(cli.run(&["dlq", "show", "orders/9"]).nothing(), "orders/9 is not in the dead-letter queue");
}

#[tokio::test]
async fn retried_dead_letter_keeps_its_id() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 3).await;

    assert_eq!(cli.run(&["dlq", "retry", "orders/2"]).done(), "orders/2 retried");
    let some = cli.run(&["dlq", "retry", "orders", "2", "3", "--delay", "1h", "--json"]);

    assert_eq!(some.json(), json!({"sent_back": ["orders/3"], "unmatched": ["orders/2"]}));
    assert!(some.nothing().starts_with("not in the dead-letter queue: orders/2; make a queued message "));
    let read = cli.run(&["read", "orders", "-n", "9", "--json"]).json();
    assert_eq!((&read[0]["msg_id"], &read[0]["attempt"], &read[1]), (&json!(2), &json!(1), &json!(null)));
    assert_eq!(read[0]["headers"]["vtq_redrives"], 1);
}

#[tokio::test]
async fn command_for_the_wrong_state_suggests_the_right_one() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 1).await;
    cli.run(&["send", "orders", "2"]).done();

    for (line, words) in [
        (&["retry", "orders/1", "orders/9"][..], "; retry a dead letter with `vtq dlq retry orders/1`"),
        (&["cancel", "orders/1"], "; remove a dead letter with `vtq dlq purge orders/1`"),
        (&["dlq", "retry", "orders/2"], "; make a queued message due now with `vtq retry orders/2`, and"),
        (&["dlq", "purge", "orders/2"], "; remove a queued message with `vtq cancel orders/2`"),
        (&["dlq", "show", "orders/2"], "; it is queued: `vtq explain orders/2` shows"),
    ] {
        let remark = cli.run(line).nothing();
        assert!(remark.contains(words), "{remark}");
    }
}

#[tokio::test]
async fn retry_all_retries_everything_and_prints_the_exact_count() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.make_dead("orders", 2500).await;
    cli.make_dead("mails", 1).await;

    let dry = cli.run(&["dlq", "retry-all", "orders", "--dry-run"]).done();
    assert_eq!(dry, "2500 dead letters would be retried");
    assert_eq!(cli.sql(CENSUS).await, "2500 0");

    assert_eq!(cli.run(&["dlq", "retry-all", "orders"]).done(), "2500 dead letters retried");
    assert_eq!(cli.sql(CENSUS).await, "0 2500");
    let again = cli.run(&["dlq", "retry-all", "orders"]);
    assert_eq!((again.stdout().as_str(), again.nothing().as_str()), ("0 dead letters retried", ""));

    let everywhere = cli.run(&["dlq", "retry-all", "--all-queues", "--json"]).json();
    let queues = json!([{"queue": "mails", "sent_back": 1}, {"queue": "orders", "sent_back": 0}]);
    assert_eq!(everywhere, json!({"sent_back": 1, "queues": queues}));
    assert!(cli.run(&["dlq", "retry-all"]).failed().contains("--all-queues"));
}

#[tokio::test]
async fn retry_all_respects_its_rate() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 6).await;
    let before = cli.sql("SELECT clock_timestamp()").await;

    assert_eq!(cli.run(&["dlq", "retry-all", "orders", "--rate", "10/s"]).done(), "6 dead letters retried");

    // Not counted from the first: when that one is late, the others catch up.
    let span =
        format!("SELECT max(ready_at) - timestamptz '{before}' BETWEEN '0.5 s' AND '1 min' FROM vtq.orders");
    assert_eq!(cli.sql(&span).await, "t");
    assert_eq!(cli.sql("SELECT min(ready_at) < max(ready_at) FROM vtq.orders").await, "t");
    for rate in ["fast", "0/s"] {
        assert!(cli.run(&["dlq", "retry-all", "orders", "--rate", rate]).failed().contains("such as 50/s"));
    }
}

#[tokio::test]
async fn dead_letters_can_go_to_another_queue() {
    let cli = Cli::with_queues(&["orders", "slow"]).await;
    cli.make_dead("orders", 3).await;
    let send = |args: &[&str]| cli.run(&[&["dlq", "retry-all", "orders", "--to"], args].concat());

    assert_eq!(
        send(&["slow", "--message", "2", "--dry-run"]).done(),
        "1 dead letter would be moved to queue `slow`"
    );
    assert_eq!(send(&["slow", "--message", "2"]).done(), "1 dead letter moved to queue `slow`");
    let rest = send(&["slow", "--json"]).json();
    assert!(send(&["orders"]).failed().contains("is the source queue"));
    assert!(send(&["nowhere"]).failed().contains("queue \"nowhere\" does not exist"));

    assert_eq!(rest, json!({"moved": 2, "queues": [{"queue": "orders", "moved": 2}]}));
    assert_eq!(cli.sql(CENSUS).await, "0 0");
    let read = cli.run(&["read", "slow", "-n", "9", "--json"]).json();
    let from: Vec<&str> = (0..3).map(|n| read[n]["headers"]["vtq_moved_from"].as_str().unwrap()).collect();
    assert_eq!(from, ["orders/2", "orders/1", "orders/3"]);
}

#[tokio::test]
async fn filter_selects_only_matching_dead_letters() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 4).await;
    cli.run(&["send", "orders", "1"]).done();
    cli.run(&["read", "orders"]).done();
    cli.run(&["fail", "orders", "5:1", "--permanent", "--class", "Other"]).done();

    for dry_run in [&["--dry-run"][..], &[]] {
        let run =
            |filter: &[&str]| cli.run(&[&["dlq", "retry-all", "orders"], filter, dry_run].concat()).stdout();
        assert!(run(&["--reason", "worker_died"]).starts_with("0 dead letters"));
        assert!(run(&["--class", "Other"]).starts_with("1 dead letter "));
        assert!(run(&["--reason", "permanent_failure", "--class", "Broken"]).starts_with("4 dead letters"));
    }
    assert!(
        cli.run(&["dlq", "retry-all", "orders", "--reason", "bad_luck"]).failed().contains("possible values")
    );
}

#[tokio::test]
async fn purging_all_requires_confirmation() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 3).await;

    let refusal = cli.run(&["dlq", "purge", "orders", "--all"]).failed();
    assert!(
        refusal.contains("all dead letters of queue `orders`, 3, would be purged: add --yes"),
        "{refusal}"
    );
    let bare = cli.run(&["dlq", "purge", "orders"]).failed();
    assert!(bare.contains("names no dead letter"), "{bare}");
    for args in [&["orders/1", "--all"][..], &["orders", "mails", "--all"], &["orders/1", "--dry-run"]] {
        cli.run(&[&["dlq", "purge"], args].concat()).failed();
    }
    assert_eq!(cli.sql(CENSUS).await, "3 0");

    assert_eq!(
        cli.run(&["dlq", "purge", "orders", "--all", "--dry-run"]).done(),
        "3 dead letters would be purged"
    );
    assert_eq!(cli.sql(CENSUS).await, "3 0");
    let purged = cli.run(&["dlq", "purge", "orders", "--all", "--yes", "--json"]).json();
    assert_eq!(purged, json!({"queue": "orders", "purged": 3}));
    cli.run(&["dlq", "purge", "orders", "--all", "--yes"]).nothing();
}

#[tokio::test]
async fn single_and_old_dead_letters_are_purged_without_asking() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 4).await;
    cli.sql("UPDATE vtq.orders_dlq SET dead_lettered_at = now() - interval '31 days' WHERE msg_id = 4").await;

    assert_eq!(
        cli.run(&["dlq", "purge", "orders", "--older-than", "30d", "--dry-run"]).stdout(),
        "1 dead letter would be purged"
    );
    assert_eq!(cli.run(&["dlq", "purge", "orders", "--older-than", "30d"]).stdout(), "1 dead letter purged");
    cli.run(&["dlq", "purge", "orders", "--older-than", "30d"]).nothing();

    let some = cli.run(&["dlq", "purge", "orders/1", "orders/9"]);
    assert_eq!(some.stdout(), "orders/1 purged");
    assert_eq!(some.nothing(), "not in the dead-letter queue: orders/9");
    assert_eq!(cli.run(&["dlq", "purge", "orders", "2", "3"]).done(), "orders/2 purged\norders/3 purged");
    assert_eq!(cli.sql(CENSUS).await, "0 0");
}

#[tokio::test]
async fn purge_takes_the_filter_of_retry_all() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 4).await;
    cli.sql("UPDATE vtq.orders_dlq SET dead_lettered_at = now() - interval '31 days' WHERE msg_id = 4").await;

    let purge = |filter: &[&str]| cli.run(&[&["dlq", "purge", "orders"], filter].concat());
    let dry = purge(&["--message", "2", "--dry-run", "--json"]).json();
    assert_eq!(dry, json!({"queue": "orders", "would_purge": 1}));
    assert_eq!(cli.sql(CENSUS).await, "4 0");

    purge(&["--reason", "worker_died"]).nothing();
    purge(&["--older-than", "30d", "--message", "2"]).nothing();
    assert_eq!(purge(&["--message", "2"]).stdout(), "1 dead letter purged");
    assert_eq!(purge(&["--class", "Broken", "--older-than", "30d"]).stdout(), "1 dead letter purged");
    assert_eq!(purge(&["--reason", "permanent_failure", "--no-undo"]).done(), "2 dead letters purged");
    assert!(purge(&["--all", "--class", "Broken"]).failed().contains("'--all' cannot be used with"));
    assert!(cli.run(&["dlq", "purge", "orders/1", "--class", "Broken"]).failed().contains("orders/1"));
    assert!(cli.run(&["dlq", "purge", "orders", "1", "--class", "B"]).failed().contains("name of one queue"));
}

#[tokio::test]
async fn dead_letters_whose_unique_key_is_taken_are_skipped_and_reported() {
    let cli = Cli::with_queues(&["orders"]).await;
    for id in ["1", "2"] {
        cli.run(&["send", "orders", id, "--unique-key", id]).done();
    }
    cli.run(&["read", "orders", "-n", "2"]).done();
    for lease in ["1:1", "2:1"] {
        cli.run(&["fail", "orders", lease, "--permanent"]).done();
    }
    cli.run(&["send", "orders", "3", "--unique-key", "1"]).done();

    let one = cli.run(&["dlq", "retry", "orders/1"]).failed();
    let all = cli.run(&["dlq", "retry-all", "orders"]).done();

    assert!(one.contains(r#"unique_key "1" of dead letter orders/1 is taken by message 3"#), "{one}");
    assert_eq!(
        all,
        "1 dead letter retried; 1 skipped: expired, replaced by a newer success, or the unique key is in use"
    );
}

#[tokio::test]
async fn causes_suggest_a_command_that_tests_a_few() {
    let cli = Cli::with_queues(&["orders", "mails"]).await;
    cli.make_dead("orders", 3).await;
    let refused = cli.run(&["dlq", "causes"]).stderr().to_owned();
    cli.sql("SELECT vtq.send('mails', '1', max_attempts => 1)").await;
    cli.sql(
        "SELECT count(f) FROM vtq.read('mails', qty => 1) AS r,
            LATERAL vtq.fail('mails', r.msg_id, r.read_ct, '\"no answer\"') AS f",
    )
    .await;

    let causes = cli.run(&["dlq", "causes", "--json"]).json();
    let shown = cli.run(&["dlq", "causes"]);

    // Their handler refused them for good: time alone mends nothing.
    assert_eq!(refused, "vtq: a retry may fail again. Check the error first: vtq explain orders/3");

    assert_eq!(causes[0]["queue"], "orders");
    assert_eq!((&causes[0]["letters"], &causes[1]["letters"]), (&json!(3), &json!(1)));
    let cause = causes[0]["cause"].as_str().unwrap();
    shown.expect(0);
    assert!(shown.stdout().contains("Broken: no way"), "{}", shown.stdout());
    let failed = causes[1]["cause"].as_str().unwrap();
    let next = format!(
        "vtq: once fixed, test with 1 dead letter: vtq dlq retry-all mails --cause {failed} --trial 1"
    );
    assert_eq!(shown.stderr(), next);
    assert_eq!(
        cli.run(&["dlq", "causes", "--reason", "expired"]).nothing(),
        "there are no dead letters that match"
    );
    let listed = cli.run(&["dlq", "list", "--cause", cause, "--message", "2", "--json"]).json();
    assert_eq!((listed.as_array().unwrap().len(), &listed[0]["msg_id"]), (1, &json!(2)));
}

/// Reads what a trial has sent back, as a worker would.
async fn leased(cli: &Cli, number: usize) {
    for _ in 0..200 {
        let leased = "SELECT count(*) FROM vtq.read('orders', qty => 10)";
        let held = "SELECT count(*) FROM vtq.orders WHERE vt > clock_timestamp()";
        cli.sql(leased).await;
        if cli.sql(held).await == number.to_string() {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    panic!("the trial has sent nothing back");
}

#[tokio::test]
async fn trial_prints_the_outcome_of_each_message() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 3).await;

    let trial = cli.command(&["dlq", "retry-all", "orders", "--trial", "2"]).spawn().unwrap();
    leased(&cli, 1).await;
    cli.sql("SELECT vtq.ack('orders', '{1}', '{2}')").await;
    leased(&cli, 1).await;
    cli.sql(r#"SELECT vtq.fail('orders', 2, 2, '{"class": "Broken", "message": "still"}')"#).await;
    let ended = trial.wait_with_output().unwrap();

    let stdout = String::from_utf8_lossy(&ended.stdout);
    let mut lines: Vec<&str> = stdout.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["orders/1 done", "orders/2 failed again, and has attempts left: Broken: still"]);
    assert_eq!(
        String::from_utf8_lossy(&ended.stderr).trim_end(),
        "vtq: no worker is registered for orders: the retried messages wait until one starts\n\
         vtq: 2 dead letters tried: 1 done, 1 failed again\n\
         vtq: 1 dead letter left: they remain in the dead-letter queue"
    );
    assert_eq!(ended.status.code(), Some(1));
    assert_eq!(cli.sql(CENSUS).await, "1 1");
}

#[tokio::test]
async fn trial_in_a_paused_queue_moves_nothing() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 2).await;
    cli.run(&["pause", "orders", "--reason", "the bank is down"]).done();

    let refusal = cli.run(&["dlq", "retry-all", "orders", "--trial", "2"]).failed();

    assert_eq!(
        refusal,
        "queue `orders` is paused, the bank is down, so the trial cannot run. Resume it first: vtq resume orders"
    );
    assert_eq!(cli.sql(CENSUS).await, "2 0");
}

#[tokio::test]
async fn message_cancelled_during_a_trial_is_not_reported_as_done() {
    let cli = Cli::with_queues(&["orders"]).await;
    cli.make_dead("orders", 1).await;

    let trial = cli.command(&["dlq", "retry-all", "orders", "--trial", "1"]).spawn().unwrap();
    leased(&cli, 1).await;
    cli.run(&["cancel", "orders/1"]).done();
    let ended = trial.wait_with_output().unwrap();

    let stdout = String::from_utf8_lossy(&ended.stdout);
    assert!(stdout.starts_with("orders/1 cancelled at "), "{stdout}");
    assert_eq!(ended.status.code(), Some(1));
}
