//! Listing running messages, and interrupting them.

use serde_json::{Value, json};

use crate::sql::history::{after, drain};
use crate::sql::role::Role;
use crate::sql::session::Session;

const WORKER: &str = "SELECT vtq._worker_heartbeat('host:7:ab', 'host', 7, '1', '{q}', '0', 0)";
const CLAIM: &str = "SELECT vtq.extend('q', ARRAY[msg_id], ARRAY[read_ct], '1 h', '{true}', 1) FROM vtq.read('q', '1 h', holder => 1)";

async fn interrupt(s: &Session, arguments: &str) -> bool {
    s.value(&format!("SELECT vtq.interrupt('q', {arguments})")).await
}

async fn attempts(s: &Session) -> Vec<i32> {
    s.values("SELECT attempt FROM vtq.read('q', '1 h', 9)").await
}

#[tokio::test]
async fn running_messages_are_listed_longest_first_with_worker_and_progress() {
    let s = Session::with_queue("{}").await;
    s.run(&format!(
        r#"{WORKER}; SELECT vtq.send('q', '1', '{{"vtq_kind": "report"}}') FROM generate_series(1, 4)"#
    ))
    .await;
    s.run(&format!("SELECT vtq.read('q', '1 h'); {CLAIM}; SELECT vtq.read('q', '1 h', holder => 1)")).await;
    s.run("UPDATE vtq.q SET last_read_at = last_read_at - interval '1 h' WHERE msg_id = 2").await;
    s.run("SELECT vtq.report_progress('q', 2, 1, 40, 'half')").await;
    let role = Role::create(&s, "reader").await;
    s.run(&format!("SELECT vtq.grant('q', '{0}', 'read'); SET SESSION AUTHORIZATION {0}", role.name())).await;

    let listed: Vec<String> = s
        .values("SELECT concat_ws(' ', msg_id, state, kind, worker_id, run_time >= '1 h', percent, note) FROM vtq.running('q')")
        .await;

    assert_eq!(
        listed,
        ["2 running report host:7:ab t 40 half", "1 running report f", "3 prefetched report host:7:ab f"]
    );
    role.drop(&s).await;
}

#[tokio::test]
async fn interrupted_last_attempt_rejects_every_outcome_and_keeps_its_key_and_its_batch() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run(r#"SELECT vtq.batch_create(); SELECT vtq.send('q', '1', '{"vtq_batch_id": 1}', exclusive_key => 'k')"#).await;
    s.run(&format!("SELECT vtq.batch_seal(1); SELECT vtq.send('q', '2', exclusive_key => 'k'); {CLAIM}"))
        .await;

    assert!(interrupt(&s, "1").await && interrupt(&s, "1, 1").await);

    for holder in ["1", "NULL"] {
        let outcomes = format!(
            "SELECT concat_ws(' ', vtq.ack_one('q', 1, 1, {holder}), (vtq.fail('q', 1, 1, holder => {holder})).outcome,
                (SELECT count(*) FROM vtq.release('q', '{{1}}', '{{1}}', NULL, {holder})),
                (SELECT count(*) FROM vtq.extend('q', '{{1}}', '{{1}}', holder => {holder})))"
        );
        assert_eq!(s.value::<String>(&outcomes).await, "f stale 0 0");
    }
    // A worker of the previous release cancels a handler whose lease is gone without such an ending.
    assert_eq!(s.count("vtq._endings('q', '{1}', '{1}')").await, 0);
    assert!(s.read(9).await.is_empty());
    assert_eq!(s.value::<String>("SELECT state FROM vtq.running('q')").await, "stopping");

    s.run("SELECT vtq._release_interrupted('q', '{1}', '{1}', 1); SELECT vtq.batch_finish()").await;

    assert_eq!(s.value::<String>("SELECT state FROM vtq.batch_status(1)").await, "sealed");
    assert_eq!(
        s.rows("SELECT msg_id, attempt FROM vtq.read('q', '1 h', 9)").await,
        json!([{"msg_id": 1, "attempt": 1}])
    );
    assert!(!interrupt(&s, "1, 1").await && !interrupt(&s, "2").await && !interrupt(&s, "9").await);
}

