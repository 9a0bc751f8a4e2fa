//! The statistics and the health of job kinds, and the samples of the backlog.

use serde_json::{Value, json};

use crate::sql::role::Role;
use crate::sql::session::{Session, buffers};

/// Reports counts as a worker does, `minutes_ago`. Each kind has its successes and its failures.
async fn report(s: &Session, minutes_ago: u32, kinds: &[(&str, u64, u64)]) {
    let counts = |done: u64, failed: u64| {
        json!({
            "done_ct": done, "failed_ct": failed, "dead_ct": 0,
            "waited": [done + failed], "waited_for": 0, "ran": [0, done + failed], "ran_for": 0,
        })
    };
    let of_kind = |&(kind, done, failed): &(&str, u64, u64)| {
        let mut counts = counts(done, failed);
        counts["kind"] = kind.into();
        counts
    };
    let mut queue = counts(kinds.iter().map(|kind| kind.1).sum(), kinds.iter().map(|kind| kind.2).sum());
    queue["queue"] = "q".into();
    queue["kinds"] = kinds.iter().map(of_kind).collect();
    let covered = 2 * minutes_ago;
    s.run(&format!(
        "SELECT vtq._hand_in(gen_random_uuid()::text, 1, '{covered} min', $json$[{queue}]$json$)"
    ))
    .await;
}

/// Sends messages of a kind, and fails one attempt of each. They are not due again within the test.
async fn fail(s: &Session, kind: &str, count: u32) {
    s.run(&format!(
        r#"SELECT vtq.send('q', '1', jsonb_build_object('vtq_kind', $k${kind}$k$)) FROM generate_series(1, {count});
        SELECT vtq.fail('q', msg_id, read_ct, '{{"class": "Timeout", "message": "card 4242"}}', '1 h')
        FROM vtq.read('q', '1 h', {count})"#
    ))
    .await;
}

async fn succeed(s: &Session, count: u32) {
    s.run(&format!(
        "SELECT vtq.send_batch('q', array_fill('1'::jsonb, ARRAY[{count}]));
        SELECT vtq.ack('q', array_agg(msg_id), array_agg(read_ct)) FROM vtq.read('q', '1 h', {count})"
    ))
    .await;
}

/// A queue in which the kind `sync` has failed ten times, among 100 successes of the kind `mail`.
async fn with_failing_kind() -> Session {
    let s = Session::with_queue("{}").await;
    fail(&s, "sync", 10).await;
    succeed(&s, 100).await;
    report(&s, 2, &[("sync", 0, 10), ("mail", 100, 0)]).await;
    s
}

async fn state(s: &Session) -> String {
    s.value("SELECT state FROM vtq.health('q')").await
}

async fn failing(s: &Session) -> Vec<String> {
    s.values("SELECT kind FROM vtq.failing_kinds('q')").await
}

#[tokio::test]
async fn reports_are_summed_for_each_kind_and_period() {
    let s = Session::with_queue("{}").await;
    report(&s, 0, &[("b", 1, 2), ("a", 3, 0)]).await;
    report(&s, 30, &[("b", 10, 0)]).await;
    report(&s, 600, &[("b", 100, 0), ("c", 1, 0)]).await;

    let since = async |since: &str| {
        s.rows(&format!(
            "SELECT kind, done_ct, failed_ct, run_p99 > wait_p99 AS ok FROM vtq.kind_figures('q', {since})"
        ))
        .await
    };

    let row = |kind, done, failed| json!({"kind": kind, "done_ct": done, "failed_ct": failed, "ok": true});
    assert_eq!(since("NULL").await, json!([row("a", 3, 0), row("b", 11, 2)]));
    assert_eq!(since("'-infinity'").await, json!([row("a", 3, 0), row("b", 111, 2), row("c", 1, 0)]));
    assert_eq!(since("now() + '1 day'").await, json!([]));
    assert_eq!(s.code("SELECT vtq.kind_figures('typo')").await, "VT001");
}

