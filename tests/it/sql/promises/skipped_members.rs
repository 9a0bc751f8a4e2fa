//! A batch succeeds only if the work of every member was done, also that of a skipped or deleted one.

use crate::sql::history::{ACK_NEXT, DEAD_LETTER_NEXT, after};
use crate::sql::session::Session;

const CREATE: &str = r#"SELECT vtq.batch_create(on_success => '{"queue": "other", "payload": "success"}')"#;

fn add(batch: u8) -> String {
    format!(r#"SELECT vtq.enqueue('{{"queue": "q", "payload": 1, "unique_key": "k", "batch_id": {batch}}}')"#)
}

/// The only member of batch 2 was skipped, because a member of batch 1 has its key.
async fn skipped() -> Session {
    after("{}", &[CREATE, CREATE, &add(1), &add(2), &add(2), "SELECT vtq.batch_seal(2)"]).await
}

async fn status(s: &Session, batch: u8) -> String {
    s.run("SELECT vtq.batch_finish()").await;
    s.value(&format!(
        "SELECT concat_ws(' ', state, total, queued, succeeded, dead, dropped) FROM vtq.batch_status({batch})"
    ))
    .await
}

#[tokio::test]
async fn batch_waits_for_the_job_that_has_the_key_and_counts_its_outcome() {
    let s = skipped().await;
    assert_eq!(status(&s, 2).await, "sealed 1 1 0 0 0");

    s.run(DEAD_LETTER_NEXT).await;
    assert_eq!((status(&s, 2).await, s.count("vtq.other").await), ("ended 1 0 0 1 0".to_owned(), 0));

    s.run(&format!("SELECT vtq.redrive('q', 1); {ACK_NEXT}")).await;
    assert_eq!((status(&s, 2).await, s.count("vtq.other").await), ("succeeded 1 0 1 0 0".to_owned(), 1));
}

#[tokio::test]
async fn job_that_is_removed_counts_as_dropped() {
    for remove in ["SELECT vtq.cancel('q', 1)", "DELETE FROM vtq.q", "SELECT vtq.drop_queue('q')"] {
        let s = skipped().await;

        s.run(remove).await;

        assert_eq!(status(&s, 2).await, "ended 1 0 0 0 1", "{remove}");
    }
}

#[tokio::test]
async fn batch_follows_the_job_to_another_queue() {
    let s = skipped().await;

    s.run("SELECT vtq.move_all('q', 'other', '{}')").await;
    assert_eq!(status(&s, 2).await, "sealed 1 1 0 0 0");

    s.run("SELECT vtq.ack_one('other', msg_id, read_ct) FROM vtq.read('other')").await;
    assert_eq!(status(&s, 2).await, "succeeded 1 0 1 0 0");
}

#[tokio::test]
async fn cancelling_the_batch_leaves_the_job_of_the_other_sender() {
    let s = skipped().await;

    s.run("SELECT vtq.batch_cancel(2)").await;

    assert_eq!((status(&s, 2).await, s.count("vtq.q").await), ("ended 1 0 0 0 1".to_owned(), 1));
}

#[tokio::test]
async fn duplicate_within_a_batch_and_a_reserved_key_add_no_member() {
    let reserve = "SELECT vtq.send('q', '1', unique_key => 'k', unique_for => '1 h')";
    let duplicate = after("{}", &[CREATE, &add(1), &add(1)]).await;
    let reserved = after("{}", &[CREATE, reserve, ACK_NEXT, &add(1)]).await;

    assert_eq!(
        [status(&duplicate, 1).await, status(&reserved, 1).await],
        ["open 1 1 0 0 0", "open 0 0 0 0 0"]
    );
}

#[tokio::test]
async fn open_transaction_that_sends_the_key_of_a_member_does_not_block_its_acknowledgement() {
    let s = after("{}", &[CREATE, &add(1)]).await;
    let sender = s.another().await;
    sender.run(&format!("BEGIN; {}", add(1))).await;

    s.run(&format!("SET lock_timeout = '5 s'; {ACK_NEXT}")).await;

    sender.run("COMMIT").await;
    assert_eq!(status(&s, 1).await, "open 1 0 1 0 0");
}

#[tokio::test]
async fn deleted_member_counts_as_dropped() {
    let s = after("{}", &["SELECT vtq.fan_out('q', '{1,2}')", ACK_NEXT, "DELETE FROM vtq.q"]).await;

    assert_eq!(status(&s, 1).await, "ended 2 0 1 0 1");
}
