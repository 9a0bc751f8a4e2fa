//! With `on_conflict => 'replace'`, the latest payload always runs, and runs last.

use crate::sql::history::{READ, after, drain};
use crate::sql::session::Session;

fn replace(version: u8, options: &str) -> String {
    format!(
        "SELECT outcome FROM vtq.send_report('q', '{version}', unique_key => 'k', on_conflict => 'replace'{options})"
    )
}

const ACK_FIRST: &str = "SELECT vtq.ack_one('q', 1, 1)";

async fn states(s: &Session) -> Vec<String> {
    s.values("SELECT state FROM vtq.find('q', '{}') ORDER BY msg_id").await
}

#[tokio::test]
async fn replacement_of_a_running_job_runs_after_it_however_that_ends() {
    let ends = [
        ACK_FIRST,
        "SELECT vtq.fail('q', 1, 1, 'timeout')",
        "SELECT vtq.dead_letter('q', 1, 1)",
        "SELECT vtq.release('q', '{1}', '{1}')",
        "SELECT vtq.cancel('q', 1)",
    ];
    for (end, lane) in ends.into_iter().zip(["", ", exclusive_key => 'x'"].into_iter().cycle()) {
        let s = after("{}", &[&replace(1, ""), READ, &replace(2, lane), &replace(3, lane)]).await;

        assert_eq!(drain(&s, "q").await, "", "{end}");
        assert_eq!(states(&s).await, ["in_flight", "waiting"]);
        s.run(end).await;
        assert_eq!(drain(&s, "q").await, "3", "{end}");
    }
}

#[tokio::test]
async fn explain_names_the_older_copy() {
    let s = after("{}", &[&replace(1, ""), READ, &replace(2, "")]).await;

    for _ in ["before a sweep", "after it"] {
        let why = s
            .value::<String>(
                "SELECT concat_ws(': ', e ->> 'wait_reason', e ->> 'why') FROM vtq.explain('q', 2) AS e",
            )
            .await;
        assert_eq!(why, "key: waits for message 1, which has the same unique key and has not ended");
        s.run("SELECT vtq.sweep('q')").await;
    }
}

#[tokio::test]
async fn replacement_whose_send_commits_after_the_older_copy_has_ended_runs() {
    let s = after("{}", &[&replace(1, ""), READ]).await;
    let sender = s.another().await;
    sender.run(&format!("BEGIN; {}", replace(2, ""))).await;

    s.run(ACK_FIRST).await;
    sender.run("COMMIT").await;

    assert_eq!(drain(&s, "q").await, "2");
}

#[tokio::test]
async fn replacement_keeps_a_delay_that_it_gets_while_it_waits() {
    for postpone in [&replace(3, ", delay => '1 h'"), "SELECT vtq.reschedule('q', 2, '1 h')"] {
        let s = after("{}", &[&replace(1, ""), READ, &replace(2, ""), READ, postpone, ACK_FIRST]).await;

        assert_eq!(states(&s).await, ["delayed"], "{postpone}");
    }
}

#[tokio::test]
async fn copy_without_replace_may_run_beside_the_older_one() {
    let send = "SELECT vtq.send('q', '1', unique_key => 'k', unique_until => 'started')";
    let s = after("{}", &[send, READ, send]).await;

    assert_eq!(s.read(1).await, [2]);
}

#[tokio::test]
async fn replacement_waits_for_a_suspended_job_which_gets_the_signals() {
    let lane = ", exclusive_key => 'x'";
    let suspend = "SELECT vtq.suspend('q', 1, 1, 'paid', 'signal')";
    let s = after("{}", &[&replace(1, lane), READ, suspend, &replace(2, lane)]).await;
    assert_eq!(drain(&s, "q").await, "");

    assert_eq!(s.value::<i64>("SELECT msg_id FROM vtq.signal_by_key('q', 'k', 'paid')").await, 1);

    assert_eq!(drain(&s, "q").await, "1 2");
}

#[tokio::test]
async fn each_time_of_a_replacement_replaces_the_old_one() {
    let times = |hours: u8| {
        ["visible_at", "retry_until", "expires_at"]
            .iter()
            .zip(hours..)
            .map(|(name, hour)| format!(", {name} => '2100-01-01 {hour}:00+00'"))
            .collect::<String>()
    };
    let stored =
        "SELECT concat_ws(' ', message, (SELECT string_agg(to_char(t AT TIME ZONE 'UTC', 'HH24'), ' ')
        FROM unnest(ARRAY[ready_at, retry_until, expires_at]) AS t)) FROM vtq.q";
    let s = after("{}", &[&replace(1, &times(4)), &replace(2, &times(7))]).await;
    assert_eq!(s.value::<String>(stored).await, "2 07 08 09");

    s.run(&replace(3, "")).await;
    assert_eq!(s.value::<String>(stored).await, "3 07 08 09");

    s.run(&replace(4, ", visible_at => '2000-01-01'")).await;
    assert_eq!(drain(&s, "q").await, "4");
}
