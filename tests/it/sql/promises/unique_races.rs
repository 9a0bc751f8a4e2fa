//! Unique keys with several at once: one live message, nobody gets an error, and whoever must wait gets the right answer.

use serde_json::json;

use super::races::spawn_blocked;
use super::unique::{archived, live, send};
use crate::sql::session::Session;

const SEND: &str = "SELECT msg_id, outcome FROM vtq.send_report('q', '2', unique_key => 'k')";

#[tokio::test]
async fn eight_senders_of_one_key_make_one_message() {
    let s = Session::with_queue("{}").await;
    let mut senders = Vec::new();
    for _ in 0..8 {
        let session = s.another().await;
        senders.push(tokio::spawn(async move {
            let mut sent = Vec::new();
            for round in 0..50 {
                let sql = format!(
                    "SELECT jsonb_build_array(msg_id, outcome)
                    FROM vtq.send_report('q', '1', unique_key => 'k{round}')"
                );
                sent.push(session.value::<serde_json::Value>(&sql).await);
            }
            sent
        }));
    }
    let mut answers = Vec::new();
    for sender in senders {
        answers.push(sender.await.unwrap());
    }

    for round in 0..50 {
        let of_round: Vec<_> = answers.iter().map(|answers| &answers[round]).collect();
        assert_eq!(of_round.iter().filter(|answer| answer[1] == "sent").count(), 1, "{of_round:?}");
        assert!(of_round.iter().all(|answer| answer[0] == of_round[0][0]), "{of_round:?}");
    }
    assert_eq!(s.count("vtq.q").await, 50);
}

