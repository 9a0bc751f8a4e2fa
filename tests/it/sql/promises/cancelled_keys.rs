//! A job that is cancelled while it runs keeps its group or exclusive key until its handler has stopped.

use crate::sql::history::{READ, UNDO_LAST, after, drain};
use crate::sql::session::Session;

const CANCEL: &str = "SELECT vtq.cancel_with_undo('q', 1)";

/// Message 1 is running, and message 2 waits for its key.
async fn running(key: &str) -> Session {
    let send = format!(
        "SELECT vtq.send('q', to_jsonb(n), {key} => 'k', unique_key => n::text) FROM generate_series(1, 2) AS n"
    );
    after("{}", &[&send, "SELECT vtq.request_result('q', 1)", READ]).await
}

#[tokio::test]
async fn next_job_starts_when_the_cancelled_handler_reports_any_outcome() {
    let reports = [
        "ack_one('q', 1, 1)",
        "fail('q', 1, 1, 'x')",
        "release('q', '{1}', '{1}')",
        "defer('q', 1, 1, '1 h')",
    ];
    for (report, key) in reports.into_iter().zip(["group_key", "exclusive_key"].into_iter().cycle()) {
        let s = running(key).await;
        s.run(CANCEL).await;
        assert_eq!(drain(&s, "q").await, "", "{key}");

        s.run(&format!("SELECT vtq.{report}")).await;

        assert_eq!(drain(&s, "q").await, "2", "{report}");
        assert_eq!((s.count("vtq.q").await, s.count("vtq.q_dlq").await), (0, 0));
    }
}

#[tokio::test]
async fn next_job_starts_when_the_lease_of_the_cancelled_one_expires() {
    let s = running("exclusive_key").await;
    s.run(CANCEL).await;

    s.run("UPDATE vtq.q SET vt = clock_timestamp() WHERE msg_id = 1; SELECT vtq.sweep('q')").await;

    assert_eq!(drain(&s, "q").await, "2");
    assert_eq!((s.count("vtq.q").await, s.count("vtq.q_dlq").await), (0, 0));
}

#[tokio::test]
async fn job_counts_as_cancelled_at_once() {
    let s = running("group_key").await;

    s.run(CANCEL).await;

    let seen = "SELECT concat_ws(' ', (SELECT state FROM vtq.results('q', '{1}')), (SELECT outcome FROM vtq.outcomes('q', '{1}')),
        vtq.count('q', '{}'), vtq.signal('q', 1, 'go'), vtq.reschedule('q', 1, '1 h'), vtq.cancel('q', 1)::text,
        (vtq.send_report('q', '3', unique_key => '1')).outcome)";
    assert_eq!(s.value::<String>(seen).await, "cancelled removed 1 unknown missing false sent");
}

#[tokio::test]
async fn undo_runs_the_job_again_after_its_handler_has_stopped() {
    let s = running("group_key").await;

    s.run(CANCEL).await;
    s.run(UNDO_LAST).await;

    assert_eq!(drain(&s, "q").await, "");
    s.run("UPDATE vtq.q SET vt = clock_timestamp() WHERE msg_id = 1").await;
    assert_eq!(drain(&s, "q").await, "1 2");
}
