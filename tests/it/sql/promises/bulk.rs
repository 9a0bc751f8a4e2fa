//! Cancelling and hurrying all messages that fit a filter.

use serde_json::{Value, json};

use crate::sql::session::Session;

/// The answer of one call.
async fn batch(s: &Session, call: &str) -> Value {
    s.row(&format!("SELECT * FROM vtq.{call}")).await
}

#[tokio::test]
async fn cancel_all_removes_matching_messages_in_batches() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2,1,1,2,1}')").await;

    let first = batch(&s, r#"cancel_all('q', '{"message": 1}', 3)"#).await;
    let second = batch(&s, r#"cancel_all('q', '{"message": 1}', 3, 4)"#).await;
    let third = batch(&s, r#"cancel_all('q', '{"message": 1}', 3, 6)"#).await;

    assert_eq!(first, json!({"cancelled": 3, "locked": 0, "last_msg_id": 4}));
    assert_eq!(second, json!({"cancelled": 1, "locked": 0, "last_msg_id": 6}));
    assert_eq!(third, json!({"cancelled": 0, "locked": 0, "last_msg_id": null}));
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q ORDER BY 1").await, [2, 5]);
}

#[tokio::test]
async fn cancelled_delivery_is_recorded_and_its_lease_is_stale() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}')").await;
    assert_eq!(s.read(2).await, [1, 2]);

    let done = batch(&s, "cancel_all('q', '{}')").await;

    assert_eq!(done["cancelled"], 3);
    let outcomes =
        s.rows("SELECT msg_id, read_ct, attempt, outcome FROM vtq.q_attempts ORDER BY msg_id").await;
    assert_eq!(
        outcomes,
        json!([
            {"msg_id": 1, "read_ct": 1, "attempt": 1, "outcome": "cancelled"},
            {"msg_id": 2, "read_ct": 1, "attempt": 1, "outcome": "cancelled"},
        ])
    );
    assert_eq!(s.values::<i64>("SELECT vtq.ack('q', '{1,2}', '{1,1}')").await, [0_i64; 0]);
}

#[tokio::test]
async fn group_continues_after_its_cancelled_messages() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', to_jsonb(n), group_key => 'g') FROM generate_series(1, 5) AS n").await;
    assert_eq!(s.read(9).await, [1]);

    s.run(r#"SELECT vtq.cancel_all('q', '{"message": 1}'), vtq.cancel_all('q', '{"message": 2}')"#).await;
    s.run("SELECT vtq.ack_one('q', 1, 1)").await;
    assert_eq!(s.read(9).await, [3]);
    s.run(r#"SELECT vtq.cancel_all('q', '{"group_key": "g"}', 2), vtq.ack_one('q', 3, 1)"#).await;

    assert_eq!(s.read(9).await, [5]);
}

#[tokio::test]
async fn locked_message_does_not_block_cancelling_others() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}')").await;
    let worker = s.another().await;
    worker.run("BEGIN; SELECT FROM vtq.q WHERE msg_id = 2 FOR UPDATE").await;

    let done = batch(&s, "cancel_all('q', '{}', 1000)").await;

    assert_eq!(done, json!({"cancelled": 2, "locked": 1, "last_msg_id": 3}));
    worker.run("DELETE FROM vtq.q; COMMIT").await;
    assert_eq!(batch(&s, "cancel_all('q', '{}')").await["last_msg_id"], Value::Null);
}

#[tokio::test]
async fn run_now_all_affects_only_messages_that_are_not_due() {
    let s = Session::with_queue("{}").await;
    s.run(
        "SELECT vtq.send('q', '1');
        SELECT vtq.fail('q', r.msg_id, r.read_ct, '{\"class\": \"Timeout\"}', '1 h') FROM vtq.read('q') AS r;
        SELECT vtq.send('q', '2', delay => '1 h'), vtq.send('q', '3', delay => '1 h', group_key => 'g'), vtq.send('q', '4')",
    )
    .await;

    let timeouts = batch(&s, r#"run_now_all('q', '{"error_class": "Timeout"}', 1000)"#).await;
    let others = batch(&s, "run_now_all('q', '{}', 1000)").await;

    assert_eq!(timeouts, json!({"due": 1, "locked": 0, "last_msg_id": 1}));
    assert_eq!(others, json!({"due": 2, "locked": 0, "last_msg_id": 3}));
    assert_eq!(batch(&s, "run_now_all('q', '{}')").await["due"], 0);
    let mut read = s.read(9).await;
    read.sort_unstable();
    assert_eq!(read, [1, 2, 3, 4]);
}

#[tokio::test]
async fn concurrent_cancels_remove_each_message_once() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', array_agg('1'::jsonb)) FROM generate_series(1, 600)").await;
    let mut sessions = Vec::new();
    for _ in 0..3 {
        let session = s.another().await;
        sessions.push(tokio::spawn(async move {
            let (mut sum, mut after) = (0, Value::Null);
            loop {
                let done = batch(&session, &format!("cancel_all('q', '{{}}', 7, {after})")).await;
                sum += done["cancelled"].as_i64().unwrap();
                after = done["last_msg_id"].clone();
                if after.is_null() {
                    return sum;
                }
            }
        }));
    }

    let mut sum = 0;
    for session in sessions {
        sum += session.await.unwrap();
    }

    assert_eq!((sum, s.count("vtq.q").await), (600, 0));
}

#[tokio::test]
async fn filter_for_archived_messages_is_rejected() {
    let s = Session::with_queue("{}").await;

    for call in ["cancel_all", "run_now_all"] {
        let refusal =
            s.refusal(&format!(r#"SELECT vtq.{call}('q', '{{"state": ["ready", "done"]}}')"#)).await;
        assert_eq!(
            refusal,
            "22023 filter key \"state\" is [\"ready\", \"done\"], but must select queued messages: archived messages cannot be changed"
        );
        assert!(
            s.refusal(&format!("SELECT vtq.{call}('q', NULL)")).await.starts_with("22023 filter null is not")
        );
        assert!(
            s.refusal(&format!("SELECT vtq.{call}('q', '{{}}', 0)")).await.starts_with("22023 qty 0 is not")
        );
    }
}

#[tokio::test]
async fn bulk_operations_without_qty_take_every_match() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.create_queue('other'), vtq.send_batch('q', array_fill('1'::jsonb, '{25}'), delay => '1 h')").await;
    for function in ["run_now_all", "move_all", "cancel_all"] {
        s.rewrite(function, "coalesce(qty, 10000)", "coalesce(qty, 10)").await;
    }

    assert_eq!(
        s.row("SELECT due, last_msg_id FROM vtq.run_now_all('q', '{}')").await,
        json!({"due": 25, "last_msg_id": null})
    );
    assert_eq!(s.value::<i64>("SELECT moved FROM vtq.move_all('q', 'other', '{}')").await, 25);
    assert_eq!(s.value::<i64>("SELECT cancelled FROM vtq.cancel_all('other', '{}')").await, 25);
    for queue in ["q", "other"] {
        assert_eq!(s.values::<i64>(&format!("SELECT message_ct FROM vtq.acts('{queue}')")).await, [25]);
    }
}
