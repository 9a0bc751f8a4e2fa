//! A bulk retry skips the dead letters whose work is no longer wanted. A retry by ID runs them.

use crate::sql::history::{ACK_NEXT, DEAD_LETTER_NEXT, READ, after, drain};

const MAINTAIN: &str = "SELECT vtq.maintain('q')";
const RETRY_ALL: &str = "SELECT vtq.redrive_all('q')";

fn price(cents: u8) -> String {
    format!("SELECT vtq.send('q', '{cents}', unique_key => 'price', unique_until => 'started')")
}

#[tokio::test]
async fn old_payload_does_not_run_after_a_newer_one_has_succeeded() {
    let (old, new) = (price(10), price(20));
    let dies_first = [&old, DEAD_LETTER_NEXT, &new, ACK_NEXT, MAINTAIN];
    let dies_last = [&old, READ, &new, ACK_NEXT, "SELECT vtq.dead_letter('q', 1, 1)", MAINTAIN];
    for history in [&dies_first[..], &dies_last] {
        let s = after(r#"{"on_ack": "delete"}"#, history).await;

        assert_eq!(s.value::<i64>(RETRY_ALL).await, 0);
        assert_eq!(s.value::<i64>("SELECT vtq.redrive_taken('q')").await, 1);
        assert_eq!(s.value::<i64>("SELECT taken FROM vtq.redrive_to('q', 'other')").await, 1);
        s.run(r#"SELECT vtq.redrive_with('q', '{"msg_id": 1}')"#).await;
        assert_eq!(drain(&s, "q").await, "10");
    }
}

#[tokio::test]
async fn record_of_the_newer_success_ends_with_the_dead_letter() {
    let s = after(
        "{}",
        &[&price(10), DEAD_LETTER_NEXT, &price(20), ACK_NEXT, "SELECT vtq.dlq_purge('q', 1)", MAINTAIN],
    )
    .await;

    assert_eq!(s.count("vtq._taken").await, 0);
}

#[tokio::test]
async fn key_that_only_prevents_duplicates_skips_nothing() {
    let mail = "SELECT vtq.send('q', '1', unique_key => 'mail')";
    let s = after("{}", &[mail, DEAD_LETTER_NEXT, mail, ACK_NEXT]).await;

    assert_eq!(s.value::<i64>(RETRY_ALL).await, 1);
}

#[tokio::test]
async fn expired_jobs_run_only_if_they_are_named_or_selected_as_expired() {
    let send = "SELECT vtq.send_batch('q', '{1,2}', expires_at => now() + '1 h')";
    let expire =
        "UPDATE vtq.q SET expires_at = now(); UPDATE vtq.q_dlq SET expires_at = now(); SELECT vtq.sweep('q')";
    let s = after("{}", &[send, DEAD_LETTER_NEXT, expire]).await;

    assert_eq!(
        (s.value::<i64>(RETRY_ALL).await, s.value::<i64>("SELECT vtq.redrive_taken('q')").await),
        (0, 2)
    );
    s.run(r#"SELECT vtq.redrive_all('q', filter => '{"reason": "expired"}')"#).await;
    assert_eq!(drain(&s, "q").await, "2");
    s.run("SELECT vtq.redrive('q', 1)").await;
    assert_eq!(drain(&s, "q").await, "1");
}

#[tokio::test]
async fn paced_retry_finishes_if_its_delay_would_pass_a_deadline() {
    let send = "SELECT vtq.send('q', '1', expires_at => now() + '1 h')";
    let s =
        after("{}", &[send, DEAD_LETTER_NEXT, "SELECT vtq.redrive_start('q', rate => 10, delay => '2 h')"])
            .await;

    assert_eq!(s.value::<String>("SELECT vtq.redrive_step('q')").await, "finished");
    assert_eq!(s.count("vtq.q_dlq").await, 1);
}