/// Sends, reads, failures, acks and restarts of one key from eight sessions at once.
#[tokio::test]
async fn key_is_never_taken_twice_under_random_concurrent_calls() {
    for until in ["done", "started"] {
        let s = Session::with_queue(r#"{"max_attempts": 1000, "backoff": {"kind": "fixed", "base": 0.001}}"#)
            .await;
        let mut users = Vec::new();
        for user in 0..8_u32 {
            let session = s.another().await;
            users.push(tokio::spawn(async move {
                for round in 0..60_u32 {
                    let how = ["skip", "replace"][(round % 2) as usize];
                    session
                        .run(&format!(
                            "SELECT vtq.send('q', '{round}', unique_key => 'k', on_conflict => '{how}',
                                unique_until => '{until}')"
                        ))
                        .await;
                    let end = match (user + round) % 4 {
                        0 => "vtq.ack('q', ARRAY[r.msg_id], ARRAY[r.read_ct])",
                        1 => "vtq.release('q', ARRAY[r.msg_id], ARRAY[r.read_ct])",
                        _ => "vtq.fail('q', r.msg_id, r.read_ct, NULL, '0')",
                    };
                    // Two statements, two transactions: others come in between.
                    let read = session.rows("SELECT msg_id, read_ct FROM vtq.read('q', qty => 2)").await;
                    for lease in read.as_array().unwrap() {
                        let lease = format!(
                            "(VALUES ({}, {})) AS r (msg_id, read_ct)",
                            lease["msg_id"], lease["read_ct"]
                        );
                        session.run(&format!("SELECT {end} FROM {lease}")).await;
                    }
                }
            }));
        }
        for user in users {
            user.await.unwrap();
        }

        let waiting: i64 = s.value("SELECT count(*) FROM vtq.q WHERE vt = ready_at").await;
        assert!(waiting <= 1, "{until}: {waiting} wait with one key");
        let all: i64 = s.value("SELECT count(*) FROM vtq.q").await;
        assert_eq!(all, waiting, "{until}: nobody holds a lease any more");
        let sent: i64 = s.value("SELECT last_value FROM vtq._q_seq").await;
        assert!(sent > 10, "{until}: {sent} ids were drawn, so nothing was settled meanwhile");
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn a_second_sender_waits_for_the_first_ones_transaction() {
    let s = Session::with_queue("{}").await;

    s.run("BEGIN; SELECT vtq.send('q', '1', unique_key => 'k')").await;
    let second = spawn_blocked(&s, SEND).await;
    s.run("COMMIT").await;

    assert_eq!(second.await.unwrap(), json!([{"msg_id": 1, "outcome": "skipped"}]));
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn second_sender_succeeds_when_the_first_rolls_back() {
    let s = Session::with_queue("{}").await;

    s.run("BEGIN; SELECT vtq.send('q', '1', unique_key => 'k')").await;
    let second = spawn_blocked(&s, SEND).await;
    s.run("ROLLBACK").await;

    assert_eq!(second.await.unwrap()[0]["outcome"], "sent");
    assert_eq!(s.count("vtq.q").await, 1);
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn skipping_sender_does_not_wait_for_a_lock_on_the_message() {
    let s = Session::with_queue("{}").await;
    let other = s.another().await;
    s.run("SELECT vtq.send('q', '1', unique_key => 'k')").await;

    s.run("BEGIN; SELECT vtq.read('q')").await;
    other.run("SET lock_timeout = '1 ms'").await;
    let answer = other.row(SEND).await;
    s.run("COMMIT").await;

    assert_eq!(answer, json!({"msg_id": 1, "outcome": "skipped"}));
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn a_key_is_taken_until_the_ack_has_committed() {
    for (unique_for, outcome) in [("NULL", "sent"), ("'1 h'", "skipped")] {
        let s = Session::with_queue("{}").await;
        let other = s.another().await;
        s.run(&format!("SELECT vtq.send('q', '1', unique_key => 'k', unique_for => {unique_for})")).await;
        s.read(1).await;

        s.run("BEGIN; SELECT vtq.ack('q', '{1}', '{1}')").await;
        let before = other.row(SEND).await;
        s.run("COMMIT").await;
        let after = other.row(SEND).await;

        assert_eq!(before, json!({"msg_id": 1, "outcome": "skipped"}));
        assert_eq!(after["outcome"], outcome, "{unique_for}");
        assert_eq!(s.count("vtq.q").await, i64::from(outcome == "sent"));
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn failure_concurrent_with_a_send_is_superseded_after_the_send_commits() {
    for (end, outcome, left) in
        [("COMMIT", "superseded", json!([[2, 2]])), ("ROLLBACK", "retry", json!([[1, 1]]))]
    {
        let s = Session::with_queue("{}").await;
        send(&s, 1, ", unique_until => 'started'").await;
        s.read(1).await;

        s.run("BEGIN; SELECT vtq.send('q', '2', unique_key => 'k', unique_until => 'started')").await;
        let failure = spawn_blocked(&s, "SELECT outcome FROM vtq.fail('q', 1, 1, NULL, '1 h')").await;
        s.run(end).await;

        assert_eq!(failure.await.unwrap(), json!([{"outcome": outcome}]), "{end}");
        assert_eq!(live(&s).await, left);
    }
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn replacement_concurrent_with_a_read_is_skipped_and_reported() {
    let s = Session::with_queue("{}").await;
    send(&s, 1, "").await;

    s.run("BEGIN; SELECT vtq.read('q')").await;
    let replacement = spawn_blocked(
        &s,
        "SELECT msg_id, outcome FROM vtq.send_report('q', '2', unique_key => 'k', on_conflict => 'replace')",
    )
    .await;
    s.run("COMMIT").await;

    assert_eq!(replacement.await.unwrap(), json!([{"msg_id": 1, "outcome": "skipped"}]));
    assert_eq!(live(&s).await, json!([[1, 1]]));
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn two_senders_that_supersede_one_retry_create_one_message() {
    let s = Session::with_queue("{}").await;
    send(&s, 1, ", unique_until => 'started'").await;
    s.read(1).await;
    s.run("SELECT vtq.fail('q', 1, 1, NULL, '1 h')").await;

    s.run("BEGIN; SELECT vtq.send('q', '2', unique_key => 'k', unique_until => 'started')").await;
    let second = spawn_blocked(&s, SEND).await;
    s.run("COMMIT").await;

    let winner = s.value::<i64>("SELECT msg_id FROM vtq.q").await;
    assert_eq!(second.await.unwrap(), json!([{"msg_id": winner, "outcome": "skipped"}]));
    assert_eq!(archived(&s).await, json!([[1, 1, winner]]));
}

#[tokio::test]
#[cfg(feature = "all-tests")]
async fn redrive_concurrent_with_a_send_of_its_key_is_rejected() {
    let s = Session::with_queue("{}").await;
    send(&s, 1, "").await;
    s.run("SELECT vtq.read('q'); SELECT vtq.dead_letter('q', 1, 1)").await;

    s.run("BEGIN; SELECT vtq.send('q', '2', unique_key => 'k')").await;
    let redrive = spawn_blocked(&s, "SELECT vtq.redrive_all('q') AS moved OFFSET 0").await;
    s.run("COMMIT").await;

    assert_eq!(redrive.await.unwrap(), json!([{"moved": 0}]));
    assert_eq!(s.count("vtq.q_dlq").await, 1);
}
