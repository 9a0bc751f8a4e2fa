//! What people do to a queue's tables in psql.

use crate::sql::session::Session;

#[tokio::test]
async fn update_of_vt_ends_a_lease_and_is_rejected_for_a_backoff() {
    let s = Session::with_queue("{}").await;
    s.send().await;
    s.read(1).await;

    s.run("UPDATE vtq.q SET vt = now()").await;
    assert_eq!(s.read(1).await, [1]);
    s.run("SELECT vtq.fail('q', 1, 2, 'mailbox full', retry_after => '1 hour')").await;

    let refusal = s.refusal("UPDATE vtq.q SET vt = now()").await;
    assert!(refusal.starts_with("VT005") && refusal.contains("vtq.run_now"), "{refusal}");
}

#[tokio::test]
async fn payload_is_among_the_first_columns() {
    let s = Session::with_queue("{}").await;

    let tables = "pg_attribute WHERE attname = 'message' AND attnum <= 5 AND attrelid = ANY ('{vtq.q,vtq.q_dlq,vtq.q_archive}'::regclass[])";

    assert_eq!(s.count(tables).await, 3);
}
