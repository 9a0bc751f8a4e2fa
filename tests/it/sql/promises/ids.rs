//! Ids that begin again: a cutover by logical replication copies rows and no sequences.

use serde_json::json;

use crate::sql::session::Session;

/// A queue whose dead letters are `1` to `3`, and whose next message is `1` again, as the usual script leaves it: each
/// sequence is set to the highest id of its own table.
async fn cut_over(options: &str) -> Session {
    let s = Session::with_queue(options).await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}')").await;
    s.run("SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q', qty => 3)").await;
    s.run("SELECT setval('vtq._q_seq', 1, false)").await;
    s
}

#[tokio::test]
async fn id_conflict_with_a_dead_letter_blocks_no_read_and_gets_a_new_id() {
    let s = cut_over(r#"{"max_attempts": 1}"#).await;
    assert_eq!(s.value::<i64>("SELECT vtq.send('q', '\"again\"')").await, 1);
    s.run("SELECT vtq.read('q')").await;
    s.make_visible(1).await;
    s.run("SELECT vtq.send_batch('q', '{7,8}')").await;

    let read = s.values::<i32>("SELECT message::integer FROM vtq.read('q', qty => 10)").await;

    assert_eq!(read, [7, 8]);
    let letters = "SELECT message FROM vtq.q_dlq ORDER BY msg_id";
    assert_eq!(s.values::<serde_json::Value>(letters).await, [json!(1), json!(2), json!(3), json!("again")]);
}

#[tokio::test]
async fn final_failure_moves_its_history_to_the_new_id() {
    let s = cut_over("{}").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q')").await;

    let answer = s.value::<String>(r#"SELECT vtq.dead_letter('q', 1, 1, error => '"second"')"#).await;

    assert_eq!(answer, "dead");
    let newest = "SELECT max(msg_id) FROM vtq.q_dlq";
    let id = s.value::<i64>(newest).await;
    assert!(id > 3, "{id}");
    let errors = format!("SELECT error_message FROM vtq.attempts('q', {id})");
    assert_eq!(s.values::<String>(&errors).await, ["second"]);
    assert_eq!(s.value::<i64>("SELECT count(*) FROM vtq.attempts('q', 2)").await, 1, "of the older letter");
}

/// The role of a worker may not move a sequence.
#[tokio::test]
async fn work_grant_is_enough_to_assign_a_new_id() {
    let s = cut_over("{}").await;
    let role = format!("{}_worker", s.database());
    s.run(&format!("CREATE ROLE {role}; SELECT vtq.grant('q', '{role}', 'work')")).await;
    s.run(&format!("SELECT vtq.send('q', '1'); SET ROLE {role}; SELECT vtq.read('q')")).await;

    s.run("SELECT vtq.dead_letter('q', 1, 1); RESET ROLE").await;

    assert_eq!(s.count("vtq.q_dlq").await, 4);
    s.run(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await;
}

#[tokio::test]
async fn create_queue_and_maintain_advance_the_id_sequence() {
    for mends in ["create_queue('q')", "maintain('q')", "_repair_queue('q', false)"] {
        let s = cut_over("{}").await;

        s.run(&format!("SELECT vtq.{mends}")).await;

        assert_eq!(s.value::<i64>("SELECT vtq.send('q', '1')").await, 4, "{mends}");
    }
}

#[tokio::test]
async fn correct_id_sequence_is_unchanged() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send_batch('q', '{1,2,3}'); SELECT setval('vtq._q_seq', 100)").await;

    s.run("SELECT vtq.create_queue('q'), vtq.maintain('q')").await;

    assert_eq!(s.value::<i64>("SELECT vtq.send('q', '1')").await, 101);
}

#[tokio::test]
async fn redrive_skips_a_dead_letter_whose_id_is_taken() {
    let s = cut_over("{}").await;
    s.run("SELECT vtq.send('q', '1')").await;

    let refusal = s.refusal("SELECT vtq.redrive('q', 1)").await;
    let moved = s.value::<i64>("SELECT vtq.redrive_all('q')").await;

    assert_eq!(refusal, "VT007 the ID of dead letter q/1 is taken by a queued message");
    assert_eq!((moved, s.value::<i64>("SELECT vtq.redrive_taken('q')").await), (2, 1));
    s.run("SELECT vtq.cancel('q', 1)").await;
    assert!(s.value::<bool>("SELECT vtq.redrive('q', 1)").await);
}
