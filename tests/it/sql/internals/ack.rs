//! An ack settles what is simple by one statement and the rest by another; together they are one.

use serde_json::json;

use crate::sql::session::Session;

/// Leases of each kind, all held by `holder`: 1 and 2 new, 3 delivered for the second time, 4 at the head of a group that
/// 5 waits in, 6 with a key that stays taken, 7 given back meanwhile, 8 never read.
async fn mixture(holder: &str) -> Session {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}')").await;
    s.run("SELECT vtq.release('q', '{3}', '{1}') FROM vtq.read('q', qty => 3)").await;
    s.run("SELECT vtq.release('q', '{1,2}', '{1,1}')").await;
    s.run("UPDATE vtq.q SET read_ct = 0, refunded_ct = 0, started_read_ct = 0 WHERE msg_id < 3").await;
    s.run("SELECT vtq.send('q', '4', group_key => 'g'); SELECT vtq.send('q', '5', group_key => 'g')").await;
    s.run("SELECT vtq.send('q', '6', unique_key => 'u', unique_for => '1 h'); SELECT vtq.send('q', '7')")
        .await;
    let read = format!(
        "SELECT msg_id FROM vtq.\"_q.claim_quickly\"(NULL, 10, '{{}}', '{{}}', {holder}, NULL, NULL, NULL, NULL, NULL)"
    );
    let mut read = s.values::<i64>(&read).await;
    read.sort_unstable();
    assert_eq!(read, [1, 2, 3, 4, 6, 7]);
    s.run(&format!(
        "SELECT vtq.release('q', '{{7}}', '{{1}}', holder => {holder}); SELECT vtq.send('q', '8')"
    ))
    .await;
    s
}

#[tokio::test]
async fn one_ack_completes_leases_of_every_kind() {
    for holder in ["NULL", "1"] {
        let s = mixture(holder).await;

        // 1 is named twice, and 2 also with a lease that is not the one in hand.
        let ack =
            format!("SELECT vtq.ack('q', '{{8,7,6,5,4,3,2,1,1,2}}', '{{1,1,1,1,1,2,7,1,1,1}}', {holder})");
        assert_eq!(s.values::<i64>(&ack).await, [1, 2, 3, 4, 6], "holder {holder}");

        let archived = "SELECT msg_id FROM vtq.q_archive ORDER BY msg_id";
        assert_eq!(s.values::<i64>(archived).await, [1, 2, 3, 4, 6]);
        assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q ORDER BY msg_id").await, [5, 7, 8]);
        assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.read('q', qty => 9) ORDER BY 1").await, [5, 7, 8]);
        let again = s.row("SELECT outcome FROM vtq.send_report('q', '9', unique_key => 'u')").await;
        assert_eq!(again, json!({"outcome": "skipped"}));
    }
}

#[tokio::test]
async fn ack_ignores_a_message_that_another_worker_has_leased() {
    let s = mixture("1").await;

    let ack = "SELECT vtq.ack('q', '{1,2,3,4,6}', '{1,1,2,1,1}', 2)";
    assert_eq!(s.values::<i64>(ack).await, Vec::<i64>::new());

    assert_eq!(s.count("vtq.q").await, 8);
}