#[tokio::test]
async fn interrupted_message_of_a_silent_worker_runs_again_when_its_lease_expires() {
    let s = Session::with_queue(r#"{"max_attempts": 1}"#).await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.read('q', '1 h', holder => 1)").await;
    assert!(interrupt(&s, "1").await);

    s.make_visible(1).await;
    s.run("SELECT vtq.sweep('q')").await;

    assert_eq!(attempts(&s).await, [1]);
    let history = s.rows("SELECT outcome, reason FROM vtq.attempts('q', 1)").await;
    assert_eq!(history, json!([{"outcome": "released", "reason": "interrupted by an operator"}]));
}

#[tokio::test]
async fn message_of_another_reader_is_released_immediately_unless_it_has_a_key() {
    let s = Session::with_queue("{}").await;
    s.run("SELECT vtq.send('q', '1'); SELECT vtq.send('q', '2', group_key => 'g'); SELECT vtq.read('q', '1 h', 2)").await;

    assert!(interrupt(&s, "1").await && interrupt(&s, "2").await);

    assert_eq!(s.read(9).await, [1]);
    assert!(!s.value::<bool>("SELECT vtq.ack_one('q', 1, 1) OR vtq.ack_one('q', 2, 1)").await);
}

#[tokio::test]
async fn restored_interrupted_message_is_refunded_once() {
    let s = Session::with_queue("{}").await;
    s.run(&format!(
        "SELECT vtq.send('q', '1'); {CLAIM}; SELECT vtq.interrupt('q', 1); SELECT vtq.cancel_all('q', '{{}}')"
    ))
    .await;

    s.run(&format!("SELECT vtq.undo('q', {})", s.last_act().await)).await;

    assert_eq!(attempts(&s).await, [1]);
}

#[tokio::test]
async fn cancelled_message_that_keeps_its_key_is_not_interrupted() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("SELECT vtq.send('q', '1', group_key => 'g'); {CLAIM}; SELECT vtq.cancel('q', 1)")).await;
    assert_eq!(s.count("vtq.q").await, 1);

    assert!(!interrupt(&s, "1").await);
}

#[tokio::test]
async fn message_that_a_transaction_has_locked_is_not_interrupted() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("SELECT vtq.send('q', '1'); {CLAIM}")).await;
    let handler = s.another().await;
    handler.run("BEGIN; SELECT vtq.ack_one('q', 1, 1, 1)").await;

    assert_eq!(s.code("SELECT vtq.interrupt('q', 1)").await, "55P03");
}

#[tokio::test]
async fn completed_message_names_its_worker_after_that_has_stopped() {
    let s = Session::with_queue("{}").await;
    s.run(&format!(
        "{WORKER}; SELECT vtq.send('q', '1'); SELECT vtq.send('q', '2', group_key => 'g'); {CLAIM}; {CLAIM}"
    ))
    .await;

    s.run("SELECT vtq.ack('q', '{1,2}', '{1,1}', 1); SELECT vtq._worker_stops('host:7:ab')").await;

    for facts in s.values::<Value>("SELECT vtq.explain('q', n) FROM generate_series(1, 2) AS n").await {
        assert!(facts["worker"] == "host:7:ab" && facts["started_at"].is_string(), "{facts}");
    }
}

#[tokio::test]
async fn interrupted_head_keeps_its_group_when_an_earlier_message_is_restored() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("{WORKER}; SELECT vtq.send('q', '1', group_key => 'g'), vtq.cancel_all('q', '{{}}')"))
        .await;
    s.run(&format!("SELECT vtq.send('q', '2', group_key => 'g'); {CLAIM}")).await;
    assert!(interrupt(&s, "2").await);

    s.run(&format!("SELECT vtq.undo('q', {})", s.last_act().await)).await;

    assert_eq!((s.count("vtq.q").await, s.read(9).await), (2, vec![]));
}

#[tokio::test]
async fn one_renewal_reports_the_state_of_each_lease_in_the_order_of_its_arguments() {
    let s = Session::with_queue("{}").await;
    s.run(&format!("{WORKER}; SELECT vtq.send('q', '1') FROM generate_series(1, 5)")).await;
    s.run("SELECT vtq.read('q', '1 min', 5, holder => 1)").await;
    s.run("SELECT vtq.interrupt('q', 2), vtq.ack_one('q', 3, 1, 1), vtq.cancel('q', 4)").await;

    let renew = "vtq._renew('q', '{5,4,3,2,1}', '{2,1,1,1,1}', '1 h', '{t,t,t,t,t}', 1)";
    let states: Vec<String> = s.values(&format!("SELECT state FROM {renew} ORDER BY place")).await;

    assert_eq!(states, ["gone", "gone", "settled", "interrupted", "held"]);
    let extended: Vec<i64> =
        s.values("SELECT msg_id FROM vtq.q WHERE vt > now() + '30 min' ORDER BY 1").await;
    assert_eq!(extended, [1, 2]);
}

#[tokio::test]
async fn worker_keeps_extending_the_lease_of_a_cancelled_job() {
    let send = "SELECT vtq.send_batch('q', '{1,2}', exclusive_keys => '{k,k}')";
    let s = after(
        "{}",
        &[send, "SELECT vtq.read('q', '1 min', holder => 7)", "SELECT vtq.cancel_with_undo('q', 1)"],
    )
    .await;

    let renew = "SELECT state FROM vtq._renew('q', '{1}', '{1}', '1 h', '{t}', 7";
    assert_eq!(s.value::<String>(&format!("{renew}, true)")).await, "cancelled");
    // A worker of 0.7.0 would take an unknown state for a lost lease, and never free the key.
    assert_eq!(s.value::<String>(&format!("{renew})")).await, "interrupted");
    assert!(s.value::<bool>("SELECT vt > now() + '50 min' FROM vtq.q WHERE msg_id = 1").await);
    assert_eq!(s.count("vtq._release_interrupted('q', '{1}', '{1}', 7)").await, 0);
    assert_eq!(drain(&s, "q").await, "2");
}