#[tokio::test]
async fn report_of_an_older_worker_counts_only_for_the_queue() {
    let s = Session::with_queue("{}").await;

    s.run(
        r#"SELECT vtq._hand_in('w', 1, '0 s', '[{"queue": "q", "done_ct": 7, "failed_ct": 0, "dead_ct": 0,
            "waited": [7], "waited_for": 0, "ran": [7], "ran_for": 0}]')"#,
    )
    .await;

    assert_eq!(s.value::<i64>("SELECT sum(done_ct)::bigint FROM vtq.figures('q')").await, 7);
    assert_eq!(s.count("vtq.kind_figures('q')").await, 0);
}

#[tokio::test]
async fn sql_worker_reports_its_deliveries() {
    let s = Session::with_queue("{}").await;

    s.run(
        r#"SELECT vtq.report_deliveries('q', '[
            {"kind": "ship", "outcome": "done", "wait_seconds": 0, "run_seconds": 1.5},
            {"kind": "ship", "outcome": "retry", "wait_seconds": 0, "run_seconds": 1.5},
            {"kind": "ship", "outcome": "deferred", "wait_seconds": 0, "run_seconds": 60},
            {"outcome": "done", "wait_seconds": 0, "run_seconds": 0}]')"#,
    )
    .await;

    assert_eq!(s.value::<i64>("SELECT sum(done_ct)::bigint FROM vtq.figures('q')").await, 2);
    let kinds = "SELECT concat_ws(' ', kind, done_ct, failed_ct, run_p99) FROM vtq.kind_figures('q')";
    assert_eq!(s.value::<String>(kinds).await, "ship 1 1 00:00:01.542211");
    for invalid in ["{}", "[null]", r#"[{"outcome": "done", "wait_seconds": -1, "run_seconds": 0}]"#] {
        let call = format!("SELECT vtq.report_deliveries('q', '{invalid}')");
        assert_eq!(s.code(&call).await, "22023");
    }
}

#[tokio::test]
async fn kinds_beyond_the_limit_are_summed_until_unused_ones_make_room() {
    let s = Session::with_queue("{}").await;
    let names: Vec<String> = (0..120).map(|number| format!("old {number:03}")).collect();
    let old: Vec<_> = names.iter().map(|name| (name.as_str(), 1, 0)).collect();
    let recent = async || s.rows("SELECT kind, done_ct FROM vtq.kind_figures('q')").await;
    report(&s, 9 * 24 * 60, &old).await;
    assert_eq!(s.count("vtq._kind_totals()").await, 101);

    report(&s, 0, &[("old 007", 1, 0), ("new", 2, 0), ("newer", 4, 0), ("", 8, 0)]).await;
    assert_eq!(recent().await, json!([{"kind": "old 007", "done_ct": 1}, {"kind": null, "done_ct": 14}]));

    s.run("SELECT vtq.maintain('q')").await;
    report(&s, 0, &[("new", 2, 0), (&"x".repeat(5000), 16, 0)]).await;
    let expected = json!([{"kind": "new", "done_ct": 2}, {"kind": "old 007", "done_ct": 1}, {"kind": null, "done_ct": 30}]);
    assert_eq!(recent().await, expected);
    assert_eq!(s.count("vtq._kind_figure").await, 9);
}

#[tokio::test]
async fn failing_kind_makes_its_queue_unhealthy_until_its_jobs_are_gone() {
    let s = with_failing_kind().await;

    let health = s.row("SELECT state, detail, last_error_class, last_error FROM vtq.health('q')").await;
    let finding = s.row("SELECT says, remedy FROM vtq._diagnose(NULL) WHERE code = 'queue.failing'").await;
    s.run("SELECT vtq.cancel('q', msg_id) FROM vtq.q").await;

    let detail = r#"10 of the last 10 attempts of kind "sync" failed"#;
    assert_eq!(
        health,
        json!({"state": "failing", "detail": detail, "last_error_class": "Timeout", "last_error": "Timeout: card 4242"})
    );
    assert!(finding["says"].as_str().unwrap().contains(detail), "{finding}");
    assert!(finding["remedy"].as_str().unwrap().ends_with("vtq messages q --kind='sync'"), "{finding}");
    assert_eq!(state(&s).await, "healthy");
}

