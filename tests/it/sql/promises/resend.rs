//! Sending archived messages again.

use serde_json::json;

use crate::sql::role::Role;
use crate::sql::session::Session;

const COMPLETE: &str = "SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q', qty => 9)";

async fn outcomes(s: &Session, ids: &str) -> Vec<String> {
    s.values(&format!("SELECT concat_ws(' ', msg_id, outcome, new_msg_id) FROM vtq.resend('q', '{{{ids}}}')"))
        .await
}

#[tokio::test]
async fn an_operator_resends_completed_messages_as_new_ones() {
    let s = Session::with_queue(r#"{"priorities": [5, 0]}"#).await;
    s.run(
        r#"SELECT vtq.send('q', '{"n": 1.10}', '{"h": 1, "vtq_kind": "k"}', priority => 5); SELECT vtq.send('q', 'null');
        SELECT vtq.dead_letter('q', msg_id, read_ct) FROM vtq.read('q'); SELECT vtq.redrive('q', 1)"#,
    )
    .await;
    s.run(&format!("{COMPLETE}; SELECT vtq.send('q', '3', delay => '1 h')")).await;
    let role = Role::create(&s, "operator").await;
    s.run(&format!("SELECT vtq.grant('q', '{0}', 'operate'); SET SESSION AUTHORIZATION {0}", role.name()))
        .await;

    assert_eq!(outcomes(&s, "9,2,1,1,3").await, ["1 sent 4", "2 sent 5", "3 missing", "9 missing"]);

    role.drop(&s).await;
    assert_eq!(
        s.rows(
            "SELECT attempt, priority, headers, message::text FROM vtq.read('q', qty => 9) ORDER BY msg_id"
        )
        .await,
        json!([
            {"attempt": 1, "priority": 5, "headers": {"h": 1, "vtq_kind": "k", "vtq_resent_from": 1}, "message": "{\"n\": 1.10}"},
            {"attempt": 1, "priority": 0, "headers": {"vtq_resent_from": 2}, "message": "null"}
        ])
    );
    assert_eq!(s.count("vtq.q_archive").await, 2);
}

#[tokio::test]
async fn a_resent_message_yields_to_queued_and_reserved_unique_keys() {
    let s = Session::with_queue("{}").await;
    for options in ["unique_key => 'a'", "unique_key => 'a'", "unique_key => 'b', unique_for => '1 h'"] {
        s.run(&format!("SELECT vtq.send('q', '1', {options}); {COMPLETE}")).await;
    }

    assert_eq!(outcomes(&s, "1,2,3").await, ["1 sent 4", "2 skipped", "3 skipped"]);
    assert_eq!(outcomes(&s, "1").await, ["1 skipped"]);

    s.run(&format!("{COMPLETE}; SELECT vtq.send('q', '2', unique_key => 'a', unique_until => 'started')"))
        .await;
    s.run("SELECT vtq.fail('q', msg_id, read_ct) FROM vtq.read('q')").await;
    assert_eq!(outcomes(&s, "1").await, ["1 skipped"], "an old payload never supersedes a queued one");
}

#[tokio::test]
async fn resent_messages_join_the_end_of_their_group() {
    let s = Session::with_queue("{}").await;
    s.run(&format!(
        "SELECT vtq.send_batch('q', '{{1,2,3}}', group_keys => '{{g,g,g}}'); {COMPLETE}; {COMPLETE}"
    ))
    .await;

    outcomes(&s, "2,1").await;

    let work = "SELECT message::integer FROM vtq.read('q', qty => 9) AS r WHERE vtq.ack_one('q', r.msg_id, r.read_ct)";
    for expected in [3, 1, 2] {
        assert_eq!(s.values::<i32>(work).await, [expected]);
    }
}

#[tokio::test]
async fn invalid_ids_are_rejected() {
    let s = Session::with_queue("{}").await;

    for ids in ["NULL", "'{1,NULL}'", "ARRAY(SELECT generate_series(1, 10001))"] {
        assert!(
            s.refusal(&format!("SELECT vtq.resend('q', {ids})")).await.starts_with("22023 msg_ids "),
            "{ids}"
        );
    }
    assert_eq!(s.code("SELECT vtq.resend('missing', '{1}')").await, "VT001");
    assert_eq!(outcomes(&s, "").await.len(), 0);
}

#[tokio::test]
async fn resent_message_keeps_its_exclusive_key_and_its_retry_settings() {
    for key in ["'card'", "NULL"] {
        let s = Session::with_queue("{}").await;
        s.run(&format!(
            r#"SELECT vtq.send('q', '1', exclusive_key => {key}, max_attempts => 1, policy => '{{"timeout": 7}}');
            SELECT vtq.ack_one('q', msg_id, read_ct) FROM vtq.read('q'); SELECT vtq.resend('q', '{{1}}')"#
        ))
        .await;

        let kept = format!(
            "SELECT (exclusive_key, max_attempts, policy -> 'timeout') IS NOT DISTINCT FROM ({key}, 1, '7') FROM vtq.q"
        );
        assert!(s.value::<bool>(&kept).await, "{key}");
    }
}
