//! `vtq.restore` returns one cancelled message, of which `vtq.cancel_with_undo` or `vtq.cancel_all` has kept a copy.

use super::steps::parent;
use crate::sql::session::Session;

async fn restore(s: &Session, id: i64) -> Vec<i64> {
    s.value(&format!("SELECT ARRAY[restored, taken] FROM vtq.restore('q', {id})")).await
}

#[tokio::test]
async fn only_the_named_message_returns_and_only_from_a_cancellation() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.send('q', '1', unique_key => n::text) FROM generate_series(1, 5) AS n;
        SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q'); SELECT vtq.dlq_purge_all('q', '{}');
        SELECT vtq.cancel('q', 2); SELECT vtq.cancel_all('q', '{}'); SELECT vtq.send('q', '2', unique_key => '3')",
    )
    .await;

    for (id, expected) in [(1, [0, 0]), (2, [0, 0]), (3, [0, 1]), (4, [1, 0]), (4, [0, 0]), (-1, [0, 0])] {
        assert_eq!(restore(&s, id).await, expected, "{id}");
    }
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q ORDER BY 1").await, [4, 6]);
}

#[tokio::test]
async fn parent_returns_with_its_children() {
    let s = parent().await;
    let cancelled: Vec<bool> =
        s.values("SELECT vtq.cancel_with_undo('q', 1) FROM generate_series(1, 2)").await;
    assert_eq!((cancelled, s.count("vtq.kids").await), (vec![true, false], 0));

    assert_eq!(restore(&s, 1).await, [1, 0]);

    assert_eq!(s.count("vtq.kids").await, 2);
}

#[tokio::test]
async fn cancellation_waits_for_a_locked_message() {
    let s = Session::with_queue("{}").await;
    s.send().await;
    let other = s.another().await;
    other.run("BEGIN; SELECT FROM vtq.q FOR KEY SHARE").await;
    s.run("SET lock_timeout = '10ms'").await;

    assert_eq!(s.code("SELECT vtq.cancel_with_undo('q', 1)").await, "55P03");
}
