//! What was removed by a filter is taken back.

use serde_json::{Value, json};

use crate::sql::role::Role;
use crate::sql::session::Session;

/// What is in a table, but for columns that an undo may change.
async fn rows(s: &Session, table: &str) -> Value {
    s.rows(&format!(
        "SELECT to_jsonb(t) - 'refunded_ct' - 'vt' AS row FROM vtq.{table} AS t ORDER BY t.msg_id"
    ))
    .await
}

#[tokio::test]
async fn undo_restores_cancelled_messages_unchanged() {
    let s = Session::with_queue(r#"{"priorities": [0, 5]}"#).await;
    s.run(
        r#"SELECT vtq.send('q', '{"n": 12345678901234567890.10, "t": "é\u2028"}', '{"a": 1}', priority => 5, max_attempts => 7,
                policy => '{"timeout": 9}', expires_at => '2100-01-01', unique_key => 'k', unique_for => '1 day 2 h'),
            vtq.send('q', '2', delay => '1 h'), vtq.send('q', '3')"#,
    )
    .await;
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.read('q', '1 h')").await, [3]);
    let before = rows(&s, "q").await;
    s.run(r#"SELECT vtq.cancel_all('q', '{"state": ["ready", "delayed", "in_flight"]}')"#).await;
    assert_eq!(s.count("vtq.q").await, 0);

    let undone = s.row(&format!("SELECT * FROM vtq.undo('q', {})", s.last_act().await)).await;

    assert_eq!(undone, json!({"restored": 3, "taken": 0}));
    assert_eq!(rows(&s, "q").await, before);
    let states = "SELECT string_agg(state || attempts, ' ') FROM vtq.find('q')";
    assert_eq!(s.value::<String>(states).await, "ready0 delayed0 ready0");
    assert_eq!(
        s.values::<i64>("SELECT vtq.ack('q', '{3}', '{1}')").await,
        [0_i64; 0],
        "the old lease settles nothing"
    );
    assert_eq!((s.read(1).await, s.count("vtq._q_removed").await), (vec![3], 0));
}

#[tokio::test]
async fn undo_restores_purged_dead_letters_unchanged() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send('q', to_jsonb(n), group_key => 'g' || n) FROM generate_series(1, 3) AS n").await;
    s.run("SELECT vtq.fail('q', r.msg_id, r.read_ct, '\"x\"') FROM vtq.read('q', qty => 9) AS r").await;
    let before = rows(&s, "q_dlq").await;
    s.run("SELECT vtq.dlq_purge_all('q', '{}')").await;

    let act = s.last_act().await;
    let calls = [2, 2, 2].map(|qty| format!("SELECT restored FROM vtq.undo('q', {act}, {qty})"));
    let mut restored = Vec::new();
    for call in &calls {
        restored.push(s.value::<i64>(call).await);
    }

    assert_eq!(restored, [2, 1, 0]);
    assert_eq!(rows(&s, "q_dlq").await, before);
    assert!(s.value::<bool>("SELECT vtq.redrive('q', 2)").await);
}