#[tokio::test]
async fn doctor_lists_the_dead_letters_of_a_failing_kind_that_has_some() {
    let s = with_failing_kind().await;
    s.run(
        r#"SELECT vtq.send('q', '1', '{"vtq_kind": "sync"}');
        SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q')"#,
    )
    .await;

    let remedy: String = s.value("SELECT remedy FROM vtq._diagnose(NULL) WHERE code = 'queue.failing'").await;

    assert!(remedy.contains("`vtq messages q --kind='sync'`"), "{remedy}");
    assert!(remedy.ends_with(": vtq dlq causes q --kind='sync'"), "{remedy}");
}

#[tokio::test]
async fn kind_recovers_with_five_successes_after_its_last_failure() {
    let s = with_failing_kind().await;

    report(&s, 0, &[("sync", 4, 0)]).await;
    assert_eq!(state(&s).await, "failing");
    report(&s, 0, &[("sync", 1, 0)]).await;
    assert_eq!(state(&s).await, "healthy");
}

#[tokio::test]
async fn one_bad_message_or_a_minority_of_failures_is_not_a_failing_kind() {
    let s = Session::with_queue("{}").await;
    fail(&s, "poison", 1).await;
    s.run("UPDATE vtq.q SET max_attempts = 99").await;
    for _ in 0..6 {
        s.make_visible(1).await;
        s.run(r#"SELECT vtq.fail('q', msg_id, read_ct, '"no"', '1 h') FROM vtq.read('q', '1 h', 1)"#).await;
    }
    fail(&s, "flaky", 10).await;
    succeed(&s, 100).await;

    report(&s, 0, &[("poison", 0, 7), ("flaky", 10, 10), ("mail", 90, 0)]).await;

    assert_eq!(s.count("vtq.q_attempts WHERE msg_id = 1").await, 7);
    assert_eq!(state(&s).await, "healthy");
}

#[tokio::test]
async fn rare_kind_is_judged_since_its_last_success() {
    let s = Session::with_queue("{}").await;
    fail(&s, "rare", 5).await;
    s.run("UPDATE vtq.q_attempts SET ended_at = now() - msg_id * interval '8 min'").await;
    report(&s, 50, &[("rare", 20, 0)]).await;
    for minutes_ago in [40, 32, 24, 16, 8] {
        report(&s, minutes_ago, &[("rare", 0, 1)]).await;
    }
    assert_eq!(failing(&s).await, ["rare"]);

    report(&s, 0, &[("rare", 1, 0)]).await;
    assert_eq!(state(&s).await, "healthy");
}

#[tokio::test]
async fn failures_of_several_hours_are_dated_by_their_first_hour() {
    let s = with_failing_kind().await;
    report(&s, 600, &[("sync", 5, 0)]).await;
    report(&s, 300, &[("sync", 0, 5)]).await;

    let sql = "SELECT now() - since BETWEEN '5 h' AND '6 h 1 min' FROM vtq.health('q')";
    assert!(s.value::<bool>(sql).await);
}

#[tokio::test]
async fn kind_is_named_while_its_failures_outnumber_the_successes_but_not_once_the_others_fail() {
    let s = with_failing_kind().await;
    fail(&s, "sync", 300).await;
    report(&s, 2, &[("sync", 0, 300)]).await;
    assert_eq!(failing(&s).await, ["sync"]);

    fail(&s, "mail", 20).await;
    report(&s, 0, &[("mail", 0, 20)]).await;
    assert_eq!((state(&s).await, failing(&s).await), ("failing".into(), vec![]));

    report(&s, 0, &[("mail", 0, 200)]).await;
    assert_eq!((state(&s).await, failing(&s).await), ("failing".into(), vec![]));
}

#[tokio::test]
async fn doctor_quotes_a_kind_for_the_shell() {
    let s = Session::with_queue("{}").await;
    let kind = r#"-it's "$(x)" \ %s"#;
    fail(&s, kind, 5).await;
    report(&s, 0, &[(kind, 0, 5)]).await;

    let remedy: String = s.value("SELECT remedy FROM vtq._diagnose(NULL) WHERE code = 'queue.failing'").await;

    let word = remedy.split_once("vtq messages q ").unwrap().1;
    let printed =
        std::process::Command::new("sh").args(["-c", &format!("printf %s {word}")]).output().unwrap();
    assert_eq!(String::from_utf8(printed.stdout).unwrap(), format!("--kind={kind}"));
}

#[tokio::test]
async fn cost_of_a_failing_kind_does_not_grow_with_its_failures() {
    let s = with_failing_kind().await;
    fail(&s, "sync", 500).await;
    let before = buffers(&s, "SELECT vtq.failing_kinds('q')").await;

    fail(&s, "sync", 3000).await;

    let after = buffers(&s, "SELECT vtq.failing_kinds('q')").await;
    assert!(after < 2 * before, "{before} and {after}");
}

#[tokio::test]
async fn limited_roles_report_and_read_kinds_and_the_backlog() {
    let s = with_failing_kind().await;
    for purpose in ["work", "read", "operate"] {
        let role = Role::create(&s, purpose).await;
        s.run(&format!(
            "SELECT vtq.grant('q', '{0}', '{purpose}'); SET SESSION AUTHORIZATION {0}",
            role.name()
        ))
        .await;
        if purpose == "work" {
            report(&s, 0, &[("new", 1, 0)]).await;
            assert_eq!(s.value::<Value>("SELECT vtq.maintain('q')").await["errors"], Value::Null);
        }

        assert_eq!(failing(&s).await, ["sync"]);
        assert_eq!(s.count("vtq.kind_figures('q')").await, 3);
        assert!(
            s.count("vtq._backlog_history('q', now() - '1 h'::interval, '1 min') WHERE message_ct = 0").await
                > 0
        );
        role.drop(&s).await;
    }
}

#[tokio::test]
async fn statistics_follow_a_rename_and_end_with_their_queue() {
    let s = with_failing_kind().await;
    s.run("SELECT vtq.maintain('q')").await;

    s.run("SELECT vtq.rename_queue('q', 'r')").await;
    assert_eq!(s.count("vtq.failing_kinds('r')").await, 1);
    assert_eq!(s.count("vtq._backlog WHERE queue = 'r'").await, 2);

    s.run("SELECT vtq.drop_queue('r')").await;
    assert_eq!((s.count("vtq._kind_figure").await, s.count("vtq._backlog").await), (0, 0));
}

#[tokio::test]
async fn maintenance_samples_the_backlog_without_a_worker_and_gaps_stay_empty() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.send('q', '1'), vtq.send('q', '1', delay => '1 h'), vtq.send('q', '1', group_key => 'g')
        FROM generate_series(1, 3);
        SELECT vtq.pause('q');
        INSERT INTO vtq._backlog VALUES ('q', 1, now() - interval '26 h', 1), ('q', 60, now() - interval '9 days', 1);
        SELECT vtq.maintain('q');
        UPDATE vtq._backlog SET began_at = began_at - interval '30 min' WHERE minutes = 1",
    )
    .await;

    let history = async |last: &str, step: &str| {
        s.values::<Option<i64>>(&format!(
            "SELECT message_ct FROM vtq._backlog_history('q', now() - '{last}'::interval, '{step}')"
        ))
        .await
    };

    let mut hour = history("1 h", "1 min").await;
    assert_eq!(hour.iter().flatten().count(), 6, "a sample is valid for five more minutes");
    hour.dedup();
    assert_eq!(hour, [None, Some(6), None]);
    assert_eq!(history("7 days", "3 h").await.into_iter().flatten().collect::<Vec<_>>(), [6]);
    assert_eq!(s.count("vtq._backlog").await, 2);
}

#[tokio::test]
async fn kind_whose_jobs_mostly_go_to_sleep_is_not_failing() {
    let s = with_failing_kind().await;
    assert_eq!(state(&s).await, "failing");

    s.run(
        r#"SELECT vtq.send('q', '1', '{"vtq_kind": "sync"}') FROM generate_series(1, 40);
        SELECT vtq.suspend('q', msg_id, read_ct, 'trial', 'sleep', '14 days') FROM vtq.read('q', qty => 40)"#,
    )
    .await;

    assert_eq!(state(&s).await, "healthy");
}
