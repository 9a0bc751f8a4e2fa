//! Live messages go into another queue, and a move or a redrive is taken back.

use serde_json::{Value, json};

use crate::sql::session::Session;

const MOVE: &str = "SELECT moved, in_flight, taken, locked FROM vtq.move_all('q', 'slow', '{}')";
const MAKE_DEAD: &str = "SELECT vtq.dead_letter('q', r.msg_id, r.read_ct) FROM vtq.read('q', qty => 9) AS r";

/// A session with a queue `q` that has these options, beside a queue `slow`.
async fn with_two(options: &str) -> Session {
    let s = Session::with_queue(options).await;
    s.run("SELECT vtq.create_queue('slow')").await;
    s
}

/// Takes the last act back, and tells how many returned and how many did not.
async fn undo(s: &Session) -> Vec<i64> {
    s.value("SELECT ARRAY[restored, taken] FROM vtq.undo('q', (SELECT max(act) FROM vtq.acts('q')))").await
}

async fn bodies(s: &Session, from: &str) -> Value {
    s.value(&format!("SELECT coalesce(jsonb_agg(message ORDER BY msg_id), '[]') FROM vtq.{from}")).await
}

#[tokio::test]
async fn moved_message_keeps_its_options_and_undo_restores_it() {
    let s = with_two(r#"{"priorities": [5, 0]}"#).await;
    s.run(
        r#"SELECT vtq.send('q', 'null', '{"a": 1}', priority => 5, max_attempts => 9, unique_key => 'k', expires_at => now() + '1 day');
        SELECT vtq.fail('q', r.msg_id, r.read_ct, 'no', '1 h') FROM vtq.read('q') AS r"#,
    )
    .await;
    let sent = "SELECT message, ready_at, enqueued_at, expires_at, max_attempts, unique_key FROM vtq.";
    let (whole, before) = (s.row("TABLE vtq.q").await, s.row(&format!("{sent}q")).await);

    s.run(MOVE).await;

    assert_eq!((s.count("vtq.q").await, s.row(&format!("{sent}slow")).await), (0, before));
    assert_eq!(
        s.row("SELECT read_ct, priority, headers FROM vtq.slow").await,
        json!({"read_ct": 0, "priority": 0, "headers": {"a": 1, "vtq_moved_from": "q/1"}})
    );
    assert_eq!(undo(&s).await, [1, 0]);
    assert_eq!((s.count("vtq.slow").await, s.row("TABLE vtq.q").await), (0, whole));
}

#[tokio::test]
async fn move_skips_running_locked_and_conflicting_messages_but_not_expired_leases() {
    let s = with_two("{}").await;
    s.run("SELECT vtq.send('q', to_jsonb(n), unique_key => n::text) FROM generate_series(1, 5) AS n").await;
    s.run("SELECT vtq.send('slow', '0', unique_key => '3'); SELECT vtq.read('q', '1 h', 2)").await;
    s.make_visible(2).await;
    let other = s.another().await;
    other.run("BEGIN; SELECT FROM vtq.q WHERE msg_id = 4 FOR UPDATE").await;

    assert_eq!(s.row(MOVE).await, json!({"moved": 2, "in_flight": 1, "taken": 1, "locked": 1}));

    assert_eq!((bodies(&s, "q").await, bodies(&s, "slow").await), (json!([1, 3, 4]), json!([0, 2, 5])));
}

#[tokio::test]
async fn group_with_a_retrying_head_keeps_its_order_through_move_and_undo() {
    let s = with_two("{}").await;
    s.run("SELECT vtq.send('q', to_jsonb(n), group_key => 'g') FROM generate_series(1, 3) AS n").await;
    s.run("SELECT vtq.fail('q', r.msg_id, r.read_ct, 'no', '1 h') FROM vtq.read('q') AS r").await;

    s.run(MOVE).await;
    assert_eq!(bodies(&s, "read('slow', qty => 9)").await, json!([1]));
    s.run("SELECT vtq.fail('slow', 1, 1, 'no')").await;

    assert_eq!(undo(&s).await, [3, 0]);
    assert_eq!(bodies(&s, "read('q', qty => 9)").await, json!([]), "the retry is not due yet");
    s.run("SELECT vtq.run_now('q', 1)").await;
    assert_eq!(bodies(&s, "read('q', qty => 9)").await, json!([1]));
}

#[tokio::test]
async fn undo_restores_only_queued_and_dead_lettered_messages_even_after_a_rename() {
    let s = with_two("{}").await;
    s.run("SELECT vtq.send('q', to_jsonb(n), unique_key => n::text) FROM generate_series(1, 6) AS n").await;
    s.run(MOVE).await;
    // The first is done, the second dies, the third runs, the fourth is replaced, and the key of the fifth is taken.
    s.run(
        "SELECT vtq.read('slow', '1 h', 3); SELECT vtq.ack_one('slow', 1, 1), vtq.dead_letter('slow', 2, 1);
        SELECT vtq.send('slow', '40', unique_key => '4', on_conflict => 'replace'), vtq.send('q', '50', unique_key => '5')",
    )
    .await;
    s.run("SELECT vtq.rename_queue('slow', 'late')").await;

    assert_eq!(undo(&s).await, [2, 4]);

    assert_eq!((bodies(&s, "q").await, bodies(&s, "late").await), (json!([2, 6, 50]), json!([3, 40, 5])));
    assert_eq!(s.count("vtq.late_dlq").await, 0);
}

#[tokio::test]
async fn undo_restores_a_move_whose_target_was_renamed_between_its_calls() {
    let s = with_two("{}").await;
    s.run("SELECT vtq.send('q', to_jsonb(n)) FROM generate_series(1, 3) AS n").await;
    s.run("SELECT vtq.move_all('q', 'slow', '{}', 1)").await;
    s.run("SELECT vtq.read('slow'); SELECT vtq.rename_queue('slow', 'late')").await;
    s.run("SELECT vtq.move_all('q', 'late', '{}', act => (SELECT max(act) FROM vtq.acts('q')))").await;

    assert_eq!(undo(&s).await, [2, 1]);

    assert_eq!((bodies(&s, "q").await, bodies(&s, "late").await), (json!([2, 3]), json!([1])));
}

#[tokio::test]
async fn undo_leaves_the_message_of_a_new_queue_that_has_the_same_name_and_id() {
    let s = with_two("{}").await;
    s.send().await;
    s.run(MOVE).await;
    s.run("DELETE FROM vtq.slow; SELECT vtq.drop_queue('slow')").await;
    assert_eq!(undo(&s).await, [0, 1]);
    s.run("SELECT vtq.create_queue('slow'); SELECT vtq.send('q', '7')").await;
    s.run("SELECT vtq.move_all('q', 'slow', '{}', act => NULL)").await;

    assert_eq!(undo(&s).await, [0, 1]);
    assert_eq!(bodies(&s, "slow").await, json!([7]));
}

#[tokio::test]
async fn undo_restores_redriven_dead_letters_from_either_queue() {
    let s = with_two("{}").await;
    s.run(&format!("SELECT vtq.send_batch('q', '{{1,2}}'::jsonb[]); {MAKE_DEAD}")).await;
    let before = s.rows("TABLE vtq.q_dlq ORDER BY msg_id").await;

    for to in ["NULL", "'slow'"] {
        s.run(&format!("SELECT vtq.redrive_with('q', '{{}}', to_queue => {to})")).await;

        assert_eq!(undo(&s).await, [2, 0]);
        assert_eq!(s.rows("TABLE vtq.q_dlq ORDER BY msg_id").await, before);
        assert_eq!(s.count("vtq.q").await + s.count("vtq.slow").await, 0);
    }
}

#[tokio::test]
async fn group_pauses_again_when_its_redrive_is_undone() {
    let s = with_two(r#"{"group_on_dead": "pause"}"#).await;
    s.run("SELECT vtq.send('q', to_jsonb(n), group_key => 'g') FROM generate_series(1, 2) AS n").await;
    s.run(&format!("{MAKE_DEAD}; SELECT vtq.redrive_with('q', '{{}}')")).await;
    s.run("SELECT vtq.fail('q', r.msg_id, r.read_ct, 'no', '1 h') FROM vtq.read('q') AS r").await;

    assert_eq!(undo(&s).await, [1, 0]);

    assert!(s.read(9).await.is_empty());
    s.run("SELECT vtq.redrive('q', 1)").await;
    assert_eq!(s.read(9).await, [1]);
}

#[tokio::test]
async fn move_requires_the_operate_grant_on_both_queues() {
    let s = with_two("{}").await;
    s.send().await;
    let role = format!("{}_mover", s.database());
    let grant =
        |queue| format!("RESET ROLE; SELECT vtq.grant('{queue}', '{role}', 'operate'); SET ROLE {role}");
    s.run(&format!("CREATE ROLE {role}; {}", grant("q"))).await;

    assert_eq!(s.code(MOVE).await, "42501");
    s.run(&grant("slow")).await;

    assert_eq!(s.row(MOVE).await["moved"], 1);
    assert_eq!(undo(&s).await, [1, 0]);
}