#[tokio::test]
async fn operations_are_listed_with_their_role_and_filter() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2,2,1}')").await;

    // Two batches of one operation, and then a separate operation.
    s.run(r#"SELECT vtq.cancel_all('q', '{"message": 2}', 1)"#).await;
    let began = s.last_act().await;
    s.run(&format!(r#"SELECT vtq.cancel_all('q', '{{"message": 2}}', 1, 2, {began})"#)).await;
    s.run("SELECT vtq.cancel_all('q', '{}')").await;

    let acts = s
        .rows("SELECT verb, role = current_user AS is_me, message_ct, filter, kept_until - began_at AS kept FROM vtq.acts('q')")
        .await;
    assert_eq!(
        acts,
        json!([
            {"verb": "cancel", "is_me": true, "message_ct": 2, "filter": {}, "kept": "1 day"},
            {"verb": "cancel", "is_me": true, "message_ct": 2, "filter": {"message": 2}, "kept": "1 day"},
        ])
    );
    assert_eq!(s.row(&format!("SELECT * FROM vtq.undo('q', {began})")).await["restored"], 2);
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q ORDER BY 1").await, [2, 3]);
}

#[tokio::test]
async fn undo_skips_a_message_whose_key_has_been_taken() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1', unique_key => 'a'), vtq.send('q', '2', unique_key => 'b')").await;
    s.run("SELECT vtq.cancel_all('q', '{}')").await;
    let began = s.last_act().await;
    s.run("SELECT vtq.send('q', '3', unique_key => 'a'), vtq.send('q', '4', unique_key => 'b')").await;
    s.run(&format!(r#"SELECT vtq.cancel_all('q', '{{"message": 4}}', act => {began})"#)).await;

    let undone = s.row(&format!("SELECT * FROM vtq.undo('q', {began})")).await;

    // Of the two that had key b, the last one returns.
    assert_eq!(undone, json!({"restored": 1, "taken": 2}));
    assert_eq!(s.values::<i64>("SELECT msg_id FROM vtq.q ORDER BY 1").await, [3, 4]);
}

#[tokio::test]
async fn restored_messages_keep_the_order_of_their_group() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', to_jsonb(n), group_key => 'g') FROM generate_series(1, 3) AS n").await;
    assert_eq!(s.read(9).await, [1]);
    s.run("SELECT vtq.cancel_all('q', '{}'), vtq.release('q', '{1}', '{1}')").await;

    s.run(&format!("SELECT vtq.undo('q', {})", s.last_act().await)).await;

    for id in 1..=3 {
        assert_eq!(s.read(9).await, [id]);
        s.run(&format!("SELECT vtq.ack_one('q', {id}, (SELECT read_ct FROM vtq.q WHERE msg_id = {id}))"))
            .await;
    }
}

#[tokio::test]
async fn undo_data_is_removed_after_a_day() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2}')").await;
    s.run("SELECT vtq.cancel_all('q', '{\"message\": 1}'), vtq.cancel_all('q', '{}', act => NULL)").await;
    assert_eq!(s.count("vtq._q_removed").await, 1);
    s.run("UPDATE vtq._q_removed SET act = act - 86400000000").await;

    assert_eq!(s.count("vtq.acts('q')").await, 0);
    s.run("SELECT vtq.maintain('q')").await;

    assert_eq!(s.count("vtq._q_removed").await, 0);
    assert_eq!(
        s.refusal("SELECT vtq.cancel_all('q', '{}', act => 1)").await,
        "22023 act 1 is not allowed: it must be the operation's start time, within 24 hours of now, in microseconds since 1970"
    );
}

#[tokio::test]
async fn messages_are_not_removed_without_the_undo_table() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1'); DROP TABLE vtq._q_removed").await;

    let refusal = s.refusal("SELECT vtq.cancel_all('q', '{}')").await;
    assert_eq!(
        refusal,
        "VT004 queue \"q\" has no table vtq._q_removed, which is required to undo operations"
    );
    assert_eq!(s.count("vtq.q").await, 1);

    assert!(!s.value::<bool>("SELECT vtq.create_queue('q')").await);
    s.run("SELECT vtq.cancel_all('q', '{}')").await;
    assert_eq!((s.count("vtq.q").await, s.count("vtq._q_removed").await), (0, 1));
    s.run("SELECT vtq.drop_queue('q')").await;
    assert!(s.value::<bool>("SELECT to_regclass('vtq._q_removed') IS NULL").await);
}

/// Operators of before an upgrade have their grants, and no other.
#[tokio::test]
async fn role_that_may_purge_dead_letters_may_undo_it() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    let role = Role::create(&s, "operator").await;
    s.run(&format!(
        "SELECT vtq.grant('q', '{0}', 'operate'); DROP TABLE vtq._q_removed; SELECT vtq.create_queue('q');
        SELECT vtq.send('q', '1'); SELECT vtq.fail('q', r.msg_id, r.read_ct) FROM vtq.read('q') AS r; SET ROLE {0}",
        role.name()
    ))
    .await;

    assert_eq!(s.value::<i64>("SELECT vtq.dlq_purge_all('q', '{}')").await, 1);
    let undone = s.row("SELECT a.role, u.restored FROM vtq.acts('q') AS a, vtq.undo('q', a.act) AS u").await;

    assert_eq!(undone, json!({"role": role.name(), "restored": 1}));
    s.run("RESET ROLE").await;
    role.drop(&s).await;
}

/// A read admits only the first messages of a long group to its lane.
#[tokio::test]
async fn long_group_is_restored_in_order() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT count(vtq.send('q', to_jsonb(n), group_key => 'g')) FROM generate_series(1, 500) AS n")
        .await;
    assert_eq!(s.read(1).await, [1]);
    s.run("SELECT vtq.cancel_all('q', '{}'), vtq.release('q', '{1}', '{1}')").await;

    s.run(&format!("SELECT vtq.undo('q', {})", s.last_act().await)).await;

    assert_eq!(s.read(9).await, [1]);
}
